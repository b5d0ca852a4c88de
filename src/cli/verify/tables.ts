import { comparedRow } from '../../catalog/sql/fragments.ts';
import { queryRows, UnsafeTableError, type TableSource } from './read-table.ts';
import type { Difference, RowDifference } from './report.ts';
import type { Snapshot } from './snapshot.ts';

interface Table extends TableSource {
  readonly unlogged: boolean;
}

export interface TableReport {
  readonly tables: number;
  readonly rows: number;
  readonly differences: readonly Difference[];
  readonly notes: readonly string[];
}

/** The target number of rows per hash bucket in the search for differing rows. */
const BUCKET_ROWS = 1000;
const MAX_BUCKETS = 65_536;
/** The maximum number of differing buckets whose rows are fetched for one table. */
const BUCKETS_READ = 16;

/**
 * Lists the relations to compare: ordinary tables (including leaf partitions), materialized views, and the two catalogs
 * that store large objects.
 */
const TABLES = `
SELECT format('%I.%I', n.nspname, c.relname) AS name, c.relpersistence = 'u' AS unlogged, c.relkind AS kind,
  ${comparedRow('c.oid')} AS row
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'm') AND c.relpersistence <> 't' AND (c.relkind = 'r' OR c.relispopulated)
  AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'pg_toast', 'multimaster')
  AND n.nspname NOT LIKE 'pg\\_temp\\_%'
UNION ALL SELECT 'pg_catalog.pg_largeobject', false, 'r', 'ROW(data, loid, pageno)'
UNION ALL SELECT 'pg_catalog.pg_largeobject_metadata', false, 'r',
  'ROW(oid, pg_catalog.pg_get_userbyid(lomowner), lomacl, pg_catalog.obj_description(oid, ''pg_largeobject''))'
ORDER BY 1`;

/** Compares the rows of all tables. The order of rows does not matter, but the number of duplicates does. */
export async function compareTables(snapshots: readonly Snapshot[], rowLimit: number): Promise<TableReport> {
  const lists = await Promise.all(
    snapshots.map(
      async ({ client }) => new Map((await client.query<Table>(TABLES)).rows.map((table) => [table.name, table])),
    ),
  );
  const names = [...new Set(lists.flatMap((list) => [...list.keys()]))].sort();
  const differences: Difference[] = [];
  const notes: string[] = [];
  let [tables, rows] = [0, 0];
  for (const name of names) {
    const found = lists.map((list) => list.get(name));
    // The schema comparison already reports a table that is missing on some node.
    if (found.some((table) => table === undefined)) continue;
    const versions = found as Table[];
    if (versions.some(({ unlogged }) => unlogged)) {
      notes.push(`${name} is unlogged: its rows are not replicated and not compared`);
      continue;
    }
    const digests = await digestAll(snapshots, versions);
    if (digests instanceof UnsafeTableError) {
      notes.push(digests.message);
      continue;
    }
    tables++;
    rows += digests[0].rows;
    if (new Set(digests.map(({ text }) => text)).size === 1) continue;
    differences.push({
      kind: 'data',
      object: `table ${name}`,
      nodes: byNode(snapshots, (_, index) => digests[index].text),
      rows: await differingRows(snapshots, versions, Math.max(...digests.map((one) => one.rows)), rowLimit),
    });
  }
  return { tables, rows, differences, notes };
}

interface Digest {
  readonly rows: number;
  readonly text: string;
}

/**
 * Computes a table's digest on every node. Waits for all nodes even after a failure, because the next table uses the
 * same connections.
 */
async function digestAll(
  snapshots: readonly Snapshot[],
  tables: readonly Table[],
): Promise<Digest[] | UnsafeTableError> {
  const digests = snapshots.map((snapshot, index) => digest(snapshot, tables[index]));
  await Promise.allSettled(digests);
  try {
    return await Promise.all(digests);
  } catch (error) {
    if (error instanceof UnsafeTableError) return error;
    throw error;
  }
}

/**
 * Computes a table's digest. Each row is hashed with two seeds, and the 64-bit hashes are summed for each seed, so the
 * probability of a collision is 2^-128. A sum does not depend on row order and, unlike XOR, does not let identical rows
 * cancel out. The row text `t` has the "C" collation, so that its hash is the same on every server.
 */
async function digest(snapshot: Snapshot, table: Table): Promise<Digest> {
  const rows = await queryRows<'rows' | 'a' | 'b'>(
    snapshot,
    table,
    `SELECT count(*)::text AS rows, coalesce(sum(hashtextextended(t, 0)::numeric), 0)::text AS a,
       coalesce(sum(hashtextextended(t, 1)::numeric), 0)::text AS b FROM source`,
  );
  const [{ rows: count, a, b }] = rows;
  return { rows: Number(count), text: `${count} rows, digest ${a}/${b}` };
}

/**
 * Finds the rows that differ between the nodes. To avoid fetching the whole table, the rows are divided into buckets by
 * hash, and only the buckets whose checksums differ are fetched.
 */
async function differingRows(
  snapshots: readonly Snapshot[],
  tables: readonly Table[],
  rowCount: number,
  limit: number,
): Promise<RowDifference[]> {
  const buckets = Math.min(MAX_BUCKETS, 2 ** Math.ceil(Math.log2(Math.max(1, rowCount / BUCKET_ROWS))));
  const bucket = `(hashtextextended(t, 0) & ${buckets - 1})`;
  const sums = await Promise.all(
    snapshots.map(async (snapshot, index) => {
      const rows = await queryRows<'bucket' | 'sum'>(
        snapshot,
        tables[index],
        `SELECT ${bucket}::text AS bucket, count(*) || '/' || sum(hashtextextended(t, 1)::numeric) AS sum
         FROM source GROUP BY 1`,
      );
      return new Map(rows.map((row) => [row.bucket, row.sum]));
    }),
  );
  const all = [...new Set(sums.flatMap((sum) => [...sum.keys()]))];
  const differing = all.filter((key) => new Set(sums.map((sum) => sum.get(key))).size > 1);
  const found: RowDifference[] = [];
  for (const key of differing.slice(0, BUCKETS_READ)) {
    const counts = await Promise.all(
      snapshots.map(async (snapshot, index) => {
        const rows = await queryRows<'t' | 'count'>(
          snapshot,
          tables[index],
          `SELECT t, count(*)::text AS count FROM source WHERE ${bucket} = ${BigInt(key)} GROUP BY t`,
        );
        return new Map(rows.map(({ t, count }) => [t, Number(count)]));
      }),
    );
    for (const row of new Set(counts.flatMap((count) => [...count.keys()]))) {
      if (new Set(counts.map((count) => count.get(row))).size === 1) continue;
      found.push({ row, counts: byNode(snapshots, (_, index) => counts[index].get(row) ?? 0) });
      if (found.length >= limit) return found;
    }
  }
  return found;
}

/** Builds an object that maps each node's name to a value. */
export function byNode<Value>(
  snapshots: readonly Snapshot[],
  value: (snapshot: Snapshot, index: number) => Value,
): Record<string, Value> {
  return Object.fromEntries(snapshots.map((snapshot, index) => [snapshot.name, value(snapshot, index)]));
}
