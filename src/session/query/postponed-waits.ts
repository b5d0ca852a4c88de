// A request that arrives in a failed transaction block skips the dispatcher's waits, because the backend can run no
// query. The request can leave that state, as with `ROLLBACK TO s; SELECT …`, and must then make up for them.
import type { PgError } from '../../runtime/errors.ts';
import type { Style } from '../backend/injected.ts';
import { settled, type Context, type Coroutine } from '../context.ts';
import { awaitCurrentData, mayReadOldData } from '../features/membership/proof.ts';
import { answerQuestions } from '../features/questions.ts';
import { awaitReadLevel } from '../features/reads/reads.ts';

/** Call this before a statement that takes a snapshot. Returns the error that refuses the statement, if any. */
export function* runPostponedWaits(context: Context, style: Style): Coroutine<PgError | undefined> {
  yield* settled(context);
  const { postponedWaits, link, reads, phase } = context;
  if (postponedWaits === undefined || link.status === 'E') return undefined;
  context.postponedWaits = undefined;
  let error = mayReadOldData(context) ? yield* awaitCurrentData(context) : undefined;
  if (reads.active && !phase.isAborted()) error ??= yield* awaitReadLevel(context, style);
  if (error !== undefined || phase.isAborted()) return error;
  return postponedWaits.questions && (yield* answerQuestions(context, postponedWaits.questions));
}
