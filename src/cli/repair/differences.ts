import { MAX_ROWS, PAGE_ROWS, TOO_LARGE, type Row, type Table } from '../../features/repair/protocol.ts';
import type { Bucket, RowHash } from '../../features/repair/row-queries.ts';
import type { Member } from './members.ts';
import { differingBuckets } from '../../features/comparison/buckets.ts';

/** The approximate number of row hashes that one scan returns. It limits the size of a reply. */
const HASHES_PER_SCAN = 100_000;

export interface TableDifferences {
  /** The members whose rows differ from the source's. */
  readonly differing: readonly Member[];
  /** The sequences that may still return a value of a copied row. */
  readonly sequences: readonly string[];
}

/** Compares a table, and gives each member the rows that it must delete and insert to equal the source. */
export async function stageDifferences(
  source: Member,
  members: readonly Member[],
  table: Table,
): Promise<TableDifferences> {
  const { name } = table;
  const all = await Promise.all(members.map(({ ask }) => ask('buckets', name)));
  const differing: Member[] = [];
  const sequences = new Set<string>();
  for (const [at, target] of members.entries()) {
    const scans = planScans(all[members.indexOf(source)], all[at]);
    if (scans.length > 0) differing.push(target);
    for (const buckets of scans) {
      const [wanted, found] = await Promise.all(
        [source, target].map(({ ask }) => ask('hashes', { table: name, buckets })),
      );
      await inPages(onlyIn(found, wanted), (tids) => target.ask('delete', { table: name, tids }));
      await inPages(onlyIn(wanted, found), async (tids) => {
        const rows = await source.ask('rows', { table: name, tids });
        await target.ask('insert', { table: name, rows });
        for (const sequence of await repeatingSequences(members, table, rows)) sequences.add(sequence);
        return rows.length;
      });
    }
  }
  return { differing, sequences: [...sequences] };
}

/** Returns the numbers of the buckets that differ, in groups for one scan each. */
function planScans(...lists: [readonly Bucket[], readonly Bucket[]]): number[][] {
  const [a, b] = lists.map((list) => new Map(list.map((bucket) => [bucket[0], bucket])));
  const scans: number[][] = [];
  let size = Infinity;
  for (const number of differingBuckets(lists.map((list) => list.map((one) => [one[0], one.join()] as const)))) {
    const rows = Math.max(a.get(number)?.[1] ?? 0, b.get(number)?.[1] ?? 0);
    if (rows > MAX_ROWS) throw new Error(TOO_LARGE);
    if (size + rows > HASHES_PER_SCAN) {
      scans.push([]);
      size = 0;
    }
    scans[scans.length - 1].push(number);
    size += rows;
  }
  return scans;
}

/** Returns the locations of the rows that `others` lack, as EXCEPT ALL would. */
function onlyIn(rows: readonly RowHash[], others: readonly RowHash[]): string[] {
  const counts = new Map<string, number>();
  for (const [hash] of others) counts.set(hash, (counts.get(hash) ?? 0) + 1);
  return rows.flatMap(([hash, tid]) => {
    const left = counts.get(hash) ?? 0;
    counts.set(hash, left - 1);
    return left > 0 ? [] : [tid];
  });
}

/**
 * Passes all locations to `take`, which returns how many it has used. PostgreSQL reads every offered row to measure it,
 * so each offer is at most twice the previous page.
 */
async function inPages(tids: readonly string[], take: (tids: string[]) => Promise<number>): Promise<void> {
  for (let at = 0, taken = 16; at < tids.length; at += taken)
    taken = await take(tids.slice(at, at + Math.min(2 * taken, PAGE_ROWS)));
}

async function repeatingSequences(members: readonly Member[], table: Table, rows: readonly Row[]): Promise<string[]> {
  const found: string[] = [];
  for (const [at, { sequence }] of table.columns.entries()) {
    if (sequence === null) continue;
    const numbers = rows.map(({ fields }) => fields[at] ?? '').filter((field) => /^-?\d{1,19}$/.test(field));
    const answers = await Promise.all(members.map(({ ask }) => ask('mayRepeat', { sequence, numbers })));
    if (answers.includes(true)) found.push(sequence);
  }
  return found;
}
