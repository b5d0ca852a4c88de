/** The characteristics of a transaction. */
export interface Modes {
  readonly isolation: string;
  readonly readOnly: boolean;
  readonly deferrable: boolean;
}

/** The transaction modes that carry over from one transaction of a session to the next. */
export class SessionModes {
  #expectsSerializable = false;
  #isDefaultSerializable = false;
  #wasDefaultSerializable = false;
  #isDefaultInDoubt = false;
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

  /** Whether a transaction that names no isolation level is SERIALIZABLE. If in doubt, it is. */
  get isImplicitlySerializable(): boolean {
    if (this.#chained !== undefined) return this.#chained.isolation === 'serializable';
    return this.#isDefaultSerializable || this.#isDefaultInDoubt;
  }

  /** True if default_transaction_isolation must be read again, because PostgreSQL does not report its changes. */
  get isDefaultInDoubt(): boolean {
    return this.#isDefaultInDoubt;
  }

  /** Called before a statement that makes SERIALIZABLE the default. */
  serializableDefaultRequested(): void {
    this.#expectsSerializable = this.#wasDefaultSerializable = this.#isDefaultInDoubt = true;
  }

  /** Called before any SET, RESET or DISCARD. It costs nothing in a session whose default was never SERIALIZABLE. */
  settingsMayChange(): void {
    this.#isDefaultInDoubt = this.#wasDefaultSerializable;
  }

  /** Records default_transaction_isolation, as read outside a transaction block. */
  defaultShown(level: string | null | undefined): void {
    const isSerializable = level === 'serializable';
    if (isSerializable || this.#isDefaultSerializable) this.#expectsSerializable = isSerializable;
    this.#isDefaultSerializable = isSerializable;
    this.#wasDefaultSerializable ||= isSerializable;
    this.#isDefaultInDoubt = false;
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
