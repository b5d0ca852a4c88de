// Compares what a transaction wrote to the physical WAL with what the other nodes receive (docs/internals/audit.md).

import { FIRST_USER_OID } from '../../catalog/model/query.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { assert } from '../../runtime/assert.ts';
import { PgError } from '../../runtime/errors.ts';
import { isAccountedFor } from './catalog-rules.ts';
import type { FileWrites, HeapWrites } from './heap-writes.ts';
import { noRows, OPERATIONS, type RowCounts } from './row-counts.ts';
import type { SentChanges } from './sent-changes.ts';

export class AuditFailure extends PgError {
  constructor(relation: string, detail: string) {
    super('0A000', `a change of relation "${relation}" cannot be repeated on the other nodes`, {
      detail,
      hint: 'Change system catalogs only with schema statements. The setting session.wal_audit controls this check.',
    });
  }
}

/** Looks up relations by tablespace and file, or by OID where the tablespace is null. It locks none of them. */
export const PREPARE_AUDIT = `
PREPARE audited (oid[], oid[]) AS
SELECT c.oid, c.relkind, (SELECT n.nspname FROM pg_catalog.pg_namespace n WHERE n.oid = c.relnamespace), c.relname
FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($2)) WITH ORDINALITY f (space, id, n)
LEFT JOIN LATERAL (
  SELECT * FROM pg_catalog.pg_class x
  WHERE x.oid = CASE WHEN f.space IS NULL THEN f.id ELSE pg_catalog.pg_filenode_relation(f.space, f.id)::oid END
  OFFSET 0) c ON true
ORDER BY f.n`;

interface Relation {
  readonly oid: number;
  readonly kind: string;
  readonly schema: string;
  readonly name: string;
}

/** `relation` is undefined for a file that the transaction has created, which other sessions cannot see yet. */
type Written = FileWrites & { readonly relation: Relation | undefined };

const nameOf = ({ schema, name }: Relation): string => `${schema}.${name}`;
const isCatalog = ({ oid, schema }: Relation): boolean => oid < FIRST_USER_OID && schema === 'pg_catalog';
const isUserTable = (one: Relation): boolean => one.kind === 'r' && one.schema !== 'multimaster' && !isCatalog(one);

async function lookUp(
  connection: ServerConnection,
  files: readonly { readonly tablespace?: number; readonly node: number }[],
): Promise<(Relation | undefined)[]> {
  if (files.length === 0) return [];
  const spaces = files.map(({ tablespace }) => tablespace ?? 'NULL').join();
  const rows = await connection.query(`EXECUTE audited ('{${spaces}}', '{${files.map(({ node }) => node).join()}}')`);
  assert(rows.length === files.length, 'the audit has not looked up each written file');
  return rows.map(([oid, kind, schema, name]) =>
    oid === null ? undefined : { oid: Number(oid), kind: kind ?? '', schema: schema ?? '', name: name ?? '' },
  );
}

/** Throws AuditFailure unless each write is sent, belongs to a schema statement, or is local by design. */
export async function audit(connection: ServerConnection, writes: HeapWrites, sent: SentChanges): Promise<void> {
  const { files } = writes;
  const unsent = writes.truncated.filter((oid) => !sent.truncated.has(oid)).map((node) => ({ node }));
  for (const relation of await lookUp(connection, unsent))
    if (relation !== undefined && isUserTable(relation))
      throw new AuditFailure(nameOf(relation), 'The WAL has a TRUNCATE that was not decoded.');
  // A table's first file is named after its OID, so most transactions need no query.
  const isSent = ({ file, rows }: FileWrites): boolean =>
    OPERATIONS.every((one) => rows[one] === sent.tables.get(file.node)?.rows[one]);
  if (files.length === sent.tables.size && files.every(isSent)) return;
  const relations = await lookUp(
    connection,
    files.map(({ file }) => file),
  );
  const written = files.map((one, i) => ({ ...one, relation: relations[i] }));
  checkCatalogs(written, writes.explainedCatalogs, sent);
  checkTables(written, writes.hasStatements, sent);
}

function checkCatalogs(written: readonly Written[], explained: ReadonlySet<number>, sent: SentChanges): void {
  const catalogs = written.flatMap(({ relation, outsideStatements }) =>
    relation !== undefined && isCatalog(relation) ? { relation, outsideStatements } : [],
  );
  const all = new Map(catalogs.map(({ relation, outsideStatements }) => [relation.name, outsideStatements]));
  for (const { relation, outsideStatements } of catalogs) {
    if (explained.has(relation.oid)) continue;
    for (const operation of outsideStatements)
      if (!isAccountedFor(relation.name, operation, all, sent.hasLargeObjects))
        throw new AuditFailure(
          nameOf(relation),
          `The WAL has ${operation} records that belong to no schema statement.`,
        );
  }
}

function checkTables(written: readonly Written[], hasStatements: boolean, sent: SentChanges): void {
  const tables = new Map([...sent.tables].map(([oid, { name }]) => [oid, { name, rows: noRows() }]));
  /** The new files of truncated or rewritten tables, and those of new relations without decoded rows. */
  const unassigned: Written[] = [];
  for (const one of written) {
    const { relation, file, rows } = one;
    if (relation === undefined) {
      const created = tables.get(file.node);
      if (created === undefined) unassigned.push(one);
      else created.rows = rows;
    } else if (isUserTable(relation)) tables.set(relation.oid, { name: nameOf(relation), rows });
    else {
      // REFRESH sends a materialized view's rows either as changes of the view, or after its statement.
      if (relation.kind === 'm' && one.outsideStatements.size > 0 && !tables.has(relation.oid))
        compare(nameOf(relation), rows, noRows(), false);
      tables.delete(relation.oid);
    }
  }
  for (const [oid, { name, rows }] of tables) {
    const mayHaveNewFile = unassigned.length > 0 || sent.truncated.has(oid);
    compare(name, rows, sent.tables.get(oid)?.rows ?? noRows(), mayHaveNewFile);
  }
  // Without a schema statement, the rows in new files are those of truncated or clustered tables. Compare the totals.
  const refilled = unassigned.filter(({ hasDecodableInserts }) => hasDecodableInserts);
  if (hasStatements || refilled.length === 0 || [...sent.truncated].some((oid) => !tables.has(oid))) return;
  const [suspect] = [...sent.truncated, ...tables.keys()];
  const name = tables.get(suspect)?.name ?? `in file ${refilled[0].file.node}`;
  compare(name, total([...tables.values(), ...refilled]), total(sent.tables.values()), true);
}

function total(tables: Iterable<{ readonly rows: RowCounts }>): RowCounts {
  const sum = noRows();
  for (const { rows } of tables) for (const operation of OPERATIONS) sum[operation] += rows[operation];
  return sum;
}

function compare(name: string, written: RowCounts, sent: RowCounts, allowsMore: boolean): void {
  const operation = OPERATIONS.find((one) => (allowsMore ? sent[one] < written[one] : sent[one] !== written[one]));
  if (operation === undefined) return;
  throw new AuditFailure(name, `Rows of ${operation}: ${written[operation]} in the WAL, ${sent[operation]} decoded.`);
}
