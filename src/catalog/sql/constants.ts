// Names and codes that both the proxy and its SQL use. The SQL files receive them through values.ts.

/**
 * The prefix of statements in which the proxy calls functions that clients must not call. A client cannot forge it,
 * because the proxy erases it from the start of the client's SQL. Hiding it before a later statement does not work
 * either: when the proxy splits SQL into statements, it drops the semicolons, and the prefix begins with one.
 */
export const PROXY_MARK = ';/*pgmm*/';
/** Begins a statement of the proxy that carries the client's text for current_query(). It is erased in the same way. */
export const ON_BEHALF_MARK = ';/*pgmm for client*/';
/** The parameter that makes statement_timestamp() return now(). */
export const SINGLE_REQUEST = 'multimaster.single_request';
/** The startup parameter with the address and the port of a session's client, separated by a comma. */
export const CLIENT_ADDRESS = 'multimaster.client_address';
/** The startup parameter that is on in the sessions of a follower. */
export const ON_FOLLOWER = 'multimaster.on_follower';
/** Declares that the transaction begins and ends in one Query. */
export const IN_SINGLE_REQUEST = `SET LOCAL ${SINGLE_REQUEST} = on`;

/**
 * The SQLSTATE that is used at the gate, inside a procedure's COMMIT: for the backend's notices to the proxy, and for
 * the error by which the proxy aborts the procedure.
 */
export const GATE_SQLSTATE = 'PGMM1';

/**
 * The setting that names an apply session's pool of helper tables, which run_as() needs to run statements as another
 * role (security/run-as.sql). The pool is called a slot, but is unrelated to replication slots.
 */
export const SLOT = 'multimaster.slot';

/**
 * The SQLSTATE raised when a table or a role has changed since replay chose the role to run its statements as. Class 40
 * is Transaction Rollback.
 */
export const ROLE_CHANGED = '40MM1';

/**
 * Two empty tables that serve as locks. While the proxy has them locked, an ordinary role cannot rename a schema or a
 * type, so the names in the proxy's statements keep referring to the same objects.
 */
export const SCHEMA_NAMES = 'multimaster.schema_names';
export const TYPE_NAMES = 'multimaster.type_names';

export const GENERATED_TRIGGER = 'multimaster_generated';

/** The SQLSTATE (invalid_object_definition) raised if a replayed row's generated columns differ from the origin's. */
export const GENERATED_DIFFERS = '42P17';

/** The setting in which replay passes the identity column values of the next row that it updates, as a JSON object. */
export const IDENTITY_VALUES = 'multimaster.identity_values';

export const WRITER_DETAIL = 'The other nodes would write those rows again.';
export const WRITER_HINT = 'Let a trigger do the writing.';
/** The message of replay/extra-rows.sql. */
export const EXTRA_ROWS = 'a function of a constraint, index, generated column or partition key writes rows';

/** The job table of pg_cron. Its trigger notifies the scheduler of changes, but does not fire during replay. */
export const CRON_JOBS = '"cron"."job"';

/** The cursor that `open_locked_rows` opens. */
export const LOCKED_ROWS_CURSOR = 'pgmm_locked_rows';

/**
 * A session setting with the OIDs of sequences that deferred triggers used after the probe. After the commit, the proxy
 * allocates the used values to this node, so that no other node hands them out.
 */
export const LATE_SEQUENCES = 'multimaster.late_sequences';

/**
 * A setting that is on in the transaction that installs schema `multimaster`. Normally GRANT and REVOKE wait for any
 * transaction that moves a sequence to another block. This setting skips that wait. The installation could otherwise
 * wait for a prepared transaction, which the proxy cannot finish until the installation is done.
 */
export const INSTALLING = 'multimaster.installing';

/**
 * A setting with the client-prepared transactions, as JSON. The proxy sets it before a statement that names
 * pg_prepared_xacts.
 */
export const PREPARED_SETTING = 'multimaster.prepared';

/**
 * The channel on which the proxy names the original sender of notifications. Notifications are delivered by one of the
 * proxy's connections, so PostgreSQL labels them with that connection's process ID. The connection therefore sends:
 *
 * 1. the original sender's process ID, on this channel;
 * 2. that sender's notifications;
 * 3. an empty payload on this channel, to mark their end.
 *
 * A session listens on this channel in addition to its client's channels
 * (session/features/notifications/notifications.ts). A client that listens directly on PostgreSQL does not receive the
 * messages on this channel.
 */
export const SENDER_CHANNEL = 'pgmm:sender';

/** The output for the least time of an interval, which PostgreSQL cannot parse, and a form that it can. */
export const LEAST_TIME = '-2562047788:00:54.775808';
export const READABLE_LEAST_TIME = '-2562047788 hours -54.775808 seconds';

/** Matches the error that multimaster.refuse_detach() raises if the statement would run user code. */
export const DETACH_REFUSED = /^DETACH PARTITION CONCURRENTLY is not supported/;

/** The prefix of the error message when security/restore-guard.sql blocks a function. The function's name follows. */
export const COPY_BLOCKED = 'pgmm_copy ';
/** If several nodes have a process ID, pg_stat_activity adds this number, times the node's ID, to the later ones. */
export const PIDS_PER_NODE = 10_000_000;
