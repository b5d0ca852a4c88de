import { commitLevel } from '../../../ports/commit-level.ts';
import { PREPARED_SETTING } from '../../../catalog/sql/constants.ts';
import { PgError } from '../../../runtime/errors.ts';
import { plainLiteral, textOf } from '../../../runtime/sql-text.ts';
import type { FinishPrepared } from '../../../sql/kinds.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import { answered, refused, settled, awaitOwnCancel } from '../../context.ts';
import type { BaseContext, Context, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import { commitTransaction } from '../../commit/commit.ts';
import { sendProbe } from '../../commit/probe.ts';
import { failureOf, abortWith } from '../../commit/rollback.ts';
import type { CommitError } from '../../commit/rollback.ts';
import { fromHex, inUtf8 } from '../schema/ddl.ts';
import { leaseForDeferred } from '../lease/lease.ts';
import { reportToken } from '../reads/reads.ts';
import { waitForResult } from '../../wait.ts';
import { injectOnBehalf } from '../../query/client-request.ts';
import { refuseWrite } from '../membership/readmission.ts';

const NO_CLUSTER = refused('two-phase commit is not supported here', 'Run it in a cluster.');

/**
 * Returns a select list of the client's transaction identifier and the current role, in hex-encoded UTF-8. The server
 * converts them, because the proxy does not know every encoding.
 */
const nameAndRole = (name: string): string =>
  `${inUtf8(plainLiteral(name))}, ${inUtf8('current_user::pg_catalog.text')}`;

/** Runs a client's PREPARE TRANSACTION. It takes the path of a COMMIT, but ends with a PARK entry in the log. */
export function* prepareTransaction(context: Context, style: Style, name: string): Coroutine<CommitError> {
  const { commits, transaction } = context;
  const { twoPhase } = commits;
  if (twoPhase === undefined) return yield* abortWith(context, style, errorResponse(NO_CLUSTER));
  const refusal = refuseWrite(context) ?? (yield* leaseForDeferred(context, style));
  if (refusal !== undefined) return yield* abortWith(context, style, errorResponse(refusal));
  const ready = `multimaster.ready_to_park(${plainLiteral(name)}, ${twoPhase.known().length})`;
  const refusing = injectOnBehalf(
    context,
    style,
    `SELECT multimaster.refuse_parking(${transaction.isMarked('listens')})`,
  );
  const query = context.inject(style, `SELECT ${nameAndRole(name)}, ${ready}, multimaster.unclaimed_sequences()`);
  yield* answered(query);
  const error = refusing.error ?? query.error;
  if (error !== undefined) {
    // Rebuild the error without its CONTEXT, which names a function that the client has not called.
    const { sqlstate, message, detail, hint } = error;
    const failed = errorResponse(new PgError(sqlstate, message, { detail, hint }));
    return yield* abortWith(context, style, failureOf(context, failed));
  }
  const [hexName, hexRole, wrote, unallocated] = query.rows[0];
  transaction.willPrepareForClient({
    name: { name: fromHex(hexName ?? ''), owner: fromHex(hexRole ?? '') },
    onlyReads: wrote === 'f',
    allocatedSequences:
      unallocated === null ? [] : yield* allocateSeparately(context, unallocated.split(',').map(Number)),
  });
  return yield* commitTransaction(context, style, sendProbe(context, style));
}

/**
 * Allocates the used sequence values in separate transactions, and returns the sequences for which that has succeeded.
 * An allocation in the client's transaction would block this node's other users of the sequence for as long as the
 * transaction stays prepared.
 */
function* allocateSeparately(context: BaseContext, relations: readonly number[]): Coroutine<number[]> {
  const { sequences } = context.ddl;
  if (sequences === undefined) return [];
  const allocated: number[] = [];
  for (const relation of relations)
    if (yield* waitForResult(context, 'sequence allocation', sequences.allocateUsed(context.database, relation, false)))
      allocated.push(relation);
  return allocated;
}

const SESSION_SQL = `(SELECT r.rolsuper FROM pg_catalog.pg_roles r WHERE r.rolname OPERATOR(pg_catalog.=) current_user),
  pg_catalog.current_setting('synchronous_commit')`;

/** Runs a client's COMMIT PREPARED or ROLLBACK PREPARED, outside a transaction block. Returns the error, if any. */
export function* finishPrepared(context: Context, style: Style, { name, tag }: FinishPrepared): Coroutine<CommitError> {
  const { twoPhase } = context.commits;
  if (twoPhase === undefined) return errorResponse(NO_CLUSTER);
  const query = context.inject(style, `SELECT ${nameAndRole(name)}, ${SESSION_SQL}`);
  yield* answered(query);
  if (query.failed !== undefined) return query.failed;
  const [hexName, hexRole, superuser, level] = query.rows[0];
  // The session may have lost a conflict just as the query above finished, in which case the proxy is cancelling that
  // query. Wait for the cancel request to complete, so that it cannot hit a later statement. Then clear the abort: no
  // transaction is open, so there is nothing to roll back.
  yield* awaitOwnCancel(context);
  context.phase.abortEnded();
  context.phase.beginCommit();
  const finished = twoPhase.finish({
    name: fromHex(hexName ?? ''),
    commit: tag === 'COMMIT PREPARED',
    database: context.database,
    role: fromHex(hexRole ?? ''),
    isSuperuser: superuser === 't',
    level: commitLevel(level, context.commits.defaultLevel),
  });
  const result = yield* waitForResult(context, 'commit protocol', finished);
  context.phase.endCommit();
  if (result instanceof PgError) {
    if (result.sqlstate === '57P03') refuseWrite(context);
    return errorResponse(result);
  }
  reportToken(context, result);
  return undefined;
}

/** Supplies the rows of pg_prepared_xacts before a statement that names the view. Returns the error, if any. */
export function* showPrepared(context: BaseContext, style: Style): Coroutine<PgError | undefined> {
  const { twoPhase } = context.commits;
  yield* settled(context);
  if (twoPhase === undefined || context.link.status === 'E') return undefined;
  const unavailable = yield* waitForResult(context, 'cluster state', twoPhase.refresh());
  if (unavailable !== undefined) return unavailable;
  const rows = textOf(JSON.stringify(twoPhase.known()));
  const set = context.inject(style, `SELECT pg_catalog.set_config('${PREPARED_SETTING}', ${rows}, false) IS NULL`);
  yield* answered(set);
  return set.error;
}
