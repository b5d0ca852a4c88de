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

/** The only schemas in which no ordinary role can create an operator or function that the proxy would call. */
export const OWN_SEARCH_PATH = 'pg_catalog, pg_temp';

/**
 * The settings that the proxy's own connections depend on. The owner of a database can set each of them for all
 * sessions, and a value in the startup packet takes precedence. A test lists every other setting with the reason why it
 * is harmless.
 */
export const PINNED_SETTINGS = {
  ...NO_TIMEOUTS,
  role: 'none',
  search_path: OWN_SEARCH_PATH,
  // Whether the session starts, and survives an error.
  local_preload_libraries: '',
  exit_on_error: 'off',
  client_min_messages: 'notice',
  // Transactions.
  default_transaction_isolation: 'read committed',
  default_transaction_read_only: 'off',
  default_transaction_deferrable: 'off',
  // How a statement is parsed.
  standard_conforming_strings: 'on',
  backslash_quote: 'safe_encoding',
  transform_null_equals: 'off',
  // The text of a value must mean the same on every node.
  DateStyle: 'ISO',
  IntervalStyle: 'postgres',
  TimeZone: 'UTC',
  array_nulls: 'on',
  bytea_output: 'hex',
  extra_float_digits: '3',
  lc_monetary: 'C',
  quote_all_identifiers: 'off',
  xmlbinary: 'base64',
  xmloption: 'content',
  // Which rows a query returns.
  gin_fuzzy_search_limit: '0',
  // How the proxy's tables are created.
  default_table_access_method: 'heap',
  default_tablespace: '',
  // The planner overestimates some catalog queries, whose compilation takes longer than their execution.
  jit: 'off',
} as const;

/** Settings of one connection, which override PINNED_SETTINGS. Undefined leaves a setting as the server has it. */
export type OwnSettings = Readonly<Record<string, string | undefined>>;

/**
 * A walsender ends when it hears nothing for this long: as PostgreSQL has it by default. Status updates come every
 * second.
 */
const WALSENDER = { wal_sender_timeout: '60s' } as const;

/** Returns the `options` of the startup packet for a connection of the proxy's own. */
export function startupOptions(settings: OwnSettings = {}, isWalsender = false): string {
  const all: OwnSettings = { ...PINNED_SETTINGS, ...(isWalsender && WALSENDER), ...settings };
  return Object.entries(all)
    .flatMap(([name, value]) => (value === undefined ? [] : [`-c ${name}=${value.replaceAll(/[\\ ]/g, '\\$&')}`]))
    .join(' ');
}

/** These are pinned after login: a server refuses a startup packet that names a setting of a later release. */
export const NEWER_PINNED_SETTINGS = {
  transaction_timeout: '0',
  restrict_nonsystem_relation_kind: '',
  stats_fetch_consistency: 'cache',
} as const;

const pinIfKnown = ([name, value]: [string, string]): string =>
  `CASE WHEN pg_catalog.current_setting('${name}', true) IS NOT NULL
    THEN pg_catalog.set_config('${name}', '${value}', false) END`;

/**
 * Only a superuser may choose the language of messages. Which process holds an origin or a slot is reported only in a
 * message, so that must not be translated. Every value of synchronous_commit is safe except `off`, which only the
 * connection itself may choose. pg_stat_statements would keep an entry for each COMMIT PREPARED. A connection that
 * has left search_path out of its startup packet gets it here, so every name says where it is from.
 */
const LATER_SETTINGS = `
SELECT pg_catalog.set_config('search_path', '${OWN_SEARCH_PATH}', false),
  ${Object.entries(NEWER_PINNED_SETTINGS).map(pinIfKnown).join(', ')},
  CASE WHEN pg_catalog.current_setting('is_superuser')::pg_catalog.bool
    THEN pg_catalog.concat(pg_catalog.set_config('lc_messages', 'C', false),
      ${pinIfKnown(['pg_stat_statements.track_utility', 'off'])}) END,
  CASE WHEN pg_catalog.current_setting('synchronous_commit') OPERATOR(pg_catalog.=) 'off' THEN (
    SELECT pg_catalog.set_config(s.name, 'local', false) FROM pg_catalog.pg_settings s
    WHERE s.name OPERATOR(pg_catalog.=) 'synchronous_commit' AND s.source OPERATOR(pg_catalog.<>) 'client') END`;

/** The first thing to be asked on a connection of the proxy's own. */
export async function beginOwnSession(client: pg.ClientBase): Promise<void> {
  await client.query(LATER_SETTINGS);
}
