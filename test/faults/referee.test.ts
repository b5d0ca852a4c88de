/** Two nodes and a referee in Redis. The tests kill each of the three, suspend it, or erase its state. */
import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { reloadCommand } from '../../src/cli/reload.ts';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { copyDirectory } from '../support/data-copy.ts';
import { has } from '../support/programs.ts';
import { isReady } from '../support/ready.ts';
import { TestRedis } from '../support/redis.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const PATIENCE = { timeoutMs: 90_000 };

describe.runIf(has('redis-server'))('two nodes and a referee', () => {
  let redis: TestRedis;
  let cluster: TestCluster;
  let next = 0;

  beforeAll(async () => {
    redis = await TestRedis.start();
    cluster = await (await startCluster({ defaultTimers: true, nodes: 2, referee: redis.url })).ready();
    await everyoneIsBack();
    await write(1, 'CREATE TABLE t (id int PRIMARY KEY, node int)');
  });
  afterAll(async () => {
    await cluster.stop();
    await redis.stop();
  });

  const status = async (node: number): Promise<ClusterStatus> => {
    const response = await fetch(new URL('/status', cluster.node(node).metrics), { signal: AbortSignal.timeout(2000) });
    return (await response.json()) as ClusterStatus;
  };
  const refereeOf = async (node: number) => (await status(node)).referee;
  const votes = (node: number) =>
    waitFor(`the referee votes, as node ${node} sees it`, async () => (await refereeOf(node))?.state === 'active', {
      ...PATIENCE,
      describe: () => cluster.log(node, 'proxy').slice(-2000),
    });
  const back = (node: number) => waitFor(`node ${node} takes writes`, () => isReady(cluster, node), PATIENCE);
  const refuses = (node: number) =>
    waitFor(`node ${node} takes no writes`, async () => !(await isReady(cluster, node)), PATIENCE);

  async function everyoneIsBack(): Promise<void> {
    for (const node of [1, 2]) await back(node);
    for (const node of [1, 2]) await votes(node);
  }

  /** Runs a write on the node, and returns its duration in milliseconds. */
  async function write(node: number, sql = `INSERT INTO t VALUES (${++next}, ${node})`): Promise<number> {
    const client = await openClient(cluster.node(node).uri);
    try {
      const begun = performance.now();
      await client.query(sql);
      return performance.now() - begun;
    } finally {
      await client.end();
    }
  }

  const goesOn = (node: number) => waitFor(`node ${node} goes on`, () => write(node), PATIENCE);

  async function expectEqual(): Promise<void> {
    const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 30_000 });
    expect(report.differences).toEqual([]);
  }

  /** Kills the node, runs `test` while the survivor depends on the referee for a majority, and restarts the node. */
  async function without(node: number, test: (survivor: number) => Promise<void>): Promise<void> {
    await cluster.dev('kill', String(node), 'both');
    await test(node === 1 ? 2 : 1);
    await cluster.dev('start', String(node), 'both');
    await everyoneIsBack();
    await write(node);
  }

  it('let either node continue alone', async () => {
    for (const node of [1, 2])
      await without(node, async (survivor) => {
        await goesOn(survivor);
        for (let n = 0; n < 20; n++) await write(survivor);
        expect((await status(survivor)).leader).toBe(survivor);
      });
    await expectEqual();
  });

  it('let a moved data_dir vote only after the other node and the referee have confirmed it', async () => {
    const directory = join(cluster.dir, 'node2', 'pgmm');
    for (const node of ['2', '1']) await cluster.dev('kill', node);
    renameSync(directory, `${directory}.old`);
    await copyDirectory(`${directory}.old`, directory);
    await cluster.dev('start', '2');
    await waitFor('node 2 waits', () => cluster.log(2, 'proxy').includes('a copy, and node 1 must confirm'), PATIENCE);
    expect(await status(2)).toMatchObject({ leader: null, unconfirmedCopies: [2] });
    await cluster.dev('start', '1');
    await everyoneIsBack();
    await write(2);
    await expectEqual();
  });

  it.each(['killed', 'paused'])(
    'keep writing while the referee is %s, but a single node then refuses writes',
    async (how) => {
      const { term, leader } = await status(1);
      if (how === 'killed') await redis.kill();
      else redis.pause();
      for (const node of [1, 2])
        await waitFor('the loss is seen', async () => (await refereeOf(node))?.state === 'connecting', PATIENCE);
      for (let n = 0; n < 20; n++) await write((n % 2) + 1);
      expect(await status(1)).toMatchObject({ term, leader, writable: true });

      await cluster.dev('kill', '2', 'both');
      await refuses(1);
      await expect(write(1)).rejects.toMatchObject({ code: '57P03' });
      if (how === 'killed') await redis.start();
      else redis.resume();
      await goesOn(1);
      await cluster.dev('start', '2', 'both');
      await everyoneIsBack();
      await write(2);
      await expectEqual();
    },
  );

  it('count an emptied referee again only after both nodes have initialized it', async () => {
    await without(2, async (survivor) => {
      await goesOn(survivor);
      await redis.ask('FLUSHALL');
      await refuses(survivor);
      await waitFor('it says why', async () => (await refereeOf(survivor))?.state === 'waiting', PATIENCE);
      await expect(write(survivor)).rejects.toMatchObject({ code: '57P03' });
      expect(cluster.log(survivor, 'proxy')).toContain('the referee has lost its state');
    });
    // Repeat with the roles swapped: the survivor is the node that does not create the referee's record.
    await without(1, async (survivor) => {
      await goesOn(survivor);
      await redis.ask('FLUSHALL');
      await refuses(survivor);
      await waitFor('it says why', async () => (await refereeOf(survivor))?.state === 'waiting', PATIENCE);
    });
    await without(2, async (survivor) => {
      await goesOn(survivor);
    });
    await expectEqual();
  });

  it('do not use a referee whose settings could lose a vote', async () => {
    await redis.ask('CONFIG', 'SET', 'appendfsync', 'everysec');
    const refused = await waitFor(
      'it is refused',
      async () => {
        const referee = await refereeOf(1);
        return referee?.state === 'refused' && referee;
      },
      PATIENCE,
    );
    expect(refused.problem).toContain('appendfsync is everysec: a crash would lose votes');
    await write(1);
    await redis.ask('CONFIG', 'SET', 'appendfsync', 'always');
    for (const node of [1, 2]) await votes(node);
  });

  it("keep the referee's vote after a change of the cluster's secret", async () => {
    const lines: string[] = [];
    for (const node of [1, 2]) {
      const { config } = new PlaygroundDirectory(cluster.dir).node(node);
      writeFileSync(config, readFileSync(config, 'utf8').replace(/secret: .*/, 'secret: the secret after a change'));
      await reloadCommand((line) => lines.push(line)).parseAsync(['--config', config], { from: 'user' });
    }
    expect(lines.at(-1)).toBe('Nothing is left to do.');
    await without(2, async (survivor) => {
      await goesOn(survivor);
    });
  });

  it('let the referee decide which node continues in a partition', async () => {
    await cluster.dev('partition', '1', '2');
    const survivor = await waitFor(
      'one of them goes on',
      () => Promise.any([1, 2].map((node) => write(node).then(() => node))),
      PATIENCE,
    );
    await refuses(survivor === 1 ? 2 : 1);
    await expect(write(survivor === 1 ? 2 : 1)).rejects.toMatchObject({ code: '57P03' });
    await write(survivor);
    await cluster.dev('heal');
    await everyoneIsBack();
    await expectEqual();
  });
});
