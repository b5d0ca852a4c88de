import { concernedRelations } from '../../sql/concerned-relations.ts';
import type { StatementKind } from '../../sql/kinds.ts';
import { answered } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import type { ClientText } from '../backend/statements.ts';
import { failureOf } from '../commit/rollback.ts';

const OPEN = ['BEGIN READ WRITE', 'SELECT multimaster.open_temporary_schema()', 'COMMIT'];

/**
 * Before the first transaction that may make a temporary table: their schema must come about in one that ends before.
 * Nothing but a client's own block may hold such a statement that nobody sees coming.
 */
export function openTemporarySchema(context: Context, style: Style): void {
  if (context.backend.temporary.isOpen || context.ddl.temporaryTables !== true || context.link.clientReadOnly) return;
  const [, opened] = OPEN.map((sql) => context.injectFixed(style, sql));
  context.backend.temporary.opened = opened;
}

/** Such a statement comes next, which the end of the transaction has to attend to. */
export function noteOfSession(context: Context, kind: Extract<StatementKind, { type: 'write' }>): void {
  const { temporary } = context.backend;
  context.transaction.listens ||= kind.listens === true;
  if (kind.temporary === undefined) return;
  temporary.any = true;
  temporary.hasViews ||= kind.temporary.isView === true;
  temporary.actsAtCommit ||= kind.temporary.actsAtCommit;
}

const IS_OWN = 'c.relnamespace OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema()';

/**
 * Whether a schema statement is about temporary tables, or makes something from them: then no other node must hear of
 * it as it is written. What it makes that is permanent the event triggers describe to them (catalog/sql/ddl.ts).
 */
export function* concernsTemporary(context: Context, style: Style, text: ClientText): Procedure<boolean> {
  if (!context.backend.temporary.any && !context.backend.temporary.isOpen) return false;
  const relations = concernedRelations(context.decode(text.bytes, 0, text.bytes.length));
  if (relations.length === 0) return false;
  const asked = context.inject(
    style,
    `SELECT pg_catalog.bool_or(${IS_OWN}), CASE WHEN pg_catalog.bool_or(${IS_OWN}) THEN pg_catalog.set_config('multimaster.of_temporary', CASE WHEN pg_catalog.bool_and(${IS_OWN}) THEN 'on' ELSE 'some' END, true) END, pg_catalog.set_config('multimaster.ddl', '', true) FROM pg_catalog.pg_class c WHERE c.oid OPERATOR(pg_catalog.=) ANY (ARRAY[${relations.join(', ')}]::pg_catalog.oid[])`,
  );
  yield* answered(asked);
  const concerns = asked.rows.at(0)?.at(0) === 't';
  context.backend.temporary.hasViews ||= concerns && /\bview\b/i.test(text.bytes.toString('latin1'));
  return concerns;
}

const MAY_ADD_SEQUENCE = /\balter\s+table\b[^]*\badd\b[^]*\b((small|big)?serial[248]?|identity)\b/i;

/**
 * Before a statement about temporary tables. A serial or identity column brings an unlogged sequence, which is made as
 * the table was.
 */
export function* enterForSequence(context: Context, style: Style, text: ClientText): Procedure<Buffer | undefined> {
  context.backend.temporary.isEntered = MAY_ADD_SEQUENCE.test(text.bytes.toString('latin1'));
  if (!context.backend.temporary.isEntered) return undefined;
  const entered = context.injectFixed(style, 'SELECT multimaster.enter_temporary_schema()');
  yield* answered(entered);
  return entered.failed && failureOf(context, entered.failed);
}

/** After it. */
export function* leaveAfterSequence(context: Context, style: Style): Procedure<Buffer | undefined> {
  if (!context.backend.temporary.isEntered) return undefined;
  const left = context.injectFixed(style, 'SELECT multimaster.leave_temporary_schema()');
  yield* answered(left);
  return left.failed && failureOf(context, left.failed);
}
