import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { ConflictVictim } from '../ports/conflicts.ts';
import type { ServerCheck, DatabaseReplicaOptions } from './databases/database-options.ts';
import type { KnownDatabase } from './databases/known-databases.ts';
import type { TransactionSpool } from './decode/spool.ts';
import type { ReplicaEvents } from './events.ts';

export interface LocalReplicaOptions {
  readonly cluster: string;
  /** Returns the cluster's databases that currently exist on the server, beginning with the first database. */
  readonly databases: () => Promise<readonly KnownDatabase[]>;
  /** Whether the database with this key belonged to the cluster and has been dropped. */
  readonly isDropped: (key: string) => boolean;
  readonly database: Pick<
    DatabaseReplicaOptions,
    | 'node'
    | 'server'
    | 'secrets'
    | 'stride'
    | 'isFollower'
    | 'apply'
    | 'safetyChanged'
    | 'committers'
    | 'directory'
    | 'dispatched'
    | 'retention'
    | 'guard'
    | 'typeOids'
    | 'hasLocalXids'
  >;
  /** The order in which decided transactions are committed (docs/internals/commit-order.md). */
  readonly order: 'strict' | 'relaxed';
  /** Returns the lowest log index from which some node may have to catch up; 0 while that is unknown. */
  readonly neededHistory: () => LogIndex;
  readonly spool: TransactionSpool;
  /** The size in bytes from which a transaction is offered to the other nodes while it runs. */
  readonly headStartFrom: number;
  /** The milliseconds after which an unfinished replay is checked for lock waits. */
  readonly conflictCheckAfter: number;
  /**
   * For how many milliseconds the proxy tries to reconnect before it reports PostgreSQL as down. Meanwhile, other nodes
   * wait for this node's votes.
   */
  readonly reconnectTimeout: number;
  readonly log: Logger;
  readonly events: ReplicaEvents;
  readonly admission: ServerCheck;
  /** Whether this proxy began the transaction since it last started. */
  readonly isOwn: (gid: Gid) => boolean;
  /** Whether a transaction that this proxy began is neither aborted nor locally committed. */
  readonly mayCommit: (gid: Gid) => boolean;
  /** Whether a prepared transaction originated on this node, has no session waiting for it, and can never commit. */
  readonly isAbandoned: (gid: Gid) => boolean;
  readonly victim: (pid: number) => ConflictVictim | undefined;
  /** See `Listener.impatientTables`. */
  readonly impatientTables: (database: string) => Promise<readonly string[]>;
  readonly waitsForAdvisoryLock: (pid: number) => boolean;
}
