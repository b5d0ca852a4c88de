import type pg from 'pg';

/**
 * Settings of a server, a database or a role that would end a connection of the proxy's own while it waits, or what it
 * does. Whoever needs a limit says so where it connects.
 */
export const NO_TIMEOUTS = {
  statement_timeout: '0',
  lock_timeout: '0',
  idle_session_timeout: '0',
  idle_in_transaction_session_timeout: '0',
  client_connection_check_interval: '0',
  // 0: as the operating system has it.
  tcp_user_timeout: '0',
  tcp_keepalives_idle: '0',
  tcp_keepalives_interval: '0',
  tcp_keepalives_count: '0',
} as const;

/**
 * A walsender ends when it hears nothing for this long: as PostgreSQL has it by default. Status updates come every
 * second.
 */
const WALSENDER = { wal_sender_timeout: '60s' } as const;

/**
 * What a connection of the proxy's own asks for when it begins, as the `options` of its startup packet: against
 * timeouts, and `settings`.
 */
export function startupOptions(settings: Readonly<Record<string, string>> = {}, isWalsender = false): string {
  const all = { ...NO_TIMEOUTS, ...(isWalsender && WALSENDER), ...settings };
  return Object.entries(all)
    .map(([name, value]) => `-c ${name}=${value.replaceAll(/[\\ ]/g, '\\$&')}`)
    .join(' ');
}

/**
 * What can't be asked for at the beginning. PostgreSQL 17 has one timeout more, and an earlier one would refuse a
 * connection that names it. And only a superuser may choose the language of messages: which process holds an origin or
 * a slot is said in a message alone, so it must not be translated.
 */
const LATER_SETTINGS = `
SELECT CASE WHEN pg_catalog.current_setting('transaction_timeout', true) IS NOT NULL
    THEN pg_catalog.set_config('transaction_timeout', '0', false) END,
  CASE WHEN (SELECT r.rolsuper FROM pg_catalog.pg_roles r WHERE r.rolname = current_user)
    THEN pg_catalog.set_config('lc_messages', 'C', false) END`;

/** The first thing to be asked on a connection of the proxy's own. */
export async function beginOwnSession(client: pg.ClientBase): Promise<void> {
  await client.query(LATER_SETTINGS);
}
