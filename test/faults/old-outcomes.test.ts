import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { queryOnce } from '../support/query-once.ts';
import { Fixture } from '../support/fixture.ts';
import { waitFor } from '../support/wait-for.ts';

const NODES = [1, 2, 3];
const RETAINED = 100;

it('knows the outcome of a recent transaction when the admission of its node has left the log', async () => {
  const c = await Fixture.start({ settings: { raft: { retain_entries: RETAINED } } });
  onTestFinished(() => c.stop());
  await c.on(1, 'CREATE TABLE t (id int)');

  async function write(end: string): Promise<string> {
    await c.on(2, 'BEGIN; INSERT INTO t VALUES (1)');
    const { rows } = await c.client(2).query<{ gid: string }>('SELECT multimaster.current_gid() AS gid');
    await c.on(2, end);
    return rows[0].gid;
  }
  async function outcomes(gid: string): Promise<string[]> {
    const sql = `SELECT multimaster.outcome('${gid}')`;
    const all = await Promise.all(NODES.map((node) => queryOnce<{ outcome: string }>(c.cluster.node(node).uri, sql)));
    return [...new Set(all.map(([{ outcome }]) => outcome))];
  }
  const isCompacted = (node: number): boolean =>
    readdirSync(join(c.cluster.dir, `node${node}`, 'pgmm', 'raft')).some(
      (name) => Number(/^snapshot-(\d+)$/.exec(name)?.[1]) > 2 * RETAINED,
    );

  const ancient = await write('COMMIT');
  for (let i = 0; i < 3 * RETAINED; i++) await c.on(2, 'INSERT INTO t VALUES (2)');
  const [aborted, committed, open] = [await write('ROLLBACK'), await write('COMMIT'), await write('SELECT')];
  await waitFor('the logs are compacted', () => NODES.every(isCompacted));
  const all = (): Promise<string[][]> => Promise.all([ancient, aborted, committed, open].map(outcomes));
  expect(await all()).toEqual([['unknown'], ['aborted'], ['committed'], ['in progress']]);

  await c.client(2).end();
  await c.cluster.dev('kill', '2', 'proxy');
  await c.cluster.dev('start', '2', 'proxy');
  await waitFor('node 2 accepts writes', () => queryOnce(c.cluster.node(2).uri, 'INSERT INTO t VALUES (3)'));
  expect(await all()).toEqual([['unknown'], ['aborted'], ['committed'], ['aborted']]);
});
