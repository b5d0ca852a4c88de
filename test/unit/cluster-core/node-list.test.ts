import { describe, expect, it } from 'vitest';
import { NodeList, type NodeListReport } from '../../../src/cluster/core/node-list.ts';
import { SINCE_0_11 } from '../../../src/commit/core/protocol-version.ts';
import { REFEREE, epoch, nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const [one, two, three, four, five] = [1, 2, 3, 4, 5].map(nodeId);

/** Node 1 as the leader of a cluster in which all agree. Its proposals are committed at once. */
class Leader {
  configured: NodeId[];
  voters: readonly NodeId[];
  isRecorded = true;
  version = SINCE_0_11;
  readonly members: Set<NodeId>;
  /** The last heartbeat of each reachable peer. */
  readonly peers = new Map<NodeId, NodeListReport & { votes: boolean }>();
  readonly list: NodeList;

  constructor(nodes: NodeId[], hasReferee = false) {
    this.voters = this.configured = nodes;
    this.members = new Set(nodes);
    for (const node of nodes.slice(1)) this.hear(node, nodes.join(' '));
    const voters = () => this.voters;
    const lists = () => (this.isRecorded ? [this.voters] : []);
    this.list = new NodeList({
      self: one,
      configured: () => this.configured,
      isFollower: false,
      isWitness: () => false,
      hasReferee,
      hasVotingRight: () => true,
      lastHeartbeatOf: (node) => this.peers.get(node),
      isUp: (node) => this.peers.has(node),
      logState: () => ({
        members: new Map([...this.members].map((node) => [node, epoch(1)])),
        voters: lists().at(0),
        version: this.version,
      }),
      raft: {
        get voters() {
          return voters();
        },
        get voterLists() {
          return lists();
        },
      },
      propose: (next) => ([this.voters, this.isRecorded] = [next, true]),
      continueAlone: () => (this.voters = [one]),
    });
  }

  hear(node: NodeId, nodes: string, more: Partial<NodeListReport & { votes: boolean }> = {}): void {
    const voters = this.voters.filter((voter) => voter !== REFEREE).join(' ');
    this.peers.set(node, { nodes, voters, votes: true, hasReferee: false, ...more });
  }

  reload(...nodes: NodeId[]): void {
    this.configured = nodes;
    this.list.reloaded();
  }

  poll(): readonly NodeId[] {
    this.list.poll();
    return this.voters;
  }
}

describe('the list of nodes', () => {
  it('is recorded when the protocol allows it and all voters count the same, and cannot change before', () => {
    const leader = Object.assign(new Leader([one, two, three]), { isRecorded: false, version: SINCE_0_11 - 1 });
    leader.poll();
    expect(leader.list.objection(four, false, true)).toContain('has not reached the protocol version');
    leader.version = SINCE_0_11;
    leader.hear(three, '1 3', { voters: '1 3' });
    leader.poll();
    expect(leader.list.objection(four, false, true)).toContain('does not list the voters yet');
    leader.hear(three, '1 2 3');
    leader.poll();
    expect(leader.list.objection(four, false, true)).toBeUndefined();
  });

  it('allows the removal of a stopped node, and the next change only when all nodes have applied it', () => {
    const leader = new Leader([one, two, three]);
    expect(leader.list.objection(three, true, false)).toContain('node 3 is still running');
    leader.peers.delete(three);
    leader.members.delete(two);
    expect(leader.list.objection(three, true, false)).toContain('node 2 is not a member');
    leader.members.add(two).delete(three);
    expect(leader.list.objection(three, true, false)).toBeUndefined();
    leader.reload(one, two);
    expect(leader.list.objection(three, true, true)).toContain('has not removed node 3 yet');
    expect([leader.list.disagreement, leader.poll(), leader.poll()]).toEqual([undefined, [one, two], [one, two]]);
    expect(leader.list.objection(three, true, true)).toBeUndefined();
    expect(leader.list.objection(four, false, true)).toContain('node 2 has other nodes');
  });

  it("removes a voter at a peer's request, but not because a peer's file lacks it", () => {
    const leader = new Leader([one, two, three]);
    leader.peers.delete(three);
    leader.hear(two, '1 2');
    expect(leader.poll()).toEqual([one, two, three]);
    leader.hear(two, '1 2', { removes: three });
    expect(leader.poll()).toEqual([one, two]);
    expect(leader.list.mayAdmit(three)).toBe(false);
  });

  it.each([
    ['is unreachable', undefined],
    ['has another change in progress', { voters: '2 3' }],
    ['does not count yet', { votes: false }],
  ])('keeps a node while another one %s', (reason, beat) => {
    const leader = new Leader([one, two, three]);
    leader.peers.clear();
    if (beat !== undefined) leader.hear(two, '1 2 3', beat);
    expect(leader.list.objection(three, true, true)).toContain(`node 2 ${reason}`);
  });

  it('lets one of two continue alone by the command, but not by a file', () => {
    const leader = new Leader([one, two]);
    leader.peers.clear();
    expect(leader.list.objection(two, true, false)).toContain('run "pgmm nodes remove 2"');
    expect(leader.list.objection(two, true, true)).toBeUndefined();
    leader.reload(one);
    expect(leader.voters).toEqual([one]);
  });

  it('lets a node ask for its own removal only while it is excluded, and the others are members', () => {
    const leader = new Leader([one, two, three]);
    leader.list.isResigning = true;
    expect([leader.list.objectionToResigning, leader.list.report.removes]).toEqual([undefined, undefined]);
    leader.members.delete(one);
    expect(leader.list.report.removes).toBe(one);
    expect(leader.poll()).toEqual([one, two, three]);
    leader.members.delete(two);
    expect(leader.list.objectionToResigning).toContain('node 2 is not a member');
    expect(leader.list.report.removes).toBeUndefined();
  });

  it('removes one of two that resigns, and makes it a voter again only as a member', () => {
    const leader = new Leader([one, two]);
    leader.members.delete(two);
    leader.hear(two, '1 2', { removes: two });
    expect(leader.poll()).toEqual([one]);
    leader.hear(two, '1 2');
    expect(leader.poll()).toEqual([one]);
    leader.members.add(two);
    expect(leader.poll()).toEqual([one, two]);
  });

  it("does not admit a node that is a follower in the only voter's file", () => {
    const leader = new Leader([one]);
    leader.hear(two, '1 2');
    expect(leader.list.mayAdmit(two)).toBe(false);
  });

  it('adds and removes a follower despite a referee and an absent voter, but not before the upgrade', () => {
    const leader = Object.assign(new Leader([one, two], true), { isRecorded: false, version: SINCE_0_11 - 1 });
    leader.peers.clear();
    expect(leader.list.objectionToNewFollower).toContain('has not reached the protocol version');
    leader.isRecorded = true;
    expect([leader.list.objectionToNewFollower, leader.list.objection(three, true, true)]).toEqual([
      undefined,
      undefined,
    ]);
    expect(leader.list.objectionToResigning).toContain('has a referee');
    expect(leader.list.objection(three, false, true)).toContain('has a referee');
  });

  it('allows the removal of a new node that never connected', () => {
    const leader = new Leader([one, two]);
    leader.reload(one, two, three);
    expect(leader.list.objection(three, true, false)).toBeUndefined();
    leader.reload(one, two);
    expect(leader.poll()).toEqual([one, two]);
  });

  it('makes a new node a voter when all nodes know it, and it has its voting right and its data', () => {
    const leader = new Leader([one, two, three]);
    leader.reload(one, two, three, four);
    leader.hear(four, '1 2 3 4', { votes: false });
    leader.hear(two, '1 2 3 4');
    expect(leader.list.mayGrantVotingRight(four)).toBe(false);
    leader.hear(three, '1 2 3 4');
    expect(leader.list.mayGrantVotingRight(four)).toBe(true);
    leader.members.add(four);
    expect(leader.poll()).toEqual([one, two, three]);
    leader.hear(four, '1 2 3 4');
    leader.members.delete(four);
    expect(leader.poll()).toEqual([one, two, three]);
    leader.members.add(four);
    expect(leader.poll()).toEqual([one, two, three, four]);
  });

  it('waits for an absent voter, and accepts no second new node meanwhile', () => {
    const leader = new Leader([one, two, three]);
    leader.reload(one, two, three, four);
    leader.members.add(four);
    leader.peers.clear();
    for (const node of [two, four]) leader.hear(node, '1 2 3 4');
    expect(leader.poll()).toEqual([one, two, three]);
    expect(leader.list.objection(five, false, true)).toContain('node 4 is not a voter yet');
  });

  it('adds no node while a peer has a different list or is unreachable', () => {
    const leader = new Leader([one, two, three]);
    leader.hear(two, '1 2 3 5');
    expect(leader.list.objection(four, false, true)).toContain('node 2 has other nodes in its configuration (1 2 3 5)');
    leader.peers.delete(two);
    expect(leader.list.objection(four, false, true)).toContain('node 2 is unreachable');
  });

  it('readmits a former voter although a node is absent', () => {
    const leader = new Leader([one, two, three]);
    leader.peers.delete(three);
    expect([leader.list.mayGrantVotingRight(two), leader.list.mayAdmit(two)]).toEqual([true, true]);
  });

  it('stops a node whose log gains a voter that its file lacks', () => {
    const leader = new Leader([one, two]);
    leader.voters = [one, two, three];
    expect(leader.list.disagreement).toContain('lacks node 3');
  });

  it('adds the referee when both nodes have it, and removes it when neither has', () => {
    const adding = new Leader([one, two], true);
    expect(adding.poll()).toEqual([one, two]);
    adding.hear(two, '1 2', { hasReferee: true });
    expect(adding.poll()).toEqual([one, two, REFEREE]);

    const removing = Object.assign(new Leader([one, two]), { voters: [one, two, REFEREE] });
    removing.peers.clear();
    expect(removing.list.objection(two, true, true)).toContain('has a referee');
    removing.hear(two, '1 2', { hasReferee: true });
    expect(removing.poll()).toEqual([one, two, REFEREE]);
    removing.hear(two, '1 2');
    expect(removing.poll()).toEqual([one, two]);
  });
});
