import { access, constants, readdir, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import type { Dated, DiskSpace, Failure, Observations } from '../admin/diagnosis/observations.ts';
import type { PeerLogs } from '../cluster/identity/peer-logs.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { ClusterNode } from '../cluster/node.ts';
import { PASSWORDS } from '../config/own-passwords.ts';
import type { Config } from '../config/schema.ts';
import { LogCorruption } from '../consensus/log-recovery.ts';
import { errorCode } from '../postgres/errors.ts';
import type { ServerUsage } from '../postgres/server-usage.ts';
import { AwaitsCopy, AwaitsPeers } from '../replication/databases/connector.ts';
import { PgError } from '../runtime/errors.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { StateFileDamaged } from '../runtime/state-file.ts';
import { inDatabase } from './operations/own-connection.ts';

/** The milliseconds between two calls of `Observer.measure`. */
export const MEASURE_EVERY = 5000;

interface ObserverParts {
  readonly config: Config;
  readonly node: ClusterNode;
  readonly links: PeerLinks;
  readonly peerLogs: PeerLogs;
  readonly log: Logger;
  /** A witness has no server. */
  readonly server?: { readonly isUp: () => boolean; readonly usage: () => Promise<ServerUsage> };
}

interface Timed<Value> {
  readonly value: Value;
  /** Monotonic milliseconds. */
  readonly at: number;
}

const dated = <Value>(timed: Timed<Value> | undefined): Dated<Value> | undefined =>
  timed && { value: timed.value, ageMs: Math.round(performance.now() - timed.at) };

/** The last result of a repeated measurement. While the measurement hangs or fails, that result grows stale. */
class Measurement<Value> {
  last: Timed<Value> | undefined;
  #isRunning = false;

  async repeat(read: () => Promise<Value>): Promise<void> {
    if (this.#isRunning) return;
    this.#isRunning = true;
    try {
      this.last = { value: await read(), at: performance.now() };
    } finally {
      this.#isRunning = false;
    }
  }
}

/** Collects dated facts about the peers, the disks and PostgreSQL, for the diagnosis of a proxy or a witness. */
export class Observer {
  readonly #parts: ObserverParts;
  readonly #startedAt = performance.now();
  readonly #dataDir = new Measurement<DiskSpace | Failure>();
  readonly #postgresDisk = new Measurement<DiskSpace | undefined>();
  readonly #usage = new Measurement<ServerUsage>();
  readonly #login = new Measurement<Failure | undefined>();
  /** Remembered while PostgreSQL is down, because a full disk may be the reason. */
  #postgresDirectory: string | undefined;

  constructor(parts: ObserverParts) {
    this.#parts = parts;
    this.#postgresDirectory = parts.config.reclone.dataDirectory;
  }

  /** An open link alone proves nothing: it stays open if the peer hangs, and for a while after a power failure. */
  isReachable(id: NodeId): boolean {
    const { config, node, links } = this.#parts;
    const silence = node.heartbeatTimes.silenceOf(id, performance.now()) ?? Infinity;
    return links.isUp(id) && silence < config.heartbeat.timeout;
  }

  get observations(): Observations {
    const { config, node, links, peerLogs } = this.#parts;
    const now = performance.now();
    const usage = dated(this.#usage.last);
    return {
      uptimeMs: now - this.#startedAt,
      heartbeatTimeoutMs: config.heartbeat.timeout,
      peers: links.peers.map((id) => ({
        id,
        silentMs: node.heartbeatTimes.silenceOf(id, now),
        clockSkewMs: node.heartbeatTimes.skewOf(id),
        nodes: node.lastHeartbeatOf(id)?.nodes?.split(' ').map(Number),
        handshake: dated(links.failedHandshake(id)),
        regression: dated(peerLogs.lastRegression(id)),
      })),
      dataDir: dated(this.#dataDir.last),
      postgresDisk: dated(this.#postgresDisk.last),
      postgresConnections: usage,
      archiver: usage && { ...usage, value: usage.value.archiver },
      login: dated(this.#login.last),
      shortages: node.core.health.shortages,
      settingDifferences: node.core.settingDifferences,
    };
  }

  measure(): void {
    const { config, log } = this.#parts;
    Promise.all([
      this.#dataDir.repeat(() => examineDataDir(config.dataDir).catch(asFailure)),
      this.#measureServer(),
      this.#login.repeat(() => this.#retryLogin()),
      this.#postgresDisk.repeat(() => this.#readPostgresDisk()),
    ]).catch((error: unknown) => log.info({ err: error }, 'could not measure the resources of PostgreSQL'));
  }

  async #measureServer(): Promise<void> {
    const { config, server } = this.#parts;
    if (server?.isUp() !== true) {
      this.#usage.last = undefined;
      return;
    }
    await this.#usage.repeat(server.usage);
    const isLocal = /^(\/|127\.|::1$|localhost$)/.test(config.postgres.host);
    if (isLocal) this.#postgresDirectory = this.#usage.last?.value.directory ?? this.#postgresDirectory;
  }

  /** Open connections outlive a refused password, so only another login shows whether it is still refused. */
  async #retryLogin(): Promise<Failure | undefined> {
    const { config, server } = this.#parts;
    if (server?.isUp() !== true || config.postgres[PASSWORDS]?.isRefused !== true) return undefined;
    return await inDatabase(config, config.postgres.database, () => Promise.resolve(undefined)).catch(asFailure);
  }

  async #readPostgresDisk(): Promise<DiskSpace | undefined> {
    const directory = this.#postgresDirectory;
    if (directory === undefined) return undefined;
    const disks = await Promise.all([directory, join(directory, 'pg_wal')].map(visibleSpace));
    return disks
      .flatMap((disk) => disk ?? [])
      .sort((a, b) => a.free - b.free)
      .at(0);
  }
}

async function readSpace(path: string): Promise<DiskSpace> {
  const { bavail, blocks, bsize } = await statfs(path);
  // A file system without a size limit reports no blocks at all.
  return { path, free: blocks === 0 ? Number.MAX_SAFE_INTEGER : bavail * bsize, size: blocks * bsize };
}

/** Returns undefined for a directory that this process cannot see, such as one of another user or container. */
export async function visibleSpace(path: string): Promise<DiskSpace | undefined> {
  try {
    return await readSpace(path);
  } catch (error) {
    if (['ENOENT', 'ENOTDIR', 'EACCES'].includes(errorCode(error))) return undefined;
    throw error;
  }
}

async function examineDataDir(dataDir: string): Promise<DiskSpace | Failure> {
  const log = join(dataDir, 'raft');
  await access(dataDir, constants.W_OK);
  const hasLog = (await readdir(log)).some((name) => name.startsWith('log-'));
  return hasLog ? await readSpace(dataDir) : { code: 'ENOENT', message: `${log} contains no decision log` };
}

export function asFailure(error: unknown): Failure {
  const { name, message } = error as Error;
  if (error instanceof LogCorruption) return { code: 'log-damaged', message };
  if (error instanceof StateFileDamaged) return { code: 'state-damaged', message };
  if (error instanceof AwaitsCopy) return { code: 'awaits-copy', message };
  if (error instanceof AwaitsPeers) return { code: 'awaits-peers', message };
  return { code: errorCode(error) || (error instanceof PgError ? error.sqlstate : name), message };
}
