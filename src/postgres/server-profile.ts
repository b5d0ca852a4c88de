import type { ControlClient } from './control-client.ts';

export type NamedValues = readonly (readonly [name: string, value: string])[];

/** The settings that can change the result of a statement. */
const RESULT_SETTINGS = `array_nulls backslash_quote bytea_output datestyle default_table_access_method
  default_text_search_config default_transaction_isolation extra_float_digits intervalstyle lc_monetary lc_numeric
  lc_time password_encryption quote_all_identifiers row_security search_path standard_conforming_strings timezone
  timezone_abbreviations transform_null_equals xmlbinary xmloption`.split(/\s+/);

/** Selects the server-wide value of each setting, ignoring overrides for this connection, its role or its database. */
const SETTINGS = `
SELECT lower(s.name) AS name, s.context, f.setting IS NOT NULL AS is_configured,
  CASE WHEN s.source IN ('client', 'session', 'global', 'database', 'user', 'database user')
    THEN coalesce(f.setting, s.boot_val) ELSE s.reset_val END AS value
FROM pg_settings s LEFT JOIN (
  SELECT DISTINCT ON (1) lower(name), setting FROM pg_file_settings WHERE error IS NULL ORDER BY 1, seqno DESC
) f (name, setting) ON f.name = lower(s.name)`;

const PROFILE = `
SELECT 'setting ' || name AS name, value FROM (${SETTINGS}) s
WHERE name = ANY ($1) OR name = 'shared_preload_libraries'
UNION ALL SELECT 'extension ' || name, default_version FROM pg_available_extensions
UNION ALL SELECT 'collation version of database ' || datname, pg_database_collation_actual_version(oid)
FROM pg_database WHERE datallowconn
UNION ALL SELECT 'version', split_part(current_setting('server_version'), ' ', 1)
ORDER BY 1`;

/**
 * Selects the settings that can be copied to another server. Settings that name files or tablespaces are excluded,
 * because they are specific to one machine.
 */
const PORTABLE = `
SELECT name, value FROM (${SETTINGS}) s
WHERE name = ANY ($1) OR is_configured AND context IN ('user', 'superuser')
  AND name !~ '(_libraries|_path|tablespaces?)$'
ORDER BY 1`;

async function read(client: Pick<ControlClient, 'ask'>, text: string): Promise<NamedValues> {
  const { rows } = await client.ask<{ name: string; value: string | null }>(text, [RESULT_SETTINGS]);
  return rows.flatMap(({ name, value }) => (value === null ? [] : [[name, value] as const]));
}

/**
 * Reads the server's version, and the settings, extension versions and collation versions that should match on all
 * nodes.
 */
export const readProfile = (client: Pick<ControlClient, 'ask'>): Promise<NamedValues> => read(client, PROFILE);

/** Reads the session defaults that a new node copies from this server. */
export const readPortableSettings = (client: Pick<ControlClient, 'ask'>): Promise<NamedValues> =>
  read(client, PORTABLE);

export const versionIn = (profile: NamedValues): string | null => new Map(profile).get('version') ?? null;

/** Whether two values of a setting are equal, ignoring differences in spelling such as `on` and `true`. */
export function isSameValue(one: string, other: string): boolean {
  const plain = (value: string): string =>
    value
      .toLowerCase()
      .replaceAll(/^etc\/|[\s"]/g, '')
      .replace(/^(true|yes)$/, 'on')
      .replace(/^(false|no)$/, 'off');
  return plain(one) === plain(other);
}

export interface Drift {
  readonly name: string;
  readonly here: string;
  readonly there: string;
}

/**
 * Returns the entries that are in both profiles but have different values. Extensions are compared only within one
 * major version of PostgreSQL, because each major version ships its own extension versions.
 */
export function findDrift(own: NamedValues, other: NamedValues): Drift[] {
  const theirs = new Map(other);
  const isSameMajor = parseInt(versionIn(own) ?? '') === parseInt(versionIn(other) ?? '');
  return own.flatMap(([name, here]) => {
    const there = theirs.get(name);
    if (there === undefined || name === 'version' || (!isSameMajor && name.startsWith('extension '))) return [];
    return isSameValue(here, there) ? [] : [{ name, here, there }];
  });
}
