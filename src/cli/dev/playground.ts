import { chownSync, rmSync } from 'node:fs';
import { findBinaries } from './binaries.ts';
import type { PostgresBinaries } from './binaries.ts';
import { ControlServer, shortTempDirectory } from './control.ts';
import type { PlaygroundStatus, Reply, Request } from './control.ts';
import { DevError } from './dev-error.ts';
import { DevNode } from './dev-node.ts';
import { nodeIds, replaceFile } from './directory.ts';
import type { PlaygroundDirectory, PlaygroundSettings } from './directory.ts';
import { findLeftovers } from './leftovers.ts';
import { HOST, PortPlan, assertPortsFree } from './ports.ts';
import { PostgresServer, nodeSettings } from './postgres-server.ts';
import { MAX_CLIENTS, proxyConfig } from './proxy-config.ts';
import { ProxyProcess } from './proxy-process.ts';
import { RelayMesh, assertPartition } from './relay-mesh.ts';
import type { Partition } from './relay-mesh.ts';
import { canAccess } from './run-user.ts';
import type { RunUser } from './run-user.ts';
import { shellWord } from '../../runtime/command-text.ts';
import { isUntested, untestedRefusal } from '../../runtime/postgres-versions.ts';

export interface PlaygroundOptions {
  readonly directory: PlaygroundDirectory;
  readonly nodes: number | undefined;
  readonly port: number | undefined;
  /** Whether to add a witness: a node that votes but has no data. */
  readonly witness: boolean | undefined;
  readonly followers?: number | undefined;
  /** The URL of a Redis server that provides the third vote for two nodes. */
  readonly referee: string | undefined;
  readonly postgresBin: string | undefined;
  /** Whether the nodes connect through TCP relays, which can simulate partitions. Direct connections are faster. */
  readonly relays: boolean;
  /** Whether template1 stays outside the cluster. */
  readonly localTemplate: boolean | undefined;
  readonly allowUntestedVersion: boolean | undefined;
  readonly router?: boolean | undefined;
  readonly proxyCommand: readonly string[];
  /** The command line that runs `pgmm`. The proxies use it to stop and start their servers for a reclone or restart. */
  readonly program: readonly string[];
  readonly user: RunUser | undefined;
  readonly print: (line: string) => void;
}

const POSTGRES_START_TIMEOUT_MS = 60_000;
const PROXY_START_TIMEOUT_MS = 120_000;
/** How long the proxies may take to find each other and admit all nodes. */
const JOIN_TIMEOUT_MS = 120_000;

/** Owns the servers, the proxies and the network between them, and executes the requests of other `dev` commands. */
export class Playground {
  readonly #options: PlaygroundOptions;
  readonly #settings: PlaygroundSettings;
  readonly #ports: PortPlan;
  readonly #control: ControlServer;
  readonly #mesh = new RelayMesh();
  /** Aborts the operations in progress when the playground shuts down. */
  readonly #stop = new AbortController();
  readonly #hurry = new AbortController();
  readonly #ended: Promise<void>;
  #resolveEnded: () => void = () => undefined;
  #phase: PlaygroundStatus['phase'] = 'starting';
  #nodes: readonly DevNode[] = [];
  #router: ProxyProcess | undefined;
  #socketDir: string | undefined;
  #starting: Promise<void> = Promise.resolve();
  #goingDown: Promise<void> | undefined;

  constructor(options: PlaygroundOptions) {
    const { directory, nodes, port, witness, followers, referee } = options;
    this.#options = options;
    this.#settings = directory.decideSettings({ nodes, port, witness, followers, referee });
    this.#ports = new PortPlan(this.#settings.port, nodeIds(this.#settings).length);
    this.#ended = new Promise((resolve) => (this.#resolveEnded = resolve));
    this.#control = new ControlServer(directory, (request) => this.#handle(request));
  }

  /** Resolves when the playground has shut down completely. */
  get ended(): Promise<void> {
    return this.#ended;
  }

  /** Is aborted when a shutdown begins. */
  get stopping(): AbortSignal {
    return this.#stop.signal;
  }

  /** Starts all nodes. After a failure, stops the processes that were already started, and then throws. */
  async up(): Promise<void> {
    const { directory, user } = this.#options;
    directory.create(this.#ports.ids, user);
    await this.#control.listen();
    this.#starting = this.#start();
    try {
      await this.#starting;
    } catch (error) {
      const asked = this.#stop.signal.aborted;
      await this.down();
      if (!asked) throw error;
    }
  }

  /** Shuts down cleanly: first the proxies, then the network between them, then the servers. Idempotent. */
  async down(): Promise<void> {
    await this.#servicesDown();
    await this.#ended;
  }

  /** Speeds up a shutdown in progress: each process gets less time to exit before it receives a stronger signal. */
  hurry(): void {
    this.#hurry.abort();
  }

  get status(): PlaygroundStatus {
    return {
      phase: this.#phase,
      pid: process.pid,
      dir: this.#options.directory.path,
      partition: this.#mesh.partition ?? null,
      nodes: this.#nodes.map((node) => node.status()),
      ...(this.#router && { router: this.#describeRouter(this.#router) }),
    };
  }

  async #start(): Promise<void> {
    const { directory, postgresBin, user, relays, print } = this.#options;
    const { signal } = this.#stop;
    signal.throwIfAborted(); // A shutdown may have been requested already.
    const leftovers = findLeftovers(directory, this.#ports.ids);
    if (leftovers.length > 0) {
      const list = leftovers.map(({ name, process }) => `${name} (process ${process.pid})`).join(', ');
      throw new DevError(
        `an earlier playground in ${directory.path} was killed and left running: ${list}. Stop them with ` +
          `"pgmm dev down --dir ${shellWord(directory.path)}"`,
      );
    }
    const binaries = await findBinaries({ bin: postgresBin, major: directory.postgresMajor(), user, print });
    const isAllowed = this.#options.allowUntestedVersion ?? directory.postgresMajor() !== undefined;
    if (isUntested(binaries.version) && !isAllowed)
      throw new DevError(untestedRefusal(binaries.version, 'specify --allow-untested-version'));
    await assertPortsFree(this.#ports, relays);
    directory.saveSettings(this.#settings);
    if (relays) await this.#mesh.open(this.#ports);
    this.#socketDir = shortTempDirectory((path) => canAccess(user, path));
    if (user !== undefined) chownSync(this.#socketDir, user.uid, user.gid);
    this.#nodes = this.#ports.ids.map((id) => this.#node(id, binaries));
    signal.throwIfAborted();

    const servers = this.#settings.nodes + this.#settings.followers;
    const as = user === undefined ? '' : ` as user ${user.name}`;
    print(`starting ${servers} PostgreSQL ${binaries.version} servers${as}, data in ${directory.path}`);
    await runAll(this.#nodes, async ({ id, postgres }) => {
      if (postgres === undefined) return;
      await postgres.init(signal);
      await postgres.start(POSTGRES_START_TIMEOUT_MS, signal);
      print(`node ${id}: PostgreSQL accepts connections on port ${postgres.port}`);
      this.#writeClusterFile();
    });
    await runAll(this.#nodes, async ({ id, proxy }) => {
      this.#writeConfig(id);
      await proxy.start(PROXY_START_TIMEOUT_MS, signal);
      const isWitness = id === this.#witness;
      print(`node ${id}: ${isWitness ? 'the witness runs' : `the proxy listens on port ${this.#ports.client(id)}`}`);
      this.#writeClusterFile();
    });
    await runAll(this.#nodes, async ({ id, proxy, postgres }) => {
      if (postgres === undefined) return;
      const isFollower = this.#followers.includes(id);
      await (isFollower ? proxy.following(JOIN_TIMEOUT_MS, signal) : proxy.writable(JOIN_TIMEOUT_MS, signal));
      print(`node ${id}: ${isFollower ? 'follows the cluster, and serves reads' : 'accepts writes'}`);
    });
    if (this.#options.router === true) await this.#startRouter(signal);
    signal.throwIfAborted();
    this.#phase = 'up';
  }

  async #startRouter(signal: AbortSignal): Promise<void> {
    const { program, directory } = this.#options;
    const { client, admin } = this.#ports.router;
    const hosts = this.#ports.ids.filter((id) => id !== this.#witness).map((id) => `${HOST}:${this.#ports.client(id)}`);
    const command = [...program, 'router', '--listen', String(client), '--metrics', String(admin), ...hosts];
    this.#router = new ProxyProcess({ name: 'the router', command, logFile: directory.routerLog, adminPort: admin });
    this.#reportExit(this.#router);
    await this.#router.start(PROXY_START_TIMEOUT_MS, signal);
    this.#writeClusterFile();
    await this.#router.writable(JOIN_TIMEOUT_MS, signal);
  }

  #describeRouter({ pid }: ProxyProcess): NonNullable<PlaygroundStatus['router']> {
    const { client, admin } = this.#ports.router;
    return { uri: `postgresql://postgres@${HOST}:${client}/postgres`, metrics: `http://${HOST}:${admin}/metrics`, pid };
  }

  #reportExit(service: ProxyProcess | PostgresServer): void {
    const { print } = this.#options;
    service.onUnexpectedEnd = (how, logTail) => {
      print(
        `${service.name} exited unexpectedly (${how}); the other processes keep running. Its log ` +
          `${service.logFile} ends:`,
      );
      for (const line of logTail.split('\n')) print(`    ${line}`);
      this.#writeClusterFile();
    };
  }

  /** The node ID of the witness, if there is one. */
  get #witness(): number | undefined {
    return this.#settings.witness ? this.#settings.nodes + 1 : undefined;
  }

  get #followers(): readonly number[] {
    return this.#ports.ids.slice(this.#ports.nodes - this.#settings.followers);
  }

  #node(id: number, binaries: PostgresBinaries): DevNode {
    const { proxyCommand, directory } = this.#options;
    const files = directory.node(id);
    const postgres = id === this.#witness ? undefined : this.#server(id, binaries);
    const proxy = new ProxyProcess({
      name: postgres === undefined ? `node ${id}, the witness,` : `node ${id}'s proxy`,
      command: [...proxyCommand, '--config', files.config],
      logFile: files.proxyLog,
      adminPort: this.#ports.admin(id),
    });
    for (const service of postgres === undefined ? [proxy] : [postgres, proxy]) this.#reportExit(service);
    return new DevNode(id, postgres, proxy, {
      uri: postgres === undefined ? null : `postgresql://postgres@${HOST}:${this.#ports.client(id)}/postgres`,
      metrics: `http://${HOST}:${this.#ports.admin(id)}/metrics`,
    });
  }

  #server(id: number, binaries: PostgresBinaries): PostgresServer {
    const { directory, user } = this.#options;
    const files = directory.node(id);
    // All clients of all nodes may commit at once. `pgmm check` also requires room for a single node's apply sessions.
    const prepared = MAX_CLIENTS * Math.max(this.#ports.ids.length, 2);
    return new PostgresServer({
      name: `node ${id}'s PostgreSQL`,
      binaries,
      user,
      dataDir: files.postgresData,
      logFile: files.postgresLog,
      port: this.#ports.postgres(id),
      socketDir: this.#socketDir,
      settings: { ...nodeSettings(binaries.major), max_prepared_transactions: String(prepared) },
    });
  }

  #writeConfig(id: number): void {
    const { directory, relays, program } = this.#options;
    const { config, proxyData, postgresData } = directory.node(id);
    const devCommandLine = (command: string) =>
      [...program, 'dev', command, String(id), 'postgres', '--dir', directory.path].map(quoted).join(' ');
    const text = proxyConfig({
      node: id,
      ports: this.#ports,
      secret: this.#settings.secret,
      dataDir: proxyData,
      postgresHost: this.#socketDir ?? HOST,
      relays,
      localTemplate: this.#options.localTemplate,
      allowUntestedVersion: this.#options.allowUntestedVersion,
      witness: this.#witness,
      followers: this.#followers,
      referee: this.#settings.referee,
      reclone: { dataDirectory: postgresData, stop: devCommandLine('stop'), start: devCommandLine('start') },
    });
    replaceFile(config, text, 0o600);
  }

  /** Writes the current addresses and process IDs to cluster.json, for other programs to read. */
  #writeClusterFile(): void {
    const nodes = this.#nodes.flatMap(({ id, addresses, postgres, proxy }) =>
      postgres === undefined
        ? []
        : [{ id, ...addresses, postgresPort: postgres.port, pids: { proxy: proxy.pid, postgres: postgres.pid } }],
    );
    const isFollower = ({ id }: { id: number }): boolean => this.#followers.includes(id);
    const [members, followers] = [nodes.filter((node) => !isFollower(node)), nodes.filter(isFollower)];
    const witnesses = this.#nodes
      .filter(({ postgres }) => postgres === undefined)
      .map(({ id, addresses, proxy }) => ({ id, metrics: addresses.metrics, pids: { proxy: proxy.pid } }));
    const router = this.#router && this.#describeRouter(this.#router);
    replaceFile(
      this.#options.directory.clusterFile,
      `${JSON.stringify({ nodes: members, witnesses, followers, router }, null, 2)}\n`,
    );
  }

  async #handle(request: Request): Promise<Reply> {
    if (request.command === 'down') {
      await this.#servicesDown();
      return this.#reply('the playground is down; its data is kept');
    }
    // A new follower restarts its server to install its copy of the data.
    const isOfFollower = this.#phase === 'starting' && 'node' in request && this.#followers.includes(request.node);
    if (request.command !== 'status' && this.#phase !== 'up' && !isOfFollower) {
      throw new DevError(`the playground is ${this.#phase}: try again when it is up`);
    }
    return this.#reply(await this.#execute(request));
  }

  async #execute(request: Request): Promise<string> {
    switch (request.command) {
      case 'status':
      case 'down':
        return '';
      case 'partition':
        if (!this.#options.relays) throw new DevError('this playground was started with --no-relays');
        assertPartition(request, this.#ports.ids);
        this.#mesh.apply({ groups: request.groups, oneWay: request.oneWay, reset: request.reset });
        return describePartition(request);
      case 'delay': {
        const { node, milliseconds } = request;
        if (!this.#options.relays) throw new DevError('this playground was started with --no-relays');
        this.#mesh.delay(this.#find(node).id, milliseconds);
        return `the traffic of node ${node} is delayed by ${milliseconds} ms`;
      }
      case 'slow':
        return await this.#find(request.node).throttle(request.percent, request.what);
      case 'heal':
        for (const node of this.#nodes) node.unthrottle();
        this.#mesh.apply(undefined);
        return 'healed: every node reaches every other, without delay';
      case 'kill':
      case 'stop':
      case 'start':
      case 'pause':
      case 'resume': {
        const node = this.#find(request.node);
        try {
          return await node.run(request.command, request.what, this.#stop.signal);
        } finally {
          this.#writeClusterFile();
        }
      }
    }
  }

  #find(id: number): DevNode {
    const node = this.#nodes.find((one) => one.id === id);
    if (node === undefined) throw new DevError(`there is no node ${id}; the nodes are ${this.#ports.ids.join(', ')}`);
    return node;
  }

  #reply(text: string): Reply {
    return { ok: true, text, status: this.status };
  }

  async #servicesDown(): Promise<void> {
    this.#goingDown ??= this.#bringDown();
    await this.#goingDown;
  }

  async #bringDown(): Promise<void> {
    const starting = this.#phase === 'starting';
    this.#phase = 'stopping';
    this.#stop.abort(new DevError('the playground is going down'));
    // Wait for the aborted operations to finish, so that none of them starts a process during the shutdown.
    await this.#starting.catch(() => undefined);
    await Promise.all(this.#nodes.map((node) => node.idle()));
    for (const node of this.#nodes) node.unthrottle();
    if (!starting) this.#options.print('stopping');
    const failures: unknown[] = [];
    const each = async (action: (node: DevNode) => Promise<void>): Promise<void> => {
      const results = await Promise.allSettled(this.#nodes.map(action));
      failures.push(...results.filter((result) => result.status === 'rejected').map(({ reason }) => reason as unknown));
    };
    await this.#router?.stop(this.#hurry.signal).catch((error: unknown) => failures.push(error));
    await each(({ proxy }) => proxy.stop(this.#hurry.signal));
    await this.#mesh.close();
    await each(async ({ postgres }) => await postgres?.stop(this.#hurry.signal));
    if (this.#nodes.length > 0) this.#writeClusterFile();
    if (this.#socketDir !== undefined) rmSync(this.#socketDir, { recursive: true, force: true });
    // Awaiting close() would deadlock. It waits until all requests are answered, and a `down` request is answered only
    // after this method returns.
    void this.#control.close().then(this.#resolveEnded);
    if (failures.length > 0) throw new AggregateError(failures, 'could not stop all processes');
  }
}

/** Quotes a command-line argument for /bin/sh. */
const quoted = (word: string): string => `'${word.replaceAll("'", "'\\''")}'`;

function describePartition({ groups, oneWay, reset }: Partition): string {
  const sides = groups.map((group) => group.join(','));
  if (oneWay) return `cut: traffic from ${sides[0]} to ${sides[1]} is blocked`;
  return `cut between ${sides.join(' | ')}${reset ? ', connections are reset' : ''}`;
}

/**
 * Runs the action on all items concurrently. Unlike Promise.all, waits for every action even if one fails, so that no
 * process is still starting when the shutdown begins.
 */
async function runAll<T>(items: readonly T[], action: (item: T) => Promise<void>): Promise<void> {
  const results = await Promise.allSettled(items.map(action));
  const failed = results.find((result) => result.status === 'rejected');
  if (failed !== undefined) throw failed.reason;
}
