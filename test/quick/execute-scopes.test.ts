import type pg from 'pg';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { endOf } from '../support/lease-cases.ts';
import { useDatabase } from '../support/fixture.ts';

const BY_KEY = 'UPDATE post SET n = n + 1 WHERE id = $1';
const OTHER = 'DELETE FROM other WHERE id = $1';
const extended = (text: string) => ({ text, queryMode: 'extended' });
const c = useDatabase();

beforeAll(async () => {
  await c.on(1, 'CREATE TABLE post (id int PRIMARY KEY, n int); CREATE TABLE other (id int PRIMARY KEY)');
  await c.on(1, 'INSERT INTO post VALUES (1, 0)');
});
afterAll(() => c.expectSame());

it.each<[string, (string | pg.QueryConfig)[], string | pg.QueryConfig]>([
  ['PREPARE', [`PREPARE p (bigint) AS ${BY_KEY}`], `EXECUTE p ('1')`],
  ['PREPARE in the same Query', [], `PREPARE p AS ${BY_KEY}; EXECUTE p (1)`],
  ['PREPARE in the extended protocol', [extended(`PREPARE p AS ${BY_KEY}`)], extended('EXECUTE p (1)')],
  ['a Parse', [{ name: 'p', text: BY_KEY, values: [0] }], 'EXECUTE p (1)'],
  ['a failed PREPARE of the same name', [`PREPARE p AS ${BY_KEY}`, `PREPARE p AS ${OTHER}`], 'EXECUTE p (1)'],
  ['a redefinition', [`PREPARE p AS ${OTHER}`, `DEALLOCATE p; PREPARE p AS ${BY_KEY}`], 'EXECUTE p (1)'],
])('EXECUTE after %s waits for its row, and commits on every node', async (_, before, execute) => {
  const clients = await Promise.all([1, 2, 3].map((node) => c.connect(node)));
  onTestFinished(async () => {
    await Promise.all(clients.map((client) => client.end()));
  });
  await c.on(1, 'UPDATE post SET n = 0 WHERE id = 1');
  for (const client of clients)
    for (const query of [...before, 'BEGIN']) expect(['ok', '42P05']).toContain(await endOf(client.query(query)));
  const [holder, ...waiters] = clients;
  await holder.query(execute);
  const ends = waiters.map((client) => endOf(client.query(execute).then(() => client.query('COMMIT'))));
  for (const node of [2, 3])
    await expect
      .poll(async () => (await c.on(node, 'SELECT DISTINCT relation FROM multimaster.table_waits')).rows)
      .toEqual([{ relation: 'post' }]);
  await holder.query('COMMIT');
  expect(await Promise.all(ends)).toEqual(['ok', 'ok']);
  expect(await c.rows('SELECT n FROM post')).toEqual([['3']]);
});
