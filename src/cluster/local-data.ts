import { performance } from 'node:perf_hooks';
import { parseGid } from '../commit/gid.ts';
import { tableOf } from '../commit/core/reports.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import { faultPoint } from '../runtime/fault-points.ts';
import type { RecordSource } from '../replication/apply/apply-session.ts';
import type { Gid, LogIndex, NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { CatchUp } from './catch-up/catch-up.ts';
import type { ClientCommits, CommitObserver } from './clients/client-commits.ts';
import type { NodeEffect } from './core/types.ts';
import type { HistoryClient } from './catch-up/history-client.ts';
import type { BulkMessage, PeerMessage } from './messages.ts';
import type { CloneReceiver, LocalNode, PeerSender, Replica } from './ports.ts';
import { RemoteChanges } from './remote-changes.ts';

export interface LocalDataOptions {
  /** Asked for later: the two know each other. */
  readonly node: () => LocalNode;
  readonly self: NodeId;
  readonly replica: Replica;
  readonly catchUp: CatchUp;
  readonly history: HistoryClient;
  readonly cloneClient: CloneReceiver;
  readonly commits: Pick<ClientCommits, 'mark'>;
  readonly links: Pick<PeerSender, 'send'>;
  /** How long one piece of a large transaction may take, in milliseconds. */
  readonly fetchTimeout: number;
  /** Whether this node's data have writes that no other node's have. */
  readonly bypassed: () => boolean;
  /** Behind which log entry this node may yet ask for history, where that is below what it has committed. */
  readonly needed: () => LogIndex | undefined;
  readonly log: Logger;
  readonly observer: Pick<CommitObserver, 'conflict'>;
}

/** What the core wants of this node's PostgreSQL. */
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

/** Milliseconds between two signs of life of one replay. */
const PROGRESS_INTERVAL = 1000;

/**
 * What this node's PostgreSQL does for the cluster, and reports of it. The changes that it replays come from the peers: with an announcement, piece by
 * piece, or out of their histories.
 */
export class LocalData {
  readonly #options: LocalDataOptions;
  readonly #sources = new Map<Gid, RecordSource>();
  readonly #remote: RemoteChanges;
  readonly #progressSent = new Map<Gid, number>();
  /** When the decoder of a database was last said to get on. */
  readonly #decodingSaid = new Map<string, number>();

  constructor(options: LocalDataOptions) {
    this.#options = options;
    this.#remote = new RemoteChanges((to, message) => options.links.send(to, message), options.fetchTimeout);
  }

  get bypassed(): boolean {
    return this.#options.bypassed();
  }

  get needed(): LogIndex | undefined {
    return this.#options.needed();
  }

  perform(effect: DataEffect): void {
    const { self, replica, catchUp, commits, log, observer } = this.#options;
    switch (effect.type) {
      case 'commit':
        commits.mark(effect.entry, 'decided');
        faultPoint(`${roleIn(effect.entry.gid, self)}.commit.before-send`);
        return replica.commit(effect.entry);
      case 'apply':
        return this.#apply(effect.gid, effect.database);
      case 'cancel-apply':
        observer.conflict('replay_refused');
        catchUp.drop(effect.gid);
        return replica.cancelApply(effect.gid);
      case 'rollback-prepared':
        return replica.rollbackPrepared(effect.gid, effect.database);
      case 'overrule-backend':
        return void replica.overruleBackend(effect.pid, effect.error).then((hasEnded) => {
          if (hasEnded) observer.conflict('client_aborted', tableOf(effect.error));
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
        log.warn({ from: effect.from, to: effect.to }, 'the log begins after what PostgreSQL has: asking the others');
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
        error: { sqlstate: 'XX000', message: `the changes of "${gid}" are not here` },
      });
    } else {
      this.#options.replica.apply(gid, database, source);
    }
  }

  // ---- what peers send

  /** To be called before the core is told of the announcement: it may ask for the replay at once. */
  keepSource(from: NodeId, { gid, members, data }: Extract<PeerMessage, { t: 'announce' }>): void {
    if (this.#sources.has(gid)) return;
    this.#sources.set(gid, data === undefined ? this.#remote.source(gid, from) : { type: 'inline', members, data });
  }

  /** The changes of what is not to be replayed here, nor again: no release follows. A node that is no member takes no announcements; at its admission they come again. */
  dropUnused(gid: Gid): void {
    const state = this.#options.node().core.participant.state(gid);
    if (state !== 'waiting' && state !== 'applying') this.#sources.delete(gid);
  }

  onLinkDown(peer: NodeId): void {
    this.#options.cloneClient.onDown(peer);
  }

  onBulk(from: NodeId, message: BulkMessage): void {
    const { history, cloneClient } = this.#options;
    if ('pieces' in message) history.onAnswer(from, message);
    else if ('clone' in message) cloneClient.onAnswer(from, message);
    else this.#remote.onChunk(from, message);
  }

  // ---- what PostgreSQL reports

  /** What it was asked for is not under way there any more. */
  lost(): void {
    this.#options.catchUp.reset();
  }

  /** PostgreSQL has committed everything up to an entry; `gid` is that entry's transaction. */
  onCommitted(index: LogIndex, gid: Gid | undefined): void {
    if (gid !== undefined) faultPoint(`${roleIn(gid, this.#options.self)}.commit.answered`);
    this.#options.node().step({ type: 'committed', index });
  }

  /** The local PostgreSQL has finished a replay, or given it up. */
  onApplied(gid: Gid, error: ErrorReport | undefined): void {
    const { catchUp, node, observer } = this.#options;
    if (error === undefined) faultPoint('participant.replay.prepared');
    if (error?.sqlstate === '40P01') observer.conflict('replay_deadlock');
    else if (error?.sqlstate.startsWith('23') === true) observer.conflict('constraint');
    if (!catchUp.onApplied(gid, error)) node().step({ type: 'applied', gid, error });
  }

  /** The replay of a peer's large transaction gets on: its origin need not give up on the vote. */
  onProgress(gid: Gid): void {
    const origin = parseGid(gid)?.node;
    const now = performance.now();
    if (origin === undefined || now - (this.#progressSent.get(gid) ?? 0) < PROGRESS_INTERVAL) return;
    this.#progressSent.set(gid, now);
    this.#options.links.send(origin, { t: 'progress', gid });
  }

  /** The decoder gets on with a large transaction: what waits in or behind it is late, not lost. */
  onDecoding(database: string): void {
    const now = performance.now();
    if (now - (this.#decodingSaid.get(database) ?? -Infinity) < PROGRESS_INTERVAL) return;
    this.#decodingSaid.set(database, now);
    this.#options.node().step({ type: 'decoding', database });
  }

  /** The decoder has enough of a large transaction for the members to begin with. */
  onPartlyDecoded(gid: Gid, database: string): void {
    faultPoint('coordinator.changes.partly-decoded');
    this.#options.node().step({ type: 'partly-decoded', gid, database });
  }

  /** The decoder has all changes of an own transaction. */
  onDecoded(gid: Gid, database: string, data: Uint8Array | undefined, alone: boolean): void {
    this.#options.commits.mark({ gid }, 'decoded');
    faultPoint('coordinator.changes.decoded');
    this.#options.node().step({ type: 'decoded', gid, database, data, alone });
  }
}

/** What this node is to a transaction, as the fault points name it. */
export function roleIn(gid: Gid, self: NodeId): 'coordinator' | 'participant' {
  return parseGid(gid)?.node === self ? 'coordinator' : 'participant';
}
