import { expect, it } from 'vitest';
import { ConflictLog } from '../../../src/admin/conflicts.ts';
import { lostConflict, tableOf } from '../../../src/commit/core/reports.ts';
import { formatGid, parseGid } from '../../../src/commit/gid.ts';
import { epoch, nodeId } from '../../../src/runtime/ids.ts';

it('counts conflicts by table in descending order, and evicts the tables with the fewest', () => {
  let now = 0;
  const log = new ConflictLog(String, () => now);
  for (const table of ['a', 'b', 'b']) log.add('app', table);
  now = 1000;
  log.add('app', 'c');
  expect(log.list).toEqual([
    { database: 'app', table: 'b', count: 2, last: '1970-01-01T00:00:00.000Z' },
    { database: 'app', table: 'a', count: 1, last: '1970-01-01T00:00:00.000Z' },
    { database: 'app', table: 'c', count: 1, last: '1970-01-01T00:00:01.000Z' },
  ]);
  for (let i = 0; i < 200; i++) log.add('app', `t${i}`);
  expect(log.list).toHaveLength(200);
  expect(log.list.some(({ table }) => table === 'a')).toBe(false);
});

it('counts the tables of each database separately, until it is dropped', () => {
  const log = new ConflictLog((key) => `name of ${key}`);
  for (const database of ['a', 'b', 'b']) log.add(database, 't');
  expect(log.list).toMatchObject([
    { database: 'name of b', count: 2 },
    { database: 'name of a', count: 1 },
  ]);
  log.forgetDatabase('b');
  expect(log.list).toMatchObject([{ database: 'name of a' }]);
});

it('learns the table from the error that the client gets', () => {
  const gid = formatGid({ cluster: 'test', node: nodeId(2), epoch: epoch(1), sequence: 1, clock: 1 });
  const parts = parseGid(gid)!;
  expect(tableOf(lostConflict(gid, parts, 'public.a "b"'))).toBe('public.a "b"');
  expect(tableOf(lostConflict(gid, parts))).toBeUndefined();
});
