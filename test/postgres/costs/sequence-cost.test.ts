import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { WRITER_SETTINGS } from '../../../src/features/sequences/allocation-writer.ts';
import { LAGGING } from '../../../src/features/sequences/blocks/lagging-blocks.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';

const SEQUENCES = 1700;
const ROWS_READ = `SELECT sum(pg_stat_get_xact_tuples_returned(r))::int AS n
  FROM unnest('{pg_sequence,pg_trigger,pg_depend,multimaster.sequence_run,multimaster.sequence_block}'::regclass[]) t,
    LATERAL (SELECT t::oid AS r UNION ALL SELECT indexrelid FROM pg_index WHERE indrelid = t) i`;
const CLAIM = `SELECT multimaster.claim_values(true, '{1,2}', '{}')`;
const UNCLAIMED = 'SELECT multimaster.has_unclaimed_values(NULL)';

describe.each(BOTH_VERSIONS)('among many sequences on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let client: pg.Client;
  let writer: pg.Client;

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    [client, writer] = [await server.connect(), await server.connect()];
    await installCatalog(client, { nodeId: 1, stride: 16 });
    await writer.query(WRITER_SETTINGS);
    await client.query(`
      SELECT multimaster.execute_quietly('CREATE TABLE public.ours (id serial);
        CREATE TABLE public.theirs (id serial); CREATE SEQUENCE public.cached CACHE 10; CREATE TABLE public.other ()');
      SELECT multimaster.execute_quietly('CREATE SEQUENCE public.s' || i) FROM generate_series(1, ${SEQUENCES}) i;
      SELECT multimaster.execute_quietly(format('CREATE TRIGGER t%s BEFORE UPDATE ON public.other
        EXECUTE FUNCTION suppress_redundant_updates_trigger()', i)) FROM generate_series(1, 150) i;
      INSERT INTO multimaster.sequence_run SELECT seqrelid, seqrelid, true, 1 FROM pg_sequence;
      INSERT INTO multimaster.sequence_block
      SELECT seqrelid, node, held::nummultirange, node = 0 OR node = 2 AND seqrelid = 'theirs_id_seq'::regclass
      FROM pg_sequence, (VALUES (0, '{}'), (1, '{[1,32769)}'), (2, '{[9000000,9032768)}')) b (node, held);
      SELECT nextval('cached')`);
  });
  afterAll(async () => {
    for (const one of [client, writer]) await one.end();
    await server.stop();
  });

  /** Returns a query's rows as JSON, and checks that it reads few rows. The first run fills the backend's caches. */
  async function cheaply(on: pg.Client, before: string, sql: string, values?: unknown[]): Promise<string> {
    const read = async (): Promise<number> => (await on.query<{ n: number }>(ROWS_READ)).rows[0].n;
    const run = async (): Promise<[string, number]> => {
      await on.query('SELECT pg_stat_force_next_flush()');
      await on.query(`BEGIN; ${before}`);
      try {
        const start = await read();
        const { rows } = await on.query(sql, values);
        return [JSON.stringify(rows), (await read()) - start];
      } finally {
        await on.query('ROLLBACK');
      }
    };
    await run();
    const [result, rows] = await run();
    expect(rows).toBeLessThan(100);
    return result;
  }

  it.each([
    ['a first value', 'INSERT INTO ours DEFAULT VALUES', CLAIM, 'ours_id_seq'],
    ['a cached value', `SELECT nextval('cached')`, CLAIM, 'cached'],
    ['a value from before a rollback', `SAVEPOINT s; SELECT nextval('s1'); ROLLBACK TO s`, CLAIM, 'public.s1'],
    ['a value without a write', `SELECT nextval('s2')`, UNCLAIMED, 'true'],
    ['a cached value without a write', `SELECT nextval('cached')`, UNCLAIMED, 'true'],
    ['an uncounted value without a write', `SET LOCAL track_counts = off; SELECT nextval('s5')`, UNCLAIMED, 'true'],
    ['no value', '', UNCLAIMED, 'false'],
  ])('a commit reads few rows to find %s', async (_what, before, sql, expected) => {
    expect(await cheaply(client, before, sql)).toContain(expected);
  });

  it.each([
    ['find the front', 'SELECT * FROM multimaster.order_state($1)', ['theirs_id_seq'], '"front":2'],
    ['report a position', 'SELECT multimaster.known_positions($1)', [['public.s6']], 'called'],
    ['hand a block over', 'SELECT multimaster.hand_over($1, 2)', ['s3'], 'recipient'],
    ['find a lagging sequence', LAGGING, [['theirs_id_seq', 's4']], 'theirs_id_seq'],
    ['check a duplicate key', `SELECT multimaster.extend_owned('public', $1, '{1,2}', '{}')`, ['theirs'], 'null'],
  ])('the proxy reads few rows to %s', async (_what, sql, values, expected) => {
    expect(await cheaply(writer, '', sql, values)).toContain(expected);
  });

  it('a lagging sequence is found without its name', async () => {
    for (const names of [null, ['renamed']])
      expect((await writer.query(LAGGING, [names])).rows).toContainEqual(
        expect.objectContaining({ name: 'theirs_id_seq' }),
      );
  });

  it('a node refuses to exchange a reserve from which a deferred trigger may have taken a value', async () => {
    const receive = `SELECT multimaster.receive_values($1, 1, '[[1, "{[500,900)}", true]]', true)`;
    await client.query(`SELECT nextval('s7')`);
    await expect(writer.query(receive, ['s7'])).rejects.toMatchObject({ code: '40001' });
    await writer.query(receive, ['s8']);
  });
});
