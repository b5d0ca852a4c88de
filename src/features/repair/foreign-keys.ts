import * as z from 'zod';
import type { ControlClient } from '../../postgres/control-client.ts';
import { shellWord } from '../../runtime/command-text.ts';
import { quote } from '../../runtime/sql-text.ts';
import { pages, type Row, type Table, type TableChange } from './protocol.ts';
import { constant, runAsOwner } from './run-as-owner.ts';

interface KeyEnd {
  readonly table: string;
  /** Whether this end is the repaired table, or a partitioned table that contains it. */
  readonly isRepaired: boolean;
  /** `collation` is null unless it is nondeterministic, and so affects equality. */
  readonly columns: readonly { readonly name: string; readonly type: string; readonly collation: string | null }[];
}

interface ForeignKey {
  readonly name: string;
  readonly child: KeyEnd;
  readonly parent: KeyEnd;
  /** The operators that compare a parent's columns with a child's, and with another parent's. */
  readonly operators: readonly string[];
  readonly parentOperators: readonly string[];
  readonly isMatchFull: boolean;
  readonly hasPeriod: boolean;
}

/**
 * Throws if a change has left a row without its parent. PostgreSQL's own triggers must not fire in a repair, because
 * they would cascade on this node alone. Call this after all tables are written. As with those triggers, the row locks
 * on deleted and referenced parents keep the result true until the commit.
 */
export async function checkForeignKeys(client: ControlClient, change: TableChange): Promise<void> {
  const { table, deleted, inserted } = change;
  const sql = 'SELECT multimaster.repair_foreign_keys($1) AS key';
  for (const { key } of (await client.ask<{ key: ForeignKey }>(sql, [table.name])).rows) {
    const { child, parent } = key;
    const added = keysOnlyIn(inserted, deleted, table, child);
    const partial = added.find((row) => !isComplete(row) && row.fields.some((field) => field !== null));
    if (key.isMatchFull && partial !== undefined) throw violation(key, child, partial);
    for (const page of pages(added.filter(isComplete))) {
      const orphans = await select(client, key, child, page, 'without parent');
      if (orphans.length > 0) throw violation(key, child, orphans[0]);
    }
    for (const page of pages(keysOnlyIn(deleted, inserted, table, parent).filter(isComplete))) {
      // Another partition may have the key, or another row an equal key with a different text.
      const removed = await select(client, key, parent, page, 'without parent');
      const referenced = await select(client, key, parent, removed, 'with child');
      if (referenced.length > 0) throw violation(key, parent, referenced[0]);
    }
  }
}

const isComplete = ({ fields }: Row): boolean => !fields.includes(null);

/** Reduces rows to the columns of `end`, and returns the distinct keys that `others` lack. */
function keysOnlyIn(rows: readonly Row[], others: readonly Row[], table: Table, end: KeyEnd): Row[] {
  if (!end.isRepaired) return [];
  const positions = end.columns.map(({ name }) => table.columns.findIndex((column) => column.name === name));
  const keyOf = ({ fields }: Row): Row['fields'] => positions.map((at) => fields[at]);
  const keys = new Map(rows.map((row) => [JSON.stringify(keyOf(row)), row]));
  for (const row of others) keys.delete(JSON.stringify(keyOf(row)));
  return [...keys.values()].map((row) => ({ ...row, fields: keyOf(row) }));
}

/** Returns the keys that have no parent row, or that have a child row. The keys have the column types of `from`. */
async function select(
  client: ControlClient,
  key: ForeignKey,
  from: KeyEnd,
  keys: readonly Row[],
  wanted: 'without parent' | 'with child',
): Promise<Row[]> {
  if (keys.length === 0) return [];
  if (key.hasPeriod)
    throw new Error(
      `cannot check foreign key ${quote(key.name)} of ${key.child.table}, which has a PERIOD: ` +
        'drop it through a proxy, and add it again after the repair',
    );
  const end = wanted === 'with child' ? key.child : key.parent;
  const operators = end === from ? key.parentOperators : key.operators;
  const conditions = end.columns.map(({ name, type }, at) => {
    const sides = [`t.${quote(name)}::${type}`, `v.column${at + 2}`];
    const [parent, child] = end === key.parent ? sides : sides.toReversed();
    const { collation } = key.parent.columns[at];
    return `${parent} ${operators[at]} ${child}${collation === null ? '' : ` COLLATE ${collation}`}`;
  });
  const values = keys.map(
    ({ fields }, n) => `(${n}, ${fields.map((field, at) => `${constant(field)}::${from.columns[at].type}`).join()})`,
  );
  const found = await runAsOwner(client, end.table, z.array(z.int().min(0).lt(keys.length)), (view) => {
    const match = `SELECT FROM ${view} t WHERE ${conditions.join(' AND ')}`;
    const test = wanted === 'with child' ? `EXISTS (${match})` : `NOT EXISTS (${match} FOR KEY SHARE)`;
    return `SELECT pg_catalog.json_agg(v.column1) FROM (VALUES ${values.join()}) v WHERE ${test}`;
  });
  return found.map((n) => keys[n]);
}

function violation({ name, child, parent }: ForeignKey, from: KeyEnd, { fields }: Row): Error {
  const [problem, other] = from === child ? ['is not present in', parent] : ['is still referenced from', child];
  return new Error(
    `the repair would violate foreign key ${quote(name)} of ${child.table}: ` +
      `key (${from.columns.map((column) => column.name).join(', ')})=(${fields.map(String).join(', ')}) ` +
      `${problem} ${other.table}. To repair both tables together, add --table ${shellWord(other.table)}. ` +
      'If the source violates the key too, correct its rows first',
  );
}
