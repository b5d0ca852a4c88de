import { basename } from 'node:path';
import type { NamedStatement } from '../../postgres/connection.ts';
import type { ConnectionLimits } from '../../ports/logins.ts';
import { ownLimit } from '../../sql/lifted-limit.ts';
import { PgError } from '../../runtime/errors.ts';
import { readBoolean } from '../../sql/transactions.ts';
import { AuthFiles, type Field } from './auth-file.ts';
import type { Reserve } from './reserve.ts';
import { nameIn, type Applicant, type HbaRule } from './rules.ts';

/** A superuser connection from the proxy to PostgreSQL. */
export interface Queries {
  /** The value of server_version_num. */
  readonly serverVersion: number;
  query(sql: string): Promise<(string | null)[][]>;
  execute(statement: NamedStatement, values: readonly string[]): Promise<(string | null)[][]>;
}

/** The rules of pg_hba.conf, and the addresses of the connection through which the proxy has read them. */
export interface ServerRules {
  readonly rules: readonly HbaRule[];
  /** The proxy's address as PostgreSQL sees it, or null for a Unix-domain socket. */
  readonly proxyAddress: string | null;
  readonly serverAddress: string | null;
  /** Whether pg_hba.conf has been modified since PostgreSQL loaded it. */
  readonly isNewer: boolean;
}

/** PostgreSQL 16 and later allow regular expressions for databases and users in pg_hba.conf. */
const PATTERNS_SINCE = 160_000;

/** Identifies the loaded version of pg_hba.conf. The value changes with each reload and restart. */
const LOADED = `pg_catalog.pg_conf_load_time()::pg_catalog.text`;

export const readLoadTime = async (connection: Queries): Promise<string> =>
  (await connection.query(`SELECT ${LOADED}`))[0][0] ?? '';

const FILE = `pg_catalog.current_setting('hba_file')`;

/**
 * Reads pg_hba_file_rules. Throws `BrokenRules` if a line cannot be parsed: PostgreSQL then keeps its previous rules,
 * which no query can show.
 *
 * The view also reports an error for a `hostssl` line if the server has no TLS. Such a line is kept, because clients
 * may use TLS with the proxy.
 */
export async function readRules(connection: Queries): Promise<ServerRules> {
  const file = connection.serverVersion >= PATTERNS_SINCE ? 'file_name' : FILE;
  const rows = await connection.query(
    `SELECT pg_catalog.row_to_json(r) FROM (SELECT ${file} AS file, line_number AS line, type,
       database AS databases, user_name AS users, address, netmask,
       auth_method AS method, coalesce(options, '{}') AS options, error FROM pg_catalog.pg_hba_file_rules) r`,
  );
  const lines = rows.map(
    ([text]) => JSON.parse(text ?? '') as Omit<HbaRule, 'type'> & { type: HbaRule['type'] | null; error: string },
  );
  const files = new AuthFiles((sql) => connection.query(sql));
  const rules: HbaRule[] = [];
  for (const { error, type, ...line } of lines) {
    if (type === null) throw new BrokenRules(`line ${line.line} of ${line.file}: ${error}`);
    const fields = await files.fieldsAt(line.file, line.line);
    rules.push({ ...withQuotes({ ...line, type }, fields), file: basename(line.file) });
  }
  const [[proxyAddress, serverAddress, isNewer]] = await connection.query(
    `SELECT pg_catalog.host(pg_catalog.inet_client_addr()), pg_catalog.host(pg_catalog.inet_server_addr()),
       (pg_catalog.pg_stat_file(${FILE}, true)).modification > pg_catalog.pg_conf_load_time()`,
  );
  return { rules, proxyAddress, serverAddress, isNewer: isNewer === 't' };
}

/** Restores the quotes that pg_hba_file_rules omits. `fields` are those of the rule's line in the file. */
function withQuotes(rule: HbaRule, fields: readonly Field[]): HbaRule {
  const quote = (entries: readonly string[], field: Field | undefined): string[] => {
    if (field?.length !== entries.length)
      throw new BrokenRules(`line ${rule.line} of ${rule.file}: it differs from its row in pg_hba_file_rules`);
    return entries.map((entry, at) => (field[at].isQuoted ? `"${entry}"` : entry));
  };
  const { databases, users, address, netmask } = rule;
  return {
    ...rule,
    databases: quote(databases, fields.at(1)),
    users: quote(users, fields.at(2)),
    address: address === null || netmask !== null ? address : quote([address], fields.at(3))[0],
  };
}

/** The error for a pg_hba.conf that PostgreSQL cannot parse, and with which it would refuse to start. */
export class BrokenRules extends PgError {
  constructor(where: string) {
    super('F0000', 'could not check client access because pg_hba.conf has an error', {
      severity: 'FATAL',
      detail: where,
      hint: 'Correct it, then SELECT pg_reload_conf();',
    });
  }
}

export interface ClientFacts {
  readonly loaded: string;
  readonly applicant: Applicant;
  /** The value that ALTER ROLE or ALTER DATABASE gives default_transaction_read_only for this client, if any. */
  readonly readOnly: boolean | undefined;
  readonly reserve: Reserve;
  readonly limits: ConnectionLimits | undefined;
  /** The key with which the proxy signs the client's address; see catalog/sql/base/client-request.sql. */
  readonly addressKey: string;
}

const [USER, DATABASE] = ['$1::pg_catalog.text', '$2::pg_catalog.text'];
const ROLE = `SELECT oid FROM pg_catalog.pg_authid WHERE rolname = ${USER}::pg_catalog.name`;

/**
 * Returns a subquery for the value that ALTER ROLE or ALTER DATABASE gives a setting. The most specific entry wins, as
 * in PostgreSQL (process_settings in postinit.c).
 */
const settingOf = (name: string): string =>
  `(SELECT pg_catalog.split_part(setting, '=', 2)
    FROM pg_catalog.pg_db_role_setting s, pg_catalog.unnest(s.setconfig) setting
    WHERE s.setrole IN (0, (${ROLE}))
      AND s.setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = ${DATABASE}::pg_catalog.name))
      AND pg_catalog.starts_with(setting, '${name}=')
    ORDER BY s.setrole = 0, s.setdatabase = 0 LIMIT 1)`;

/**
 * Returns a subquery for those patterns in a JSON array that match a name. The server must do the matching, because
 * PostgreSQL's regular expressions differ from JavaScript's.
 */
const matching = (patterns: string, name: string): string =>
  `(SELECT pg_catalog.json_agg(p) FROM pg_catalog.json_array_elements_text(${patterns}::pg_catalog.json) p
    WHERE ${name} COLLATE "C" ~ pg_catalog.substr(p, 2))`;

/** This query is prepared, because it runs for every new client and takes several times longer to plan than to run. */
const FACTS: NamedStatement = {
  name: 'pgmm_client_facts',
  text: `
    WITH RECURSIVE held(oid) AS (
      ${ROLE}
      UNION SELECT m.roleid FROM pg_catalog.pg_auth_members m JOIN held ON m.member OPERATOR(pg_catalog.=) held.oid)
    SELECT ${LOADED}, (SELECT pg_catalog.json_agg(rolname) FROM held JOIN pg_catalog.pg_authid USING (oid)),
      ${matching('$3', DATABASE)}, ${matching('$4', USER)},
      ${settingOf('default_transaction_read_only')},
      (SELECT rolconnlimit FROM pg_catalog.pg_authid WHERE rolname = ${USER}::pg_catalog.name),
      (SELECT ${ownLimit('datconnlimit')} FROM pg_catalog.pg_database WHERE datname = ${DATABASE}::pg_catalog.name),
      pg_catalog.current_setting('superuser_reserved_connections'),
      pg_catalog.current_setting('reserved_connections', true),
      (SELECT rolsuper FROM pg_catalog.pg_authid WHERE rolname = ${USER}::pg_catalog.name),
      pg_catalog.pg_has_role((${ROLE}), pg_catalog.to_regrole('pg_use_reserved_connections'), 'USAGE'),
      (SELECT pg_catalog.encode(pg_catalog.sha256(secret || 'client addresses' || secret), 'hex')
        FROM pg_catalog.pg_read_binary_file('pgmm_secret', 0, 36, true) secret)`,
};

/**
 * Reads in one query a client's role memberships, the regular expressions in pg_hba.conf that match its
 * user and database, its default access mode, its connection limits, and its right to reserved connections.
 */
export async function readFacts(
  connection: Queries,
  { user, database, physical }: Pick<Applicant, 'user' | 'database' | 'physical'>,
  rules: readonly HbaRule[],
): Promise<ClientFacts> {
  const patterns = (column: 'databases' | 'users'): string => {
    const entries = connection.serverVersion < PATTERNS_SINCE ? [] : rules.flatMap((rule) => rule[column]);
    return JSON.stringify([...new Set(entries.map(nameIn).filter((entry) => entry.startsWith('/')))]);
  };
  const values = [user, database, patterns('databases'), patterns('users')];
  const [[loaded, roles, databasePatterns, userPatterns, readOnly, ...rest]] = await connection.execute(FACTS, values);
  const [ofRole, ofDatabase, forSuperusers, forPrivileged, isSuperuser, isPrivileged, addressKey] = rest;
  const limits = { role: limitIn(ofRole), database: limitIn(ofDatabase) };
  return {
    loaded: loaded ?? '',
    addressKey: addressKey ?? '',
    limits: isSuperuser === 'f' && (limits.role ?? limits.database) !== undefined ? limits : undefined,
    reserve: {
      forSuperusers: Number(forSuperusers),
      forPrivileged: forPrivileged === null ? undefined : Number(forPrivileged),
      isSuperuser: isSuperuser === 't',
      isPrivileged: isPrivileged === 't',
    },
    readOnly: readBoolean(readOnly ?? ''),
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

const limitIn = (text: string | null): number | undefined => (Number(text ?? -1) < 0 ? undefined : Number(text));

const namesIn = (json: string | null): ReadonlySet<string> => new Set(JSON.parse(json ?? '[]') as string[]);
