/** The gate's cases of router.test.ts and impaired-nodes.test.ts, with the program `pgmm router` and default timers. */
import { beforeAll, expect, it } from 'vitest';
import { askStatus } from '../../src/cli/status/ask.ts';
import { openClient } from '../support/clients.ts';
import { waitForFinding } from '../support/findings.ts';
import { useCluster } from '../support/fixture.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import { startWriters, type Writers } from '../support/writers.ts';

const NODES = [1, 2, 3];
// No exclusion can come from a late vote.
const c = useCluster({
  defaultTimers: true,
  relays: true,
  router: true,
  settings: { member: { vote_timeout: '10min' } },
});

beforeAll(() => c.each(`CREATE TABLE plain (n int); CREATE TABLE routed (tenant text NOT NULL)`));

async function expectEveryRow(table: string, writers: Writers): Promise<void> {
  await writers.stop();
  for (const node of NODES) await waitFor(`node ${node} accepts writes`, () => isReady(c.cluster, node));
  await c.expectSame();
  const rows = await queryOnce(c.cluster.node(1).postgresUri, `SELECT count(*)::int FROM ${table}`);
  expect(rows).toEqual([{ count: writers.acknowledged }]);
}

it('excludes a slow node without an error on the others, and admits it when it has recovered', async () => {
  const members = async () =>
    (await askStatus(c.cluster.node(1).metrics)).nodes.filter(({ state }) => state === 'member').map(({ id }) => id);
  const writers = await c.writers([1], (client) => client.query('INSERT INTO plain VALUES (1)'));
  await c.cluster.dev('delay', '3', '150');
  await expect.poll(members).toEqual([1, 2]);
  expect((await waitForFinding(c.cluster, 1, 'node-slow')).nodes).toEqual([3]);
  await writers.advance(10);
  await c.cluster.dev('heal');
  await expect.poll(members).toEqual(NODES);
  await expectEveryRow('plain', writers);
});

it('keeps a session of the router, with its settings and writes, when its node is killed', async () => {
  const { uri, metrics } = (await c.cluster.status()).router!;
  const client = await openClient(uri);
  await client.query(`SET app.tenant = 'a'`);
  await expect.poll(async () => (await fetch(metrics)).text()).toMatch(/^pgmm_router_immovable\S* 0$/m);
  const [{ port }] = (await client.query<{ port: string }>('SHOW port')).rows;
  const victim = String(NODES.find((node) => c.cluster.node(node).postgresPort === Number(port)));
  const writers = startWriters([client], () =>
    client.query(`INSERT INTO routed VALUES (current_setting('app.tenant'))`),
  );
  await writers.advance(5);
  await c.cluster.dev('kill', victim);
  await writers.advance(10);
  await c.cluster.dev('start', victim);
  await expectEveryRow('routed', writers);
});
