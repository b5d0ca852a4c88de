import { LATE_SEQUENCES } from '../../../catalog/sql/constants.ts';
import { readSequenceUses } from '../../../catalog/sequence-uses.ts';
import { verdictOn } from '../sequences/values.ts';
import { HAS_HAD_TEMPORARY } from '../../../catalog/sql/fragments.ts';
import { textOf } from '../../../runtime/sql-text.ts';
import { answeredOrLost } from '../../context.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import type { InjectedSegment } from '../../backend/segments.ts';
import { onBehalf } from '../../query/client-request.ts';
import { waitForResult } from '../../wait.ts';

type FinalCheckContext = ContextWith<'queriesMayLock'>;

const EXPECT_OWN_KIND = 'multimaster.expect_own_kind()';

/**
 * An SQL condition that is true if there may be deferrable triggers that the proxy does not know of: those created in
 * this transaction, and those on temporary tables. 2620 is the OID of pg_trigger.
 */
const HAS_UNKNOWN_TRIGGERS = `pg_catalog.pg_stat_get_xact_tuples_inserted(2620) OPERATOR(pg_catalog.>) 0
  OR pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.<>) 'on'
  OR ${HAS_HAD_TEMPORARY} AND multimaster.has_pending_triggers()`;

/**
 * Returns an SQL expression to include in the probe. It evaluates to NULL, and as a side effect queues the final check,
 * which repeats the probe after the deferred triggers (catalog/sql/commit/final-check.sql).
 */
export function finalCheckExpression({ classifier, gate }: FinalCheckContext): string {
  // At a procedure's gate, the deferred triggers have already run.
  if (gate !== undefined) return 'NULL';
  const defers = classifier.defersTriggers;
  const isQueued = `multimaster.look_last(${defers !== false && defers !== 'unknown'}) IS NOT NULL`;
  // Both calls read pg_locks, and matter only if a deferred trigger may run.
  const record = classifier.followsLocks ? 'multimaster.record_advisory_locks()' : 'NULL';
  const withTemporary = `CASE WHEN ${isQueued} THEN coalesce(${EXPECT_OWN_KIND}, ${record}) END`;
  if (typeof defers !== 'boolean') return withTemporary;
  const otherwise = defers ? `WHEN ${isQueued} THEN ${record} ` : '';
  return `CASE WHEN ${HAS_UNKNOWN_TRIGGERS} THEN ${withTemporary} ${otherwise}END`;
}

/**
 * True if a deferred trigger may take advisory locks. Any temporary table is assumed to have deferred triggers, because
 * side-effect analysis does not cover such tables.
 */
export const mayDeferLocks = ({ classifier, backend, gate, queriesMayLock }: FinalCheckContext): boolean =>
  gate === undefined &&
  (queriesMayLock || (classifier.hidesAdvisoryLocks && (classifier.defersTriggers !== false || backend.temporary.any)));

/** Fires deferred triggers early if they may take advisory locks, so that the probe finds those locks. */
export function fireLockingTriggers(context: FinalCheckContext, style: Style): InjectedSegment | undefined {
  if (!mayDeferLocks(context)) return undefined;
  const names = [...context.classifier.lockingFunctions].map(textOf).join(', ');
  const sql = `SELECT multimaster.fire_locking_triggers(ARRAY[${names}]::pg_catalog.name[])`;
  return context.inject(style, onBehalf(context, sql));
}

const TAKE_LATE_SEQUENCES =
  `SELECT pg_catalog.current_setting('${LATE_SEQUENCES}', true), ` +
  `pg_catalog.set_config('${LATE_SEQUENCES}', '', false)`;

/**
 * After a commit, reserves the sequence values that deferred triggers have taken, so that no other node returns them
 * after a failure.
 */
export function* allocateLateSequences(
  context: FinalCheckContext & ContextWith<'sequenceFailures'>,
  style: Style,
): Coroutine {
  const { classifier, database, ddl, gate } = context;
  if (classifier.defersTriggers === false || gate !== undefined || ddl.sequences === undefined) return;
  if (context.backend.isLost) return;
  const query = context.injectFixed(style, TAKE_LATE_SEQUENCES);
  yield* answeredOrLost(context, query);
  const [late, positions = ''] = (query.rows.at(0)?.[0] ?? '').split(';');
  const uses = readSequenceUses(positions);
  const verdict = uses.length === 0 ? undefined : yield* verdictOn(context, uses);
  if (typeof verdict === 'string')
    context.hooks.log.warn(
      { database, sequence: verdict },
      'a deferred trigger may have repeated a value of a sequence',
    );
  for (const relation of late === '' ? [] : late.split(',').map(Number))
    yield* waitForResult(context, 'sequence allocation', ddl.sequences.allocateUsed(database, relation, false, true));
}
