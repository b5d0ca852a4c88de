/** These functions use or change state that ROLLBACK TO SAVEPOINT does not restore. */
const KEEPS_STATE = 'currval|lastval|setval|dblink|loread|lowrite|lo_lseek';
/** A subtransaction cannot export a snapshot, has its own ID in `xmin`, and ends the read-only mode that it has set. */
const NEEDS_TOP_LEVEL = 'pg_export_snapshot|(?<![a-z_])xmin|transaction[ _]read[ _]only';

/** Matches the words that rule out running a statement under a savepoint and again. PostgreSQL also evaluates it. */
export const UNREPEATABLE = new RegExp(`${KEEPS_STATE}|${NEEDS_TOP_LEVEL}`, 'i');

const OWN_XID =
  /\b(?:txid_current|pg_current_xact_id)(?:_if_assigned)?\b|\bage\s*\(\s*(?:\w+\.)?xmin\s*\)\s*(?:!?=|<>)/i;

/** Whether SQL may recognize the rows of its own transaction by their `xmin`, which an earlier savepoint changes. */
export const comparesXmin = (sql: string): boolean => /\bxmin\b/i.test(sql) && OWN_XID.test(sql);
