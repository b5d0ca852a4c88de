import { basename } from 'node:path';
import type { NamedStatement } from '../../postgres/connection.ts';
import { PgError } from '../../runtime/errors.ts';
import { readBoolean } from '../../sql/transactions.ts';
import type { Applicant, HbaRule } from './rules.ts';

/** A connection of the proxy's own, as a superuser. */
export interface Queries {
  /** As server_version_num. */
  readonly serverVersion: number;
  query(sql: string): Promise<(string | null)[][]>;
  execute(statement: NamedStatement, values: readonly string[]): Promise<(string | null)[][]>;
}

/** What pg_hba.conf says, and how PostgreSQL sees the proxy that asked. */
export interface ServerRules {
  readonly rules: readonly HbaRule[];
  /** Null for a Unix-domain socket. */
  readonly proxyAddress: string | null;
  readonly serverAddress: string | null;
  /** The file has been changed since PostgreSQL read it. */
  readonly isNewer: boolean;
}

/** Entries may be regular expressions from 16 on. */
const PATTERNS_SINCE = 160_000;

/** Which state of pg_hba.conf PostgreSQL goes by: another value after each reload and restart. */
const LOADED = `pg_catalog.pg_conf_load_time()::pg_catalog.text`;

const FILE = `pg_catalog.current_setting('hba_file')`;

/**
 * Fails where the file has errors: PostgreSQL goes on with what it had read before, which nobody can ask it for. A
 * `hostssl` line of a server without TLS has an error as well, and counts all the same: here its clients may have TLS.
 */
export async function readRules(connection: Queries): Promise<ServerRules> {
  const file = connection.serverVersion >= PATTERNS_SINCE ? 'file_name' : FILE;
  const rows = await connection.query(
    `SELECT pg_catalog.row_to_json(r) FROM (SELECT ${file} AS file, line_number AS line, type, database AS databases, user_name AS users, address, netmask,
       auth_method AS method, coalesce(options, '{}') AS options, error FROM pg_catalog.pg_hba_file_rules) r`,
  );
  const lines = rows.map(
    ([text]) => JSON.parse(text ?? '') as Omit<HbaRule, 'type'> & { type: HbaRule['type'] | null; error: string },
  );
  const rules: HbaRule[] = [];
  for (const { error, type, ...line } of lines) {
    if (type === null) throw new BrokenRules(`line ${line.line} of ${line.file}: ${error}`);
    rules.push({ ...line, type, file: basename(line.file) });
  }
  const [[proxyAddress, serverAddress, isNewer]] = await connection.query(
    `SELECT pg_catalog.host(pg_catalog.inet_client_addr()), pg_catalog.host(pg_catalog.inet_server_addr()),
       (pg_catalog.pg_stat_file(${FILE}, true)).modification > pg_catalog.pg_conf_load_time()`,
  );
  return { rules, proxyAddress, serverAddress, isNewer: isNewer === 't' };
}

/** pg_hba.conf can't be read by PostgreSQL, which would not start with it either. */
export class BrokenRules extends PgError {
  constructor(where: string) {
    super('F0000', 'could not check client access because pg_hba.conf has an error', {
      severity: 'FATAL',
      detail: where,
      hint: 'Correct it, then SELECT pg_reload_conf();',
    });
  }
}

export interface Facts {
  readonly loaded: string;
  readonly applicant: Applicant;
  /** Whether ALTER ROLE or ALTER DATABASE have made its transactions read-only, unless it says otherwise. */
  readonly readOnly: boolean;
  /** Likewise, SERIALIZABLE. */
  readonly serializable: boolean;
}

const [USER, DATABASE] = ['$1::pg_catalog.text', '$2::pg_catalog.text'];
const ROLE = `SELECT oid FROM pg_catalog.pg_authid WHERE rolname = ${USER}::pg_catalog.name`;

/** The most particular setting counts, as in PostgreSQL (process_settings in postinit.c). */
const settingOf = (name: string): string =>
  `(SELECT pg_catalog.split_part(setting, '=', 2)
    FROM pg_catalog.pg_db_role_setting s, pg_catalog.unnest(s.setconfig) setting
    WHERE s.setrole IN (0, (${ROLE}))
      AND s.setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = ${DATABASE}::pg_catalog.name))
      AND pg_catalog.starts_with(setting, '${name}=')
    ORDER BY s.setrole = 0, s.setdatabase = 0 LIMIT 1)`;

/** The patterns of a JSON array that match a name. PostgreSQL's regular expressions differ from JavaScript's. */
const matching = (patterns: string, name: string): string =>
  `(SELECT pg_catalog.json_agg(p) FROM pg_catalog.json_array_elements_text(${patterns}::pg_catalog.json) p
    WHERE ${name} COLLATE "C" ~ pg_catalog.substr(p, 2))`;

/** It runs for every new client, and its planning takes several times as long as its execution. */
const FACTS: NamedStatement = {
  name: 'pgmm_client_facts',
  text: `
    WITH RECURSIVE held(oid) AS (
      ${ROLE}
      UNION SELECT m.roleid FROM pg_catalog.pg_auth_members m JOIN held ON m.member OPERATOR(pg_catalog.=) held.oid)
    SELECT ${LOADED}, (SELECT pg_catalog.json_agg(rolname) FROM held JOIN pg_catalog.pg_authid USING (oid)),
      ${matching('$3', DATABASE)}, ${matching('$4', USER)},
      ${settingOf('default_transaction_read_only')}, ${settingOf('default_transaction_isolation')}`,
};

/** Everything of one client that only PostgreSQL knows, in one question. */
export async function readFacts(
  connection: Queries,
  { user, database, physical }: Pick<Applicant, 'user' | 'database' | 'physical'>,
  rules: readonly HbaRule[],
): Promise<Facts> {
  const patterns = (column: 'databases' | 'users'): string => {
    const entries = connection.serverVersion < PATTERNS_SINCE ? [] : rules.flatMap((rule) => rule[column]);
    return JSON.stringify([...new Set(entries.filter((entry) => entry.startsWith('/')))]);
  };
  const values = [user, database, patterns('databases'), patterns('users')];
  const [[loaded, roles, databasePatterns, userPatterns, readOnly, isolation]] = await connection.execute(
    FACTS,
    values,
  );
  return {
    loaded: loaded ?? '',
    readOnly: readBoolean(readOnly ?? '') ?? false,
    serializable: isolation?.toLowerCase() === 'serializable',
    applicant: {
      user,
      database,
      physical,
      roles: namesIn(roles),
      databasePatterns: namesIn(databasePatterns),
      userPatterns: namesIn(userPatterns),
    },
  };
}

const namesIn = (json: string | null): ReadonlySet<string> => new Set(JSON.parse(json ?? '[]') as string[]);
