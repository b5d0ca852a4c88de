import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { IdentityFile } from '../../../src/cluster/identity/identity.ts';
import { copyDirectory } from '../../support/data-copy.ts';
import { fill } from '../../support/fill.ts';
import { useUpConnections } from '../../support/used-up.ts';
import { waitFor } from '../../support/wait-for.ts';
import type { OperatedNode } from './node.ts';

export interface Scene {
  readonly one: OperatedNode;
  readonly two: OperatedNode;
  readonly three: OperatedNode;
  /**
   * Waits until the first finding of `pgmm status` on `node` has the headline. Then calls `byHand`, for advice that is
   * not a command, and runs the finding's commands, which must succeed unless `isOk` is false. Returns their output.
   */
  readonly follow: (node: OperatedNode, headline: string, byHand?: () => unknown, isOk?: boolean) => Promise<string>;
}

const logLost = (node: number): string => `The decision log of node ${node} was lost or rolled back`;
const WENT_BACK = 'PostgreSQL on node 3 was rolled back or replaced';

/** Each accident begins with three equal members under writes, and must end so. */
export const ACCIDENTS: Readonly<Record<string, (scene: Scene) => Promise<void>>> = {
  'a server is down': async ({ three, follow }) => {
    await three.machine.stopPostgres();
    await follow(three, 'PostgreSQL is down on node 3');
  },

  'two nodes are off': async ({ one, two, three, follow }) => {
    await Promise.all([two.powerOff(), three.powerOff()]);
    await follow(one, 'There is no majority: nodes 2, 3 do not answer');
  },

  'a node has a wrong secret': async ({ three, follow }) => {
    await three.whileOff(() => three.configure({ cluster: { name: 'test', secret: 'the secret of other machines' } }));
    await follow(three, 'Node 3 has a different cluster.secret than nodes 1, 2', () => three.configure());
  },

  'a bit of the log has flipped': async ({ three, follow }) => {
    await three.whileOff(() => {
      const file = join(three.dataDir, 'raft', 'log-0000000001');
      const bytes = readFileSync(file);
      bytes[300] ^= 4;
      writeFileSync(file, bytes);
    });
    await follow(three, 'The decision log of node 3 is damaged');
    expect(readdirSync(three.dataDir, { recursive: true })).toContainEqual(expect.stringMatching(/^damaged-.*log-0/));
  },

  'the state files are damaged': async ({ three, follow }) => {
    const names = ['identity', 'history-5', 'comparison', 'sequences', 'logical-copy'].map((name) => `${name}.json`);
    await three.whileOff(() => {
      for (const name of [...names, 'pgmm.lock']) writeFileSync(join(three.dataDir, name), '{"');
    });
    await follow(three, 'A file in the data_dir of node 3 is damaged');
  },

  'the log is lost': async ({ two, follow }) => {
    await two.whileOff(() => rmSync(join(two.dataDir, 'raft'), { recursive: true }));
    await follow(two, logLost(2), async () => {
      await expect(two.machine.pgmm('reclone')).rejects.toThrow('adopt --lost-log');
    });
  },

  'data_dir is deleted under the running proxy': async ({ one, follow }) => {
    rmSync(one.dataDir, { recursive: true, maxRetries: 3 });
    await follow(one, 'The data_dir of node 1 or its decision log was deleted', async () => {
      await expect(one.machine.pgmm('adopt', '--lost-log')).rejects.toThrow('the proxy is running');
    });
  },

  'data_dir is rolled back': async (scene) => {
    await rollBack(scene, [scene.three.dataDir]);
    await scene.follow(scene.three, logLost(3));
  },

  'PostgreSQL is rolled back': async (scene) => {
    const { three, follow } = scene;
    three.configure({ reclone: { mode: 'off', ...three.machine.control } });
    await rollBack(scene, [three.machine.postgresData]);
    await follow(three, WENT_BACK);
    await dropOldData(three, 'directory');
    three.configure();
  },

  'the whole machine is rolled back': async (scene) => {
    const { three, follow } = scene;
    await rollBack(scene, [three.dataDir, three.machine.postgresData]);
    await follow(three, logLost(3));
    await follow(three, WENT_BACK);
    await dropOldData(three, 'database');
  },

  'a replay keeps failing': async ({ one, three, follow }) => {
    await one.machine.values('CREATE TABLE narrow (id int PRIMARY KEY, n int)');
    await three.machine.stopProxy();
    const rename = `UPDATE pg_attribute SET attname = 'm' WHERE attrelid = 'narrow'::regclass AND attname = 'n'`;
    await three.machine.values(rename, { direct: true });
    await waitFor('the others continue', () => one.machine.values('INSERT INTO narrow VALUES (1, 1)'));
    await three.boot();
    await follow(three, 'Node 3 cannot catch up, because a replay keeps failing');
  },

  'the disk of data_dir is full': async ({ two, follow }) => {
    two.resizeDisk('64m');
    const free = fill(two.disk);
    await follow(two, 'The disk of data_dir on node 2 is full', () => {
      free();
      two.resizeDisk('4g');
    });
  },

  "a server's connections are used up": async ({ two, follow }) => {
    await two.machine.values('CREATE ROLE visitor LOGIN');
    const server = { host: '127.0.0.1', port: two.machine.port + 3, user: 'visitor', database: 'postgres' };
    await follow(two, 'The connections of PostgreSQL on node 2 are used up', await useUpConnections(server));
  },

  'a node was absent beyond retention': async ({ one, two, three, follow }) => {
    await three.whileOff(() => Promise.all([one, two].map(exceedRetention)));
    await follow(three, 'Node 3 has exceeded the retention');
  },

  'a row is deleted directly on one server': async ({ two, follow }) => {
    const remove = 'DELETE FROM t WHERE key = (SELECT min(key) FROM t)';
    await two.machine.values(`DO $$ BEGIN SET session_replication_role = replica; ${remove}; END $$`, { direct: true });
    const report = await follow(two, 'A write bypassed the proxy of node 2', undefined, false);
    const advice = /to keep public\.t as on node 1, node 3, run: (.*)/.exec(report);
    expect(advice, report).not.toBeNull();
    const { isOk, output } = await two.shell(advice![1]);
    expect(output).toContain('node 2: public.t: deleted 0 rows and inserted 1 row');
    expect(isOk, output).toBe(true);
  },

  'a clock is wrong': async ({ two, follow }) => {
    writeFileSync(join(two.machine.dir, 'clock'), '-3600000');
    await follow(two, 'The clock of node 2 is behind that of node 1');
  },
};

/** Takes a snapshot of directories of node 3, lets the node commit, and restores the snapshot. */
async function rollBack({ one, two, three }: Scene, directories: readonly string[]): Promise<void> {
  const copy = (from: string, to: string): Promise<unknown> =>
    Promise.all(directories.map((directory) => copyDirectory(directory + from, directory + to)));
  await three.whileOff(() => copy('', '.snapshot'));
  await three.machine.ready();
  // After a crash, a sequence skips up to 32 values. Take more, so that a stale position would repeat some.
  await three.machine.values('INSERT INTO invoice SELECT FROM generate_series(1, 100)');
  const { committed } = (await askStatus(three.machine.admin)).log;
  const positions = (): (number | undefined)[] => [
    ...[one, two].map(({ dataDir }) => new IdentityFile(dataDir).current?.peers?.[3].decided),
    new IdentityFile(three.dataDir).current?.postgres?.committed,
  ];
  await waitFor('all nodes have recorded the commit', () => positions().every((index = 0) => index >= committed));
  await three.whileOff(() => copy('.snapshot', ''));
  for (const directory of directories) rmSync(`${directory}.snapshot`, { recursive: true });
}

/** Checks that the last reclone has kept the former data, and deletes that data. */
async function dropOldData({ machine }: OperatedNode, kind: string): Promise<void> {
  const [time, found] = (await machine.pgmm('reclone', '--list-old')).split(/ +/);
  expect(found).toBe(kind);
  expect(await machine.pgmm('reclone', '--drop-old', time, '--dry-run')).toContain(`would delete ${kind}`);
  expect(await machine.pgmm('reclone', '--drop-old', time)).toContain(`deleted ${kind}`);
  await expect(machine.pgmm('reclone', '--drop-old', time)).rejects.toThrow('no old data has the time');
}

/** Advances the WAL until the node discards history that an absent node needs. */
async function exceedRetention({ machine }: OperatedNode): Promise<void> {
  const { length } = machine.log;
  const hasDiscarded = async (): Promise<boolean> => {
    await machine.values('SELECT pg_switch_wal()', { direct: true });
    return machine.log.includes('retention is exceeded', length);
  };
  await waitFor('retention is exceeded', hasDiscarded, { everyMs: 1500 });
}
