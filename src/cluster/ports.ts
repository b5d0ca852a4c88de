import type { DueCommit } from '../commit/core/commit-queue.ts';
import type { ErrorReport } from '../commit/core/types.ts';
import type { RecordSource } from '../replication/apply/pieces.ts';
import type { Migration, RelationLock, TableUser } from '../ports/migrations.ts';
import type { ResolvedLocks } from '../replication/apply/locks/table-users.ts';
import type { StandIns } from '../replication/apply/locks/stand-ins.ts';
import type { HeadStarts } from '../replication/head-start/head-starts.ts';
import type { Offers } from '../replication/head-start/offers.ts';
import type { Notifications } from '../replication/notifications.ts';
import type { HybridClock } from '../runtime/hybrid-clock.ts';
import type { Gid, NodeId } from '../runtime/ids.ts';
import type { UnpreparedTransaction } from '../ports/commits.ts';
import type { Conditions } from './conditions.ts';
import type { NodeCore } from './core/node-core.ts';
import type { NodeEvent } from './core/types.ts';
import type { LockSchemaChanges, SchemaCursor } from '../sql/scopes/schema.ts';
import type { LockList } from './core/lease/long-transactions.ts';
import type { BulkMessage, Chunk, CloneMessage, CopyRequest, HistoryMessage, PeerMessage } from './messages.ts';

/** The locks of a transaction that is still running. */
export interface OpenLocks {
  /** Lists the locks. Unless `isComplete` is set, the result may omit locks that an earlier call has returned. */
  list(isComplete: boolean): Promise<LockList>;
}

/** Commits, replays and rollbacks, which report their results as NodeCore events. */
interface ReplicaRequests {
  /** Runs COMMIT PREPARED, strictly in the order of the calls. */
  commit(entry: DueCommit): void;
  apply(gid: Gid, database: string, source: RecordSource): void;
  cancelApply(gid: Gid): void;
  rollbackPrepared(gid: Gid, database: string): void;
}

interface ReplicaHistory {
  /**
   * Reads the transactions committed after an index, for a node that catches up. Rejects if this node cannot supply
   * them.
   */
  read(
    reader: NodeId,
    request: Extract<PeerMessage, { t: 'history' }>,
  ): Promise<Pick<HistoryMessage, 'pieces' | 'end' | 'after' | 'databases'>>;
}

/** The operations on this node's PostgreSQL. */
export interface Replica {
  /** The reason why PostgreSQL is unusable, for operators. Undefined while it is usable. */
  readonly problem: string | undefined;
  /** The databases that refuse writes because their slots are not ready: the reason, by database key. */
  readonly unready: ReadonlyMap<string, string>;
  /** The keys (permanent identifiers) of the databases that belong to the cluster. */
  readonly databases: readonly string[];
  readonly requests: ReplicaRequests;
  readonly history: ReplicaHistory;
  /**
   * Waits until all of this proxy's statements on the server have ended. Then reports the server's committed index and
   * prepared transactions.
   */
  recover(): void;
  /** Aborts the transaction in progress of this backend. Resolves to true if there was one. */
  abortBackend(pid: number, error: ErrorReport): Promise<boolean>;
  /**
   * Maps the PID of each backend that waits for a lock to the PIDs of its blockers, where 0 means a prepared
   * transaction. The map is empty while PostgreSQL is down.
   */
  lockWaits(): Promise<ReadonlyMap<number, readonly number[]>>;
  readonly standIns: Pick<StandIns, 'hold' | 'drop' | 'gidOf'>;
  readonly offers: Pick<Offers, 'onConfirmed' | 'endHeadStarts'>;
  readonly headStarts: Pick<HeadStarts, 'onOffer' | 'onWithdrawn' | 'onLinkDown' | 'edition' | 'free'>;
  /** Starts tracking the locks of a backend's transaction. Must be called before the transaction writes. */
  openLocks(database: string, backend: number): OpenLocks;
  lockSchema(database: string, after: SchemaCursor | undefined): Promise<LockSchemaChanges>;
  resolveLocks(migration: Migration): Promise<ResolvedLocks>;
  /** Returns this proxy's clients whose locks conflict with `locks`. */
  tableUsers(database: string, locks: readonly RelationLock[]): Promise<TableUser[]>;
  /** Announces that a local transaction is about to be prepared in this database, and will have to be decoded. */
  expectWrite(database: string): void;
  /** Implements `Commits.beforePrepare`. */
  beforePrepare(database: string, pid: number): Promise<void>;
  notificationsOf(database: string): Pick<Notifications, 'deferDelivery' | 'release' | 'delivery'>;
  /** Registers an unprepared transaction, which its session keeps open until the outcome is known. */
  registerUnprepared(gid: Gid, database: string, unprepared: UnpreparedTransaction): void;
  /**
   * Flushes the WAL after an unprepared transaction's last write, so that the decoder can read the changes while the
   * transaction is still open.
   */
  flushUnprepared(gid: Gid): void;
  /** Calls `isOpen` when PostgreSQL has confirmed that the unprepared transaction is still open. */
  confirmUnprepared(gid: Gid, isOpen: () => void): void;
  /** Unregisters an unprepared transaction that its session no longer keeps open. */
  unregisterUnprepared(gid: Gid): void;
  /** Discards the spooled changes of a local transaction. */
  release(gid: Gid): void;
  /** Reads a piece of a local transaction's changes. */
  readChanges(gid: Gid, offset: number, limit: number, reader: NodeId): Promise<Pick<Chunk, 'bytes' | 'last'>>;
}

/**
 * Gives access to this node's state machine (`core`), and passes events to it. ClusterNode implements this interface.
 * Classes such as LocalData use the interface, so that they do not depend on all of ClusterNode.
 */
export interface LocalNode {
  readonly core: NodeCore;
  readonly clock: HybridClock;
  readonly conditions: Conditions;
  /** If there is no leader, and the cause may be that a voter has no voting right, a description of that problem. */
  readonly votingRightProblem: string | undefined;
  step(event: NodeEvent): void;
  onPostgres(event: Extract<NodeEvent, { type: 'postgres-up' | 'postgres-down' }>): void;
}

export interface PeerSender {
  send(to: NodeId, message: PeerMessage): boolean;
  /** Sends to all peers immediately, whereas `send` waits for the end of the event-loop iteration. */
  broadcast(message: PeerMessage): void;
  sendBulk(to: NodeId, message: BulkMessage): Promise<boolean>;
}

/** The part of a node that receives a copy of another node's data; see features/reclone/clone-client.ts. */
export interface CloneReceiver {
  onAnswer(from: NodeId, answer: CloneMessage): void;
  /** The link to a node is down, so no answer will come from it. */
  onDown(node: NodeId): void;
}

export interface CloneRequest {
  /** The offset in the copy at which the piece starts; 0 starts a new copy. */
  readonly from: number;
  /** The approximate size of the piece, in bytes. */
  readonly limit: number;
  readonly copy: Partial<CopyRequest>;
}

/** The part of a node that sends a copy of its data to another node; see features/reclone/clone-server.ts. */
export interface CloneSender {
  /** Rejects if this node cannot send a copy, or not from that offset. */
  read(reader: NodeId, request: CloneRequest): Promise<Pick<CloneMessage, 'end' | 'total'> & { bytes: Uint8Array }>;
}
