import { concernedRelations } from '../../../sql/schema/concerned-relations.ts';
import type { JobStatement } from '../../../sql/jobs/jobs.ts';
import { answered } from '../../context.ts';
import type { BaseContext, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import { failureOf } from '../../commit/rollback.ts';

/**
 * Runs VACUUM (PARALLEL) of named tables, on this server only. PostgreSQL disables parallel workers for a temporary
 * table, with a warning. The proxy implements temporary tables as unlogged tables, so it must imitate that behavior.
 * Returns the error, if any.
 */
export function* vacuumInParallel(
  context: BaseContext,
  style: Style,
  { each = '', targets = [] }: JobStatement,
  sql: string,
): Coroutine<Buffer | undefined> {
  const tables = concernedRelations(sql).map((table) => `multimaster.vacuums_without_workers(${table})`);
  const query = context.inject(style, `SELECT ${tables.join(', ')}`);
  yield* answered(query);
  if (query.failed !== undefined) return failureOf(context, query.failed);
  const [withoutWorkers] = query.rows;
  const statements = withoutWorkers.includes('t')
    ? targets.map(
        (target, i) => `${withoutWorkers[i] === 't' ? each.replace(/parallel \d+/g, 'parallel 0') : each} ${target}`,
      )
    : [sql];
  for (const statement of statements) {
    const vacuum = context.inject(style, statement);
    yield* answered(vacuum);
    if (vacuum.failed !== undefined) return failureOf(context, vacuum.failed);
  }
  return undefined;
}
