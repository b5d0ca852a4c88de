import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { examineSurvivor } from '../../../src/cli/force-quorum/survivor.ts';
import { parseConfig } from '../../../src/config/load.ts';
import { leave } from '../../../src/proxy/operations/leave.ts';
import { BOTH_VERSIONS, startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { findServerLog } from '../../../src/cli/force-quorum/server-log.ts';

const LEFT = `
  SELECT 'schema' AS what FROM pg_namespace WHERE nspname = 'multimaster'
  UNION ALL SELECT 'event trigger' FROM pg_event_trigger
  UNION ALL SELECT 'publication' FROM pg_publication
  UNION ALL SELECT 'slot' FROM pg_replication_slots
  UNION ALL SELECT 'origin' FROM pg_replication_origin
  UNION ALL SELECT 'identity of ' || relname FROM pg_class WHERE relkind = 'r' AND relreplident <> 'd' AND oid >= 16384`;

describe.each(BOTH_VERSIONS)('pgmm leave on $name', ({ postgresBin: bin }) => {
  let server: TestPostgres;
  let dir: string;

  beforeAll(async () => {
    dir = makeTempDir('leave');
    server = await startPostgres({ bin, settings: { fsync: 'off' } });
  });
  afterAll(async () => {
    await server.stop();
    removeTempDir(dir);
  });

  const config = () =>
    parseConfig(
      `
node: 1
cluster: { name: dev, secret: 0123456789abcdef }
data_dir: ${dir}
postgres: { host: ${server.host}, port: ${server.port}, user: postgres }
nodes: [{ id: 1, peer: { host: 127.0.0.1, port: 1 } }]`,
      'f',
    );

  it("removes all of the proxy's objects from the server, and keeps the data", async () => {
    const client = await server.connect();
    await client.query('CREATE TABLE keyless (x int); INSERT INTO keyless VALUES (1)');
    await installCatalog(client, { nodeId: 1, stride: 16 });
    await client.query(`SELECT pg_create_logical_replication_slot('pgmm_live_5', 'pgoutput', false, true)`);
    const leftover = await server.connect();
    await leftover.query(`SELECT pg_create_logical_replication_slot('pgmm_history_5', 'pgoutput', temporary => true)`);
    await client.query(`SELECT pg_replication_origin_create('pgmm_commit_5_0')`);
    expect((await client.query(LEFT)).rows).not.toEqual([]);

    await client.query(`BEGIN; INSERT INTO keyless VALUES (2); PREPARE TRANSACTION 'pgmm:dev:2:5:1:1'`);
    await expect(leave(config())).rejects.toThrow('1 transactions are prepared here');
    await client.query(`ROLLBACK PREPARED 'pgmm:dev:2:5:1:1'`);

    const rest: unknown[] = [expect.any(String), expect.any(String)];
    expect(await leave(config())).toEqual([expect.stringContaining('removed from postgres'), ...rest]);
    expect((await client.query(LEFT)).rows).toEqual([]);
    expect((await client.query('TABLE keyless')).rows).toEqual([{ x: 1 }]);
    await client.query('CREATE SCHEMA multimaster AUTHORIZATION pg_monitor');
    expect(await leave(config())).toEqual([expect.stringContaining('no database contains objects of pgmm'), ...rest]);
    await client.query('DROP SCHEMA multimaster');
  });

  it('does not count an aborted unprepared transaction as committed, in any database', async () => {
    const first = await server.connect();
    await first.query('CREATE DATABASE other');
    const [committer, session] = [
      await server.connect({ database: 'other' }),
      await server.connect({ database: 'other' }),
    ];
    for (const client of [first, committer]) await installCatalog(client, { nodeId: 1, stride: 16 });
    await first.query(`INSERT INTO multimaster.membership (cluster, node, log) VALUES ('dev', 1, 'log')`);
    const identity = {
      cluster: 'dev',
      node: 1,
      log: 'log',
      postgres: null,
      decided: 0,
      voice: { counts: true, founders: null },
    };
    writeFileSync(join(dir, 'identity.json'), JSON.stringify(identity));
    mkdirSync(join(dir, 'raft'));
    const value = async (client: typeof first, sql: string) =>
      (await client.query<[string]>({ text: `SELECT ${sql}`, rowMode: 'array' })).rows[0][0];
    const origin = `pgmm_commit_${await value(first, `oid FROM pg_database WHERE datname = 'other'`)}_0`;
    await value(committer, `pg_replication_origin_create('${origin}')`);
    // On a node, the first database has such an origin too. Otherwise it would count as a copy.
    await value(first, `pg_replication_origin_create('pgmm_commit_5_0')`);

    for (const [place, end] of Object.entries({ '0/4': 'COMMIT', '0/5': 'ROLLBACK' })) {
      await committer.query('DELETE FROM multimaster.lent_origin');
      await value(committer, `pg_replication_origin_session_setup('${origin}')`);
      await session.query('BEGIN');
      const xid = await value(session, 'pg_current_xact_id()');
      const seal = await value(committer, `multimaster.lend_origin('${origin}', '${xid}', '${place}')`);
      await value(session, `multimaster.take_origin('${origin}', '${place}', 0, '${seal}')`);
      await session.query(`${end}; SELECT pg_replication_origin_session_reset()`);
      expect((await examineSurvivor(config(), await findServerLog(config(), false), [], false)).committed, end).toBe(4);
    }
  });
});
