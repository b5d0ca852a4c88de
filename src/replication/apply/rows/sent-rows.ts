import { PgError } from '../../../runtime/errors.ts';
import { readRelation, type Relation } from '../../pgoutput/messages.ts';
import { SENT_ROWS, SENT_STATEMENTS } from '../../decode/transaction-records.ts';

/**
 * Maps transfer tables to their targets. A _transfer table_ is a scratch table through which the origin sends the
 * complete new contents of a target relation (catalog/sql/ddl/rows.sql). A preceding logical message names the target.
 * Forging that message achieves nothing, because only a superuser can create a transfer table.
 */
export class SentRows {
  readonly #awaited = new Map<number, Relation>();
  /** The origin can send SQL statements as rows of multimaster.replayed_statement. This is that table's OID there. */
  #statements: number | undefined;
  #relation: Pick<Relation, 'schema' | 'name'> | undefined;

  /**
   * Handles the logical message in which the origin announces that it will send all rows of a relation. Any role can
   * emit this message, so malformed content is ignored.
   */
  message(content: Buffer): void {
    const relation = readRelationName(content);
    if (relation === undefined) return;
    const { schema, name } = relation;
    this.#relation = relation;
    for (const [id, early] of this.#awaited)
      if (early.schema === schema && early.name === name) this.#awaited.delete(id);
  }

  /**
   * Records a table that does not exist on this node yet, so that its rows are skipped. This happens for CREATE TABLE
   * AS inside a function: the origin sends the rows, then the statement, and then all rows again. `finish` throws if
   * the rows were not sent again.
   */
  awaits(relation: Relation): void {
    this.#awaited.set(relation.id, relation);
  }

  isAwaited(relation: number): boolean {
    return this.#awaited.has(relation);
  }

  finish(): void {
    for (const { schema, name } of this.#awaited.values())
      throw new PgError('42P01', `table "${schema}"."${name}" does not exist on this node`);
  }

  /**
   * Whether a RELATION message describes `replayed_statement`, the table whose rows are statements to run after DDL. If
   * so, records the table's OID.
   */
  isStatementTable(bytes: Buffer): boolean {
    if (!bytes.toString('latin1', 5, 5 + SENT_STATEMENTS.length).startsWith(SENT_STATEMENTS)) return false;
    this.#statements = bytes.readUInt32BE(1);
    return true;
  }

  isStatement(relation: number): boolean {
    return relation === this.#statements;
  }

  /**
   * Returns a cache key for the table definition in a RELATION message. If the table is a scratch table that carries
   * another relation's rows, the key also names that relation.
   */
  key(bytes: Buffer): string {
    const key = bytes.toString('latin1', 5);
    return key.startsWith(SENT_ROWS) ? `${JSON.stringify(this.#relation)} ${key}` : key;
  }

  /**
   * Whether a cache key from `key()` belongs to a scratch table through which the origin sends another relation's rows.
   */
  isRewritten(key: string): boolean {
    return key.includes(` ${SENT_ROWS}`);
  }

  /**
   * Parses a RELATION message. If it describes a scratch table, through which the origin sends the rows of another
   * relation, the result has that other relation's name.
   */
  read(bytes: Buffer): Relation {
    const relation = readRelation(bytes);
    if (!bytes.toString('latin1', 5, 5 + SENT_ROWS.length).startsWith(SENT_ROWS)) return relation;
    if (this.#relation === undefined) throw new Error(`transfer table ${relation.name} has no target relation`);
    return { ...relation, ...this.#relation };
  }
}

function readRelationName(content: Buffer): Pick<Relation, 'schema' | 'name'> | undefined {
  let parsed: unknown;
  try {
    parsed = JSON.parse(content.toString());
  } catch {
    return undefined;
  }
  const [schema, name] = Array.isArray(parsed) ? (parsed as unknown[]) : [];
  return typeof schema === 'string' && typeof name === 'string' ? { schema, name } : undefined;
}
