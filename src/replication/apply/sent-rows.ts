import { PgError } from '../../runtime/errors.ts';
import { readRelation, type Relation } from '../pgoutput/messages.ts';
import { SENT_ROWS, SENT_STATEMENTS } from '../decode/transaction-records.ts';

/**
 * Whose rows it is that come in the tables by which an origin says "these are now all the rows of this relation". The
 * message is worth nothing without such a table, which only a superuser can make, and which the message about its
 * relation comes right before.
 */
export class SentRows {
  readonly #early = new Map<number, Relation>();
  /** The number of the relation that statements come in. */
  #statements: number | undefined;
  #relation: Pick<Relation, 'schema' | 'name'> | undefined;

  /** Anybody can write such a message: one that no proxy has made says nothing. */
  message(content: Buffer): void {
    const relation = readRelationName(content);
    if (relation === undefined) return;
    const { schema, name } = relation;
    this.#relation = relation;
    for (const [id, early] of this.#early) if (early.schema === schema && early.name === name) this.#early.delete(id);
  }

  /**
   * A table that is not here. Inside a function, CREATE TABLE AS is told behind the rows that it has written, and with
   * it all rows once more: so those before are left out, and `finish` sees to it that they came again.
   */
  awaits(relation: Relation): void {
    this.#early.set(relation.id, relation);
  }

  isAwaited(relation: number): boolean {
    return this.#early.has(relation);
  }

  finish(): void {
    for (const { schema, name } of this.#early.values())
      throw new PgError('42P01', `table "${schema}"."${name}" does not exist on this node`);
  }

  /** Whether a RELATION message is about the table of statements that belong to the one before. */
  bringsStatements(bytes: Buffer): boolean {
    if (!bytes.toString('latin1', 5, 5 + SENT_STATEMENTS.length).startsWith(SENT_STATEMENTS)) return false;
    this.#statements = bytes.readUInt32BE(1);
    return true;
  }

  isStatement(relation: number): boolean {
    return relation === this.#statements;
  }

  /** What tells a definition of a relation from every other one. */
  key(bytes: Buffer): string {
    const key = bytes.toString('latin1', 5);
    return key.startsWith(SENT_ROWS) ? `${JSON.stringify(this.#relation)} ${key}` : key;
  }

  /** Whether such a key is of a table that brings all rows of another. */
  isRewritten(key: string): boolean {
    return key.includes(` ${SENT_ROWS}`);
  }

  /** The relation that a RELATION message is about. */
  read(bytes: Buffer): Relation {
    const relation = readRelation(bytes);
    if (!bytes.toString('latin1', 5, 5 + SENT_ROWS.length).startsWith(SENT_ROWS)) return relation;
    if (this.#relation === undefined) throw new Error(`the owner of the rows in ${relation.name} is unknown`);
    return { ...relation, ...this.#relation };
  }
}

function readRelationName(content: Buffer): Pick<Relation, 'schema' | 'name'> | undefined {
  let told: unknown;
  try {
    told = JSON.parse(content.toString());
  } catch {
    return undefined;
  }
  const [schema, name] = Array.isArray(told) ? (told as unknown[]) : [];
  return typeof schema === 'string' && typeof name === 'string' ? { schema, name } : undefined;
}
