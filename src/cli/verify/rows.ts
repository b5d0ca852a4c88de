import type { FoundRow, Selection } from '../../features/comparison/verify/table-reader.ts';
import { byNode, type NodeReader } from './node-reader.ts';
import type { Difference, RowDifference } from './report.ts';
import { differingBuckets } from '../../features/comparison/buckets.ts';

/** The target number of rows per hash bucket in the search for differing rows. */
const BUCKET_ROWS = 1000;
/** The maximum number of differing buckets that are searched in one table. */
const BUCKETS_READ = 16;
/** The maximum number of bits by which one scan refines the buckets. It limits the size of a reply. */
const BITS_PER_SCAN = 10;
/** With all bits of the hash, a bucket contains only the versions of one row. */
const ALL_BITS = 64;
/** The number of rows whose values are fetched in one scan. */
const ROWS_PER_SCAN = 50;

/** Finds up to `limit` rows that differ between the nodes, and the columns in which rows with the same key differ. */
export async function findDifferingRows(
  nodes: readonly NodeReader[],
  table: string,
  rowCount: number,
  limit: number,
): Promise<Pick<Difference, 'rows' | 'key' | 'columns'>> {
  // This request fails if a schema change may have caused the difference.
  const columns = await Promise.all(nodes.map(({ ask }) => ask('columns', table)));
  if (limit === 0) return { rows: [] };
  const names = columns.map((list) => list.map(({ name }) => name));
  const keys = columns.map((list) => list.filter(({ isKey }) => isKey).map(({ name }) => name));
  const key = new Set(keys.map(String)).size === 1 ? keys[0] : [];
  const source = { table, byKey: key.length > 0 };
  const hashes = (await findDifferingHashes(nodes, source, rowCount)).slice(0, limit);
  const rows: RowDifference[] = [];
  const differing = new Set<string>();
  while (hashes.length > 0 && rows.length < limit) {
    const buckets = hashes.splice(0, ROWS_PER_SCAN);
    const found = await Promise.all(nodes.map(({ ask }) => ask('rows', { ...source, bits: ALL_BITS, buckets })));
    for (const bucket of buckets) {
      const versions = found.flatMap((list, node) =>
        list.filter((row) => row.bucket === bucket).map((row): Version => ({ ...row, node, names: names[node] })),
      );
      if (rows.length < limit) for (const name of differingColumns(versions)) differing.add(name);
      rows.push(...countVersions(nodes, versions));
    }
  }
  return { key, columns: [...differing], rows: rows.slice(0, limit) };
}

/**
 * Returns the hashes of some differing rows. To avoid fetching the whole table, the rows are divided into buckets by
 * hash, and only the buckets whose checksums differ are divided further.
 */
async function findDifferingHashes(
  nodes: readonly NodeReader[],
  source: Pick<Selection, 'table' | 'byKey'>,
  rowCount: number,
): Promise<string[]> {
  const wanted = Math.ceil(Math.log2(rowCount / BUCKET_ROWS));
  let selection = { ...source, bits: 0, buckets: ['0'] };
  for (;;) {
    const bits = selection.bits >= wanted ? ALL_BITS : Math.min(wanted, selection.bits + BITS_PER_SCAN);
    const lists = await Promise.all(nodes.map(({ ask }) => ask('sums', { selection, bits })));
    const differing = differingBuckets(
      lists.map((list) => list.map(({ bucket, sum }) => [bucket, sum] as const)),
    ).sort();
    if (bits === ALL_BITS) return differing;
    selection = { ...source, bits, buckets: differing.slice(0, BUCKETS_READ) };
  }
}

/** A row as one node has it. `node` is the node's position in the list of nodes. */
interface Version extends FoundRow {
  readonly node: number;
  readonly names: readonly string[];
}

function differingColumns(versions: readonly Version[]): string[] {
  return [...new Set(versions.flatMap(({ names }) => names))].filter(
    (name) => new Set(versions.map(({ names, hashes }) => hashes[names.indexOf(name)])).size > 1,
  );
}

function countVersions(nodes: readonly NodeReader[], versions: readonly Version[]): RowDifference[] {
  return [...new Map(versions.map((one) => [one.hash, one])).values()].map(({ row, hash, names, values }) => ({
    row,
    values: Object.fromEntries(names.map((name, at) => [name, values[at]])),
    counts: byNode(nodes, (_, at) => Number(versions.find((one) => one.node === at && one.hash === hash)?.count ?? 0)),
  }));
}
