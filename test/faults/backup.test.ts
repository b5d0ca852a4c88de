import { readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Inserters } from '../support/inserters.ts';
import { Machine, startAll } from '../support/machine.ts';
import { waitFor } from '../support/wait-for.ts';

const DIRECT = { direct: true };
const TYPE_OIDS = `SELECT unnest('{hstore,_hstore,mood,_mood}'::regtype[])::oid`;

describe('a cluster that was backed up under load, and then lost a table', () => {
  let all: Machine[];
  let backup: string;
  let archive: string;
  let load: Inserters;
  /** The IDs that were acknowledged before the table was dropped. `later` has the IDs that were written afterwards. */
  let earlier: number[];
  let later: unknown[];
  let dropped: number;
  let point: number;
  let typeOids: unknown[];

  const restore = (machine: Machine, ...words: string[]): Promise<string> =>
    machine.pgmm('restore', '--from', backup, '--wal', archive, ...words);

  beforeAll(async () => {
    all = await Promise.all([1, 2, 3].map(() => Machine.create()));
    const [one, two] = all;
    [backup, archive] = [join(one.dir, 'backup'), one.directory('archive')];
    const archiving = {
      archive_mode: 'on',
      archive_command: `cp %p ${archive}/new && mv ${archive}/new ${archive}/%f`,
    };
    await Promise.all(all.map((machine) => machine.install(undefined, machine === one ? archiving : {})));
    for (const machine of all) machine.configure(all, { reclone: machine.control });
    await startAll(all);
    await one.values('CREATE TABLE t (id serial PRIMARY KEY)');
    await one.values('CREATE TABLE precious (n int PRIMARY KEY)');
    await two.values('CREATE EXTENSION hstore');
    // Several clients on the node of the backup, so that its WAL has groups.
    load = new Inserters([...all, one, one, one]);
    await load.advance();
    await one.pgmm('backup', '--to', backup);
    await two.values('CREATE DATABASE second');
    await two.values('CREATE TYPE mood AS ENUM ()');
    typeOids = await one.values(TYPE_OIDS);
    point = Number(/is entry (\d+)/.exec(await one.pgmm('backup', '--point', 'calm'))?.[1]);
    await two.values('INSERT INTO precious VALUES (7)');
    earlier = [...load.ids];
    // The DROP runs in an unprepared transaction, so the WAL of the backup's node has a plain COMMIT for it, and a
    // logical message from a subtransaction.
    const holder = await one.connect();
    await holder.query('BEGIN; SAVEPOINT s; DO $$ BEGIN CREATE TEMP TABLE s (); END $$; DROP TABLE precious; COMMIT');
    await holder.end();
    later = await two.values('INSERT INTO t DEFAULT VALUES RETURNING id');
    await load.advance();
    await load.stop();
    await one.pgmm('backup', '--point', 'too-late');
  });
  afterAll(() => Promise.all(all.map((machine) => machine.remove())));

  it('finds entries by statement, restore point and time', async () => {
    const listed = await restore(all[0], '--list');
    expect(listed).toMatch(/Z {2}CREATE DATABASE second$/m);
    const [, index, time] = /(\d+) +(\S+) +DROP TABLE precious/.exec(listed) ?? [];
    dropped = Number(index);
    expect(await restore(all[0], '--to-point', 'calm', '--dry-run')).toContain(`to entry ${point},`);
    const byTime = await restore(all[0], '--to-time', new Date(Date.parse(time) - 1).toISOString(), '--dry-run');
    expect(Number(/to entry (\d+)/.exec(byTime)?.[1])).toSatisfy((entry: number) => entry >= point && entry < dropped);
    expect(await restore(all[0], '--to-index', index, '--dry-run')).toContain(`entry ${index} is dated ${time}`);
  });

  it('refuses a restore that would lose data, before it changes anything', async () => {
    const [one, two] = all;
    await expect(one.pgmm('backup', '--to', archive)).rejects.toThrow('is not empty');
    await expect(two.pgmm('backup', '--point', 'p')).rejects.toThrow('archive_mode is off on node 2');
    await one.values('INSERT INTO t DEFAULT VALUES');
    await expect(restore(one)).rejects.toThrow('use --force to discard the newer commits');
    await expect(restore(one, '--force')).rejects.toThrow('is in use by process');
    await Promise.all(all.map((machine) => machine.stopProxy()));
    await expect(restore(one, '--data-directory', two.postgresData)).rejects.toThrow('has its data in');

    const segments = readdirSync(archive).filter((name) => name.length === 24);
    const hole = join(archive, segments.sort().at(-2)!);
    renameSync(hole, `${hole}.away`);
    await expect(restore(one)).rejects.toThrow(`is missing in ${archive}`);
    renameSync(`${hole}.away`, hole);

    const file = join(backup, 'data/global/pg_filenode.map');
    const whole = readFileSync(file);
    writeFileSync(file, Buffer.alloc(whole.length));
    await expect(restore(one, '--force')).rejects.toThrow('global/pg_filenode.map is damaged');
    writeFileSync(file, whole);
    expect(await one.values('SELECT id FROM t', DIRECT)).toContain(later[0]);
  });

  it('is restored to just before the loss, equal and writable on all nodes', async () => {
    const [one, two, three] = all;
    const target = ['--to-index', String(dropped - 1)];
    await Promise.all([one, two].map((machine) => restore(machine, ...target)));
    expect(await restore(one, ...target)).toContain('is already restored');

    await Promise.all([one.startProxy(), three.startProxy()]);
    await waitFor('the node that was forgotten is refused', () => three.log.includes('this is cluster \\"test-r'));
    await three.stopProxy();

    await expect(restore(three, ...target, '--start', 'echo no start >&2; false')).rejects.toThrow('no start');
    await expect(three.pgmm('run')).rejects.toThrow('has not finished');
    await restore(three, ...target);

    for (const machine of all) expect(await machine.values('TABLE pg_prepared_xacts', DIRECT)).toEqual([]);
    await startAll([two, three]);
    await one.ready();
    expect(await three.values('TABLE precious')).toEqual([7]);
    for (const machine of all) expect(await machine.values(TYPE_OIDS)).toEqual(typeOids);
    const kept = await three.values('SELECT id FROM t');
    expect(kept).toEqual(expect.arrayContaining(earlier));
    expect(kept).not.toContain(later[0]);

    const next = await Promise.all(all.map((machine) => machine.values("SELECT nextval('t_id_seq')::int")));
    const again = new Inserters(all);
    await again.advance();
    await again.stop();
    // As on a single server, IDs from after the recovery target may be used again. The nodes had moved to later
    // sequence blocks by then.
    expect(Math.min(...next.flat().map(Number))).toBeGreaterThan(Math.max(...kept.map(Number)));
    const handedOut = [...kept, ...next.flat(), ...again.ids];
    expect(handedOut.filter((id, n) => handedOut.indexOf(id) < n)).toEqual([]);
    await two.values('CREATE TABLE u (n int)', { database: 'second' });
    expect(await one.pgmm('verify')).toMatch(/database second: [^]*the same on node 1, node 2, node 3/);
    expect(readFileSync(one.config, 'utf8')).toContain("# The operator's own words.");
  });
});
