// Reads the state of a session for its router. All names are schema-qualified, because the client controls search_path.
import { literal } from '../../../runtime/sql-text.ts';
import { split } from '../../../sql/text/split.ts';
import type { Description, LoginSetting, SessionState } from '../../../wire/router-messages.ts';
import { answeredOrLost, type BaseContext, type Coroutine } from '../../context.ts';
import { AFTER_SETTING, LEASE_SETTING, LEVEL_SETTING } from '../reads/read-state.ts';

export interface StateQuery {
  /** The names of the custom settings that the session may have. */
  readonly settings: readonly string[];
  readonly mayHoldLocks: boolean;
  /** Whether the session's transaction is prepared, so that the temporary objects it has created are invisible. */
  readonly isPrepared?: boolean;
  readonly listsTypes?: boolean;
  readonly listsLogin?: boolean;
}

export const UNREADABLE = 'The state of the session could not be read';

const IS = 'OPERATOR(pg_catalog.=)';
const ALWAYS = ['role', 'session_authorization', 'search_path', 'row_security'];
/** The longest state to report, in characters. */
const MAX_STATE = 512 * 1024;

const inClientEncoding = (text: string): string => `pg_catalog.encode(pg_catalog.textsend(${text}), 'hex')`;
const fromHex = (hex: string | null): string => Buffer.from(hex ?? '', 'hex').toString('latin1');

const inDatabaseEncoding = (text: string): string =>
  `pg_catalog.encode(pg_catalog.convert_to(${text}, pg_catalog.getdatabaseencoding()), 'hex')`;
const VALUE = inDatabaseEncoding('pg_catalog.current_setting(name, true)');

/** The defaults of the role and the database are included, because they may have changed by the next login. */
const settingsSql = (custom: readonly string[]): string => `
SELECT 'setting', name, ${VALUE}
FROM (SELECT name FROM pg_catalog.pg_show_all_settings()
  WHERE source ${IS} ANY ('{session,global,database,user,database user}')
  UNION ALL SELECT pg_catalog.unnest(ARRAY[${custom.map(literal).join(', ')}])) s`;

/**
 * Lists the settings of a `LoginSetting`, with its two values separated by a space. pg_settings omits `role` and the
 * custom settings, which no statement can make undefined again.
 */
const LOGIN = `SELECT 'login', name, pg_catalog.concat_ws(' ', ${VALUE}, ${inDatabaseEncoding('built_in')}) FROM (
  SELECT name, CASE WHEN source ${IS} ANY ('{global,database,user,database user}') THEN coalesce(boot_val, '') END
  FROM pg_catalog.pg_show_all_settings()
  WHERE context ${IS} 'user' AND source OPERATOR(pg_catalog.<>) ALL ('{default,override,session}')
  UNION ALL SELECT name, CASE WHEN name ${IS} 'role' THEN 'none' ELSE '' END
  FROM pg_catalog.pg_db_role_setting, pg_catalog.unnest(setconfig) one, pg_catalog.split_part(one, '=', 1) name
  WHERE (setrole ${IS} 0 OR pg_catalog.pg_get_userbyid(setrole) ${IS} SESSION_USER)
    AND (setdatabase ${IS} 0 OR setdatabase ${IS} ANY (
      SELECT d.oid FROM pg_catalog.pg_database d WHERE datname ${IS} pg_catalog.current_database()))
    AND (name ${IS} 'role' OR name OPERATOR(pg_catalog.~) '^[[:alnum:]_]+[.]'
      AND 'NO_SHOW_ALL' ${IS} ANY (pg_catalog.pg_settings_get_flags(name)))
) s (name, built_in)`;

const STATEMENTS = `SELECT 'statement', ${inClientEncoding('name')},
  CASE WHEN from_sql THEN ${inClientEncoding('statement')} END FROM pg_catalog.pg_prepared_statement()`;

const obstacle = (what: string, rows: string): string =>
  `SELECT 'obstacle', 'The session ${what}.', NULL WHERE EXISTS (SELECT ${rows})`;

/** open_temporary_schema() leaves a shell type in the schema. */
const OBSTACLES = [
  obstacle(
    'has temporary objects',
    `FROM pg_catalog.pg_depend WHERE refclassid ${IS} 'pg_catalog.pg_namespace'::pg_catalog.regclass
      AND refobjid ${IS} pg_catalog.pg_my_temp_schema()
      AND NOT EXISTS (SELECT FROM pg_catalog.pg_type t WHERE t.oid ${IS} objid AND NOT typisdefined OFFSET 0)`,
  ),
  obstacle('has a cursor WITH HOLD', 'FROM pg_catalog.pg_cursor() WHERE is_holdable'),
  obstacle('listens for notifications', 'FROM pg_catalog.pg_listening_channels()'),
];
const LOCKS = obstacle(
  'holds advisory locks',
  `FROM pg_catalog.pg_lock_status() WHERE locktype ${IS} 'advisory' AND pid ${IS} pg_catalog.pg_backend_pid()`,
);
const NEW_TEMPORARY = obstacle(
  'has used temporary objects',
  `WHERE pg_catalog.current_setting('multimaster.has_temporary', true) ${IS} 'on'`,
);

/** Lists the users' types that did not get their OID from the cluster; see docs/reference/type-oids.md. */
const TYPES = `SELECT 'type', pg_catalog.concat(t.oid, ' ', pg_catalog.hashname(nspname), ' ',
  pg_catalog.hashname(typname)), NULL
FROM pg_catalog.pg_type t JOIN pg_catalog.pg_namespace n ON n.oid ${IS} typnamespace
WHERE t.oid OPERATOR(pg_catalog.>=) 16384
  AND (t.oid OPERATOR(pg_catalog.<) 1000000000 OR t.oid OPERATOR(pg_catalog.>) 2000000000)
  AND typarray OPERATOR(pg_catalog.<>) 0 AND nspname OPERATOR(pg_catalog.!~) '^(pg_temp_|multimaster$)'
  AND (typrelid ${IS} 0 OR typrelid ${IS} ANY (SELECT c.oid FROM pg_catalog.pg_class c WHERE relkind ${IS} 'c'))`;

/** Queries the state. No transaction may be open. */
export function* queryState(context: BaseContext, query: StateQuery): Coroutine<Omit<Description, 't'>> {
  const parts = [
    settingsSql([...ALWAYS, LEVEL_SETTING, AFTER_SETTING, LEASE_SETTING, ...query.settings]),
    STATEMENTS,
    ...OBSTACLES,
  ];
  if (query.mayHoldLocks) parts.push(LOCKS);
  if (query.isPrepared === true) parts.push(NEW_TEMPORARY);
  if (query.listsTypes === true) parts.push(TYPES);
  if (query.listsLogin === true) parts.push(LOGIN);
  // With the session's own default, a deferrable transaction could wait for the session's prepared transaction.
  context.injectFixed('extended', 'BEGIN ISOLATION LEVEL READ COMMITTED');
  const result = context.inject('extended', parts.join(' UNION ALL '));
  yield* answeredOrLost(context, context.injectFixed('extended', 'ROLLBACK'));
  const failure = result.done ? result.error?.message : 'the server was lost';
  if (failure !== undefined) return { state: { obstacle: `${UNREADABLE}: ${failure}.` }, types: [] };
  const types = result.rows.flatMap(([kind, name]) => (kind === 'type' ? name! : []));
  const state = readState(result.rows, context.link.clientReadOnly);
  return JSON.stringify([state, types]).length > MAX_STATE
    ? { state: { obstacle: 'The state of the session is too large.' }, types: [] }
    : { state, types, login: query.listsLogin === true ? readLogin(result.rows) : undefined };
}

type Rows = readonly (readonly (string | null)[])[];

function readLogin(rows: Rows): Record<string, LoginSetting> {
  const settings = rows.flatMap(([kind, name, values]) => {
    if (kind !== 'login') return [];
    const [value, builtIn] = values!.split(' ');
    return [[name!.toLowerCase(), { value, builtIn }] as const];
  });
  return Object.fromEntries(settings);
}

function readState(rows: Rows, isReadOnly: boolean): SessionState {
  const settings: Record<string, string> = {};
  const [parsed, commands]: string[][] = [[], []];
  for (const [kind, name, value] of rows) {
    if (kind === 'obstacle') return { obstacle: name! };
    if (kind === 'setting' && value !== null && !/^transaction_(isolation|read_only|deferrable)$/.test(name!))
      settings[name!.toLowerCase()] = value;
    if (kind !== 'statement') continue;
    const command = value === null ? null : findCommand(fromHex(name), Buffer.from(value, 'hex'));
    if (command === undefined) return { obstacle: 'The definition of a prepared statement is not known.' };
    if (command === null) parsed.push(fromHex(name));
    else commands.push(command);
  }
  settings['default_transaction_read_only'] = Buffer.from(isReadOnly ? 'on' : 'off').toString('hex');
  return { settings, parsed, commands };
}

/** PostgreSQL keeps the whole Query that contained a PREPARE. Its other statements must not run again. */
function findCommand(name: string, query: Buffer): string | undefined {
  const commands = Array.from(split(query, 0, query.length), ({ start, end }) => query.toString('latin1', start, end));
  const matching = commands.filter((command) => {
    const match = /^prepare\s+(?:"([^"]+)"|([^\s("]+))/i.exec(command);
    return (match?.at(1) ?? match?.at(2)?.toLowerCase()) === name;
  });
  return matching.length === 1 ? matching[0] : undefined;
}
