/** The contents of a Raft log, as shared by messages, storage and the state machine. */
import type { LogIndex } from '../../runtime/ids.ts';

/**
 * One log entry. The payload is opaque to the Raft core. An empty payload marks the no-op that a leader appends at the
 * start of its term (Raft thesis, section 6.4), so a proposal is never empty.
 */
export interface Entry {
  readonly index: LogIndex;
  readonly term: number;
  readonly payload: Uint8Array;
}

export const isNoop = (entry: Entry): boolean => entry.payload.length === 0;

/** The encoded state machine after the entry at `index`. A snapshot replaces the log up to that entry. */
export interface Snapshot {
  readonly index: LogIndex;
  readonly term: number;
  readonly state: Uint8Array;
}
