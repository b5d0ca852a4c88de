import { spawn } from 'node:child_process';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { targetsOfConfig, verify, type Targets } from '../../../src/cli/verify.ts';
import { formatReport } from '../../../src/cli/verify/report.ts';
import { agree, closeSnapshots, openSnapshots } from '../../../src/cli/verify/snapshot.ts';
import { compareTables } from '../../../src/cli/verify/tables.ts';
import { useCluster } from '../../support/fixture.ts';
import { pacedParts } from '../../../src/features/comparison/verify/scan-pace.ts';
import { openClient } from '../../support/clients.ts';
import { NO_PAUSE } from '../../support/writers.ts';

describe.each(['strict', 'relaxed'])('pgmm verify over the peer links, with commit order %s', (order) => {
  const c = useCluster({ settings: { commit: { order } } });
  let file: string;
  /** The nodes, whose servers refuse direct connections. */
  let links: Targets;
  /** A connection to node 3's server that bypasses its proxy. */
  let direct: pg.Client;

  beforeAll(async () => {
    file = join(c.cluster.dir, 'node1', 'pgmm.yaml');
    const all = targetsOfConfig(file);
    const connection = (): never => {
      throw new Error('refused');
    };
    links = { ...all, targets: all.targets.map((target) => ({ ...target, connection })) };
    direct = await c.direct(3);
    await direct.query('SET session_replication_role = replica');
    await c.run('CREATE TABLE busy (n int)');
  });
  afterAll(async () => {
    await direct.end();
  });

  it('finds no difference under writes', async () => {
    await c.writers([1, 1, 2, 2, 3, 3], (client, n) => client.query(`INSERT INTO busy VALUES (${n})`), NO_PAUSE);
    for (let round = 0; round < 5; round++) {
      const snapshots = await openSnapshots(links.targets, c.cluster.database, 20_000);
      const { differences } = await compareTables(snapshots, 1).finally(() => closeSnapshots(snapshots));
      expect([agree(snapshots), differences]).toEqual([true, []]);
    }
    expect((await verify(links)).differences).toEqual([]);
  });

  if (order === 'relaxed') return;

  it.each([
    ['a function', (n: number) => `CREATE OR REPLACE FUNCTION m.f() RETURNS int RETURN ${n}`],
    ['a column', (n: number) => `ALTER TABLE m.t RENAME a${n} TO a${n + 1}`],
    ['a view', (n: number) => `ALTER VIEW m.v${n} RENAME TO v${n + 1}`],
    ['an enum label', (n: number) => `ALTER TYPE m.e RENAME VALUE 'a${n}' TO 'a${n + 1}'`],
    ['an index', (n: number) => (n % 2 ? 'DROP INDEX CONCURRENTLY m.i' : 'CREATE INDEX CONCURRENTLY i ON m.t (e)')],
  ])('reports only the real difference while migrations change %s', async (what, migration) => {
    await c.run(`CREATE SCHEMA m; CREATE TYPE m.e AS ENUM ('a0');
      CREATE TABLE m.t (a0 int UNIQUE CHECK (a0 > 0), e m.e);
      CREATE VIEW m.v0 AS TABLE m.t; CREATE VIEW m.w AS TABLE m.v0; INSERT INTO m.t VALUES (1, 'a0')`);
    await direct.query(`COMMENT ON SCHEMA m IS 'only here'`);
    const stop = new AbortController();
    const migrating = (async () => {
      for (let n = 0; !stop.signal.aborted; n++) await c.on(1, migration(n));
    })();
    const { differences } = await verify(links, { waitMs: 0 }).finally(() => stop.abort());
    await migrating;
    await c.run('DROP SCHEMA m CASCADE');
    const real = ({ object }: { object: string }) => object === 'comment on schema m';
    expect(differences.filter((one) => !real(one) && ['schema', 'data'].includes(one.kind))).toEqual([]);
    expect(differences.filter(real), what).toHaveLength(1);
  });

  it("does not mistake another role's session for a job", async () => {
    await c.run('CREATE SCHEMA m');
    await direct.query(`COMMENT ON SCHEMA m IS 'only here'`);
    const { host, port, database } = direct;
    const impostor = await openClient({ host, port, database, user: c.cluster.role, application_name: 'pgmm job' });
    await impostor.query('BEGIN');
    const { differences } = await verify(links, { waitMs: 0 }).finally(() => impostor.end());
    await c.run('DROP SCHEMA m');
    expect(differences).toMatchObject([{ kind: 'schema', object: 'comment on schema m' }]);
  });

  it('finds the same rows when it reads a table in parts', async () => {
    // A visibility map would add to the table's size, and so to the number of parts.
    await c.run(`CREATE TABLE wide WITH (autovacuum_enabled = off)
      AS SELECT g % 1500 AS n FROM generate_series(1, 3000) g`);
    await direct.query('UPDATE wide SET n = -1 WHERE n = 700');
    const { differences } = await verify(links, { waitMs: 0, maxRate: 200_000 });
    expect(differences).toEqual((await verify(links, { waitMs: 0 })).differences);
    expect(differences[0].rows?.map(({ counts }) => Object.values(counts).join()).sort()).toEqual(['0,0,2', '2,2,0']);
    const [{ oid }] = (await direct.query<{ oid: number }>(`SELECT 'wide'::regclass::oid`)).rows;
    const parts = [];
    for await (const part of pacedParts(direct, oid, 200_000)) parts.push(part);
    expect(parts).toHaveLength(3);
    await c.run('DROP TABLE wide');
  });

  it('names the node, the table and the columns, as XX001 does', async () => {
    await c.run('CREATE TABLE t (id int PRIMARY KEY, c int)', 'INSERT INTO t VALUES (7777, 8), (1, 2)');
    await direct.query('DELETE FROM t WHERE c = 8; UPDATE t SET c = NULL');
    const text = formatReport(await verify(links, { waitMs: 0 })).join('\n');
    expect(text).toContain('columns that differ: c\n');
    expect(text).toContain('node 1 1×, node 2 1×, node 3 0×: id=7777, c=8\n');
    expect(text).toContain('node 1 0×, node 2 0×, node 3 1×: id=1, c=NULL\n');
    for (const node of [1, 3]) expect(text).toContain(`--table public.t --from ${node}`);
    expect(await c.refusal(1, 'UPDATE t SET c = 9')).toMatchObject({
      code: 'XX001',
      message: 'could not replay a transaction: row to update not found in table "public"."t", by columns ("id")',
      detail: 'Node 3 could not replay the transaction from node 1. The data of these two nodes differs.',
    });
    await direct.query('ALTER TABLE t RENAME c TO d');
    expect((await c.refusal(2, 'INSERT INTO t VALUES (3, 3)'))?.detail).toMatch(/^Node 3 .* from node 2/);
    expect((await c.refusal(1, 'CREATE TABLE u (LIKE t)'))?.detail).toMatch(/^Node 3 .*\(id integer, d integer\)/);
    await c.run('DROP TABLE t');
  });

  it('takes the databases from the proxies if it has only a default', async () => {
    const report = await verify({ ...links, databases: ['absent'], hasDefaultDatabases: true });
    expect(report).toMatchObject({ same: true, databases: [{ name: c.cluster.database }] });
  });

  it('says so if no proxy can replace the default databases', async () => {
    const notesOf = async (targets: typeof links.targets) =>
      (await verify({ ...links, targets, hasDefaultDatabases: true })).notes.join();
    expect(await notesOf(links.targets)).not.toContain('no proxy has reported');
    const direct = targetsOfConfig(file).targets.map((one) => ({ ...one, proxy: undefined }));
    expect(await notesOf(direct)).toContain('no proxy has reported');
  });

  it('accepts only its own operations and tables', async () => {
    const service = await links.targets[1].proxy!();
    await service.call('connect', c.cluster.database);
    await service.call('snapshot', { after: 0, timeout: 0 });
    await service.call('page', 'tables');
    await expect(service.call('constructor')).rejects.toThrow('unknown operation');
    await expect(service.call('digest', 'pg_catalog.pg_authid')).rejects.toThrow('not among the tables');
    const selection = { table: 'public.busy', byKey: false, bits: 0, buckets: ["'"] };
    await expect(service.call('rows', selection)).rejects.toThrow('Invalid');
    await service.close();
  });

  it('shows progress, and leaves no session when it is killed during a query', async () => {
    const count = async (condition: string): Promise<number | null> => {
      await direct.query('SELECT pg_stat_clear_snapshot()');
      const own = `SELECT FROM pg_stat_activity WHERE application_name = 'pgmm verify'`;
      return (await direct.query(`${own} AND ${condition}`)).rowCount;
    };
    await direct.query('BEGIN; LOCK busy IN EXCLUSIVE MODE');
    const command = spawn(process.execPath, ['bin/pgmm.js', 'verify', '--config', file]);
    let progress = '';
    command.stderr.on('data', (text: Buffer) => (progress += text.toString()));
    await expect.poll(() => progress).toContain('table 3 of 3 (public.busy)');
    await expect.poll(() => count(`wait_event = 'relation'`)).toBe(1);
    command.kill('SIGKILL');
    await expect.poll(() => count('true')).toBe(0);
    await direct.query('ROLLBACK');
  });

  it('names a node whose proxy is stopped, unless it can read the server directly', async () => {
    await c.cluster.dev('kill', '3', 'proxy');
    const report = await verify(links, { waitMs: 0 });
    expect(report).toMatchObject({ same: false, nodes: ['node 1', 'node 2'] });
    expect(formatReport(report).at(-1)).toBe('incomplete: could not read node 3; 0 differences between the others');
    const { same, notes } = await verify(targetsOfConfig(file));
    expect([same, notes[0]]).toEqual([true, expect.stringContaining('node 3 is read directly')]);
  });
});
