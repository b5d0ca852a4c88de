// Names and codes that both the proxy and its SQL use. The SQL files receive them through values.ts.

/**
 * The beginning of a statement by which a session calls a function that is only for the proxy. The session removes the
 * mark from a client's text. It sends the statements of a text without their semicolons, so no part begins with it.
 */
export const PROXY_MARK = ';/*pgmm*/';

/** Of the notices by which a procedure talks to its proxy, and of the error by which the proxy ends it. */
export const GATE_SQLSTATE = 'PGMM1';

/** A setting of each connection that replays: its slot in the sense of security/run-as.sql. */
export const SLOT = 'multimaster.slot';

/** The error of class Transaction Rollback by which a replay learns that a table or a role has changed. */
export const ROLE_CHANGED = '40MM1';

/** Empty tables. A lock on them keeps ordinary roles from giving the name of a schema, or of a type, to another one. */
export const SCHEMA_NAMES = 'multimaster.schema_names';
export const TYPE_NAMES = 'multimaster.type_names';

export const GENERATED_TRIGGER = 'multimaster_generated';

/** Of the error by which replay says that it has computed something else: invalid_object_definition. */
export const GENERATED_DIFFERS = '42P17';

/** The setting that has the identity columns' values for the next updated row, as a JSON object. */
export const IDENTITY_VALUES = 'multimaster.identity_values';

export const WRITER_DETAIL = 'The other nodes would write those rows again.';
export const WRITER_HINT = 'Let a trigger do the writing.';

/** The table whose trigger tells the scheduler of a change. It does not fire on replay. */
export const CRON_JOBS = '"cron"."job"';

/** The cursor that `open_locked_rows` opens. */
export const LOCKED_ROWS_CURSOR = 'pgmm_locked_rows';

/** Of the session: the sequences that deferred triggers have used and that need attention, by their object ids. */
export const LATE_SEQUENCES = 'multimaster.late_sequences';

/** On during an installation, which must not wait for a prepared move: that can end only afterwards. */
export const INSTALLING = 'multimaster.installing';

/** Set by the proxy before a statement that names pg_prepared_xacts: the parked transactions, as JSON. */
export const PREPARED_SETTING = 'multimaster.prepared';

/**
 * PostgreSQL gives a notification the process ID of the proxy's connection that delivers it. On this channel that one
 * says whose the following notifications are, and then, by an empty payload, that they are over. A session listens to
 * it beside its client's channels (session/features/notifications.ts); who listens past the proxy hears nothing of it.
 */
export const SENDER_CHANNEL = 'pgmm:sender';

/** The error by which `refuse_detach` reports user code. */
export const DETACH_REFUSED = /^DETACH PARTITION CONCURRENTLY is not supported/;

/** Precedes the function's name in the error of a function that security/restore-guard.sql has blocked. */
export const COPY_BLOCKED = 'pgmm_copy ';
