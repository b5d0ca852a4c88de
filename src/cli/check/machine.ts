import { access, constants, mkdtemp, open, rm, statfs } from 'node:fs/promises';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { dirname, join } from 'node:path';
import { allNodes, isWitness, type Config, type NodeConfig } from '../../config/schema.ts';
import { lockHolder } from '../../runtime/directory-lock.ts';
import { missingOptions } from '../../runtime/sockets.ts';
import { failed, ok, warning } from './result.ts';
import type { CheckResult } from './result.ts';

const PEER_TIMEOUT_MS = 2000;
/** An fsync slower than this limits each client to fewer than 50 commits per second. */
const SLOW_FSYNC_MS = 20;
const FSYNC_ROUNDS = 5;
/** The statfs(2) types of tmpfs and ramfs, which lose their contents in a power failure. */
const VOLATILE = new Set([0x0102_1994, 0x8584_58f6]);

/** Runs the checks that do not involve PostgreSQL: TCP keepalive, `data_dir`, and whether the peers are reachable. */
export async function checkMachine(config: Config): Promise<CheckResult[]> {
  const others = allNodes(config).filter(({ id }) => id !== config.node);
  return [checkKeepalive(), await checkDataDir(config.dataDir), ...(await Promise.all(others.map(checkPeer)))];
}

/** Checks that this installation can set the socket options of the `keepalive` setting. */
export function checkKeepalive(missing = missingOptions()): CheckResult {
  if (missing === undefined) return ok('keepalive', 'can be set');
  const found = `user_timeout has no effect, and the system's value applies: ${missing}`;
  return warning('keepalive', found, 'Install pgmm with its optional packages: npm install --include=optional …');
}

async function checkDataDir(dataDir: string): Promise<CheckResult> {
  const existing = await nearestExisting(dataDir);
  try {
    await access(existing, constants.W_OK | constants.X_OK);
    const { type } = await statfs(existing);
    if (VOLATILE.has(type)) {
      return failed(
        'data_dir',
        `${dataDir} is in memory: a power failure would lose the decision log`,
        'Use a directory on a disk.',
      );
    }
    const ms = await measureFsync(existing);
    const found = `${dataDir}${existing === dataDir ? '' : ' (will be created)'}, fsync takes ${ms.toFixed(1)} ms`;
    if (ms <= SLOW_FSYNC_MS) return ok('data_dir', found);
    return warning('data_dir', found, 'Every commit waits for at least one fsync here: use a faster disk.');
  } catch (error) {
    const user = process.env['USER'] ?? 'the user of pgmm';
    const fix = `mkdir -p ${dataDir} && chown ${user} ${dataDir}`;
    return failed('data_dir', error instanceof Error ? error.message : String(error), fix);
  }
}

async function nearestExisting(path: string): Promise<string> {
  try {
    await access(path);
    return path;
  } catch {
    const parent = dirname(path);
    return parent === path ? path : await nearestExisting(parent);
  }
}

/** Returns the median duration of a few fsyncs, in milliseconds. Throws if the file system cannot fsync. */
async function measureFsync(parent: string): Promise<number> {
  const folder = await mkdtemp(join(parent, '.pgmm-check-'));
  try {
    await using file = await open(join(folder, 'fsync'), 'w');
    const times: number[] = [];
    for (let round = 0; round < FSYNC_ROUNDS; round++) {
      const start = performance.now();
      await file.write('x'.repeat(512));
      await file.datasync();
      times.push(performance.now() - start);
    }
    return times.sort((a, b) => a - b)[Math.floor(FSYNC_ROUNDS / 2)];
  } finally {
    await rm(folder, { recursive: true });
  }
}

/** Returns the reason why a TCP connection to the address fails, or undefined if it succeeds. */
export function whyUnreachable({ host, port }: NodeConfig['peer']): Promise<string | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: PEER_TIMEOUT_MS });
    const settle = (result: string | undefined): void => {
      socket.destroy();
      resolve(result);
    };
    socket.once('connect', () => settle(undefined));
    socket.once('timeout', () => settle('no answer'));
    socket.once('error', (error) => settle(error.message || 'not reachable'));
  });
}

/** Reports configured ports that another program is using. PgBouncer, for example, also defaults to port 6432. */
export async function checkPorts(config: Config): Promise<CheckResult[]> {
  if (lockHolder(config.dataDir) !== undefined) return [];
  const { listen, peerListen, admin } = config;
  const addresses = { ...(!isWitness(config) && { listen }), peer_listen: peerListen, admin };
  const results: CheckResult[] = [];
  for (const [name, { host, port }] of Object.entries(addresses)) {
    const server = createServer();
    const error = await once(server.listen({ host, port }), 'listening').then(
      () => void server.close(),
      (cause: unknown) => (cause as Error).message,
    );
    if (error !== undefined) results.push(failed(`${name}.port`, error, `Free port ${port}, or change ${name}.port.`));
  }
  return results;
}

/** Checks that a peer's port is reachable. A failure is only a warning, as the peer may not have been started yet. */
async function checkPeer({ id, peer }: NodeConfig): Promise<CheckResult> {
  const title = `node ${id}`;
  const at = `${peer.host}, port ${peer.port}`;
  const problem = await whyUnreachable(peer);
  if (problem === undefined) return ok(title, `reachable at ${at}`);
  return warning(
    title,
    `${problem} (${at})`,
    'Start pgmm there, open the port in the firewall, or correct nodes[].peer.',
  );
}
