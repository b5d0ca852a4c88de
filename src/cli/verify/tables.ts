import { UNSAFE_TABLE } from '../../features/comparison/verify/read-table.ts';
import { INTERRUPTED } from '../../features/comparison/verify/snapshot.ts';
import type { Table } from '../../features/comparison/verify/table-reader.ts';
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

/** The result for each compared table of a database, by name. `identity` shows whether it is still the same table. */
export type TableResults = Map<string, TableReport & { readonly identity: string }>;

/** The number of interruptions after which a table is reported as not compared. */
export const MAX_TABLE_ATTEMPTS = 8;

/**
 * Compares the rows of all tables. The order of rows does not matter, but the number of duplicates does. Tables in
 * `results` are not read again and the others are added to it, so an interrupted comparison can be continued.
 * `interruptions` collects the errors by table. Such tables are read first, before a TRUNCATE outdates the snapshot.
 */
export async function compareTables(
  snapshots: readonly Snapshot[],
  rowLimit: number,
  results: TableResults = new Map(),
  progress?: Print,
  interruptions = new Map<string, readonly string[]>(),
): Promise<TableReport> {
  const attempts = (name: string): number => interruptions.get(name)?.length ?? 0;
  const lists = await Promise.all(
    snapshots.map(async (one) => new Map((await readList(one, 'tables')).map((table) => [table.name, table]))),
  );
  // The comparison of these snapshots' schemas reports a table that is missing on some node.
  const tables = [...lists[0].keys()]
    .sort((a, b) => attempts(b) - attempts(a) || (a < b ? -1 : 1))
    .map((name) => lists.flatMap((list) => list.get(name) ?? []))
    .filter(({ length }) => length === lists.length);
  const total = megabytes(tables.reduce((sum, [{ bytes }]) => sum + bytes, 0));
  const reports: TableReport[] = [];
  let done = 0;
  for (const [at, versions] of tables.entries()) {
    const [{ name, bytes }] = versions;
    progress?.(`table ${at + 1} of ${tables.length} (${name}), ${megabytes(done)} of about ${total} MB done`);
    const identity = JSON.stringify(versions.map(({ oid, unlogged }) => [oid, unlogged]));
    let report = results.get(name);
    if (report?.identity !== identity) {
      const errors = interruptions.get(name) ?? [];
      try {
        const canTry = errors.length < MAX_TABLE_ATTEMPTS;
        report = {
          ...(canTry ? await compareTable(snapshots, versions, rowLimit) : abandoned(name, errors)),
          identity,
        };
      } catch (error) {
        if (errorCode(error) === INTERRUPTED) interruptions.set(name, [...errors, (error as Error).message]);
        throw error;
      }
    }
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

function abandoned(name: string, errors: readonly string[]): TableReport {
  const difference: Difference = { kind: 'interrupted', object: `table ${name}`, nodes: {} };
  const notes = [`${name} is not compared: ${errors[errors.length - 1]}`];
  return { tables: 0, rows: 0, differences: [difference], notes };
}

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
