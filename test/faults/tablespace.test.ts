import { chownSync, existsSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { REQUEST_FILE } from '../../src/features/reclone/recloner.ts';
import { startCluster } from '../support/cluster.ts';
import type { TestCluster } from '../support/cluster.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 120_000 };

describe('tablespaces with a different location on each node', () => {
  let cluster: TestCluster;

  beforeAll(async () => {
    cluster = await (await startCluster({ asSuperuser: true, relays: false })).ready();
  });
  afterAll(() => cluster.stop());

  async function on(uri: string, ...statements: string[]): Promise<Record<string, unknown>[]> {
    const client = await openClient(uri);
    try {
      let rows: Record<string, unknown>[] = [];
      for (const sql of statements) ({ rows } = await client.query<Record<string, unknown>>(sql));
      return rows;
    } finally {
      await client.end();
    }
  }

  const direct = (node: number, ...statements: string[]) => on(cluster.node(node).postgresUri, ...statements);
  const files = (node: number) => new PlaygroundDirectory(cluster.dir).node(node);
  const location = (node: number) => join(files(node).dir, 'fast');

  function makeLocation(node: number): void {
    const { uid, gid } = statSync(files(node).postgresData);
    mkdirSync(location(node));
    if (process.getuid?.() === 0) chownSync(location(node), uid, gid);
  }

  it('are created on no node if one node has no directory for them', async () => {
    const refusal: unknown = await on(cluster.node(1).uri, `CREATE TABLESPACE fast LOCATION '/fast'`).catch(
      (error: unknown) => error,
    );
    expect(refusal).toMatchObject({ code: '58P01', message: 'directory "/fast" does not exist' });
    for (const node of [1, 2, 3])
      expect(await direct(node, `SELECT spcname FROM pg_tablespace WHERE spcname = 'fast'`)).toEqual([]);
  });

  it('can have all their tables moved to another tablespace, on every node', async () => {
    const { uri } = cluster.node(1);
    const everywhere = 'SET synchronous_commit = remote_apply';
    const left = async (node: number) =>
      (
        await direct(
          node,
          `SELECT relname FROM pg_class c JOIN pg_tablespace s ON s.oid = c.reltablespace WHERE spcname = 'moved' AND relkind IN ('r', 'm') ORDER BY 1`,
        )
      ).map(({ relname }) => relname);
    await on(uri, 'SET allow_in_place_tablespaces = on', `CREATE TABLESPACE moved LOCATION ''`);
    await on(
      uri,
      everywhere,
      'CREATE TABLE one (id int) TABLESPACE moved',
      'CREATE TABLE two (id int) TABLESPACE moved',
      'CREATE MATERIALIZED VIEW view_of_one TABLESPACE moved AS SELECT * FROM one',
    );
    for (const node of [1, 2, 3]) expect(await left(node)).toEqual(['one', 'two', 'view_of_one']);
    const move = 'ALTER TABLE ALL IN TABLESPACE moved SET TABLESPACE pg_default NOWAIT';
    // The lock_timeout that implements NOWAIT must not outlast the statement.
    expect(await on(uri, 'BEGIN', move, 'SHOW lock_timeout')).toEqual([{ lock_timeout: '0' }]);
    await on(uri, everywhere, move);
    for (const node of [1, 2, 3]) expect(await left(node)).toEqual(['view_of_one']);
    // A node with such a tablespace in its data directory can't be copied.
    await on(uri, everywhere, 'DROP MATERIALIZED VIEW view_of_one', 'DROP TABLESPACE moved');
    for (const node of [1, 2, 3])
      expect(await direct(node, `SELECT spcname FROM pg_tablespace WHERE spcname = 'moved'`)).toEqual([]);
  });

  it("are copied to the location of the node's own tablespace of that name", async () => {
    await on(
      cluster.node(1).uri,
      'CREATE TABLE t (id int PRIMARY KEY, filler text)',
      'INSERT INTO t SELECT i, md5(i::text) FROM generate_series(1, 5000) i',
    );
    // Consume some OIDs, so that the tablespace gets a different OID on node 3.
    await direct(3, 'CREATE TEMP TABLE x ()');
    for (const node of [1, 2, 3]) {
      makeLocation(node);
      await direct(
        node,
        `CREATE TABLESPACE fast LOCATION '${location(node)}'`,
        // Each node chooses where its rows are stored, so disable the capture of schema changes for these statements.
        'SET session_replication_role = replica',
        'ALTER TABLE t SET TABLESPACE fast',
        'ALTER INDEX t_pkey SET TABLESPACE fast',
      );
    }
    writeFileSync(join(files(3).proxyData, REQUEST_FILE), '');
    await waitFor('a copy is in place', () => cluster.log(3, 'proxy').includes('continues with a copy'), {
      ...PATIENCE,
      describe: () => cluster.log(3, 'proxy').split('\n').slice(-10).join('\n'),
    });
    await waitFor('node 3 is back', () => isReady(cluster, 3), PATIENCE);

    const [own] = await direct(
      3,
      `SELECT pg_tablespace_location(oid) AS location, 'pg_tblspc/' || oid AS link, pg_relation_filepath('t') AS rows,
         pg_relation_filepath('t_pkey') AS index FROM pg_tablespace WHERE spcname = 'fast'`,
    );
    expect(own['location']).toBe(location(3));
    for (const kind of ['rows', 'index']) {
      const path = String(own[kind]);
      expect(path.startsWith(String(own['link']))).toBe(true);
      expect(existsSync(join(location(3), path.slice(String(own['link']).length)))).toBe(true);
    }
    expect(readdirSync(location(3))).toEqual([expect.stringMatching(/^PG_\d+_\d+$/)]);
    await on(cluster.node(3).uri, `INSERT INTO t VALUES (0, 'from node 3')`);
    const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 30_000 });
    expect(report.differences).toEqual([]);
    const status = (await (await fetch(new URL('/status', cluster.node(3).metrics))).json()) as ClusterStatus;
    // A copy contains no slots, and the node must not report their absence as a loss.
    expect(status.bypasses).toEqual({ count: 0, last: null, unseen: [] });
  });
});
