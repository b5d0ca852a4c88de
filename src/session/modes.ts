/** The characteristics of a transaction. */
export interface Modes {
  readonly isolation: string;
  readonly readOnly: boolean;
  readonly deferrable: boolean;
}

/** The transaction modes that carry over from one transaction of a session to the next. */
export class SessionModes {
  #expectsSerializable = false;
  #chained: Modes | undefined;

  /** True if the last transaction that wrote was SERIALIZABLE, or the next one will be. It needs the whole lease. */
  get expectsSerializable(): boolean {
    return this.#expectsSerializable;
  }

  /** The modes that COMMIT AND CHAIN has given to the transaction in progress. */
  get chained(): Modes | undefined {
    return this.#chained;
  }

  serializableRequested(): void {
    this.#expectsSerializable = true;
  }

  /** The probe has reported the real isolation level of a transaction that wrote. */
  writeProbed({ isSerializable }: { readonly isSerializable: boolean }): void {
    this.#expectsSerializable = isSerializable;
  }

  beginChain(modes: Modes): void {
    this.#chained = modes;
  }

  endChain(): void {
    this.#chained = undefined;
  }
}
