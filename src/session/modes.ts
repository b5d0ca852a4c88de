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

  /**
   * True if the next transaction is expected to be SERIALIZABLE, and so to need the lease on this node. Either the
   * client has requested that level, or the last transaction that wrote had it.
   */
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

  /** Records the actual isolation level of a transaction that wrote, as reported by the probe. */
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
