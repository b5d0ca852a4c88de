import { createHash } from 'node:crypto';
import type { ControlClient } from './control-client.ts';
import { isCustom, isIndividual, readServerSettings, shownValue, type ServerSettings } from './server-settings.ts';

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
SELECT 'setting ' || name AS name, value FROM (${SETTINGS}) s WHERE context <> 'internal'
UNION ALL SELECT 'extension ' || name, default_version FROM pg_available_extensions
UNION ALL SELECT 'collation version of database ' || datname, pg_database_collation_actual_version(oid)
FROM pg_database WHERE datallowconn
UNION ALL SELECT 'version', split_part(current_setting('server_version'), ' ', 1)
ORDER BY 1`;

/**
 * Selects the rules of pg_hba.conf without their passwords. The rules for TCP and for Unix-domain sockets are separate
 * lists, because only the order within each matters.
 */
const RULES = `
SELECT 'pg_hba.conf ' || kind AS name, coalesce(string_agg(rule, E'\\n' ORDER BY ordinality), '') AS value
FROM unnest('{host,local}'::text[]) kind LEFT JOIN (
  SELECT ordinality, type, concat_ws(' ', type, array_to_string(database, ','), array_to_string(user_name, ','),
    address, netmask, auth_method, (
      SELECT string_agg(regexp_replace(one, '^(ldapbindpasswd|radiussecrets)=.*', '\\1'), ' ') FROM unnest(options) one
    )) AS rule
  FROM pg_hba_file_rules() WITH ORDINALITY
) r ON starts_with(type, kind) GROUP BY kind ORDER BY kind`;

/** The entries of a profile that are not compared. Each has a line for each of its items. */
const LISTS = ['configured', 'pending restart', 'restart obstacles', 'refused settings'] as const;
type ListName = (typeof LISTS)[number];

export const listEntry = (name: ListName, items: readonly string[]): NamedValues[number] => [
  name,
  items.map((item) => item.replaceAll('\n', ' ')).join('\n'),
];

const linesOf = (text = ''): string[] => text.split('\n').filter((line) => line !== '');

export const listIn = (profile: NamedValues, name: ListName): string[] =>
  linesOf(profile.findLast(([one]) => one === name)?.[1]);

/**
 * Selects the settings that can be copied to another server. Settings that name files or tablespaces are excluded,
 * because they are specific to one machine.
 */
const PORTABLE = `
SELECT name, value FROM (${SETTINGS}) s
WHERE name = ANY ($1) OR is_configured AND context IN ('user', 'superuser')
  AND name !~ '(_libraries|_path|tablespaces?)$'
ORDER BY 1`;

async function read(client: Pick<ControlClient, 'ask'>, text: string, values?: unknown[]): Promise<NamedValues> {
  const { rows } = await client.ask<{ name: string; value: string | null }>(text, values);
  return rows.flatMap(({ name, value }) => (value === null ? [] : [[name, value] as const]));
}

const settingOf = (entry: string): string | undefined => /^setting (.*)/.exec(entry)?.[1];

/**
 * Returns the custom settings as the files have them, because pg_settings lacks those without a loaded library. They
 * can be an application's secrets, so the entries have only digests.
 */
const customEntries = ({ configured, stored }: ServerSettings): NamedValues =>
  [...new Map([...configured, ...stored])]
    .filter(([name]) => isCustom(name))
    .map(([name, value]) => [`setting ${name}`, createHash('sha256').update(value).digest('hex')]);

/**
 * Reads the server's version, its pending restarts, and the settings, rules, extension versions and collation versions
 * that should match on all nodes.
 */
export async function readProfile(client: Pick<ControlClient, 'ask'>): Promise<NamedValues> {
  const settings = await readServerSettings(client);
  const { known, configured, stored, pendingRestart, errors } = settings;
  const entries = (await read(client, PROFILE)).flatMap(([entry, value]): NamedValues => {
    const setting = known.get(settingOf(entry) ?? '');
    if (setting === undefined) return [[entry, value]];
    return isCustom(setting.name) || isIndividual(setting.name) ? [] : [[entry, shownValue(setting, value)]];
  });
  const obstacles = errors.map((error) => `PostgreSQL reports: ${error}.`);
  const rules = await read(client, RULES).catch((error: unknown) => {
    obstacles.push(`PostgreSQL reports: ${(error as Error).message}.`);
    return [];
  });
  return [
    ...[...entries, ...customEntries(settings), ...rules],
    listEntry('configured', [...configured.keys(), ...stored.keys()]),
    listEntry('pending restart', pendingRestart),
    listEntry('restart obstacles', obstacles),
  ];
}

/** Reads the session defaults that a new node copies from this server. */
export const readPortableSettings = (client: Pick<ControlClient, 'ask'>): Promise<NamedValues> =>
  read(client, PORTABLE, [RESULT_SETTINGS]);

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
  /** Set for a setting that does not change the result of a statement. */
  readonly isTuning?: true;
}

function compareRules(name: string, here: string, there: string): Drift[] {
  const [own, other] = [linesOf(here), linesOf(there)];
  const at = [...own, undefined].findIndex((rule, index) => rule !== other.at(index));
  return at < 0 ? [] : [{ name: `${name} rule ${at + 1}`, here: own.at(at) ?? 'none', there: other.at(at) ?? 'none' }];
}

/** Compares the custom settings, which may be absent. The profile of an older proxy does not list them. */
function findCustomDrift(...profiles: [ReadonlyMap<string, string>, ReadonlyMap<string, string>]): Drift[] {
  const [own, other] = profiles;
  if (!profiles.every((profile) => profile.has('configured'))) return [];
  return [...new Set([...own.keys(), ...other.keys()])]
    .filter((name) => isCustom(settingOf(name) ?? '') && own.get(name) !== other.get(name))
    .map((name) => {
      const [here, there] = profiles.map((profile) => (profile.has(name) ? 'set' : 'unset'));
      return { name, here, there, isTuning: true };
    });
}

/**
 * Returns the entries that are in both profiles but have different values. Each major version of PostgreSQL has its own
 * extension versions and its own defaults, so these are compared only within one major version.
 */
export function findDrift(own: NamedValues, other: NamedValues): Drift[] {
  const theirs = new Map(other);
  const isSameMajor = parseInt(versionIn(own) ?? '') === parseInt(versionIn(other) ?? '');
  const configured = new Set([own, other].flatMap((profile) => listIn(profile, 'configured')));
  const drift = own.flatMap(([name, here]): Drift[] => {
    const there = theirs.get(name);
    if (there === undefined || there === here || name === 'version' || LISTS.includes(name as ListName)) return [];
    if (name.startsWith('pg_hba.conf ')) return compareRules(name, here, there);
    if (isSameValue(here, there) || (!isSameMajor && name.startsWith('extension '))) return [];
    const setting = settingOf(name);
    if (setting === undefined || setting === 'shared_preload_libraries' || RESULT_SETTINGS.includes(setting))
      return [{ name, here, there }];
    return !isCustom(setting) && (isSameMajor || configured.has(setting))
      ? [{ name, here, there, isTuning: true }]
      : [];
  });
  return [...drift, ...findCustomDrift(new Map(own), theirs)];
}
