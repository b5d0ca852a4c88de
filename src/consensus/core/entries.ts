/** What a Raft log consists of. Messages, storage and the layer above all carry these. */
import type { LogIndex } from '../../runtime/ids.ts';

/**
 * One log entry. An empty payload is the no-op that a leader appends at the start of its term (section 6.4); a proposal
 * is never empty. The core doesn't look into payloads.
 */
export interface Entry {
  readonly index: LogIndex;
  readonly term: number;
  readonly payload: Uint8Array;
}

export const isNoop = (entry: Entry): boolean => entry.payload.length === 0;

/** The state machine after the entry at `index`, as the layer above encoded it. Replaces the log up to there. */
export interface Snapshot {
  readonly index: LogIndex;
  readonly term: number;
  readonly state: Uint8Array;
}
