import { describe, expect, it } from 'vitest';
import { RaftCore } from '../../../src/consensus/core/raft-core.ts';
import { DEFAULT_LIMITS, EMPTY, type Effects, type RaftEvent } from '../../../src/consensus/core/types.ts';
import { nodeId, type NodeId } from '../../../src/runtime/ids.ts';

const [one, two, three, four, five] = [1, 2, 3, 4, 5].map(nodeId);

/** Raft cores with reliable disks and a reliable network. A node in `away` neither sends nor receives messages. */
class Group {
  readonly cores = new Map<NodeId, RaftCore>();
  readonly away = new Set<NodeId>();

  add(id: NodeId, voters: readonly NodeId[], learner?: string): RaftCore {
    const config = { ...DEFAULT_LIMITS, id, voters, electionTicks: 10, heartbeatTicks: 2, seed: 1, learner };
    const core = new RaftCore(config, EMPTY);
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

  /** Proposes an entry, and returns whether the leader commits it. */
  commits(leader: NodeId): boolean {
    const core = this.cores.get(leader)!;
    const { proposal } = this.step(leader, { type: 'propose', payload: Uint8Array.of(1), expectedTerm: core.term });
    return proposal?.accepted === true && core.commitIndex >= proposal.index;
  }
}

/** Three voters, led by the first. */
function threeVoters(): Group {
  const group = new Group();
  for (const id of [one, two, three]) group.add(id, [one, two, three]);
  group.step(one, { type: 'campaign' });
  expect(group.cores.get(one)!.ready).toBe(true);
  return group;
}

describe('voters that change while the log is written', () => {
  it('an observer receives the log, but does not count toward the majority', () => {
    const group = threeVoters();
    const newcomer = group.add(four, [one, two, three, four]);
    for (const id of [one, two, three])
      group.step(id, { type: 'voters', voters: [one, two, three], observers: [four] });
    expect(group.commits(one)).toBe(true);
    expect(newcomer.lastIndex).toBe(group.cores.get(one)!.lastIndex);
    group.away.add(two).add(three);
    expect(group.commits(one)).toBe(false);
  });

  it('a new voter counts, and raises the majority', () => {
    const group = threeVoters();
    group.add(four, [one, two, three, four]);
    for (const id of [one, two, three])
      group.step(id, { type: 'voters', voters: [one, two, three, four], observers: [] });
    group.away.add(two);
    expect(group.commits(one)).toBe(true);
    group.away.add(three);
    expect(group.commits(one)).toBe(false);
  });

  it('only one changes at a time', () => {
    const group = threeVoters();
    const change = { type: 'voters', voters: [one, two, three, four, five], observers: [] } as const;
    expect(() => group.step(one, change)).toThrow('more than one voter changes at a time');
  });
});
