import { describe, expect, it } from 'vitest';
import { Tenure } from '../../../src/cluster/core/lease/tenure.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { OLDEST_VERSION } from '../../../src/commit/core/protocol-version.ts';
import type { LogCommand } from '../../../src/commit/core/types.ts';
import { formatGid } from '../../../src/commit/gid.ts';
import { epoch, logIndex, nodeId, type LogIndex } from '../../../src/runtime/ids.ts';

const [one, two, three] = [1, 2, 3].map(nodeId);

/** A log in which nodes 1, 2 and 3 became members, in this order. */
class Log {
  logState = new LogState();

  constructor() {
    for (const node of [one, two, three]) this.add({ type: 'admit', node, previous: epoch(0), time: 0 });
    this.add({ type: 'upgrade', version: OLDEST_VERSION });
  }

  add(command: LogCommand): void {
    expect(this.logState.check(command, new Map(), this.logState.index, 1)).toBeUndefined();
    this.logState.apply(logIndex(this.logState.index + 1), command);
  }

  take(node: typeof one): void {
    this.add({ type: 'serializable-home', node, epoch: this.logState.members.get(node)! });
  }
}

describe('the lease holder', () => {
  it('is the member with the lowest epoch, unless another current member has taken the lease', () => {
    const log = new Log();
    const leaseHolder = () => log.logState.leaseHolder?.node;
    expect(leaseHolder()).toBe(one);
    log.take(three);
    expect(leaseHolder()).toBe(three);
    log.add({ type: 'exclude', node: one, epoch: epoch(1), reason: '', time: 0 });
    expect(leaseHolder()).toBe(three);
    log.logState = log.logState.clone();
    expect(leaseHolder()).toBe(three);
    log.add({ type: 'exclude', node: three, epoch: epoch(3), reason: '', time: 0 });
    expect(leaseHolder()).toBe(two);
  });

  it('is the only node that may commit SERIALIZABLE transactions', () => {
    const log = new Log();
    const { logState } = log;
    const refusal = (node: typeof one, serializable?: LogIndex) => {
      const gid = formatGid({ cluster: 'test', node, epoch: logState.members.get(node)!, sequence: 1, clock: 1 });
      const commit = { type: 'commit', gid, database: 'app', time: 0, dependsOn: logIndex(0), notify: false } as const;
      return logState.check({ ...commit, serializable }, logState.members, logState.index, 1);
    };
    const first = logState.leaseHolder?.term;
    expect(refusal(one, first)).toBeUndefined();
    log.take(two);
    expect(refusal(one, first)).toEqual({ type: 'not-home' });
    expect(refusal(one)).toBeUndefined();
    expect(refusal(two, logState.leaseHolder?.term)).toBeUndefined();
    log.take(one);
    // A commit from node 1's earlier lease term is refused, because node 2 has held the lease since.
    expect(refusal(one, first)).toEqual({ type: 'not-home' });
    expect(refusal(one, logState.leaseHolder?.term)).toBeUndefined();
  });

  it('accepts only transactions that began after it committed all entries before its lease term', () => {
    const log = new Log();
    log.take(two);
    const own = new Tenure(two);
    const follow = (committed: number, now: number) =>
      own.follow(log.logState.leaseHolder, log.logState.index, logIndex(committed), now);
    follow(4, 10);
    expect(own.isHeld).toBe(false);
    expect(own.admit(20)).toMatchObject({ sqlstate: '40001' });
    follow(5, 30);
    follow(6, 40);
    expect(own.admit(29)).toMatchObject({ sqlstate: '40001' });
    expect(own.admit(30)).toBe(5);
    log.take(one);
    log.take(two);
    follow(7, 50);
    expect(own.admit(45)).toMatchObject({ sqlstate: '40001' });
    expect(own.admit(50)).toBe(7);
  });
});
