import { constants, open, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { CheckedEvent, CheckedResource } from '../cluster/core/health/checks.ts';
import type { Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { errorCode } from '../postgres/errors.ts';
import { FLUSH_WAL } from '../postgres/flush-wal.ts';
import type { Logger } from '../runtime/log.ts';
import { Lifecycle } from '../runtime/lifecycle.ts';
import { withoutSegmentSwitches, Workload } from './workload.ts';

/** A file in `data_dir`, whose contents mean nothing. */
const FLUSHED_FILE = 'flush-check';
/** The milliseconds for which the processor's check sleeps. */
const SLEEP = 50;
const RECONNECT_INTERVAL = 5000;
const LOCK_NOT_AVAILABLE = '55P03';

/** The number of the WAL segment that has the last flushed byte. */
const SEGMENT = {
  name: 'pgmm_segment',
  text: `SELECT div(pg_current_wal_flush_lsn() - '0/1',
    pg_size_bytes(current_setting('wal_segment_size')))::float8 AS n`,
};

/** PostgreSQL 19 reports the progress of CLUSTER and VACUUM FULL under the name REPACK. */
const SERVER_WORK = {
  name: 'pgmm_server_work',
  text: `SELECT (pg_current_wal_insert_lsn() - '0/0')::float8 AS wal,
    EXISTS (SELECT FROM unnest(ARRAY['CREATE INDEX', 'BASEBACKUP',
      CASE WHEN current_setting('server_version_num')::int >= 190000 THEN 'REPACK' ELSE 'CLUSTER' END]) c,
      pg_stat_get_progress_info(c))
    OR EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE backend_type = 'checkpointer' AND wait_event_type = 'IO')
    AS bulk`,
};

interface Options {
  readonly config: Config;
  readonly log: Logger;
  readonly isServerUp: () => boolean;
  /** The bytes that this proxy has exchanged with its peers. */
  readonly peerBytes: () => number;
}

async function timed(work: () => Promise<unknown>): Promise<number> {
  const begun = performance.now();
  await work();
  return performance.now() - begun;
}

/** Times trivial operations on this node's resources (docs/internals/health.md). */
export class ResourceChecks {
  readonly #options: Options;
  readonly #workload = new Workload();
  /** The last error of each failing check, so that it is logged once. */
  readonly #failures = new Map<string, string>();
  /** No other work shares the connection, because it would count as latency. */
  #client: ControlClient | undefined;
  #connectAt = 0;
  #file: FileHandle | undefined;
  readonly #lifecycle = new Lifecycle();

  constructor(options: Options) {
    this.#options = options;
  }

  /** Never rejects. A resource that fails is not slow, and other parts of the proxy handle its failure. */
  async run(resource: CheckedResource): Promise<CheckedEvent> {
    let latency: number | undefined;
    try {
      latency = this.#lifecycle.isStopped() ? undefined : await this.#measure(resource);
      this.#failures.delete(resource);
    } catch (error) {
      this.#logFailure(resource, error);
    }
    return { type: 'checked', resource, latency, allowance: this.#workload.allowance(performance.now()) };
  }

  /** Does not wait, because the disk or the server may hang. */
  stop(): void {
    this.#lifecycle.stop();
    Promise.all([this.#client?.end(), this.#file?.close()]).catch((error: unknown) => this.#logFailure('stop', error));
  }

  async #measure(resource: CheckedResource): Promise<number | undefined> {
    if (resource === 'processor') return await this.#measureProcessor();
    if (resource === 'data_dir') return await this.#measureDisk();
    const client = this.#client;
    if (client === undefined) return void this.#connect();
    if (resource === 'postgres') return await timed(() => client.query(';'));
    // The proxy must not write to a server that it has refused.
    if (!this.#options.isServerUp()) return undefined;
    const { wal, bulk } = (await client.ask<{ wal: number; bulk: boolean }>(SERVER_WORK)).rows[0];
    this.#workload.onServer(performance.now(), wal, bulk);
    const segment = async (): Promise<number> => (await client.ask<{ n: number }>(SEGMENT)).rows[0].n;
    const first = await segment();
    const latency = await timed(() => client.query(FLUSH_WAL));
    return withoutSegmentSwitches(latency, (await segment()) - first);
  }

  async #measureProcessor(): Promise<number> {
    const lag = Math.max(0, (await timed(() => sleep(SLEEP))) - SLEEP);
    const { user, system } = process.cpuUsage();
    this.#workload.onProxy(performance.now(), (user + system) / 1000, this.#options.peerBytes(), lag);
    return lag;
  }

  async #measureDisk(): Promise<number | undefined> {
    const path = join(this.#options.config.dataDir, FLUSHED_FILE);
    const file = (this.#file ??= await open(path, constants.O_WRONLY | constants.O_CREAT, 0o600));
    if (this.#lifecycle.isStopped()) {
      this.stop();
      return undefined;
    }
    await file.write('\n', 0);
    return await timed(() => file.datasync());
  }

  async #connect(): Promise<void> {
    const { config, isServerUp } = this.#options;
    if (performance.now() < this.#connectAt || !isServerUp()) return;
    this.#connectAt = Infinity;
    try {
      // A wait for a lock on a catalog is not slowness.
      const client = await connect(config, config.databases[0], 'pgmm health', { lock_timeout: '10ms' });
      client.once('end', () => (this.#client = undefined));
      this.#client = client;
      if (this.#lifecycle.isStopped()) this.stop();
    } catch (error) {
      this.#logFailure('connection', error);
    } finally {
      this.#connectAt = performance.now() + RECONNECT_INTERVAL;
    }
  }

  #logFailure(step: string, error: unknown): void {
    const { message } = error as Error;
    // While a check fails, the cluster cannot tell that this node is slow. Only a lock timeout is expected.
    const level = step !== 'connection' && errorCode(error) === LOCK_NOT_AVAILABLE ? 'info' : 'warn';
    if (this.#failures.get(step) !== message) this.#options.log[level]({ step }, `a latency check failed: ${message}`);
    this.#failures.set(step, message);
  }
}
