/**
 * The settings that are sent with a schema statement, because they can change its meaning, the objects that it creates
 * or the values that it stores. A test checks that every setting of PostgreSQL 15 to 19 is either sent or deliberately
 * left out.
 */
const SETTINGS: readonly string[] = [
  // Settings that affect how the statement and its literals are parsed.
  ...[
    'search_path',
    'standard_conforming_strings',
    'backslash_quote',
    'array_nulls',
    'transform_null_equals',
    'xmloption',
  ],
  ...['DateStyle', 'IntervalStyle', 'TimeZone', 'timezone_abbreviations', 'lc_monetary', 'lc_numeric', 'lc_time'],
  // Defaults for options that the statement omits.
  ...['default_table_access_method', 'default_toast_compression', 'default_text_search_config', 'password_encryption'],
  'default_tablespace',
  // Settings that decide whether a statement is refused.
  ...['check_function_bodies', 'allow_system_table_mods', 'allow_in_place_tablespaces', 'row_security'],
  // Settings that affect how values are converted to text.
  ...['bytea_output', 'extra_float_digits', 'quote_all_identifiers', 'xmlbinary'],
];

/**
 * Settings that were added after PostgreSQL 15.0, in major or minor releases, with their defaults. Another node's
 * server may not have them, so they are sent only if they differ from the default.
 */
export const NEWER_SETTINGS: Readonly<Record<string, string>> = {
  composite_type_mismatch: 'error',
  createrole_self_grant: '',
  icu_validation_level: 'warning',
  scram_iterations: '4096',
};

export const STATEMENT_SETTINGS: readonly string[] = [...SETTINGS, ...Object.keys(NEWER_SETTINGS)];

/** Returns the settings to send, omitting each of NEWER_SETTINGS that has its default value. */
export const withoutDefaults = (settings: Readonly<Record<string, string>>): Record<string, string> =>
  Object.fromEntries(Object.entries(settings).filter(([name, value]) => NEWER_SETTINGS[name] !== value));

/**
 * Returns an SQL expression for the value that this server gives to a setting from another node. Both arguments are SQL
 * expressions. PostgreSQL 19 cannot turn standard_conforming_strings off, so the statement's own text does not depend
 * on it (sql/text/escape-strings.ts).
 */
export const acceptedValue = (name: string, value: string): string =>
  `CASE WHEN ${name} OPERATOR(pg_catalog.=) 'standard_conforming_strings'
    AND pg_catalog.current_setting('server_version_num')::pg_catalog.int4 OPERATOR(pg_catalog.>=) 190000
    THEN 'on' ELSE ${value} END`;
