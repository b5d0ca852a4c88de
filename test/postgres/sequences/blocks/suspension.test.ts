import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../../src/catalog/install.ts';
import { WRITER_SETTINGS } from '../../../../src/features/sequences/allocation-writer.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../../support/postgres.ts';

const SUSPEND = `multimaster.suspend_run('s', 0)`;
const RESUME = `multimaster.resume_run('s')`;
const CLAIM = `multimaster.claim('s', false, '{1,2}')`;
const NEXT = `nextval('s')::int`;

describe.each(BOTH_VERSIONS)('a suspended sequence block on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let client: pg.Client;
  let writer: pg.Client;
  const value = async (on: pg.Client, sql: string): Promise<unknown> =>
    (await on.query<{ v: unknown }>(`SELECT ${sql} AS v`)).rows[0].v;

  beforeAll(async () => {
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
    [client, writer] = [await server.connect(), await server.connect()];
    await installCatalog(client, { nodeId: 1, stride: 16 });
    await writer.query(WRITER_SETTINGS);
  });
  afterAll(() => server.stop());
  beforeEach(async () => {
    await client.query('ROLLBACK');
    await writer.query(`SELECT multimaster.execute_quietly('DROP SEQUENCE IF EXISTS public.s;
      CREATE SEQUENCE public.s');
      SELECT ${NEXT}; SELECT ${CLAIM}`);
  });

  it('resumes without a gap, and leaves the definition and currval() alone', async () => {
    const definition = `(SELECT s::text FROM pg_sequence s WHERE seqrelid = 's'::regclass)`;
    const before = await value(client, definition);
    await client.query(`BEGIN; SELECT ${NEXT}`);
    expect(await value(writer, SUSPEND)).toBe(true);
    await value(writer, RESUME);
    // Without values in reserve, the next call writes WAL.
    expect(await value(client, '(SELECT log_cnt::int FROM s)')).toBe(0);
    expect([await value(client, `currval('s')::int`), await value(client, NEXT)]).toEqual([2, 3]);
    expect(await value(client, definition)).toBe(before);
  });

  it('is abandoned after a value has been taken', async () => {
    await value(writer, SUSPEND);
    expect(await value(client, NEXT)).toBe(65_537);
    expect(await value(writer, `multimaster.resume_position('s')`)).toBe(null);
    await value(writer, RESUME);
    expect(await value(client, NEXT)).toBe(65_538);
    expect(JSON.stringify(await value(client, CLAIM))).toContain('[65537,');
  });

  it('is refused after many were abandoned', async () => {
    await writer.query(
      `SELECT ${SUSPEND}; SELECT ${RESUME}; UPDATE multimaster.sequence_suspension SET unresumed = 200`,
    );
    expect(await value(writer, SUSPEND)).toBe(false);
  });

  it('is not mistaken for a setval() if its resumption was rolled back', async () => {
    await value(writer, SUSPEND);
    await writer.query(`BEGIN; SELECT ${RESUME}; ROLLBACK`);
    expect(await value(client, NEXT)).toBe(2);
    expect(JSON.stringify(await value(client, CLAIM))).not.toContain('"fresh":true');
    await value(writer, RESUME);
    expect(
      await value(client, `(SELECT first::int FROM multimaster.sequence_run WHERE sequence = 's'::regclass)`),
    ).toBe(2);
  });

  it('does not let an old snapshot trust the block that was handed over', async () => {
    await client.query(`BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT ${NEXT}`);
    expect(await value(client, CLAIM)).toBe(null);
    await value(writer, SUSPEND);
    expect(await value(writer, `multimaster.hand_over('s', 2)`)).toContain('recipient');
    // As if a reserve below the block had run into it.
    await writer.query(`SELECT ${RESUME}; SELECT setval_internal('s', 10)`);
    expect(await value(client, CLAIM)).toHaveProperty('apart');
    expect(await value(client, `multimaster.probe('g', true, ARRAY['s'::regclass::oid])`)).toBe(null);
  });

  it('moves only from the expected position, or reports the true one', async () => {
    expect(await value(writer, `multimaster.shift_sequence('s', 1, 5000)`)).toBe(null);
    expect(await value(writer, `multimaster.shift_sequence('s', 2, 5000)::int`)).toBe(2);
    expect(await value(client, NEXT)).toBe(5000);
    expect(await value(writer, `multimaster.shift_sequence('s', 5000, 100)::int`)).toBe(5001);
  });
});
