import pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { leaseCases } from '../support/lease-cases.ts';
import { ReplayCluster } from '../support/replay-cluster.ts';
import { waitFor } from '../support/wait-for.ts';

const NODES = [1, 2, 3];

let c: ReplayCluster;

beforeAll(async () => {
  c = await ReplayCluster.start({ relays: true, settings: { session: { workers: 0 } } });
});
afterAll(() => c.stop());

describe('the write lease, without workers', () => leaseCases(() => c));

describe('the holder of the write lease', () => {
  const isOk = (node: number, path: string): Promise<boolean> =>
    fetch(new URL(path, c.cluster.node(node).metrics)).then(
      ({ ok }) => ok,
      () => false,
    );
  const writers = async (): Promise<number[]> => {
    const answers = await Promise.all(NODES.map((node) => isOk(node, '/writer')));
    return NODES.filter((_, i) => answers[i]);
  };

  async function connect(node: number): Promise<pg.Client> {
    const client = new pg.Client({ connectionString: c.cluster.node(node).uri });
    client.on('error', () => undefined);
    await client.connect();
    return client;
  }

  beforeAll(async () => {
    await c.on(1, 'CREATE TABLE counter AS SELECT 0 AS n');
    for (const client of c.clients) client.on('error', () => undefined);
  });

  it.each([
    ['killed', ['kill', '3'], ['start', '3']],
    ['paused', ['pause', '3'], ['resume', '3']],
    ['left without its PostgreSQL', ['pause', '3', 'postgres'], ['resume', '3', 'postgres']],
    ['cut off', ['partition', '3', '1,2'], ['heal']],
  ])('is %s with a row locked: the others continue, and /writer does not move back', async (_name, fault, cure) => {
    const [holder, ...others] = await Promise.all([3, 1, 2].map(connect));
    await holder.query('BEGIN; UPDATE counter SET n = -1000');
    await expect.poll(writers).toEqual([3]);
    await c.cluster.dev(...fault);
    const before = (await others[0].query<{ n: number }>('TABLE counter')).rows[0].n;
    await Promise.all(
      others.map(async (client) => {
        for (let i = 0; i < 5; i++) await client.query('BEGIN; UPDATE counter SET n = n + 1; COMMIT');
      }),
    );
    await c.cluster.dev(...cure);
    await expect(holder.query('COMMIT')).rejects.toThrow();
    await waitFor('node 3 is a member again', () => isOk(3, '/readyz'), { timeoutMs: 120_000 });
    await expect.poll(writers).toEqual([expect.toBeOneOf([1, 2])]);
    expect((await others[0].query('TABLE counter')).rows).toEqual([{ n: before + 10 }]);
    await Promise.all([holder, ...others].map((client) => client.end()));
  });
});
