import type { SignatureSecrets } from '../../catalog/signature.ts';
import type { CatalogOptions } from '../../catalog/install.ts';
import type { Gid, LogIndex, Lsn, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import type { ConnectionOptions } from '../../postgres/connection.ts';
import type { ApplyPoolOptions } from '../apply/apply-pool.ts';
import type { ApplyResult } from '../apply/apply-session.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import type { OwnTransactions } from '../decode/own-transactions.ts';
import type { ReplicaEvents } from '../events.ts';
import type { Offers } from '../head-start/offers.ts';
import type { SlotUser } from '../slots/database-slots.ts';
import type { Retention } from '../history/history-slot.ts';
import type { UnpreparedTransactions } from '../commit/unprepared-transactions.ts';
import type { Notifications } from '../notifications.ts';
import type { SharedWalIndex } from '../row-locks/wal-index.ts';
import type { TransactionSpool } from '../decode/spool.ts';

/**
 * Verifies that a PostgreSQL server belongs to this node. `examine` runs before the proxy changes anything in the
 * server; `adopt` then marks the server as this node's.
 */
export interface ServerCheck {
  examine(client: ControlClient): Promise<void>;
  adopt(client: ControlClient): Promise<void>;
}

export interface DatabaseReplicaOptions {
  /** The key that identifies the database in the decision log. */
  readonly key: string;
  readonly database: string;
  readonly node: NodeId;
  readonly server: Omit<ConnectionOptions, 'database' | 'applicationName'>;
  readonly secrets: SignatureSecrets;
  readonly stride: number;
  readonly isFollower?: boolean;
  readonly apply: { readonly sessions: number; readonly statementCache: number };
  /** The number of parallel committers if the commit order is "relaxed". */
  readonly committers: number;
  readonly spool: TransactionSpool;
  readonly offers: Offers;
  readonly notifications: Notifications;
  readonly unprepared: UnpreparedTransactions;
  readonly walIndex: SharedWalIndex;
  readonly standIns: ApplyPoolOptions['standIns'];
  /** The directory for the state file of the history slot. */
  readonly directory: string;
  readonly dispatched: () => LogIndex;
  /** Returns the log index up to which all entries are committed locally. */
  readonly committed: () => LogIndex;
  /** Called when `safety`, the cached catalog facts for classifying statements, has been replaced. */
  readonly safetyChanged?: (() => void) | undefined;
  readonly rolesChanged: () => void;
  readonly retention: Retention;
  /** The proxy's address, which the guard names in its error to a bypassing client. Undefined if the guard is off. */
  readonly guard: string | undefined;
  readonly typeOids?: CatalogOptions['typeOids'];
  readonly hasLocalXids?: CatalogOptions['hasLocalXids'];
  readonly log: Logger;
  readonly own: OwnTransactions;
  readonly events: ReplicaEvents;
  readonly applied: (gid: Gid, result: ApplyResult) => void;
  /** The LSN up to which an earlier connection to this database had read the WAL. */
  readonly receivedBefore?: Lsn | undefined;
  readonly slots: SlotUser;
  /** Whether the database was just created, and has never been written to. */
  readonly isNew?: boolean;
  readonly isUnwanted?: (() => boolean) | undefined;
  /** The check that the server belongs to this node. It is set only for the first database. */
  readonly admission?: ServerCheck | undefined;
  /** Called when a connection is lost. The replica is closed by then, and a new one must be opened. */
  readonly closed: (error: Error) => void;
}
