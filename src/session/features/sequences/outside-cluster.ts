import type { Style } from '../../backend/injected.ts';
import { answered, type BaseContext, type Coroutine } from '../../context.ts';
import { isReadOnly } from '../../query/route.ts';

/** nextval() keeps its lock until the transaction ends, even after a rollback to a savepoint. */
const USED_SEQUENCE = `SELECT 1 FROM pg_catalog.pg_locks l, pg_catalog.pg_class c
WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.mode OPERATOR(pg_catalog.=) 'RowExclusiveLock'
  AND c.oid OPERATOR(pg_catalog.=) l.relation AND c.relkind OPERATOR(pg_catalog.=) 'S'
  AND c.relpersistence OPERATOR(pg_catalog.<>) 't' LIMIT 1`;

export const mayHaveStaleValues = (context: BaseContext): boolean =>
  context.transaction.isMarked('ran outside') && !isReadOnly(context);

/**
 * Returns whether the transaction has used a sequence, or an ErrorResponse. While this node is outside the cluster, the
 * others can reassign its sequence blocks. Most calls of nextval() take no transaction ID, so the probe sees no write.
 */
export function* hasUsedSequence(context: BaseContext, style: Style): Coroutine<boolean | Buffer> {
  const query = context.injectFixed(style, USED_SEQUENCE);
  yield* answered(query);
  return query.failed ?? query.rows.length > 0;
}
