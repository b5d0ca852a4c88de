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
