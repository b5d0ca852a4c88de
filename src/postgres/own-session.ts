import type pg from 'pg';

/**
 * Disables the timeouts that can be set for a server, database or role, because they would cancel the proxy's own
 * statements or close its idle connections. A caller that needs a timeout sets it when it connects.
 */
export const NO_TIMEOUTS = {
  statement_timeout: '0',
  lock_timeout: '0',
  idle_session_timeout: '0',
  idle_in_transaction_session_timeout: '0',
  client_connection_check_interval: '0',
  // For the TCP settings, 0 selects the operating system's default.
  tcp_user_timeout: '0',
  tcp_keepalives_idle: '0',
  tcp_keepalives_interval: '0',
  tcp_keepalives_count: '0',
} as const;

/**
 * The search_path of the proxy's own connections. In any other schema, an ordinary role might create an operator or
 * function that the proxy would then call.
 */
export const OWN_SEARCH_PATH = 'pg_catalog, pg_temp';

/**
 * The settings that the proxy's own connections depend on. They are sent in the startup packet, which overrides any
 * default that a database's owner has set. For each setting that is not listed here, a test states why it is harmless.
 */
export const PINNED_SETTINGS = {
  ...NO_TIMEOUTS,
  role: 'none',
  search_path: OWN_SEARCH_PATH,
  // Settings that affect whether the session starts, and whether it survives an error.
  local_preload_libraries: '',
  exit_on_error: 'off',
  client_min_messages: 'notice',
  // The default characteristics of transactions.
  default_transaction_isolation: 'read committed',
  default_transaction_read_only: 'off',
  default_transaction_deferrable: 'off',
  // Settings that affect how a statement is parsed.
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
  // A nonzero limit would make a GIN index scan return only some of the matching rows.
  gin_fuzzy_search_limit: '0',
  // Settings that affect how the proxy's tables are created.
  default_table_access_method: 'heap',
  default_tablespace: '',
  // The planner overestimates the cost of some catalog queries, so JIT compilation would take longer than execution.
  jit: 'off',
  // See catalog/sql/security/write-guard.sql.
  'multimaster.guard': 'off',
} as const;

/** Per-connection overrides of PINNED_SETTINGS. An undefined value keeps the server's default for that setting. */
export type OwnSettings = Readonly<Record<string, string | undefined>>;

/**
 * Pins the walsender's timeout to PostgreSQL's default. That is ample, because the proxy sends a status update every
 * second.
 */
const WALSENDER = { wal_sender_timeout: '60s' } as const;

/** The backslash, and the white space at which PostgreSQL splits `options` (pg_split_opts in postinit.c). */
const SPECIAL_IN_OPTIONS = /[\\ \t\n\v\f\r]/g;

/** Returns the `options` parameter of the startup packet for the proxy's own connections. */
export function startupOptions(settings: OwnSettings = {}, isWalsender = false): string {
  const all: OwnSettings = { ...PINNED_SETTINGS, ...(isWalsender && WALSENDER), ...settings };
  return Object.entries(all)
    .flatMap(([name, value]) =>
      value === undefined ? [] : [`-c ${name}=${value.replaceAll(SPECIAL_IN_OPTIONS, '\\$&')}`],
    )
    .join(' ');
}

/**
 * Settings that the proxy depends on, but that older PostgreSQL releases lack. They are set after login, because a
 * server rejects a startup packet that contains an unknown setting.
 */
export const NEWER_PINNED_SETTINGS = {
  transaction_timeout: '0',
  restrict_nonsystem_relation_kind: '',
  stats_fetch_consistency: 'cache',
} as const;

const pinIfKnown = ([name, value]: [string, string]): string =>
  `CASE WHEN pg_catalog.current_setting('${name}', true) IS NOT NULL
    THEN pg_catalog.set_config('${name}', '${value}', false) END`;

/**
 * Applies the settings that cannot always be sent in the startup packet.
 *
 * - search_path, in case the connection omitted it at startup. Every name in this statement is therefore qualified.
 * - lc_messages, which only a superuser may set. PostgreSQL reports which process holds a replication origin or slot
 *   only in the text of an error, so messages must not be translated.
 * - pg_stat_statements.track_utility, because the extension would keep an entry for each COMMIT PREPARED.
 * - pg_stat_statements.track, because replays would count each write once for every node.
 * - synchronous_commit, whose only unsafe value is `off`. That becomes `local`, unless the connection itself chose it.
 */
const SET_AFTER_LOGIN = `
SELECT pg_catalog.set_config('search_path', '${OWN_SEARCH_PATH}', false),
  ${Object.entries(NEWER_PINNED_SETTINGS).map(pinIfKnown).join(', ')},
  CASE WHEN pg_catalog.current_setting('is_superuser')::pg_catalog.bool
    THEN pg_catalog.concat(pg_catalog.set_config('lc_messages', 'C', false),
      ${pinIfKnown(['pg_stat_statements.track_utility', 'off'])},
      ${pinIfKnown(['pg_stat_statements.track', 'none'])}) END,
  CASE WHEN pg_catalog.current_setting('synchronous_commit') OPERATOR(pg_catalog.=) 'off' THEN (
    SELECT pg_catalog.set_config(s.name, 'local', false) FROM pg_catalog.pg_settings s
    WHERE s.name OPERATOR(pg_catalog.=) 'synchronous_commit' AND s.source OPERATOR(pg_catalog.<>) 'client') END`;

/**
 * Applies the settings that the startup packet could not set. Must be the first query on each of the proxy's own
 * connections.
 */
export async function beginOwnSession(client: pg.ClientBase): Promise<void> {
  await client.query(SET_AFTER_LOGIN);
}
