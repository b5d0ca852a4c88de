import type { Gid, LogIndex } from '../../runtime/ids.ts';
import { CommitProgress } from './commit-progress.ts';

/** A COMMIT entry of the log that this node's PostgreSQL has yet to commit. */
export interface DecidedCommit {
  readonly index: LogIndex;
  readonly gid: Gid;
  /**
   * If `gid` names a group, the gids of the transactions in it, which the origin has prepared individually. The last of
   * them is committed only after all the others.
   */
  readonly members?: readonly Gid[] | undefined;
  readonly database: string;
  /** The wall-clock time of the decision in milliseconds, used as the commit's replication origin timestamp. */
  readonly time: number;
  readonly dependsOn: LogIndex;
  /** Whether to report to the origin as soon as this node has committed the entry. */
  readonly notify: boolean;
}

/**
 * An entry that is ready to be committed. `names` has the gids for which this node must run COMMIT PREPARED. If there
 * are several, the last is committed only after all the others.
 */
export interface DueCommit extends DecidedCommit {
  readonly names: readonly Gid[];
}

/** Copies the entry field by field, because adding a property to a spread copy takes a slow path in V8. */
export function dueCommit(entry: DecidedCommit, names: readonly Gid[]): DueCommit {
  const { index, gid, members, database, time, dependsOn, notify } = entry;
  return { index, gid, members, database, time, dependsOn, notify, names };
}

/** Returns all gids that a COMMIT entry decides: the entry's gid and, for a group, the gid of each transaction. */
export const gidsIn = ({ gid, members }: { gid: Gid; members?: readonly Gid[] | undefined }): readonly Gid[] =>
  members === undefined ? [gid] : [gid, ...members];

/**
 * The COMMIT entries of the log that this node's PostgreSQL has not committed yet. The queue dispatches them strictly
 * in log order (I3), each as soon as its transaction is prepared here. An entry that is not prepared blocks all later
 * entries.
 *
 * A Raft snapshot can replace entries that this node never read, which leaves a gap (see `isComplete`). The queue then
 * does not advance until PostgreSQL is found to have committed the gap, or `fill` supplies the missing entries.
 */
export class CommitQueue {
  #entries: DecidedCommit[] = [];
  #head = 0;
  /** The gids of the entries from `#head` on. */
  readonly #gids = new Set<Gid>();
  #committed = 0 as LogIndex;
  #dispatched = 0 as LogIndex;
  /**
   * The commits found in PostgreSQL at the last recovery. Some may be beyond `#committed`, because `commit.order:
   * relaxed` commits out of order.
   */
  #found = new CommitProgress([]);
  #applied: LogIndex;
  /** Every COMMIT entry after this index, up to `#applied`, has been passed to `add`. */
  #gapEnd: LogIndex;

  /**
   * Creates a queue for the log entries that follow a Raft snapshot. `applied` is the snapshot's index, and
   * `lastCommit` is its last COMMIT entry.
   */
  constructor(lastCommit: LogIndex, applied: LogIndex) {
    this.#gapEnd = lastCommit;
    this.#applied = applied;
  }

  /**
   * The index up to which PostgreSQL has committed every entry. An entry other than COMMIT needs no work in PostgreSQL,
   * so it counts once this node has read it from the log and committed all earlier entries.
   */
  get committed(): LogIndex {
    if (!this.isComplete) return this.#committed;
    if (this.#head < this.#entries.length) return (this.#entries[this.#head].index - 1) as LogIndex;
    return Math.max(this.#committed, this.#applied) as LogIndex;
  }

  /**
   * Whether the queue has no gap. A gap arises when a Raft snapshot replaces COMMIT entries that this node's PostgreSQL
   * has not committed yet.
   */
  get isComplete(): boolean {
    return this.#committed >= this.#gapEnd;
  }

  /** The index of the last COMMIT entry that the queue may lack because a Raft snapshot has replaced it. */
  get gapEnd(): LogIndex {
    return this.#gapEnd;
  }

  /** The last COMMIT that PostgreSQL is known to have committed. */
  get lastPostgresCommit(): LogIndex {
    return this.#committed;
  }

  /** The highest index whose COMMIT PREPARED may have been sent. */
  get dispatched(): LogIndex {
    return Math.max(this.#dispatched, this.#found.highest) as LogIndex;
  }

  get length(): number {
    return this.#entries.length - this.#head;
  }

  has(gid: Gid): boolean {
    return this.#gids.has(gid);
  }

  /** The entries still to be committed, oldest first. */
  *pending(): Iterable<DecidedCommit> {
    for (let i = this.#head; i < this.#entries.length; i++) yield this.#entries[i];
  }

  /** Queues an entry. Returns false, without queuing it, if PostgreSQL has already committed it. */
  add(entry: DecidedCommit): boolean {
    if (this.#found.has(entry.index)) return false;
    this.#entries.push(entry);
    for (const name of gidsIn(entry)) this.#gids.add(name);
    return true;
  }

  /** Records that the log has been applied up to `index`. */
  applied(index: LogIndex): void {
    this.#applied = index;
  }

  /** Returns the next entry to commit, provided that its transaction is prepared. Each entry is returned once. */
  next(isPrepared: (entry: DecidedCommit) => boolean): DecidedCommit | undefined {
    if (!this.isComplete) return undefined;
    for (let i = this.#head; i < this.#entries.length; i++) {
      const entry = this.#entries[i];
      if (entry.index <= this.#dispatched) continue;
      if (!isPrepared(entry)) return undefined;
      this.#dispatched = entry.index;
      return entry;
    }
    return undefined;
  }

  /** Records that PostgreSQL has committed every entry up to `index`. */
  done(index: LogIndex): void {
    if (index < this.#committed) {
      throw new Error(`I7 violated: committed index went back from ${this.#committed} to ${index}`);
    }
    this.#committed = index;
    while (this.#head < this.#entries.length && this.#entries[this.#head].index <= index) {
      for (const name of gidsIn(this.#entries[this.#head])) this.#gids.delete(name);
      this.#head++;
    }
    if (this.#head > 1024 && this.#head * 2 > this.#entries.length) {
      this.#entries = this.#entries.slice(this.#head);
      this.#head = 0;
    }
  }

  /**
   * Resets the queue after a reconnection to PostgreSQL, when no commit is in progress. All entries up to `committed`
   * are committed, and `found` shows which later entries are committed too.
   */
  recovered(committed: LogIndex, found: CommitProgress): void {
    this.done(committed);
    this.#dispatched = committed;
    this.#found = found;
    this.#replace([...this.pending()]);
  }

  /** Replaces the contents of the queue, omitting the entries that PostgreSQL has already committed. */
  #replace(entries: readonly DecidedCommit[]): void {
    this.#entries = entries.filter(({ index }) => !this.#found.has(index));
    this.#head = 0;
    this.#gids.clear();
    for (const entry of this.#entries) for (const name of gidsIn(entry)) this.#gids.add(name);
  }

  /**
   * Empties the queue, because a snapshot has replaced the log up to `applied`. Entries up to `lastCommit` that
   * PostgreSQL lacks must then be supplied through `fill`.
   */
  skip(lastCommit: LogIndex, applied: LogIndex): void {
    this.#entries = [];
    this.#head = 0;
    this.#gids.clear();
    this.#gapEnd = lastCommit;
    this.#applied = applied;
  }

  /**
   * Adds the COMMIT entries that the queue lacks because a Raft snapshot replaced them. `entries` come from a donor's
   * history, oldest first, and lie between PostgreSQL's last commit and `gapEnd`. Entries of databases that were
   * dropped since are absent, because no node has their history.
   */
  fill(entries: readonly DecidedCommit[]): void {
    let last = this.#committed;
    for (const { index } of entries) {
      if (index <= last || index > this.#gapEnd) throw new Error(`log entry ${index} is not in the gap`);
      last = index;
    }
    this.#replace([...entries, ...this.pending()]);
    this.#gapEnd = this.#committed;
  }
}
