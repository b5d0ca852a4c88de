import { execFile, spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { asUser, runUser } from '../src/cli/dev/run-user.ts';
import { freePort } from '../test/support/free-ports.ts';
import { makeTempDir, removeTempDir } from '../test/support/temp-dir.ts';
import { waitFor } from '../test/support/wait-for.ts';
import { BenchError } from './pgbench.ts';
import type { TargetOptions } from './targets.ts';

const run = promisify(execFile);

/** The paths in Debian's packages mariadb-server and galera-4. */
const SERVER = '/usr/sbin/mariadbd';
const PROVIDER = '/usr/lib/galera/libgalera_smm.so';
const HOST = '127.0.0.1';

export interface MariaDb {
  /** The port of the first node. */
  readonly port: number;
  /** Runs a statement on the first node. */
  execute(sql: string): Promise<string>;
  stop(): Promise<void>;
}

/** One MariaDB server, or a Galera cluster of several, with the database `test`. Each commit is flushed. */
export async function startMariaDb({ nodes, env, network }: TargetOptions): Promise<MariaDb> {
  const user = runUser();
  const dir = makeTempDir('mariadb');
  if (user !== undefined) chownSync(dir, user.uid, user.gid);
  const options = { ...asUser(user), cwd: dir };
  const servers: ChildProcess[] = [];
  const stop = async (): Promise<void> => {
    for (const server of servers.splice(0))
      if (server.exitCode === null && server.kill('SIGKILL')) await once(server, 'exit');
    removeTempDir(dir);
  };
  const ports: number[] = [];
  const groupPorts: number[] = [];
  try {
    for (let node = 1; node <= nodes; node++) {
      const data = join(dir, String(node));
      const log = `${data}.log`;
      const port = await freePort();
      const own = ['--no-defaults', `--datadir=${data}`];
      await run('mariadb-install-db', [...own, '--auth-root-authentication-method=normal'], options);
      own.push(`--bind-address=${HOST}`, `--port=${port}`, `--socket=${data}.socket`, `--log-error=${log}`);
      if (nodes > 1) own.push(...(await galeraOptions(groupPorts)));
      if (nodes > 1) network?.delay(groupPorts[node - 1]);

      servers.push(spawn(SERVER, own, { ...options, env: { ...process.env, ...env }, stdio: 'ignore' }));
      await waitFor(`MariaDB node ${node} is ready`, () => isReady(port, nodes > 1), {
        everyMs: 200,
        describe: () => readFileSync(log, 'utf8').slice(-2000),
      });
      ports.push(port);
    }
  } catch (error) {
    await stop();
    const reason = (error as Error).message;
    throw new BenchError(`MariaDB did not start (it needs mariadb-server, galera-4 and rsync): ${reason}`);
  }
  return { port: ports[0], execute: (sql) => execute(ports[0], sql), stop };
}

/**
 * Returns the options with which a node joins the nodes on `groupPorts`, and appends the node's own port to that list.
 * The first node bootstraps the cluster.
 */
async function galeraOptions(groupPorts: number[]): Promise<string[]> {
  const members = groupPorts.map((port) => `${HOST}:${port}`).join(',');
  const [group, changes, copy] = [await freePort(), await freePort(), await freePort()];
  groupPorts.push(group);
  return [
    '--wsrep-on=ON',
    `--wsrep-provider=${PROVIDER}`,
    `--wsrep-cluster-address=gcomm://${members}`,
    `--wsrep-node-address=${HOST}:${group}`,
    `--wsrep-provider-options=gmcast.listen_addr=tcp://${HOST}:${group};ist.recv_addr=${HOST}:${changes}`,
    `--wsrep-sst-receive-address=${HOST}:${copy}`,
    '--wsrep-slave-threads=4',
    '--binlog-format=ROW',
    '--innodb-autoinc-lock-mode=2',
  ];
}

async function isReady(port: number, isGalera: boolean): Promise<boolean> {
  const state = await execute(port, "SHOW STATUS LIKE 'wsrep_local_state_comment'");
  return !isGalera || state.includes('Synced');
}

async function execute(port: number, sql: string): Promise<string> {
  return (await run('mariadb', ['--no-defaults', '-h', HOST, '-P', String(port), '-u', 'root', '-e', sql])).stdout;
}
