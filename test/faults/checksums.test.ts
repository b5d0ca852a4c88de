/** Changes that are damaged between a decoder and a replay commit nowhere. damage.mjs makes the faults. */
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { Fixture } from '../support/fixture.ts';
import { waitFor } from '../support/wait-for.ts';
import { buildExposing } from '../support/builds.ts';
import { makeTempDir } from '../support/temp-dir.ts';

const FAULTS = ['drop', 'repeat', 'alter'];
/** The modules that damage.mjs loads. */
const DAMAGED = [
  'replication/decode/spool.ts',
  'commit/checksum.ts',
  'cluster/local-data.ts',
  'replication/history/history-server.ts',
];
const REFUSED = { code: 'XX001', message: 'checksum verification failed for the changes of a transaction' };

let c: Fixture;

beforeAll(async () => {
  const main = await buildExposing(DAMAGED, makeTempDir('build'));
  const env = { PGMM_TEST_PRELOAD: new URL('damage.mjs', import.meta.url).href };
  c = await Fixture.start({ settings: { election: { timeout: '1s' } }, env, main });
  await c.on(1, 'CREATE TABLE t (id int, s text)', 'CREATE TABLE keyed (id int PRIMARY KEY, s text)');
  await c.on(1, 'INSERT INTO keyed VALUES (0)');
});
afterAll(() => c.stop());
beforeEach(() => c.on(1, 'TRUNCATE t').then(() => undefined));
afterEach(() => [1, 2, 3].forEach(repair));

const fileOf = (node: number): string => join(c.cluster.dir, `node${node}`, 'damage');
const damage = (node: number, how: string): void => writeFileSync(fileOf(node), how);
const repair = (node: number): void => rmSync(fileOf(node), { force: true });

/** Builds an INSERT of these IDs. damage.mjs damages the piece of the changes that contains the row with ID 5,000. */
const rows = (first: number, last: number, table = 't'): string =>
  `INSERT INTO ${table} SELECT i, CASE i WHEN 5000 THEN 'VICTIM' ELSE repeat('x', 200) END
   FROM generate_series(${first}, ${last}) i`;
const SMALL = rows(5000, 5000);
const LARGE = rows(1, 10_000);

async function failuresOn(node: number): Promise<number> {
  const page = await (await fetch(c.cluster.node(node).metrics)).text();
  return Number(/^pgmm_checksum_failures_total (\d+)/m.exec(page)?.[1]);
}

describe.each(FAULTS)('a spool that is made to %s a piece', (fault) => {
  it.each([
    ['a small transaction', [SMALL], 1],
    ['one with row locks', ['SELECT FROM keyed FOR UPDATE', SMALL], 1],
    ['a streamed one with savepoints', ['SAVEPOINT a', LARGE, 'SAVEPOINT b', rows(1, 4000), 'ROLLBACK TO b'], 10_000],
    ['an unprepared one', [`DO $$ BEGIN ${SMALL}; COMMIT; END $$`], 1],
  ])('fails %s on all nodes', async (_name, statements, count) => {
    damage(1, `spool ${fault}`);
    expect(await c.refusal(1, ...statements)).toMatchObject(REFUSED);
    expect(await c.rows('SELECT count(*) FROM t')).toEqual([['0']]);
    repair(1);
    await c.on(1, ...statements);
    expect(await c.rows('SELECT count(*) FROM t')).toEqual([[String(count)]]);
  });
});

it.each(['drop', 'repeat'])(
  'an announcement that is made to %s all changes with their checksum fails',
  async (fault) => {
    damage(1, `announcement ${fault}`);
    expect(await c.refusal(1, SMALL)).toMatchObject(REFUSED);
    expect(await c.rows('SELECT count(*) FROM t')).toEqual([['0']]);
  },
);

it('reports a repeated piece as damage, not as a duplicate key', async () => {
  damage(1, 'spool repeat');
  expect(await c.refusal(1, rows(1, 60_000, 'keyed'))).toMatchObject(REFUSED);
});

it.each(FAULTS)('a group whose receiver is made to %s a member commits its members one by one', async (fault) => {
  const clients = await Promise.all(Array.from({ length: 8 }, () => c.connect(1)));
  const before = await failuresOn(2);
  let inserted = 0;
  damage(2, `group ${fault}`);
  await waitFor('node 2 has refused a group', async () => {
    inserted += (await Promise.all(clients.map((client) => client.query(SMALL)))).length;
    return (await failuresOn(2)) > before;
  });
  await Promise.all(clients.map((client) => client.end()));
  expect(await c.rows('SELECT s, count(*) FROM t GROUP BY s')).toEqual([['VICTIM', String(inserted)]]);
});

describe('a node that catches up', () => {
  async function commitWithoutNode3(sql: string): Promise<void> {
    await c.cluster.dev('kill', '3', 'proxy');
    await waitFor('node 1 commits without node 3', () => c.on(1, 'TRUNCATE t'));
    await c.on(1, sql);
    await c.cluster.dev('start', '3');
  }

  async function expectCaughtUp(): Promise<void> {
    await waitFor('node 3 is ready', async () => (await fetch(new URL('/readyz', c.cluster.node(3).metrics))).ok);
    await c.expectSame();
  }

  it.each([
    ['drop', SMALL],
    ['repeat', rows(1, 60_000, 'keyed')],
    ['alter', LARGE],
  ])('reads a transaction again after its spool was made to %s a piece', async (fault, sql) => {
    damage(3, `spool ${fault} once`);
    await commitWithoutNode3(sql);
    await expectCaughtUp();
    expect(existsSync(fileOf(3))).toBe(false);
    expect(await failuresOn(3)).toBe(1);
    expect(c.cluster.log(3, 'proxy')).toContain(REFUSED.message);
  });

  it.each([1, 2])('stays excluded while all donors alter a piece, and returns when node %i does not', async (donor) => {
    for (const node of [1, 2]) damage(node, 'donor alter');
    await commitWithoutNode3(SMALL);
    await waitFor('node 3 has refused the changes twice', async () => (await failuresOn(3)) >= 2);
    expect((await fetch(new URL('/readyz', c.cluster.node(3).metrics))).ok).toBe(false);
    repair(donor);
    await expectCaughtUp();
  });
});
