import { describe, expect, it } from 'vitest';
import { RaftCore } from '../../../src/consensus/core/raft-core.ts';
import { DEFAULT_LIMITS, EMPTY, type Effects, type RaftEvent } from '../../../src/consensus/core/types.ts';
import { logIndex, nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const ALL = [1, 2, 3, 4, 5].map(nodeId);
const [one, two, three, four, five] = ALL;

/** A list of voters is a zero followed by their IDs. */
const listOf = (...voters: NodeId[]): Uint8Array => Uint8Array.of(0, ...voters);
const read = (bytes: Uint8Array) => (bytes[0] === 0 ? [...bytes.subarray(1)].map(nodeId) : undefined);

/** Raft cores with reliable disks and a reliable network. A node in `away` neither sends nor receives messages. */
class Group {
  readonly cores = new Map<NodeId, RaftCore>();
  readonly away = new Set<NodeId>();

  /** The first voter leads. */
  constructor(...voters: NodeId[]) {
    for (const id of voters) this.add(id, voters);
    this.step(one, { type: 'campaign' });
    expect(this.propose(one, listOf(...voters))).toBe('committed');
  }

  add(id: NodeId, voters: readonly NodeId[], restored = EMPTY): RaftCore {
    const voterCodec = { ofEntry: read, ofSnapshot: read };
    const timing = { electionTicks: 10, heartbeatTicks: 2, seed: 1 };
    const core = new RaftCore({ ...DEFAULT_LIMITS, ...timing, id, voters, observers: ALL, voterCodec }, restored);
    this.cores.set(id, core);
    return core;
  }

  step(id: NodeId, event: RaftEvent): Effects {
    const effects = this.cores.get(id)!.step(event);
    if (effects.persist !== null) this.step(id, { type: 'persisted', seq: effects.persist.seq });
    for (const { to, message } of effects.messages)
      if (this.cores.has(to) && !this.away.has(to) && !this.away.has(id))
        this.step(to, { type: 'message', from: id, message });
    return effects;
  }

  tick(ticks: number): void {
    for (let i = 0; i < ticks; i++) for (const id of this.cores.keys()) this.step(id, { type: 'tick' });
  }

  propose(leader: NodeId, payload: Uint8Array = Uint8Array.of(1)): string {
    const core = this.cores.get(leader)!;
    const proposal = this.step(leader, { type: 'propose', payload, expectedTerm: core.term }).proposal!;
    if (!proposal.accepted) return proposal.reason;
    return core.commitIndex >= proposal.index ? 'committed' : 'appended';
  }
}

describe('voters that change while the log is written', () => {
  it('an observer receives the log, but neither counts toward the majority nor campaigns', () => {
    const group = new Group(one, two, three);
    const newcomer = group.add(four, [one, two, three, four]);
    group.tick(4);
    expect(newcomer.voters).toEqual([one, two, three]);
    group.away.add(two).add(three);
    expect(group.propose(one)).toBe('appended');
    expect([newcomer.lastIndex, newcomer.commitIndex]).toEqual([3, 2]);
    expect(group.step(four, { type: 'campaign' }).messages).toEqual([]);
  });

  it('a new voter counts, and raises the majority', () => {
    const group = new Group(one, two, three);
    group.add(four, ALL);
    group.tick(4);
    expect(group.propose(one, listOf(one, two, three, four))).toBe('committed');
    group.away.add(two);
    expect(group.propose(one)).toBe('committed');
    group.away.add(three);
    expect(group.propose(one)).toBe('appended');
  });

  it('only one changes at a time, and never the leader', () => {
    const group = new Group(one, two, three);
    expect(group.propose(one, listOf(one, two, three, four, five))).toBe('unsafe-voters');
    expect(group.propose(one, listOf(one, two, four))).toBe('unsafe-voters');
    expect(group.propose(one, listOf(two, three))).toBe('unsafe-voters');
    group.away.add(one);
    expect(group.propose(one, listOf(one, two))).toBe('appended');
    expect(group.propose(one, listOf(one))).toBe('unsafe-voters');
  });

  it('a list that is truncated no longer applies', () => {
    const group = new Group(one, two, three);
    group.away.add(one);
    group.propose(one, listOf(one, two));
    expect(group.cores.get(one)!.voters).toEqual([one, two]);
    group.tick(60);
    group.away.clear();
    group.tick(20);
    expect(group.cores.get(one)!.voters).toEqual([one, two, three]);
  });

  it.each([
    ['an entry', { snapshot: null, entries: [{ index: logIndex(1), term: 1, payload: listOf(one, two, three) }] }],
    ['a snapshot', { snapshot: { index: logIndex(1), term: 1, state: listOf(one, two, three) }, entries: [] }],
  ])('a start takes the voters from %s, not from its configuration', (_, log) => {
    const group = new Group(one);
    const core = group.add(one, [one], { hardState: { term: 1, votedFor: null }, ...log });
    group.tick(60);
    expect([core.voters, core.leader]).toEqual([[one, two, three], null]);
  });

  it('one of two voters can continue alone, and the other then cannot', () => {
    const group = new Group(one, two);
    group.away.add(one);
    group.step(two, { type: 'continueAlone', payload: listOf(two) });
    group.tick(60);
    expect([group.propose(two), group.propose(one)]).toEqual(['committed', 'not-leader']);
  });

  it('one of three cannot', () => {
    const group = new Group(one, two, three);
    expect(() => group.step(two, { type: 'continueAlone', payload: listOf(two) })).toThrow('only one of two voters');
  });
});
