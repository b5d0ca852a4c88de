import { beforeAll, describe, expect, it } from 'vitest';
import type { StatusAnswer } from '../../../src/admin/status.ts';
import { formatStatus } from '../../../src/cli/status/format.ts';
import { useCluster } from '../../support/fixture.ts';

describe('nodes that compare their data in the background', () => {
  const c = useCluster({ settings: { comparison: { share: 60, interval: '200ms' } } });

  beforeAll(async () => {
    await c.run(
      'CREATE TABLE account (region text, id int, n int, PRIMARY KEY (region, id))',
      `INSERT INTO account SELECT 'it''s', g, 0 FROM generate_series(1, 12000) g`,
      'CREATE TABLE keyless (n int)',
      // This function fails unless its owner runs it, so it detects a comparison that uses the proxy's role.
      `CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
        $$BEGIN ASSERT current_user = '${c.cluster.role}'; RETURN $1; END$$`,
      'CREATE INDEX ON keyless (n) WHERE n > f(0)',
    );
  });

  const get = (node: number, path: string): Promise<Response> => fetch(new URL(path, c.cluster.node(node).metrics));
  const status = async (node: number): Promise<StatusAnswer> =>
    (await (await get(node, '/status')).json()) as StatusAnswer;
  const differences = async (node: number): Promise<string[]> =>
    (await status(node)).comparison!.differences.map((one) => `${one.object} on ${one.node}`).sort();

  /** Changes one server without the knowledge of any proxy. */
  async function damage(node: number, sql: string): Promise<void> {
    const client = await c.direct(node);
    await client.query(`SET session_replication_role = replica; ${sql}`).finally(() => client.end());
  }

  it('find no difference while all are written to', async () => {
    const seen = new Set<string | null>();
    for (let n = 0; seen.size < 4; n++) {
      await Promise.all([
        c.on(1, `UPDATE account SET n = n + 1 WHERE id % 3000 = ${n % 7}`),
        c.on(2, `INSERT INTO keyless VALUES (${n})`),
        c.on(3, `DELETE FROM keyless WHERE n < ${n}`),
      ]);
      const { comparison } = await status(1);
      expect(comparison).toMatchObject({ differences: [], skipped: [] });
      seen.add(comparison!.completedAt);
    }
    for (const node of [1, 2, 3]) expect(c.cluster.log(node, 'proxy')).not.toContain('differs from');
  });

  it('say where they differ, until that is repaired', async () => {
    await damage(3, 'UPDATE account SET n = -1 WHERE id = 7500; GRANT SELECT ON keyless TO PUBLIC');
    await expect.poll(() => differences(1)).toEqual(['relation public.keyless on 3', 'table public.account on 3']);
    await expect.poll(async () => (await differences(3)).length).toBe(4);
    const found = await status(1);
    expect(formatStatus(found).join('\n')).toContain("keys above (it's, 5000) up to (it's, 10000)");
    expect(found.advice.join()).toContain('This node differs from node 3');
    expect(await (await get(1, '/metrics')).text()).toContain('pgmm_differences{node="3",database="postgres"} 2');
    await c.on(1, 'UPDATE account SET n = 0 WHERE id = 7500');
    await damage(3, 'REVOKE SELECT ON keyless FROM PUBLIC');
    await expect.poll(() => differences(1)).toEqual([]);
  });

  it.each([
    ['a column', 'ALTER TABLE model ADD extra int', 'CREATE TABLE made (LIKE model)'],
    ['a privilege', 'GRANT INSERT ON model TO PUBLIC', 'GRANT SELECT ON model TO PUBLIC'],
    [
      'the function that a name means',
      `CREATE FUNCTION g(int) RETURNS int LANGUAGE sql AS 'SELECT 2'`,
      'CREATE VIEW made AS SELECT g(1)',
    ],
  ])('do not commit a schema statement that differs in %s', async (_what, difference, statement) => {
    await c.on(
      1,
      'CREATE TABLE model (id int)',
      `CREATE OR REPLACE FUNCTION g(bigint) RETURNS int LANGUAGE sql AS 'SELECT 1'`,
    );
    await damage(2, difference);
    expect(await c.refusal(1, statement)).toMatchObject({ code: 'XX001' });
    expect(await c.rows(`SELECT to_regclass('made')`)).toEqual([[null]]);
    await c.on(1, 'DROP TABLE model');
  });

  it('say that a row type has another OID, until its table is dropped', async () => {
    const codes = async (): Promise<string[]> => (await status(3)).findings.map(({ code }) => code);
    await damage(3, 'CREATE TYPE uses_oids AS ENUM (); DROP TYPE uses_oids');
    await c.run('EXPLAIN ANALYZE CREATE TABLE explained AS SELECT 1 AS n');
    await expect.poll(codes, { timeout: 60_000, interval: 500 }).toContain('row-type-oids-differ');
    expect(await codes()).not.toContain('type-oids-differ');
    await c.run('DROP TABLE explained');
    await expect.poll(codes, { timeout: 60_000, interval: 500 }).not.toContain('row-type-oids-differ');
  });

  it('refuse a permanent object that would depend on a temporary one', async () => {
    await c.on(1, 'CREATE TEMP TABLE passing (id int)');
    await c.on(1, `CREATE FUNCTION pg_temp.h(int) RETURNS int LANGUAGE sql AS 'SELECT $1'`);
    for (const sql of [
      'CREATE TABLE made (r passing)',
      'CREATE POLICY p ON keyless USING (EXISTS (TABLE passing))',
      'DO $$ BEGIN ALTER TABLE keyless ALTER n SET DEFAULT pg_temp.h(1); END $$',
      'ALTER TABLE keyless ALTER n TYPE bigint USING pg_temp.h(n)',
      'DO $$ BEGIN GRANT SELECT ON passing, keyless TO PUBLIC; END $$',
    ])
      expect(await c.refusal(1, sql), sql).toMatchObject({ code: '0A000' });
  });
});
