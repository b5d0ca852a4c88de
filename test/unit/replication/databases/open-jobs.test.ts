import { expect, it, vi } from 'vitest';
import { OpenJobs } from '../../../../src/replication/databases/open-jobs.ts';
import type { Gid } from '../../../../src/runtime/ids.ts';

it('a rolled-back transaction neither orders nor ends a job', () => {
  const jobs = new OpenJobs({ ask: vi.fn() });
  const steps = [
    ['order', 'forget', false],
    ['order', 'committed', true],
    ['end', 'forget', true],
    ['end', 'committed', false],
  ] as const;
  for (const [verb, outcome, areLeft] of steps) {
    const gid = `${verb} ${outcome}` as Gid;
    jobs.onStatement(gid, `SELECT multimaster.${verb}_job('job')`);
    jobs[outcome](gid);
    expect(jobs.hasAny, gid).toBe(areLeft);
  }
});
