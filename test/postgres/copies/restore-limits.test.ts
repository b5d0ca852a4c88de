import { execSync } from 'node:child_process';
import { appendFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Machine, startAll } from '../../support/machine.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';

const LIMITS = `SELECT current_setting(name)::int
  FROM unnest('{max_connections, max_wal_senders, max_locks_per_transaction}'::text[]) name`;

it.each(BOTH_VERSIONS)('restore raises lower limits and keeps higher ones on $name', async ({ postgresBin: bin }) => {
  const machine = await Machine.create();
  onTestFinished(() => machine.remove());
  const [backup, archive] = [join(machine.dir, 'backup'), machine.directory('archive')];
  const restart = async (): Promise<void> => {
    await machine.stopProxy();
    execSync(machine.control.stop);
    await machine.startPostgres();
    await startAll([machine]);
  };
  await machine.install(bin, { archive_mode: 'on', archive_command: `cp %p ${archive}/%f`, max_wal_senders: '30' });
  machine.configure([machine]);
  await startAll([machine]);
  await machine.pgmm('backup', '--to', backup);
  // Only the backup has the highest max_wal_senders, and only the WAL has the highest max_locks_per_transaction.
  const changed = 'max_wal_senders = 20\nmax_locks_per_transaction = 70\n';
  appendFileSync(join(machine.postgresData, 'postgresql.conf'), changed);
  await restart();
  await machine.values('CREATE TABLE t AS SELECT 7 AS n');
  await machine.pgmm('backup', '--point', 'end');
  await machine.stopProxy();

  await machine.install(bin, { max_wal_senders: '10' });
  await machine.values('ALTER SYSTEM SET max_connections = 450', { direct: true });
  machine.configure([machine], { reclone: machine.control });
  const output = await machine.pgmm('restore', '--from', backup, '--wal', archive, '--to-point', 'end');
  expect(output).toContain("raised max_wal_senders from 10 to the backup's 30");
  await startAll([machine]);
  expect(await machine.values(LIMITS)).toEqual([450, 30, 70]);
  expect(await machine.values('TABLE t')).toEqual([7]);
});
