import type pg from 'pg';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { openClient } from '../../support/clients.ts';
import { startCluster, WITH_WORKERS, type TestCluster } from '../../support/cluster.ts';
import { withoutCommits } from '../../support/stopped-backends.ts';
import { waitFor } from '../../support/wait-for.ts';

let cluster: TestCluster;

beforeAll(async () => {
  const settings = { election: { follow_writer: '15s' } };
  cluster = await (await startCluster({ ...WITH_WORKERS, asSuperuser: true, settings })).ready();
});
afterAll(() => cluster.stop());

const has = async (client: pg.Client, id: number): Promise<boolean> =>
  (await client.query(`SELECT FROM t WHERE id = ${id}`)).rowCount === 1;

it('spares the only node with clients a wait for its own commits, until another node gets a client', async () => {
  const [writer, reader] = [await openClient(cluster.node(1).uri), await openClient(cluster.node(1).uri)];
  const server = await openClient(cluster.node(2).postgresUri);
  await writer.query('CREATE TABLE t (id int PRIMARY KEY)');
  let id = 0;

  /** Commits a row on the other nodes only, and runs `work` meanwhile. */
  async function whileOriginIsLate(work: () => Promise<unknown>): Promise<void> {
    let written: Promise<unknown> | undefined;
    await withoutCommits(cluster, 1, async () => {
      written = writer.query(`INSERT INTO t VALUES (${++id})`);
      await waitFor('the server of node 2 has the row', () => has(server, id));
      await work();
    });
    await written;
  }

  /** Whether node 1 answers a read before a connection that is opened later has made a round trip. */
  async function readsAtOnce(): Promise<boolean> {
    for (let i = 0; i < 30; i++) await writer.query(`INSERT INTO t VALUES (${++id})`);
    let [read, isAnswered, wasAnswered] = [Promise.resolve(), false, false];
    await whileOriginIsLate(async () => {
      read = has(reader, id).then(() => void (isAnswered = true));
      await (await openClient(cluster.node(1).uri)).end();
      wasAnswered = isAnswered;
    });
    await read;
    return wasAnswered;
  }

  await waitFor('node 1 is the main writer', readsAtOnce, { timeoutMs: 90_000 });
  const events: string[] = [];
  let seen: Promise<unknown> | undefined;
  await whileOriginIsLate(async () => {
    expect(await has(reader, id)).toBe(false);
    seen = has(await openClient(cluster.node(2).uri), id).then((found) => events.push(`node 2 answers ${found}`));
    await (await openClient(cluster.node(2).uri)).query('BEGIN; COMMIT');
    events.push('node 1 commits');
  });
  await seen;
  expect(events).toEqual(['node 1 commits', 'node 2 answers true']);
});
