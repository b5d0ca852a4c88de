import { FLUSH_PREFIX } from './message-prefixes.ts';

/** A transaction with an id that has written something is flushed at its end, and all before it. */
export const FLUSH_WAL = `SELECT pg_catalog.set_config('synchronous_commit', 'local', true),
  pg_catalog.pg_current_xact_id(), pg_catalog.pg_logical_emit_message(true, '${FLUSH_PREFIX}', '')`;
