/**
 * How the sequences are made that a statement creates (sql/sequences/blocks.sql): a setting of the proxy's own, which
 * pg_settings does not list.
 */
export const SEQUENCES = 'multimaster.sequences';

/**
 * Settings that can change what a schema statement means or makes, or what the values are that it stores: they travel
 * with it. A test goes through all that PostgreSQL 15 to 18 have, so that a new one is judged.
 */
const SETTINGS: readonly string[] = [
  // How the text is read.
  ...[
    'search_path',
    'standard_conforming_strings',
    'backslash_quote',
    'array_nulls',
    'transform_null_equals',
    'xmloption',
  ],
  ...['DateStyle', 'IntervalStyle', 'TimeZone', 'timezone_abbreviations', 'lc_monetary', 'lc_numeric', 'lc_time'],
  // What is made where it says nothing.
  ...['default_table_access_method', 'default_toast_compression', 'default_text_search_config', 'password_encryption'],
  'default_tablespace',
  // What is refused.
  ...['check_function_bodies', 'allow_system_table_mods', 'allow_in_place_tablespaces', 'row_security'],
  // How values become text.
  ...['bytea_output', 'extra_float_digits', 'quote_all_identifiers', 'xmlbinary'],
];

/**
 * Those that came later than PostgreSQL 15.0, in minor versions too, and their defaults: sent only where they differ,
 * as one node may be older than another.
 */
export const NEWER_SETTINGS: Readonly<Record<string, string>> = {
  composite_type_mismatch: 'error',
  createrole_self_grant: '',
  icu_validation_level: 'warning',
  scram_iterations: '4096',
};

export const STATEMENT_SETTINGS: readonly string[] = [...SETTINGS, ...Object.keys(NEWER_SETTINGS), SEQUENCES];

/** What is left to be sent. */
export const withoutDefaults = (settings: Readonly<Record<string, string>>): Record<string, string> =>
  Object.fromEntries(Object.entries(settings).filter(([name, value]) => NEWER_SETTINGS[name] !== value));
