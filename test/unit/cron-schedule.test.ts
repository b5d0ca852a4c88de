import { expect, it } from 'vitest';
import { dueTime } from '../../src/features/cron/schedule.ts';

const HOUR = 500_000 * 3600;

it.each([
  ['* * * * *', 17, 17],
  ['0 3 * * *', 0, 0],
  ['0 3 * * *', 17, 0],
  ['30 2 * * *', 0, -30],
  ['*/5 * * * *', 17, 15],
  ['3,10-20/4 * * * *', 17, 14],
  ['3,10-20/4 * * * *', 9, 3],
  ['@daily', 17, 0],
  ['@reboot', 17, 17],
  ['5/10 * * * *', 17, 17],
])('a run of "%s" that starts in minute %i is that of minute %i', (schedule, minute, due) => {
  expect(dueTime(schedule, HOUR + minute * 60 + 42, minute)).toBe(HOUR + due * 60);
});

it('an interval has one run in each period', () => {
  expect([9, 10, 19].map((second) => dueTime('10 seconds', HOUR + second, 0) - HOUR)).toEqual([0, 10, 10]);
});
