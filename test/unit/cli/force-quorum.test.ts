import { expect, it } from 'vitest';
import { describeFollower, untilFirstLoss } from '../../../src/cli/force-quorum/follower.ts';
import { covers } from '../../../src/cli/force-quorum/survivor.ts';
import type { Resolution } from '../../../src/commit/core/salvage.ts';
import type { LogEntry } from '../../../src/commit/core/types.ts';
import { logIndex, type Gid } from '../../../src/runtime/ids.ts';

it.each([
  [['ROLL BACK a', 'ROLL BACK b', 'after 1'], ['ROLL BACK b', 'after 1'], true],
  [['ROLL BACK a', 'after 1'], ['no transaction is in doubt', 'after 1'], true],
  [['ROLL BACK a', 'after 1'], ['no transaction is in doubt', 'after 2'], false],
  [['no transaction is in doubt'], ['ROLL BACK a'], false],
  [['ROLL BACK a', 'ROLL BACK b', 'ROLL BACK c'], ['ROLL BACK c', 'ROLL BACK b'], true],
  [['ROLL BACK a'], ['COMMIT a'], false],
  [['COMMIT a'], ['no transaction is in doubt'], false],
])('whether the confirmation of %j covers %j: %s', (confirmed, current, expected) => {
  expect(covers(confirmed, current)).toBe(expected);
});

/** Returns a plan for the log entries from 11 on. */
const planOf = (...actions: Resolution['action'][]): Resolution[] =>
  actions.map((action, at) => ({ gid: `g${at}` as Gid, action, isInDoubt: false, index: logIndex(11 + at) }));

it('keeps no commit of a follower after one that it lacks', () => {
  expect(untilFirstLoss(planOf('commit', 'lost', 'commit', 'roll back'), false)).toEqual(
    planOf('commit', 'lost', 'lost', 'roll back'),
  );
  expect(untilFirstLoss(planOf('commit', 'commit'), false)).toEqual(planOf('commit', 'commit'));
  expect(untilFirstLoss(planOf('commit'), true)).toEqual(planOf('lost'));
});

it('says where the data of a follower ends, and what it lacks', () => {
  const entries = [10, 11, 12].map((index) => ({ index, command: { type: 'commit', time: index * 1000 } }));
  expect(describeFollower(4, entries as LogEntry[], planOf('commit', 'lost', 'lost'), logIndex(10)).slice(1)).toEqual([
    'its data ends at log entry 11 of 1970-01-01T00:00:11.000Z',
    'it lacks 2 commits that its log has, from entry 12 to entry 13',
  ]);
});
