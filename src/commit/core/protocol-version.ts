import type { LogCommand } from './types.ts';

/**
 * What this program can read in a decision log and in its peers' messages. A number stands for all that one release
 * added; docs/how-to/upgrade.md names the first commit of each. Whoever adds a kind of entry or message raises it, and
 * says here what needs it.
 */
export const PROTOCOL_VERSION = 13;

/** Since when text may hold escapes for bytes that have no equivalent in UTF-8 (postgres/encoding/codec.ts). */
export const ESCAPES_SINCE = 13;

/** Since when a node refuses changes that have no checksum (commit/checksum.ts). */
export const CHECKSUMS_SINCE = 12;

/** Since when transactions claim scopes of the write lease (cluster/core/claims/). */
export const SCOPES_SINCE = 11;

/** Since when a statement waits for the users of its tables on all nodes (docs/internals/migrations.md). */
export const MIGRATIONS_SINCE = 10;

/** Since when nodes compare their data in the background (comparison/comparison.ts). */
export const COMPARISON_SINCE = 9;

/** Since when nodes describe themselves to each other (cluster/node-reports.ts). */
export const REPORTS_SINCE = 9;

/** Since when nodes ask for the write lease, and its holder hands it over (cluster/core/write-lease.ts). */
export const LEASE_SINCE = 7;

/** Since when nodes hand over the blocks of sequences, and move them ahead (catalog/sql/sequence-order.ts). */
export const HANDOVERS_SINCE = 8;

/**
 * Since when a transaction's changes may hold schema statements that ran inside functions
 * (replication/decode/transaction-records.ts).
 */
export const NESTED_DDL = 2;

/** Since when it may hold changes of large objects (replication/decode/transaction-records.ts). */
export const LARGE_OBJECTS = 3;

/** Since when SERIALIZABLE transactions move to the node that needs them (home.ts). */
export const HOME_MOVES = 4;

/** Since when clients may prepare transactions themselves (parked.ts). */
export const PARKED_SINCE = 5;

/** Since when every node keeps the invalid index that a failed job leaves (jobs/invalid-indexes.ts). */
export const INVALID_INDEXES_SINCE = 6;

/**
 * Since when every node keeps a trigger that is ENABLE ALWAYS or REPLICA from firing on replay (catalog/sql/firing.ts).
 */
export const FIRING_SINCE = 6;

/** What everybody could read from the beginning. */
export const FIRST_VERSION = 1;

/** From here on every node replays what a transaction says of sequences (catalog/sequence-message.ts). */
export const SEQUENCE_BLOCKS_VERSION = 2;

/** Since when every node keeps the state of subscriptions (catalog/sql/subscriptions.ts). */
export const SUBSCRIPTIONS_SINCE = 5;

/** Several transactions under one name (docs/internals/groups.md): in the log, and among peers. */
export const GROUPS_SINCE = 2;

/**
 * Kinds of log entries that came later. `upgrade` itself is proposed only when all nodes can read what it announces.
 */
const SINCE: Readonly<Partial<Record<LogCommand['type'], number>>> = {
  'serializable-home': HOME_MOVES,
  park: PARKED_SINCE,
  rollback: PARKED_SINCE,
};

/** The version of the protocol that the log must have come to before it may hold this command. */
export const neededVersion = (command: LogCommand): number =>
  command.type === 'commit' && command.members !== undefined ? GROUPS_SINCE : (SINCE[command.type] ?? FIRST_VERSION);

/** Whether a program of this version can read an entry. */
export const canRead = (version: number, command: LogCommand): boolean =>
  (command.type === 'upgrade' ? command.version : neededVersion(command)) <= version;
