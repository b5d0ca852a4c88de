// The prefixes of the logical decoding messages that the proxy and its installed functions write into the WAL. They are
// a stored format. Only a superuser can emit a message under one of them (catalog/sql/base/messages.sql), but the WAL
// of an older proxy can hold one of any role's.

/** All prefixes begin with this. */
export const RESERVED_PREFIX = 'pgmm:';

/** Names the transaction that contains it. */
export const GID_PREFIX = 'pgmm:gid';
/** Lists the transactions that are committed one by one but form one log entry: a group and its members. */
export const GROUP_PREFIX = 'pgmm:group';
/** Follows all changes of an unprepared transaction; see catalog/held-message.ts. */
export const HELD_PREFIX = 'pgmm:held';
/** Is empty, and makes PostgreSQL flush the WAL when its transaction commits. */
export const FLUSH_PREFIX = 'pgmm:flush';

/** Carries a signed schema statement; see catalog/ddl-message.ts. */
export const DDL_PREFIX = 'pgmm:ddl';
/** Follows a schema statement and all its changes. It carries nothing, so it needs no signature. */
export const END_PREFIX = 'pgmm:end';
/**
 * Lists the names that PostgreSQL chose for the objects of a schema statement; see catalog/sql/ddl/chosen-names.sql.
 */
export const NAMES_PREFIX = 'pgmm:names';
/**
 * Carries a digest of each object whose definition the transaction has changed; see catalog/sql/ddl/schema-digest.sql.
 */
export const DIGEST_PREFIX = 'pgmm:digest';
/** Names the relation whose rows follow in a transfer table; see catalog/sql/ddl/rows.sql. */
export const ROWS_PREFIX = 'pgmm:rows';

/** Describes the session that wrote the rows before it; see catalog/sql/replay/session-state.sql. */
export const SESSION_PREFIX = 'pgmm:session';
/** Carries the checksums of generated columns in the rows since the previous such message. */
export const GENERATED_PREFIX = 'pgmm:generated';
/** Lists the sequence values that the transaction has claimed; see catalog/sequence-message.ts. */
export const SEQUENCES_PREFIX = 'pgmm:sequences';
/**
 * Carries a notification: channel and payload in UTF-8, with a zero byte between. A transaction's first such message
 * has no channel, and the sender's process ID as its payload.
 */
export const NOTIFY_PREFIX = 'pgmm:notify';

/** The origin checked the foreign keys of the rows since the previous message of this or the next kind. */
export const CHECKED_PREFIX = 'pgmm:checked';
/** The origin fired no triggers for those rows, so it did not check their foreign keys. */
export const UNCHECKED_PREFIX = 'pgmm:unchecked';
/** The origin may have skipped the foreign key checks for any row of the transaction. */
export const MAY_SKIP_PREFIX = 'pgmm:may-skip';

/** A subscription has written the rows from here to the next message with UNCHECKED_PREFIX. */
export const SUBSCRIBED_PREFIX = 'pgmm:subscribed';

/** For an output plugin that can leave out messages only by their whole prefix. */
export const ALL_PREFIXES: readonly string[] = [
  ...[GID_PREFIX, GROUP_PREFIX, HELD_PREFIX, FLUSH_PREFIX, DDL_PREFIX, END_PREFIX, NAMES_PREFIX, DIGEST_PREFIX],
  ...[ROWS_PREFIX, SESSION_PREFIX, GENERATED_PREFIX, SEQUENCES_PREFIX, NOTIFY_PREFIX],
  ...[CHECKED_PREFIX, UNCHECKED_PREFIX, MAY_SKIP_PREFIX, SUBSCRIBED_PREFIX],
];
