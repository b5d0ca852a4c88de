import { LocalSequence, type Surroundings } from './sequence.ts';
import type { Described, DescribeRequest } from './types.ts';

/** The sequences of one database that this node has described, and those that it must describe again. */
export class SequenceCatalog {
  readonly #node: Surroundings;
  /** Values that sessions cached before this time may be another node's too. */
  readonly #cachesLostAt: number;
  readonly #byOid = new Map<number, LocalSequence | 'absent'>();
  readonly #byKey = new Map<string, LocalSequence>();
  /** The sequences that could not be described because of a lock. */
  readonly #locked = new Set<number>();
  #due = { oids: new Set<number>(), names: new Set<string>(), isAll: false };
  /** The number of sequences when all were last described. Undefined if the catalog may lack some. */
  #completeSize: number | undefined;

  constructor(node: Surroundings, cachesLostAt: number) {
    this.#node = node;
    this.#cachesLostAt = cachesLostAt;
  }

  get all(): Iterable<LocalSequence> {
    return this.#byKey.values();
  }

  get hasDue(): boolean {
    return this.#due.isAll || this.#due.oids.size + this.#due.names.size > 0;
  }

  byKey(key: string): LocalSequence | undefined {
    return this.#byKey.get(key);
  }

  find(oid: number): LocalSequence | 'absent' | 'locked' | undefined {
    return this.#locked.has(oid) ? 'locked' : this.#byOid.get(oid);
  }

  /** Returns what is known of a sequence, even while it is locked. */
  lastKnown(oid: number): LocalSequence | undefined {
    const found = this.#byOid.get(oid);
    return found === 'absent' ? undefined : found;
  }

  describe(oid: number): void {
    this.#due.oids.add(oid);
  }

  /** Makes the catalog complete. It is read again when it has doubled, which removes the dropped sequences. */
  describeAll(): void {
    this.#due.isAll ||= this.#completeSize === undefined || this.#byOid.size > 2 * this.#completeSize + 100;
    for (const oid of this.#locked) this.describe(oid);
  }

  changed(names: readonly string[] | undefined): void {
    if (names === undefined) this.#due.isAll ||= this.#byOid.size > 0 || this.#completeSize !== undefined;
    for (const name of names ?? []) this.#due.names.add(name);
  }

  takeDue(): DescribeRequest {
    const { oids, names, isAll } = this.#due;
    this.#due = { oids: new Set(), names: new Set(), isAll: false };
    return { oids: [...oids], names: [...names], isAll };
  }

  /** Records the answer to a request, or its failure. Returns the sequences whose keys have become obsolete. */
  update(request: DescribeRequest, answer: readonly Described[] | undefined): LocalSequence[] {
    if (answer === undefined) {
      for (const oid of request.oids) this.#locked.add(oid);
      if (request.isAll || request.names.length > 0) this.#completeSize = undefined;
      return [];
    }
    const found = new Map(answer);
    for (const oid of request.isAll ? [...this.#byOid.keys(), ...this.#locked, ...request.oids] : request.oids)
      if (!found.has(oid)) found.set(oid, 'absent');
    const obsolete = [...found].flatMap((described) => this.#record(described));
    if (request.isAll) {
      for (const [oid, known] of this.#byOid)
        if (known === 'absent' && !request.oids.includes(oid)) this.#byOid.delete(oid);
      this.#completeSize = this.#byOid.size;
    }
    return obsolete;
  }

  #record([oid, description]: Described): LocalSequence[] {
    if (description === 'locked') {
      this.#locked.add(oid);
      return [];
    }
    this.#locked.delete(oid);
    const known = this.lastKnown(oid);
    if (description !== 'absent' && known?.key === description.key) {
      known.update(description);
      return [];
    }
    // A sequence that was created without the proxy has its name as the key, like a dropped one before it.
    const namesake = description === 'absent' ? undefined : this.#byKey.get(description.key);
    const obsolete = [known, namesake].flatMap((one) => one ?? []);
    for (const one of obsolete) {
      this.#byKey.delete(one.key);
      this.#byOid.delete(one.oid);
    }
    const sequence = description === 'absent' ? description : new LocalSequence(oid, description, this.#node);
    this.#byOid.set(oid, sequence);
    if (sequence === 'absent') return obsolete;
    this.#byKey.set(sequence.key, sequence);
    if (sequence.isCached) sequence.lostAt = Math.max(sequence.lostAt, this.#cachesLostAt);
    return obsolete;
  }
}
