import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { Notifications } from '../../../src/replication/notifications.ts';
import type { Gid } from '../../../src/runtime/ids.ts';
import { createLogger } from '../../../src/runtime/log.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';

let server: TestPostgres;

beforeAll(async () => {
  server = await startPostgres();
  await (await server.connect()).query('ALTER FUNCTION pg_notify RENAME TO pg_notify_internal');
});
afterAll(() => server.stop());

async function connect(): Promise<ServerConnection> {
  const options = { host: server.host, port: server.port, user: 'postgres', database: 'postgres' };
  const connection = await ServerConnection.connect({ ...options, applicationName: 'notifier' });
  onTestFinished(() => connection.end());
  return connection;
}

/** Returns a notifier to which a group with one transaction for each payload is due. */
function notifierOf(...payloads: string[]): Notifications {
  const notifications = new Notifications(createLogger('silent'));
  const transactions = payloads.map((payload) => new Set([`c\0${payload}`]));
  notifications.addReplayed('group' as Gid, transactions);
  notifications.committed('group' as Gid);
  return notifications;
}

async function receivedDuring(work: () => Promise<void>): Promise<(string | undefined)[]> {
  const received: (string | undefined)[] = [];
  const listener = await server.connect();
  listener.on('notification', ({ payload }) => received.push(payload));
  await listener.query('LISTEN c');
  await work();
  await listener.query(`NOTIFY c, 'end'`);
  await waitFor('the last notification', () => received.includes('end'));
  return received.slice(0, -1);
}

it.each([
  ['the notifications', 1],
  ['their reply', 2],
  ['the commit', 3],
  ['its reply', 4],
])('transactions that share a delivery arrive once if the connection loses %s', async (_what, lostMessage) => {
  const notifications = notifierOf('a', 'b');
  const connection = await connect();
  let messages = 0;
  const transmit = async (): Promise<void> => {
    if (++messages === lostMessage) await connection.query('SELECT pg_terminate_backend(pg_backend_pid())');
  };
  const unreliable = {
    get closed() {
      return connection.closed;
    },
    query: async (sql: string) => {
      await transmit();
      const rows = await connection.query(sql);
      await transmit();
      return rows;
    },
  };
  const received = await receivedDuring(async () => {
    await expect(notifications.deliver(Promise.resolve(unreliable))).rejects.toThrow('terminating connection');
    await notifications.deliver(connect());
  });
  expect(received).toEqual(['a', 'b']);
});

it('a notification that PostgreSQL refuses does not discard those of other transactions', async () => {
  const notifications = notifierOf('a', 'x'.repeat(8000), 'b');
  expect(await receivedDuring(() => notifications.deliver(connect()))).toEqual(['a', 'b']);
});
