import pino from 'pino';
import { expect, onTestFinished, test } from 'vitest';
import { ServerConnection } from '../../../src/postgres/connection.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { SlotCreator, type SlotWaits } from '../../../src/replication/slots/slots.ts';
import { startPostgres } from '../../support/postgres.ts';

test("a new slot distinguishes the proxy's own transactions from others that it waits for", async () => {
  const server = await startPostgres({ settings: { wal_level: 'logical' } });
  onTestFinished(() => server.stop());
  const { host, port } = server;
  const options = { host, port, user: 'postgres', database: 'postgres', applicationName: 'pgmm watch' };
  const watch = new ControlClient(options);
  await watch.connect();
  const maker = new SlotCreator(() => ServerConnection.connect(options), watch, pino({ level: 'silent' }));

  for (const name of ['pgmm control', 'psql']) {
    const writer = await server.connect();
    await writer.query(`SET application_name = '${name}'; BEGIN; SELECT pg_current_xact_id()`);
    const [{ pid }] = (await writer.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows;
    let found: SlotWaits | undefined;
    const created = maker.replace('slot', false, (waits) => (found = waits));
    await expect
      .poll(() => found)
      .toEqual({ pids: [pid], own: name === 'psql' ? [] : [pid], elsewhere: [], prepared: [] });
    await writer.end();
    await created;
  }
  await watch.end();
});
