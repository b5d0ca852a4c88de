import { Socket } from 'node:net';
import { beforeAll, expect, it } from 'vitest';
import { openClient } from '../support/clients.ts';
import { useDatabase } from '../support/fixture.ts';
import { sessionOn } from '../support/other-sessions.ts';

const c = useDatabase({ asSuperuser: true });

beforeAll(async () => {
  await c.run('CREATE ROLE located LOGIN; CREATE ROLE curious LOGIN');
});

const VIEWS = ['pg_stat_activity', 'multimaster.activity'];

it.each(VIEWS.flatMap((view) => [1, 2].map((node) => [view, node] as const)))(
  "%s on node %i shows the address of node 1's client to those who may see it",
  async (view, node) => {
    const socket = new Socket();
    const { hostname: host, port } = new URL(c.cluster.node(1).uri);
    const { database } = c.cluster;
    const client = await openClient({ host, port: Number(port), database, user: 'located', stream: () => socket });
    const [{ pid }] = (await client.query<{ pid: number }>('SELECT pg_backend_pid() AS pid')).rows;
    const seenBy = async (user: string) =>
      (await sessionOn(c.cluster.node(node), user)).rows(
        `SELECT client_addr, client_port FROM ${view} WHERE pid = ${pid}`,
      );
    for (const user of ['located', 'postgres']) expect(await seenBy(user)).toEqual([[host, socket.localPort]]);
    expect(await seenBy('curious')).toEqual([[null, null]]);
  },
);

it('is not among what another role gets from the function behind the view', async () => {
  await sessionOn(c.cluster.node(1), 'located');
  const curious = await sessionOn(c.cluster.node(1), 'curious');
  const sql = `SELECT s -> 'pid' FROM jsonb_array_elements(multimaster.other_sessions()) s
    WHERE s ->> 'client_addr' <> ''`;
  expect(await curious.rows(sql)).toEqual([[curious.pid]]);
});

it('is what inet_client_addr() and inet_client_port() return, whatever the client sets', async () => {
  const socket = new Socket();
  const { hostname: host, port } = new URL(c.cluster.node(1).uri);
  const [{ database }, options] = [c.cluster, '-c multimaster.client_address=192.0.2.1,1'];
  const client = await openClient({
    host,
    port: Number(port),
    database,
    options,
    user: 'located',
    stream: () => socket,
  });
  await c.run(`CREATE TABLE visit (address inet DEFAULT inet_client_addr(), port int DEFAULT inet_client_port());
    GRANT INSERT ON visit TO located`);
  await client.query(`SET multimaster.client_address = '192.0.2.2,2'`);
  await client.query('INSERT INTO visit DEFAULT VALUES');
  expect((await c.on(2, 'TABLE visit')).rows).toEqual([{ address: host, port: socket.localPort }]);
  const direct = await openClient({ host, port: c.cluster.node(1).postgresPort, database, options, user: 'located' });
  const sql = `SELECT inet_client_port() = client_port AS same FROM pg_stat_activity WHERE pid = pg_backend_pid()`;
  expect((await direct.query(sql)).rows).toEqual([{ same: true }]);
});
