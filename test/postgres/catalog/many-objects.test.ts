import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { GuardKeeper, switchGuard } from '../../../src/catalog/guard.ts';
import { installCatalog, uninstallCatalog } from '../../../src/catalog/install.ts';
import { forgetLog } from '../../../src/cli/restore/new-cluster.ts';
import { compareSchemas } from '../../../src/cli/verify/schema.ts';
import { closeSnapshots, openSnapshots } from '../../../src/cli/verify/snapshot.ts';
import type { Config } from '../../../src/config/schema.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { takeCut } from '../../../src/features/reclone/logical-copy/cut.ts';
import { CopyLoader } from '../../../src/features/reclone/logical-copy/loader.ts';
import { LogicalCopy } from '../../../src/features/reclone/logical-copy/logical-copy.ts';
import { copyName } from '../../../src/features/reclone/logical-copy/names.ts';
import { logIndex, nodeId } from '../../../src/runtime/ids.ts';
import { SavedSequencePositions } from '../../../src/features/sequences/blocks/saved-positions.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

/** With these settings, the lock table has room for fewer than 2,000 locks. */
const SMALL = {
  max_locks_per_transaction: '30',
  max_connections: '20',
  max_prepared_transactions: '0',
  max_wal_senders: '2',
  autovacuum: 'off',
};
const [TABLES, SEQUENCES, LARGE_OBJECTS] = [300, 2000, 2500];
const OPTIONS = { nodeId: 1, stride: 16 };

/** Runs `sql` for each number up to `count`, which replaces `#`, in separate transactions. */
const repeat = (client: pg.Client, count: number, sql: string) =>
  client.query(`DO $do$ BEGIN FOR i IN 1..${count} LOOP
    EXECUTE replace($sql$${sql}$sql$, '#', i::text); COMMIT; END LOOP; END $do$`);

const value = async (client: pg.Client, sql: string): Promise<unknown> =>
  (await client.query<{ v: unknown }>(`SELECT (${sql}) AS v`)).rows[0].v;

describe.skipIf(installedBin === undefined)('more objects than the lock table has room for', () => {
  let postgres: TestPostgres;
  let app: pg.Client;
  let server: { host: string; port: number; user: string };

  beforeAll(async () => {
    postgres = await startPostgres({ bin: installedBin, settings: SMALL });
    server = { host: postgres.host, port: postgres.port, user: 'postgres' };
    const admin = await postgres.connect();
    await admin.query('CREATE ROLE owner LOGIN');
    await admin.query('CREATE DATABASE app OWNER owner CONNECTION LIMIT 7');
    app = await postgres.connect({ database: 'app' });
    await app.query(`CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY LIST (id);
      CREATE FUNCTION two() RETURNS text BEGIN ATOMIC SELECT 1 AS end; SELECT CASE WHEN true THEN ';' END; END`);
    await repeat(app, 50, 'CREATE TABLE part_# PARTITION OF parent FOR VALUES IN (#); INSERT INTO part_# VALUES (#)');
    await repeat(app, TABLES, 'CREATE TABLE t_# (id int UNIQUE REFERENCES t_1 (id)); INSERT INTO t_# VALUES (1)');
    await repeat(app, SEQUENCES, `CREATE SEQUENCE s_#; SELECT setval('s_#', #)`);
    await repeat(
      app,
      LARGE_OBJECTS,
      `SELECT lo_from_bytea(#, '#'); ALTER LARGE OBJECT # OWNER TO owner;
       GRANT SELECT ON LARGE OBJECT # TO PUBLIC; COMMENT ON LARGE OBJECT # IS 'number #;'`,
    );
    await installCatalog(app, OPTIONS);
    await app.query('SET session_replication_role = replica');
  });
  afterAll(() => postgres.stop());

  const beginCopy = () =>
    LogicalCopy.begin({
      server,
      node: nodeId(1),
      databases: ['app'],
      keys: ['app'],
      former: [],
      rate: Infinity,
      forMajor: postgres.major,
      toolsDirectory: installedBin,
      environment: () => Promise.resolve({ PGHOST: server.host, PGPORT: String(server.port), PGUSER: server.user }),
      pauseCommits: async (_, read) => ({ index: logIndex(1), found: await read() }),
    });

  it('cannot be locked by one transaction', async () => {
    await expect(app.query('SELECT last_value FROM pg_sequences')).rejects.toMatchObject({ code: '53200' });
  });

  it('are copied into a database that ordinary roles cannot enter meanwhile', async () => {
    const database = copyName('app');
    const copy = await beginCopy();
    const target = { server, databases: ['app'], maintenance: 'postgres', node: nodeId(2), cluster: 'c', stride: 16 };
    const loader = new CopyLoader(target);
    try {
      for (let end = false; !end;) {
        expect(await copy.take(0)).toMatchObject({ bytes: Buffer.alloc(0), end: false });
        const piece = await copy.take(1024 * 1024);
        await loader.push(piece.bytes);
        end = piece.end;
      }
    } finally {
      copy.stop();
    }
    await expect(postgres.connect({ database, user: 'owner' })).rejects.toMatchObject({ code: '53300' });
    const owner = await postgres.connect({ user: 'owner' });
    await expect(owner.query(`ALTER DATABASE ${database} CONNECTION LIMIT 1`)).rejects.toMatchObject({ code: '42501' });
    await loader.finish();

    const copied = await postgres.connect({ database });
    for (const sql of [
      `SELECT md5(string_agg(concat(m, lo_get(oid), obj_description(oid, 'pg_largeobject')), '' ORDER BY oid))
       FROM pg_largeobject_metadata m`,
      'SELECT (datdba, datconnlimit) FROM pg_database WHERE datname = current_database()',
      `SELECT last_value FROM s_${SEQUENCES}`,
      `SELECT sum(p.id) FROM parent p, t_${TABLES}`,
    ])
      expect(await value(copied, sql), sql).toBe(await value(app, sql));
    const scans = `SELECT seq_scan::int FROM pg_stat_sys_tables WHERE relname = 'pg_constraint'`;
    expect(await value(copied, scans)).toBeLessThan(TABLES / 2);
    const targets = ['app', database].map((name) => ({ name, connection: () => ({ ...server, database: name }) }));
    const snapshots = await openSnapshots(targets, 'app', 0);
    const { differences } = await compareSchemas(snapshots);
    await closeSnapshots(snapshots);
    expect(differences.filter(({ object }) => !object.startsWith('database '))).toEqual([]);
  });

  it('are sent in empty pieces while pg_dump runs', async () => {
    const copy = await beginCopy();
    await copy.take(1);
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const lengths: number[] = [];
    for (let i = 0; i < 2; i++) {
      const piece = copy.take(100_000);
      vi.advanceTimersByTime(10_000);
      lengths.push((await piece).bytes.length);
    }
    vi.useRealTimers();
    copy.stop();
    expect(lengths[1]).toBe(0);
  });

  it('are all locked before commits are paused, including a table that was just created', async () => {
    const locked: unknown[] = [];
    const cut = await takeCut({
      server,
      databases: ['app'],
      pauseCommits: async (_, read) => {
        await app.query('CREATE TABLE IF NOT EXISTS late ()');
        locked.push(await value(app, `EXISTS (SELECT FROM pg_locks WHERE relation = 'late'::regclass)`));
        return { index: logIndex(1), found: await read() };
      },
    });
    await cut.databases[0].reader.query('ROLLBACK');
    cut.databases[0].reader.end();
    expect([locked[0], locked.at(-1)]).toEqual([false, true]);
  });

  it('are not locked again after they have filled the lock table', async () => {
    await app.query('CREATE DATABASE crowded');
    const crowded = await postgres.connect({ database: 'crowded' });
    await repeat(crowded, SEQUENCES, 'CREATE TABLE t_# ()');
    await crowded.end();
    await expect(takeCut({ server, databases: ['crowded'], pauseCommits: vi.fn() })).rejects.toThrow(
      'out of shared memory; raise max_locks_per_transaction on the donor',
    );
  });

  it('have their sequence positions saved', async () => {
    const dataDir = makeTempDir('positions');
    const databases = [{ key: 'app', name: 'app' }];
    const positions = new SavedSequencePositions({ dataDir, databases, node: 1 }, async (database) => {
      const client = new ControlClient({ ...server, database, applicationName: 'test' });
      await client.connect();
      return client;
    });
    await expect(positions.save().finally(() => removeTempDir(dataDir))).resolves.toBeUndefined();
  });

  it('are adopted by another node, also after an interrupted attempt', async () => {
    await app.query(`INSERT INTO multimaster.sequence_block SELECT seqrelid, 0, '{[1,5000)}', true
      FROM pg_sequence WHERE seqrelid::regclass::text ~ '^s_'`);
    const adopted = 'SELECT count(*)::int FROM multimaster.sequence_run';
    await app.query(`CREATE FUNCTION has_room() RETURNS boolean LANGUAGE sql AS 'SELECT (${adopted}) < 400';
      ALTER TABLE multimaster.sequence_run ADD CONSTRAINT interrupt CHECK (has_room())`);
    await expect(installCatalog(app, { ...OPTIONS, nodeId: 2 })).rejects.toMatchObject({ constraint: 'interrupt' });
    expect(await value(app, adopted)).toBeGreaterThan(0);
    await app.query('DROP FUNCTION has_room CASCADE');
    await installCatalog(app, { ...OPTIONS, nodeId: 2 });
    expect(await value(app, adopted)).toBe(SEQUENCES);
    expect(await value(app, 'SELECT version FROM multimaster.installation')).toBe(1);
  });

  it('get new sequence blocks after a restore', async () => {
    await forgetLog({ postgres: { ...server, ssl: 'disable' }, databases: ['app'] } as unknown as Config, [1, 2]);
    expect(await value(app, 'SELECT count(*)::int FROM multimaster.sequence_block WHERE node = 2')).toBe(SEQUENCES);
  });

  it('are prepared for replication, guarded without repeated searches, and restored', async () => {
    const client = await postgres.connect();
    await client.query('SET session_replication_role = replica');
    await repeat(client, SEQUENCES, 'CREATE TABLE keyless_# (i int)');
    const altered = `SELECT count(*)::int FROM pg_class WHERE relname ~ '^keyless' AND relreplident = 'f'`;
    await installCatalog(client, OPTIONS);
    expect(await value(client, altered)).toBe(SEQUENCES);

    await switchGuard((sql, values) => client.query(sql, values), 'proxy');
    let searches = 0;
    const keeper = new GuardKeeper((sql, values) => {
      if (sql.includes('unguarded()')) searches += 1;
      return client.query(sql, values);
    });
    const fix = async (): Promise<number> => {
      await client.query('SELECT pg_stat_force_next_flush()');
      await keeper.fix();
      return searches;
    };
    expect([await fix(), await fix(), await fix()]).toEqual([1, 2, 2]);
    await client.query(`SELECT multimaster.execute_quietly('DROP TRIGGER multimaster_guard ON public.keyless_1')`);
    expect(await fix()).toBe(3);
    expect(await value(client, 'SELECT count(*)::int FROM multimaster.unguarded()')).toBe(0);

    await uninstallCatalog(client);
    expect(await value(client, altered)).toBe(0);
    expect(await value(client, 'SELECT count(*)::int FROM pg_trigger')).toBe(0);
  });
});
