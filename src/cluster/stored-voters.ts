/** The voters according to the decision log on disk, with which a proxy or a witness starts. */
import { LogState } from '../commit/core/log-state.ts';
import { FIRST_VERSION } from '../commit/core/protocol-version.ts';
import { decodeCommand, decodeSnapshot, votersOfEntry } from '../commit/log-codec.ts';
import type { Config } from '../config/schema.ts';
import type { Restored } from '../consensus/core/types.ts';
import { VoterLists, type VoterCodec } from '../consensus/core/voter-lists.ts';
import type { VoterState } from '../consensus/core/voting-right.ts';
import { REFEREE, type NodeId } from '../runtime/ids.ts';
import { disagreement } from './core/node-list.ts';

export const VOTER_CODEC: VoterCodec = {
  ofEntry: votersOfEntry,
  ofSnapshot: (state) => decodeSnapshot(state).voterList,
};

type Nodes = Pick<Config, 'node' | 'nodes' | 'referee'>;

/**
 * Returns the voters for a log that does not list them yet, normally all configured nodes. A node that founded its
 * cluster alone stays the only voter until its log has granted another node the voting right. Otherwise the founder
 * would need the new node's vote in order to grant that right.
 */
export function initialVoters({ node, nodes, referee }: Nodes, { founders }: VoterState, restored: Restored): NodeId[] {
  const all = nodes.map(({ id }) => id);
  if (founders?.length === 1 && founders[0][0] === node && lastList(restored) === undefined) {
    const state = stateAtEnd(restored);
    if (all.every((id) => id === node || state.logNameOf(id) === undefined)) return [node];
  }
  return referee === undefined ? all : [...all, REFEREE];
}

/**
 * Throws if the configuration disagrees with the voters of the log. A node without a voting right is exempt: it counts
 * toward no majority, and may have received only the beginning of the log. That excludes a node whose file lists no
 * other, because it would grant itself the right. A follower is exempt too.
 */
export function refuseOtherNodes({ node, nodes }: Nodes, state: VoterState, restored: Restored): void {
  if ((!state.counts && nodes.length > 1) || nodes.every(({ id }) => id !== node)) return;
  const configured = nodes.map(({ id }) => id);
  const problem = disagreement(configured, lastList(restored) ?? [...configured, ...knownVoters(state, restored)]);
  if (problem !== undefined) throw new Error(problem);
}

function lastList({ snapshot, entries }: Restored): readonly NodeId[] | undefined {
  const lists = new VoterLists(VOTER_CODEC);
  if (snapshot !== null) lists.reset(snapshot);
  for (const entry of entries) lists.append(entry);
  return lists.last;
}

/**
 * Returns the nodes that must be voters although the log has no list, because it is new or has not reached SINCE_0_11.
 * No node is removed while it is a member, and no founder before the log's first UPGRADE entry.
 */
function knownVoters({ founders }: VoterState, restored: Restored): NodeId[] {
  const { members, recordedVersion } = stateAtEnd(restored);
  const isNew = recordedVersion === FIRST_VERSION;
  return [...new Set([...members.keys(), ...(isNew ? (founders ?? []).map(([id]) => id) : [])])];
}

function stateAtEnd({ snapshot, entries }: Restored): LogState {
  const state = snapshot === null ? new LogState() : LogState.restore(decodeSnapshot(snapshot.state));
  for (const { index, payload } of entries) state.apply(index, decodeCommand(payload));
  return state;
}
