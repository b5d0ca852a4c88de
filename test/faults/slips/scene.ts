import { renameSync, rmSync } from 'node:fs';
import { afterAll, beforeAll, expect, it, onTestFailed } from 'vitest';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { IdentityFile } from '../../../src/cluster/identity/identity.ts';
import { copyDirectory } from '../../support/data-copy.ts';
import { Machine, startAll } from '../../support/machine.ts';
import { waitFor } from '../../support/wait-for.ts';

export const DIRECT = { direct: true };
/** The second database of the cluster. */
export const SHOP = 'shop';
/** A refused node keeps its peer port open, so the others exclude it only after `heartbeat.timeout`. */
const TIMERS = { heartbeat: { timeout: '3s' }, election: { timeout: '500ms' } };
const DATABASES = ['postgres', SHOP];

/** A slip begins with three equal members. Unless it calls `reset`, it must end so, with every acknowledged row. */
export type Slip = (scene: Scene) => Promise<void>;

/** Three nodes, a spare machine, and the rows that the cluster has acknowledged. */
export class Scene {
  readonly one: Machine;
  readonly two: Machine;
  readonly three: Machine;
  readonly spare: Machine;
  readonly all: readonly Machine[];
  #acknowledged: { readonly database: string; readonly id: unknown }[] = [];

  private constructor([one, two, three, spare]: readonly Machine[]) {
    [this.one, this.two, this.three, this.spare] = [one, two, three, spare];
    this.all = [one, two, three];
  }

  static async create(): Promise<Scene> {
    return new Scene(await Promise.all([1, 2, 3, 4].map(() => Machine.create())));
  }

  async install(): Promise<void> {
    const settings = { max_connections: '200', max_prepared_transactions: '200' };
    await Promise.all([...this.all, this.spare].map((machine) => machine.install(undefined, settings)));
    await this.spare.stopPostgres();
    for (const machine of this.all) {
      await machine.values(`CREATE DATABASE ${SHOP}`, DIRECT);
      this.configure(machine);
    }
    await startAll(this.all);
    for (const database of DATABASES)
      await waitFor('the table is created', () =>
        this.one.values('CREATE TABLE t (id serial PRIMARY KEY)', { database }),
      );
    await this.whileOff(this.all, () => this.snapshot(this.all, 'first'));
    await this.expectEqualMembers();
  }

  configure(machine: Machine, settings: object = {}): void {
    const usual = { databases: DATABASES, reclone: machine.control, ...TIMERS };
    machine.configure(this.all, { ...usual, ...settings });
  }

  /** Gives the spare machine the configuration of a node, with its own ports, `data_dir` and server. */
  configureSpare(node: number, settings: object = {}): void {
    const nodes = this.all.map(({ port }, at) => ({ id: at + 1, peer: { host: '127.0.0.1', port: port + 1 } }));
    this.configure(this.spare, { node, nodes, ...settings });
  }

  /** Inserts a row once. */
  async insert(machine: Machine, database = 'postgres'): Promise<void> {
    const [id] = await machine.values('INSERT INTO t DEFAULT VALUES RETURNING id', { database });
    this.#acknowledged.push({ database, id });
  }

  /** Inserts a row into each database, as soon as the node accepts it. */
  async write(machine: Machine): Promise<void> {
    const describe = (): string => machine.log.slice(-3000);
    for (const database of DATABASES)
      await waitFor('a write succeeds', () => this.insert(machine, database).then(() => true), { describe });
  }

  /** Writes through every node, and waits until all have recorded that. A snapshot from before is then outdated. */
  async advance(): Promise<void> {
    for (const machine of this.all) await this.write(machine);
    const { committed } = (await askStatus(this.three.admin)).log;
    // A server's position passes an entry that is no transaction, such as an election, only with a later commit.
    await this.write(this.three);
    const positions = (): (number | undefined)[] =>
      this.all.flatMap(({ dataDir }, at) => {
        const { postgres, peers = {} } = new IdentityFile(dataDir).current!;
        return [postgres?.committed, ...[1, 2, 3].filter((id) => id !== at + 1).map((id) => peers[id].decided)];
      });
    await waitFor('all nodes have recorded the commits', () => positions().every((index = 0) => index >= committed));
  }

  async powerOff(machines: readonly Machine[]): Promise<void> {
    await Promise.all(machines.map((machine) => machine.stopProxy('SIGKILL')));
    await Promise.all(machines.map((machine) => machine.stopPostgres()));
  }

  /** Starts servers and proxies. Their logs begin again, and the proxies may refuse to run. */
  async boot(machines: readonly Machine[]): Promise<void> {
    await Promise.all(machines.map((machine) => machine.startPostgres()));
    for (const machine of machines) {
      machine.log = '';
      machine.spawnProxy();
    }
  }

  async whileOff(machines: readonly Machine[], change: () => unknown): Promise<void> {
    await this.powerOff(machines);
    await change();
    await this.boot(machines);
  }

  /** Copies the directories of machines that are off. */
  async snapshot(machines: readonly Machine[], name: string): Promise<void> {
    await Promise.all(machines.flatMap(both).map((path) => copyDirectory(path, `${path}.${name}`)));
  }

  async restore(machines: readonly Machine[], name: string, paths = both): Promise<void> {
    await Promise.all(machines.flatMap(paths).map((path) => copyDirectory(`${path}.${name}`, path)));
  }

  /** Waits until the proxy has logged the reason, and expects it to accept no write. */
  async expectRefused(machine: Machine, reason: string): Promise<void> {
    const describe = (): string => machine.log.slice(-3000);
    await waitFor(`the log has "${reason}"`, () => machine.log.includes(reason), { describe });
    // A proxy that has exited, or is restarting, gives no SQLSTATE.
    await expect(this.insert(machine)).rejects.toSatisfy(({ code, message }: NodeJS.ErrnoException) =>
      /^(57P0[13]|ECONNREFUSED|ECONNRESET|Connection terminated)/.test(code ?? message),
    );
  }

  /** Expects a node's server to have every acknowledged row, once. */
  async expectRows(machine: Machine): Promise<void> {
    for (const database of DATABASES) {
      const ids = this.#acknowledged.filter((one) => one.database === database).map(({ id }) => id);
      expect(new Set(ids).size).toBe(ids.length);
      expect(await machine.values('TABLE t', { database, direct: true })).toEqual(expect.arrayContaining(ids));
    }
  }

  async expectEqualMembers(): Promise<void> {
    for (const machine of this.all) await this.write(machine);
    for (const machine of this.all) await this.expectRows(machine);
    for (const database of DATABASES) {
      const [first, ...others] = await Promise.all(
        this.all.map((machine) => machine.values('TABLE t ORDER BY id', { database })),
      );
      expect(others).toEqual([first, first]);
    }
    for (const { dataDir } of this.all)
      await waitFor('the node votes', () => new IdentityFile(dataDir).current?.voice.counts);
  }

  /** Returns all machines to their first state. */
  async reset(): Promise<void> {
    await this.powerOff([this.spare]);
    await this.whileOff(this.all, () => {
      for (const machine of this.all) this.configure(machine);
      return this.restore(this.all, 'first');
    });
    this.#acknowledged = [];
  }

  async removeSpare(): Promise<void> {
    await this.powerOff([this.spare]);
    rmSync(this.spare.dataDir, { recursive: true, force: true });
  }
}

const both = ({ dataDir, postgresData }: Machine): string[] => [dataDir, postgresData];

export function swap(a: string, b: string): void {
  renameSync(a, `${a}.swap`);
  renameSync(b, a);
  renameSync(`${a}.swap`, b);
}

/** Makes each slip a test on one shared cluster. */
export function testSlips(slips: Readonly<Record<string, Slip>>): void {
  let scene: Scene;
  let isSound = true;
  beforeAll(async () => {
    scene = await Scene.create();
    await scene.install();
  });
  afterAll(() => Promise.all([...scene.all, scene.spare].map((machine) => machine.remove())));

  it.each(Object.entries(slips))('no write is lost when %s', async (_, slip) => {
    if (!isSound) {
      await scene.reset();
      await scene.expectEqualMembers();
    }
    isSound = false;
    onTestFailed(() => console.log(scene.all.map(({ log }) => log.slice(-4000)).join('\n')));
    await slip(scene);
    await scene.removeSpare();
    await scene.expectEqualMembers();
    isSound = true;
  });
}
