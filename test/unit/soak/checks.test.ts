import { describe, expect, it } from 'vitest';
import type { Outcome } from '../../consistency/checker/history.ts';
import { Ledger } from '../../consistency/ledger.ts';
import { ConflictRate } from '../../soak/conflict-rate.ts';
import { steadyGrowth } from '../../soak/growth.ts';

it.each([
  [500, { 40001: 50 }, true],
  [500, { 40001: 5 }, false],
  [500, { 23505: 50 }, false],
  [50, { 40001: 5 }, false],
])('two rounds of %i commits and the failures %o have too many conflicts: %s', (transactions, failures, isHigh) => {
  const rate = new ConflictRate();
  for (let round = 0; round < 2; round++) rate.add({ transactions, failures });
  expect(rate.isHigh).toBe(isHigh);
});

describe('the check for steady growth', () => {
  it.each<[string, boolean, (minute: number) => number]>([
    ['a leak', true, (minute) => 200 + minute],
    ['a leak under a sawtooth', true, (minute) => 200 + minute + 100 * (minute % 1)],
    ['a leak in steps', true, (minute) => 16 * Math.floor(minute / 10)],
    ['a warm-up', false, (minute) => 40 * Math.min(minute, 6)],
    ['one step', false, (minute) => (minute < 25 ? 100 : 300)],
    ['a sawtooth', false, (minute) => 100 * (minute % 3)],
    ['a late peak', false, (minute) => (minute > 43 ? 900 : 100)],
    ['a rise within the noise', false, (minute) => minute / 2],
  ])('classifies %s as growth: %s', (_name, grows, valueAt) => {
    const points = Array.from({ length: 450 }, (_, i) => ({ minute: i / 10, value: valueAt(i / 10) }));
    expect(steadyGrowth(points, 10) !== undefined).toBe(grows);
  });
});

describe('the ledger', () => {
  it.each<[Outcome, string[], string[]]>([
    ['committed', ['a', 'a'], []],
    ['committed', ['a', ''], ['lost-write']],
    ['committed', ['', ''], ['lost-write']],
    ['committed', ['b', 'b'], ['lost-write']],
    ['aborted', ['', ''], []],
    ['aborted', ['a', 'a'], ['aborted-write']],
    ['unknown', ['a', 'a'], []],
    ['unknown', ['', ''], []],
    ['unknown', ['', 'a'], ['lost-write']],
  ])('classifies a write of "a" that is %s, where the nodes have %j', async (outcome, contents, kinds) => {
    const ledger = new Ledger();
    await ledger.write({ transact: () => Promise.resolve(outcome) }, 'a', () => Promise.resolve());
    const nodes = contents.map((content) => (content === '' ? [] : [{ id: 1, content }]));
    expect(ledger.compare(nodes).map(({ kind }) => kind)).toEqual(kinds);
  });
});
