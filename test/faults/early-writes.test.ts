import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { readBypasses } from '../../src/cluster/bypass-record.ts';
import { Machine, startAll } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';

const DIRECT = { direct: true };

describe.skipIf(installedBin === undefined)('a manual copy from before a direct write on the only node', () => {
  let one: Machine, two: Machine, three: Machine;

  beforeAll(async () => {
    [one, two, three] = await Promise.all([1, 2, 3].map(() => Machine.create()));
    await Promise.all([one, two, three].map((machine) => machine.install(installedBin)));
    await one.values('CREATE TABLE t (id int PRIMARY KEY)', DIRECT);
    await one.pgmm('init', ...one.options);
    await startAll([one]);
    await one.values('INSERT INTO t VALUES (1)');
    await one.stopProxy();
    await one.stopPostgres();
    const copy = join(three.dir, 'copy');
    execFileSync('cp', ['-a', one.postgresData, copy]);
    execFileSync('cp', [join(three.postgresData, 'postgresql.conf'), copy]);
    await one.startPostgres();
    await startAll([one]);
    await one.values('INSERT INTO t VALUES (2)', DIRECT);
    const [, token] = /--token (\S+)/.exec(await one.pgmm('token', '--join'))!;
    const member = ['--member', one.admin, '--token', token];
    await two.pgmm('join', ...member, ...two.options);
    await startAll([two]);
    await three.pgmm('join', ...member, ...three.options);
    await three.stopPostgres();
    execFileSync('rm', ['-r', three.postgresData, join(three.dataDir, 'reclone-request')]);
    execFileSync('cp', ['-a', copy, three.postgresData]);
    await three.startPostgres();
    await three.pgmm('adopt', '--lost-log');
  });
  afterAll(() => Promise.all([one, two, three].map((machine) => machine.remove())));

  it('needs no new registration after adopt', async () => {
    expect(await three.pgmm('replace')).not.toContain('nodes add');
  });

  it('raises the alarm when it becomes the third member', async () => {
    expect(readBypasses(one.dataDir).count).toBe(0);
    await startAll([three]);
    expect(await three.values('TABLE t')).toEqual([1]);
    await waitFor('the write is reported', () => readBypasses(one.dataDir).count > 0);
  });

  it('has no alarm after a repair, even after a crash', async () => {
    const repair = (database: string, ...words: string[]): Promise<string> =>
      one.pgmm('repair', '--from', '1', '--database', database, ...words);
    const output = await repair('postgres', '--table', 'public.t');
    expect(await three.values('TABLE t ORDER BY 1')).toEqual([1, 2]);
    for (const [, database] of output.matchAll(/until database (\S+)/g)) await repair(database, '--all-tables');
    await one.stopProxy('SIGKILL');
    await startAll([one]);
    for (const [at, machine] of [one, two, three].entries()) {
      await machine.values(`INSERT INTO t VALUES (${at + 3})`);
      expect(readBypasses(machine.dataDir)).toMatchObject({ count: 0, unseen: [] });
    }
  });

  it('raises an alarm when it is adopted again, because it lacks the repair', async () => {
    await three.stopProxy();
    await three.stopPostgres();
    execFileSync('rm', ['-r', three.postgresData]);
    execFileSync('mv', [join(three.dir, 'copy'), three.postgresData]);
    await three.startPostgres();
    await three.pgmm('adopt');
    expect(readBypasses(three.dataDir).unseen).toHaveLength(1);
  });
});
