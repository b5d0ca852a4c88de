import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it, onTestFailed, onTestFinished } from 'vitest';
import { FROM_NPM } from '../../src/cli/dev/binaries.ts';
import { Inserters } from '../support/inserters.ts';
import { Machine, startAll } from '../support/machine.ts';
import { binBefore19, majorOf, testedBin } from '../support/postgres.ts';
import { has } from '../support/programs.ts';
import { waitFor } from '../support/wait-for.ts';

const DIRECT = { direct: true };
/** Milliseconds between a client's inserts. */
const WRITE_PAUSE = 100;
const SCHEMA = `CREATE TABLE t (id serial PRIMARY KEY);
  CREATE TYPE mood AS ENUM ('calm'); CREATE TYPE span AS RANGE (subtype = float8);
  CREATE TABLE kinds (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, m mood NOT NULL, s span, p jsonpath);
  INSERT INTO kinds (m, s) VALUES ('calm', '[1,2]'); CREATE PUBLICATION news FOR TABLE kinds;
  CREATE STATISTICS st ON id, m FROM kinds; CREATE VIEW moods AS SELECT m FROM kinds;
  CREATE ROLE reader; GRANT SELECT ON moods TO reader; SELECT lo_from_bytea(0, 'large')`;

const newBin = (await majorOf()) >= 19 ? testedBin : FROM_NPM;
const canRun = has('postgresql-15') && (await majorOf(newBin)) === 19;

/** The steps of "A major version of PostgreSQL" in docs/how-to/upgrade.md, without systemd. */
describe.runIf(canRun)('an upgrade to PostgreSQL 19 under writes', () => {
  let all: Machine[];
  let members: Machine[];
  let follower: Machine;
  const acknowledged: number[] = [];

  function configure(machine: Machine): void {
    const nodes = all.map((one, at) => ({
      id: at + 1,
      peer: { host: '127.0.0.1', port: one.port + 1 },
      ...(one === follower && { follower: true }),
    }));
    const session = { drain_delay: '0s', drain_timeout: '1s' };
    machine.configure(all, { nodes, session, reclone: { ...machine.control, mode: 'automatic' } });
  }

  const untilFollowing = (): Promise<unknown> =>
    waitFor('node 4 follows', async () => (await fetch(`${follower.admin}/follower`)).ok, { timeoutMs: 120_000 });

  async function upgrade(machine: Machine): Promise<void> {
    onTestFailed(() => console.log(machine.log.slice(-4000)));
    const others = members.filter((one) => one !== machine);
    const load = new Inserters(others, () => sleep(WRITE_PAUSE));
    try {
      await load.advance(5);
      await machine.pgmm('maintenance', 'on');
      await machine.stopProxy();
      await machine.install(newBin);
      configure(machine);
      await machine.pgmm('replace', '--alter-system');
      await machine.stopPostgres();
      await machine.startPostgres();
      await machine.startProxy();
      await machine.pgmm('replace');
      await machine.pgmm('maintenance', 'off');
      await (machine === follower ? untilFollowing() : machine.ready());
      await load.advance(5);
    } finally {
      await load.stop();
    }
    acknowledged.push(...load.ids);
    expect(await machine.values('SHOW server_version', DIRECT)).toEqual([expect.stringMatching(/^19/)]);
  }

  async function expectIntact(): Promise<void> {
    const ids = acknowledged.toSorted((a, b) => a - b);
    for (const machine of all)
      await expect.poll(() => machine.values('SELECT id FROM t ORDER BY 1', DIRECT)).toEqual(ids);
    expect(await members[0].pgmm('verify')).toContain('the same on node 1, node 2, node 3, node 4');
  }

  beforeAll(async () => {
    all = await Promise.all([1, 2, 3, 4].map(() => Machine.create()));
    [members, follower] = [all.slice(0, 3), all[3]];
    const bin = await binBefore19();
    await Promise.all(all.map((machine) => machine.install(bin)));
    all.forEach(configure);
    await startAll(members);
    const client = await members[0].connect();
    await client.query(SCHEMA).finally(() => client.end());
    await follower.startProxy();
    await untilFollowing();
  });
  afterAll(() => Promise.all(all.map((machine) => machine.remove())));

  it('begins with the follower and one member', async () => {
    await upgrade(follower);
    await upgrade(members[0]);
    await expectIntact();
  });

  it('replicates schema changes in both directions meanwhile', async () => {
    for (const [at, machine] of members.slice(0, 2).entries())
      for (const sql of [
        `CREATE TYPE span${at} AS RANGE (subtype = text)`,
        `CREATE TABLE added${at} (id serial PRIMARY KEY, kind int REFERENCES kinds, note text NOT NULL, s span${at})`,
        `INSERT INTO added${at} (kind, note) VALUES (1, repeat('long', 9999))`,
        `CREATE INDEX CONCURRENTLY ON added${at} (kind)`,
        `ALTER PUBLICATION news ADD TABLE added${at}`,
        `VACUUM FULL added${at}`,
      ])
        await machine.values(sql);
    await members[0].values('INSERT INTO added1 VALUES (1, 1, 0) ON CONFLICT (id) DO SELECT FOR UPDATE RETURNING id');
    await expectIntact();
  });

  it('replicates the schema changes of a session in which standard_conforming_strings is off', async () => {
    const client = await members[1].connect();
    onTestFinished(() => client.end());
    await client.query('SET standard_conforming_strings = off');
    for (const sql of [
      String.raw`CREATE TABLE escaped (a text DEFAULT 'a\\b\'c', b text DEFAULT N'\x41' CHECK (b <> text'\t'))`,
      String.raw`DO $$ BEGIN ALTER TABLE escaped ADD c text DEFAULT '\102'; END $$`,
      String.raw`CREATE INDEX CONCURRENTLY ON escaped ((a || '\\'))`,
      `ALTER TABLE escaped OWNER TO reader`,
      String.raw`CREATE INDEX CONCURRENTLY ON escaped ((b || '\\'))`,
      `GRANT CREATE ON SCHEMA public TO reader; SET ROLE reader`,
      String.raw`CREATE INDEX CONCURRENTLY ON escaped ((c || '\\'))`,
      'VACUUM ANALYZE escaped',
    ])
      await client.query(sql);
    const sql = `INSERT INTO escaped DEFAULT VALUES RETURNING a || b || c`;
    expect(await members[0].values(sql)).toEqual([String.raw`a\b'cAB`]);
    await expectIntact();
  });

  it.each([
    'CREATE VIEW newer AS SELECT lag(id) IGNORE NULLS OVER () FROM t',
    'CREATE TABLE newer (n oid8)',
    'CREATE TABLE newer (n int) WITH (autovacuum_parallel_workers = 1)',
    'CREATE INDEX CONCURRENTLY newer ON kinds (error_on_null(id))',
    `UPDATE kinds SET p = '$.a.lower()'`,
    'ALTER SYSTEM SET enable_eager_aggregate = off',
  ])('refuses what the older members lack: %s', async (sql) => {
    await expect(members[0].values(sql)).rejects.toMatchObject({ code: expect.stringMatching(/^(42|22)/) as string });
    for (const machine of all)
      await expect.poll(() => machine.values(`SELECT to_regclass('newer')`, DIRECT)).toEqual([null]);
    await members[1].values('REINDEX TABLE CONCURRENTLY kinds');
  });

  it('ends with the other members, and then allows the new SQL', async () => {
    await expectIntact();
    for (const machine of members.slice(1)) await upgrade(machine);
    await members[2].values('CREATE VIEW newer AS SELECT lag(id) IGNORE NULLS OVER () FROM t');
    await expectIntact();
  });
});
