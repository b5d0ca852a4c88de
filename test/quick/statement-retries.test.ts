import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { extended } from '../postgres/session/session-raw.ts';
import { openClient } from '../support/clients.ts';
import { useDatabase } from '../support/fixture.ts';

const NODES = [1, 2, 3];
const CLIENTS_A_NODE = 4;
const UPDATES = 8;
const SQL = 'UPDATE hot SET n = n + 1 WHERE a = 1 RETURNING n';

/** How a client sends its statement. */
const WAYS: Record<string, string | pg.QueryConfig> = {
  'simple protocol': SQL,
  'extended protocol': extended(SQL),
  'extended protocol, prepared under a name': { text: SQL, values: [], name: 'hot' },
};

describe('twelve clients of three nodes on one row', () => {
  const c = useDatabase();
  const clients: pg.Client[] = [];

  beforeAll(async () => {
    for (const node of NODES) {
      for (let n = 0; n < CLIENTS_A_NODE; n++) {
        const client = await openClient(c.cluster.node(node).uri);
        clients.push(client);
      }
    }
    await clients[0].query('CREATE TABLE hot (a int PRIMARY KEY, n int)');
  });

  afterAll(async () => {
    await Promise.all(clients.map((client) => client.end()));
  });

  async function repeated(): Promise<number> {
    const pages = NODES.map(async (node) => (await fetch(c.cluster.node(node).metrics)).text());
    return (await Promise.all(pages))
      .map((page) => Number(/intercepted_statements_total\{kind="repeated"\} (\d+)/.exec(page)?.[1] ?? 0))
      .reduce((sum, count) => sum + count, 0);
  }

  it.each(Object.entries(WAYS))('reports no conflict to any client: %s', async (_way, query) => {
    await clients[0].query('DELETE FROM hot');
    await clients[0].query("SET synchronous_commit = 'remote_apply'");
    await clients[0].query('INSERT INTO hot VALUES (1, 0)');
    const before = await repeated();
    const returned: number[] = [];
    const update = async (client: pg.Client): Promise<void> => {
      for (let n = 0; n < UPDATES; n++) {
        const { rows } = await client.query<{ n: number }>(query);
        returned.push(rows[0].n);
      }
    };
    await Promise.all(clients.map(update));
    // The returned values are exactly 1 to `count`, so no update was lost or applied twice.
    const count = clients.length * UPDATES;
    expect(returned.sort((a, b) => a - b)).toEqual(Array.from({ length: count }, (_, index) => index + 1));
    expect((await clients[0].query('SELECT n FROM hot')).rows).toEqual([{ n: count }]);
    await c.expectSame(60_000);
    // Poll, because workers report their counters only periodically.
    await expect.poll(repeated).toBeGreaterThan(before);
  });

  it('answers as one server would when applications create their tables on all nodes at once', async () => {
    const LOST = ['23505', '42P06', '42P07'];
    const starting = NODES.map((_, index) => clients[index * CLIENTS_A_NODE]);
    for (const schema of ['first', 'second', 'third']) {
      const make = `CREATE SCHEMA IF NOT EXISTS ${schema}; CREATE TABLE IF NOT EXISTS ${schema}.migrations (id int PRIMARY KEY);
        INSERT INTO ${schema}.migrations VALUES (1) ON CONFLICT DO NOTHING`;
      const start = async (client: pg.Client): Promise<void> => {
        try {
          await client.query(make);
        } catch (error) {
          expect(LOST).toContain((error as pg.DatabaseError).code);
          await start(client);
        }
      };
      await Promise.all(starting.map(start));
      for (const client of starting)
        expect((await client.query(`SELECT id FROM ${schema}.migrations`)).rows).toEqual([{ id: 1 }]);
    }
  });
});
