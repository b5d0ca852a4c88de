import { chownSync } from 'node:fs';
import { join } from 'node:path';
import pg from 'pg';
import { FROM_NPM, findBinaries } from '../../src/cli/dev/binaries.ts';
import { shortTempDirectory } from '../../src/cli/dev/control.ts';
import { PostgresServer, nodeSettings } from '../../src/cli/dev/postgres-server.ts';
import { HOST } from '../../src/cli/dev/ports.ts';
import { canAccess, runUser } from '../../src/cli/dev/run-user.ts';
import { freePort } from './free-ports.ts';
import { copyDataDirectory } from './initdb.ts';
import { DEBIAN_BIN, has } from './programs.ts';
import { makeTempDir, removeTempDir } from './temp-dir.ts';
import { waitFor } from './wait-for.ts';
import { asSetup } from './setup-error.ts';

/**
 * The programs of the PostgreSQL 15 that Debian installs, the oldest that is supported; undefined where it is missing.
 */
export const installedBin: string | undefined = has('postgresql-15') ? DEBIAN_BIN : undefined;

/**
 * The default PostgreSQL of the tests: PGMM_TEST_POSTGRES_BIN, or else the one from npm, which is the same everywhere.
 */
export const testedBin: string = process.env['PGMM_TEST_POSTGRES_BIN'] ?? FROM_NPM;

/** Returns the major version of the programs in `bin`. */
export const majorOf = async (bin = testedBin): Promise<number> =>
  (await findBinaries({ bin, user: runUser(), print: console.log })).major;

/** Whether the default version allows `standard_conforming_strings = off`, as those before PostgreSQL 19 do. */
export const hasNonstandardStrings = async (): Promise<boolean> => (await majorOf()) < 19;

/**
 * Returns the programs for a server that must be older than PostgreSQL 19, which releases up to 0.10 refuse: those of
 * the tests if possible, and otherwise Debian's.
 */
export const binBefore19 = async (): Promise<string> => ((await majorOf()) < 19 ? testedBin : DEBIAN_BIN);

/** The default version, and also the oldest supported version if it is installed. */
export const BOTH_VERSIONS: readonly { readonly name: string; readonly postgresBin: string | undefined }[] = [
  { name: 'the newest PostgreSQL', postgresBin: undefined },
  ...(installedBin === undefined ? [] : [{ name: 'the oldest PostgreSQL', postgresBin: installedBin }]),
];

export interface TestPostgresOptions {
  /** Server settings in addition to those of `nodeSettings`. */
  readonly settings?: Readonly<Record<string, string>>;
  /** Another PostgreSQL's programs, such as `installedBin`; `testedBin` when undefined. */
  readonly bin?: string | undefined;
}

/** One bare PostgreSQL server for a test, without a proxy. */
export class TestPostgres {
  readonly server: PostgresServer;
  readonly version: string;
  readonly major: number;
  readonly socketDir: string;
  readonly #dir: string;
  readonly #clients = new Set<pg.Client>();

  constructor(server: PostgresServer, binaries: { version: string; major: number }, dir: string, socketDir: string) {
    this.server = server;
    this.version = binaries.version;
    this.major = binaries.major;
    this.socketDir = socketDir;
    this.#dir = dir;
  }

  get host(): string {
    return HOST;
  }

  get port(): number {
    return this.server.port;
  }

  uri(database = 'postgres'): string {
    return `postgresql://postgres@${HOST}:${this.port}/${database}`;
  }

  /** Returns a connected client. `stop` closes it if the test has not. */
  async connect(config: pg.ClientConfig = {}): Promise<pg.Client> {
    const client = new pg.Client({ host: HOST, port: this.port, user: 'postgres', database: 'postgres', ...config });
    // Many tests kill the server while a client is connected.
    client.on('error', () => undefined);
    await client.connect();
    this.#clients.add(client);
    client.once('end', () => this.#clients.delete(client));
    return client;
  }

  /**
   * Reloads the configuration files, and waits until the server has read them. The check needs a new session, because
   * the postmaster signals the existing sessions before it reads pg_hba.conf.
   */
  async reload(): Promise<void> {
    const loadTime = 'SELECT pg_conf_load_time()::text AS at';
    const inNewSession = async (sql: string): Promise<string> => {
      const client = await this.connect();
      return (await client.query<{ at: string }>(sql).finally(() => client.end())).rows[0].at;
    };
    const before = await inNewSession(`${loadTime}, pg_reload_conf()`);
    await waitFor('the configuration is loaded', async () => (await inNewSession(loadTime)) !== before);
  }

  /** Simulates a crash with SIGKILL. `start` restarts the server. */
  async kill(): Promise<void> {
    await this.server.kill();
  }

  async start(): Promise<void> {
    await this.server.start(60_000);
  }

  /** Stops the server and removes its data. */
  async stop(): Promise<void> {
    await Promise.all([...this.#clients].map((client) => client.end().catch(() => undefined)));
    await this.server.stop();
    removeTempDir(this.#dir);
    removeTempDir(this.socketDir);
  }
}

export async function startPostgres(options: TestPostgresOptions = {}): Promise<TestPostgres> {
  const user = runUser();
  const binaries = await findBinaries({ bin: options.bin ?? testedBin, user, print: console.log });
  const dir = makeTempDir('postgres');
  const socketDir = shortTempDirectory((path) => canAccess(user, path));
  if (user !== undefined) chownSync(socketDir, user.uid, user.gid);
  const server = new PostgresServer({
    name: 'the test server',
    binaries,
    user,
    dataDir: join(dir, 'data'),
    logFile: join(dir, 'postgres.log'),
    port: await freePort(),
    socketDir,
    settings: { ...nodeSettings(binaries.major), shared_buffers: '32MB', ...options.settings },
  });
  await copyDataDirectory(options.bin ?? testedBin, join(dir, 'data'));
  await server.init();
  await asSetup(server.start(60_000));
  return new TestPostgres(server, binaries, dir, socketDir);
}
