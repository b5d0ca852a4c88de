import type { Statement } from '../../sql/classify.ts';
import { CANCELLED } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { classifyStatements, notUnderstood } from './classify.ts';
import type { Classified, ClassifyState } from './classify.ts';

/**
 * Waits for another thread to classify a text for which `classify` returned 'later'. Meanwhile nothing of the client's
 * runs, unless it is in the same batch. A cancel request ends the wait.
 */
export function* classifyLater(
  context: Context,
  bytes: Buffer,
  start: number,
  end: number,
  state: ClassifyState = context,
): Procedure<Classified> {
  const text = bytes.subarray(start, end);
  const found: { statements?: readonly Statement[] | undefined; error?: Error; done?: true } = {};
  const settle = (result: typeof found): void => {
    Object.assign(found, result, { done: true });
    context.wake();
  };
  context.cancelled = false;
  context.waitsToRepeat = true;
  context.classifier
    .classifyLater(text, { encoding: context.link.encoding, standardStrings: context.link.standardStrings })
    .then(
      (statements) => settle({ statements }),
      (error: unknown) => settle({ error: error instanceof Error ? error : new Error(String(error)) }),
    );
  // The compiler assumes that the property keeps the assigned value, unless a function reads it.
  const isCancelled = (): boolean => context.cancelled;
  while (found.done !== true && !isCancelled()) yield;
  context.waitsToRepeat = false;
  if (isCancelled()) return { type: 'refused', error: CANCELLED };
  if (found.error !== undefined) {
    context.hooks.log.warn({ err: found.error, bytes: text.length }, 'could not parse a query');
    return { type: 'syntax-error', mayControl: true };
  }
  if (found.statements === undefined) return notUnderstood(text);
  const query = classifyStatements(state, found.statements, text);
  context.backend.noteCursors(query.holdsCursor);
  return query;
}
