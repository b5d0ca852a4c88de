import { execFileSync } from 'node:child_process';
import { rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { IdentityFile } from '../../../src/cluster/identity/identity.ts';
import { VolatilePosition } from '../../../src/cluster/identity/volatile-position.ts';
import { copyDirectory } from '../../support/data-copy.ts';
import type { Machine } from '../../support/machine.ts';
import { DIRECT, SHOP, swap, testSlips, type Scene } from './scene.ts';
import { waitFor } from '../../support/wait-for.ts';

const serverOf = ({ port }: Machine): object => ({ postgres: { host: '127.0.0.1', port: port + 3 } });

const server = ({ postgresData }: Machine): string[] => [postgresData];

/** Copies a directory of PostgreSQL. The machine keeps its own port. */
async function copyServer(from: string, to: Machine): Promise<void> {
  const file = join(to.postgresData, 'postgresql.conf');
  await copyDirectory(file, join(to.dir, 'own.conf'));
  await copyDirectory(from, to.postgresData);
  await copyDirectory(join(to.dir, 'own.conf'), file);
}

const hasRow = (machine: Machine, what: string, sql: string): Promise<unknown> =>
  waitFor(what, async () => (await machine.values(sql, DIRECT)).length > 0);

const isChecked = (machine: Machine): Promise<unknown> =>
  hasRow(machine, 'the proxy checks its server', `SELECT FROM pg_stat_activity WHERE application_name = 'pgmm health'`);

/** Puts old copies of some directories in place on nodes 2 and 3 at once. The newer ones are kept as `new`. */
async function rollBackTwo(
  s: Scene,
  paths?: (machine: Machine) => string[],
  meanwhile?: () => unknown,
  afterwards?: (machine: Machine) => unknown,
): Promise<void> {
  const both = [s.two, s.three];
  await s.whileOff(both, () => s.snapshot(both, 'old'));
  await s.advance();
  await s.whileOff(both, async () => {
    await meanwhile?.();
    await s.snapshot(both, 'new');
    await s.restore(both, 'old', paths);
    for (const machine of both) await afterwards?.(machine);
  });
}

const putNewBack = (s: Scene): Promise<void> => s.whileOff([s.two, s.three], () => s.restore([s.two, s.three], 'new'));

async function move(s: Scene, machines: readonly Machine[]): Promise<void> {
  await s.snapshot(machines, 'moved');
  await s.restore(machines, 'moved');
}

const loseMemory = ({ dataDir }: Machine): void =>
  rmSync(new VolatilePosition(new IdentityFile(dataDir).current!.log).path);

/** The snapshot of a disk has the original files, and its machine must be started. */
async function asSnapshot(machine: Machine): Promise<void> {
  const file = new IdentityFile(machine.dataDir);
  await file.save({ ...file.current!, isCopy: undefined });
  loseMemory(machine);
}

const REBOOTED = 'the machine has restarted, and node 1 must confirm';
const AWAITS_ONE = 'data_dir is a copy, and node 1 must confirm';

testSlips({
  'the servers of two nodes are swapped': async (s) => {
    const change = (): void => {
      swap(s.two.postgresData, s.three.postgresData);
      swap(join(s.two.postgresData, 'postgresql.conf'), join(s.three.postgresData, 'postgresql.conf'));
    };
    await s.whileOff([s.two, s.three], change);
    await s.expectRefused(s.two, 'PostgreSQL belongs to node 3');
    await s.expectRefused(s.three, 'PostgreSQL belongs to node 2');
    await s.whileOff([s.two, s.three], change);
  },

  'PostgreSQL is rolled back on two nodes': async (s) => {
    await rollBackTwo(s, server);
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, 'went-back');
    await s.whileOff([s.two, s.three], () => s.restore([s.two, s.three], 'new', server));
  },

  'data_dir is rolled back on two nodes': async (s) => {
    await rollBackTwo(s, ({ dataDir }) => [dataDir]);
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, 'an old copy was restored');
    await putNewBack(s);
  },

  'two whole machines are rolled back': async (s) => {
    await rollBackTwo(s);
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, 'an old copy was restored');
    await putNewBack(s);
  },

  'data_dir is rolled back on two nodes while the third is off': async (s) => {
    await rollBackTwo(
      s,
      ({ dataDir }) => [dataDir],
      () => s.powerOff([s.one]),
    );
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, 'log-behind');
    await putNewBack(s);
    await s.boot([s.one]);
  },

  'the files of two machines are rolled back while the third is off': async (s) => {
    await rollBackTwo(s, undefined, () => s.powerOff([s.one]));
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, AWAITS_ONE);
    // A restart does not make the copy an original.
    await s.whileOff([s.two, s.three], () => undefined);
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, AWAITS_ONE);
    await s.boot([s.one]);
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, 'an old copy was restored');
    await putNewBack(s);
  },

  'one machine is rolled back, and its only partner has missed the commits': async (s) => {
    await s.powerOff([s.two]);
    await s.whileOff([s.three], () => s.snapshot([s.three], 'old'));
    await s.write(s.three);
    await s.powerOff([s.one]);
    await s.whileOff([s.three], async () => {
      await s.snapshot([s.three], 'new');
      await s.restore([s.three], 'old');
    });
    await s.boot([s.two]);
    await s.expectRefused(s.three, AWAITS_ONE);
    await expect
      .poll(() => s.insert(s.two).catch((error: unknown) => error), { timeout: 30_000 })
      .toMatchObject({ code: '57P03', detail: expect.stringMatching(/must confirm data_dir of node 3/) as string });
    await s.whileOff([s.three], () => s.restore([s.three], 'new'));
    await s.boot([s.one]);
  },

  'the files of one machine are moved, and then those of all': async (s) => {
    for (const moved of [[s.three], s.all]) {
      await s.whileOff(moved, () => move(s, moved));
      await s.expectEqualMembers();
      for (const { log } of moved) expect(log).toContain('no voter knows a later state');
    }
    await s.powerOff([s.one]);
    await s.whileOff([s.two, s.three], () => undefined);
    await s.write(s.two);
    await s.boot([s.one]);
  },

  'two machines are moved, and the third is lost': async (s) => {
    await s.advance();
    await s.powerOff([s.one]);
    await s.whileOff([s.two, s.three], () => move(s, [s.two, s.three]));
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, AWAITS_ONE);
    const { findings } = await askStatus(s.two.admin);
    expect(JSON.stringify(findings)).toContain('force-quorum');
    await s.two.stopProxy();
    const { cluster } = new IdentityFile(s.two.dataDir).current!;
    expect(await s.two.pgmm('force-quorum', '--confirm', cluster)).toContain('data_dir is a copy');
    await s.two.startProxy();
    await s.write(s.two);
    await s.expectRows(s.two);
    await s.reset();
  },

  'the disks of two machines are rolled back while the third is off': async (s) => {
    await rollBackTwo(s, undefined, () => s.powerOff([s.one]), asSnapshot);
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, REBOOTED);
    // The operator confirms the log by mistake, and it grows beyond its former end.
    for (const machine of [s.two, s.three]) await machine.pgmm('confirm-log');
    await s.one.startPostgres();
    const { decided } = new IdentityFile(s.one.dataDir).current!;
    let id = 0;
    await waitFor('the log has grown', async () => {
      await s.two.values(`INSERT INTO t VALUES (${--id})`);
      return (await askStatus(s.two.admin)).log.committed > decided + 10;
    });
    s.one.spawnProxy();
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, 'this node does not vote');
    expect(s.two.log).toContain('has continued from entry');
    expect(await s.one.values('SELECT id FROM t WHERE id < 0', DIRECT)).toEqual([]);
    expect(await s.two.values('SELECT id FROM t WHERE id < 0', DIRECT)).toContain(id);
    await s.expectRows(s.one);
    await s.reset();
  },

  'two directories are renamed back after their copies have run': async (s) => {
    const both = [s.two, s.three];
    const swapAll = (): void =>
      both
        .flatMap(({ dataDir, postgresData }) => [dataDir, postgresData])
        .forEach((path) => swap(path, `${path}.moved`));
    await s.whileOff(both, () => s.snapshot(both, 'moved').then(swapAll));
    await s.advance();
    await s.powerOff([s.one]);
    await s.whileOff(both, swapAll);
    for (const machine of both) await s.expectRefused(machine, AWAITS_ONE);
    await s.whileOff(both, swapAll);
    await s.write(s.two);
    await s.boot([s.one]);
  },

  'the power of all machines fails, and later that of one while another is off': async (s) => {
    await s.whileOff(s.all, () => s.all.forEach(loseMemory));
    await s.expectEqualMembers();
    await s.powerOff([s.one]);
    await s.whileOff([s.two], () => loseMemory(s.two));
    await s.expectRefused(s.two, REBOOTED);
    await s.boot([s.one]);
    await s.write(s.two);
  },

  'one disk is rolled back, and its only partner has missed the commits': async (s) => {
    await s.powerOff([s.three]);
    await s.whileOff([s.two], () => s.snapshot([s.two], 'old'));
    await s.write(s.two);
    await s.powerOff([s.one]);
    await s.whileOff([s.two], async () => {
      await s.snapshot([s.two], 'new');
      await s.restore([s.two], 'old');
      await asSnapshot(s.two);
    });
    await s.boot([s.three]);
    await expect.poll(async () => (await askStatus(s.three.admin)).unconfirmedCopies).toEqual([2]);
    await s.expectRefused(s.two, REBOOTED);
    await expect(s.insert(s.three)).rejects.toMatchObject({ code: '57P03' });
    await s.whileOff([s.two], () => s.restore([s.two], 'new'));
    await s.boot([s.one]);
  },

  'the power of all machines fails, and one of them returns late': async (s) => {
    await s.powerOff([s.one]);
    await s.whileOff([s.two, s.three], () => [s.two, s.three].forEach(loseMemory));
    for (const machine of [s.two, s.three]) await s.expectRefused(machine, REBOOTED);
    expect(JSON.stringify((await askStatus(s.two.admin)).findings)).toContain('confirm-log');
    expect(await s.three.pgmm('confirm-log')).toContain('votes again');
    // The command also works before the proxy starts.
    await s.two.stopProxy();
    expect(await s.two.pgmm('confirm-log')).toContain('votes again');
    await s.two.startProxy();
    await s.write(s.two);
    expect(await s.two.pgmm('confirm-log')).toContain('nothing to confirm');
    await s.boot([s.one]);
  },

  'the record of commits is deleted from a server': async (s) => {
    await s.advance();
    await s.three.stopProxy();
    await s.three.values('CHECKPOINT', DIRECT);
    await s.whileOff([s.three], async () => {
      await s.snapshot([s.three], 'new');
      rmSync(join(s.three.postgresData, 'pg_logical/replorigin_checkpoint'));
    });
    await s.expectRefused(s.three, 'went-back');
    await s.whileOff([s.three], () => s.restore([s.three], 'new', server));
  },

  'a cloned machine runs beside its original': async (s) => {
    await s.whileOff([s.three], async () => {
      await copyDirectory(s.three.dataDir, s.spare.dataDir);
      await copyServer(s.three.postgresData, s.spare);
    });
    await s.write(s.three);
    s.configureSpare(3);
    await s.boot([s.spare]);
    await s.expectRefused(s.spare, 'refused by node');
    await s.expectEqualMembers();
  },

  'a second proxy with a new data_dir uses a server': async (s) => {
    s.configureSpare(3, serverOf(s.three));
    await s.boot([s.spare]);
    await s.expectRefused(s.spare, 'log-lost');
    await s.spare.stopProxy();
    await isChecked(s.three);
    await expect(s.spare.pgmm('adopt', '--lost-log', '--force')).rejects.toThrow('another proxy');
  },

  'a second proxy with a copy of data_dir uses a server': async (s) => {
    await s.whileOff([s.three], () => copyDirectory(s.three.dataDir, s.spare.dataDir));
    await isChecked(s.three);
    rmSync(join(s.spare.dataDir, 'pgmm.lock'));
    s.configureSpare(3, serverOf(s.three));
    s.three.log = '';
    await s.boot([s.spare]);
    await s.expectRefused(s.spare, 'another proxy');
    await s.write(s.three);
    expect(s.three.log).not.toContain('lost a connection');
  },

  "a proxy is pointed at another node's server": async (s) => {
    await s.whileOff([s.three], () => s.configure(s.three, serverOf(s.two)));
    await s.expectRefused(s.three, 'PostgreSQL belongs to node 2');
    await isChecked(s.two);
    await expect(s.three.pgmm('reclone', '--force')).rejects.toThrow('another proxy');
    await s.three.stopProxy();
    for (const words of [['adopt'], ['adopt', '--lost-log'], ['leave', '--removed']])
      await expect(s.three.pgmm(...words, '--force')).rejects.toThrow('another proxy');
    await s.write(s.two);
    await s.whileOff([s.three], () => s.configure(s.three));
  },

  'one database is replaced with an old copy of it': async (s) => {
    const direct = (sql: string): Promise<unknown> => waitFor(sql, () => s.three.values(sql, DIRECT));
    await hasRow(s.three, 'the database is recorded', `SELECT FROM pg_replication_origin WHERE roname ~ 'listed'`);
    await s.three.stopProxy();
    await direct(`CREATE DATABASE old TEMPLATE ${SHOP}`);
    await s.three.startProxy();
    await s.advance();
    await s.three.stopProxy();
    await direct(`ALTER DATABASE ${SHOP} RENAME TO new`);
    await direct(`ALTER DATABASE old RENAME TO ${SHOP}`);
    await s.whileOff([s.three], () => undefined);
    await s.expectRefused(s.three, 'was replaced');
    await s.write(s.one);
    await s.three.stopProxy();
    await direct(`DROP DATABASE ${SHOP}`);
    await direct(`ALTER DATABASE new RENAME TO ${SHOP}`);
    await s.three.startProxy();
  },

  'a backup is restored on only one node': async (s) => {
    const backup = join(s.one.dir, 'backup');
    await s.one.pgmm('backup', '--to', backup);
    await s.advance();
    await s.three.stopProxy();
    await expect(s.three.pgmm('restore', '--from', backup)).rejects.toThrow('--force');
    await s.three.pgmm('restore', '--from', backup, '--force');
    await s.whileOff([s.three], () => undefined);
    await s.expectRefused(s.three, 'this is cluster');
    await s.write(s.one);
    await s.whileOff([s.three], () => s.configure(s.three));
    await s.expectRefused(s.three, 'other-cluster');
    for (const machine of [s.one, s.two]) await s.expectRows(machine);
    await s.reset();
  },

  'a backup is restored beside the living cluster': async (s) => {
    const backup = join(s.two.dir, 'backup');
    await s.two.pgmm('backup', '--to', backup);
    await s.advance();
    await s.spare.install();
    s.configureSpare(3);
    await s.spare.pgmm('restore', '--from', backup, '--force');
    await s.whileOff([s.spare], () => undefined);
    await s.expectRefused(s.spare, 'this is cluster');
    await s.expectEqualMembers();
  },

  "a node's own backup is put in place by hand": async (s) => {
    const backup = join(s.three.dir, 'backup');
    await s.three.pgmm('backup', '--to', backup);
    await s.advance();
    await s.whileOff([s.three], async () => {
      await s.snapshot([s.three], 'new');
      await copyServer(join(backup, 'data'), s.three);
      const { uid, gid } = statSync(s.three.dir);
      execFileSync('chown', ['-R', `${uid}:${gid}`, s.three.postgresData]);
    });
    await s.expectRefused(s.three, 'went-back');
    await s.whileOff([s.three], () => s.restore([s.three], 'new', server));
  },
});
