/** These functions use or change state that ROLLBACK TO SAVEPOINT does not restore. */
const KEEPS_STATE = 'currval|lastval|setval|dblink|loread|lowrite|lo_lseek';
/** A subtransaction cannot export a snapshot, has its own ID in `xmin`, and ends the read-only mode that it has set. */
const NEEDS_TOP_LEVEL = 'pg_export_snapshot|(?<![a-z_])xmin|transaction[ _]read[ _]only';

/** Matches the words that rule out running a statement under a savepoint and again. PostgreSQL also evaluates it. */
export const UNREPEATABLE = new RegExp(`${KEEPS_STATE}|${NEEDS_TOP_LEVEL}`, 'i');
