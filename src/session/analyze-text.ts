import { PgError } from '../runtime/errors.ts';
import { analyze, type AnalysisName, type ParametersOf, type ResultOf } from '../sql/analyses.ts';
import type { BaseContext, Coroutine } from './context.ts';
import { waitFor, watch } from './wait.ts';

const notAnalyzed = (cause: unknown): PgError =>
  new PgError('54000', 'could not analyze the statement', {
    detail: `The proxy's parser has failed: ${cause instanceof Error ? cause.message : String(cause)}.`,
  });

/**
 * Runs one of the analyses of sql/analyses.ts. Other sessions continue while a long text is analyzed. Returns the error
 * for the client after a cancel request or a failure of the thread.
 */
export function* analyzeText<Name extends AnalysisName>(
  context: BaseContext,
  name: Name,
  ...parameters: ParametersOf<Name>
): Coroutine<ResultOf<Name> | PgError> {
  const work = new AbortController();
  const found = analyze(name, parameters, work.signal);
  if (!(found instanceof Promise)) return found;
  const result = watch<ResultOf<Name> | PgError>(context, found.catch(notAnalyzed));
  const cancelled = yield* waitFor(context, 'parser thread', { isOver: result.isOver, onClose: () => work.abort() });
  work.abort();
  return cancelled ?? result.value();
}
