import { copyFileSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { copyDirectory } from '../../support/data-copy.ts';
import { SECRET, type Machine } from '../../support/machine.ts';
import { SHOP, swap, testSlips, type Scene } from './scene.ts';

const inDataDir = ({ dataDir }: Machine, name: string): string => join(dataDir, name);

/** Starts nodes with wrong settings, runs `check`, and corrects the settings. */
async function withSettings(
  s: Scene,
  machines: Machine[],
  settings: object,
  check: () => Promise<void>,
): Promise<void> {
  await s.whileOff(machines, () => machines.forEach((machine) => s.configure(machine, settings)));
  await check();
  await s.whileOff(machines, () => machines.forEach((machine) => s.configure(machine)));
}

/** The list that the cluster has recorded applies. */
const withDatabases = (s: Scene, machines: Machine[], databases: string[]): Promise<void> =>
  withSettings(s, machines, { databases }, () => s.expectEqualMembers());

testSlips({
  'the data_dirs of two nodes are swapped': async (s) => {
    const change = (): void => swap(s.two.dataDir, s.three.dataDir);
    await s.whileOff([s.two, s.three], change);
    await s.expectRefused(s.two, 'data_dir belongs to node 3');
    await s.expectRefused(s.three, 'data_dir belongs to node 2');
    await s.whileOff([s.two, s.three], change);
  },

  // After the next slip, the two logs have common starts, and a swap is refused as a rollback.
  'the decision logs of two nodes are swapped': async (s) => {
    await s.advance();
    await s.whileOff(s.all, () => swap(inDataDir(s.two, 'raft'), inDataDir(s.three, 'raft')));
  },

  "another node's data_dir is copied over a node's own": async (s) => {
    await s.whileOff([s.two, s.three], () => copyDirectory(s.two.dataDir, s.three.dataDir));
    await s.expectRefused(s.three, 'data_dir belongs to node 2');
    await s.write(s.two);
    await expect(s.three.pgmm('adopt')).rejects.toThrow('belongs to node');
    await s.three.pgmm('adopt', '--lost-log');
    await s.three.startProxy();
  },

  'identity.json is deleted': async (s) => {
    const file = inDataDir(s.three, 'identity.json');
    await s.whileOff([s.three], () => renameSync(file, `${file}.away`));
    await s.expectRefused(s.three, 'log-lost');
    await s.write(s.one);
    await s.whileOff([s.three], () => renameSync(`${file}.away`, file));
  },

  'an old identity.json is put back': async (s) => {
    const file = inDataDir(s.two, 'identity.json');
    await s.whileOff([s.two], () => copyFileSync(join(`${s.two.dataDir}.first`, 'identity.json'), file));
  },

  'the other files of data_dir are deleted while a node is absent': async (s) => {
    await s.powerOff([s.three]);
    await s.write(s.two);
    await s.whileOff([s.two], () => {
      for (const name of readdirSync(s.two.dataDir).filter((one) => !/^(raft|identity\.json)$/.test(one)))
        rmSync(inDataDir(s.two, name), { recursive: true });
    });
    await s.write(s.two);
    await s.boot([s.three]);
  },

  'the spool is deleted under the running proxy': async (s) => {
    rmSync(inDataDir(s.two, 'spool'), { recursive: true });
    await s.one.values('CREATE TABLE wide (text text)');
    const insert = `INSERT INTO wide SELECT string_agg(md5(i::text), '') FROM generate_series(1, 200000) i`;
    await expect(s.two.values(insert)).rejects.toMatchObject({ code: '58030' });
    await s.whileOff([s.two], () => undefined);
    await s.expectEqualMembers();
    await s.two.values(insert);
    for (const machine of s.all) expect(await machine.values('SELECT length(text) FROM wide')).toEqual([6.4e6]);
  },

  'the lock file is deleted, and the proxy is started again': async (s) => {
    rmSync(inDataDir(s.three, 'pgmm.lock'));
    const before = readdirSync(inDataDir(s.three, 'spool'));
    copyFileSync(s.three.config, inDataDir(s.three, 'spool/in-use'));
    await expect(s.three.pgmm('run')).rejects.toThrow('in use');
    expect(readdirSync(inDataDir(s.three, 'spool'))).toEqual([...before, 'in-use']);
    await s.advance();
    await s.whileOff([s.three], () => undefined);
  },

  'data_dir is mistyped on two nodes': async (s) => {
    const wrong = [s.two, s.three];
    await s.whileOff(wrong, () => wrong.forEach((one) => s.configure(one, { data_dir: join(one.dir, 'typo') })));
    for (const machine of wrong) await s.expectRefused(machine, 'log-lost');
    await s.whileOff(wrong, () => wrong.forEach((one) => s.configure(one)));
  },

  'a node gets the id of another': (s) =>
    withSettings(s, [s.three], { node: 2 }, async () => {
      await s.expectRefused(s.three, 'data_dir belongs to node 3');
      await s.write(s.two);
    }),

  'the cluster is renamed on two nodes': (s) =>
    withSettings(s, [s.two, s.three], { cluster: { name: 'other', secret: SECRET } }, async () => {
      for (const machine of [s.two, s.three]) await s.expectRefused(machine, 'other-cluster');
    }),

  'the databases are listed in another order': (s) => withDatabases(s, [s.three], [SHOP, 'postgres']),
  'a database is misspelled': (s) =>
    withSettings(s, [s.three], { databases: ['postgres', 'shpo'] }, async () => {
      await s.expectRefused(s.three, 'but not on this server');
      await s.write(s.one);
    }),
  'two nodes omit a database': (s) => withDatabases(s, [s.two, s.three], ['postgres']),
});
