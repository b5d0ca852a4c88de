import { LATE_SEQUENCES } from '../../catalog/sql/last-look.ts';
import { answeredOrLost, awaited } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import type { Style } from '../backend/injected.ts';

/** The transaction itself may have made the first such trigger. 2620 is pg_trigger. */
const IF_MADE = `CASE WHEN pg_catalog.pg_stat_get_xact_tuples_inserted(2620) OPERATOR(pg_catalog.>) 0
  OR pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.<>) 'on' THEN multimaster.look_last(false) END`;

/**
 * For the close look at COMMIT: has it repeated behind deferred triggers (catalog/sql/last-look.ts). Its value is null.
 */
export function lastLookExpression({ classifier, gate }: Context): string {
  // They have run when a procedure comes to its gate.
  if (gate !== undefined) return 'NULL';
  const defers = classifier.defersTriggers;
  return defers === false ? IF_MADE : `multimaster.look_last(${defers === true})`;
}

const TAKE_LATE_SEQUENCES = `SELECT pg_catalog.current_setting('${LATE_SEQUENCES}', true), pg_catalog.set_config('${LATE_SEQUENCES}', '', false)`;

/** After a commit: the other nodes must not hand out the values that its deferred triggers have taken. */
export function* claimLateSequences(context: Context, style: Style): Procedure {
  const { classifier, database, ddl, gate } = context;
  if (classifier.defersTriggers === false || gate !== undefined || ddl.sequences === undefined) return;
  if (context.backend.isLost) return;
  const asked = context.injectFixed(style, TAKE_LATE_SEQUENCES);
  yield* answeredOrLost(context, asked);
  const late = asked.rows.at(0)?.[0] ?? '';
  for (const relation of late === '' ? [] : late.split(',').map(Number))
    yield* awaited(context, ddl.sequences.claim(database, relation));
}
