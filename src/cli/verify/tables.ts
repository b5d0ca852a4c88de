import { UNSAFE_TABLE } from '../../comparison/verify/read-table.ts';
import type { Table } from '../../comparison/verify/table-reader.ts';
import { errorCode } from '../../postgres/errors.ts';
import { megabytes, type Print } from '../progress.ts';
import { byNode, readList } from './node-reader.ts';
import type { Difference } from './report.ts';
import { findDifferingRows } from './rows.ts';
import type { Snapshot } from './snapshot.ts';

export interface TableReport {
  readonly tables: number;
  readonly rows: number;
  readonly differences: readonly Difference[];
  readonly notes: readonly string[];
}

/** The result for each table of a database that has been compared, by name. */
export type TableResults = Map<string, TableReport>;

/**
 * Compares the rows of all tables. The order of rows does not matter, but the number of duplicates does. Tables in
 * `results` are not read again and the others are added to it, so an interrupted comparison can be continued.
 */
export async function compareTables(
  snapshots: readonly Snapshot[],
  rowLimit: number,
  results: TableResults = new Map(),
  progress?: Print,
): Promise<TableReport> {
  const lists = await Promise.all(
    snapshots.map(async (one) => new Map((await readList(one, 'tables')).map((table) => [table.name, table]))),
  );
  // The schema comparison already reports a table that is missing on some node.
  const tables = [...lists[0].keys()]
    .sort()
    .map((name) => lists.flatMap((list) => list.get(name) ?? []))
    .filter(({ length }) => length === lists.length);
  const total = megabytes(tables.reduce((sum, [{ bytes }]) => sum + bytes, 0));
  const reports: TableReport[] = [];
  let done = 0;
  for (const [at, versions] of tables.entries()) {
    const [{ name, bytes }] = versions;
    progress?.(`table ${at + 1} of ${tables.length} (${name}), ${megabytes(done)} of about ${total} MB done`);
    const report = results.get(name) ?? (await compareTable(snapshots, versions, rowLimit));
    results.set(name, report);
    reports.push(report);
    done += bytes;
  }
  return {
    tables: reports.reduce((sum, report) => sum + report.tables, 0),
    rows: reports.reduce((sum, { rows }) => sum + rows, 0),
    differences: reports.flatMap(({ differences }) => differences),
    notes: reports.flatMap(({ notes }) => notes),
  };
}

const skipped = (note: string): TableReport => ({ tables: 0, rows: 0, differences: [], notes: [note] });

async function compareTable(
  snapshots: readonly Snapshot[],
  versions: readonly Table[],
  rowLimit: number,
): Promise<TableReport> {
  const [{ name, kind }] = versions;
  if (versions.some(({ unlogged }) => unlogged))
    return skipped(`${name} is unlogged: its rows are not replicated and not compared`);
  const asked = snapshots.map(({ ask }) => ask('digest', name));
  // Wait for all nodes even after a failure, because the next table uses the same connections.
  const errors = (await Promise.allSettled(asked)).flatMap((one) =>
    one.status === 'rejected' ? [one.reason as Error] : [],
  );
  for (const error of errors) if (errorCode(error) !== UNSAFE_TABLE) throw error;
  if (errors.length > 0) return skipped(`${name} is not compared: ${errors[0].message}`);
  const digests = await Promise.all(asked);
  const report = { tables: 1, rows: digests[0].rows, differences: [], notes: [] };
  if (new Set(digests.map(({ text }) => text)).size === 1) return report;
  const difference: Difference = {
    kind: 'data',
    object: `table ${name}`,
    ...(kind === 'r' && !name.startsWith('pg_catalog.') && { table: name }),
    nodes: byNode(snapshots, (_, index) => digests[index].text),
    ...(await findDifferingRows(snapshots, name, Math.max(...digests.map(({ rows }) => rows)), rowLimit)),
  };
  return { ...report, differences: [difference] };
}
