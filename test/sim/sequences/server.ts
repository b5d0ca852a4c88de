import type { Description, Move, Moved, Position, Reservation } from '../../../src/features/sequences/core/types.ts';

/** The OIDs of the sequences. The last one has a cache, so its order is not kept. */
export const OIDS = [1, 2, 3];
export const CACHED = 3;
export const FIRST = 2n;
const LAST = 2n ** 40n + 1n;

export const isLater = (a: Reservation, b: Reservation | undefined): boolean =>
  b === undefined || a.era > b.era || (a.era === b.era && a.position > b.position);

/** The sequences of one PostgreSQL server, as catalog/sql/sequences/turns.sql shows them. */
export class Server {
  readonly positions = new Map(OIDS.map((oid) => [oid, FIRST]));
  readonly reservations = new Map<number, Reservation>();
  /** The sequences that each open transaction has locked. */
  readonly locks = new Set<Set<number>>();
  /** The sequences that a schema statement has locked. */
  readonly blocked = new Set<number>();

  nextval(oid: number, count: number): Position[] {
    const values = [];
    for (let i = 0; i < count; i++) {
      const position = this.positions.get(oid)!;
      this.positions.set(oid, position + (position % 2n === 0n ? 1n : 2n));
      values.push(this.positions.get(oid)!);
    }
    return values;
  }

  store(oid: number, reservation: Reservation): void {
    if (isLater(reservation, this.reservations.get(oid))) this.reservations.set(oid, reservation);
  }

  #isInUse(oid: number): boolean {
    return [...this.locks].some((locks) => locks.has(oid));
  }

  describe(oid: number): Description | 'locked' {
    if (this.blocked.has(oid)) return 'locked';
    return {
      key: `s${oid}`,
      file: oid,
      unit: 2n,
      first: FIRST,
      last: LAST,
      isCycle: false,
      defined: FIRST,
      cache: oid === CACHED ? 2n : 1n,
      position: this.positions.get(oid)!,
      isInUse: this.#isInUse(oid),
      reservation: this.reservations.get(oid) ?? { era: 0, position: FIRST },
    };
  }

  move({ oid, from, to, floor, ahead }: Move): Moved {
    if (this.blocked.has(oid)) return 'locked';
    const before = this.positions.get(oid)!;
    let after = ahead === undefined ? before : (before | 1n) + ahead;
    if (floor !== undefined && floor > after) after = floor;
    if (to !== undefined && (from ?? before) === before) after = to;
    this.positions.set(oid, after);
    return { before, after, isInUse: this.#isInUse(oid) };
  }
}
