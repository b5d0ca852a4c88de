import { describe, expect, it } from 'vitest';
import type { StatusAnswer } from '../../../src/admin/status.ts';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { repairCommand } from '../../../src/cli/repair.ts';
import { useCluster } from '../../support/fixture.ts';
import { queryOnce } from '../../support/query-once.ts';
import { waitFor } from '../../support/wait-for.ts';

const TEXT = '<?xml version="1.0" encoding="UTF-8"?><a/>';

describe('values whose text is lossy, on nodes that', () => {
  const c = useCluster({ settings: { comparison: { share: 30, interval: '500ms' } } });
  const directly = (node: number, sql: string) =>
    queryOnce(
      { connectionString: c.cluster.node(node).postgresUri, options: '-c session_replication_role=replica' },
      sql,
    );

  it('differ are found by both comparisons, and repaired', async () => {
    const tables = {
      documents: [`'${TEXT}'::xml`, `'<a/>'`],
      pages: [`ARRAY[ROW('${TEXT}')::page]`, `ARRAY[ROW('<a/>')::page]`],
      paths: [`'($.a * $.b).abs() + 1'::jsonpath`, `'$.a * $.b.abs() + 1'`],
      queries: [`'a & (b & c)'::tsquery`, `'a & b & c'`],
    };
    await c.on(1, 'CREATE TYPE page AS (doc xml)');
    for (const [name, [right, wrong]] of Object.entries(tables)) {
      await c.on(1, `CREATE TABLE ${name} AS SELECT ${right} AS v, interval '-9223372036854775808 us'`);
      await directly(2, `UPDATE ${name} SET v = ${wrong}`);
    }
    const names = Object.keys(tables).map((name) => `table public.${name}`);
    const report = (await c.differences()).join('\n');
    for (const text of [...names, '<?xml']) expect(report).toContain(text);
    const found = async (): Promise<string[] | undefined> => {
      const status = (await (await fetch(new URL('/status', c.cluster.node(1).metrics))).json()) as StatusAnswer;
      return status.comparison?.differences.map(({ object }) => object).sort();
    };
    await expect.poll(found).toEqual(names);

    const { config } = new PlaygroundDirectory(c.cluster.dir).node(1);
    const words = ['--config', config, '--database', 'postgres', '--from', '1', '--all-tables'];
    await repairCommand(() => undefined).parseAsync(words, { from: 'user' });
    expect(await c.rows('SELECT v::text FROM documents')).toEqual([[TEXT]]);
    await c.expectSame();
  });

  it('catch up from a node that has replayed them', async () => {
    await c.cluster.dev('kill', '3', 'proxy');
    for (const sql of [
      'CREATE TABLE missed (id int, doc xml)',
      `INSERT INTO missed SELECT g, '${TEXT}' FROM generate_series(1, 50) g`,
      'CREATE MATERIALIZED VIEW shown AS TABLE missed; CREATE UNIQUE INDEX ON shown (id)',
      'UPDATE missed SET id = id + 100 WHERE id > 20',
      'REFRESH MATERIALIZED VIEW CONCURRENTLY shown',
    ])
      await c.on(1, sql);
    await c.cluster.dev('kill', '1', 'proxy');
    await c.cluster.dev('start', '3', 'proxy');
    await waitFor('node 3 commits', () => queryOnce(c.cluster.node(3).uri, 'DELETE FROM missed WHERE id = 1'));
    expect(
      await directly(3, 'SELECT doc::text, count(*)::int FROM (TABLE missed UNION ALL TABLE shown) t GROUP BY 1'),
    ).toEqual([{ doc: TEXT, count: 99 }]);
  });
});
