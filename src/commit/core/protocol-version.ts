import type { LogCommand } from './types.ts';

/**
 * The highest version of log entries and peer messages that this program can read. All additions of one release share
 * one version. docs/how-to/upgrade.md lists the first Git commit of each version. When you add a kind of entry or
 * message, raise this number and add a constant for the feature below.
 */
export const PROTOCOL_VERSION = 18;

/**
 * The first version that release 0.10 cannot read. Code that exists only for the upgrade from that release names this
 * constant, so that the release after 0.11 can find and delete it.
 */
export const SINCE_0_11 = 18;

/** The first version in which a group may contain notifications (replication/apply/replayed-notifications.ts). */
export const GROUPED_NOTIFICATIONS_SINCE = 14;

/**
 * The first version in which text may contain escapes for bytes that have no equivalent in UTF-8
 * (postgres/encoding/codec.ts).
 */
export const ESCAPES_SINCE = 13;

/** The first version in which nodes report their secrets to each other (docs/internals/secrets.md). */
export const SECRET_CHANGES_SINCE = 15;

/** The first version in which a node rejects changes that have no checksum (commit/checksum.ts). */
export const CHECKSUMS_SINCE = 12;

/** The first version in which nodes report their open schema changes (cluster/lease/schema-waits.ts). */
export const SCHEMA_WAITS_SINCE = 17;

/** The first version in which a node forwards cancel requests, and lists and signals sessions for its peers. */
export const ACTIVITY_SINCE = 17;

/** The first version in which the leader checks that an UNLOCK follows the COMMIT that its proposal names. */
export const EARLY_UNLOCK_SINCE = 17;

/** The first version in which a blocked statement steps back (docs/internals/lease.md). */
export const STEP_BACK_SINCE = 16;

/** The first version in which transactions claim scopes of the write lease (docs/internals/lease.md). */
export const SCOPES_SINCE = 11;

/** The first version in which the readers of materialized views claim a scope that a refresh can wait for. */
export const VIEW_SCOPES_SINCE = 16;

/**
 * The first version in which a migration waits for the transactions that use its tables on all nodes
 * (docs/internals/migrations.md).
 */
export const MIGRATIONS_SINCE = 10;

/** The first version in which a proxy relays commands to its peers (cluster/links/command-links.ts). */
export const COMMANDS_SINCE = 15;

/** The first version in which nodes compare their data in the background (features/comparison/comparison.ts). */
export const COMPARISON_SINCE = 9;

/** The first version in which nodes send status reports to each other (cluster/node-reports.ts). */
export const REPORTS_SINCE = 9;

/** The first version in which nodes request the write lease, and its holder hands it over (docs/internals/lease.md). */
export const LEASE_SINCE = 7;

/** The first version in which nodes hand over and advance blocks of sequence values (docs/internals/sequences.md). */
export const HANDOVERS_SINCE = 8;

/**
 * The first version in which a transaction's changes may include schema statements that ran inside functions
 * (replication/decode/transaction-records.ts).
 */
export const NESTED_DDL_SINCE = 2;

/** The first version that replicates changes to large objects (replication/decode/transaction-records.ts). */
export const LARGE_OBJECTS_SINCE = 3;

/** The first version in which a node can become the lease holder in order to run SERIALIZABLE transactions. */
export const LEASE_MOVES_SINCE = 4;

/** The first version in which clients may run PREPARE TRANSACTION (client-prepared.ts). */
export const CLIENT_PREPARED_SINCE = 5;

/**
 * The first version in which every node keeps the invalid index that a failed job leaves
 * (features/jobs/invalid-indexes.ts).
 */
export const INVALID_INDEXES_SINCE = 6;

/** The first version in which every node suppresses ENABLE ALWAYS and ENABLE REPLICA triggers during replay. */
export const FIRING_SINCE = 6;

/** The version of release 0.10. Proxies with a lower one are refused, so every cluster runs at least this version. */
export const OLDEST_VERSION = 17;

/** The version that a log records before its first UPGRADE entry. */
export const FIRST_VERSION = 1;

/** The first version in which every node replays a transaction's sequence messages (catalog/sequence-message.ts). */
export const SEQUENCE_BLOCKS_SINCE = 2;

/** The first version in which a node answers for transactions of a cluster that `pgmm force-quorum` superseded. */
export const FORMER_OUTCOMES_SINCE = 15;

/** The first version in which the arbiter answers `Scope.removalCheck`. */
export const REMOVAL_CHECKS_SINCE = 16;

/** The first version in which every node refuses schema changes to the tables of an interrupted job. */
export const GUARDED_CLEANUP_SINCE = 16;

/** The first version in which every node stores the state of subscriptions. */
export const SUBSCRIPTIONS_SINCE = 5;

/** The first version with groups of transactions, in the log and in peer messages (docs/internals/groups.md). */
export const GROUPS_SINCE = 2;

/**
 * The version that introduced each kind of log entry, if later than FIRST_VERSION. `upgrade` is not listed, because it
 * is proposed only when all nodes support the version that it announces.
 */
const SINCE: Readonly<Partial<Record<LogCommand['type'], number>>> = {
  'serializable-home': LEASE_MOVES_SINCE,
  settings: SINCE_0_11,
  park: CLIENT_PREPARED_SINCE,
  rollback: CLIENT_PREPARED_SINCE,
  voters: SINCE_0_11,
};

/** Returns the protocol version that the cluster must have reached before this command may be appended. */
export const neededVersion = (command: LogCommand): number =>
  command.type === 'commit' && command.members !== undefined ? GROUPS_SINCE : (SINCE[command.type] ?? FIRST_VERSION);

/** Whether a program of this version can read an entry. */
export const canRead = (version: number, command: LogCommand): boolean =>
  (command.type === 'upgrade' ? command.version : neededVersion(command)) <= version;
