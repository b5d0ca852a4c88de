import { expect, it, onTestFinished } from 'vitest';
import { askStatus } from '../../src/cli/status/ask.ts';
import { loadConfig } from '../../src/config/load.ts';
import { joinOptions, Machine, startAll } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { has } from '../support/programs.ts';
import { TestRedis } from '../support/redis.ts';

const PATIENCE = { timeout: 60_000 };

it.runIf(has('redis-server') && installedBin !== undefined)(
  'a follower joins two nodes with a referee, outlasts their leader, and leaves without a majority',
  async () => {
    const redis = await TestRedis.start();
    const all = await Promise.all([1, 2, 3].map(() => Machine.create()));
    onTestFinished(async () => {
      await Promise.all([redis.stop(), ...all.map((machine) => machine.remove())]);
    });
    const [one, two, follower] = all;
    await Promise.all(all.map((machine) => machine.install(installedBin)));
    for (const machine of [one, two]) machine.configure([one, two], { referee: redis.url });
    await startAll([one, two]);
    await one.values('CREATE TABLE t (n int PRIMARY KEY)');
    await follower.pgmm('join', '--follower', ...joinOptions(one), ...follower.options);
    await follower.startProxy();
    expect(await follower.pgmm('join')).toContain('node 3 is a follower, and serves reads');
    await expect(follower.pgmm('nodes', 'promote', '--wait', '0')).rejects.toThrow(
      /has a referee.*nothing was changed/s,
    );
    await expect(two.pgmm('nodes', 'demote', '--wait', '0')).rejects.toThrow(/has a referee.*nothing was changed/s);

    const [leader, other] = (await askStatus(one.admin)).leader === 1 ? [one, two] : [two, one];
    await leader.stopProxy();
    await other.ready();
    await other.values('INSERT INTO t VALUES (1)');
    await expect.poll(() => follower.values('TABLE t'), PATIENCE).toEqual([1]);

    await Promise.all([follower.stopProxy(), redis.kill()]);
    await expect.poll(async () => (await askStatus(other.admin)).leader, PATIENCE).toBeNull();
    await other.pgmm('nodes', 'remove', '3');
    expect(loadConfig(other.config).followers).toEqual([]);
  },
);
