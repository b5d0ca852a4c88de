/** These functions use or change state that ROLLBACK TO SAVEPOINT does not restore. */
const KEEPS_STATE = 'currval|lastval|setval|dblink|loread|lowrite|lo_lseek|(?<![a-z_])(?:prepare|deallocate)(?![a-z_])';
/** A subtransaction cannot export a snapshot, has its own ID in `xmin`, and ends the read-only mode that it has set. */
const NEEDS_TOP_LEVEL = 'pg_export_snapshot|(?<![a-z_])xmin|transaction[ _]read[ _]only';
/** A wait in the proxy cannot follow a routine's own timeout, and a handler must not see the proxy's cancel request. */
const CONTROLS_WAIT = 'lock_timeout|query_canceled|operator_intervention|sqlstate[^a-z0-9]+57';

/** Matches the words that rule out running a statement under a savepoint and again. PostgreSQL also evaluates it. */
export const UNREPEATABLE = new RegExp(`${KEEPS_STATE}|${NEEDS_TOP_LEVEL}|${CONTROLS_WAIT}`, 'i');

const INCLUDES_LOCK_TIMEOUT = /\b(?:others|lock_not_available|object_not_in_prerequisite_state|55P03|55000)\b/i;

/** Whether PL/pgSQL code may have a handler for the error that lock_timeout raises. */
export const catchesLockTimeout = (code: string): boolean =>
  /\bexception\b/i.test(code) && INCLUDES_LOCK_TIMEOUT.test(code);

const OWN_XID =
  /\b(?:txid_current|pg_current_xact_id)(?:_if_assigned)?\b|\bage\s*\(\s*(?:\w+\.)?xmin\s*\)\s*(?:!?=|<>)/i;

/** Whether SQL may recognize the rows of its own transaction by their `xmin`, which an earlier savepoint changes. */
export const comparesXmin = (sql: string): boolean => /\bxmin\b/i.test(sql) && OWN_XID.test(sql);
