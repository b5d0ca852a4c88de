import type pg from 'pg';
import { HAS_OWN_SCHEMA } from '../../../catalog/own-schema.ts';
import { SCHEMA_NAMES } from '../../../catalog/sql/constants.ts';
import { CommandError } from '../../../cluster/links/command-channel.ts';
import { quote } from '../../../runtime/sql-text.ts';
import { INTERRUPTED, type LocalSnapshot } from './snapshot.ts';

export interface TableSource {
  readonly name: string;
  /** pg_class.relkind. */
  readonly kind: string;
}

/** The error code for a table that could run a user's function, if the server cannot read the table as its owner. */
export const UNSAFE_TABLE = 'unsafe table';

/** A hash of the names and types of the columns of the pg_class row `c`. */
export const COLUMN_TYPES = `(
  SELECT encode(sha256(convert_to(
    concat(array_agg(ROW(a.attname, a.atttypid) ORDER BY a.attnum)), getdatabaseencoding())), 'hex')
  FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0)`;

interface Access {
  readonly types: string;
  readonly owner: string;
  /** Whether the table's owner has all privileges of the current role, so that privilege escalation is impossible. */
  readonly is_trusted: boolean;
  readonly has_code: boolean;
  readonly can_ask: boolean;
}

/**
 * Determines whether reading the table $1 can run a user's code (`has_code`). That is possible in two cases:
 * - An index or statistics object uses a function, which the planner may call. OIDs below 10000 are built in, and safe.
 * - The name no longer refers to a table. A view may have replaced the table since the snapshot was taken.
 *
 * The query must also work on a server without schema `multimaster`.
 */
const ACCESS = `
SELECT pg_get_userbyid(c.relowner) AS owner, pg_has_role(c.relowner, current_user, 'USAGE') AS is_trusted,
  c.relkind NOT IN ('r', 'm') OR EXISTS (
    SELECT FROM (
      SELECT concat(i.indexprs, i.indpred) FROM pg_index i WHERE i.indrelid = c.oid
      UNION ALL SELECT s.stxexprs::text FROM pg_statistic_ext s WHERE s.stxrelid = c.oid
    ) e (tree) WHERE e.tree ~ ':(funcid|opfuncid|opno|resulttype) [0-9]{5}'
  ) AS has_code,
  NOT pg_is_in_recovery() AND ${HAS_OWN_SCHEMA} AND EXISTS (
    SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_roles r ON r.oid = p.proowner
    WHERE n.nspname = 'multimaster' AND p.proname = 'ask_owner' AND r.rolsuper
      AND has_function_privilege(p.oid, 'EXECUTE')
  ) AS can_ask, ${COLUMN_TYPES} AS types
FROM pg_class c WHERE c.oid = $1::regclass`;

/**
 * Returns a row if a superuser owns a table $1 in schema `multimaster`, and the current role has privilege $2 on it.
 */
export const OWN_TABLE = `
SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_roles r ON r.oid = c.relowner
WHERE n.nspname = 'multimaster' AND c.relname = $1 AND r.rolsuper AND has_table_privilege(c.oid, $2)
  AND ${HAS_OWN_SCHEMA}`;

/**
 * Runs `query` on the rows of a table. The query must select from `source`, which has the select list `columns`.
 * All result columns must be of type text or text[].
 *
 * The planner can call a user's function, for example in an index expression. If the table has such a function, the
 * query runs as the table's owner, so that the function gains no privileges.
 * - The check for such functions uses the connection `second`, which also sees indexes newer than the snapshot.
 * - A ROW SHARE lock blocks new expression indexes between check and query (catalog/sql/security/user-code.sql).
 * - A materialized view cannot be locked, so it is read as its owner whenever the server allows that.
 */
export async function queryRows<Row extends pg.QueryResultRow>(
  snapshot: LocalSnapshot,
  table: TableSource & Pick<Access, 'types'>,
  columns: string,
  query: string,
): Promise<Row[]> {
  const { client, second } = snapshot;
  const isTable = table.kind === 'r';
  const canLockNames = (await second.query(OWN_TABLE, ['schema_names', 'UPDATE'])).rowCount === 1;
  const locked = [...(canLockNames ? [SCHEMA_NAMES] : []), ...(isTable ? [table.name] : [])];
  await client.query(['SAVEPOINT one', ...locked.map((name) => `LOCK TABLE ONLY ${name} IN ROW SHARE MODE`)].join(';'));
  const isAnnounced = await isIndexAnnounced(second, table.name);
  const [access] = (await second.query<Access>(ACCESS, [table.name])).rows;
  // The select list was built for the snapshot's columns. With another type, it could call a user's cast.
  if (access.types !== table.types)
    throw new CommandError(INTERRUPTED, `table ${table.name} was altered while it was being compared`);
  const needsOwner = !access.is_trusted && (access.has_code || (access.can_ask && (!isTable || isAnnounced)));
  const direct = `WITH source AS (SELECT ${columns} FROM ONLY ${table.name}) ${query}`;
  const result = needsOwner ? undefined : await client.query<Row>(direct);
  await client.query('ROLLBACK TO one; RELEASE one');
  if (result !== undefined) return result.rows;
  if (access.can_ask) return await queryAsOwner<Row>(snapshot, table.name, columns, query);
  throw new CommandError(
    UNSAFE_TABLE,
    `an index or statistics object calls a function, and the server cannot run that as role ${quote(access.owner)}`,
  );
}

/**
 * Whether a job has announced that it is about to build an expression index on the table (jobs/index-build.ts). Such an
 * index can appear at any moment, even while the caller holds a ROW SHARE lock on the table.
 */
async function isIndexAnnounced(client: pg.Client, name: string): Promise<boolean> {
  const isReadable = await client.query(OWN_TABLE, ['index_build', 'SELECT']);
  if (isReadable.rowCount === 0) return false;
  const { rowCount } = await client.query('SELECT FROM multimaster.index_build WHERE relation = $1::regclass', [name]);
  return rowCount === 1;
}

/**
 * Runs the query as the table's owner. `ask_owner()` writes catalog rows, which the snapshot's read-only transaction
 * cannot do. A second connection therefore imports the snapshot into a writable transaction, and rolls back afterwards.
 */
async function queryAsOwner<Row>(
  { second, beginCopy }: LocalSnapshot,
  name: string,
  columns: string,
  query: string,
): Promise<Row[]> {
  await second.query(beginCopy);
  const { rows } = await second.query<{ answer: Row[] }>(
    `SELECT multimaster.ask_owner(multimaster.role_to_read($1), $1, $2, $3, 'verify')::json AS answer`,
    [name, columns, `SELECT coalesce(json_agg(q), '[]') FROM (${query}) q`],
  );
  await second.query('ROLLBACK; SELECT pg_advisory_unlock_all()');
  return rows[0].answer;
}
