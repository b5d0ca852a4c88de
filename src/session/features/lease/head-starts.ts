// A statement with NOWAIT or SKIP LOCKED never shows as a waiter, so it must not meet the locks of a head start
// (docs/internals/head-start.md). Before it runs, it ends the head starts on its tables. Until its transaction ends, a
// head start that wants one of those tables finds the statement, and ends by itself.

import type { PgError } from '../../../runtime/errors.ts';
import { impatientTables, WHOLE_DATABASE, type Scope } from '../../../sql/core/scopes.ts';
import { locksTables } from '../../../sql/kinds.ts';
import { Analysis } from '../../analysis.ts';
import type { Demand } from '../../backend/statements.ts';
import type { BaseContext, Coroutine } from '../../context.ts';
import { mayMeetHeadStart } from '../../query/route.ts';
import { waitFor, watch } from '../../wait.ts';
import { harmlessNames } from '../temporary/temporary-names.ts';
import { expandExecute } from './expand-execute.ts';

function scopesOf(context: BaseContext, { analyzer }: Analysis, demand: Demand): readonly Scope[] {
  const { source, kind } = expandExecute(context, demand);
  if (source === undefined || locksTables(kind)) return [WHOLE_DATABASE];
  return analyzer?.scopesOf(source, context.link, harmlessNames(context)) ?? [WHOLE_DATABASE];
}

/** Ends the head starts whose locks a statement with these scopes would not wait for. Returns false until they have. */
export function endHeadStartsIn(context: BaseContext, scopes: readonly Scope[]): boolean {
  const tables = impatientTables(scopes);
  if (tables.length === 0) return true;
  const { headStarts } = context.commits.lease;
  const { impatience } = context.transaction.lease;
  for (const table of tables) impatience.tables.add(table);
  if (headStarts.edition === 0) return true;
  const request = JSON.stringify([headStarts.edition, tables]);
  if (impatience.ending?.request !== request) {
    const freed = Promise.resolve(headStarts.free(context.database, tables));
    impatience.ending = { request, isOver: watch(context, freed).isOver };
  }
  return impatience.ending.isOver();
}

/** Like `endHeadStartsIn`, for a statement that takes no scopes. */
export function endHeadStartsFor(context: BaseContext, demand: Demand): boolean {
  if (!mayMeetHeadStart(context, demand)) return true;
  const { transaction, classifier, commits, database, hooks, wake } = context;
  const analysis = transaction.lease.analyze(classifier, commits.lease.claims, database, hooks.log);
  return analysis.isReady(wake) && endHeadStartsIn(context, scopesOf(context, analysis, demand));
}

/** Waits until `endHeadStartsFor` returns true. Returns an error after a cancel request. */
export const awaitHeadStarts = (context: BaseContext, demand: Demand): Coroutine<PgError | undefined> =>
  waitFor(context, 'head starts', { isOver: () => endHeadStartsFor(context, demand) });

/** Returns the tables on which the open transaction may have used NOWAIT or SKIP LOCKED. */
export async function impatientTablesOf(context: BaseContext): Promise<string[]> {
  const { transaction, classifier, commits, database, hooks } = context;
  const impatience = transaction.lease.impatienceIfAny;
  if (impatience === undefined) return [];
  if (impatience.hasUnanalyzed) {
    const analysis = Analysis.of(classifier, commits.lease.claims, database, hooks.log);
    await new Promise<void>((resolve) => analysis.isReady(resolve) && resolve());
    impatience.analyze((demand) => impatientTables(scopesOf(context, analysis, demand)));
  }
  return [...impatience.tables];
}
