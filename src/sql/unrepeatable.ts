/**
 * Matches the functions that rule out running a statement again after ROLLBACK TO SAVEPOINT. They use or change state
 * that the rollback does not restore, or PostgreSQL refuses them in a subtransaction.
 */
export const UNREPEATABLE = /currval|lastval|setval|dblink|loread|lowrite|lo_lseek|pg_export_snapshot/i;
