/** Models the `nodes` setting: the real NodeList on each node, an operator who changes it, and the operator's slips. */
import { disagreement, NodeList } from '../../src/cluster/core/node-list.ts';
import type { LogSnapshot } from '../../src/commit/core/log-state.ts';
import type { LogCommand } from '../../src/commit/core/types.ts';
import { VoterLists, type VoterCodec } from '../../src/consensus/core/voter-lists.ts';
import type { NodeId } from '../../src/runtime/ids.ts';
import { hasFollowed } from './follower.ts';
import type { SimNode } from './node.ts';
import type { World } from './world.ts';

type Step = readonly [what: string, isSo: () => boolean];

const text = (bytes: Uint8Array): string => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString();

export const SIM_VOTER_CODEC: VoterCodec = {
  ofEntry: (payload) =>
    text(payload.subarray(0, 16)) === '{"type":"voters"'
      ? (JSON.parse(text(payload)) as Extract<LogCommand, { type: 'voters' }>).voters
      : undefined,
  ofSnapshot: (state) => (JSON.parse(text(state)) as LogSnapshot).voterList,
};

export function refusesToStart({ storage, voterState, configured, isFollower }: SimNode): boolean {
  if (isFollower) return false;
  const stored = new VoterLists(SIM_VOTER_CODEC);
  const { snapshot, entries } = storage.durable;
  if (snapshot !== null) stored.reset(snapshot);
  for (const entry of entries) stored.append(entry);
  return voterState.counts && disagreement(configured, stored.last ?? configured) !== undefined;
}

/** Two nodes have a link only if each has the other in its file. */
export const knowEachOther = (node: SimNode, id: NodeId): boolean =>
  lists(node, id) && lists(node.world.all[id - 1], node.id);

const lists = ({ configured, followers }: SimNode, id: NodeId): boolean =>
  configured.includes(id) || followers.includes(id);

export function nodeListOf(node: SimNode): NodeList {
  const alone = { type: 'voters', voters: [node.id] };
  return new NodeList({
    self: node.id,
    isFollower: node.isFollower,
    configured: () => node.configured,
    isWitness: () => false,
    hasReferee: false,
    hasVotingRight: () => !node.isFollower && node.core.votingRightProblem === undefined,
    lastHeartbeatOf: (id) => node.heartbeats.get(id),
    isUp: (id) => knowEachOther(node, id) && node.world.network.isReachable(node.id, id),
    logState: () => node.core.logState,
    raft: node.raft,
    propose: (voters) => node.feed({ type: 'change-voters', voters }),
    continueAlone: () => node.stepRaft({ type: 'continueAlone', payload: Buffer.from(JSON.stringify(alone)) }),
  });
}

function reload(node: SimNode, nodes: readonly NodeId[], followers: readonly NodeId[] = []): void {
  node.configured = nodes;
  node.followers = followers;
  node.stepRaft({ type: 'observers', observers: [...nodes, ...followers] });
  node.nodeList.reloaded();
}

const idsOf = (nodes: readonly SimNode[]): NodeId[] => nodes.map(({ id }) => id).sort((a, b) => a - b);

function pass(world: World, most: number): Step {
  // A timer, because no other event may be due: every proxy may have refused to start.
  let hasPassed = false;
  world.loop.after(world.rng.between(0, most), () => (hasPassed = true));
  return ['time passes', () => hasPassed];
}

function agreed(nodes: readonly SimNode[]): Step {
  const voters = idsOf(nodes).join();
  const agrees = ({ process, core }: SimNode): boolean =>
    process.alive &&
    core.refusal === undefined &&
    core.logState.voters?.join() === voters &&
    core.logState.members.size === nodes.length;
  return [`nodes ${voters} are the voters and take writes`, () => nodes.every(agrees)];
}

/** Restarts nodes with files that list any of the nodes that have ever existed, and then with the right files again. */
function* wrongFiles(world: World, nodes: readonly SimNode[]): Generator<Step> {
  const { rng } = world;
  const wronged = rng.shuffle([...nodes]).slice(0, 1 + rng.below(nodes.length));
  for (const node of wronged) {
    const share = rng.pick([0, 0.5, 0.9]);
    node.crash();
    node.configured = world.nodeIds.filter((id) => id === node.id || rng.chance(share));
    world.record('====', `node ${node.id} restarts with nodes ${node.configured.join()}`);
    world.startProxy(node);
    world.count(node.process.alive ? 'wrong files accepted' : 'wrong files refused');
    yield pass(world, 600);
  }
  for (const node of wronged) {
    node.crash();
    node.configured = idsOf(nodes);
    world.startProxy(node);
  }
  yield agreed(nodes);
}

/** Crashes a node or cuts it off for a while, so that a change of the voters is interrupted. */
function* disturb(world: World, nodes: readonly SimNode[]): Generator<Step> {
  const { rng } = world;
  const victim = rng.pick(nodes);
  yield pass(world, 2 * world.settings.beatInterval);
  if (rng.chance(0.5)) victim.crash();
  else world.newPartition(new Set(world.nodeIds.flatMap((id) => [id * 64 + victim.id, victim.id * 64 + id])));
  yield pass(world, 600);
  world.network.heal();
}

/** Follows the advice of a proxy that does not start: restores the missing entries of its file. */
function restart(node: SimNode, complete: readonly NodeId[]): void {
  if (refusesToStart(node)) [node.configured, node.followers] = [complete, []];
  node.world.startProxy(node);
}

/** Does what `pgmm nodes demote` does before any file changes, and again where a failure has undone it. */
function* resign(world: World, leaving: SimNode, staying: readonly SimNode[]): Generator<Step> {
  const all = [leaving, ...staying];
  let offeredAt = -Infinity;
  const goOn = (): boolean => {
    for (const node of all) if (!node.process.alive) world.startProxy(node);
    if (!leaving.nodeList.isResigning) leaving.feed({ type: 'keep-out', isKeptOut: true });
    leaving.nodeList.isResigning = true;
    if (leaving.raft.role === 'leader' && world.loop.now - offeredAt > 30 * world.settings.raftTick) {
      offeredAt = world.loop.now;
      leaving.stepRaft({ type: 'transferLeadership', to: world.rng.pick(staying).id });
    }
    return !leaving.nodeList.isInLog(leaving.id);
  };
  world.record('====', `node ${leaving.id} resigns`);
  goOn();
  yield* disturb(world, all);
  const [what, isAgreed] = agreed(staying);
  yield [what, () => goOn() && isAgreed()];
  world.count('nodes resigned');
}

/**
 * Runs `pgmm nodes remove` on each node in turn, and again where a failure has undone it. In runs with a follower, the
 * node becomes one instead.
 */
function* remove(world: World, leaving: SimNode, staying: readonly SimNode[]): Generator<Step> {
  const [before, after] = [idsOf([leaving, ...staying]), idsOf(staying)];
  world.record('====', `node ${leaving.id} is removed`);
  leaving.crash();
  const followers = world.settings.hasFollower ? [leaving.id] : [];
  if (followers.length > 0) {
    [leaving.configured, leaving.followers] = [after, followers];
    world.startProxy(leaving);
  }
  const tryOn = (node: SimNode): boolean => {
    if (!node.process.alive) restart(node, before);
    const isListed = node.configured.includes(leaving.id);
    if (isListed && node.nodeList.objection(leaving.id, true, true) === undefined) reload(node, after, followers);
    return !node.configured.includes(leaving.id);
  };
  yield ['the first node agrees', () => tryOn(staying[0])];
  if (staying.length > 1) yield* disturb(world, staying);
  const [what, isAgreed] = agreed(staying);
  yield [what, () => staying.map(tryOn).every(Boolean) && isAgreed()];
  if (leaving.isFollower) yield* hasFollowed(world, leaving);
  // The removed node returns with its old file and its old log.
  world.startProxy(leaving);
  yield pass(world, 400);
  leaving.crash();
  world.count('nodes removed');
}

function* add(world: World, joining: SimNode, others: readonly SimNode[]): Generator<Step> {
  const after = idsOf([joining, ...others]);
  world.record('====', `node ${joining.id} is added`);
  if (joining.isFollower) [joining.configured, joining.followers] = [after, []];
  world.startProxy(joining);
  for (const node of others) {
    yield [`node ${node.id} agrees`, () => node.nodeList.objection(joining.id, false, true) === undefined];
    reload(node, after);
  }
  yield ['the new node is a member', () => joining.core.state === 'member'];
  yield* disturb(world, [joining, ...others]);
  for (const node of [joining, ...others]) world.startProxy(node);
  yield agreed([joining, ...others]);
  world.count('nodes added');
}

/**
 * Records the voters, and shrinks the cluster to one node. Meanwhile nodes restart with wrong files, and some that were
 * removed are added again. `probe` checks that the given nodes commit.
 */
export function* votersScenario(world: World, probe: (nodes: readonly SimNode[]) => void): Generator<Step> {
  const nodes = world.rng.shuffle([...world.nodes]);
  world.changesVoters = true;
  yield agreed(nodes);
  for (let additions = 2; nodes.length > 1;) {
    yield* wrongFiles(world, nodes);
    const leaving = world.rng.shuffle(nodes).pop()!;
    if (world.seed % 16 === 0) yield* resign(world, leaving, nodes);
    yield* remove(world, leaving, nodes);
    probe(nodes);
    if (additions === 0 || world.rng.chance(0.5)) continue;
    additions--;
    yield* add(world, leaving, nodes);
    nodes.push(leaving);
    probe(nodes);
  }
}
