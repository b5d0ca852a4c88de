import { PgError } from '../../../runtime/errors.ts';
import type { ServerConnection } from '../../../postgres/connection.ts';
import type { RowChange } from '../../pgoutput/tuples.ts';
import { sendComparisons, type KeyComparison } from './foreign-key-comparisons.ts';
import { placeForeignKey, type PlacedForeignKey } from './placed-foreign-key.ts';
import type { TableSink } from '../roles/role-batch.ts';
import { sameValue, TableStatements } from '../rows/statements.ts';
import { loadTableInfo } from '../rows/table-info.ts';

/** One distinct foreign key value whose parent row must exist. */
export interface ForeignKeyCheck {
  readonly table: TableStatements;
  readonly placed: PlacedForeignKey;
  /** The values of the columns at `placed.positions`. */
  readonly values: readonly (Buffer | null)[];
  /**
   * True once an INSERT or UPDATE is known to have given a row this value. This matters because PostgreSQL neither
   * checks nor locks the parent row if an UPDATE leaves the value unchanged.
   */
  isNew: boolean;
}

/** The number of distinct keys that may accumulate before they are checked in the middle of the replay. */
const MAX_PENDING_KEYS = 10_000;

/** Whether an update gave the foreign key another value: `unknown` where the old row was not sent. */
type Changed = 'yes' | 'no' | 'unknown';

function changed(table: TableStatements, { foreignKey, positions }: PlacedForeignKey, change: RowChange): Changed {
  const { old, row } = change;
  if (change.type === 'insert' || row === undefined) return 'yes';
  let answer: Changed = 'no';
  for (const i of positions) {
    if (i < 0) throw new PgError('42703', `a column of foreign key "${foreignKey.name}" was not sent`);
    const column = table.relation.columns[i];
    // The column is unchanged if it was omitted (a TOASTed value), or if it is a key column and no old key was sent.
    if (row[i] === undefined || (old === undefined && column.key)) continue;
    if (old === undefined || (change.oldIsKey && !column.key)) answer = 'unknown';
    else if (!sameValue(old[i], row[i])) return 'yes';
  }
  return answer;
}

/**
 * Returns the row's foreign key values, or undefined if one is NULL, so that no parent is needed. Under MATCH FULL, the
 * origin has already rejected a mixture of NULL and other values.
 */
function keyOf(placed: PlacedForeignKey, { row, old }: RowChange): (Buffer | null)[] | undefined {
  const { foreignKey, positions, isKey } = placed;
  const values: (Buffer | null)[] = [];
  for (const [at, i] of positions.entries()) {
    const value = row?.[i] === undefined ? old?.[i] : row[i];
    if (value === null && isKey[at]) return undefined;
    if (value === undefined) {
      throw new PgError('0A000', `cannot check foreign key "${foreignKey.name}": a large value of it was not sent`);
    }
    values.push(value);
  }
  return values;
}

/**
 * Collects the foreign key values that a replay must check, because replay does not fire PostgreSQL's own triggers.
 * Each distinct value is checked once, after all rows and before PREPARE. The check also locks the parent FOR KEY
 * SHARE, as the transaction did on its origin.
 *
 * Suppose that node A inserts a child row while node B deletes the parent:
 *
 * - Where the DELETE is already prepared, the child's check waits, which is handled as a conflict. Where the DELETE is
 *   committed, the check fails with 23503.
 * - On A, PostgreSQL's trigger has locked the parent. The replay of the DELETE waits, which is also a conflict.
 * - If the child commits first, its transaction has held the lock on every member, so B's own trigger sees the child.
 *   The replay of a DELETE therefore needs no check.
 *
 * So if the origin has checked a parent, that parent can be missing here only after a lost conflict, or if the nodes
 * have diverged. That makes it safe to tolerate a missing parent whenever the origin may have skipped the check.
 */
export class ForeignKeyChecks {
  /** While set, selects the foreign keys whose values stay pending: the origin may not have locked their parents. */
  postpones: ((foreignKey: PlacedForeignKey['foreignKey']) => boolean) | undefined;
  #checks = new Map<string, ForeignKeyCheck>();
  /** The keys of the entries in `#checks` that the origin is known to have checked too. */
  #confirmed = new Set<string>();
  /** The number of keys whose parents were missing at the last check. */
  #left = 0;
  /** The unsent queries that test whether an UPDATE changes a foreign key. */
  readonly #comparisons = new Map<PlacedForeignKey, KeyComparison[]>();

  /**
   * Whether enough keys have accumulated to check them in the middle of the replay. Keys without a parent stay pending
   * after a check, so they raise the threshold. With a fixed threshold, a transaction that inserts many children before
   * their parents would recheck all keys after every row.
   */
  get isFull(): boolean {
    return this.#checks.size > MAX_PENDING_KEYS + 2 * this.#left;
  }

  /** Whether most keys have not been checked yet. */
  get isWorthChecking(): boolean {
    return this.#checks.size > 2 * this.#left;
  }

  get size(): number {
    return this.#checks.size;
  }

  /**
   * Reloads the tables and constraints of the pending checks, which a schema statement may have dropped or renamed.
   * `newId` supplies the ID of each new TableStatements.
   */
  async reload(connection: ServerConnection, newId: () => string): Promise<void> {
    const now = new Map<string, Pick<ForeignKeyCheck, 'table' | 'placed'> | undefined>();
    for (const [key, { table, placed, ...rest }] of this.#checks) {
      const { oid } = placed.foreignKey;
      if (!now.has(oid)) now.set(oid, await reloadForeignKey(connection, table, oid, newId));
      const found = now.get(oid);
      if (found === undefined) this.#checks.delete(key);
      else this.#checks.set(key, { ...found, ...rest });
    }
  }

  /** Discards all pending checks except `checks` and the postponed ones. */
  keepOnly(checks: readonly ForeignKeyCheck[]): void {
    const kept = new Set(checks);
    this.#checks = new Map([...this.#checks].filter(([, check]) => kept.has(check) || this.#isPostponed(check)));
    this.#left = this.#checks.size;
  }

  /** Discards the checks of truncated tables, whose rows no longer need parents. */
  onTruncate(tables: readonly string[]): void {
    for (const [key, { table }] of this.#checks) if (tables.includes(table.name)) this.#checks.delete(key);
  }

  /** Records that the origin has checked all keys collected so far. */
  confirm(): void {
    this.#confirmed = new Set(this.#checks.keys());
  }

  /** Discards the keys collected since the last `confirm`, because the origin did not check them. */
  dropUnconfirmed(): void {
    for (const key of this.#checks.keys()) if (!this.#confirmed.has(key)) this.#checks.delete(key);
  }

  [Symbol.iterator](): Iterator<ForeignKeyCheck> {
    return this.#checks.values().filter((check) => !this.#isPostponed(check));
  }

  #isPostponed({ placed }: ForeignKeyCheck): boolean {
    return this.postpones?.(placed.foreignKey) === true;
  }

  /**
   * Collects the keys that must be checked for a row change. The caller must call `compareKeys` before it sends the
   * change to PostgreSQL, because that reads the old row.
   */
  add(table: TableStatements, change: RowChange): void {
    if (change.row === undefined) return;
    const before = change.old ?? change.row;
    for (const placed of table.foreignKeys) {
      const answer = changed(table, placed, change);
      if (answer === 'no') continue;
      const values = keyOf(placed, change);
      if (values === undefined) continue;
      const check = this.#remember({ table, placed, values, isNew: answer === 'yes' });
      if (check.isNew) continue;
      const comparisons = this.#comparisons.get(placed) ?? [];
      comparisons.push({ values: [...table.keyColumns.map((i) => before[i] ?? null), ...values], check });
      this.#comparisons.set(placed, comparisons);
    }
  }

  /** Sends the queries that test whether the table's pending UPDATEs change a foreign key. */
  compareKeys(table: TableStatements, sink: TableSink): void {
    for (const placed of table.foreignKeys) {
      const comparisons = this.#comparisons.get(placed);
      this.#comparisons.delete(placed);
      if (comparisons !== undefined) sendComparisons(sink, table, placed, comparisons);
    }
  }

  #remember(check: ForeignKeyCheck): ForeignKeyCheck {
    const { table, placed, values } = check;
    // The length prefix keeps the map key unambiguous if a value contains the separator.
    const parts = values.map((value) => (value === null ? 'null' : `${value.length}:${value.toString('latin1')}`));
    const key = `${table.name} ${placed.foreignKey.name} ${parts.join(',')}`;
    // Copy the values. Each is a view into a piece of the changes, and would keep that whole piece in memory.
    const known = this.#checks.get(key) ?? { ...check, values: values.map((value) => value && Buffer.from(value)) };
    known.isNew ||= check.isNew;
    this.#checks.set(key, known);
    return known;
  }
}

const SKIPS_CHECKS = `SELECT FROM pg_catalog.pg_proc p
  WHERE p.oid >= 16384 AND p.pronamespace IS DISTINCT FROM pg_catalog.to_regnamespace('multimaster')
    AND pg_catalog.concat(p.prosrc, p.proconfig) ~* 'session_replication_role'
    AND pg_catalog.has_parameter_privilege(p.proowner, 'session_replication_role', 'SET') LIMIT 1`;

/**
 * Whether any function may set session_replication_role, and so disable foreign key checks temporarily. The origin's
 * proxy can neither see nor report that. A function counts only if its owner may set the parameter.
 */
export async function functionsMaySkipChecks(connection: ServerConnection): Promise<boolean> {
  return (await connection.query(SKIPS_CHECKS)).length > 0;
}

const TABLE_OF = `SELECT n.nspname, c.relname FROM pg_catalog.pg_constraint k
  JOIN pg_catalog.pg_class c ON c.oid = k.conrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE k.oid = `;

/** Reloads a foreign key and its table by the constraint's OID. Returns undefined if the constraint was dropped. */
async function reloadForeignKey(
  connection: ServerConnection,
  table: TableStatements,
  oid: string,
  newId: () => string,
): Promise<Pick<ForeignKeyCheck, 'table' | 'placed'> | undefined> {
  const row = (await connection.query(TABLE_OF + oid)).at(0);
  if (row === undefined) return undefined;
  const [schema, name] = row as [string, string];
  const info = await loadTableInfo(connection, { schema, name }, null);
  const relation = { ...table.relation, schema, name };
  const foreignKey = info.foreignKeys.find((one) => one.oid === oid);
  if (foreignKey === undefined) return undefined;
  return { table: new TableStatements(relation, info, newId()), placed: placeForeignKey(relation, info, foreignKey) };
}

/** Builds the same error as PostgreSQL's own trigger (ri_ReportViolation in ri_triggers.c). */
export function foreignKeyViolation({ table, placed: { foreignKey, hasGenerated }, values }: ForeignKeyCheck): PgError {
  const { schema, name } = table.relation;
  const key = `(${foreignKey.columns.join(', ')})=(${values.map((value) => value?.toString('utf8')).join(', ')})`;
  return new PgError(
    '23503',
    `insert or update on table "${name}" violates foreign key constraint "${foreignKey.name}"`,
    {
      detail: `Key ${hasGenerated ? '' : `${key} `}is not present in table "${foreignKey.parent}".`,
      fields: { s: schema, t: name, n: foreignKey.name },
    },
  );
}
