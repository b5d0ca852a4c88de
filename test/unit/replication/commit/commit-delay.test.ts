import { expect, it } from 'vitest';
import { CommitDelay } from '../../../../src/replication/commit/commit-delay.ts';

const eight = (milliseconds: number): number[] => Array<number>(8).fill(milliseconds);

it.each([
  ['none before the disk is known', [6, 6, 6], 0],
  ['none on a quick disk, however busy the machine', [...eight(30), 0.5, 9, 9], 0],
  ['a part of a slow flush', [0.5, ...eight(6)], 1000],
  ['little on the slowest', eight(300), 2000],
])('commit_delay is %s', (_what, commits, microseconds) => {
  const delay = new CommitDelay();
  for (const milliseconds of commits) delay.record(milliseconds);
  expect(delay.microseconds).toBe(microseconds);
});
