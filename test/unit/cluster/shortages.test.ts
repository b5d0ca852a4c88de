import { expect, it } from 'vitest';
import { needBehind, Shortages, type TestEffect } from '../../../src/cluster/core/health/shortages.ts';

const FULL = { sqlstate: '53100', message: 'no space' };

/** Returns a function that lets time pass with a full or an empty disk, and then says whether the disk is lacked. */
function server(): (milliseconds: number, isFull: boolean) => boolean {
  const tests: TestEffect[] = [];
  const shortages = new Shortages(
    () => 2000,
    (effect) => tests.push(effect),
  );
  let now = 0;
  return (milliseconds, isFull) => {
    for (const end = now + milliseconds; now < end; now += 100) {
      if (isFull) shortages.onError(FULL);
      shortages.tick(now, { lack: () => false, suffice: () => false });
      for (const { need } of tests.splice(0))
        shortages.onTested({ type: 'tested', need, evidence: isFull ? FULL.message : undefined }, now);
    }
    return shortages.lacked.includes('disk');
  };
}

it('ignores short shortages, however often they recur', () => {
  const pass = server();
  for (let i = 0; i < 20; i++) expect([pass(300, true), pass(300, false)]).toEqual([false, false]);
});

it('doubles the probation at each relapse', () => {
  const pass = server();
  expect([pass(1000, true), pass(1500, false), pass(2500, false)]).toEqual([true, true, false]);
  expect([pass(2000, true), pass(4000, false), pass(2000, false)]).toEqual([true, true, false]);
  expect([pass(2000, true), pass(8000, false), pass(2000, false)]).toEqual([true, true, false]);
});

it.each([
  ['53200', 'maximum number of prepared transactions reached', 'prepared'],
  ['53200', 'out of shared memory', 'locks'],
  ['42501', 'could not open file "base/5/1": Read-only file system', 'disk'],
  ['54000', 'database is not accepting commands that assign new transaction IDs', 'writes'],
  ['23505', 'duplicate key value violates unique constraint "prepared transactions"', undefined],
  ['40001', 'could not serialize access', undefined],
])('tests after %s "%s" for %s', (sqlstate, message, need) => {
  expect(needBehind({ sqlstate, message })).toBe(need);
});
