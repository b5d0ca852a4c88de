const MAX_NAMES = 1000;

/**
 * The names under which a backend has created temporary tables. The schema that all sessions share lacks these tables,
 * so a statement that uses one would otherwise ask for the whole database (docs/internals/scopes.md).
 *
 * A name is kept after its table is dropped. It counts only while no permanent relation has that name.
 */
export class TemporaryNames {
  readonly #names = new Set<string>();
  #isDisabled = false;

  get isDisabled(): boolean {
    return this.#isDisabled;
  }

  has(name: string): boolean {
    return !this.#isDisabled && this.#names.has(name);
  }

  add(name: string): void {
    this.#names.delete(name);
    this.#names.add(name);
    const [oldest] = this.#names;
    if (this.#names.size > MAX_NAMES) this.#names.delete(oldest);
  }

  /** Called when the use of some temporary relation may lock permanent rows. No name counts from then on. */
  disable(): void {
    this.#isDisabled = true;
  }
}
