// Makes an INSERT wait for another node's open transaction that has deleted the row with its key, or changed that key.
// A stand-in only locks such a row, and PostgreSQL's check of a unique index ignores row locks. See "Removed keys" in
// docs/internals/lease.md.

import { PgError } from '../../../runtime/errors.ts';
import { isKnownKey, missingScopes, rowsWithKey, type Scope } from '../../../sql/core/scopes.ts';
import type { StatementSource } from '../../../sql/scopes/analyzer.ts';
import { Analysis } from '../../analysis.ts';
import type { Style } from '../../backend/injected.ts';
import type { Demand } from '../../backend/statements.ts';
import type { SessionClaim } from '../../claim.ts';
import { CANCELLED, settled, type ContextWith, type Coroutine } from '../../context.ts';
import { isInUsableBlock, waitFor, watch } from '../../wait.ts';
import { queryAndRollBack } from './other-keys.ts';

type RemovedKeysContext = ContextWith<'isSerializable' | 'retries' | 'usesLease' | 'willRun'>;

/**
 * Called when the arbiter has refused a statement's new keys because of their `removalCheck`. Waits for the
 * transactions that are removing rows with these keys. Returns an error if the statement must fail.
 */
export function* awaitRemovals(
  context: RemovedKeysContext,
  style: Style,
  claim: SessionClaim,
  awaitReplies: (() => Coroutine<boolean>) | undefined,
): Coroutine<PgError | undefined> {
  const { activity, phase, link } = context;
  // At SERIALIZABLE, the lookup would take predicate locks and so cause serialization failures.
  if (context.isSerializable || link.encoding !== 'UTF8' || context.gate !== undefined) return undefined;
  const cancelsSince = activity.cancelRequests;
  if (awaitReplies !== undefined && !(yield* awaitReplies())) return undefined;
  yield* settled(context);
  if (!isInUsableBlock(context)) return undefined;
  claim.statementsEnded();
  const isInterrupted = (): boolean => phase.isAborted() || activity.isCancelledSince(cancelsSince);
  const error = yield* awaitExistingRows(context, style, claim, isInterrupted);
  if (phase.isAborted()) return phase.reportAbort();
  return error ?? (isInterrupted() ? CANCELLED : undefined);
}

function* awaitExistingRows(
  context: RemovedKeysContext,
  style: Style,
  claim: SessionClaim,
  isInterrupted: () => boolean,
): Coroutine<PgError | undefined> {
  const keys = claim.refusedKeys.flatMap((scope) => {
    const queries = context.transaction.lease.analysis?.analyzer?.existingRowsOf(scope);
    return queries === undefined ? [] : { scope, ...queries };
  });
  if (keys.length === 0 || isInterrupted()) return undefined;
  const found = yield* queryAndRollBack(
    context,
    style,
    keys.map(({ find }) => find),
  );
  if (found instanceof PgError) return found;
  const existing = keys.filter((_key, at) => found[at].length > 0);
  if (existing.length === 0 || isInterrupted()) return undefined;

  claim.askAboutRemovals(existing.map(({ scope }) => rowsWithKey(scope)));
  const error = yield* waitFor(context, 'lease scopes', {
    isOver: () => !claim.isWaiting,
    timed: { style, mayQuery: true, hurry: () => claim.hurry() },
  });
  const hasStandIns = (claim.refusedTable ?? '') !== '';
  claim.withdraw();
  if (error !== undefined || !hasStandIns) return error;

  // The transaction has no scope for these locks, so it releases each before it waits for the next.
  for (const sql of keys.flatMap(({ lock }, at) => found[at].map(lock))) {
    if (isInterrupted()) break;
    const locked = yield* queryAndRollBack(context, style, [sql]);
    if (locked instanceof PgError) return locked;
  }
  return undefined;
}

const DO_NOTHING = /\bdo\s+nothing\b/i;

/**
 * Called before an autocommit statement that would run without the lease. Most such statements fail with 23505 if they
 * meet a removed key, and are checked only then. ON CONFLICT DO NOTHING would skip the row instead, so it is checked
 * now. Returns an error if the statement must fail.
 */
export function* checkOptimistic(context: RemovedKeysContext, { source }: Demand): Coroutine<PgError | undefined> {
  const { retries } = context;
  const isParse = source?.parameterTypes !== undefined && source.bind === undefined;
  if (source === undefined || isParse) return undefined;
  const isChecked = retries.optimisticStatement !== undefined;
  retries.optimisticStatement = source;
  if (isChecked || !DO_NOTHING.test(source.text.toString('latin1'))) return undefined;
  const found = yield* mayMeetRemoval(context, source);
  if (found === true) retries.requireLease();
  return found instanceof PgError ? found : undefined;
}

/**
 * Asks the arbiter whether another node's open transaction may have removed a key that the statement inserts. Takes no
 * scope, and waits for no transaction. Returns an error after a cancel request.
 */
export function* mayMeetRemoval(context: RemovedKeysContext, source: StatementSource): Coroutine<boolean | PgError> {
  const { commits, classifier, database, link } = context;
  const { claims } = commits.lease;
  if (!context.usesLease) return false;
  const analysis = Analysis.of(classifier, claims, database, context.hooks.log);
  const cancelled = yield* waitFor(context, 'removal check', { isOver: () => analysis.isReady(context.wake) });
  if (cancelled !== undefined) return cancelled;
  const { analyzer } = analysis;
  const keys = analyzer?.privileges.limit(analyzer.scopesOf(source, link), link.user).filter(isKnownKey) ?? [];
  if (keys.length === 0 || commits.refusal(database) !== undefined) return false;
  const scopes = missingScopes([], keys).map((scope): Scope => ({ ...scope, removalCheck: 'at once' }));
  const asked = new Promise<boolean>((resolve) => {
    // The listener ends the claim, because the session may be closed when the answer arrives.
    const handle = claims.open({ gid: commits.allocate(database), database, backend: 0 }, (notice) => {
      resolve(notice.type === 'refused' && notice.table !== '');
      handle.end();
    });
    handle.step({ type: 'ask', request: 1, scopes });
  });
  const answer = watch(context, asked);
  return (yield* waitFor(context, 'removal check', answer)) ?? answer.value();
}
