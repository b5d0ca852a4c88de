import { FLUSH_PREFIX } from './message-prefixes.ts';

/**
 * A statement that forces a WAL flush. It takes a transaction ID and writes an empty message, so its commit flushes all
 * WAL up to that point.
 */
export const FLUSH_WAL = `SELECT pg_catalog.set_config('synchronous_commit', 'local', true),
  pg_catalog.pg_current_xact_id(), pg_catalog.pg_logical_emit_message(true, '${FLUSH_PREFIX}', '')`;
