import { isDeepStrictEqual } from 'node:util';
import * as z from 'zod';
import { CommandError } from '../../cluster/links/command-channel.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { quote } from '../../runtime/sql-text.ts';
import { checkForeignKeys } from './foreign-keys.ts';
import { pages, RETRY, TID, type Row, type Table, type TableChange } from './protocol.ts';
import { hashesAt, READ, tidArray } from './row-queries.ts';
import { constant, runAsOwner } from './run-as-owner.ts';
import { beginLocked } from './table-locks.ts';

/**
 * Replica mode keeps triggers and rules from firing. The short deadlock_timeout makes PostgreSQL cancel autovacuum
 * within one lock wait. The last two settings release the locks if the proxy dies or hangs.
 */
const SETTINGS = `SET session_replication_role = replica; SET row_security = off; SET deadlock_timeout = '20ms';
  SET client_connection_check_interval = '100ms'; SET idle_in_transaction_session_timeout = '10s'`;

/**
 * Applies differences that were found in an earlier snapshot, and leaves the transaction open. Returns the changes that
 * were made. docs/internals/repair.md explains why this undoes no later write.
 */
export async function writeChanges(client: ControlClient, changes: readonly TableChange[]): Promise<TableChange[]> {
  await client.ask(SETTINGS);
  await beginLocked(client, changes);
  const written: TableChange[] = [];
  for (const change of changes) {
    await checkTable(client, change.table);
    const current = withoutSuperseded(change, await deleteRows(client, change));
    for (const page of pages(current.inserted)) await insertRows(client, change.table, page);
    written.push(current);
  }
  for (const change of written) await checkForeignKeys(client, change);
  await checkSideEffects(client, changes);
  return written;
}

/** Throws if a user's function has written another table. That write would skip triggers, and stay on this node. */
async function checkSideEffects(client: ControlClient, changes: readonly TableChange[]): Promise<void> {
  const sql = 'SELECT name FROM multimaster.repair_written() name WHERE name <> ALL ($1)';
  const { rows } = await client.ask<{ name: string }>(sql, [changes.map(({ table }) => table.name)]);
  if (rows.length > 0)
    throw new Error(
      `a function of a constraint, domain, index or generated column would write to ${rows[0].name} on this node ` +
        'alone: drop that object through a proxy for the repair, or reclone the node (docs/how-to/reclone.md)',
    );
}

async function checkTable(client: ControlClient, table: Table): Promise<void> {
  const { name, firesOnReplay, uncheckedKey } = table;
  const { rows } = await client.ask<{ now: Table }>('SELECT multimaster.repair_describe($1) AS now', [name]);
  if (!isDeepStrictEqual(rows[0].now, table)) throw new CommandError(RETRY, `${name} was altered or truncated`);
  if (firesOnReplay)
    throw new Error(`a trigger or rule of ${name} would fire on this node alone: enable it again through a proxy`);
  if (uncheckedKey !== null)
    throw new Error(`constraint ${quote(uncheckedKey)} of ${name} would not be checked: enable its trigger always`);
}

/** Deletes the row versions that are still current, and returns their locations. */
async function deleteRows(client: ControlClient, { table, deleted }: TableChange): Promise<Set<string>> {
  const found = new Set<string>();
  for (const page of pages(deleted)) {
    const versions = page.map(({ tid, version }) => `"${tid}${version}"`).join();
    const statement = (view: string): string => `
      WITH deleted AS (
        DELETE FROM ${view} t WHERE t.ctid = ANY (${tidArray(page.map(({ tid }) => tid))})
          AND pg_catalog.concat(t.ctid, t.xmin) = ANY ('{${versions}}'::text[]) RETURNING t.ctid
      ) SELECT pg_catalog.json_agg(ctid) FROM deleted`;
    for (const tid of await runAsOwner(client, table.name, z.array(TID), statement)) found.add(tid);
  }
  return found;
}

/**
 * Removes the rows that a transaction has updated or deleted since the snapshot. That transaction has also replaced the
 * source's version of each, which must therefore not be inserted. Throws if the key does not identify that version.
 */
function withoutSuperseded(change: TableChange, current: ReadonlySet<string>): TableChange {
  const { table, deleted, inserted } = change;
  if (current.size === deleted.length) return change;
  const keyOf = ({ fields }: Row): string => JSON.stringify(fields.filter((_, at) => table.columns[at].isKey));
  const superseded = new Set(deleted.filter(({ tid }) => !current.has(tid)).map(keyOf));
  const left = inserted.filter((row) => !superseded.has(keyOf(row)));
  if (!table.columns.some(({ isKey }) => isKey) || inserted.length - left.length !== superseded.size)
    throw new CommandError(RETRY, `transactions have written the differing rows of ${table.name}`);
  return { table, deleted: deleted.filter(({ tid }) => current.has(tid)), inserted: left };
}

/** Inserts rows, and checks that they are stored as on the source. Untyped constants call no user's cast. */
async function insertRows(client: ControlClient, { name, columns }: Table, rows: readonly Row[]): Promise<void> {
  const isGiven = (_: unknown, at: number): boolean => !columns[at].isGenerated;
  const names = columns.filter(isGiven).map((column) => quote(column.name));
  const values = rows.map(({ fields }) => `(${fields.filter(isGiven).map(constant).join()})`);
  // A view without columns accepts no INSERT, so such a table is named directly.
  const into = (view: string): string =>
    names.length === 0
      ? `${name} SELECT FROM generate_series(1, ${rows.length})`
      : `${view} (${names.join()}) OVERRIDING SYSTEM VALUE VALUES ${values.join()}`;
  const statement = (view: string): string =>
    `WITH inserted AS (INSERT INTO ${into(view)} RETURNING ctid) SELECT pg_catalog.json_agg(ctid) FROM inserted`;
  const { sql, result } = hashesAt(await runAsOwner(client, name, z.array(TID), statement));
  const stored = result.parse((await client.ask<{ answer: unknown }>(READ, [name, sql])).rows[0].answer);
  if (!isDeepStrictEqual(stored.sort(), rows.map(({ hash }) => hash).sort()))
    throw new Error(
      `the copied rows of ${name} would differ from the source's, because a generated column or a type gives ` +
        'another value here: take a physical copy of the source (docs/how-to/reclone.md)',
    );
}
