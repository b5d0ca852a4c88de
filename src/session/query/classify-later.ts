import type { PgError } from '../../runtime/errors.ts';
import type { BaseContext, ContextWith, Coroutine } from '../context.ts';
import { classifyStatements } from './classify.ts';
import type { Classified } from './classify.ts';
import { waitFor, watch } from '../wait.ts';
import { Analysis } from '../analysis.ts';
import { recordClassification, searchLongText } from './effects.ts';
import { watchedIn } from './node-state.ts';
import { readable } from '../../sql/text/reading.ts';
import { refusalOfUnparsed } from '../../sql/text/unparsed.ts';
import { MAX_EXAMINED } from '../../sql/background.ts';
import type { Statement } from '../../sql/classify.ts';
import type { ClassifyState } from './classify-state.ts';

/**
 * Classifies a long or deeply nested text in the parser thread, and waits for the result. The client's later statements
 * wait too, but earlier ones in the same pipeline may still be running. A cancel request ends the wait.
 */
export function* classifyLater(
  context: ContextWith<'lastWarning'>,
  bytes: Buffer,
  start: number,
  end: number,
  state: ClassifyState = context,
): Coroutine<Classified> {
  const text = bytes.subarray(start, end);
  const { encoding, standardStrings } = context.link;
  const here =
    text.length > MAX_EXAMINED ? undefined : context.classifier.classify(readable(text, context.link), context.link);
  if (here?.type === 'statements') return yield* afterCatalogs(context, state, here.statements, text);
  const work = new AbortController();
  const parsing = watch(
    context,
    context.classifier
      .classifyLater(text, { encoding, standardStrings }, work.signal)
      .catch((error: unknown) => ({ type: 'failed', error }) as const),
  );
  const cancelled = yield* waitFor(context, 'parser thread', {
    isOver: parsing.isOver,
    meanwhile: searchLongText(context, text),
    onClose: () => work.abort(),
  });
  work.abort();
  if (cancelled !== undefined) return { type: 'refused', error: cancelled };
  const found = parsing.value();
  if (found.type === 'failed')
    context.hooks.log.warn({ err: found.error, bytes: text.length }, 'could not parse a query');
  if (found.type !== 'statements') return { type: 'syntax-error', refusal: refusalOfUnparsed(text) };
  return yield* afterCatalogs(context, state, found.statements, text);
}

/** Waits until the proxy has read the catalogs after a schema change. Returns the error of a cancel request. */
export function awaitCatalogs(context: BaseContext): Coroutine<PgError | undefined> {
  const { classifier, commits, database, hooks, wake } = context;
  const analysis = Analysis.of(classifier, commits.lease.claims, database, hooks.log);
  return waitFor(context, 'parser thread', { isOver: () => analysis.isReady(wake) });
}

/** Classifies parsed statements. If they may name a new sequence or table, first waits until the proxy knows it. */
function* afterCatalogs(
  context: ContextWith<'lastWarning'>,
  state: ClassifyState,
  statements: readonly Statement[],
  text: Buffer,
): Coroutine<Classified> {
  if (context.classifier.isIncomplete && watchedIn(state, statements, text).length > 0) {
    const cancelled = yield* awaitCatalogs(context);
    if (cancelled !== undefined) return { type: 'refused', error: cancelled };
  }
  const query = classifyStatements(state, statements, text);
  recordClassification(context, query);
  return query;
}
