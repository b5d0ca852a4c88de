import { expect, it } from 'vitest';
import { diagnose } from '../../../src/admin/diagnosis/diagnose.ts';
import { HEALTHY } from './statuses.ts';

it.each([
  ['a failed attempt', { waiting: 1, failedFile: 'a', stalledSeconds: 1 }, ['archive-failing']],
  ['a command that hangs or is missing', { waiting: 1, failedFile: null, stalledSeconds: 120 }, ['archive-failing']],
  ['a backlog that is being archived', { waiting: 90, failedFile: null, stalledSeconds: 3 }, []],
  ['an idle server', { waiting: 0, failedFile: 'a', stalledSeconds: 900 }, []],
])('the archiver: %s', (_, value, codes) => {
  const observed = { ...HEALTHY.observed, archiver: { value, ageMs: 0 } };
  expect(diagnose({ ...HEALTHY, observed }).map(({ code }) => code)).toEqual(codes);
});
