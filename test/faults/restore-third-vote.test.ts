import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { askStatus } from '../../src/cli/status/ask.ts';
import { Machine, startAll } from '../support/machine.ts';
import { has } from '../support/programs.ts';
import { TestRedis } from '../support/redis.ts';
import { waitFor } from '../support/wait-for.ts';

describe.runIf(has('redis-server'))('two nodes that are restored', () => {
  let nodes: Machine[];

  beforeEach(async () => {
    nodes = await Promise.all([Machine.create(), Machine.create()]);
    await Promise.all(nodes.map((machine) => machine.install()));
  });
  afterEach(() => Promise.all(nodes.map((machine) => machine.remove())));

  /** Restores both nodes to a backup from before a DROP TABLE. Returns the output of `pgmm restore`. */
  async function goBack(): Promise<string> {
    const [one, two] = nodes;
    const backup = join(one.dir, 'backup');
    await startAll(nodes);
    await one.values('CREATE TABLE t AS SELECT 1 AS n');
    await one.pgmm('backup', '--to', backup);
    await two.values('DROP TABLE t');
    await Promise.all(nodes.map((machine) => machine.stopProxy()));
    return (await Promise.all(nodes.map((machine) => machine.pgmm('restore', '--from', backup, '--force'))))[0];
  }

  /** Kills node 1 and expects node 2 to continue, which is possible only with the third vote. */
  async function expectThirdVote(): Promise<void> {
    const [one, two] = nodes;
    await one.stopProxy('SIGKILL');
    const isExcluded = async (): Promise<boolean> => (await askStatus(two.admin)).nodes[0].state !== 'member';
    await waitFor('node 1 is excluded', isExcluded, { timeoutMs: 30_000 });
    await two.ready();
    await two.values('INSERT INTO t VALUES (2)');
    await startAll([one]);
    expect(await one.values('TABLE t ORDER BY n')).toEqual([1, 2]);
  }

  it('continue with their witness', async () => {
    const witness = await Machine.create();
    onTestFinished(() => witness.remove());
    const all = [...nodes, witness];
    for (const machine of nodes) machine.configure(all, { reclone: machine.control }, witness);
    witness.configure(all, {}, witness);
    await witness.startProxy();
    const [, name] = /on witness 3: .* --witness-of (\S+)/.exec(await goBack())!;
    const restore = (...words: string[]): Promise<string> => witness.pgmm('restore', '--witness-of', ...words);
    await expect(restore(name)).rejects.toThrow('is in use by process');
    await witness.stopProxy();
    await expect(restore('test')).rejects.toThrow('the name that a restored node has printed');
    expect(await restore(name, '--dry-run')).toContain('would move the decision log aside');

    // Only editing the cluster name must fail, because the witness would bring its old log into the restored cluster.
    const before = readFileSync(witness.config, 'utf8');
    writeFileSync(witness.config, before.replace('"test"', `"${name}"`));
    await expect(witness.pgmm('run')).rejects.toThrow('other-cluster');
    writeFileSync(witness.config, before);

    await restore(name);
    await Promise.all([witness.startProxy(), startAll(nodes)]);
    expect(await restore(name)).toContain('already');
    await expectThirdVote();
  });

  it('continue with their referee', async () => {
    const redis = await TestRedis.start();
    onTestFinished(() => redis.stop());
    for (const machine of nodes) machine.configure(nodes, { reclone: machine.control, referee: redis.url });
    await goBack();
    await startAll(nodes);
    const votes = async (): Promise<boolean> =>
      /^pgmm_referee_up\S* 1/m.test(await (await fetch(`${nodes[1].admin}/metrics`)).text());
    await waitFor('the referee votes', votes, { timeoutMs: 30_000 });
    expect(await redis.ask('KEYS', 'pgmm:test-r*:referee')).toHaveLength(1);
    await expectThirdVote();
  });
});
