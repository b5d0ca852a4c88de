/** Reads a server's settings together with its configuration files, and interprets their values. */
import { identifiersIn, unquote } from '../runtime/sql-text.ts';
import type { ControlClient } from './control-client.ts';

const oneOf = (patterns: string): RegExp => new RegExp(`^(?:${patterns.split(/\s+/).join('|')})$`);

/** Addresses, paths, and a server's part in archiving and physical replication. They are expected to differ. */
const INDIVIDUAL = oneOf(`port listen_addresses unix_socket_.* bonjour.* cluster_name event_source syslog_ident
  (config|hba|hosts|ident|external_pid|promote_trigger)_file (data|log)_directory (dynamic_library|extension_control)_path
  krb_server_keyfile ssl_\\w+_(file|dir) ssl_passphrase_command.* archive_(mode|command|library|timeout|cleanup_command)
  primary_(conninfo|slot_name) restore_command recovery_(target.*|end_command|min_apply_delay)
  synchronous_standby_names synchronized_standby_slots`);

/** Whether a server starts with a value of these depends on its certificates, its TLS library or its kernel. */
const MACHINE_DEPENDENT = oneOf(`ssl ssl_(ciphers|tls13_ciphers|groups|ecdh_curve|sni) io_method huge_page_size
  (dynamic_)?shared_memory_type timing_clock_source`);

/** The name of a setting that PostgreSQL itself does not define has a dot. */
export const isCustom = (name: string): boolean => name.includes('.');

export const isIndividual = (name: string): boolean => !isCustom(name) && INDIVIDUAL.test(name);

/** Whether a setting can be changed only for one server at a time. */
export const belongsToMachine = (name: string): boolean => isIndividual(name) || MACHINE_DEPENDENT.test(name);

/** A row of pg_settings. Names are in lower case throughout. */
export interface Setting {
  readonly name: string;
  readonly context: string;
  readonly vartype: string;
  readonly unit: string | null;
  readonly source: string;
  readonly min: string | null;
  readonly max: string | null;
  readonly bootValue: string | null;
  readonly resetValue: string | null;
  readonly isPending: boolean;
}

/** A row of pg_file_settings. */
interface FileEntry {
  readonly name: string | null;
  readonly value: string;
  readonly file: string | null;
  readonly line: number | null;
  readonly error: string | null;
}

export interface ServerSettings {
  readonly known: ReadonlyMap<string, Setting>;
  /** The values in postgresql.auto.conf. */
  readonly stored: ReadonlyMap<string, string>;
  /** The values in the other configuration files. */
  readonly configured: ReadonlyMap<string, string>;
  /** The settings that the next start will change, whether or not the files have been reloaded. */
  readonly pendingRestart: readonly string[];
  /** The errors in the files, with which the server would not start. */
  readonly errors: readonly string[];
  /** False if an error has kept the server from reading all files. */
  readonly isComplete: boolean;
}

const FILES = `SELECT lower(name) AS name, setting AS value, sourcefile AS file, sourceline AS line, error
FROM pg_file_settings ORDER BY seqno`;

const KNOWN = `SELECT lower(name) AS name, context, vartype, unit, source, min_val AS min, max_val AS max,
  boot_val AS "bootValue", reset_val AS "resetValue", pending_restart AS "isPending" FROM pg_settings`;

export async function readServerSettings(client: Pick<ControlClient, 'ask'>): Promise<ServerSettings> {
  // Reading the files sets pending_restart in this backend, so they come first.
  const { rows: entries } = await client.ask<FileEntry>(FILES);
  const { rows } = await client.ask<Setting>(KNOWN);
  const known = new Map(rows.map((row) => [row.name, row]));
  const [stored, configured] = [new Map<string, string>(), new Map<string, string>()];
  for (const { name, value, file } of entries)
    if (name !== null) (file?.endsWith('/postgresql.auto.conf') === true ? stored : configured).set(name, value);
  // An error without a file reports a setting that was removed, unless no file could be opened.
  const failed = entries.filter(({ error, file }) => error !== null && (file !== null || entries.length === 1));
  const isComplete = failed.every(({ name }) => name !== null);
  // pending_restart alone is not reliable: it stays set if the line is removed again.
  const isChanged = ({ name, source, isPending, bootValue, resetValue }: Setting): boolean =>
    stored.has(name) || configured.has(name)
      ? isPending && source !== 'command line' && failed.some((entry) => entry.name === name)
      : isComplete && source === 'configuration file' && bootValue !== resetValue;
  return {
    known,
    stored,
    configured,
    isComplete,
    pendingRestart: rows.filter((row) => row.context === 'postmaster' && isChanged(row)).map(({ name }) => name),
    errors: failed
      .filter(({ name }) => known.get(name ?? '')?.isPending !== true)
      .map(({ file, line, error }) => (file === null ? `${error}` : `${error} in line ${line} of ${file}`)),
  };
}

/** Each unit in bytes or milliseconds, from the largest down. */
const MEMORY_UNITS = new Map(['TB', 'GB', 'MB', 'kB', 'B'].map((unit, at) => [unit, 1024 ** (4 - at)]));
const TIME_UNITS = new Map(Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000, s: 1000, ms: 1, us: 0.001 }));

const NUMBER = /^\s*([-+]?)(0x[\da-f]+|[\d.]+(?:e[-+]?\d+)?)\s*([a-z]*)\s*$/i;

const unitsOf = (unit: string | null): ReadonlyMap<string, number> =>
  unit?.endsWith('B') === true ? MEMORY_UNITS : TIME_UNITS;

/** Returns the size of a setting's unit, such as `8kB`, in bytes or milliseconds. */
export function sizeOf(unit: string | null): number {
  const [, count = '', name = ''] = /^(\d*)(\w+)$/.exec(unit ?? '') ?? [];
  return Number(count || 1) * (unitsOf(unit).get(name) ?? 1);
}

/** Returns a value as a number of the setting's unit, or NaN if PostgreSQL would reject it. */
export function numberOf({ vartype, unit, min, max }: Setting, text: string): number {
  const [, sign, digits = 'NaN', given = ''] = NUMBER.exec(text) ?? [];
  const isInteger = vartype === 'integer';
  const plain = isInteger && /^0[0-7]+$/.test(digits) ? parseInt(digits, 8) : Number(digits);
  const factor = given === '' ? 1 : ((unit === null ? undefined : unitsOf(unit).get(given)) ?? NaN) / sizeOf(unit);
  const exact = (sign === '-' ? -plain : plain) * factor;
  const value = isInteger ? Math.round(exact) : exact;
  return value >= Number(min) && value <= Number(max) ? value : NaN;
}

export const isOff = (text: string): boolean => /^(?:off?|f|fa|fal|fals|false|no?|0)$/i.test(text);

/** Spells a value as SHOW does, so that the spelling in a file makes no difference. */
export function shownValue(setting: Setting, text: string): string {
  const { vartype, unit } = setting;
  if (vartype === 'bool') return isOff(text) ? 'off' : 'on';
  const value = vartype === 'integer' || vartype === 'real' ? numberOf(setting, text) : NaN;
  if (Number.isNaN(value)) return text;
  const amount = value * sizeOf(unit);
  const largest = unit === null || value <= 0 ? undefined : [...unitsOf(unit)].find(([, size]) => amount % size === 0);
  return largest === undefined ? String(value) : `${amount / largest[1]}${largest[0]}`;
}

/** Splits a list such as shared_preload_libraries. */
export const elementsOf = (list: string): string[] => identifiersIn(list).map(unquote);

/** Whether a value of output_plugin_libraries allows the plugin with which the proxy reads the WAL. */
export const allowsOwnPlugin = (list: string): boolean => elementsOf(list).includes('pgoutput');
