import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { asUser, runUser } from '../src/cli/dev/run-user.ts';
import { freePort } from '../test/support/free-ports.ts';
import { startPostgres, type TestPostgres } from '../test/support/postgres.ts';
import { makeTempDir, removeTempDir } from '../test/support/temp-dir.ts';
import { waitFor } from '../test/support/wait-for.ts';
import { PLAIN_SETTINGS, type Target, type TargetOptions } from './targets.ts';

/** Snapshot isolation mode requires this level. */
const SETTINGS = { ...PLAIN_SETTINGS, default_transaction_isolation: 'repeatable read' };

/** Starts pgpool-II in snapshot isolation mode, in which it runs each write on all its servers. */
export async function startPgpool({ nodes, postgresBin, network }: TargetOptions): Promise<Pgpool> {
  const dir = makeTempDir('pgpool');
  const servers: TestPostgres[] = [];
  let stopPgpool: (() => Promise<unknown>) | undefined;
  const stop = async (): Promise<void> => {
    await stopPgpool?.();
    for (const server of servers) await server.stop();
    removeTempDir(dir);
  };
  try {
    for (let i = 0; i < nodes; i++) servers.push(await startPostgres({ settings: SETTINGS, bin: postgresBin }));
    // pgpool-II shares the first server's machine, as a proxy does.
    for (const { port } of servers.slice(1)) network?.delay(port);
    const port = await freePort();
    const backends = servers.flatMap((server, at) => [
      `backend_hostname${at} = '${(at > 0 ? network?.host : undefined) ?? server.host}'`,
      `backend_port${at} = ${server.port}`,
      `backend_weight${at} = ${at === 0 ? 1 : 0}`,
    ]);
    const lines = [
      ...[`backend_clustering_mode = 'snapshot_isolation'`, ...backends, 'num_init_children = 64'],
      ...[`listen_addresses = '127.0.0.1'`, `port = ${port}`, `pcp_listen_addresses = ''`, `pool_passwd = ''`],
      ...['socket_dir', 'pcp_socket_dir', 'logdir'].map((name) => `${name} = '${dir}'`),
      `pid_file_name = '${join(dir, 'pid')}'`,
    ];
    const [config, users] = [join(dir, 'pgpool.conf'), join(dir, 'pcp.conf')];
    chmodSync(dir, 0o777);
    writeFileSync(config, `${lines.join('\n')}\n`, { mode: 0o644 });
    writeFileSync(users, '', { mode: 0o644 });
    const options = { ...asUser(runUser()), cwd: dir };
    const child = spawn('pgpool', ['-n', '-f', config, '-F', users], {
      ...options,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    await once(child, 'spawn');
    let output = '';
    child.stderr.on('data', (bytes: Buffer) => (output = (output + bytes.toString()).slice(-10_000)));
    const ended = once(child, 'exit');
    stopPgpool = () => {
      child.kill('SIGINT');
      return ended;
    };
    await waitFor('pgpool-II listens', () => output.includes('successfully started'), { describe: () => output });
    return { ports: [port], proxies: [], stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

type Pgpool = Pick<Target, 'ports' | 'proxies' | 'stop'>;
