import type { Gid, LogIndex } from '../runtime/ids.ts';
import { CommitLanes, type Assigned } from './core/commit-lanes.ts';
import type { DueCommit } from './core/commit-queue.ts';

/** A connection to one database that commits in order; see replication/commit/commit-connection.ts. */
export interface CommitConnection {
  /**
   * Commits the entries in order, and calls `done` with the index of each. Rejects with the first error, without
   * attempting the later entries. For a group, `memberDone` is also called after each transaction except the last.
   */
  commit(entries: readonly DueCommit[], done: (index: LogIndex) => void, memberDone: (gid: Gid) => void): Promise<void>;
}

export interface CommitterOptions {
  readonly connection: (database: string, lane: number) => CommitConnection | undefined;
  /**
   * Reports that all submitted entries up to this index are committed. The calls are in log order, even if the commits
   * were not.
   */
  readonly committed: (index: LogIndex) => void;
  /** Reports that one transaction of a group is committed, while the rest of the group is still in progress. */
  readonly memberCommitted: (gid: Gid) => void;
  /** Reports the first failure. The committer then starts no commit until `reset` is called. */
  readonly failed: (error: Error) => void;
}

/** A pause during which the committer starts no new commits. */
export interface CommitPause {
  /** Resolves when the commits in progress have ended, even if the committer has failed or was stopped. */
  readonly idle: Promise<void>;
  /**
   * Resumes commits. Returns false if the committer was stopped or reset during the pause. The caller must then discard
   * anything that it read from PostgreSQL during the pause.
   */
  release(): boolean;
}

/** The maximum number of log entries to commit in one write. A larger batch would only delay the first reply. */
const MAX_BATCH = 32;

interface Lane {
  queue: DueCommit[];
  running: boolean;
}

/**
 * Runs COMMIT PREPARED for decided transactions, in all databases. A *lane* is a queue of commits that run in log
 * order. With one lane, all commits are in log order (I3). Several lanes run concurrently, so that PostgreSQL can share
 * WAL flushes among them.
 *
 * Each lane has one batch in progress at a time, and entries that are decided meanwhile form its next batch. Commits
 * therefore share round trips under load, and their order within a lane never depends on timing.
 */
export class Committer {
  readonly #options: CommitterOptions;
  #order = new CommitLanes(1);
  #lanes: Lane[] = [];
  /** Whether new entries are ignored. True until the first `reset`, and after a failure or `stop`. */
  #stopped = true;
  #idle: (() => void)[] = [];

  constructor(options: CommitterOptions) {
    this.#options = options;
  }

  /**
   * Queues an entry for commit. If `entry.names` lists no gid, PostgreSQL has already committed the entry, and only the
   * `committed` callback remains to be called, in log order.
   */
  commit(entry: DueCommit): void {
    if (!this.#stopped) this.#begin(this.#order.add(entry));
  }

  #begin(assigned: readonly Assigned[]): void {
    for (const { lane: number, entry } of assigned) {
      const lane = this.#lanes[number];
      lane.queue.push(entry);
      if (lane.running) continue;
      lane.running = true;
      // One Raft message can deliver several entries at once. Starting in a microtask puts them in one batch.
      queueMicrotask(() => void this.#run(lane, number));
    }
  }

  async #run(lane: Lane, number: number): Promise<void> {
    try {
      while (lane.queue.length > 0) {
        const batch = takeBatch(lane.queue);
        const connection = this.#options.connection(batch[0].database, number);
        if (connection === undefined) throw new Error(`database "${batch[0].database}" is not connected`);
        for (const { index, names } of batch) if (names.length === 0) this.#onCommitted(index);
        const due = batch.filter(({ names }) => names.length > 0);
        if (due.length > 0)
          await connection.commit(due, (index) => this.#onCommitted(index), this.#options.memberCommitted);
      }
    } catch (error) {
      if (!this.#stopped) {
        this.#stopped = true;
        this.#discardQueued();
        this.#options.failed(error as Error);
      }
    }
    lane.running = false;
    if (!this.#isRunning) for (const resolve of this.#idle.splice(0)) resolve();
  }

  #onCommitted(index: LogIndex): void {
    const { reported, assigned } = this.#order.done(index);
    for (const one of reported) this.#options.committed(one);
    this.#begin(assigned);
  }

  get #isRunning(): boolean {
    return this.#lanes.some(({ running }) => running);
  }

  /** Discards the entries whose commit has not started. */
  #discardQueued(): void {
    this.#order.stop();
    for (const lane of this.#lanes) lane.queue = [];
  }

  async #waitUntilIdle(): Promise<void> {
    if (this.#isRunning) await new Promise<void>((resolve) => this.#idle.push(resolve));
  }

  /** Discards the entries whose commit has not started, and waits for the commits in progress. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#discardQueued();
    await this.#waitUntilIdle();
  }

  /**
   * Pauses commits until the returned object is released. Entries that are decided meanwhile stay queued. Pauses must
   * not overlap.
   */
  pause(): CommitPause {
    const order = this.#order;
    order.pause();
    return {
      idle: this.#waitUntilIdle(),
      release: () => {
        if (this.#stopped || this.#order !== order) return false;
        this.#begin(order.resume());
        return true;
      },
    };
  }

  /**
   * Starts or restarts the committer with `lanes` empty queues, which commit concurrently. Log entry i goes to queue i
   * mod `lanes`. With one queue, every commit waits for the previous commit (`commit.order: strict`).
   */
  reset(lanes: number): void {
    if (this.#isRunning) throw new Error('the committer is still running');
    this.#order = new CommitLanes(lanes);
    this.#lanes = Array.from({ length: lanes }, () => ({ queue: [], running: false }));
    this.#stopped = false;
  }
}

/** Removes and returns the leading entries of the queue that belong to one database, at most MAX_BATCH. */
function takeBatch(queue: DueCommit[]): DueCommit[] {
  const { database } = queue[0];
  let length = 1;
  while (length < MAX_BATCH && length < queue.length && queue[length].database === database) length++;
  return queue.splice(0, length);
}
