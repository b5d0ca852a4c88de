import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  judgeAdopted,
  judgeFounder,
  type DataDigest,
  type LineageReport,
  type LineageReports,
  type Verdict,
} from '../cluster/core/lineage.ts';
import { IdentityError, type NodeIdentity } from '../cluster/identity/node-identity.ts';
import type { Heartbeat } from '../cluster/messages.ts';
import { SINCE_0_11 } from '../commit/core/protocol-version.ts';
import { isFollower, type Config } from '../config/schema.ts';
import { RESTORE_FILE, RESTORE_SCHEMA } from '../features/backup/restore-file.ts';
import { areEmpty, digestData } from '../features/comparison/server-digest.ts';
import { foreignSlots } from '../features/reclone/foreign-slots.ts';
import { REQUEST_FILE } from '../features/reclone/recloner.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { AwaitsCopy, AwaitsPeers } from '../replication/databases/connector.ts';
import { chooseDatabases, findDatabases, pickDatabases } from '../replication/databases/known-databases.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { readStateFile } from '../runtime/state-file.ts';
import { localServer } from './job-parts.ts';
import { otherNodes, othersWithData } from './parts.ts';

export interface LineageParts {
  readonly identity: NodeIdentity;
  readonly lastHeartbeatOf: (node: NodeId) => Heartbeat | undefined;
  readonly log: Logger;
}

/** One reading of a founder's data. */
interface Reading {
  readonly data: DataDigest;
  /** The server's snapshot before the reading. While it stays the same, nothing has been written. */
  readonly snapshot: string;
  /** The monotonic times at which the reading began and ended. */
  readonly begunAt: number;
  readonly endedAt: number;
}

/** A founder whose server is being written to spends at most one part in this many of its time reading it again. */
const PAUSE_FACTOR = 10;

const SNAPSHOT = 'SELECT pg_catalog.pg_current_snapshot()::pg_catalog.text AS snapshot';

/**
 * Gathers the facts for cluster/core/lineage.ts, and acts on its verdicts. The checks throw until the server may be
 * used, and are repeated with each attempt to connect.
 */
export class LineageCheck {
  readonly #config: Config;
  readonly #parts: LineageParts;
  readonly #stopping = new AbortController();
  #reading: Reading | undefined;
  #running: Promise<void> | undefined;
  #failure: Error | undefined;
  /** The monotonic time since which the founders have agreed with this server's data. */
  #agreedAt: number | undefined;

  constructor(config: Config, parts: LineageParts) {
    this.#config = config;
    this.#parts = parts;
  }

  stop(): void {
    this.#stopping.abort();
  }

  get isCopyRequested(): boolean {
    return existsSync(join(this.#config.dataDir, REQUEST_FILE));
  }

  /** The report for this node's heartbeats. A settled node sends one only while another node needs it. */
  get report(): LineageReport | undefined {
    const { identity, lastHeartbeatOf } = this.#parts;
    if (identity.hasPostgres) {
      const isNeeded = (node: NodeId): boolean => (lastHeartbeatOf(node)?.lineage?.state ?? 'settled') !== 'settled';
      if (!othersWithData(this.#config).some(isNeeded)) return undefined;
      return { state: 'settled', data: identity.founding?.data, logs: identity.knownLogs };
    }
    if (this.isCopyRequested) return { state: 'withdrawn' };
    const data = identity.founding?.data ?? this.#reading?.data;
    return data === undefined ? { state: 'unknown' } : { state: 'offered', data };
  }

  get #reports(): LineageReports {
    return new Map(otherNodes(this.#config).map((node) => [node, reportIn(this.#parts.lastHeartbeatOf(node))]));
  }

  /** Checks data that `pgmm adopt` has accepted, and that belonged to the decision log `ancestor` before. */
  checkAdopted(ancestor: string): void {
    const { type } = judgeAdopted(ancestor, this.#parts.identity.knownLogs, this.#reports);
    if (type === 'descends') return;
    if (this.isCopyRequested) throw new AwaitsCopy();
    if (type === 'undecided') throw new AwaitsPeers("another node must confirm that the adopted data is the cluster's");
    const reason = 'the adopted data comes from another cluster of the same name';
    throw new IdentityError({ code: 'unrelated', reason });
  }

  /** Checks a server that has no row in multimaster.membership. `client` can be connected to any of its databases. */
  async checkNew(client: ControlClient, systemIdentifier: string): Promise<void> {
    const { identity } = this.#parts;
    if (this.isCopyRequested) throw new AwaitsCopy();
    if (identity.origin === 'joined' || isFollower(this.#config)) return this.#refuseUnrelated(client);
    if (this.#config.nodes.length === 1) return;
    if (identity.origin === undefined) throw new AwaitsPeers('a new server is not used before its node can vote');
    // An unfinished installation has changed the server, which would no longer match the other founders'.
    const isCompared = identity.founding?.systemIdentifier === systemIdentifier;
    if (!isCompared && otherNodes(this.#config).length > 0) await this.#compare(client, systemIdentifier);
  }

  async #compare(client: ControlClient, systemIdentifier: string): Promise<void> {
    const { identity } = this.#parts;
    const { snapshot } = (await client.ask<{ snapshot: string }>(SNAPSHOT)).rows[0];
    const reading = this.#reading;
    const verdict: Verdict =
      reading === undefined ? { type: 'undecided' } : judgeFounder(this.#config.node, reading.data, this.#reports);
    const now = performance.now();
    this.#agreedAt = verdict.type === 'descends' ? (this.#agreedAt ?? now) : undefined;
    const isCurrent = reading?.snapshot === snapshot;
    // Other databases of the server may be written to all the time, so one more reading must be enough.
    if (reading !== undefined && this.#agreedAt !== undefined && (isCurrent || reading.begunAt >= this.#agreedAt)) {
      // A missing database could be created with other contents after the comparison.
      chooseDatabases(await findDatabases(client), this.#config.databases);
      return identity.persistFounding({ systemIdentifier, data: reading.data });
    }
    if (verdict.type === 'unrelated') await this.#requestCopyIfEmpty(client);
    const isDue = reading === undefined || now - reading.endedAt >= PAUSE_FACTOR * (reading.endedAt - reading.begunAt);
    if (!isCurrent && (isDue || verdict.type === 'descends'))
      await this.#beginReading(client, systemIdentifier, snapshot);
    if (this.#failure !== undefined) throw this.#failure;
    if (verdict.type === 'unrelated')
      throw new IdentityError({
        code: 'unrelated',
        reason: 'the cluster has begun with other data than this server has',
      });
    if (verdict.type !== 'founders-differ') throw new AwaitsPeers('the data of the new servers is being compared');
    const groups = verdict.groups.map((nodes) => `node${nodes.length > 1 ? 's' : ''} ${nodes.join(', ')}`);
    throw new IdentityError({ code: 'founders-differ', reason: `the data differs between ${groups.join(' and ')}` });
  }

  /** Reads the data in the background, because that can take hours, during which the status must say why. */
  async #beginReading(client: ControlClient, systemIdentifier: string, snapshot: string): Promise<void> {
    if (this.#running !== undefined) return;
    const config = this.#config;
    const begunAt = performance.now();
    const databases = pickDatabases(await findDatabases(client), config.databases);
    const options = { withTypeOids: config.typeOids === 'cluster', signal: this.#stopping.signal };
    const restored = restoredData(config, systemIdentifier);
    this.#running = (
      restored === undefined ? digestData(localServer(config), databases, options) : Promise.resolve(restored)
    )
      .then(
        (data) => {
          this.#reading = { data, snapshot, begunAt, endedAt: performance.now() };
          this.#failure = undefined;
        },
        (error: unknown) => void (this.#failure = error as Error),
      )
      .finally(() => (this.#running = undefined));
  }

  async #refuseUnrelated(client: ControlClient): Promise<never> {
    await this.#requestCopyIfEmpty(client);
    const reason = "this server has neither founded the cluster nor received a copy of a member's data";
    throw new IdentityError({ code: 'unrelated', reason });
  }

  /** With `reclone.mode: automatic`, does what `pgmm replace` does, if a copy can destroy nothing on this server. */
  async #requestCopyIfEmpty(client: ControlClient): Promise<void> {
    const config = this.#config;
    if (config.reclone.mode !== 'automatic' || otherNodes(config).length === 0) return;
    const databases = (await findDatabases(client)).present.filter(({ name }) => name !== 'template0');
    const names = databases.map(({ name }) => name);
    if (databases.some(({ allowed }) => !allowed) || !(await areEmpty(localServer(config), names))) return;
    const slots = await foreignSlots(config);
    if (slots instanceof Error) throw slots;
    if (slots.length > 0) return;
    this.#parts.log.warn("this server is empty, and takes a copy of another node's data");
    writeFileSync(join(config.dataDir, REQUEST_FILE), '', { flag: 'a' });
    throw new AwaitsCopy();
  }
}

/** Servers restored from one backup to one target are equal, so a recovery need not wait until all is read. */
function restoredData({ dataDir, cluster }: Config, systemIdentifier: string): DataDigest | undefined {
  const restore = readStateFile(join(dataDir, RESTORE_FILE), RESTORE_SCHEMA);
  if (restore?.cluster !== cluster.name || restore.systemIdentifier !== systemIdentifier) return undefined;
  return { isEmpty: false, major: 0, portable: `restored as ${cluster.name}`, exact: '' };
}

function reportIn(beat: Heartbeat | undefined): LineageReport {
  if (beat === undefined) return { state: 'unknown' };
  const isOld = beat.version < SINCE_0_11;
  return beat.lineage ?? { state: isOld && beat.postgres ? 'settled' : 'unknown' };
}
