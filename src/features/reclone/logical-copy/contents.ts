import { isUtf8 } from 'node:buffer';
import { callsUserFunction, isLossy, SENT_COLUMN } from '../../../catalog/sql/fragments.ts';
import { COPIED_TYPES, type UserType } from '../../../catalog/user-types.ts';
import type { ServerConnection } from '../../../postgres/connection.ts';
import { literal, quote } from '../../../runtime/sql-text.ts';
import type { CopiedTable, CopyHeader, DatabaseDefinition } from './frames.ts';
import { InvalidText } from './invalid-text.ts';
import { GRANTS, PARAMETER_ACLS } from './found-roles.ts';
import {
  type ParameterAcl,
  grantStatements,
  type Acl,
  type CopiedRole,
  type Membership,
  type RoleSetting,
} from './roles.ts';
import type { SchemaDump } from './schema-dump.ts';

/**
 * Queries that the donor runs to read the parts of a database that a schema dump either omits or describes in an
 * unusable form.
 */

type Row = Readonly<Record<string, unknown>>;

/** Returns a query's rows. They are read as bytes, because decoding would silently replace invalid UTF-8. */
async function ask<T = Row>(connection: ServerConnection, sql: string): Promise<T[]> {
  const rows = await connection.query(
    `SELECT pg_catalog.textsend(pg_catalog.to_json(q.*)::pg_catalog.text) FROM (${sql}) q`,
  );
  return rows.map(([bytea]) => {
    const bytes = Buffer.from((bytea ?? '').slice(2), 'hex');
    const text = connection.codec?.toUtf8(bytes) ?? bytes;
    const row = JSON.parse(text.toString()) as T & { name?: string; oid?: string };
    if (!isUtf8(text)) throw new InvalidText(`object ${row.name ?? row.oid ?? text.toString()}`);
    return row;
  });
}

const USER_SCHEMA = `n.nspname NOT IN ('pg_catalog', 'information_schema', 'pg_toast', 'multimaster')
  AND n.nspname NOT LIKE 'pg\\_temp\\_%' AND n.nspname NOT LIKE 'pg\\_toast\\_temp\\_%'`;

/**
 * An SQL condition: column `a` is a stored generated column that calls a user's function. Its values are copied,
 * because the function may return a different result outside the session that wrote the row.
 */
const IS_USER_GENERATED = `a.attgenerated = 's' AND (
  SELECT ${callsUserFunction('f.adbin')} FROM pg_catalog.pg_attrdef f
  WHERE f.adrelid = a.attrelid AND f.adnum = a.attnum)`;

const COPIED_COLUMNS = `pg_catalog.pg_attribute a
  WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND (a.attgenerated = '' OR ${IS_USER_GENERATED})
  ORDER BY a.attnum`;

/** A table whose rows are copied, with the details that only the donor needs. */
export interface SourceTable extends CopiedTable {
  /** Bytes on disk. */
  readonly size: number;
  /** The query that returns the rows to copy. */
  readonly query: string;
  /** Set only for a user's relation. `isDirect` means that COPY can read the relation by name, without `query`. */
  readonly relation?: { readonly oid: number; readonly isDirect: boolean };
  /** Whether the relation can be locked with LOCK TABLE. */
  readonly isLockable: boolean;
}

/**
 * Lists the relations whose rows are copied: permanent tables, including leaf partitions, and populated materialized
 * views. An extension's table is included only if it is registered as a configuration table, with the extension's row
 * filter. Unlogged tables are omitted, because each node has its own rows in them.
 */
const TABLES = `
SELECT n.nspname AS schema, c.relname AS name,
  CASE c.relkind WHEN 'm' THEN 'materialized view' ELSE 'table' END AS kind,
  pg_catalog.pg_table_size(c.oid) AS size, e.condition, c.oid::pg_catalog.int8 AS oid,
  c.relkind = 'r' AND coalesce(e.condition, '') = '' AND NOT EXISTS (
    SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND NOT a.attisdropped
      AND (${IS_USER_GENERATED} OR ${isLossy('a.atttypid')})
  ) AS "isDirect",
  ARRAY(SELECT a.attname FROM ${COPIED_COLUMNS}) AS columns,
  ARRAY(SELECT ${SENT_COLUMN} FROM ${COPIED_COLUMNS}) AS items
FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN LATERAL (
  SELECT true AS belongs, x.extcondition[k.place] AS condition, k.place
  FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_extension x ON x.oid = d.refobjid
  LEFT JOIN LATERAL (SELECT pg_catalog.array_position(x.extconfig, c.oid)) k (place) ON true
  WHERE d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.objid = c.oid AND d.deptype = 'e'
    AND d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass
) e ON true
WHERE c.relkind IN ('r', 'm') AND c.relpersistence = 'p' AND (c.relkind = 'r' OR c.relispopulated) AND ${USER_SCHEMA}
  AND (e.belongs IS NULL OR e.place IS NOT NULL)
ORDER BY n.nspname, c.relname`;

export async function readTables(connection: ServerConnection): Promise<SourceTable[]> {
  type Found = CopiedTable & {
    size: number;
    condition: string | null;
    oid: number;
    isDirect: boolean;
    items: string[];
  };
  const rows = await ask<Found>(connection, TABLES);
  return rows.map(({ schema, name, kind, columns, size, condition, oid, isDirect, items }) => {
    const table = `${quote(schema)}.${quote(name)}`;
    const query = `SELECT ${items.join(', ')} FROM ONLY ${table} ${condition ?? ''}`;
    return { schema, name, kind, columns, size, query, relation: { oid, isDirect }, isLockable: kind === 'table' };
  });
}

/** Returns the OID and the quoted name of every table, whether or not its rows are copied. */
export function listTables(connection: ServerConnection): Promise<{ oid: string; name: string }[]> {
  return ask(
    connection,
    `SELECT c.oid, pg_catalog.format('%I.%I', n.nspname, c.relname) AS name FROM pg_catalog.pg_class c
     JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind IN ('r', 'p') AND ${USER_SCHEMA}`,
  );
}

/** Returns the partitioned and the unlogged tables, which are copied without rows. */
export async function readEmptyTables(connection: ServerConnection): Promise<string[]> {
  const rows = await ask<{ schema: string; name: string }>(
    connection,
    `SELECT n.nspname AS schema, c.relname AS name FROM pg_catalog.pg_class c
     JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     WHERE (c.relkind = 'p' OR c.relkind = 'r' AND c.relpersistence = 'u') AND ${USER_SCHEMA}`,
  );
  return rows.map(({ schema, name }) => `${quote(schema)}.${quote(name)}`);
}

/**
 * Returns statements that recreate the invalid indexes left by failed concurrent builds. pg_dump omits such indexes,
 * but a later DROP INDEX or REINDEX needs them on every node.
 *
 * - `before` creates the indexes while their tables are still empty.
 * - `after` attaches the indexes of partitions to their parent indexes, which do not exist earlier.
 */
export async function invalidIndexes(connection: ServerConnection): Promise<SchemaDump> {
  const rows = await ask<{ name: string; definition: string; parent: string | null }>(
    connection,
    `SELECT i.indexrelid::pg_catalog.regclass AS name, pg_catalog.pg_get_indexdef(i.indexrelid) AS definition,
       h.inhparent::pg_catalog.regclass AS parent
     FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
     JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     LEFT JOIN pg_catalog.pg_inherits h ON h.inhrelid = c.oid
     WHERE NOT i.indisvalid AND c.relkind = 'i' AND ${USER_SCHEMA}`,
  );
  const created = rows.map(
    ({ name, definition }) => `${definition};
      UPDATE pg_catalog.pg_index SET indisvalid = false, indisready = false
      WHERE indexrelid = ${literal(name)}::pg_catalog.regclass;`,
  );
  const attached = rows.flatMap(({ name, parent }) =>
    parent === null ? [] : [`ALTER INDEX ${parent} ATTACH PARTITION ${name};`],
  );
  return { before: created.join('\n'), after: attached.join('\n') };
}

/**
 * Returns statements that let COPY write to the generated columns that call a user's function. The values of such
 * columns are copied rather than recomputed. `before` makes them ordinary columns, and `after` reverts that once the
 * rows are loaded.
 */
export async function sentGeneratedColumns(connection: ServerConnection): Promise<SchemaDump> {
  const rows = await ask<{ relation: string; name: string }>(
    connection,
    `SELECT c.oid::pg_catalog.regclass AS relation, a.attname AS name
     FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
     JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND ${USER_SCHEMA} AND ${IS_USER_GENERATED}`,
  );
  const mark = (generated: string): string =>
    rows
      .map(
        ({ relation, name }) => `UPDATE pg_catalog.pg_attribute SET attgenerated = '${generated}'
          WHERE attrelid = ${literal(relation)}::pg_catalog.regclass AND attname = ${literal(name)};`,
      )
      .join('\n');
  return { before: mark(''), after: mark('s') };
}

/** The tables in which the proxy saves the original definitions of the tables and sequences that it has altered. */
const PROXY_TABLES: readonly SourceTable[] = [
  {
    schema: 'multimaster',
    name: 'identity',
    kind: 'table',
    size: 0,
    isLockable: false,
    columns: ['relation', 'original'],
    query: `SELECT relation, original FROM multimaster.identity
      WHERE relation IN (SELECT oid FROM pg_catalog.pg_class)`,
  },
  {
    schema: 'multimaster',
    name: 'sequence',
    kind: 'table',
    size: 0,
    isLockable: false,
    columns: [
      ...['sequence', 'anchor', 'base_increment', 'base_start', 'base_min', 'base_max'],
      ...['increment', 'start', 'min', 'max'],
    ],
    query: `SELECT sequence, anchor, base_increment, base_start, base_min, base_max, increment, start, min, max
      FROM multimaster.sequence WHERE sequence IN (SELECT oid FROM pg_catalog.pg_class)`,
  },
];

const SEQUENCE_BLOCKS: SourceTable = {
  schema: 'multimaster',
  name: 'sequence_block',
  kind: 'table',
  size: 0,
  isLockable: false,
  columns: ['sequence', 'node', 'held', 'used'],
  query: `SELECT sequence, node, held, used FROM multimaster.sequence_block
    WHERE sequence IN (SELECT oid FROM pg_catalog.pg_class)`,
};

const SEQUENCE_KEYS: SourceTable = {
  ...SEQUENCE_BLOCKS,
  name: 'sequence_key',
  columns: ['sequence', 'key', 'defined', 'direction', 'filenode'],
  query: `SELECT sequence, key, defined, direction, filenode FROM multimaster.sequence_key
    WHERE sequence IN (SELECT oid FROM pg_catalog.pg_class)`,
};

const PLAIN_TABLES = Object.entries({
  sequence_reservation: ['key', 'era', 'position'],
  server_setting: ['name', 'arguments', 'change'],
  subscription: ['key', 'name', 'enabled', 'tables'],
  subscription_progress: ['key', 'part', 'position'],
}).map(([name, columns]): SourceTable => ({
  schema: 'multimaster',
  name,
  kind: 'table',
  size: 0,
  isLockable: false,
  columns,
  query: `SELECT ${columns.join(', ')} FROM multimaster.${name}`,
}));

/**
 * Returns the proxy's own tables that must be copied. The tables for sequences and subscriptions are omitted if
 * they are empty, because the receiver may run an older version that lacks them. They are always empty while any node
 * runs such a version.
 */
export async function readProxyTables(connection: ServerConnection): Promise<readonly SourceTable[]> {
  const proxyTables = [...PROXY_TABLES];
  for (const table of [SEQUENCE_BLOCKS, SEQUENCE_KEYS, ...PLAIN_TABLES])
    if ((await connection.query(`SELECT FROM multimaster.${table.name} LIMIT 1`)).length > 0) proxyTables.push(table);
  return proxyTables;
}

/**
 * Returns setval() calls for the current positions of the sequences. Sequences ignore snapshots, so a position may be
 * newer than the copied rows, but never older.
 *
 * Each sequence is locked and read on the connection `writable`, which must not be in a transaction. The lock keeps a
 * user from replacing the sequence with a view of the same name.
 */
export async function sequencePositions(connection: ServerConnection, writable: ServerConnection): Promise<string> {
  const rows = await ask<{ oid: string; schema: string; name: string }>(
    connection,
    `SELECT c.oid, n.nspname AS schema, c.relname AS name
     FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relkind = 'S' AND c.relpersistence = 'p' AND ${USER_SCHEMA}`,
  );
  const statements: string[] = [];
  for (const { oid, schema, name } of rows) {
    const sequence = `${quote(schema)}.${quote(name)}`;
    const [, [last, called]] = await writable.query(`BEGIN; SET LOCAL lock_timeout = '5s';
      SELECT multimaster.pin_relation(${oid}::oid, ${literal(sequence)}, 'ACCESS SHARE');
      SELECT last_value, is_called FROM ${sequence}; ROLLBACK`);
    statements.push(`SELECT pg_catalog.setval(${literal(sequence)}, ${last}, ${called === 't'});`);
  }
  return statements.join('\n');
}

/** The number of large objects that one script creates. */
const OBJECTS_PER_SCRIPT = 1000;

/** Yields scripts that create the large objects with their owners, privileges and comments, but without data. */
export async function* largeObjects(connection: ServerConnection): AsyncGenerator<string, void> {
  for (let after = '0'; ;) {
    const rows = await ask<{ oid: string; owner: string; comment: string | null; acl: Acl; exact: string | null }>(
      connection,
      `SELECT m.oid::pg_catalog.text AS oid, pg_catalog.pg_get_userbyid(m.lomowner) AS owner,
         pg_catalog.obj_description(m.oid, 'pg_largeobject') AS comment, ${aclOf('m.lomacl')} AS acl,
         CASE WHEN pg_catalog.cardinality(m.lomacl) > 0 THEN m.lomacl::pg_catalog.text END AS exact
       FROM pg_catalog.pg_largeobject_metadata m WHERE m.oid > ${literal(after)}
       ORDER BY m.oid LIMIT ${OBJECTS_PER_SCRIPT}`,
    );
    if (rows.length === 0) return;
    const oids = `'{${rows.map(({ oid }) => oid).join()}}'::pg_catalog.oid[]`;
    yield [
      `SELECT pg_catalog.count(pg_catalog.lo_create(o)) FROM pg_catalog.unnest(${oids}) o;`,
      ...rows.flatMap(({ oid, owner, comment, acl, exact }) => [
        `ALTER LARGE OBJECT ${oid} OWNER TO ${quote(owner)};`,
        ...grantStatements(`LARGE OBJECT ${oid}`, owner, acl),
        // GRANT records the dependencies on roles, but names the owner as the grantor of every privilege.
        ...(exact === null
          ? []
          : [`UPDATE pg_catalog.pg_largeobject_metadata SET lomacl = ${literal(exact)} WHERE oid = '${oid}';`]),
        ...(comment === null ? [] : [`COMMENT ON LARGE OBJECT ${oid} IS ${literal(comment)};`]),
      ]),
    ].join('\n');
    after = rows[rows.length - 1].oid;
  }
}

/**
 * The pages of all large objects. They are sent as the rows of a table. The receiver then copies each page from that
 * table into its large object.
 */
export const LARGE_OBJECT_PAGES: SourceTable = {
  schema: 'multimaster',
  name: 'copied_page',
  kind: 'table',
  size: 0,
  isLockable: false,
  columns: ['loid', 'pageno', 'data'],
  query: 'SELECT loid, pageno, data FROM pg_catalog.pg_largeobject ORDER BY loid, pageno',
};

/** Returns an SQL expression for an ACL column as JSON. It is null if the object has the default privileges. */
const aclOf = (column: string): string =>
  `CASE WHEN pg_catalog.cardinality(${column}) = 0 THEN '[]' ELSE (
    SELECT pg_catalog.json_agg(pg_catalog.json_build_object(
      'grantee', CASE x.grantee WHEN 0 THEN NULL ELSE pg_catalog.pg_get_userbyid(x.grantee) END,
      'privilege', x.privilege_type, 'grantable', x.is_grantable)) FROM pg_catalog.aclexplode(${column}) x) END`;

/** Reads the definition of the connection's current database. */
export async function readDatabase(connection: ServerConnection, name: string): Promise<DatabaseDefinition> {
  const [row] = await ask<Row & Omit<DatabaseDefinition, 'name' | 'options'>>(
    connection,
    `SELECT d.datname AS name, pg_catalog.pg_encoding_to_char(d.encoding) AS encoding, pg_catalog.to_jsonb(d) AS all,
       pg_catalog.pg_get_userbyid(d.datdba) AS owner, ${aclOf('d.datacl')} AS acl,
       pg_catalog.shobj_description(d.oid, 'pg_database') AS comment,
       EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'public') AS "hasPublic"
     FROM pg_catalog.pg_database d WHERE d.datname = pg_catalog.current_database()`,
  );
  const { owner, acl, comment, hasPublic } = row;
  const types = await ask<UserType>(connection, COPIED_TYPES);
  return { name, owner, acl, comment, hasPublic, types, options: databaseOptions(row) };
}

/** Derives the options of CREATE DATABASE from a row of pg_database, whose columns depend on the server version. */
export function databaseOptions(row: Row): [name: string, value: string][] {
  const all = row['all'] as Record<string, string | null>;
  const text = (value: unknown): string => literal(String(value));
  const provider = { c: 'libc', i: 'icu', b: 'builtin' }[all['datlocprovider'] ?? 'c'];
  // PostgreSQL 17 renamed daticulocale to datlocale.
  const locale = all['datlocale'] ?? all['daticulocale'] ?? null;
  const rules = all['daticurules'] ?? null;
  return [
    ['OWNER', quote(String(row['owner']))],
    ['ENCODING', text(row['encoding'])],
    ['LC_COLLATE', text(all['datcollate'])],
    ['LC_CTYPE', text(all['datctype'])],
    ['LOCALE_PROVIDER', provider ?? 'libc'],
    ...(provider === 'icu' && locale !== null ? [['ICU_LOCALE', text(locale)] as [string, string]] : []),
    ...(rules !== null ? [['ICU_RULES', text(rules)] as [string, string]] : []),
    ...(provider === 'builtin' && locale !== null ? [['BUILTIN_LOCALE', text(locale)] as [string, string]] : []),
    ['CONNECTION LIMIT', String(all['datconnlimit'])],
    ...(String(all['datistemplate']) === 'true' ? [['IS_TEMPLATE', 'true'] as [string, string]] : []),
  ];
}

/** Reads the server's roles and memberships, and the settings that apply server-wide or in the given databases. */
export async function readGlobals(
  connection: ServerConnection,
  databases: readonly string[],
): Promise<Pick<CopyHeader, 'roles' | 'memberships' | 'grants' | 'parameters' | 'settings'>> {
  const word = (column: string, name: string) => `CASE WHEN ${column} THEN '${name}' ELSE 'NO${name}' END`;
  const roles = await ask<CopiedRole>(
    connection,
    `SELECT r.rolname AS name, r.oid < 16384 AS "isBootstrap", pg_catalog.concat_ws(' ', ${[
      word('r.rolsuper', 'SUPERUSER'),
      word('r.rolinherit', 'INHERIT'),
      word('r.rolcreaterole', 'CREATEROLE'),
      word('r.rolcreatedb', 'CREATEDB'),
      word('r.rolcanlogin', 'LOGIN'),
      word('r.rolreplication', 'REPLICATION'),
      word('r.rolbypassrls', 'BYPASSRLS'),
      `'CONNECTION LIMIT ' || r.rolconnlimit`,
    ].join(', ')}) AS attributes, r.rolpassword AS password, r.rolvaliduntil::pg_catalog.text AS "validUntil",
       pg_catalog.shobj_description(r.oid, 'pg_authid') AS comment
     FROM pg_catalog.pg_authid r WHERE r.rolname !~ '^pg_' ORDER BY r.rolname`,
  );
  const memberships = await ask<Membership>(
    connection,
    `SELECT pg_catalog.pg_get_userbyid(m.roleid) AS role, pg_catalog.pg_get_userbyid(m.member) AS member,
       pg_catalog.bool_or(m.admin_option) AS admin,
       pg_catalog.bool_or((pg_catalog.to_jsonb(m) ->> 'inherit_option')::pg_catalog.bool) AS inherit,
       pg_catalog.bool_or((pg_catalog.to_jsonb(m) ->> 'set_option')::pg_catalog.bool) AS set
     FROM pg_catalog.pg_auth_members m WHERE m.member >= 16384 OR m.roleid >= 16384 GROUP BY 1, 2 ORDER BY 1, 2`,
  );
  const settings = await ask<RoleSetting>(
    connection,
    `SELECT r.rolname AS role, d.datname AS database, pg_catalog.split_part(c, '=', 1) AS name,
       pg_catalog.substr(c, pg_catalog.strpos(c, '=') + 1) AS value
     FROM pg_catalog.pg_db_role_setting s CROSS JOIN LATERAL pg_catalog.unnest(s.setconfig) c
     LEFT JOIN pg_catalog.pg_database d ON d.oid = s.setdatabase LEFT JOIN pg_catalog.pg_roles r ON r.oid = s.setrole
     WHERE (s.setdatabase = 0 OR d.datname IN (${databases.map(literal).join(', ')}))
       AND (s.setrole = 0 OR r.rolname IS NOT NULL)`,
  );
  const parameters = await ask<ParameterAcl>(connection, PARAMETER_ACLS);
  const hasGrantors = memberships.some(({ set }) => set !== null);
  return { roles, memberships, settings, parameters, ...(hasGrantors && { grants: await ask(connection, GRANTS) }) };
}

export async function readExtensions(connection: ServerConnection): Promise<CopyHeader['extensions'][number][]> {
  return ask(connection, 'SELECT extname AS name, extversion AS version FROM pg_catalog.pg_extension');
}
