import { performance } from 'node:perf_hooks';
import { isChecksumFailure } from '../commit/checksum.ts';
import type { CommitProgress } from '../commit/core/commit-progress.ts';
import { parseGid } from '../commit/gid.ts';
import { SINCE_0_11 } from '../commit/core/protocol-version.ts';
import { tableOf } from '../commit/core/reports.ts';
import type { SchemaUse } from '../commit/core/schema-order.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import type { KnownDatabase } from '../replication/databases/known-databases.ts';
import type { ChangedTables } from '../replication/decode/transaction-records.ts';
import type { Blocker, ReplicaEvents } from '../replication/events.ts';
import type { HeadStartMessage } from '../replication/core/offer.ts';
import type { HeadStartOutcome } from '../replication/core/received-offers.ts';
import type { UnseenWal } from '../replication/slots/slots.ts';
import type { PgError } from '../runtime/errors.ts';
import { faultPoint } from '../runtime/fault-points.ts';
import type { RecordSource, RemoteSource } from '../replication/apply/pieces.ts';
import { formatLsn, type Gid, type LogIndex, type Lsn, type NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { BypassLocation, BypassRecord } from './bypass-record.ts';
import type { LineageReport } from './core/lineage.ts';
import type { CatchUp } from './catch-up/catch-up.ts';
import type { ClientCommits, CommitObserver } from './clients/client-commits.ts';
import type { NodeEffect } from './core/types.ts';
import { toReport } from './error-reports.ts';
import type { HistoryClient } from './catch-up/history-client.ts';
import type { EarlyWrites } from './early-writes.ts';
import type { BulkMessage, PeerMessage } from './messages.ts';
import type { CloneReceiver, LocalNode, PeerSender, Replica } from './ports.ts';
import { RemoteChanges } from './remote-changes.ts';

/** Hooks for metrics. */
export interface DataObserver extends Pick<CommitObserver, 'conflict'> {
  replayed(rows: number, seconds: number): void;
  headStartReplayed(rows: number): void;
  headStartEnded(outcome: HeadStartOutcome): void;
  bypassed(database: string): void;
  checksumFailed(): void;
}

/** `node`, `replica` and `commits` are functions because those objects need the LocalData, and are created after it. */
export interface LocalDataOptions {
  readonly self: NodeId;
  readonly node: () => LocalNode;
  readonly replica: () => Replica;
  readonly commits: () => Pick<ClientCommits, 'mark' | 'onProgress'>;
  /** Makes the job runner of a database check for work. */
  readonly checkJobs: (database: string) => void;
  /** Called when the sequence blocks of a database may have changed. */
  readonly checkSequences: (database: string, sequences?: readonly string[]) => void;
  readonly earlyWrites: Pick<EarlyWrites, 'accept' | 'copyMark'>;
  readonly catchUp: CatchUp;
  readonly history: HistoryClient;
  readonly cloneClient: CloneReceiver;
  readonly links: Pick<PeerSender, 'send'>;
  /** The timeout for fetching one piece of a large transaction from its origin, in milliseconds. */
  readonly fetchTimeout: number;
  readonly bypasses: Pick<BypassRecord, 'isEmpty' | 'add' | 'addUnseen'>;
  /**
   * During a reclone, returns a log index. Peers must retain their history after that index, so that this node can
   * catch up once it has installed the copy. The index can be below this node's committed index.
   */
  readonly needed: () => LogIndex | undefined;
  readonly lineage: () => LineageReport | undefined;
  readonly log: Logger;
  readonly observer: DataObserver;
}

/** The actions that NodeCore requests on the local PostgreSQL. */
export type DataEffect = Extract<
  NodeEffect,
  {
    type:
      | 'commit'
      | 'apply'
      | 'cancel-apply'
      | 'rollback-prepared'
      | 'overrule-backend'
      | 'recover'
      | 'release'
      | 'missing'
      | 'gap';
  }
>;

/** The minimum interval between two progress reports of one replay or decoder, in milliseconds. */
const PROGRESS_INTERVAL = 1000;

/**
 * Connects the NodeCore state machine to the local PostgreSQL. It performs the actions that NodeCore requests, and
 * reports the results as events. It also supplies the changes to replay, which arrive with a transaction's
 * announcement, are fetched from its origin, or come from a donor's history.
 */
export class LocalData implements ReplicaEvents {
  readonly #options: LocalDataOptions;
  readonly #sources = new Map<Gid, RecordSource>();
  readonly #remote: RemoteChanges;
  readonly #progressSent = new Map<Gid, number>();
  /** When the progress of each database's decoder was last reported. */
  readonly #decodingReported = new Map<string, number>();

  constructor(options: LocalDataOptions) {
    this.#options = options;
    this.#remote = new RemoteChanges((to, message) => options.links.send(to, message), options.fetchTimeout);
  }

  /** Whether writes have bypassed this node's proxy, or may have. No other node has such writes. */
  get bypassed(): boolean {
    return !this.#options.bypasses.isEmpty;
  }

  get copyMark(): number | undefined {
    return this.#options.earlyWrites.copyMark;
  }

  get needed(): LogIndex | undefined {
    return this.#options.needed();
  }

  get lineage(): LineageReport | undefined {
    return this.#options.lineage();
  }

  perform(effect: DataEffect): void {
    const { self, catchUp, commits, log, observer } = this.#options;
    const replica = this.#options.replica();
    switch (effect.type) {
      case 'commit':
        commits().mark(effect.entry, 'decided');
        faultPoint(`${roleIn(effect.entry.gid, self)}.commit.before-send`);
        return replica.requests.commit(effect.entry);
      case 'apply':
        return this.#apply(effect.gid, effect.database);
      case 'cancel-apply':
        observer.conflict('replay_refused');
        catchUp.drop(effect.gid);
        return replica.requests.cancelApply(effect.gid);
      case 'rollback-prepared':
        return replica.requests.rollbackPrepared(effect.gid, effect.database);
      case 'overrule-backend':
        return void replica.abortBackend(effect.pid, effect.error).then((hasEnded) => {
          if (hasEnded)
            observer.conflict('client_aborted', { database: effect.database, table: tableOf(effect.error) });
        });
      case 'recover':
        catchUp.reset();
        return replica.recover();
      case 'release':
        this.#sources.delete(effect.gid);
        this.#progressSent.delete(effect.gid);
        this.#remote.drop(effect.gid);
        return replica.release(effect.gid);
      case 'missing':
        return catchUp.need(effect);
      case 'gap':
        log.warn(
          { from: effect.from, to: effect.to },
          'PostgreSQL is behind the start of the decision log: requesting history from other nodes',
        );
        void catchUp.fillGap(effect.from, effect.to);
        return;
    }
  }

  #apply(gid: Gid, database: string): void {
    const source = this.#sources.get(gid);
    if (source === undefined) {
      this.#options.node().step({
        type: 'applied',
        gid,
        error: { sqlstate: 'XX000', message: `the changes of "${gid}" are not available on this node` },
      });
    } else {
      this.#options.replica().requests.apply(gid, database, source);
    }
  }

  forgetDatabase(database: string): void {
    this.#decodingReported.delete(database);
  }

  // ---- messages from peers

  /**
   * Stores the changes of a transaction that a peer has announced. If the announcement does not contain them, stores
   * where to fetch them. Call this before NodeCore gets the announcement, because NodeCore may request the replay
   * immediately.
   */
  keepSource(from: NodeId, { gid, members, data }: Extract<PeerMessage, { t: 'announce' }>): void {
    if (this.#sources.has(gid)) return;
    this.#sources.set(gid, data === undefined ? this.#remote.source(gid, from) : { type: 'inline', members, data });
  }

  /**
   * If the transaction will not be replayed, drops the changes that `keepSource` stored, which would otherwise leak.
   * For example, a node that is not a member ignores announced transactions; they are announced again at its admission.
   */
  dropUnused(gid: Gid): void {
    const state = this.#options.node().core.participant.state(gid);
    if (state !== 'waiting' && state !== 'applying') this.#sources.delete(gid);
  }

  onOffer(from: NodeId, message: HeadStartMessage): void {
    const { headStarts, offers } = this.#options.replica();
    switch (message.t) {
      case 'offer':
        return headStarts.onOffer(from, message);
      case 'offer-end':
        headStarts.onWithdrawn(from, message.name);
        return this.#remote.drop(message.name);
      case 'offer-ended':
        return offers.onConfirmed(from, message.name);
    }
  }

  onLinkDown(peer: NodeId): void {
    this.#options.replica().headStarts.onLinkDown(peer);
    this.#options.cloneClient.onDown(peer);
    this.#options.history.onDown(peer);
  }

  onBulk(from: NodeId, message: BulkMessage): void {
    const { history, cloneClient } = this.#options;
    if ('pieces' in message) history.onAnswer(from, message);
    else if ('clone' in message) cloneClient.onAnswer(from, message);
    else this.#remote.onChunk(from, message);
  }

  // ---- events from PostgreSQL; see ReplicaEvents

  up(committed: LogIndex, progress: CommitProgress, prepared: ReadonlyMap<Gid, string>): void {
    this.#options.node().onPostgres({ type: 'postgres-up', committed, progress, prepared });
    for (const database of this.#options.replica().databases) {
      this.jobsChanged(database);
      this.sequencesChanged(database);
    }
  }

  down(): void {
    this.#options.catchUp.reset();
    this.#options.node().onPostgres({ type: 'postgres-down' });
  }

  readiness(problem: string | undefined): void {
    this.#options.node().step({ type: 'readiness', problem });
  }

  jobsChanged(database: string): void {
    this.#options.checkJobs(database);
  }

  sequencesChanged(database: string, sequences?: readonly string[]): void {
    this.#options.checkSequences(database, sequences);
  }

  memberCommitted(gid: Gid): void {
    this.#options.node().step({ type: 'member-committed', gid });
  }

  committed(index: LogIndex, gid: Gid | undefined): void {
    if (gid !== undefined) faultPoint(`${roleIn(gid, this.#options.self)}.commit.answered`);
    this.#options.node().step({ type: 'committed', index });
  }

  async awaitAllMembers(index: LogIndex): Promise<void> {
    const node = this.#options.node();
    node.step({ type: 'notifies', index });
    await node.conditions.until(() => node.core.isOnAllMembers(index));
  }

  rolledBack(gid: Gid): void {
    this.#options.node().step({ type: 'rolled-back', gid });
  }

  blocked(gid: Gid, holder: Blocker, table: string | undefined): void {
    const { catchUp, node } = this.#options;
    catchUp.onBlocked(gid, holder, table);
    const isFetched = holder.type === 'transaction' && catchUp.hasFetched(holder.gid);
    node().step({ type: 'blocked', gid, holder: isFetched ? { ...holder, isFetched } : holder, table });
  }

  replayed(rows: number, seconds: number): void {
    this.#options.observer.replayed(rows, seconds);
  }

  headStartsChanged(): void {
    this.#options.commits().onProgress?.();
  }

  headStartReplayed(rows: number): void {
    this.#options.observer.headStartReplayed(rows);
  }

  headStartEnded(outcome: HeadStartOutcome): void {
    this.#options.observer.headStartEnded(outcome);
  }

  applied(gid: Gid, error: ErrorReport | undefined): void {
    const { catchUp, node, observer, log } = this.#options;
    if (error === undefined) faultPoint('participant.replay.prepared');
    else if (isChecksumFailure(error)) {
      observer.checksumFailed();
      log.error({ gid, detail: error.detail }, error.message);
    }
    if (error?.sqlstate === '40P01') observer.conflict('replay_deadlock');
    else if (error?.sqlstate.startsWith('23') === true) observer.conflict('constraint');
    if (!catchUp.onApplied(gid, error)) node().step({ type: 'applied', gid, error });
  }

  /** Reports a replay's progress to the transaction's origin, which then extends its timeout for this node's vote. */
  progress(gid: Gid): void {
    this.#options.catchUp.onProgress(gid);
    const origin = parseGid(gid)?.node;
    const now = performance.now();
    if (origin === undefined || now - (this.#progressSent.get(gid) ?? 0) < PROGRESS_INTERVAL) return;
    this.#progressSent.set(gid, now);
    this.#options.links.send(origin, { t: 'progress', gid });
  }

  /** Reports that a database's decoder is making progress, so that the commits that wait for it do not time out. */
  decoding(database: string): void {
    const now = performance.now();
    if (now - (this.#decodingReported.get(database) ?? -Infinity) < PROGRESS_INTERVAL) return;
    this.#decodingReported.set(database, now);
    this.#options.node().step({ type: 'decoding', database });
  }

  usesSchema(gid: Gid, database: string, use: SchemaUse): void {
    this.#options.node().step({ type: 'schema-use', gid, database, use });
  }

  headStartPeers(): NodeId[] {
    const { self, node } = this.#options;
    const { state, logState } = node().core;
    if (state !== 'member' || logState.version < SINCE_0_11) return [];
    return [...logState.members.keys().filter((member) => member !== self)];
  }

  committedIndex(): LogIndex {
    return this.#options.node().core.committed;
  }

  sendToPeer(to: NodeId, message: HeadStartMessage): void {
    this.#options.links.send(to, message);
  }

  offeredChanges(name: Gid, origin: NodeId): RemoteSource {
    return this.#remote.source(name, origin);
  }

  partlyDecoded(gid: Gid, database: string): void {
    faultPoint('coordinator.changes.partly-decoded');
    this.#options.node().step({ type: 'partly-decoded', gid, database });
  }

  decoded(gid: Gid, database: string, data: Uint8Array | undefined, alone: boolean): void {
    this.#options.commits().mark({ gid }, 'decoded');
    faultPoint('coordinator.changes.decoded');
    this.#options.node().step({ type: 'decoded', gid, database, data, alone });
  }

  undecodable(gid: Gid, error: PgError): void {
    if (isChecksumFailure(error)) this.#options.observer.checksumFailed();
    this.#options.node().step({ type: 'abort', gid, error: toReport(error) });
  }

  bypass({ key, name: database }: KnownDatabase, xid: number, changed: ChangedTables, end: Lsn): void {
    const tables = [...changed.values()];
    const write = { database, xid, tables, at: new Date().toISOString() };
    if (!this.#options.earlyWrites.accept(write, end))
      this.reportBypass(database, xid, tables, { key, oids: [...changed.keys()], end });
  }

  /** Raises the alarm for a write that bypassed the proxy, and that another node may lack. */
  reportBypass(database: string, xid: number, relations: readonly string[], location?: BypassLocation): void {
    const { bypasses, observer, log } = this.#options;
    if (!bypasses.add({ database, xid, tables: relations, at: new Date().toISOString() }, location)) return;
    observer.bypassed(database);
    log.error({ database, xid, relations }, 'a write bypassed the proxy: this node now differs from the others');
  }

  unseen(database: string, { from }: UnseenWal): void {
    const at = new Date().toISOString();
    this.#options.bypasses.addUnseen({ database, from: from === undefined ? null : formatLsn(from), at });
  }
}

/**
 * Returns this node's role in a transaction. The role is a prefix in the names of fault points, the places at which
 * tests can kill the proxy.
 */
export function roleIn(gid: Gid, self: NodeId): 'coordinator' | 'participant' {
  return parseGid(gid)?.node === self ? 'coordinator' : 'participant';
}
