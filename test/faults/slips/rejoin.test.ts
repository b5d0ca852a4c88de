import { rmSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { joinOptions, Machine, startAll } from '../../support/machine.ts';
import { installedBin } from '../../support/postgres.ts';

const DATABASES = `SELECT regexp_replace(datname, '_old_.*', '_old') FROM pg_database
  WHERE NOT datistemplate ORDER BY 1`;

const ROOM = {
  max_connections: '200',
  max_prepared_transactions: '200',
  max_wal_senders: '30',
  max_replication_slots: '30',
};

/** A logical copy needs pg_dump, which the PostgreSQL build from npm lacks. */
it.skipIf(installedBin === undefined)(
  'a machine that joins again after leaving puts aside the databases that the cluster has dropped or renamed',
  async () => {
    const all = await Promise.all([1, 2].map(() => Machine.create()));
    const [one, two] = all;
    onTestFinished(async () => {
      await Promise.all(all.map((machine) => machine.remove()));
    });
    await Promise.all(all.map((machine) => machine.install(installedBin, ROOM)));
    await one.values('CREATE DATABASE app', { direct: true });
    await one.pgmm('init', ...one.options);
    await startAll([one]);
    const app = { database: 'app' };
    for (const name of ['dropped', 'renamed']) await one.values(`CREATE DATABASE ${name}`, app);
    await one.values('CREATE TABLE t AS SELECT 7 AS n', { database: 'dropped' });
    await two.values('CREATE DATABASE local', { direct: true });
    await two.pgmm('join', ...joinOptions(one), ...two.options);
    await startAll([two]);

    await two.stopProxy();
    await one.pgmm('nodes', 'remove', '2');
    await two.pgmm('leave', '--removed');
    for (const path of [two.config, two.dataDir]) rmSync(path, { recursive: true });
    await one.ready();
    await one.values('DROP DATABASE dropped', app);
    await one.values('ALTER DATABASE renamed RENAME TO other', app);
    await two.pgmm('join', '--node', '3', ...joinOptions(one), ...two.options);
    await startAll([two]);

    const direct = { direct: true };
    expect(await two.values(DATABASES, direct)).toEqual(['app', 'dropped_pgmm_old', 'local', 'other', 'postgres']);
    const [old] = await two.values(`SELECT datname FROM pg_database WHERE datname ~ '^dropped'`, direct);
    await two.values(`ALTER DATABASE "${String(old)}" ALLOW_CONNECTIONS true`, direct);
    expect(await two.values('TABLE t', { ...direct, database: String(old) })).toEqual([7]);
    await two.values('CREATE DATABASE dropped', app);
  },
);
