import type { SequenceUse } from '../../../ports/schema.ts';
import { PgError } from '../../../runtime/errors.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import type { Style } from '../../backend/injected.ts';
import { abortWith, rollBack, takeAbort, type CommitError } from '../../commit/rollback.ts';
import { answered, type ContextWith, type Coroutine } from '../../context.ts';
import { waitFor, watch } from '../../wait.ts';

type ValuesContext = ContextWith<
  'advisory' | 'advisoryIfUsed' | 'recordLoss' | 'resetTransaction' | 'sequenceFailures'
>;

export const valuesLost = (sequence: string): PgError =>
  new PgError('40001', 'could not serialize access due to concurrent use of a sequence', {
    detail: `Another node may have taken the same values of sequence ${sequence}.`,
    hint: 'Retry the transaction.',
  });

/**
 * Waits until the values that the transaction has taken are known to be unique, and are reserved. Returns the name of a
 * sequence whose values are not, or the error that has ended the wait.
 */
export function* verdictOn(
  context: ContextWith<'sequenceFailures'>,
  uses: readonly SequenceUse[],
  altered: readonly number[] = [],
): Coroutine<string | PgError | undefined> {
  const { ddl, database, sequenceFailures, transaction } = context;
  const [{ cachedSince }, { since, sequenceTurn }] = [sequenceFailures, transaction];
  const check = ddl.sequenceMover?.check(database, {
    uses,
    altered,
    hasRead: sequenceTurn.hasRead,
    since,
    cachedSince,
  });
  sequenceTurn.willPrepare(uses);
  if (!(check?.granted instanceof Promise)) return check?.granted.refused;
  const verdict = watch(context, check.granted);
  sequenceTurn.keep(check);
  const error = yield* waitFor(context, 'sequence check', verdict);
  check.end();
  return error ?? (verdict.isOver() ? verdict.value().refused : undefined);
}

/** Checks the transaction's sequence values before its commit. If that fails, rolls back and returns the error. */
export function* checkValues(
  context: ValuesContext,
  style: Style,
  uses: readonly SequenceUse[],
  altered: readonly number[] = [],
): Coroutine<CommitError> {
  const verdict = yield* verdictOn(context, uses, altered);
  if (context.phase.isAborted()) return yield* abortWith(context, style, takeAbort(context));
  if (verdict instanceof PgError) return yield* abortWith(context, style, errorResponse(verdict));
  if (verdict === undefined) {
    if (uses.length + altered.length > 0) context.sequenceFailures.valuesChecked();
    return undefined;
  }
  context.recordLoss();
  yield* rollBack(context, style);
  context.sequenceFailures.valuesLost();
  // The session may have cached further values that are another node's.
  if (!context.backend.isLost) yield* answered(context.injectFixed(style, 'DISCARD SEQUENCES'));
  return errorResponse(valuesLost(verdict));
}
