import { pino } from 'pino';
import { beforeEach, describe, expect, it } from 'vitest';
import type { Heartbeat } from '../../../src/cluster/messages.ts';
import { NodeList } from '../../../src/cluster/node-list.ts';
import { logIndex, nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const [one, two, three, four, five] = [1, 2, 3, 4, 5].map(nodeId);

describe('the list of nodes', () => {
  let configured: NodeId[];
  /** The latest heartbeat of each peer. */
  let peerHeartbeats: Map<NodeId, Pick<Heartbeat, 'nodes' | 'votes' | 'voters' | 'decided'>>;
  let voters: readonly NodeId[];
  let observers: readonly NodeId[];
  let list: NodeList;
  let hasData: boolean;
  let excluded: NodeId[];

  beforeEach(() => {
    configured = [one, two, three];
    peerHeartbeats = new Map([two, three].map((node) => [node, { nodes: '1 2 3', votes: true }]));
    [voters, observers] = [configured, []];
    hasData = true;
    excluded = [];
    list = new NodeList({
      self: one,
      voters,
      log: pino({ level: 'silent' }),
      connect: () => undefined,
      configured: () => configured,
      lastHeartbeatOf: (node) => peerHeartbeats.get(node) as Heartbeat | undefined,
      isUp: (node) => peerHeartbeats.has(node),
      hasJoined: () => hasData,
      isExcluded: (node) => excluded.includes(node),
      decided: () => 10,
      raft: { changeVoters: (now, next) => ([voters, observers] = [now, next]) },
    });
  });

  function add(node: NodeId): void {
    configured = [...configured, node];
    list.reloaded();
  }

  const agreeing = { nodes: '1 2 3', voters: '1 2 3', votes: true, decided: logIndex(10) };

  it('allows the removal of a stopped node, and the next change only when all nodes have applied it', () => {
    peerHeartbeats.set(two, agreeing);
    expect(list.objection(three, true)).toContain('node 3 is still running');
    peerHeartbeats.delete(three);
    excluded = [two];
    expect(list.objection(three, true)).toContain('node 2 is not a member');
    excluded = [three];
    expect(list.objection(three, true)).toBeUndefined();
    configured = [one, two];
    list.reloaded();
    expect([voters, observers]).toEqual([[one, two], []]);
    expect(list.objection(four)).toContain('node 2 has other nodes');
  });

  it.each([
    ['is unreachable', undefined],
    ['runs an earlier version', { nodes: '1 2 3' }],
    ['has another change in progress', { ...agreeing, voters: '2 3' }],
    ['does not count yet', { ...agreeing, votes: false }],
    ['has not received log entry 10', { ...agreeing, decided: logIndex(9) }],
  ])('keeps a node while another one %s', (reason, beat) => {
    peerHeartbeats = new Map(beat === undefined ? [] : [[two, beat]]);
    expect(list.objection(three, true)).toContain(`node 2 ${reason}`);
  });

  it('allows the removal of a new node that never connected', () => {
    add(four);
    for (const node of [two, three]) peerHeartbeats.set(node, agreeing);
    expect(list.objection(four, true)).toBeUndefined();
    configured = [one, two, three];
    list.reloaded();
    expect([voters, observers]).toEqual([[one, two, three], []]);
  });

  it('makes a new node a voter when all nodes know it, and it has its voting right and its data', () => {
    expect(list.objection(four)).toBeUndefined();
    add(four);
    expect([voters, observers]).toEqual([[one, two, three], [four]]);
    peerHeartbeats.set(four, { nodes: '1 2 3 4', votes: false });
    peerHeartbeats.set(two, { nodes: '1 2 3 4', votes: true });
    expect(list.mayGrantVotingRight(four)).toBe(false);
    peerHeartbeats.set(three, { nodes: '1 2 3 4', votes: true });
    expect(list.mayGrantVotingRight(four)).toBe(true);
    list.poll();
    expect(voters).toEqual([one, two, three]);
    peerHeartbeats.set(four, { nodes: '1 2 3 4', votes: true });
    hasData = false;
    list.poll();
    expect(voters).toEqual([one, two, three]);
    hasData = true;
    list.poll();
    expect([voters, observers]).toEqual([[one, two, three, four], []]);
  });

  it('waits for an absent voter, and accepts no second new node meanwhile', () => {
    add(four);
    peerHeartbeats = new Map([two, four].map((node) => [node, { nodes: '1 2 3 4', votes: true }]));
    list.poll();
    expect(voters).toEqual([one, two, three]);
    expect(list.objection(five)).toContain('node 4 is not a voter yet');
  });

  it('adds no node while a peer has a different list or is unreachable', () => {
    peerHeartbeats.set(two, { nodes: '1 2 3 5', votes: true });
    expect(list.objection(four)).toContain('node 2 has other nodes in its configuration (1 2 3 5)');
    peerHeartbeats.delete(two);
    expect(list.objection(four)).toContain('node 2 is unreachable');
  });

  it('readmits a former voter although a node is absent', () => {
    peerHeartbeats.delete(three);
    expect(list.mayGrantVotingRight(two)).toBe(true);
  });
});
