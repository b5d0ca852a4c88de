/**
 * The lists of voters in a log (Raft thesis, chapter 4). A node uses the last list in its log, committed or not, and
 * returns to the previous list if that entry is truncated.
 */
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { Entry, Snapshot } from './entries.ts';

/** Finds the lists of voters in payloads and snapshots, whose format belongs to the state machine. */
export interface VoterCodec {
  ofEntry(payload: Uint8Array): readonly NodeId[] | undefined;
  ofSnapshot(state: Uint8Array): readonly NodeId[] | undefined;
}

export class VoterLists {
  readonly #codec: VoterCodec | undefined;
  /** In ascending order of `index`. */
  #lists: { readonly index: LogIndex; readonly voters: readonly NodeId[] }[] = [];

  constructor(codec: VoterCodec | undefined) {
    this.#codec = codec;
  }

  /** Undefined if the log has no list. */
  get last(): readonly NodeId[] | undefined {
    return this.#lists.at(-1)?.voters;
  }

  /** The lists that some node may still use: the last one up to the index `commit`, and all later ones. */
  since(commit: LogIndex): (readonly NodeId[])[] {
    const committed = this.#lists.findLastIndex(({ index }) => index <= commit);
    return this.#lists.slice(Math.max(committed, 0)).map(({ voters }) => voters);
  }

  isCommitted(commit: LogIndex): boolean {
    return (this.#lists.at(-1)?.index ?? 0) <= commit;
  }

  reset(snapshot: Snapshot): void {
    const voters = this.#codec?.ofSnapshot(snapshot.state);
    this.#lists = voters === undefined ? [] : [{ index: snapshot.index, voters }];
  }

  append({ index, payload }: Entry): void {
    const voters = this.#codec?.ofEntry(payload);
    if (voters !== undefined) this.#lists.push({ index, voters });
  }

  truncate(from: LogIndex): void {
    this.#lists = this.#lists.filter(({ index }) => index < from);
  }
}

/** Whether two lists differ by at most one voter, so that every majority of one overlaps every majority of the other. */
export function isSingleChange(before: readonly NodeId[], after: readonly NodeId[]): boolean {
  const common = after.filter((voter) => before.includes(voter)).length;
  return before.length + after.length - 2 * common <= 1;
}
