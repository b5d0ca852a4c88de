import { execFileSync } from 'node:child_process';
import { writeFileSync, chownSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { subtransactionsOf } from '../../src/replication/decode/subtransactions.ts';
import { startPostgres, type TestPostgres } from '../support/postgres.ts';
import { DEBIAN_BIN, has } from '../support/programs.ts';

const XIDS_PER_SEGMENT = 2 ** 20;

/** Makes a server continue at this transaction ID. */
async function continueAt(server: TestPostgres, xid: number): Promise<void> {
  const client = await server.connect();
  const [{ data_directory: data }] = (await client.query<{ data_directory: string }>('SHOW data_directory')).rows;
  await client.query('VACUUM FREEZE');
  await client.end();
  await server.server.stop();
  const { uid, gid } = statSync(data);
  const options = ['-e', '3', '-x', String(xid), '-u', String(xid), data];
  execFileSync(join(DEBIAN_BIN, 'pg_resetwal'), options, { uid, gid, cwd: data });
  const number = Math.floor(xid / XIDS_PER_SEGMENT);
  const segment = join(data, 'pg_xact', number.toString(16).toUpperCase().padStart(4, '0'));
  writeFileSync(segment, Buffer.alloc(XIDS_PER_SEGMENT / 4));
  chownSync(segment, uid, gid);
  await server.start();
}

it.runIf(has('postgresql-15')).each([31, 32])(
  'finds the aborted subtransactions on both sides of 2^%i',
  async (bits) => {
    const server = await startPostgres({
      bin: DEBIAN_BIN,
      settings: { autovacuum: 'off', track_commit_timestamp: 'off' },
    });
    onTestFinished(() => server.stop());
    await continueAt(server, 2 ** bits - 100);
    const [writer, observer] = await Promise.all([server.connect(), server.connect()]);
    await writer.query('BEGIN; CREATE TABLE t ()');
    const xids: number[] = [];
    // More than 64 subtransactions stay, which overflows the backend's cache of them.
    for (let i = 0; i < 200; i++) {
      await writer.query('SAVEPOINT s');
      const { rows } = await writer.query<{ xmin: string }>('INSERT INTO t DEFAULT VALUES RETURNING xmin');
      xids.push(Number(rows[0].xmin));
      await writer.query(i % 2 === 0 ? 'ROLLBACK TO s; RELEASE s' : 'RELEASE s');
    }
    expect(xids).toContain(2 ** bits - 1);
    const subtransactions = subtransactionsOf({ ask: (sql, values) => observer.query(sql, values) });
    for (const step of ['SELECT', `PREPARE TRANSACTION 'p'`, `COMMIT PREPARED 'p'`]) {
      await writer.query(step);
      expect(await subtransactions.abortedAmong(xids)).toEqual(new Set(xids.filter((_, i) => i % 2 === 0)));
    }
  },
);
