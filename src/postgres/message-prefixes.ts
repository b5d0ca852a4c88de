// The prefixes of the logical decoding messages that the proxy and its installed functions write into the WAL. They are
// a stored format. Ordinary roles cannot emit such messages freely (catalog/sql/base/messages.sql). Older proxies did
// not enforce that, so a message in their WAL can come from any role.

/** The common beginning of all the proxy's prefixes. */
export const RESERVED_PREFIX = 'pgmm:';

/** The message carries the gid of its transaction. */
export const GID_PREFIX = 'pgmm:gid';
/** The message lists the gid of a group and the gids of its transactions, which share one log entry. */
export const GROUP_PREFIX = 'pgmm:group';
/** The message follows all changes of an unprepared ("held") transaction; see catalog/unprepared-message.ts. */
export const UNPREPARED_PREFIX = 'pgmm:held';
/** The message is empty. It makes PostgreSQL flush the WAL when the transaction commits. */
export const FLUSH_PREFIX = 'pgmm:flush';

/** The message carries a signed schema statement; see catalog/ddl-message.ts. */
export const DDL_PREFIX = 'pgmm:ddl';
/** The message marks the end of a schema statement's changes. It has no content, so it needs no signature. */
export const END_PREFIX = 'pgmm:end';
/**
 * The message lists the names that PostgreSQL chose for a schema statement's objects; see
 * catalog/sql/ddl/chosen-names.sql.
 */
export const NAMES_PREFIX = 'pgmm:names';
/** The message lists what a schema statement has done; see catalog/sql/ddl/effects.sql. */
export const EFFECTS_PREFIX = 'pgmm:effects';
/** The message carries the OIDs of a new type; see catalog/sql/ddl/new-types.sql. */
export const TYPE_PREFIX = 'pgmm:type';
/**
 * The message carries a digest of each object whose definition the transaction has changed; see
 * catalog/sql/ddl/schema-digest.sql.
 */
export const DIGEST_PREFIX = 'pgmm:digest';
/**
 * The message names a relation whose rows are all to be replaced. The new rows follow as inserts into a scratch table;
 * see catalog/sql/ddl/rows.sql.
 */
export const ROWS_PREFIX = 'pgmm:rows';

/** The message describes the session that wrote the preceding rows; see catalog/sql/replay/session-state.sql. */
export const SESSION_PREFIX = 'pgmm:session';
/** The message carries checksums of the generated columns in the rows written since the previous such message. */
export const GENERATED_PREFIX = 'pgmm:generated';
/** The message lists the sequence values that the transaction has allocated; see catalog/sequence-message.ts. */
export const SEQUENCES_PREFIX = 'pgmm:sequences';
/**
 * The message carries a notification: the channel and the payload in UTF-8, separated by a zero byte. The first such
 * message of a transaction has no channel, and its payload is the sender's process ID. In a replayed group, a lone zero
 * byte separates the transactions.
 */
export const NOTIFY_PREFIX = 'pgmm:notify';

/**
 * The message states that the origin node checked the foreign keys of the preceding rows. It covers the rows since the
 * last message with CHECKED_PREFIX or UNCHECKED_PREFIX.
 */
export const CHECKED_PREFIX = 'pgmm:checked';
/**
 * The message states that the origin node fired no triggers for the preceding rows, and so checked no foreign keys. It
 * covers the rows since the last message with CHECKED_PREFIX or UNCHECKED_PREFIX.
 */
export const UNCHECKED_PREFIX = 'pgmm:unchecked';
/** The message states that the origin node may have skipped the foreign key checks for any row of the transaction. */
export const MAY_SKIP_PREFIX = 'pgmm:may-skip';

/** The message states that a subscription wrote the rows that follow, up to the next UNCHECKED_PREFIX message. */
export const SUBSCRIBED_PREFIX = 'pgmm:subscribed';

/**
 * The message states that the transaction has written a value such as a regclass inside another type; see
 * catalog/sql/replay/exact-values.sql. It is not sent to the other nodes.
 */
export const STORED_NAME_PREFIX = 'pgmm:stored-name';

/**
 * The message has the exact text of values in the row that follows; see catalog/sql/replay/corrections.sql. It is not
 * sent to the other nodes.
 */
export const CORRECTION_PREFIX = 'pgmm:correction';

/** The message lists the tables that the transaction has analyzed; see catalog/sql/jobs/vacuum.sql. */
export const ANALYZED_PREFIX = 'pgmm:analyzed';

/** A non-transactional message that accounts for catalog writes (catalog/sql/commit/explained-writes.sql). */
export const EXPLAINED_PREFIX = 'pgmm:explained';

/** The complete list, for output plugins that can filter messages only by their exact prefix. */
export const ALL_PREFIXES: readonly string[] = [
  ...[GID_PREFIX, GROUP_PREFIX, UNPREPARED_PREFIX, FLUSH_PREFIX, DDL_PREFIX, END_PREFIX, NAMES_PREFIX, DIGEST_PREFIX],
  ...[ROWS_PREFIX, SESSION_PREFIX, GENERATED_PREFIX, SEQUENCES_PREFIX, NOTIFY_PREFIX, TYPE_PREFIX, EFFECTS_PREFIX],
  ...[CHECKED_PREFIX, UNCHECKED_PREFIX, MAY_SKIP_PREFIX, SUBSCRIBED_PREFIX, EXPLAINED_PREFIX, STORED_NAME_PREFIX],
  ...[CORRECTION_PREFIX, ANALYZED_PREFIX],
];
