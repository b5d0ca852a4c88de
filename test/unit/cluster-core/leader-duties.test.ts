import { describe, expect, it } from 'vitest';
import { LeaderDuties } from '../../../src/cluster/core/leader-duties.ts';
import { LogState } from '../../../src/commit/core/log-state.ts';
import { formatGid } from '../../../src/commit/gid.ts';
import type { Epoch, LogIndex, NodeId } from '../../../src/runtime/ids.ts';
import { HEARTBEAT } from '../../support/heartbeat.ts';

const [LEADER, MEMBER] = [1, 2] as NodeId[];
const TIMEOUT = 3000;
const SETTINGS = { self: LEADER, voters: [LEADER, MEMBER], heartbeatTimeout: TIMEOUT, minimumMembers: 1 };

/** The time of the first of these ticks at which the leader excludes a member that it last heard at time 0. */
function excludedAt(ticks: readonly number[]): number | undefined {
  const log = new LogState();
  log.apply(1 as LogIndex, { type: 'admit', node: MEMBER, previous: 0 as Epoch, time: 0 });
  const duties = new LeaderDuties(SETTINGS, 1, log, 0);
  return ticks.find((now) => duties.overdue(now).length > 0);
}

const every = (interval: number, from: number): number[] => Array.from({ length: 50 }, (_, i) => from + i * interval);

describe('a silent member', () => {
  it.each([100, TIMEOUT / 3])('is excluded after heartbeat.timeout by a leader that ticks every %d ms', (interval) => {
    expect(excludedAt(every(interval, 0))).toBe(TIMEOUT);
  });

  it('has two thirds of the timeout to send a heartbeat after a stall of the leader', () => {
    expect(excludedAt(every(100, 60_000))).toBe(62_000);
  });

  it('is excluded by a leader that stalls again and again', () => {
    expect(excludedAt(every(10_000, 10_000))).toBe(30_000);
  });
});

it('a client-prepared transaction is not committed before a holder has confirmed its epoch', () => {
  const duties = new LeaderDuties(SETTINGS, 1, new LogState(), 0);
  const admit = (node: NodeId, previous: number) =>
    duties.append({ type: 'admit', node, previous: previous as Epoch, time: 0 }, 0) as number as Epoch;
  const first = admit(MEMBER, 0);
  const gid = formatGid({ cluster: 'c', node: MEMBER, epoch: first, sequence: 1, clock: 1 });
  const transaction = { gid, database: 'app', time: 0 };
  const index = duties.append({ type: 'park', ...transaction, name: 'x', owner: 'app', isSerializable: false }, 0);
  duties.onOwnTick(admit(LEADER, 0), 0);
  const commit = { type: 'commit', ...transaction, dependsOn: index, notify: false, finishedBy: LEADER } as const;
  const refusalAfterBeat = (epoch: Epoch) => {
    duties.onBeat(MEMBER, { ...HEARTBEAT, committed: index, epoch }, 0);
    return duties.check(commit, new Map(), index)?.type;
  };
  expect(refusalAfterBeat(first)).toBeUndefined();
  const second = admit(MEMBER, first);
  expect([0 as Epoch, first, second].map(refusalAfterBeat)).toEqual(['holders-away', 'holders-away', undefined]);
});
