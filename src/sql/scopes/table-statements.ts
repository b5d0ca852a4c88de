// The scopes of statements that concern whole tables, but block none of their writers (docs/internals/scopes.md).
import type { RefreshMatViewStmt } from '@pgsql/types';
import { FILL, VIEW_REPLACE } from '../core/scopes.ts';
import type { StatementNode } from '../text/tree.ts';
import { ANY_NAME } from './dynamic-sql.ts';
import type { Database, Manner } from './database.ts';
import type { Effects } from './effects.ts';

/** RowExclusiveLock in lockdefs.h: the strongest table lock that ordinary queries take. */
const ROW_EXCLUSIVE = 3;

/**
 * Adds the scopes of a statement other than those of its subqueries. Returns false if it needs the whole database.
 * `isTopLevel` is false inside a routine, whose later statements could use a table that the analysis does not know.
 */
export function addTableStatement(
  { name, node }: StatementNode,
  isTopLevel: boolean,
  effects: Effects,
  database: Database,
): boolean {
  effects.plan.writes = true;
  if (name === 'LockStmt') return (node.mode ?? Infinity) <= ROW_EXCLUSIVE;
  if (!isTopLevel || (name !== 'RefreshMatViewStmt' && name !== 'CreateTableAsStmt')) return false;
  effects.plan.fill ??= FILL;
  effects.evaluate(database.eventUses, {});
  effects.evaluate(database.typeUses, {});
  return name === 'CreateTableAsStmt' || addRefresh(node, effects, database);
}

function addRefresh(refresh: RefreshMatViewStmt, effects: Effects, { tables }: Database): boolean {
  const { schemaname = '', relname = '' } = refresh.relation ?? {};
  if (!refresh.concurrent) effects.plan.fill = VIEW_REPLACE;
  const views = tables.named(schemaname, relname).map(({ relation }) => relation);
  for (const { refreshUses, writeUses } of views)
    for (const uses of [refreshUses, writeUses]) effects.evaluate(uses, {});
  return views.length > 0 && views.every(({ readUses }) => readUses?.isMaterialized === true);
}

/** Adds the scopes of reading a relation whose name is unknown: those of all views and policies. */
export function addAnyRead(effects: Effects, { tables }: Database, manner: Manner): void {
  const { plan, budget } = effects;
  plan.mayChangePath = true;
  // The name may also be that of a temporary view. Like a temporary table that the statement creates, it therefore
  // needs the whole database if the session's temporary relations may lock rows.
  plan.createdTables.add(ANY_NAME);
  plan.unknownTables.set(ANY_NAME, manner.isDeferred === true || plan.unknownTables.get(ANY_NAME) === true);
  for (const { readUses } of tables.relations) {
    budget.spend(1);
    effects.evaluate(readUses, manner);
  }
}
