import { execFile, spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, chownSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import type { Command } from 'commander';
import pg from 'pg';
import { backupCommand } from '../../src/cli/backup.ts';
import { findBinaries, serverEnvironment } from '../../src/cli/dev/binaries.ts';
import { portProblem } from '../../src/cli/dev/ports.ts';
import { nodeSettings } from '../../src/cli/dev/postgres-server.ts';
import { runUser } from '../../src/cli/dev/run-user.ts';
import { initCommand } from '../../src/cli/init.ts';
import { joinCommand, replaceCommand } from '../../src/cli/join.ts';
import { nodesCommand } from '../../src/cli/nodes.ts';
import type { Print } from '../../src/cli/progress.ts';
import { reloadCommand } from '../../src/cli/reload.ts';
import { restoreCommand } from '../../src/cli/restore.ts';
import { secretCommand } from '../../src/cli/secret.ts';
import { loadConfig } from '../../src/config/load.ts';
import { DataDirectory } from '../../src/features/reclone/data-directory.ts';
import { program, patientFor } from './cluster.ts';
import { freePort } from './free-ports.ts';
import { testedBin } from './postgres.ts';
import { makeTempDir, removeTempDir } from './temp-dir.ts';
import { waitFor } from './wait-for.ts';
import { asSetup } from './setup-error.ts';

const run = promisify(execFile);
const HOST = '127.0.0.1';
const user = runUser();
/** Frequent commands run inside the test's process, which saves starting another. */
const WITHIN: Partial<Record<string, (print: Print) => Command>> = {
  init: initCommand,
  join: joinCommand,
  replace: replaceCommand,
  nodes: nodesCommand,
  backup: backupCommand,
  restore: restoreCommand,
  reload: reloadCommand,
  secret: secretCommand,
};
/** The first port of each machine, reserved because the machine may not be listening yet. */
const taken: number[] = [];

/** A node as an operator runs it, without a playground: PostgreSQL under pg_ctl, and the program `pgmm`. */
export class Machine {
  readonly dir: string = makeTempDir('machine');
  readonly config: string = join(this.dir, 'pgmm.yaml');
  readonly dataDir: string = join(this.dir, 'pgmm');
  /** The client port. The next three ports are for peers, the status page and PostgreSQL. */
  readonly port: number;
  /** The output of all runs of the machine's proxy. */
  log = '';
  /** The dist/main.js of another build, which then runs the commands and the next proxy. */
  main: string | undefined;
  #bin = '';
  #installations = 0;
  #walAudit = 'auto';
  #proxy: ChildProcess | undefined;

  private constructor(port: number) {
    this.port = port;
    if (user !== undefined) chownSync(this.dir, user.uid, user.gid);
  }

  static async create(): Promise<Machine> {
    for (;;) {
      const port = await freePort();
      const problems = await Promise.all([1, 2, 3].map((next) => portProblem(port + next)));
      if (problems.some((one) => one !== undefined) || taken.some((one) => Math.abs(one - port) < 4)) continue;
      taken.push(port);
      return new Machine(port);
    }
  }

  get admin(): string {
    return `http://${HOST}:${this.port + 2}`;
  }

  get postgresData(): string {
    return join(this.dir, `data${this.#installations}`);
  }

  /** The options that describe this machine to `init`, `join` and `replace`. */
  get options(): string[] {
    const postgres = ['--postgres-host', HOST, '--postgres-port', String(this.port + 3)];
    return ['--address', HOST, '--port', String(this.port), '--data-dir', this.dataDir, ...postgres];
  }

  /** Creates a directory that PostgreSQL can write to. */
  directory(name: string): string {
    const path = join(this.dir, name);
    mkdirSync(path, { recursive: true });
    if (user !== undefined) chownSync(path, user.uid, user.gid);
    return path;
  }

  /** Starts an empty PostgreSQL server, which replaces any previous one. */
  async install(bin = testedBin, settings: Readonly<Record<string, string>> = {}): Promise<void> {
    await this.stopPostgres();
    const { initdb, major } = await findBinaries({ bin, user, print: console.log });
    this.#bin = dirname(initdb);
    this.#installations += 1;
    await shell(this.#command('initdb', '-U postgres --auth=trust -E UTF8 --locale=C --no-sync'));
    const own = { port: this.port + 3, listen_addresses: HOST, unix_socket_directories: '', fsync: 'off' };
    for (const [name, value] of Object.entries({ ...nodeSettings(major), ...own, ...settings }))
      appendFileSync(join(this.postgresData, 'postgresql.conf'), `${name} = '${value}'\n`);
    await asSetup(this.startPostgres());
  }

  /** Starts a streaming standby of `primary`, with a slot. */
  async follow(primary: Machine, name: string): Promise<void> {
    this.#bin = primary.#bin;
    await shell(
      this.#command('pg_basebackup', `-h ${HOST} -p ${primary.port + 3} -U postgres -RNC -c fast -S ${name}`),
    );
    appendFileSync(join(this.postgresData, 'postgresql.conf'), `port = ${this.port + 3}\ncluster_name = '${name}'\n`);
    await this.startPostgres();
  }

  /** Ends the proxy and PostgreSQL at once. Neither flushes anything. */
  async crash(): Promise<void> {
    const file = join(this.postgresData, 'postmaster.pid');
    const pid = Number.parseInt(readFileSync(file, 'utf8'), 10);
    process.kill(pid, 'SIGQUIT');
    await this.stopProxy('SIGKILL');
    await waitFor('PostgreSQL has ended', () => !existsSync(`/proc/${pid}`));
  }

  async startPostgres(): Promise<void> {
    await shell(this.control.start);
  }

  /** The value for the `reclone` section of the configuration. */
  get control(): { readonly data_directory: string; readonly stop: string; readonly start: string } {
    const start = this.#command('pg_ctl', `-l ${this.dir}/postgres.log start`);
    return { data_directory: this.postgresData, stop: this.#command('pg_ctl', 'stop'), start };
  }

  #command(name: string, words: string): string {
    const as = user === undefined ? '' : `setpriv --reuid ${user.uid} --regid ${user.gid} --clear-groups `;
    return `cd / && ${as}'${this.#bin}/${name}' -D ${this.postgresData} ${words}`;
  }

  /**
   * Writes this machine's configuration. The machines in `all` become nodes 1, 2 and so on, and node 2 audits every
   * commit. The timers are PATIENT.
   */
  configure(all: readonly Machine[], settings: object = {}, witness?: Machine): void {
    const at = ({ port }: Machine, offset: number): object => ({ host: HOST, port: port + offset });
    this.#walAudit = this === all[1] ? 'all' : 'auto';
    const config = {
      ...patientFor(this.main),
      node: all.indexOf(this) + 1,
      cluster: { name: 'test', secret: SECRET },
      data_dir: this.dataDir,
      listen: at(this, 0),
      peer_listen: at(this, 1),
      admin: at(this, 2),
      postgres: at(this, 3),
      nodes: all.map((one, index) => ({
        id: index + 1,
        peer: at(one, 1),
        ...(one === witness ? { witness: true } : { postgres: at(one, 3) }),
      })),
    };
    writeFileSync(this.config, `# The operator's own words.\n${JSON.stringify({ ...config, ...settings })}\n`);
  }

  /** Runs a pgmm command with this machine's configuration. Returns its output, or rejects if it fails. */
  async pgmm(...words: string[]): Promise<string> {
    const lines: string[] = [];
    const command = WITHIN[words[0]]?.((line) => lines.push(line));
    if (command !== undefined && this.main === undefined) {
      await command.parseAsync([...words.slice(1), '--config', this.config], { from: 'user' });
      return lines.join('\n');
    }
    try {
      return (await run(process.execPath, [...this.#program, ...words, '--config', this.config])).stdout;
    } catch (error) {
      const { stdout, stderr } = error as { stdout: string; stderr: string };
      throw new Error(`pgmm ${words[0]}: ${stdout}${stderr}`, { cause: error });
    }
  }

  get #program(): string[] {
    return this.main === undefined ? program(false) : [this.main];
  }

  async startProxy(): Promise<void> {
    this.spawnProxy();
    await this.#answers('/healthz');
  }

  get isProxyRunning(): boolean {
    return this.#proxy !== undefined && (this.#proxy.exitCode ?? this.#proxy.signalCode) === null;
  }

  /** Starts the proxy's process, with options for Node.js, and does not wait for it. */
  spawnProxy(...options: string[]): void {
    const words = [...options, ...this.#program, 'run', '--config', this.config];
    // Linux divides processor time among sessions, so each proxy gets its own, as it does in a playground.
    this.#proxy = spawn(process.execPath, words, {
      detached: true,
      env: { PGMM_WAL_AUDIT: this.#walAudit, ...process.env },
    });
    for (const stream of [this.#proxy.stdout, this.#proxy.stderr])
      stream?.on('data', (bytes: Buffer) => (this.log += bytes.toString()));
  }

  /** Waits until the node accepts writes. */
  ready(): Promise<void> {
    return this.#answers('/readyz');
  }

  async #answers(path: string): Promise<void> {
    const describe = (): string => this.log.slice(-3000);
    await waitFor(`${this.admin}${path} says yes`, async () => (await fetch(this.admin + path)).ok, { describe });
  }

  /** Returns the exit code. By default, the proxy stops cleanly, without the drain that SIGTERM begins. */
  async stopProxy(signal: NodeJS.Signals = 'SIGINT'): Promise<number | null> {
    const proxy = this.#proxy;
    if (proxy?.kill(signal) === true) await once(proxy, 'exit');
    this.#proxy = undefined;
    return proxy?.exitCode ?? null;
  }

  /** Connects through the proxy, or with `direct` to PostgreSQL itself, past the guard. */
  async connect({ direct = false, database = 'postgres' } = {}): Promise<pg.Client> {
    const to = direct ? { port: this.port + 3, options: '-c multimaster.guard=off' } : { port: this.port };
    const client = new pg.Client({ host: HOST, user: 'postgres', database, ...to });
    await client.connect();
    return client;
  }

  /** Returns the first column of a statement's result. */
  async values(sql: string, where?: Parameters<Machine['connect']>[0]): Promise<unknown[]> {
    const client = await this.connect(where);
    // A lost connection also rejects the query.
    client.on('error', () => undefined);
    try {
      return (await client.query<unknown[]>({ text: sql, rowMode: 'array' })).rows.map(([value]) => value);
    } finally {
      await client.end();
    }
  }

  async stopPostgres(): Promise<void> {
    if (await new DataDirectory(this.postgresData).isServerRunning()) await shell(`${this.control.stop} -m immediate`);
  }

  async remove(): Promise<void> {
    await this.stopProxy('SIGKILL');
    await this.stopPostgres();
    removeTempDir(this.dir);
  }
}

export const SECRET = 'the secret of these machines';

async function shell(command: string): Promise<void> {
  await run('/bin/sh', ['-c', command], { env: serverEnvironment() });
}

/** Starts the proxies, and waits until all take writes. */
export async function startAll(machines: readonly Machine[]): Promise<void> {
  await Promise.all(machines.map((one) => one.startProxy()));
  for (const one of machines) await one.ready();
}

/** Returns the options with which `join` and `replace` reach the cluster of `member`. */
export function joinOptions(member: Machine): string[] {
  const secret = join(member.dir, 'secret');
  writeFileSync(secret, loadConfig(member.config).cluster.secret);
  return ['--member', member.admin, '--secret-file', secret];
}

/** Adds a second data node and a witness to the cluster of `member`. The witness may not be a voter yet. */
export async function joinNodeAndWitness(member: Machine, node: Machine, witness: Machine): Promise<void> {
  await node.pgmm('join', ...joinOptions(member), ...node.options);
  await startAll([node]);
  await witness.pgmm('join', '--witness', ...joinOptions(member), ...witness.options);
  await witness.startProxy();
}
