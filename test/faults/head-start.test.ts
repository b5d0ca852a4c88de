/** The network fails while nodes 2 and 3 replay a running transaction of node 1. */
import type pg from 'pg';
import { afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { useCluster } from '../support/fixture.ts';
import { FLUSH, OPEN_REPLAYS } from '../support/head-starts.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';

const NODES = [1, 2, 3];
const LIMIT = { timeoutMs: 90_000 };

describe('a head start', () => {
  const c = useCluster({ relays: true, defaultTimers: true });
  let servers: pg.Client[];
  let batch: pg.Client;

  const count = async (node: number): Promise<number | null> =>
    (await servers[node - 1].query('SELECT FROM t')).rowCount;
  const hasHeadStart = async (node: number): Promise<boolean> =>
    (await servers[node - 1].query(OPEN_REPLAYS)).rowCount !== 0;
  const ends = (node: number): Promise<unknown> =>
    waitFor(`the head start on node ${node} ends`, async () => !(await hasHeadStart(node)), LIMIT);

  beforeAll(() => c.on(1, 'CREATE TABLE t (id int PRIMARY KEY, s text)'));
  beforeEach(async () => {
    servers = await Promise.all(NODES.map((node) => c.direct(node)));
    batch = await c.connect(1);
    await batch.query('TRUNCATE t');
    await batch.query(`BEGIN; INSERT INTO t SELECT i, repeat('x', 1000) FROM generate_series(1, 2000) i`);
    await servers[0].query(FLUSH);
    for (const node of [2, 3]) await waitFor(`node ${node} has a head start`, () => hasHeadStart(node), LIMIT);
  });
  afterEach(async () => {
    await c.cluster.dev('heal');
    for (const node of NODES) await waitFor(`node ${node} is ready`, () => isReady(c.cluster, node), LIMIT);
    await c.expectSame(LIMIT.timeoutMs);
    for (const node of NODES) await ends(node);
  });

  it('ends on a node that is cut off, which gets the commit when it returns', async () => {
    await c.cluster.dev('partition', '3', '1,2');
    await ends(3);
    await batch.query('COMMIT');
    expect([await count(2), await count(3)]).toEqual([2000, 0]);
    await c.cluster.dev('heal');
    await waitFor('node 3 has the rows', async () => (await count(3)) === 2000, LIMIT);
  });

  it('delays ROLLBACK only until a node that is cut off is given up', async () => {
    await c.cluster.dev('partition', '3', '1,2');
    await batch.query('ROLLBACK');
    expect(await hasHeadStart(2)).toBe(false);
    await ends(3);
  });

  it('ends when its origin is excluded, whose transaction then fails', async () => {
    await c.cluster.dev('partition', '1', '2,3');
    await Promise.all([2, 3].map(ends));
    await expect(batch.query('COMMIT')).rejects.toMatchObject({ code: '57P03' });
    expect(await Promise.all(NODES.map(count))).toEqual([0, 0, 0]);
  });
});
