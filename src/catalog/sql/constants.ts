// Names and codes that both the proxy and its SQL use. The SQL files receive them through values.ts.

/**
 * The prefix of a statement in which a session calls a function that is reserved for the proxy. The session erases this
 * mark from a client's SQL. Splitting the client's SQL cannot produce the mark either, because the individual
 * statements are sent without their semicolons.
 */
export const PROXY_MARK = ';/*pgmm*/';

/** The SQLSTATE of the notices that a procedure sends to the proxy, and of the error by which the proxy aborts it. */
export const GATE_SQLSTATE = 'PGMM1';

/** The setting that names an apply session's slot: the set of role tables that it uses in security/run-as.sql. */
export const SLOT = 'multimaster.slot';

/** The SQLSTATE, in class Transaction Rollback, that reports to a replay that a table or a role has changed. */
export const ROLE_CHANGED = '40MM1';

/**
 * Two empty tables that serve as locks. While they are locked, an ordinary role cannot make the name of a schema or a
 * type refer to a different object.
 */
export const SCHEMA_NAMES = 'multimaster.schema_names';
export const TYPE_NAMES = 'multimaster.type_names';

export const GENERATED_TRIGGER = 'multimaster_generated';

/** The SQLSTATE (invalid_object_definition) raised if replay computes other generated values than the origin did. */
export const GENERATED_DIFFERS = '42P17';

/** The setting that has the identity columns' values for the next updated row, as a JSON object. */
export const IDENTITY_VALUES = 'multimaster.identity_values';

export const WRITER_DETAIL = 'The other nodes would write those rows again.';
export const WRITER_HINT = 'Let a trigger do the writing.';

/** The job table of pg_cron. Its trigger notifies the scheduler of changes, but does not fire during replay. */
export const CRON_JOBS = '"cron"."job"';

/** The cursor that `open_locked_rows` opens. */
export const LOCKED_ROWS_CURSOR = 'pgmm_locked_rows';

/** A session setting with the OIDs of the sequences that deferred triggers have used and that need an allocation. */
export const LATE_SEQUENCES = 'multimaster.late_sequences';

/**
 * A setting that is on during an installation. The installation must not wait for a prepared transaction that moves a
 * sequence, because that transaction can finish only after the installation.
 */
export const INSTALLING = 'multimaster.installing';

/**
 * A setting with the client-prepared transactions, as JSON. The proxy sets it before a statement that names
 * pg_prepared_xacts.
 */
export const PREPARED_SETTING = 'multimaster.prepared';

/**
 * The channel that identifies the real sender of notifications. PostgreSQL labels a notification with the process ID of
 * the proxy's connection that delivers it. That connection therefore first names the real sender on this channel, and
 * ends the sender's notifications with an empty payload.
 *
 * A session listens on this channel in addition to its client's channels (session/features/notifications.ts). A client
 * that listens directly on PostgreSQL does not receive these messages.
 */
export const SENDER_CHANNEL = 'pgmm:sender';

/** Matches the error that multimaster.refuse_detach() raises if the statement would run user code. */
export const DETACH_REFUSED = /^DETACH PARTITION CONCURRENTLY is not supported/;

/** The prefix of the error message when security/restore-guard.sql blocks a function. The function's name follows. */
export const COPY_BLOCKED = 'pgmm_copy ';
