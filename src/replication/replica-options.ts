import type { Gid, LogIndex } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { ConflictVictim } from '../ports/conflicts.ts';
import type { ServerCheck, DatabaseReplicaOptions } from './database-replica.ts';
import type { KnownDatabase } from './databases/known-databases.ts';
import type { TransactionSpool } from './decode/spool.ts';
import type { ReplicaEvents } from './events.ts';

export interface LocalReplicaOptions {
  readonly cluster: string;
  /** Those of the cluster, as the server has them now; the first one keeps what concerns no single database. */
  readonly databases: () => Promise<readonly KnownDatabase[]>;
  /** Whether a database of this key was the cluster's, and is not there any more. */
  readonly isDropped: (key: string) => boolean;
  readonly database: Pick<
    DatabaseReplicaOptions,
    | 'node'
    | 'server'
    | 'secret'
    | 'stride'
    | 'apply'
    | 'safetyChanged'
    | 'committers'
    | 'directory'
    | 'handedOut'
    | 'protocolVersion'
    | 'retention'
    | 'guard'
  >;
  /** In which order PostgreSQL commits what was decided. */
  readonly order: 'strict' | 'relaxed';
  /** The lowest log index from which some node may ask to go on; 0 while that is not known. */
  readonly neededHistory: () => LogIndex;
  readonly spool: TransactionSpool;
  /** Milliseconds after which a replay that isn't done is checked for lock waits. */
  readonly conflictCheckAfter: number;
  /** Milliseconds to reconnect before PostgreSQL is reported as down. Other nodes wait for votes meanwhile. */
  readonly mendingLimit: number;
  readonly log: Logger;
  readonly events: ReplicaEvents;
  readonly admission: ServerCheck;
  /** Whether a decoded transaction is one of this run's. */
  readonly isOwn: (gid: Gid) => boolean;
  /** True for an own prepared transaction that no session waits for, and that the log can no longer commit. */
  readonly isAbandoned: (gid: Gid) => boolean;
  readonly victim: (pid: number) => ConflictVictim | undefined;
  readonly waitsForAdvisoryLock: (pid: number) => boolean;
}
