import { rmSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { joinOptions, Machine, startAll } from '../../support/machine.ts';
import { installedBin } from '../../support/postgres.ts';

const DATABASES = `SELECT regexp_replace(datname, '_old_.*', '_old') FROM pg_database
  WHERE NOT datistemplate ORDER BY 1`;

/** Runs `pgmm init` or `pgmm join`, whose settings leave room for further databases. */
async function setUp(machine: Machine, ...words: string[]): Promise<void> {
  await machine.pgmm(...words, '--alter-system', ...machine.options);
  await machine.stopPostgres();
  await machine.startPostgres();
}

/** A logical copy needs pg_dump, which the PostgreSQL build from npm lacks. */
it.skipIf(installedBin === undefined)(
  'a machine that joins again after leaving puts aside the databases that the cluster has dropped or renamed',
  async () => {
    const all = await Promise.all([1, 2].map(() => Machine.create()));
    const [one, two] = all;
    onTestFinished(async () => {
      await Promise.all(all.map((machine) => machine.remove()));
    });
    await Promise.all(all.map((machine) => machine.install(installedBin)));
    await one.values('CREATE DATABASE app', { direct: true });
    await setUp(one, 'init');
    await startAll([one]);
    const app = { database: 'app' };
    for (const name of ['dropped', 'renamed']) await one.values(`CREATE DATABASE ${name}`, app);
    await one.values('CREATE TABLE t AS SELECT 7 AS n', { database: 'dropped' });
    await two.values('CREATE DATABASE local', { direct: true });
    await setUp(two, 'join', ...joinOptions(one));
    await startAll([two]);

    await two.stopProxy();
    await one.pgmm('nodes', 'remove', '2');
    await two.pgmm('leave', '--removed');
    for (const path of [two.config, two.dataDir]) rmSync(path, { recursive: true });
    await one.ready();
    await one.values('DROP DATABASE dropped', app);
    await one.values('ALTER DATABASE renamed RENAME TO other', app);
    await setUp(two, 'join', '--node', '3', ...joinOptions(one));
    await startAll([two]);

    const direct = { direct: true };
    expect(await two.values(DATABASES, direct)).toEqual(['app', 'dropped_pgmm_old', 'local', 'other', 'postgres']);
    const [old] = await two.values(`SELECT datname FROM pg_database WHERE datname ~ '^dropped'`, direct);
    await two.values(`ALTER DATABASE "${String(old)}" ALLOW_CONNECTIONS true`, direct);
    expect(await two.values('TABLE t', { ...direct, database: String(old) })).toEqual([7]);
    await two.values('CREATE DATABASE dropped', app);
  },
);
