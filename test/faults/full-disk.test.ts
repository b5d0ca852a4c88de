import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { fill } from '../support/fill.ts';
import { has } from '../support/programs.ts';
import { waitForFinding } from '../support/findings.ts';
import { isReady } from '../support/ready.ts';
import { Fixture } from '../support/fixture.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';

const PATIENCE = { timeoutMs: 90_000 };

describe.runIf(has('mount namespaces (root)'))('a disk that is full', () => {
  let dir: string;
  let c: Fixture;
  /**
   * The mount points of two small disks: one for node 2's data_dir, and one for all of node 3's files, including its
   * log.
   */
  let disks: readonly [string, string];

  beforeAll(async () => {
    dir = makeTempDir('full-disk');
    const directory = new PlaygroundDirectory(dir);
    disks = [directory.node(2).proxyData, directory.node(3).dir];
    for (const [disk, size] of [
      [disks[0], '64m'],
      [disks[1], '256m'],
    ]) {
      mkdirSync(disk, { recursive: true });
      execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${size}`, 'tmpfs', disk]);
    }
    c = await Fixture.start({ defaultTimers: true, dir });
    await c.run('CREATE TABLE t (v text)');
  });
  afterAll(async () => {
    try {
      await c.stop();
    } finally {
      execFileSync('umount', disks);
      removeTempDir(dir);
    }
  });

  const insert = (rows: number): string => `INSERT INTO t SELECT repeat('x', 1000) FROM generate_series(1, ${rows})`;

  it('under data_dir fails only the transactions that need space there', async () => {
    const free = fill(disks[0]);
    expect((await c.refusal(2, insert(3000)))?.code).toBe('53100');
    expect(await c.refusal(1, 'CREATE DATABASE more')).toMatchObject({
      code: '53100',
      message: expect.stringContaining(disks[0]) as string,
    });
    await c.each(insert(1), insert(1), insert(1));
    await waitForFinding(c.cluster, 2, 'data-dir-full');
    free();
    await c.on(2, insert(3000));
    await c.on(1, 'CREATE DATABASE more');
    await c.on(1, 'DROP DATABASE more');
  });

  it('under PostgreSQL and the log excludes the node, which reports why and rejoins once there is space', async () => {
    // If a write of the decoder meets the full disk first, the node leaves before it can refuse anything.
    const { free, refusal } = await waitFor(
      'a write reaches the node before it leaves',
      async () => {
        if (!(await isReady(c.cluster, 3))) return undefined;
        const free = fill(disks[1]);
        const refusal = await c.refusal(1, insert(100));
        if (refusal === undefined) free();
        return refusal && { free, refusal };
      },
      PATIENCE,
    );
    expect(refusal).toMatchObject({ code: '53100', detail: 'It happened on node 3.' });
    await waitFor('the others go on', async () => (await c.refusal(1, insert(100))) === undefined, PATIENCE);
    const url = new URL('/readyz', c.cluster.node(3).metrics);
    await waitFor('it says why', async () => /no space left/i.test(await (await fetch(url)).text()), PATIENCE);
    await waitForFinding(c.cluster, 3, 'postgres-disk-full');
    free();
    await waitFor('it is back', () => isReady(c.cluster, 3), PATIENCE);
    await c.expectSame();
  });
});
