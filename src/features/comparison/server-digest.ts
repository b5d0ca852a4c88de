/** Reads servers that no proxy uses yet, and that may therefore lack schema `multimaster`. */
import { createHash } from 'node:crypto';
import { queryOf, withInterleaved } from '../../catalog/descriptions/catalogs.ts';
import { OBJECT_CATALOGS } from '../../catalog/descriptions/objects.ts';
import { RELATION_CATALOGS } from '../../catalog/descriptions/relations.ts';
import { hasOwnTable } from '../../catalog/own-schema.ts';
import { USER_TYPES_WITH_LABELS } from '../../catalog/user-types.ts';
import type { DataDigest } from '../../cluster/core/lineage.ts';
import { ServerConnection, type ConnectionOptions } from '../../postgres/connection.ts';
import type { KnownDatabase } from '../../replication/databases/known-databases.ts';
import { copyOut } from '../reclone/logical-copy/copy-stream.ts';

type Server = Omit<ConnectionOptions, 'database' | 'applicationName'>;

/** Every object in a schema has a row in pg_depend. */
const HAS_OBJECTS = `
SELECT FROM pg_depend WHERE objid >= 16384 OR refclassid = 'pg_namespace'::regclass AND refobjid = 2200
UNION ALL SELECT FROM pg_namespace WHERE oid >= 16384 AND nspname !~ '^pg_'
UNION ALL SELECT FROM pg_largeobject_metadata LIMIT 1`;

const DATABASE = `
SELECT current_setting('server_version_num')::int / 10000, getdatabaseencoding(), ${hasOwnTable('sequence')}`;

const TYPE_OIDS = `
SELECT sum(hashtextextended(concat_ws(' ', t.schema, t.name, t.oids, t.labels::jsonb), 0))
FROM (${USER_TYPES_WITH_LABELS}) t`;

/** Materialized views are omitted, because only a query can read them, and planning one can run a user's function. */
const TABLES = `
SELECT c.oid::regclass::text COLLATE "C" FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'r' AND c.relpersistence = 'p'
  AND (n.nspname !~ '^(pg_|multimaster$|information_schema$)' OR c.oid = 'pg_largeobject'::regclass)
ORDER BY 1`;

/** Returns statements that each hash the descriptions of one catalog, in a portable and an exact part. */
const schemaHashes = (hasSequenceTable: boolean): string[] =>
  Object.entries({ ...RELATION_CATALOGS, ...OBJECT_CATALOGS }).flatMap(([name, catalog]) =>
    'rows' in catalog
      ? catalog.rows.map(
          (rows) => `${withInterleaved(hasSequenceTable)}
            SELECT sum(hashtextextended(concat_ws(' ', d.object, d.always), 0)),
              sum(hashtextextended(concat_ws(' ', d.object, d.deparsed, d."sameMajor"), 0))
            FROM (${queryOf(name, rows, catalog.columns)}) d`,
        )
      : [],
  );

async function inDatabase<Result>(
  server: Server,
  database: string,
  work: (connection: ServerConnection) => Promise<Result>,
): Promise<Result> {
  const connection = await ServerConnection.connect({ ...server, database, applicationName: 'pgmm identity' });
  try {
    return await work(connection);
  } finally {
    connection.destroy();
  }
}

const hasObjects = async (connection: ServerConnection): Promise<boolean> =>
  (await connection.query(HAS_OBJECTS)).length > 0;

/** Whether none of the databases contains an object. */
export async function areEmpty(server: Server, databases: readonly string[]): Promise<boolean> {
  for (const database of databases) if (await inDatabase(server, database, hasObjects)) return false;
  return true;
}

/**
 * Hashes the schemas and rows of the databases. Each table is read in its own transaction, because the lock table may
 * not have room for all. Roles are left to the background comparison, because a server can share them with databases
 * that are not replicated.
 */
export async function digestData(
  server: Server,
  databases: readonly KnownDatabase[],
  { withTypeOids, signal }: { readonly withTypeOids: boolean; readonly signal: AbortSignal },
): Promise<DataDigest> {
  const [portable, exact] = [createHash('sha256'), createHash('sha256')];
  const found = { isEmpty: true, major: 0 };
  for (const { key, name } of databases.toSorted((a, b) => (a.key < b.key ? -1 : 1)))
    await inDatabase(server, name, async (connection) => {
      const [[major, encoding, hasSequenceTable]] = await connection.query(DATABASE);
      found.major = Number(major);
      if (await hasObjects(connection)) found.isEmpty = false;
      const schema = await connection.query(schemaHashes(hasSequenceTable === 't').join(';'));
      const typeOids = withTypeOids ? await connection.query(TYPE_OIDS) : [[null]];
      portable.update(JSON.stringify([key, name, encoding, typeOids, schema.map(([hash]) => hash)]));
      exact.update(JSON.stringify(schema.map(([, hash]) => hash)));
      for (const [table] of await connection.query(TABLES))
        portable.update(JSON.stringify([table, await sumRows(connection, table!, signal)]));
    });
  return { ...found, portable: portable.digest('hex'), exact: exact.digest('hex') };
}

const NEWLINE = 10;

/** Adds up the hashes of a table's rows, so that their order does not matter. COPY runs no code of its owner. */
async function sumRows(connection: ServerConnection, table: string, signal: AbortSignal): Promise<string> {
  let sum = 0n;
  signal.throwIfAborted();
  for await (const rows of copyOut(connection, `COPY ${table} TO STDOUT`)) {
    signal.throwIfAborted();
    for (let start = 0; start < rows.length;) {
      const end = rows.indexOf(NEWLINE, start) + 1;
      sum += createHash('sha256').update(rows.subarray(start, end)).digest().readBigUInt64BE();
      start = end;
    }
  }
  return String(sum);
}
