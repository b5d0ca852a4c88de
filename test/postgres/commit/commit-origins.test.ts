import type pg from 'pg';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import {
  commitOrigin,
  hasRoomForLanes,
  persistCommitted,
  prepareLanes,
  readCommitPositions,
} from '../../../src/replication/commit/commit-origins.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { dropUnusedOrigins } from '../../../src/replication/slots/leftovers.ts';
import { logIndex } from '../../../src/runtime/ids.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';

const versions: [string, string | undefined][] = [['from npm', undefined]];
if (installedBin !== undefined) versions.push(['installed', installedBin]);

const LANES = 3;

describe.each(versions)('the replication origins of new committers, on PostgreSQL %s', (_name, bin) => {
  let postgres: TestPostgres;
  let control: ControlClient;
  let client: pg.Client;
  /** A fake database OID, which gives each test its own replication origins. */
  let oid = 0;

  beforeAll(async () => {
    postgres = await startPostgres({ bin, settings: { fsync: 'off', autovacuum: 'off' } });
    client = await postgres.connect();
    await client.query('CREATE TABLE t (id int)');
    control = new ControlClient({
      host: postgres.host,
      port: postgres.port,
      user: 'postgres',
      database: 'postgres',
      applicationName: 'control',
    });
    await control.connect();
  });
  afterAll(async () => {
    await control.end();
    await postgres.stop();
  });
  beforeEach(() => {
    oid += 1;
  });

  const areReady = (lanes = LANES) => prepareLanes(control, String(oid), lanes);

  it('are ready at once where nothing is in progress', async () => {
    expect(await areReady()).toBe(true);
    const { rows } = await control.ask<{ roname: string }>('SELECT roname FROM pg_replication_origin');
    const names = rows.map(({ roname }) => roname);
    for (let lane = 0; lane < LANES; lane++) expect(names).toContain(commitOrigin(String(oid), lane, LANES));
  });

  it.each([
    ['an open transaction', 'ROLLBACK'],
    ['a prepared one', "ROLLBACK PREPARED 'older'"],
  ])('are not ready while %s is in progress that began before them', async (_what, end) => {
    await client.query('BEGIN; INSERT INTO t VALUES (1)');
    if (end !== 'ROLLBACK') await client.query("PREPARE TRANSACTION 'older'");
    expect(await areReady()).toBe(false);
    // The first check must not have marked the origins as ready.
    expect(await areReady()).toBe(false);
    await client.query(end);
    expect(await areReady()).toBe(true);
  });

  it('get room by dropping those of another committer count, once the history no longer needs them', async () => {
    const other = LANES + 1;
    await areReady(other);
    const use = (lanes: number, lane: number, position: string) =>
      client.query('SELECT pg_replication_origin_advance($1, $2)', [commitOrigin(database, lane, lanes), position]);
    const database = (
      await client.query<{ oid: string }>("SELECT oid::text FROM pg_database WHERE datname = 'postgres'")
    ).rows[0].oid;
    await prepareLanes(control, database, other);
    for (let lane = 0; lane < other; lane++) await use(other, lane, '0/9');
    const count = async () => {
      const { rows } = await client.query<{ most: number; taken: number }>(
        `SELECT (SELECT setting::int FROM pg_settings WHERE name IN ('max_active_replication_origins', 'max_replication_slots')
           ORDER BY name LIMIT 1) AS most, (SELECT count(*)::int FROM pg_replication_origin_status) AS taken`,
      );
      return rows[0].most - rows[0].taken;
    };
    const free = await count();
    expect(await hasRoomForLanes(control, free, 1)).toBe(false);
    await persistCommitted(control, database, logIndex(9));
    await dropUnusedOrigins(control, LANES, logIndex(8));
    expect(await hasRoomForLanes(control, free, 1)).toBe(false);
    await dropUnusedOrigins(control, LANES, logIndex(9));
    expect(await hasRoomForLanes(control, free, 1)).toBe(true);
    const { rows } = await client.query('SELECT FROM pg_replication_origin WHERE roname LIKE $1', [
      `pgmm_lanes_${database}%`,
    ]);
    expect(rows).toEqual([]);
  });

  it('persist their position, although an earlier run still holds the origin', async () => {
    await persistCommitted(control, String(oid), logIndex(3));
    const leftover = await postgres.connect();
    const ended = new Promise((resolve) => leftover.once('error', resolve));
    await leftover.query("SET application_name = 'pgmm committer'");
    await leftover.query('SELECT pg_replication_origin_session_setup($1)', [commitOrigin(String(oid), 0, 1)]);
    await persistCommitted(control, String(oid), logIndex(5));
    expect((await readCommitPositions(control, String(oid))).get(1)).toEqual([5]);
    await ended;
  });

  it('are ready when all that is in progress began after them', async () => {
    await client.query('BEGIN; INSERT INTO t VALUES (1)');
    expect(await areReady()).toBe(false);
    const younger = await postgres.connect();
    await younger.query('BEGIN; INSERT INTO t VALUES (2)');
    expect(await areReady()).toBe(false);
    await client.query('ROLLBACK');
    expect(await areReady()).toBe(true);
    await younger.query('ROLLBACK');
    await younger.end();
  });

  it('stay ready, and are checked again for a different number of committers', async () => {
    expect(await areReady()).toBe(true);
    await client.query('BEGIN; INSERT INTO t VALUES (1)');
    expect(await areReady()).toBe(true);
    expect(await areReady(LANES + 1)).toBe(false);
    await client.query('ROLLBACK');
    expect(await areReady(LANES + 1)).toBe(true);
  });

  it('are not ready while a transaction is open that began during their interrupted creation', async () => {
    // Imitate an interrupted run that created the origins, but not the marker that follows them.
    await control.ask('SELECT pg_replication_origin_create(name) FROM unnest($1::text[]) name', [
      Array.from({ length: LANES }, (_, lane) => commitOrigin(String(oid), lane, LANES)),
    ]);
    await client.query('BEGIN; INSERT INTO t VALUES (1)');
    expect(await areReady()).toBe(false);
    await client.query('ROLLBACK');
    expect(await areReady()).toBe(true);
  });
});
