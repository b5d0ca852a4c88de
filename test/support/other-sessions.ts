import { once } from 'node:events';
import { connect } from 'node:net';
import pg from 'pg';
import { onTestFinished } from 'vitest';
import { cancelRequest } from '../../src/wire/startup-packet.ts';
import { endOf } from './lease-cases.ts';
import { queryOnce } from './query-once.ts';
import type { ClusterNode } from './running-cluster.ts';
import { waitFor } from './wait-for.ts';

/** Opens a session that ends with the test. */
export async function sessionOn(node: ClusterNode, user = 'postgres', database?: string) {
  const url = new URL(node.uri);
  url.username = user;
  if (database !== undefined) url.pathname = database;
  const client = new pg.Client(url.href);
  const notices: unknown[] = [];
  // The query of a terminated session reports the error too.
  client.on('error', () => undefined).on('notice', ({ message }) => notices.push(message));
  await client.connect();
  onTestFinished(() => client.end());
  const { processID: pid, secretKey } = client as unknown as { processID: number; secretKey: number };
  const rows = async (text: string, ...values: unknown[]) =>
    (await client.query({ text, values, rowMode: 'array' })).rows;
  const sleeps = `SELECT FROM pg_stat_activity WHERE pid = ${pid} AND wait_event = 'PgSleep'`;
  return {
    client,
    pid,
    notices,
    rows,
    /** Resolves when the statement sleeps. `end` resolves to its SQLSTATE. */
    async sleep(sql = 'SELECT pg_sleep(100)') {
      const end = endOf(client.query(sql));
      await waitFor('the statement sleeps', async () => (await queryOnce(node.postgresUri, sleeps)).length > 0);
      return { end };
    },
    async cancelVia({ uri }: ClusterNode, isKeyRight = true) {
      const key = Buffer.alloc(4);
      key.writeInt32BE(isKeyRight ? secretKey : ~secretKey);
      const socket = connect(Number(new URL(uri).port), '127.0.0.1').resume();
      socket.write(cancelRequest(pid, key));
      await once(socket, 'close');
    },
  };
}
