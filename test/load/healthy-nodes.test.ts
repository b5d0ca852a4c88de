import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { ImpairedCluster } from '../faults/impaired/cluster.ts';
import { has } from '../support/programs.ts';
import { queryOnce } from '../support/query-once.ts';
import { numberFrom } from '../support/seed.ts';
import { openClient } from '../support/clients.ts';

const BATCH_ROWS = numberFrom('PGMM_BATCH_ROWS', 10_000_000);

describe.runIf(has('gcc', 'pgbench'))('with default settings, no healthy node is excluded', () => {
  let f: ImpairedCluster;
  let before: number[];
  const on = (node: number, sql: string) => queryOnce(f.cluster.node(node).uri, sql);
  const pgbench = (words: string) => promisify(execFile)('pgbench', [...words.split(' '), f.cluster.node(1).uri]);

  beforeAll(async () => {
    f = await ImpairedCluster.start({ env: { PGMM_WAL_AUDIT: 'auto' } });
    await pgbench('-i -I dtGp');
  });
  beforeEach(async () => {
    before = await f.epochs();
  });
  afterEach(() => f.heal());
  afterAll(() => f.stop());

  async function expectSameMembers(work: () => Promise<unknown>): Promise<void> {
    await f.underWrites(2, work);
    expect(await f.epochs()).toEqual(before);
  }

  it.each(['simple-update', 'select-only'])('when %s saturates one node', (script) =>
    expectSameMembers(() => pgbench(`-n -b ${script} -c 64 -T 15`)),
  );

  it('during a batch, an index build and a checkpoint', () =>
    expectSameMembers(async () => {
      await on(1, 'CREATE TABLE batch (n int)');
      await on(1, `INSERT INTO batch SELECT generate_series(1, ${BATCH_ROWS})`);
      await on(3, 'CREATE INDEX ON batch (n)');
      await queryOnce(f.cluster.node(3).postgresUri, 'CHECKPOINT');
    }));

  it('when a batch delays the flushes of its own node', () =>
    expectSameMembers(async () => {
      await on(1, 'CREATE TABLE wide (filler text)');
      const client = await openClient(f.cluster.node(1).uri);
      f.disk.set(150, f.path(1));
      await client.query('BEGIN');
      for (let part = 0; part < 20; part++)
        await client.query(`INSERT INTO wide SELECT repeat('x', 1900) FROM generate_series(1, 6000)`);
      f.disk.set(0);
      await client.query('ROLLBACK');
      await client.end();
    }));

  it('during a long wait for a lock', () =>
    expectSameMembers(async () => {
      const holder = await openClient(f.cluster.node(3).uri);
      await holder.query('BEGIN; UPDATE pgbench_branches SET bbalance = 1');
      const release = () => holder.query('COMMIT');
      await Promise.all([on(1, 'UPDATE pgbench_branches SET bbalance = 2'), f.advance(110).then(release)]);
      await holder.end();
    }));

  it('when all disks are equally slow', () => {
    f.disk.set(200);
    return expectSameMembers(() => f.advance(8));
  });

  it('when one node is 10 ms further away', async () => {
    await f.cluster.dev('delay', '3', '10');
    await expectSameMembers(() => f.advance(50));
  });
});
