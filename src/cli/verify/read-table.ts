import type pg from 'pg';
import { SCHEMA_NAMES } from '../../catalog/sql/constants.ts';
import { quote } from '../../runtime/sql-text.ts';
import type { Snapshot } from './snapshot.ts';

export interface TableSource {
  readonly name: string;
  /** pg_class.relkind. */
  readonly kind: string;
  /** `ROW(a, b)` with the columns by name, so that their order doesn't matter. */
  readonly row: string;
}

/** The table must be read as its owner, and the server cannot do that. */
export class UnsafeTableError extends Error {
  override readonly name = 'UnsafeTableError';
}

interface Access {
  readonly owner: string;
  /** The owner has the privileges of the role that reads. */
  readonly is_trusted: boolean;
  readonly has_code: boolean;
  readonly can_ask: boolean;
}

/**
 * The planner calls the functions in a table's indexes and statistics. Objects whose ids have fewer than five digits
 * are built in. This query needs nothing of schema `multimaster`, which the server may not have. Since the
 * snapshot, a view may have got the table's name.
 */
const ACCESS = `
SELECT pg_get_userbyid(c.relowner) AS owner, pg_has_role(c.relowner, current_user, 'USAGE') AS is_trusted,
  c.relkind NOT IN ('r', 'm') OR EXISTS (
    SELECT FROM (
      SELECT concat(i.indexprs, i.indpred) FROM pg_index i WHERE i.indrelid = c.oid
      UNION ALL SELECT s.stxexprs::text FROM pg_statistic_ext s WHERE s.stxrelid = c.oid
    ) e (tree) WHERE e.tree ~ ':(funcid|opfuncid|opno|resulttype) [0-9]{5}'
  ) AS has_code,
  NOT pg_is_in_recovery() AND EXISTS (
    SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_roles r ON r.oid = p.proowner
    WHERE n.nspname = 'multimaster' AND p.proname = 'ask_owner' AND r.rolsuper AND has_function_privilege(p.oid, 'EXECUTE')
  ) AS can_ask
FROM pg_class c WHERE c.oid = $1::regclass`;

/** Has a row if this table of the proxy exists, and the role has this privilege on it. */
const OWN_TABLE = `
SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_roles r ON r.oid = c.relowner
WHERE n.nspname = 'multimaster' AND c.relname = $1 AND r.rolsuper AND has_table_privilege(c.oid, $2)`;

type Rows<Column extends string> = Record<Column, string>[];

/**
 * Runs a query of `source`, whose column `t` is the text of each row of the table. All result columns must be text.
 *
 * The snapshot may be older than an index, so the second connection decides which role plans the query. Until it is
 * planned, ROW SHARE keeps out a new index with a user's function (catalog/sql/security/user-code.sql). A materialized
 * view cannot be locked, and is read as its owner wherever the server allows that.
 */
export async function queryRows<Column extends string>(
  snapshot: Snapshot,
  table: TableSource,
  query: string,
): Promise<Rows<Column>> {
  const { client, second } = snapshot;
  const columns = `(${table.row})::text COLLATE "C" AS t`;
  const isTable = table.kind === 'r';
  const canLockNames = (await second.query(OWN_TABLE, ['schema_names', 'UPDATE'])).rowCount === 1;
  const locked = [...(canLockNames ? [SCHEMA_NAMES] : []), ...(isTable ? [table.name] : [])];
  await client.query(['SAVEPOINT one', ...locked.map((name) => `LOCK TABLE ONLY ${name} IN ROW SHARE MODE`)].join(';'));
  const isAnnounced = await isIndexAnnounced(second, table.name);
  const [access] = (await second.query<Access>(ACCESS, [table.name])).rows;
  const needsOwner = !access.is_trusted && (access.has_code || (access.can_ask && (!isTable || isAnnounced)));
  const direct = `WITH source AS (SELECT ${columns} FROM ONLY ${table.name}) ${query}`;
  const result = needsOwner ? undefined : await client.query<Record<Column, string>>(direct);
  await client.query('ROLLBACK TO one; RELEASE one');
  if (result !== undefined) return result.rows;
  if (access.can_ask) return await askOwner(snapshot, table.name, columns, query);
  throw new UnsafeTableError(
    `${table.name} is not compared: an index or statistics object calls a function, ` +
      `and ${snapshot.name} cannot run that as role ${quote(access.owner)}`,
  );
}

/** A concurrent build does not wait for ROW SHARE once it has been announced (jobs/index-build.ts). */
async function isIndexAnnounced(client: pg.Client, name: string): Promise<boolean> {
  const isReadable = await client.query(OWN_TABLE, ['index_build', 'SELECT']);
  if (isReadable.rowCount === 0) return false;
  const { rowCount } = await client.query('SELECT FROM multimaster.index_build WHERE relation = $1::regclass', [name]);
  return rowCount === 1;
}

/** The transaction writes catalog rows, and is rolled back. */
async function askOwner<Column extends string>(
  { second, beginCopy }: Snapshot,
  name: string,
  columns: string,
  query: string,
): Promise<Rows<Column>> {
  await second.query(beginCopy);
  const { rows } = await second.query<{ answer: Rows<Column> }>(
    `SELECT multimaster.ask_owner(multimaster.role_to_read($1), $1, $2, $3, 'verify')::json AS answer`,
    [name, columns, `SELECT coalesce(json_agg(q), '[]') FROM (${query}) q`],
  );
  await second.query('ROLLBACK; SELECT pg_advisory_unlock_all()');
  return rows[0].answer;
}
