import { expect, it } from 'vitest';
import type { ControlClient } from '../../../../src/postgres/control-client.ts';
import { OpenJobs } from '../../../../src/replication/databases/open-jobs.ts';
import type { Gid } from '../../../../src/runtime/ids.ts';

it('a rolled-back transaction neither orders nor ends a job', () => {
  const jobs = new OpenJobs({} as ControlClient);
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
