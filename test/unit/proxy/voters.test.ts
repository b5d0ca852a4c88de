import { describe, expect, it } from 'vitest';
import { initialVoters, refuseOtherNodes } from '../../../src/cluster/stored-voters.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { encodeCommand, encodeSnapshot } from '../../../src/commit/log-codec.ts';
import { parseConfig } from '../../../src/config/load.ts';
import type { VoterState } from '../../../src/consensus/core/voting-right.ts';
import { EMPTY, type Restored } from '../../../src/consensus/core/types.ts';
import { minimumMembers } from '../../../src/proxy/parts.ts';
import { epoch, logIndex, nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const [one, two, three, four] = [1, 2, 3, 4].map(nodeId);

function configWith(...ids: number[]) {
  const nodes = ids.map((id) => ({ id, peer: { host: `node${id}`, port: 1 } }));
  return parseConfig(JSON.stringify({ node: 1, cluster: { name: 'c', secret: 'x'.repeat(16) }, nodes }), 'f');
}
const founded = (...by: number[]): VoterState => ({
  name: 'a',
  counts: true,
  founders: by.map((id) => [nodeId(id), String(id)] as const),
});
const LEARNER: VoterState = { name: 'a', counts: false, founders: null };
const logOf = (...commands: LogCommand[]): Restored => ({
  ...EMPTY,
  entries: commands.map((command, i) => ({ index: logIndex(i + 1), term: 1, payload: encodeCommand(command) })),
});
const voters = (...ids: number[]): LogCommand => ({ type: 'voters', voters: ids.map(nodeId) });
const admit = (node: NodeId): LogCommand => ({ type: 'admit', node, previous: epoch(0), time: 0 });

describe('the voters that a decision log begins with', () => {
  const config = configWith(1, 2);

  it('are those of the configuration', () => {
    expect(initialVoters(config, founded(1, 2), EMPTY)).toEqual([one, two]);
    expect(initialVoters(config, LEARNER, EMPTY)).toEqual([one, two]);
  });

  it('are the founder alone until it has admitted another node', () => {
    expect(initialVoters(config, founded(1), EMPTY)).toEqual([one]);
    const letIn = logOf({ type: 'voter', node: two, memory: 'b', time: 0 });
    expect(initialVoters(config, founded(1), letIn)).toEqual([one, two]);
  });
});

describe('the nodes of a starting proxy', () => {
  const grown = logOf(voters(1), voters(1, 2), voters(1, 2, 3));
  const start = (log: Restored, ids: number[], state = founded(1)) => refuseOtherNodes(configWith(...ids), state, log);

  it('must include every voter of the last list', () => {
    expect(() => start(grown, [1])).toThrow('"nodes" lacks nodes 2, 3');
    expect(() => start(grown, [1, 2, 4])).toThrow('"nodes" lacks node 3');
    expect(() => start(grown, [1, 2, 3])).not.toThrow();
  });

  it('may include one further node, but not two', () => {
    expect(() => start(grown, [1, 2, 3, 4])).not.toThrow();
    expect(() => start(grown, [1, 2, 3, 4, 5])).toThrow('"nodes" has nodes 4, 5');
  });

  it('are checked against the list in a snapshot', () => {
    const state = new LogState();
    state.apply(logIndex(1), voters(1, 2, 3));
    const snapshot = { index: logIndex(1), term: 1, state: encodeSnapshot(state.snapshot()) };
    expect(() => start({ ...EMPTY, snapshot }, [1, 2])).toThrow('lacks node 3');
  });

  it('must include the founders of a new log, and the members of a log without a list', () => {
    expect(() => start(EMPTY, [1], founded(1, 2, 3))).toThrow('lacks nodes 2, 3');
    const released = logOf({ type: 'upgrade', version: 17 }, admit(one), admit(two));
    expect(() => start(released, [1], founded(1, 2, 3))).toThrow('lacks node 2,');
    expect(() => start(released, [1, 2], founded(1, 2, 3))).not.toThrow();
  });

  it('are not checked before the node has its voting right, unless it would found a cluster alone', () => {
    expect(() => start(logOf(voters(2)), [1, 3, 4], LEARNER)).not.toThrow();
    expect(() => start(grown, [1], LEARNER)).toThrow('lacks nodes 2, 3');
  });
});

describe('the members that are needed', () => {
  const least = (nodes: NodeId[], voting = nodes, members: NodeId[] = []) =>
    minimumMembers(nodes, { voters: voting, members: new Map(members.map((node) => [node, epoch(1)])) });

  it('are a majority of the nodes with data, and one of two', () => {
    expect([least([one, two]), least([one, two, three]), least([one, two, three, four])]).toEqual([1, 2, 3]);
  });

  it('do not grow before a further node is a member', () => {
    expect(least([one, two, three, four], [one, two, three])).toBe(2);
    expect(least([one, two, three, four], [one, two, three], [four])).toBe(3);
  });
});
