import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import pg from 'pg';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../../../support/cluster.ts';
import { duringUpgrade } from '../../../support/held-version.ts';
import { BOTH_VERSIONS, testedBin } from '../../../support/postgres.ts';

const FIRST_BLOCK = 32_768;
const POLL = { timeout: 60_000 };
/** The proxy sees no sequence in this text, so it asks for no handover. */
const HIDDEN = 'SELECT take(1)';
const NAMED = `SELECT nextval('s')`;

describe.each(BOTH_VERSIONS)('the blocks of a sequence on $name', ({ postgresBin }) => {
  let cluster: TestCluster;
  let nodes: pg.Client[];
  /** A second session on node 2. */
  let other: pg.Client;

  beforeAll(async () => {
    cluster = await (await startCluster({ relays: false, postgresBin, ...(await duringUpgrade()) })).ready();
  });
  afterAll(() => cluster.stop());
  beforeEach(async () => {
    [other, ...nodes] = [2, 1, 2, 3].map((id) => new pg.Client({ connectionString: cluster.node(id).uri }));
    for (const client of [other, ...nodes]) await client.connect();
    await nodes[0].query(`DROP SEQUENCE IF EXISTS s; CREATE SEQUENCE s;
      CREATE OR REPLACE FUNCTION take(n int) RETURNS bigint LANGUAGE sql
      AS $$SELECT max(nextval(chr(115))) FROM generate_series(1, n)$$`);
  });
  afterEach(async () => {
    for (const client of [other, ...nodes]) await client.end();
  });

  const row = async (client: pg.Client, text: string): Promise<string[]> =>
    (await client.query<string[]>({ text, rowMode: 'array' })).rows[0];
  const value = async (node: number, sql: string): Promise<number> => Number((await row(nodes[node - 1], sql))[0]);
  const define = (options: string) => nodes[0].query(`DROP SEQUENCE s; CREATE SEQUENCE s ${options}`);

  async function inTurn(sql: string): Promise<number[]> {
    return [await value(1, sql), await value(2, sql), await value(3, sql)];
  }

  it.each([1, 4000, 11_000, 25_000])('advance by at most four times the values taken, %i at once', async (count) => {
    let taken = 0;
    for (let round = 0; round < (count === 1 ? 100 : 8); round++) {
      const highest = Math.max(...(await inTurn(`SELECT take(${count})`)));
      taken += 3 * count;
      expect(highest).toBeLessThanOrEqual(4 * taken + 3 * FIRST_BLOCK);
    }
  });

  it('count without a gap again after every node has used its own', async () => {
    await inTurn(HIDDEN);
    const spread = async (): Promise<number[]> => (await inTurn(NAMED)).map((one, _, [first]) => one - first);
    await expect.poll(spread, { ...POLL, interval: 500 }).toEqual([0, 1, 2]);
    expect(await value(1, NAMED)).toBeLessThan(3 * FIRST_BLOCK);
  });

  it.each(['', 'DROP SEQUENCE s; CREATE SEQUENCE s;'])('do not grow by a jump of setval(): %s', async (before) => {
    await nodes[0].query(`${before} SELECT setval('s', 1500000000)`);
    expect(Math.max(...(await inTurn(HIDDEN)))).toBeLessThan(1_500_000_000 + 3 * FIRST_BLOCK);
  });

  it.each([107, 1_000_007])('stay in step with setval() to %i', async (position) => {
    await define('INCREMENT 50');
    await nodes[0].query(`SELECT setval('s', ${position})`);
    await nodes[0].query('ALTER SEQUENCE s AS integer');
    expect((await inTurn(HIDDEN)).map((one) => one % 50)).toEqual([7, 7, 7]);
  });

  it.each([
    [1n, 2n ** 63n - 10n],
    [-1n, 9n - 2n ** 63n],
  ])('reach the end of bigint with increment %s', async (step, start) => {
    await define(`INCREMENT ${step} START ${start}`);
    for (let i = 0n; i < 10n; i++) expect(await row(nodes[0], HIDDEN)).toEqual([String(start + i * step)]);
    for (const client of nodes) await expect(client.query(HIDDEN)).rejects.toMatchObject({ code: '2200H' });
  });

  it('leave currval() and lastval() alone when new bounds move them', async () => {
    const own = await value(1, NAMED);
    await nodes[1].query(`SELECT setval('s', 20)`);
    await nodes[0].query('ALTER SEQUENCE s MAXVALUE 5000');
    expect([await value(1, `SELECT currval('s')`), await value(1, 'SELECT lastval()')]).toEqual([own, own]);
  });

  describe.each(['TABLE pg_sequences', 'TABLE s'])('beside an open transaction that has run %s', (read) => {
    it.each([
      ['an unused block by nextval()', 'SELECT 1', 'SELECT take(50000)'],
      ['an unused block by setval()', 'SELECT 1', `SELECT setval('s', 900000)`],
      ['a used block by setval()', HIDDEN, `SELECT setval('s', 900000)`],
    ])('let another node take %s', async (_what, before, sql) => {
      await other.query(before);
      await other.query(`BEGIN READ ONLY; ${read}`);
      const reached = await value(1, sql);
      expect(await value(2, HIDDEN)).toBeGreaterThan(reached);
      expect((await other.query('COMMIT')).command).toBe('COMMIT');
    });
  });

  it('commit only one of two transactions that have taken the same value', async () => {
    await other.query('SET multimaster.write_lease = off');
    await other.query(`BEGIN; ${HIDDEN}`);
    expect(await value(1, 'SELECT take(50000)')).toBe(50_000);
    await expect(other.query('COMMIT')).rejects.toMatchObject({ code: '40001' });
  });

  it.each([
    ['GRANT USAGE ON SEQUENCE granted TO PUBLIC', 'granted', 20, null],
    ['SELECT last_value FROM scanned', 'scanned', 2000, 1],
  ])('are handed over beside %s', async (sql, name, times, rowCount) => {
    // Use a new name, because the proxy stops requesting handovers for a sequence name that was used at a high rate.
    await nodes[0].query(`CREATE SEQUENCE ${name}`);
    const state = { isOver: false };
    async function write(): Promise<void> {
      while (!state.isOver) await inTurn(`SELECT nextval('${name}')`);
    }
    async function repeat(): Promise<void> {
      for (let i = 0; i < times; i++) expect((await other.query(sql)).rowCount).toBe(rowCount);
    }
    await Promise.all([write(), repeat().finally(() => (state.isOver = true))]);
  });

  const pgDump = join(postgresBin ?? testedBin, 'pg_dump');
  it.runIf(existsSync(pgDump)).each([1, -50])('are all covered by a dump, with increment %i', async (step) => {
    async function dumped(node: number): Promise<string[] | undefined> {
      const { stdout } = await promisify(execFile)(pgDump, ['--data-only', '--table=s', cluster.node(node).uri]);
      return /setval\('public.s', (-?\d+), (\w+)\)/.exec(stdout)?.slice(1);
    }
    await define(`INCREMENT ${step}`);
    expect(await dumped(1)).toEqual([String(Math.sign(step)), 'false']);
    const [, , furthest] = await inTurn(HIDDEN);
    expect(await dumped(3)).toEqual([String(furthest), 'true']);
    expect(await dumped(1)).toEqual([String(furthest), 'true']);
  });

  it('are not revealed to a role that may not read the sequence', async () => {
    await value(2, HIDDEN);
    const position = `SELECT last_value FROM multimaster.dumped_position('s'::regclass, 1, false)`;
    expect(await value(1, position)).toBe(FIRST_BLOCK + 1);
    await nodes[0].query('REVOKE ALL ON s FROM CURRENT_USER');
    expect(await value(1, position)).toBe(1);
  });
});
