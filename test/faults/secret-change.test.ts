import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { joinToken } from '../../src/features/join/welcome.ts';
import { fetchWelcome } from '../../src/cli/join/members.ts';
import { Inserters } from '../support/inserters.ts';
import { Machine, SECRET, startAll } from '../support/machine.ts';

const DIRECT = { direct: true };
const secret = (number: number): string => `the secret with number ${number}`;

function edit({ config }: Machine, number: number): void {
  writeFileSync(config, readFileSync(config, 'utf8').replace(/the secret [\w ]+/, secret(number)));
}

function reload(machine: Machine, number: number): Promise<string> {
  edit(machine, number);
  return machine.pgmm('reload');
}

describe("a change of the cluster's secret", () => {
  let all: Machine[];
  let backup: string;
  let archive: string;
  let tables = 0;

  /** Sends each kind of signed message: schema statements, also nested, sequence values, and an unprepared commit. */
  async function writeSigned(machines: readonly Machine[]): Promise<void> {
    for (const machine of machines) {
      const name = `s${++tables}`;
      await machine.values(`CREATE TABLE ${name} (id serial PRIMARY KEY)`);
      await machine.values(`SELECT setval('${name}_id_seq', 1000000)`);
      await machine.values(`DO $$ BEGIN CREATE TEMP TABLE x (); ALTER TABLE ${name} ADD n int; END $$`);
    }
  }

  async function expectEqual(): Promise<void> {
    for (const machine of all) await machine.ready();
    await writeSigned([all[2]]);
    const sql = `SELECT id::text FROM t UNION ALL
      SELECT relname || relnatts FROM pg_class WHERE relnamespace = 'public'::regnamespace ORDER BY 1`;
    const [first, ...others] = await Promise.all(all.map((machine) => machine.values(sql, DIRECT)));
    for (const other of others) expect(other).toEqual(first);
    for (const { log } of all) expect(log).not.toMatch(/the secret (of|with)|bypass/);
  }

  beforeAll(async () => {
    all = await Promise.all([1, 2, 3].map(() => Machine.create()));
    const [one] = all;
    [backup, archive] = [join(one.dir, 'backup'), one.directory('archive')];
    const archiving = { archive_mode: 'on', archive_command: `cp %p ${archive}/n && mv ${archive}/n ${archive}/%f` };
    await Promise.all(all.map((machine) => machine.install(undefined, machine === one ? archiving : {})));
    for (const machine of all) machine.configure(all, { session: { workers: machine === one ? 1 : 0 } });
    await startAll(all);
    await one.values('CREATE TABLE t (id serial PRIMARY KEY)');
    await one.pgmm('backup', '--to', backup);
  });
  afterAll(() => Promise.all(all.map((machine) => machine.remove())));

  it('breaks no link and no transaction, and finishes with the last reload', async () => {
    const [one, two, three] = all;
    const [open, prepared] = [await one.connect(), await two.connect()];
    await prepared.query(`BEGIN; CREATE TABLE was_prepared (); PREPARE TRANSACTION 'p'`);
    const load = new Inserters(all);
    expect(await reload(one, 1)).toContain('Next: on nodes 2, 3, set the same cluster.secret');
    await expect(one.pgmm('secret', '--finish')).rejects.toThrow('this node would be cut off');
    expect(await one.pgmm('status')).toContain('A change of the secret is unfinished');
    await writeSigned(all);
    expect(await reload(two, 99)).toContain('the new cluster.secret differs on node 1');
    expect(await reload(two, 1)).toContain('Next: on node 3,');
    await expect(two.pgmm('secret', '--finish')).rejects.toThrow('node 3 would be cut off');
    await open.query('BEGIN; CREATE TABLE was_open (id serial)');
    expect(await reload(three, 1)).toContain('Nothing is left to do');
    await open.query('INSERT INTO was_open DEFAULT VALUES; COMMIT');
    await prepared.query(`COMMIT PREPARED 'p'`);
    await Promise.all([open.end(), prepared.end()]);
    await writeSigned(all);
    await load.advance();
    await load.stop();
    await two.values('CREATE INDEX CONCURRENTLY ON s1 (n)');
    await expectEqual();
    for (const { log } of all) expect(log).not.toContain('peer link down');
  });

  it('invalidates the join tokens of the old secret', async () => {
    await expect(fetchWelcome(all[0].admin, joinToken(SECRET))).rejects.toThrow('refuses the token');
    expect(await fetchWelcome(all[0].admin, joinToken(secret(1)))).toMatchObject({ secret: secret(1) });
  });

  it('happens twice while a node is absent, which catches up once it has the latest secret', async () => {
    const [one, two, three] = all;
    await three.stopProxy();
    const load = new Inserters([one, two]);
    for (const number of [2, 3]) {
      await writeSigned([one, two]);
      await reload(one, number);
      expect(await reload(two, number)).toContain('secret --finish');
      expect(await two.pgmm('secret', '--finish')).toContain('To return, node 3 must have');
      await load.advance();
    }
    await three.startProxy();
    await expect.poll(() => three.log, { timeout: 30_000 }).toContain("does not know this cluster's secret");
    await reload(three, 3);
    await three.ready();
    await load.stop();
    await expectEqual();
  });

  it('leaves no node stuck after restarts, even a node that has no record of former secrets', async () => {
    const [one, two, three] = all;
    await three.stopProxy();
    rmSync(join(three.dataDir, 'secrets.json'));
    await writeSigned([one, two]);
    for (const machine of all) {
      await machine.stopProxy('SIGKILL');
      edit(machine, 4);
    }
    await startAll(all);
    await expectEqual();
  });

  it('hides no statement in an earlier backup', async () => {
    const [one] = all;
    const list = (): Promise<string> => one.pgmm('restore', '--from', backup, '--wal', archive, '--list');
    await one.pgmm('backup', '--point', 'now');
    expect((await list()).match(/Z {2}CREATE TABLE s\d/g)).toHaveLength(tables);
    rmSync(join(one.dataDir, 'secrets.json'));
    expect((await list()).match(/\(unverified\) CREATE TABLE s\d/g)).toHaveLength(tables - 1);
  });
});
