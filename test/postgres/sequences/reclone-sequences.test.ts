import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { REQUEST_FILE } from '../../../src/features/reclone/recloner.ts';
import { startCluster } from '../../support/cluster.ts';
import type { TestCluster } from '../../support/cluster.ts';
import { installedBin } from '../../support/postgres.ts';
import { isReady } from '../../support/ready.ts';
import { waitFor } from '../../support/wait-for.ts';
import { openClient } from '../../support/clients.ts';

const PATIENCE = { timeoutMs: 120_000 };

/**
 * A logical copy needs the pg_dump of the installed PostgreSQL. A physical copy works with the playground's defaults.
 */
const methods = [
  ['physical', undefined, {}],
  ['logical', installedBin, { reclone: { mode: 'automatic', method: 'logical', keep_old: false } }],
] as const;

describe.each(methods.filter(([method, bin]) => method === 'physical' || bin !== undefined))(
  'the sequences of a node whose data are replaced by a %s copy',
  (_method, postgresBin, settings) => {
    let cluster: TestCluster;

    beforeAll(async () => {
      cluster = await (await startCluster({ relays: false, postgresBin, settings })).ready();
    });
    afterAll(() => cluster.stop());

    async function on(uri: string, ...statements: string[]): Promise<number> {
      const client = await openClient(uri);
      try {
        let last: pg.QueryResult<{ v?: string }> | undefined;
        for (const sql of statements) last = await client.query<{ v?: string }>(sql);
        return Number(last?.rows.at(0)?.v);
      } finally {
        await client.end();
      }
    }

    it('continue after the values that the node has already used', async () => {
      const own = cluster.node(2);
      await on(own.uri, 'CREATE SEQUENCE invoice', 'CREATE SEQUENCE "Down" INCREMENT -1', 'CREATE SEQUENCE idle');
      const take = (sequence: string, count: number) =>
        on(own.uri, `SELECT nextval('${sequence}') AS v FROM generate_series(1, ${count}) ORDER BY 1 DESC`);
      await on(own.uri, 'CREATE TABLE t (id serial PRIMARY KEY)');
      const before = {
        invoice: await take('invoice', 1000),
        down: await on(own.uri, `SELECT min(nextval('"Down"')) AS v FROM generate_series(1, 500)`),
        owned: await on(own.uri, 'INSERT INTO t SELECT FROM generate_series(1, 50)', 'SELECT max(id) AS v FROM t'),
      };
      // Delete the rows, so that the sequence's position cannot be derived from the table.
      await on(own.uri, 'DELETE FROM t');

      writeFileSync(join(cluster.dir, 'node2', 'pgmm', REQUEST_FILE), '');
      await waitFor(
        'a copy is in place',
        () => cluster.log(2, 'proxy').includes('continues with a copy of node'),
        PATIENCE,
      );
      await waitFor('the node is back', () => isReady(cluster, 2), PATIENCE);
      const uri = cluster.node(2).uri;
      const next = (sequence: string) => on(uri, `SELECT nextval('${sequence}') AS v`);
      // Each sequence continues from its old position, or beyond the blocks of all nodes.
      expect(await next('invoice')).toBeGreaterThan(before.invoice);
      expect(await next('"Down"')).toBeLessThan(before.down);
      expect(await next('t_id_seq')).toBeGreaterThan(before.owned);
      expect(await next('idle')).toBeGreaterThan(0);
      // The sequence of a new table with the same name starts at 1.
      await on(uri, 'DROP TABLE t', 'CREATE TABLE t (id serial PRIMARY KEY)');
      expect(await next('t_id_seq')).toBe(1);
    });
  },
);
