import { PgError } from '../../runtime/errors.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import type { RowChange } from '../pgoutput/tuples.ts';
import { sendProbes, type Probe } from './foreign-key-probes.ts';
import { placeForeignKey, type PlacedForeignKey } from './placed-foreign-key.ts';
import type { TableSink } from './role-batch.ts';
import { sameValue, TableStatements } from './statements.ts';
import { loadTableInfo } from './table-info.ts';

/** One distinct key whose parent must exist. */
export interface ForeignKeyCheck {
  readonly table: TableStatements;
  readonly placed: PlacedForeignKey;
  /** Of what is at the positions of the foreign key. */
  readonly values: readonly (Buffer | null)[];
  /** False until a row is known to have got this key. PostgreSQL neither checks nor locks the parent of an old key. */
  isNew: boolean;
}

/** Distinct keys that are remembered before they are checked on the way. */
const MANY = 10_000;

/** Whether an update gave the foreign key another value: `unknown` where the old row was not sent. */
type Changed = 'yes' | 'no' | 'unknown';

function changed(table: TableStatements, { foreignKey, positions }: PlacedForeignKey, change: RowChange): Changed {
  const { old, row } = change;
  if (change.type === 'insert' || row === undefined) return 'yes';
  let answer: Changed = 'no';
  for (const i of positions) {
    if (i < 0) throw new PgError('42703', `a column of foreign key "${foreignKey.name}" was not sent`);
    const column = table.relation.columns[i];
    // Not sent: a TOASTed value that stayed. Part of the key, and no old key sent: it stayed as well.
    if (row[i] === undefined || (old === undefined && column.key)) continue;
    if (old === undefined || (change.oldIsKey && !column.key)) answer = 'unknown';
    else if (!sameValue(old[i], row[i])) return 'yes';
  }
  return answer;
}

/** Undefined for a key that needs no parent. MATCH FULL's mixture of NULL and values was refused at the origin. */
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
 * Replay fires no triggers, so the child side of foreign keys is checked here: after all rows and before PREPARE, once
 * for each distinct key that was written. The lock matters as much as the answer: the replay holds FOR KEY SHARE on the
 * parent, as the child's own transaction does where it ran.
 *
 * - A parent that another node's transaction has deleted here and prepared makes the check wait, which is then seen as
 *   a conflict. One whose deletion is committed is missing: 23503.
 * - Where that deletion is replayed and the child's transaction ran, the latter's trigger has locked the parent, so the
 *   DELETE waits: seen as a conflict too.
 * - A child that is committed anywhere was prepared on every member, so its lock was held everywhere. A deletion that
 *   started after that saw the child, in the trigger at its origin. So the parent's side needs no check on replay.
 * - For the same reason a parent that the origin has checked is missing only where the transaction has lost already, or
 *   nodes differ. So a missing parent is let pass wherever the origin may not have checked it.
 */
export class ForeignKeyChecks {
  #checks = new Map<string, ForeignKeyCheck>();
  /** Their keys, as far as the origin has checked them too. */
  #confirmed = new Set<string>();
  /** Keys whose parents were not there at the last check. */
  #left = 0;
  /** The probes that have not been sent. */
  readonly #probes = new Map<PlacedForeignKey, Probe[]>();

  /**
   * Twice as many as were left over: where children come before their parents, each row would have all checked again.
   */
  get areMany(): boolean {
    return this.#checks.size > MANY + 2 * this.#left;
  }

  get size(): number {
    return this.#checks.size;
  }

  /**
   * A schema statement has run, which may have dropped or renamed what these are about. `newId`: for the statements of
   * a table that is looked up.
   */
  async lookAgain(connection: ServerConnection, newId: () => string): Promise<void> {
    const now = new Map<string, Pick<ForeignKeyCheck, 'table' | 'placed'> | undefined>();
    for (const [key, { table, placed, ...rest }] of this.#checks) {
      const { oid } = placed.foreignKey;
      if (!now.has(oid)) now.set(oid, await findAgain(connection, table, oid, newId));
      const found = now.get(oid);
      if (found === undefined) this.#checks.delete(key);
      else this.#checks.set(key, { ...found, ...rest });
    }
  }

  /** Forgets all but these. */
  keepOnly(checks: readonly ForeignKeyCheck[]): void {
    const kept = new Set(checks);
    this.#checks = new Map([...this.#checks].filter(([, check]) => kept.has(check)));
    this.#left = this.#checks.size;
  }

  /** The rows of these tables are gone, and need no parents. */
  emptied(tables: readonly string[]): void {
    for (const [key, { table }] of this.#checks) if (tables.includes(table.name)) this.#checks.delete(key);
  }

  /** The origin has checked what is remembered so far. */
  confirm(): void {
    this.#confirmed = new Set(this.#checks.keys());
  }

  /** The origin has not checked what came since. */
  drop(): void {
    for (const key of this.#checks.keys()) if (!this.#confirmed.has(key)) this.#checks.delete(key);
  }

  [Symbol.iterator](): Iterator<ForeignKeyCheck> {
    return this.#checks.values();
  }

  /** Remembers what a row change has to have checked. `probe` must follow before the change is sent. */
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
      const probes = this.#probes.get(placed) ?? [];
      probes.push({ values: [...table.keyColumns.map((i) => before[i] ?? null), ...values], check });
      this.#probes.set(placed, probes);
    }
  }

  /** Sends the probes for the table's changes so far. */
  probe(table: TableStatements, sink: TableSink): void {
    for (const placed of table.foreignKeys) {
      const probes = this.#probes.get(placed);
      this.#probes.delete(placed);
      if (probes !== undefined) sendProbes(sink, table, placed, probes);
    }
  }

  #remember(check: ForeignKeyCheck): ForeignKeyCheck {
    const { table, placed, values } = check;
    // Lengths keep keys apart whose values hold the separator.
    const parts = values.map((value) => (value === null ? 'null' : `${value.length}:${value.toString('latin1')}`));
    const key = `${table.name} ${placed.foreignKey.name} ${parts.join(',')}`;
    const known = this.#checks.get(key) ?? check;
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
 * Whether some function can switch the checks off and on again, which the origin's session neither sees nor reports.
 * Only those count whose owner may do so.
 */
export async function functionsMaySkipChecks(connection: ServerConnection): Promise<boolean> {
  return (await connection.query(SKIPS_CHECKS)).length > 0;
}

const TABLE_OF = `SELECT n.nspname, c.relname FROM pg_catalog.pg_constraint k
  JOIN pg_catalog.pg_class c ON c.oid = k.conrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE k.oid = `;

/** Undefined where the foreign key is gone, and nothing is left to be checked. */
async function findAgain(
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

/** As PostgreSQL's own trigger words it (ri_triggers.c, ri_ReportViolation). */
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
