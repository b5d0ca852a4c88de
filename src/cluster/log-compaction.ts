import { LogState, type LogSnapshot } from '../commit/core/log-state.ts';
import { decodeCommand, decodeSnapshot, encodeSnapshot } from '../commit/log-codec.ts';
import type { Entry, Snapshot } from '../consensus/core/entries.ts';
import type { LogIndex } from '../runtime/ids.ts';
import { CompactedCommits } from './compacted-commits.ts';

interface CompactibleLog {
  entries(from: LogIndex, to: LogIndex): readonly Entry[];
  compact(index: LogIndex, state: Uint8Array): void;
}

/**
 * Returns the index up to which a witness may compact its log: normally the lowest committed index of any node. To keep
 * the log bounded while a node is absent, at most `retainEntries` entries remain. The absent node can do without the
 * removed entries, because its donor can list the missed transactions.
 */
export function compactableIndex(committed: readonly LogIndex[], delivered: LogIndex, retainEntries: number): LogIndex {
  const everywhere = Math.min(...committed);
  // Never compact beyond the entries that Raft has delivered to this witness, even if the other nodes are further
  // ahead.
  return Math.min(Math.max(everywhere, delivered - retainEntries), delivered) as LogIndex;
}

/**
 * Compacts this node's copy of the decision log. An entry is removed only after the local PostgreSQL has committed it,
 * so that after a restart the log still reaches back to the server's position.
 *
 * A snapshot must contain the state at exactly the compacted index. NodeCore's LogState is already past that index, so
 * this class keeps a second LogState.
 */
export class LogCompaction {
  #logState: LogState;
  #commits: CompactedCommits;
  readonly #log: CompactibleLog;
  readonly #step: number;

  /** `step` is the number of entries that accumulate between two compactions. */
  constructor(snapshot: LogSnapshot | undefined, log: CompactibleLog, step: number) {
    this.#logState = snapshot === undefined ? new LogState() : LogState.restore(snapshot);
    this.#log = log;
    this.#step = step;
    this.#commits = new CompactedCommits(snapshot, step);
  }

  get commits(): Pick<CompactedCommits, 'excludes'> {
    return this.#commits;
  }

  /** Called when a snapshot from the leader has replaced the log up to the snapshot's index. */
  installed(snapshot: Snapshot): void {
    const state = decodeSnapshot(snapshot.state);
    this.#logState = LogState.restore(state);
    this.#commits = new CompactedCommits(state, this.#step);
  }

  /** Compacts the log up to `committed`, PostgreSQL's committed index, if enough entries have accumulated. */
  run(committed: LogIndex): void {
    if (committed - this.#logState.index < this.#step) return;
    for (const { index, payload } of this.#log.entries((this.#logState.index + 1) as LogIndex, committed)) {
      const command = decodeCommand(payload);
      this.#logState.apply(index, command);
      this.#commits.apply({ index, command });
    }
    this.#log.compact(committed, encodeSnapshot({ ...this.#logState.snapshot(), commitClocks: this.#commits.bounds }));
  }
}
