import type pg from 'pg';
import { expect, it, vi } from 'vitest';
import { confirmedBy, SchemaReadings } from '../../src/cli/verify/confirmation.ts';
import type { Difference } from '../../src/cli/verify/report.ts';
import { confirmSchema } from '../../src/cli/verify/schema.ts';
import type { Snapshot } from '../../src/cli/verify/snapshot.ts';
import { pacedParts } from '../../src/features/comparison/verify/scan-pace.ts';

const pauses = vi.hoisted((): number[] => []);
vi.mock('node:timers/promises', () => ({ setTimeout: (delay: number) => Promise.resolve(pauses.push(delay)) }));

const differs = (object: string, text = 'b'): Difference => ({ kind: 'schema', object, nodes: { 1: 'a', 2: text } });
const kindsOf = (found: readonly Difference[] | undefined) => found?.map(({ object, kind }) => `${object} ${kind}`);

it('reports only the definitions that keep differing in the same way', () => {
  const readings = new SchemaReadings();
  const results = Array.from({ length: 12 }, (_, n) => {
    const differences = [differs('stable'), differs('changing', String(n)), ...(n === 1 ? [] : [differs('once')])];
    return kindsOf(readings.add({ differences, equal: n === 1 ? ['once'] : [] }, false));
  });
  expect(results).toEqual([...Array<undefined>(11), ['stable schema', 'changing interrupted']]);
});

it('does not report a difference that the previous pass did not find', () => {
  expect(kindsOf(confirmedBy([differs('a')], [differs('a'), differs('b')]))).toEqual(['a schema', 'b interrupted']);
});

it.each([
  [false, 5, ['a schema']],
  [false, 6, undefined],
  [true, 5, ['a interrupted']],
])('with a job (%s) and commits up to %i, a reading at 5 gives %j', async (hasJob, highest, expected) => {
  const ask = (operation: string) => Promise.resolve(operation === 'hasJob' ? hasJob : { highest });
  const snapshot = { ask, committed: { contiguous: 5 } } as unknown as Snapshot;
  const reading = { differences: [differs('a')], equal: [] };
  expect(kindsOf(await confirmSchema([snapshot], reading, new SchemaReadings()))).toEqual(expected);
});

it('a throttled scan pauses for the time that the reading of each part has left', async () => {
  let now = 0;
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now);
  const client = { query: () => Promise.resolve({ rows: [{ blocks: 10, bytes: 10_000 }] }) } as unknown as pg.Client;
  const parts = pacedParts(client, 1, 16_000);
  while ((await parts.next()).done !== true) now += 100;
  clock.mockRestore();
  expect(pauses).toEqual([150, 150, 25]);
});
