// In PostgreSQL, a Query or FunctionCall that arrives before a batch's Sync runs in the batch's implicit transaction,
// and ends it. If the message fails, the statements of the batch are rolled back too.
import { errorResponse } from '../../wire/backend-messages.ts';
import { Frontend } from '../../wire/codes.ts';
import type { PgError } from '../../runtime/errors.ts';
import { parseOnly } from '../backend/injected.ts';
import { rollBack } from '../commit/rollback.ts';
import type { Context, Coroutine } from '../context.ts';
import { reconcileLocks } from '../features/advisory-locks/taking.ts';
import { becomeSerializable } from '../features/lease/serializable.ts';
import { answerQuestions } from '../features/questions.ts';
import { awaitReadLevel } from '../features/reads/reads.ts';
import { reportBeforeChange } from '../features/session-state.ts';
import { classify } from './classify.ts';
import { classifyLater } from './classify-later.ts';
import { recordFunctionCall, recordSettings, recordText } from './effects.ts';
import { findQuestions } from './find-questions.ts';
import { eraseProxyMark } from './proxy-mark.ts';
import { routeFunctionCall, routeQuery } from './route.ts';
import { Script } from './script.ts';
import { runWrapped, syntaxErrorOf, type WrappedMessage } from './wrapped.ts';

/** `certain` would refuse a write without rolling the block back. The commit refuses it instead. */
const IN_OPEN_BLOCK = { isBlockOpen: true, certain: false, copyIn: false, locks: true } as const;

/** Runs the client's next message in the transaction block that the proxy has opened for a batch. */
export function* endBatchWithQuery(context: Context): Coroutine {
  const refusal = yield* prepareRequest(context);
  const { stream } = context;
  stream.next();
  const message = stream.bytes.subarray(stream.start, stream.end);
  if (refusal !== undefined) yield* fail(context, errorResponse(refusal));
  else if (stream.type === Frontend.query) yield* runQuery(context, message);
  else yield* runFunctionCall(context, message);
}

/** Does what the dispatcher does before each request. Returns the error with which the request must be refused. */
function* prepareRequest(context: Context): Coroutine<PgError | undefined> {
  const error = context.reads.active ? yield* awaitReadLevel(context, 'extended') : undefined;
  const questions = error === undefined ? findQuestions(context) : undefined;
  return questions === undefined ? error : yield* answerQuestions(context, questions);
}

function* runQuery(context: Context, message: Buffer): Coroutine {
  const whole: WrappedMessage = { ...IN_OPEN_BLOCK, message, style: 'simple' };
  const end = message.length - 1;
  // PostgreSQL refuses a Query that is not exactly one null-terminated string.
  if (message.indexOf(0, 5) !== end) return yield* runWrapped(context, whole);
  eraseProxyMark(message, 5, end);
  const text = message.subarray(5, end);
  const first = classify(context, message, 5, end);
  recordText(context, first, message, 5, end);
  const query = first.type === 'later' ? yield* classifyLater(context, message, 5, end) : first;
  recordSettings(context, query);
  if (routeQuery(context, query).type === 'serializable') {
    const error = yield* becomeSerializable(context, 'simple');
    if (error !== undefined) return yield* fail(context, error);
  } else reportBeforeChange(context, text);
  switch (query.type) {
    case 'read':
      context.advisoryIfUsed?.expectRelease();
      return yield* runWrapped(context, { ...whole, locks: false, isRead: true });
    case 'plain':
      return yield* runWrapped(context, { ...whole, locks: query.locks, copyIn: query.copyIn });
    case 'local':
    case 'single':
      return yield* new Script(context, text, [query.statement]).run(true);
    case 'several':
      return yield* new Script(context, text, query.statements).run(true);
    case 'syntax-error':
      return yield* fail(context, yield* syntaxErrorOf(context, parseOnly(text), query.refusal));
    case 'refused':
      context.hooks.count('refused');
      return yield* fail(context, errorResponse(query.error));
  }
}

function runFunctionCall(context: Context, message: Buffer): Coroutine {
  const route = routeFunctionCall(context, recordFunctionCall(context, message));
  if (route.type === 'refuse') return fail(context, errorResponse(route.error));
  const takesLocks = route.type === 'locking';
  return runWrapped(context, { ...IN_OPEN_BLOCK, message, style: 'extended', locks: false, takesLocks });
}

function* fail(context: Context, error: Buffer): Coroutine {
  yield* rollBack(context, 'extended');
  yield* reconcileLocks(context, 'extended');
  context.client.push(error);
  context.sendReady();
}
