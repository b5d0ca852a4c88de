import { setImmediate } from 'node:timers/promises';
import type { RelationFile } from './wal-record.ts';

/** The strength of a row lock: 0 is FOR KEY SHARE, 1 FOR SHARE, 2 FOR NO KEY UPDATE, and 3 FOR UPDATE. */
export type LockStrength = 0 | 1 | 2 | 3;
export const NO_LOCK = -1;
const KEY_SHARE = 0;
/** The weakest lock that two transactions cannot share. */
const NO_KEY_UPDATE = 2;

/** The lock that a change takes, or `LEFT_PARTITION` for a row that an UPDATE has moved to another partition. */
export type Change = LockStrength | typeof LEFT_PARTITION;
export const LEFT_PARTITION = 4;

/** The ctid of a row version as one integer: blocks have 32 bits, and offsets 16. */
export type Ctid = number;
export const ctid = (block: number, offset: number): Ctid => block * 65_536 + offset;
const blockOf = (at: Ctid): number => Math.floor(at / 65_536);
const offsetOf = (at: Ctid): number => at & 0xffff;
export const formatCtid = (at: Ctid): string => `(${blockOf(at)},${offsetOf(at)})`;

/** A list of MultiXactIds, the newest first. */
interface Multixacts {
  readonly id: number;
  readonly older: Multixacts | undefined;
}

export interface RowLock {
  readonly ctid: Ctid;
  /** A LockStrength or NO_LOCK. The transaction may hold a stronger lock as a member of one of the `multixacts`. */
  readonly strength: number;
  readonly multixacts: Multixacts | undefined;
}

/** Selects the locked rows to list. */
export interface RowChoice {
  /** Whether to include the locks that UPDATE and DELETE take implicitly. */
  readonly withChanged: boolean;
  /**
   * Lists only the locks taken or strengthened since `TransactionLocks.beginRound` returned this number. 0 lists all.
   */
  readonly sinceRound: number;
  /** Lists only the rows that are known to be locked FOR NO KEY UPDATE or FOR UPDATE. */
  readonly onlyExclusive?: boolean;
  /** Omits the rows that are known to be locked only FOR KEY SHARE. */
  readonly omitsKeyShare?: boolean;
}

/** The state that all LockedFile objects of one transaction share. */
export interface TransactionState {
  readonly xid: number;
  /** The subtransactions that were rolled back. */
  readonly aborted: ReadonlySet<number>;
  readonly round: number;
}

/** The transaction's locks on one row. If subtransaction `xid` is rolled back, the state `before` applies again. */
interface RowState {
  readonly xid: number;
  readonly round: number;
  readonly locked: number;
  readonly changed: number;
  /** The strongest lock on the row, whether it was taken explicitly or by a change. */
  readonly held: number;
  readonly multixacts: Multixacts | undefined;
  readonly before: RowState | undefined;
}

type RowEvent = Partial<Record<'lock' | 'change' | 'held' | 'multixact', number>>;

/**
 * A map keyed by ctid, with an array for each heap page. A plain Map with an entry for each row would grow so large
 * that rehashing it would stall the process.
 */
class CtidMap<Value> {
  readonly blocks = new Map<number, (Value | undefined)[]>();

  get(at: Ctid): Value | undefined {
    return this.blocks.get(blockOf(at))?.[offsetOf(at)];
  }

  set(at: Ctid, value: Value): void {
    let values = this.blocks.get(blockOf(at));
    if (values === undefined) this.blocks.set(blockOf(at), (values = []));
    values[offsetOf(at)] = value;
  }
}

/** The number of rows that one statement looks up, and that one lock record lists. */
const BATCH = 1000;
/** The number of rows to examine before yielding to the event loop. */
const ROWS_PER_YIELD = 20_000;

/**
 * The rows of one relation that a transaction has locked or changed. Recording a lock or change takes constant time. A
 * row is identified by its _original_ ctid: that of the version before this transaction's updates, which other
 * transactions still see.
 */
export class LockedFile {
  readonly file: RelationFile;
  readonly #transaction: TransactionState;
  readonly #rows = new CtidMap<RowState>();
  /** For each row version that an UPDATE has written: the row's original ctid, and the subtransaction that wrote it. */
  readonly #originals = new CtidMap<Ctid>();
  readonly #writers = new CtidMap<number>();
  /**
   * The most recently created RowState. Consecutive rows share it if their states are equal, as within one statement.
   */
  #latest: RowState | undefined;
  #lasting = 0;
  /** For each version of a locked row that another transaction has written: the ctid under which it was locked. */
  readonly #lockedAs = new CtidMap<Ctid>();
  /** For each locked row that older transactions have updated: the last version that each of them wrote. */
  readonly #successors = new Map<Ctid, Map<number, Ctid>>();
  /** The subtransactions that have inserted or updated a row. */
  readonly #writing = new Set<number>();
  /** The subtransactions that have deleted a row, or updated a row that they had locked as for a change of key. */
  readonly #removing = new Set<number>();
  /**
   * The subtransaction with a pending speculative insertion: a row that INSERT ... ON CONFLICT has written, but will
   * remove again if it finds a conflict.
   */
  #speculating: number | undefined;

  constructor(file: RelationFile, transaction: TransactionState) {
    this.file = file;
    this.#transaction = transaction;
  }

  /** A lower bound on the number of rows that stay locked exclusively, even if savepoints are rolled back. */
  get lasting(): number {
    return this.#lasting;
  }

  /** True if the transaction has inserted or updated a row, and has not rolled that back. */
  get isWritten(): boolean {
    return [...this.#writing, this.#speculating].some(
      (xid) => xid !== undefined && !this.#transaction.aborted.has(xid),
    );
  }

  /** True if the transaction may have deleted a row or changed its key, and has not rolled that back. */
  get hasRemovals(): boolean {
    return [...this.#removing].some((xid) => !this.#transaction.aborted.has(xid));
  }

  insert(xid: number, isSpeculative = false): void {
    if (isSpeculative) this.#speculating = xid;
    else this.#writing.add(xid);
  }

  withdrawSpeculative(): void {
    this.#speculating = undefined;
  }

  lock(xid: number, at: Ctid, strength: LockStrength): void {
    this.#raise(xid, at, { lock: strength });
  }

  lockInMultixact(xid: number, at: Ctid, multixact: number): void {
    this.#raise(xid, at, { multixact });
  }

  /** Records an UPDATE or DELETE. `held` is the row's lock afterwards, which may stem from an earlier explicit lock. */
  change(xid: number, at: Ctid, change: Change, held: number = change): void {
    if (held > NO_KEY_UPDATE) this.#removing.add(xid);
    this.#raise(xid, at, { change, held });
  }

  move(xid: number, from: Ctid, to: Ctid): void {
    this.#originals.set(to, this.#original(from));
    this.#writers.set(to, xid);
    this.#writing.add(xid);
  }

  /**
   * Records another transaction's UPDATE, which a FOR KEY SHARE lock allows. If that transaction is older, PostgreSQL
   * may prune the locked version, and its link to the new one. The new version is then listed too, because either can
   * be the visible one. Returns whether that has changed the list.
   */
  follow(xid: number, from: Ctid, to: Ctid): boolean {
    const locked = this.#rows.get(from) === undefined ? this.#lockedAs.get(from) : from;
    if (locked === undefined) return false;
    this.#lockedAs.set(to, locked);
    if (((xid - this.#transaction.xid) | 0) > 0) return false;
    this.#successors.getOrInsert(locked, new Map()).set(xid, to);
    return true;
  }

  /**
   * Returns the ctid that the row at `at` had before this transaction updated it. An UPDATE that was rolled back is
   * ignored, because another row may since have reused the ctid that it wrote.
   */
  #original(at: Ctid): Ctid {
    const writer = this.#writers.get(at);
    return writer === undefined || this.#transaction.aborted.has(writer) ? at : this.#originals.get(at)!;
  }

  #surviving(newest: RowState | undefined): RowState | undefined {
    let state = newest;
    while (state !== undefined && this.#transaction.aborted.has(state.xid)) state = state.before;
    return state;
  }

  /**
   * Merges a lock or change into the row's state. A lock that is no stronger than an earlier lock is not recorded,
   * because any rollback that undoes the earlier lock undoes the later one too.
   */
  #raise(xid: number, at: Ctid, { lock = NO_LOCK, change = NO_LOCK, held = lock, multixact }: RowEvent): void {
    const original = this.#original(at);
    const before = this.#surviving(this.#rows.get(original));
    const older = before?.multixacts;
    const state: RowState = {
      xid,
      round: this.#transaction.round,
      locked: Math.max(lock, before?.locked ?? NO_LOCK),
      changed: Math.max(change, before?.changed ?? NO_LOCK),
      held: Math.max(held, before?.held ?? NO_LOCK),
      multixacts: multixact === undefined || multixact === older?.id ? older : { id: multixact, older },
      before,
    };
    if (before !== undefined && holdSame(before, state)) return this.#rows.set(original, before);
    if (isExclusive(state) && !isExclusive(before) && xid === this.#transaction.xid) this.#lasting += 1;
    if (change === LEFT_PARTITION) this.#lasting -= 1;
    if (this.#latest === undefined || !areEqual(this.#latest, state)) this.#latest = state;
    this.#rows.set(original, this.#latest);
  }

  /**
   * Yields the chosen rows in nonempty batches. The caller must not add WAL records until the iteration has finished.
   */
  async *batches(choice: RowChoice): AsyncIterable<RowLock[]> {
    const { withChanged, sinceRound, onlyExclusive = false, omitsKeyShare = false } = choice;
    const batch: RowLock[] = [];
    let examined = 0;
    for (const [block, states] of this.#rows.blocks) {
      for (let offset = 0; offset < states.length; offset++) {
        if (states[offset] === undefined) continue;
        const state = this.#surviving(states[offset]);
        const isChosen = state !== undefined && state.round >= sinceRound && (!onlyExclusive || isExclusive(state));
        const lock = isChosen ? rowLock(ctid(block, offset), state, withChanged) : undefined;
        if (lock !== undefined && !(omitsKeyShare && lock.strength === KEY_SHARE && lock.multixacts === undefined)) {
          batch.push(lock);
          this.#successors.get(lock.ctid)?.forEach((at) => batch.push({ ...lock, ctid: at }));
        }
        if (batch.length >= BATCH) yield batch.splice(0);
        if (++examined % ROWS_PER_YIELD === 0) await setImmediate();
      }
    }
    if (batch.length > 0) yield batch;
  }

  /** Counts the rows, but stops soon after `limit`. */
  async count(choice: RowChoice, limit: number): Promise<number> {
    let count = 0;
    for await (const batch of this.batches(choice)) if ((count += batch.length) > limit) break;
    return count;
  }
}

const isExclusive = (state: RowState | undefined): boolean => state !== undefined && state.held >= NO_KEY_UPDATE;

const holdSame = (a: RowState, b: RowState): boolean =>
  a.locked === b.locked && a.changed === b.changed && a.held === b.held && a.multixacts?.id === b.multixacts?.id;

const areEqual = (a: RowState, b: RowState): boolean =>
  a.xid === b.xid && a.round === b.round && a.before === b.before && holdSame(a, b);

function rowLock(at: Ctid, { locked, changed, held, multixacts }: RowState, withChanged: boolean): RowLock | undefined {
  // Omit a row that moved to another partition, so that no statement on another node waits for its lock. In PostgreSQL,
  // a statement that has waited for a moved row fails. But an older proxy replays the move as DELETE and INSERT, so on
  // its node the waiting statement would silently skip the row.
  if (changed === LEFT_PARTITION) return undefined;
  const mayExceedChange = locked > changed || (multixacts !== undefined && changed < 3);
  return withChanged || mayExceedChange ? { ctid: at, strength: held, multixacts } : undefined;
}
