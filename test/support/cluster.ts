import { spawn } from 'node:child_process';
import type { ChildProcess } from 'node:child_process';
import { appendFileSync, existsSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { askRunning } from '../../src/cli/dev/control.ts';
import type { PlaygroundStatus } from '../../src/cli/dev/control.ts';
import { nodeIds, PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { freeFirstPort } from './free-ports.ts';
import { copyDataDirectory, createOwner } from './initdb.ts';
import { testedBin } from './postgres.ts';
import { ORDINARY_ROLE, RunningCluster } from './running-cluster.ts';
import { makeTempDir, removeTempDir } from './temp-dir.ts';
import { waitFor } from './wait-for.ts';
import { asSetup } from './setup-error.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const READY_TIMEOUT_MS = 180_000;

export interface ClusterOptions {
  readonly nodes?: number;
  /** By default, clients connect as an ordinary role that owns the database. */
  readonly asSuperuser?: boolean;
  /** Turns the write lease off by default, so that conflicts end with 40001 at once. */
  readonly withoutLease?: boolean;
  /** Whether to add a witness. */
  readonly witness?: boolean;
  /** The number of followers, which get the highest IDs. */
  readonly followers?: number;
  readonly router?: boolean;
  readonly demo?: boolean;
  /** The URL of the Redis server that acts as referee. */
  readonly referee?: string;
  /** Replaces the proxies with stubs that only forward clients to PostgreSQL. */
  readonly stub?: boolean;
  readonly postgresBin?: string | undefined;
  /** If false, the nodes connect to each other directly, and the network cannot be partitioned. */
  readonly relays?: boolean;
  /** An existing directory to reuse. The default is a new directory, which `stop` removes. */
  readonly dir?: string;
  readonly firstPort?: number;
  /** Keeps the product's timers, for a test of how failures are detected. By default, the timers are PATIENT. */
  readonly defaultTimers?: boolean;
  /** Whether template1 belongs to the cluster. By default it does not, so that a test has the slots of one database. */
  readonly withTemplate?: boolean;
  /** The last of several nodes audits every commit, unless PGMM_WAL_AUDIT is set here or in the environment. */
  readonly env?: NodeJS.ProcessEnv | undefined;
  /** Settings of the proxies that differ from the playground's. Null removes a setting. */
  readonly settings?: Readonly<Record<string, unknown>> | undefined;
  /** Lines for the postgresql.conf of each server. */
  readonly serverSettings?: readonly string[];
  /** Changes the data directory of a node before its server first starts. */
  readonly prepare?: (dataDir: string, node: number) => Promise<void>;
  /** The dist/main.js of another build, which then runs the playground and its proxies. */
  readonly main?: string | undefined;
  /** A prefix for the playground's command, for example to run it in a network namespace. */
  readonly within?: readonly string[];
}

/**
 * Lets a test's superusers write directly on a server, as an operator does for a repair. A test of the guard overrides
 * this line in `serverSettings`.
 */
const PASS_GUARD = 'multimaster.guard = off';

/** Timers with which a slow machine causes no election and no exclusion. A cluster's start waits for one election. */
export const PATIENT = {
  heartbeat: { timeout: '10s' },
  election: { timeout: '2s' },
  member: { vote_timeout: '60s', exclude_impaired: false },
};

/** Returns PATIENT for a build. Releases before 0.9.0 refuse `member.exclude_impaired`, and have no JSON Schema. */
export function patientFor(main: string | undefined): object {
  const isOld = main !== undefined && !existsSync(join(main, '../../config.schema.json'));
  return isOld ? { ...PATIENT, member: { vote_timeout: PATIENT.member.vote_timeout } } : PATIENT;
}

/** A cluster whose sessions run in workers, as they do on four or more cores. */
export const WITH_WORKERS: ClusterOptions = { relays: false, env: { PGMM_AUTO_WORKERS: '2' } };

/**
 * Limits for a cluster with few clients. A schema statement reads pg_locks many times, and each read scans a table
 * whose size follows from these limits.
 */
export const FEW_CLIENTS = {
  settings: { session: { max_connections: 40 } },
  serverSettings: ['max_connections = 120', 'max_prepared_transactions = 120'],
};

/** The environment of a cluster in which every node audits every commit. */
export const AUDIT_ALL = { PGMM_WAL_AUDIT: process.env['PGMM_WAL_AUDIT'] ?? 'all' };

/** A `pgmm dev up` that runs as a process of its own. */
export class TestCluster extends RunningCluster {
  readonly firstPort: number;
  readonly #ownsDir: boolean;
  readonly #process: ChildProcess;
  readonly #onExit: () => void;
  #output = '';

  private constructor(
    process: ChildProcess,
    dir: string,
    firstPort: number,
    nodes: number,
    ownsDir: boolean,
    role: string,
  ) {
    super(dir, nodes, 'postgres', role);
    this.firstPort = firstPort;
    this.#ownsDir = ownsDir;
    this.#process = process;
    const keep = (bytes: Buffer): void => {
      this.#output += bytes.toString();
    };
    process.stdout?.on('data', keep);
    process.stderr?.on('data', keep);
    // The playground's children run in their own process sessions, so the playground itself must stop them.
    this.#onExit = () => process.kill('SIGINT');
    globalThis.process.once('exit', this.#onExit);
    process.once('exit', () => globalThis.process.off('exit', this.#onExit));
  }

  static async start(options: ClusterOptions = {}): Promise<TestCluster> {
    const nodes = options.nodes ?? 3;
    const { witness = false, followers = 0 } = options;
    const ids = nodeIds({ nodes, witness, followers });
    const firstPort = options.firstPort ?? (await freeFirstPort(ids.length));
    const dir = options.dir ?? makeTempDir('cluster');
    const args = ['dev', 'up', '--dir', dir, '--port', String(firstPort), '--nodes', String(nodes)];
    const bin = options.postgresBin ?? testedBin;
    args.push('--postgres-bin', bin);
    // The tests of the playground itself, which use stubs or their own directory, let it run initdb.
    const isCopied = options.dir === undefined && options.stub !== true;
    const role = isCopied && options.asSuperuser !== true ? ORDINARY_ROLE : 'postgres';
    for (const id of isCopied ? ids.filter((one) => !witness || one !== nodes + 1) : []) {
      const { postgresData } = new PlaygroundDirectory(dir).node(id);
      await copyDataDirectory(bin, postgresData);
      if (role === ORDINARY_ROLE) await createOwner(bin, postgresData, role);
      await options.prepare?.(postgresData, id);
      const lease = options.withoutLease === true ? ['multimaster.write_lease = off'] : [];
      for (const line of [PASS_GUARD, ...lease, ...(options.serverSettings ?? [])])
        appendFileSync(join(postgresData, 'postgresql.conf'), `${line}\n`);
    }
    if (witness) args.push('--witness');
    if (followers > 0) args.push('--followers', String(followers));
    if (options.demo === true) args.push('--demo');
    if (options.router === true) args.push('--router');
    if (options.referee !== undefined) args.push('--referee', options.referee);
    if (options.relays === false) args.push('--no-relays');
    // Other builds may lack the option.
    if (options.main === undefined && options.withTemplate !== true) args.push('--local-template');
    const pgmm = options.main === undefined ? program(options.stub === true) : [options.main];
    const [command, ...words] = [...(options.within ?? []), process.execPath, ...pgmm, ...args];
    const child = spawn(command, words, {
      cwd: ROOT,
      env: { ...process.env, ...proxyEnvironment(options, pgmm, nodes), ...options.env },
      stdio: ['ignore', 'pipe', 'pipe'],
    });
    return new TestCluster(child, dir, firstPort, nodes, options.dir === undefined, role);
  }

  /** The output of `pgmm dev up` so far. */
  get output(): string {
    return this.#output;
  }

  get pid(): number {
    return this.#process.pid!;
  }

  get hasEnded(): boolean {
    return this.#process.exitCode !== null || this.#process.signalCode !== null;
  }

  /** Waits until the playground reports that all nodes are up. */
  async ready(): Promise<this> {
    await (this.#ownsDir ? asSetup(this.#up()) : this.#up());
    return this;
  }

  async #up(): Promise<void> {
    const probe = async (): Promise<boolean> => this.hasEnded || (await this.#phase()) === 'up';
    await waitFor('the playground comes up', probe, { timeoutMs: READY_TIMEOUT_MS, describe: () => this.#output });
    if (this.hasEnded) throw new Error(`the playground ended before it was up:\n${this.#output}`);
  }

  /** Sends the foreground process a signal and waits for its end; returns its exit code. */
  async end(signal: NodeJS.Signals = 'SIGINT'): Promise<number | null> {
    if (!this.hasEnded) this.#process.kill(signal);
    return await this.ended();
  }

  /** Waits for the foreground process to end by itself; returns its exit code. */
  async ended(): Promise<number | null> {
    await waitFor('the playground ends', () => this.hasEnded, { timeoutMs: 60_000, describe: () => this.#output });
    return this.#process.exitCode;
  }

  /** Stops the playground, and removes its directory if that was created for this cluster. */
  async stop(): Promise<void> {
    await this.end();
    if (this.#ownsDir) removeTempDir(this.dir);
  }

  async #phase(): Promise<PlaygroundStatus['phase'] | undefined> {
    const reply = await askRunning(new PlaygroundDirectory(this.dir), { command: 'status' });
    return reply?.ok === true ? reply.status.phase : undefined;
  }
}

/** Returns the variables that make the playground start its proxies through proxy-with.mjs, or start stubs. */
function proxyEnvironment(options: ClusterOptions, pgmm: readonly string[], nodes: number): NodeJS.ProcessEnv {
  const words =
    options.stub === true
      ? [inRoot('test/support/stub-proxy.ts')]
      : [...pgmm.slice(0, -1), inRoot('test/support/proxy-with.mjs'), 'run'];
  return {
    PGMM_DEV_PROXY_COMMAND: JSON.stringify([process.execPath, ...words]),
    PGMM_TEST_CONFIG: JSON.stringify([
      options.defaultTimers === true ? {} : patientFor(options.main),
      options.settings ?? {},
    ]),
    PGMM_TEST_MAIN: pgmm.at(-1),
    PGMM_TEST_AUDITED: nodes > 1 ? String(nodes) : 'none',
  };
}

/** Starts a playground; `await (await startCluster()).ready()` to use it. */
export async function startCluster(options: ClusterOptions = {}): Promise<TestCluster> {
  return await TestCluster.start(options);
}

let sourceChangedAt: number | undefined;

/** Returns the Node.js arguments that run pgmm. An up-to-date build is preferred, because it starts faster. */
export function program(stub: boolean): string[] {
  if (stub) return [inRoot('test/support/pgmm-dev.ts')];
  const built = inRoot('dist/main.js');
  // Each build writes this file.
  const builtAt = statSync(inRoot('dist/commit.txt'), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  sourceChangedAt ??= newest(inRoot('src'));
  return builtAt >= sourceChangedAt ? [built] : [inRoot('src/main.ts')];
}

function newest(dir: string): number {
  const files = readdirSync(dir, { recursive: true, encoding: 'utf8' }).filter((name) => /\.(ts|sql)$/.test(name));
  return Math.max(...files.map((name) => statSync(join(dir, name)).mtimeMs));
}

function inRoot(path: string): string {
  return join(ROOT, path);
}
