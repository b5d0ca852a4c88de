import type { Context, Coroutine } from '../context.ts';
import { classifyStatements, classifyUnparsed } from './classify.ts';
import type { Classified, ClassifyState } from './classify.ts';
import { waitFor, watch } from '../wait.ts';

/**
 * Classifies a long or deeply nested text in the parser thread, and waits for the result. The client's later statements
 * wait too, but earlier ones in the same pipeline may still be running. A cancel request ends the wait.
 */
export function* classifyLater(
  context: Context,
  bytes: Buffer,
  start: number,
  end: number,
  state: ClassifyState = context,
): Coroutine<Classified> {
  const text = bytes.subarray(start, end);
  const { encoding, standardStrings } = context.link;
  const parsing = watch(
    context,
    context.classifier.classifyLater(text, { encoding, standardStrings }).then(
      (statements) => ({ statements }),
      (error: unknown) => ({ error }),
    ),
  );
  const cancelled = yield* waitFor(context, 'parser thread', parsing);
  if (cancelled !== undefined) return { type: 'refused', error: cancelled };
  const found = parsing.value();
  if ('error' in found) {
    context.hooks.log.warn({ err: found.error, bytes: text.length }, 'could not parse a query');
    return { type: 'syntax-error', mayControl: true };
  }
  if (found.statements === undefined) return classifyUnparsed(text);
  const query = classifyStatements(state, found.statements, text);
  context.backend.recordCursors(query.holdsCursor);
  return query;
}
