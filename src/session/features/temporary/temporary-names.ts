import { GrammarFailure } from '../../../sql/text/grammar.ts';
import type { StatementKind } from '../../../sql/kinds.ts';
import { parse, type RawStatement } from '../../../sql/text/parser.ts';
import type { TableNames } from '../../../sql/scopes/plan.ts';
import { MAX_PARSED } from '../../../sql/scopes/schema.ts';
import { maintainedTables, mayAddLocking, mayBeTemporary } from '../../../sql/temporary/temporary-scopes.ts';
import { createdRelation } from '../../../sql/temporary/temporary-tables.ts';
import type { BaseContext } from '../../context.ts';

/** Returns undefined for a statement that is too long or too deeply nested to parse in the session's thread. */
export function parseIfSmall(sql: string): RawStatement | undefined {
  try {
    return sql.length > MAX_PARSED ? undefined : parse(sql)?.at(0);
  } catch (error) {
    if (error instanceof GrammarFailure) return undefined;
    throw error;
  }
}

/** Updates the backend's `TemporaryNames` and `hidesLocks` for a schema statement about temporary objects. */
export function recordTemporaryDdl({ backend }: BaseContext, sql: string): void {
  backend.temporary.hidesLocks = true;
  const { names } = backend.temporary;
  const statement = parseIfSmall(sql);
  if (statement === undefined || mayAddLocking(statement)) return names.disable();
  const { relpersistence, relname = '' } = createdRelation(statement) ?? {};
  if (relpersistence === 't') names.add(relname);
}

const NO_NAMES: TableNames = { has: () => false, isDisabled: true };

/**
 * Returns the names of the temporary tables whose use needs no scope. There are none behind an unanswered statement
 * that needs the whole database, because it may be a routine that has yet to report a new trigger on such a table.
 */
export const harmlessNames = ({ backend, transaction, isSettled }: BaseContext): TableNames =>
  !isSettled && transaction.lease.claim?.runsUnbounded === true ? NO_NAMES : backend.temporary.names;

/** Whether a TRUNCATE, DROP TABLE or CREATE INDEX has only names that the session has given to temporary tables. */
export const namesOnlyTemporary = (context: BaseContext, { tables }: StatementKind): boolean =>
  tables?.mayBeLocal === true &&
  !context.transaction.schema.any &&
  tables.locks.every(({ schema, name }) => mayBeTemporary(schema) && harmlessNames(context).has(name));

/** Like `namesOnlyTemporary`, but the transaction's analysis must also show that no permanent table is meant. */
export function locksOnlyTemporary(context: BaseContext, kind: StatementKind): boolean {
  const analyzer = context.transaction.lease.analysis?.analyzer;
  if (analyzer === undefined || !namesOnlyTemporary(context, kind)) return false;
  return kind.tables?.locks.every(({ name }) => !analyzer.hasRelation(name)) === true;
}

/** Whether a statement is a DROP TABLE with only names that the session has given to temporary tables. */
export function dropsTemporaryNames({ backend: { temporary } }: BaseContext, sql: string): boolean {
  const statement = temporary.any ? parseIfSmall(sql) : undefined;
  const tables = statement?.name === 'DropStmt' ? maintainedTables(statement) : undefined;
  return (
    tables?.every(({ schemaname, relname = '' }) => schemaname === undefined && temporary.names.has(relname)) === true
  );
}
