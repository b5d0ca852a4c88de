import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it, onTestFailed, onTestFinished } from 'vitest';
import type { StatusAnswer } from '../../../src/admin/status.ts';
import { PROTOCOL_VERSION } from '../../../src/commit/core/protocol-version.ts';
import { errorCode } from '../../../src/postgres/errors.ts';
import { Inserters } from '../../support/inserters.ts';
import { Machine, startAll } from '../../support/machine.ts';
import { binBefore19 } from '../../support/postgres.ts';
import { queryOnce } from '../../support/query-once.ts';
import { RELEASES, type Release } from '../../support/releases.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';
import { waitFor } from '../../support/wait-for.ts';
import { buildCommit } from '../../support/builds.ts';

const DIRECT = { direct: true };
const TEMPLATE = { database: 'template1' };
const MOST_ATTEMPTS = 100;
/** Milliseconds between a client's inserts. More writes would mainly slow down the restarts and the catch-up. */
const WRITE_PAUSE = 200;

/** Besides the inserters' table, objects that the proxy alters or adds triggers to. */
const SCHEMA = [
  'CREATE TABLE t (id serial PRIMARY KEY)',
  `CREATE TYPE mood AS ENUM ('calm')`,
  `CREATE TABLE keyless (n int, twice int GENERATED ALWAYS AS (2 * n) STORED, m mood DEFAULT 'calm')`,
  'CREATE TABLE child (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, parent int REFERENCES t UNIQUE DEFERRABLE)',
  'INSERT INTO keyless VALUES (1), (1)',
  'CREATE TABLE documents (doc xml)',
];

/** An upgraded database must have the same functions as one in which only the current program has installed. */
const OWN_FUNCTIONS = `SELECT oid::regprocedure::text FROM pg_proc WHERE pronamespace = 'multimaster'::regnamespace
  ORDER BY 1`;

/** Runs statements, and retries them after 40001, which releases without the write lease report under load. */
async function run(machine: Machine, ...statements: string[]): Promise<void> {
  for (const sql of statements) {
    for (let attempt = 1; ; attempt++) {
      try {
        await queryOnce({ host: '127.0.0.1', port: machine.port, user: 'postgres', database: 'postgres' }, sql);
        break;
      } catch (error) {
        if (errorCode(error) !== '40001' || attempt === MOST_ATTEMPTS) throw error;
      }
    }
  }
}

/** Three machines that begin with a release, and the rows that they have acknowledged. */
class Installation {
  readonly all: readonly Machine[];
  readonly archive: string;
  readonly acknowledged: number[] = [];
  #changes = 0;

  private constructor(all: readonly Machine[]) {
    this.all = all;
    this.archive = all[0].directory('archive');
  }

  static async start(main: string): Promise<Installation> {
    const installation = new Installation(await Promise.all([1, 2, 3].map(() => Machine.create())));
    const { all, archive } = installation;
    onTestFinished(async () => {
      await Promise.all(all.map((machine) => machine.remove()));
    });
    onTestFailed(() => console.log(all.map(({ log }) => log.slice(-3000)).join('\n')));
    const archiving = {
      archive_mode: 'on',
      archive_command: `cp %p ${archive}/new && mv ${archive}/new ${archive}/%f`,
    };
    const bin = await binBefore19();
    await Promise.all(all.map((machine) => machine.install(bin, machine === all[0] ? archiving : {})));
    for (const machine of all) machine.main = main;
    installation.configure(['postgres']);
    await startAll(all);
    await run(all[0], ...SCHEMA);
    await installation.expectRows('SELECT n FROM keyless', [1, 1]);
    return installation;
  }

  configure(databases: readonly string[]): void {
    for (const machine of this.all) machine.configure(this.all, { databases, reclone: machine.control });
  }

  /** Inserts on the machines before, during and after `work`. */
  async underWrites(machines: readonly Machine[], work: () => Promise<unknown>): Promise<void> {
    const load = new Inserters(machines, () => sleep(WRITE_PAUSE));
    try {
      await load.advance(5);
      await work();
      await load.advance(5);
    } finally {
      await load.stop();
    }
    this.acknowledged.push(...load.ids);
  }

  async changeSchema(machine: Machine): Promise<void> {
    const name = `added_${++this.#changes}`;
    await run(
      machine,
      `ALTER TABLE t ADD ${name} int DEFAULT 1`,
      `CREATE TABLE ${name} (id serial PRIMARY KEY, m mood); GRANT SELECT ON ${name} TO PUBLIC;
       DROP TABLE IF EXISTS added_${this.#changes - 1}`,
      `INSERT INTO ${name} DEFAULT VALUES; UPDATE keyless SET n = n + 1; INSERT INTO child DEFAULT VALUES`,
    );
  }

  async expectRows(sql: string, rows: readonly unknown[]): Promise<void> {
    for (const machine of this.all) await expect.poll(() => machine.values(sql, DIRECT)).toEqual(rows);
  }

  /** Checks that every node accepts writes, has exactly the acknowledged rows, and equals the others. */
  async expectIntact(): Promise<void> {
    await this.underWrites(this.all, () => this.changeSchema(this.all[1]));
    await this.expectRows(
      'SELECT id FROM t ORDER BY 1',
      this.acknowledged.toSorted((a, b) => a - b),
    );
    expect(await this.all[0].pgmm('verify')).toContain('the same on node 1, node 2, node 3');
    const upgraded = { bypasses: { last: null }, clusterProtocolVersion: PROTOCOL_VERSION };
    for (const machine of this.all) expect(await statusOf(machine)).toMatchObject(upgraded);
  }

  /** Stops all proxies, and installs the current program. */
  async replacePrograms(): Promise<void> {
    await Promise.all(this.all.map((machine) => machine.stopProxy('SIGKILL')));
    for (const machine of this.all) machine.main = undefined;
  }
}

const statusOf = async ({ admin }: Machine): Promise<StatusAnswer> =>
  (await (await fetch(`${admin}/status`)).json()) as StatusAnswer;

async function opensData(main: string, { lacks = [] }: Release): Promise<void> {
  const cluster = await Installation.start(main);
  const { all } = cluster;
  const [one, two] = all;
  const canPrepare = !lacks.includes('two-phase commit');
  await cluster.underWrites(all, () => cluster.changeSchema(one));
  if (canPrepare) {
    const client = await one.connect();
    for (const sql of [
      'BEGIN',
      'INSERT INTO t VALUES (-1)',
      'INSERT INTO keyless VALUES (0)',
      `PREPARE TRANSACTION 'x'`,
    ])
      await client.query(sql);
    await client.end();
  }
  await cluster.replacePrograms();
  cluster.configure(['postgres', 'template1']);
  await startAll(all);
  if (canPrepare) {
    // The slots of the added database wait for the prepared transaction.
    await cluster.underWrites(all, () =>
      expect(two.values('CREATE TABLE early ()', TEMPLATE)).rejects.toMatchObject({
        code: '57P03',
        message: expect.stringContaining('"template1"') as string,
      }),
    );
    expect((await statusOf(two)).findings.map(({ code }) => code)).toContain('slots-not-ready');
    await two.values(`COMMIT PREPARED 'x'`);
    cluster.acknowledged.push(-1);
  }
  await waitFor('the added database accepts writes', () => two.values('CREATE TABLE late ()', TEMPLATE));
  await cluster.expectIntact();
  expect(await two.values(OWN_FUNCTIONS)).toEqual(await two.values(OWN_FUNCTIONS, TEMPLATE));
  await cluster.expectRows('SELECT count(*)::int FROM multimaster.sequence', [0]);
}

async function upgradeOneByOne(cluster: Installation): Promise<void> {
  const { all } = cluster;
  for (const machine of all) {
    const others = all.filter((other) => other !== machine);
    await cluster.underWrites(others, async () => {
      await machine.stopProxy();
      // The upgraded node gets this change through catch-up, and the third node replays it at once.
      await cluster.changeSchema(others[1]);
      machine.main = undefined;
      await startAll([machine]);
      await cluster.changeSchema(machine);
    });
    // Only the current program sends and compares the declaration. The final verification must find it on all nodes.
    await run(machine, `INSERT INTO documents VALUES ('<?xml version="1.0"?><a/>')`);
    if (machine === all[0]) expect(await machine.pgmm('verify')).toContain('the same on node 1, node 2, node 3');
    // A link is encrypted as soon as both ends run the current program.
    const links = others.map((other) => ({ id: all.indexOf(other) + 1, encrypted: other.main === undefined }));
    await expect.poll(async () => (await statusOf(machine)).links).toMatchObject(links);
  }
}

/** The release expects C code in setval_here() and pg_notify_here(), and does not share privileges with them. */
async function goesBack(main: string): Promise<void> {
  const cluster = await Installation.start(main);
  const { all } = cluster;
  const [one, two] = all;
  await run(
    one,
    'CREATE SEQUENCE ticket; CREATE ROLE plain; GRANT ALL ON ticket TO plain',
    `CREATE VIEW back AS SELECT setval_here('ticket', 100)`,
    'REVOKE EXECUTE ON FUNCTION setval_here(regclass, bigint), pg_notify FROM PUBLIC',
  );
  for (const program of [undefined, main, undefined]) {
    await one.stopProxy();
    one.main = program;
    await startAll([one]);
    await cluster.underWrites(all, () => cluster.changeSchema(one));
    await run(one, `SELECT setval('ticket', 100000)`, `SELECT nextval('ticket')`, 'TABLE back');
    expect(await one.values(`SELECT nextval('ticket')::int`)).toEqual([101]);

    const heard: unknown[] = [];
    const client = await one.connect();
    await client.on('notification', ({ payload }) => heard.push(payload)).query('LISTEN news');
    await run(two, `NOTIFY news, 'two'`);
    await run(one, `NOTIFY news, 'one'`);
    await expect.poll(() => heard.toSorted()).toEqual(['one', 'two']);
    await client.query('SET ROLE plain');
    for (const call of [`setval('ticket', 1)`, `setval_here('ticket', 1)`, `pg_notify_here('news', '')`])
      await expect(client.query(`SELECT ${call}`), call).rejects.toMatchObject({ code: '42501' });
    await client.end();
  }
  expect(await one.pgmm('verify')).toContain('the same on node 1, node 2, node 3');
}

async function upgradeTogether(cluster: Installation): Promise<void> {
  await cluster.replacePrograms();
  await startAll(cluster.all);
}

async function upgradesAndRestores(main: string, upgrade: (cluster: Installation) => Promise<void>): Promise<void> {
  const cluster = await Installation.start(main);
  const { all, archive, acknowledged } = cluster;
  const backup = join(all[0].dir, 'backup');
  await cluster.underWrites(all, () => all[0].pgmm('backup', '--to', backup));
  await cluster.expectRows('SELECT count(*)::int FROM t', [acknowledged.length]);
  await all[0].pgmm('backup', '--point', 'released');
  const backedUp = acknowledged.length;

  await upgrade(cluster);
  await cluster.expectIntact();
  for (const machine of all)
    expect((await statusOf(machine)).links).toMatchObject([{ encrypted: true }, { encrypted: true }]);

  // The manual's first step. Without it, the archive grows when the first restore stops the archiving server.
  await all[0].pgmm('backup', '--point', 'now');
  await cluster.replacePrograms();
  for (const one of all) await one.pgmm('restore', '--from', backup, '--wal', archive, '--to-point', 'released');
  acknowledged.length = backedUp;
  await startAll(all);
  await cluster.expectIntact();
}

async function isRefused(main: string): Promise<void> {
  const cluster = await Installation.start(main);
  const [one, two, three] = cluster.all;
  const reason = 'node 1 runs a release before 0.10: upgrade all proxies to 0.10 first, or stop them all and upgrade';
  await cluster.underWrites([one, two], async () => {
    await three.stopProxy();
    three.main = undefined;
    await three.startProxy();
    await waitFor('node 3 refuses node 1', () => three.log.includes(`peer link: ${reason}`));
    await waitFor('node 1 learns why', () => one.log.includes(`refused by node 3: ${reason}`));
    await expect.poll(() => statusOf(three)).toMatchObject({ writable: false, links: [] });
    await expect.poll(async () => (await statusOf(three)).findings.map(({ code }) => code)).toContain('peer-refuses');
  });
  await upgradeTogether(cluster);
  await cluster.expectIntact();
}

/** Tests the current program with what a release has stored, and beside the last release's proxies. */
export function describeRelease(release: Release): void {
  describe(`release ${release.commit.slice(0, 7)}`, () => {
    let dir: string;
    let main: string;

    beforeAll(async () => {
      dir = makeTempDir('release');
      main = await buildCommit(release.commit, dir);
    });
    afterAll(() => removeTempDir(dir));

    it('leaves readable data, also with a prepared transaction and an added database', () => opensData(main, release));
    if (release === RELEASES.at(-1))
      it('is upgraded node by node under writes, and its backup is restored', () =>
        upgradesAndRestores(main, upgradeOneByOne));
    else if (release.lacks?.includes('backups') !== true)
      it('is upgraded after a stop of all proxies, and its backup is restored', () =>
        upgradesAndRestores(main, upgradeTogether));
    if (release === RELEASES.at(-1)) it('runs again on a node that has been upgraded', () => goesBack(main));
    if (release === RELEASES.at(-2)) it('is refused as a peer, with the way to upgrade it', () => isRefused(main));
  });
}
