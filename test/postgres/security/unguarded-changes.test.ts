import { beforeAll, describe, expect, it } from 'vitest';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { useCluster } from '../../support/fixture.ts';
import { queryOnce } from '../../support/query-once.ts';

describe('a direct change for which PostgreSQL fires no trigger', () => {
  // No comparison is due by its interval while this file runs.
  const c = useCluster({ asSuperuser: true, nodes: 2, settings: { comparison: { share: 50, interval: '24h' } } });
  const directly = (sql: string, node = 2) => queryOnce(c.cluster.node(node).postgresUri, sql);

  async function expectDifferences(...objects: string[]): Promise<void> {
    const differences = async () =>
      (await askStatus(c.cluster.node(2).metrics)).comparison?.differences.map(({ object }) => object).sort();
    await expect.poll(differences, { interval: 250 }).toEqual(objects);
  }

  beforeAll(async () => {
    for (const node of [1, 2]) await directly(`ALTER ROLE postgres PASSWORD 'of node ${node}'`, node);
    await c.run(`CREATE ROLE clerk LOGIN PASSWORD 'first'`);
    // More objects than one chunk has.
    await c.run('SELECT lo_create(n) FROM generate_series(100001, 105100) n', `SELECT lo_from_bytea(7, 'kept')`);
  });

  it('is found in roles, and so is its correction', async () => {
    await directly('CREATE ROLE visitor; ALTER DATABASE postgres SET work_mem = 99');
    await expectDifferences('role visitor', 'settings of database');
    await directly('DROP ROLE visitor; ALTER DATABASE postgres RESET work_mem');
    await expectDifferences();
  });

  it("is found in a password, except in that of the proxy's role", async () => {
    await directly(`ALTER ROLE clerk PASSWORD 'second'`);
    await expectDifferences('password of role clerk');
    await c.on(1, `ALTER ROLE clerk PASSWORD 'second'`);
    await expectDifferences();
  });

  it.each([
    ['pg_largeobject', `lo_put(7, 0, 'lost')`, `lo_put(7, 0, 'kept')`],
    ['pg_largeobject_metadata', 'lo_create(200000)', 'lo_unlink(200000)'],
  ])('is found in %s', async (table, change, correction) => {
    await directly(`SELECT ${change}`);
    await expectDifferences(`table ${table}`);
    await directly(`SELECT ${correction}`);
    await expectDifferences();
  });
});
