import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { LoopDisk } from '../support/loop-disk.ts';
import { Machine } from '../support/machine.ts';
import { has } from '../support/programs.ts';
import { waitFor } from '../support/wait-for.ts';

/** A deliberate fault: the proxy does not flush its decision log. */
const WITHOUT_FLUSH = `--import=data:text/javascript,import fs from 'node:fs'; import module from 'node:module';
  fs.fdatasync = (_, done) => setImmediate(done); fs.fdatasyncSync = () => {}; module.syncBuiltinESMExports();`;

const INSERT = 'INSERT INTO t (name) VALUES';
const WRITES = [
  (name: string) => `${INSERT} ('${name}')`,
  (name: string) => `BEGIN; SET LOCAL synchronous_commit = local; ${INSERT} ('${name}'); COMMIT`,
  (name: string) => `BEGIN; CREATE TEMP TABLE x () ON COMMIT DROP; ${INSERT} ('${name}'); COMMIT`,
];

describe.runIf(has('loop devices (root)'))('a power cut of all nodes', () => {
  const all: Machine[] = [];
  const disks: LoopDisk[] = [];
  const acknowledged: string[] = [];
  let sent = 0;

  /** Starts the proxies. Rejects if one finds that it has lost state. */
  async function start(...options: string[]): Promise<void> {
    for (const one of all) one.spawnProxy(...options);
    const refusal = () => all.map(({ log }) => /.*(?:log-lost|went-back|damaged).*/.exec(log)?.[0]).find(Boolean);
    for (const { admin } of all)
      await waitFor('the node starts', async () => refusal() ?? (await fetch(`${admin}/readyz`)).ok, {
        describe: () => all.map(({ log }) => log.slice(-1500)),
      });
    if (refusal() !== undefined) throw new Error(refusal());
  }

  /** Writes until the connection is lost, and returns the error. */
  async function write(machine: Machine, sql: (name: string) => string): Promise<unknown> {
    const client = (await machine.connect()).on('error', () => undefined);
    for (;;) {
      const name = String(sent++);
      const error = await client.query(sql(name)).then(
        () => void acknowledged.push(name),
        (failure: unknown) => failure as { code?: string },
      );
      if (error?.code === '40001') await client.query('ROLLBACK');
      else if (error !== undefined) return error;
    }
  }

  /** Cuts the power under writes, and expects every acknowledged commit on every node afterwards. */
  async function surviveCut(): Promise<void> {
    const goal = acknowledged.length + 150;
    const writers = all.flatMap((one, at) => [write(one, WRITES[0]), write(one, WRITES[at])]);
    await waitFor('commits are acknowledged', () => acknowledged.length >= goal);
    await Promise.all(all.map((one) => one.crash()));
    expect((await Promise.all(writers)).filter((error) => /duplicate key/.test(String(error)))).toEqual([]);
    await Promise.all(disks.map((disk) => disk.losePower()));
    await Promise.all(all.map((one) => one.startPostgres()));
    await start();
    for (const one of all) {
      await one.values(WRITES[0](String(sent++)));
      const kept = new Set(await one.values('SELECT name FROM t'));
      expect(
        acknowledged.filter((name) => !kept.has(name)),
        'lost commits',
      ).toEqual([]);
    }
  }

  beforeAll(async () => {
    while (all.length < 3) all.push(await Machine.create());
    for (const one of all) {
      // With a shared file system, one program's flush would commit the journal for the other.
      for (const name of ['data1', 'pgmm']) disks.push(await LoopDisk.mountAt(one.directory(name)));
      await one.install(undefined, { fsync: 'on', full_page_writes: 'on', wal_writer_delay: '10s' });
      one.configure(all);
    }
    for (const disk of disks) await disk.flush();
    await start();
    await all[0].values('CREATE TABLE t (id serial PRIMARY KEY, name text UNIQUE)');
  });
  afterAll(async () => {
    for (const one of all) await Promise.all([one.stopProxy('SIGKILL'), one.stopPostgres()]);
    for (const disk of disks) await disk.remove();
    for (const one of all) await one.remove();
  });

  it('loses no acknowledged commit', async () => {
    for (let cuts = 0; cuts < 3; cuts++) await surviveCut();
    expect(await all[0].pgmm('verify')).toContain('the same on node 1, node 2, node 3');
  });

  it('is not survived without the flush of the decision log', async () => {
    await Promise.all(all.map((one) => one.stopProxy()));
    await start(WITHOUT_FLUSH);
    await expect(surviveCut()).rejects.toThrow(/log-lost|damaged|lost commits/);
  });
});
