import { expect, it, onTestFinished } from 'vitest';
import { subtransactionsOf } from '../../../src/replication/decode/subtransactions.ts';
import { age } from '../../support/lived-in/age.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';

/** Makes a server continue at this transaction ID, in its second epoch. */
async function continueAt(server: TestPostgres, xid: number): Promise<void> {
  const client = await server.connect();
  const [{ data_directory: data }] = (await client.query<{ data_directory: string }>('SHOW data_directory')).rows;
  await client.end();
  await server.server.stop();
  await age(DEBIAN_BIN, data, { xid: 2 ** 32 + xid });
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
    // More than 64 subtransactions are not rolled back, which overflows the backend's subtransaction cache.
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
