import { describe, expect, it } from 'vitest';
import { LockAgent, type LockEffect } from '../../../src/cluster/core/lock-agent.ts';
import { AdvisoryLocks, type LockCommand, type LockWaits } from '../../../src/commit/core/advisory-locks.ts';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { epoch, logIndex, nodeId } from '../../../src/runtime/ids.ts';

const LEASE = 800;

/**
 * The lock agent of node 1 in epoch 1, with a fake decision log that appends an entry only when `deliver` is called.
 */
class Bench {
  readonly locks = new AdvisoryLocks();
  readonly proposed: LogCommand[] = [];
  readonly effects: LockEffect[] = [];
  epoch = epoch(1);
  committed = logIndex(1000);
  index = 10;
  readonly agent = new LockAgent(
    { self: nodeId(1), validity: LEASE, resendAfter: 100, requestTimeout: 500 },
    {
      epoch: () => this.epoch,
      committed: () => this.committed,
      propose: (command) => this.proposed.push(command),
      hasWaits: (waits) => this.locks.hasWaits(waits),
      waitsForOthers: (waiting) => this.locks.waitsForOthers(waiting),
      emit: (effect) => this.effects.push(effect),
    },
  );

  acquire(session: number, lock: string, options: { wait?: boolean; shared?: boolean } = {}): void {
    const { wait = true, shared = false } = options;
    this.agent.onRequest({ type: 'acquire', session, lock, shared, wait });
  }

  /**
   * Requests a lock that PostgreSQL has already granted locally. `since` is this node's committed index when the
   * statement began.
   */
  claim(session: number, lock: string, since = this.index): void {
    const claim = { since: logIndex(since) };
    this.agent.onRequest({ type: 'acquire', session, lock, shared: false, wait: true, localGrant: claim });
  }

  /** Appends a command to the log, by default the last proposal. */
  deliver(command = this.proposed.at(-1) as LockCommand): void {
    this.agent.onEntry(logIndex(++this.index), command, this.locks.apply(command));
  }

  other(type: 'lock' | 'unlock', lock: string): void {
    const head = { node: nodeId(2), epoch: epoch(2), session: 1, request: ++this.index };
    this.deliver(
      type === 'lock' ? { type, ...head, lock, shared: false, wait: true } : { type, ...head, locks: [[lock, false]] },
    );
  }

  /** Returns the agent's effects since the last call, as text. */
  takeEffects(): string[] {
    return this.effects.splice(0).map((effect) => {
      if (effect.type === 'confirm-locks') return `confirm ${effect.sentAt}`;
      if (effect.type === 'locks-lost') return `${effect.session} lost`;
      const { session, answer } = effect;
      if (answer.type === 'granted' && answer.doubtful === true) return `${session} granted, but doubtful`;
      return `${session} ${answer.type}${answer.type === 'granted' ? ` until ${answer.until}` : answer.type === 'failed' ? ` ${answer.error.sqlstate}` : ''}`;
    });
  }
}

describe('a node’s agent for advisory locks', () => {
  it('repeats a proposal to the current leader until the log has it', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.acquire(1, 'x');
    expect(bench.proposed).toMatchObject([{ type: 'lock', session: 1, request: 1, attempt: 1 }]);
    bench.agent.leaderChanged();
    bench.agent.tick(50);
    bench.agent.tick(100);
    expect(bench.proposed).toMatchObject([{ attempt: 1 }, { attempt: 2 }, { attempt: 3 }]);
    bench.deliver();
    bench.agent.tick(300);
    expect(bench.proposed).toHaveLength(3);
    expect(bench.takeEffects()).toEqual([`1 granted until ${LEASE}`, 'confirm 300']);
  });

  it('reports a grant once the earlier entries are committed locally', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.committed = logIndex(10);
    bench.acquire(1, 'x');
    bench.deliver();
    expect(bench.takeEffects()).toEqual([]);
    bench.committed = logIndex(11);
    bench.agent.onCommitted();
    expect(bench.takeEffects()).toEqual([`1 granted until ${LEASE}`]);
  });

  it('renews the lease from the time of its request, once the log is read up to the answer', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.acquire(1, 'x');
    bench.deliver();
    bench.takeEffects();
    bench.agent.tick(600);
    expect(bench.takeEffects()).toEqual(['confirm 600']);
    bench.agent.onConfirmed(600, logIndex(bench.index + 1), logIndex(bench.index));
    expect(bench.agent.validUntil).toBe(LEASE);
    bench.other('lock', 'y');
    expect(bench.agent.validUntil).toBe(600 + LEASE);
  });

  it('ends sessions whose lease has expired, and releases their locks', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.acquire(1, 'x');
    bench.deliver();
    bench.acquire(2, 'x');
    bench.deliver();
    bench.takeEffects();
    bench.agent.tick(LEASE);
    expect(bench.takeEffects()).toEqual(['1 lost', `confirm ${LEASE}`]);
    expect(bench.proposed.at(-1)).toMatchObject({ type: 'unlock', session: 1, locks: undefined });
    // The waiting session keeps waiting, and gets its lock when the lease is renewed.
    bench.deliver();
    expect(bench.takeEffects()).toEqual([`2 granted until ${LEASE * 2}`]);
  });

  it('reports a grant again if it arrived too late', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.other('lock', 'x');
    bench.acquire(1, 'x');
    bench.deliver();
    bench.other('unlock', 'x');
    expect(bench.takeEffects()).toEqual([`1 granted until ${LEASE}`]);
    // The process was paused, and the clock shows that the grant has expired before the next tick does.
    bench.agent.onLate(1);
    bench.agent.tick(2000);
    expect(bench.takeEffects()).toEqual(['confirm 2000']);
    bench.agent.onConfirmed(2000, logIndex(bench.index), logIndex(bench.index));
    expect(bench.takeEffects()).toEqual([`1 granted until ${2000 + LEASE}`]);
  });

  it('proposes changes of the PostgreSQL waiters of a waiting session, if they hold locks', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    const blocks = (session: number, waiters: number[]) => {
      const before = bench.proposed.length;
      bench.agent.onRequest({ type: 'blocks', session, blocks: waiters });
      return bench.proposed.slice(before);
    };
    bench.acquire(1, 'x');
    bench.deliver();
    bench.other('lock', 'y');
    bench.acquire(2, 'y');
    expect(blocks(2, [1])).toEqual([]);
    bench.deliver();
    bench.acquire(3, 'y');
    bench.deliver();
    expect(blocks(2, [])).toEqual([]);
    expect(blocks(2, [3])).toEqual([]);
    const [waits] = blocks(2, [1, 3]);
    expect(waits).toEqual({ type: 'lock-waits', node: 1, epoch: 1, session: 2, request: 2, blocks: [1] });
    bench.agent.onEntry(logIndex(++bench.index), waits, bench.locks.blocked(waits as LockWaits));
    expect(blocks(2, [1])).toEqual([]);
    bench.acquire(4, 'x');
    bench.deliver();
    bench.takeEffects();
    const [circle] = blocks(4, [1]);
    bench.agent.onEntry(logIndex(++bench.index), circle, bench.locks.blocked(circle as LockWaits));
    expect(bench.takeEffects()).toEqual(['4 failed 40P01']);
  });

  it('grants claims unless another node has the lock, or had it since', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.claim(1, 'x');
    bench.deliver();
    expect(bench.takeEffects()).toEqual([`1 granted until ${LEASE}`]);

    const before = bench.index;
    bench.other('lock', 'y');
    bench.claim(2, 'y');
    bench.deliver();
    expect(bench.takeEffects()).toEqual(['2 denied']);
    bench.deliver();
    bench.other('unlock', 'y');
    bench.claim(2, 'y', before);
    bench.deliver();
    expect(bench.takeEffects()).toEqual(['2 granted, but doubtful']);
    bench.claim(3, 'z', before);
    bench.deliver();
    expect(bench.takeEffects()).toEqual([`3 granted until ${LEASE}`]);
  });

  it('lets claims wait for sessions of its own node, and only for those', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.acquire(1, 'x');
    bench.deliver();
    bench.claim(2, 'x');
    bench.deliver();
    expect(bench.takeEffects()).toEqual([`1 granted until ${LEASE}`]);
    bench.agent.onRequest({ type: 'release', session: 1, locks: [['x', false]] });
    bench.deliver();
    expect(bench.takeEffects()).toEqual(['1 released', `2 granted until ${LEASE}`]);
    // Another node queues for the lock before the next local session.
    bench.other('lock', 'x');
    bench.claim(3, 'x');
    bench.deliver();
    expect(bench.takeEffects()).toEqual(['3 denied']);
  });

  it('cancels a withdrawn request, whether or not it is in the log', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.acquire(1, 'x');
    const lost = bench.proposed.at(-1) as LockCommand;
    bench.agent.onRequest({ type: 'withdraw', session: 1 });
    bench.deliver();
    bench.deliver(lost);
    expect(bench.locks.isEmpty).toBe(true);
    expect(bench.takeEffects()).toEqual([]);
  });

  it('releases a lock that was granted after the request was withdrawn', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.acquire(1, 'x');
    const asked = bench.proposed.at(-1) as LockCommand;
    bench.agent.onRequest({ type: 'withdraw', session: 1 });
    bench.deliver(asked);
    expect(bench.locks.isEmpty).toBe(false);
    bench.deliver();
    expect(bench.locks.isEmpty).toBe(true);
    expect(bench.takeEffects()).toEqual([]);
  });

  it('fails a request that does not reach the log, and all requests when the node is excluded', () => {
    const bench = new Bench();
    bench.agent.tick(0);
    bench.acquire(1, 'x');
    bench.agent.tick(500);
    expect(bench.takeEffects()).toEqual(['1 failed 57P03']);
    bench.acquire(2, 'y');
    bench.deliver();
    bench.acquire(3, 'y');
    bench.takeEffects();
    bench.epoch = epoch(0);
    bench.agent.left('out');
    expect(bench.takeEffects()).toEqual(['2 lost', '3 failed 57P03']);
    bench.acquire(4, 'z');
    expect(bench.takeEffects()).toEqual(['4 failed 57P03']);
    expect(bench.agent.validUntil).toBe(-Infinity);
  });
});
