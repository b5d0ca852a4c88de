import pg from 'pg';
import { beforeAll, describe, expect, it } from 'vitest';
import { leaseCases } from '../support/lease-cases.ts';
import { useCluster } from '../support/fixture.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient, CONNECTION_LOST } from '../support/clients.ts';

const NODES = [1, 2, 3];

const c = useCluster({ defaultTimers: true, relays: true, settings: { session: { workers: 0 } } });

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
    return await openClient(c.cluster.node(node).uri, { mayBeLost: true });
  }

  beforeAll(async () => {
    await c.on(1, 'CREATE TABLE counter AS SELECT 0 AS n');
    for (const client of c.clients) client.on('error', () => undefined);
  });

  it('is the node that alone asks for scopes', async () => {
    await (await connect(3)).query('BEGIN; UPDATE counter SET n = -1000');
    await expect.poll(writers).toEqual([3]);
  });

  it.each([
    ['killed', ['kill', '3'], ['start', '3']],
    ['paused', ['pause', '3'], ['resume', '3']],
    ['left without its PostgreSQL', ['pause', '3', 'postgres'], ['resume', '3', 'postgres']],
    ['cut off', ['partition', '3', '1,2'], ['heal']],
  ])('is %s with a row locked: the others continue, and /writer does not move back', async (_name, fault, cure) => {
    const [holder, mover, ...others] = await Promise.all([3, 3, 1, 2].map(connect));
    await holder.query('BEGIN; UPDATE counter SET n = -1000');
    // The lease would follow the holder only if no other node asked for a scope later, as a proxy can on its own.
    const moveLease = () => mover.query('BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT; ROLLBACK').then(writers);
    await expect.poll(moveLease).toEqual([3]);
    await c.cluster.dev(...fault);
    const before = (await others[0].query<{ n: number }>('TABLE counter')).rows[0].n;
    await Promise.all(
      others.map(async (client) => {
        for (let i = 0; i < 5; i++) await client.query('BEGIN; UPDATE counter SET n = n + 1; COMMIT');
      }),
    );
    await c.cluster.dev(...cure);
    const failure = await holder.query('COMMIT').then(
      () => 'committed',
      (error: unknown) => (error instanceof pg.DatabaseError ? error.code : String(error)),
    );
    expect(failure).toMatch(new RegExp(`^(40001|57P01|57P03)$|${CONNECTION_LOST.source}`));
    await waitFor('node 3 is a member again', () => isOk(3, '/readyz'), { timeoutMs: 120_000 });
    await expect.poll(writers).toEqual([expect.toBeOneOf([1, 2])]);
    expect((await others[0].query('TABLE counter')).rows).toEqual([{ n: before + 10 }]);
    await Promise.all([holder, mover, ...others].map((client) => client.end()));
  });
});
