import type { Claims, LeaseRequest } from '../../../ports/lease.ts';
import { PgError } from '../../../runtime/errors.ts';
import { FILL, TABLE_USE, WHOLE_DATABASE, type Scope } from '../../../sql/core/scopes.ts';
import { expandExecute } from './expand-execute.ts';
import { locksTables } from '../../../sql/kinds.ts';
import { endHeadStartsIn } from './head-starts.ts';
import type { Style } from '../../backend/injected.ts';
import type { Demand } from '../../backend/statements.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { canStepBack } from '../../query/repeatable.ts';
import { readsBeforeMigration } from '../../query/route.ts';
import { findOtherKeys } from './other-keys.ts';
import { mayHaveBecomeWrite, scopeOfRead } from './read-scopes.ts';
import { awaitRemovals } from './removed-keys.ts';
import { blocksNoWriter } from '../schema/light-changes.ts';
import { concernsOnlyNew, writesOnlyNew } from '../schema/new-objects.ts';
import { harmlessNames, locksOnlyTemporary, namesOnlyTemporary } from '../temporary/temporary-names.ts';
import { reportIfWide } from './wide-scopes.ts';
import { isInUsableBlock, waitFor, type TimeSpent } from '../../wait.ts';

export type LeaseContext = ContextWith<
  | 'usesLease'
  | 'sequenceFailures'
  | 'membership'
  | 'readmissionTimeout'
  | 'reads'
  | 'ensureGid'
  | 'willRun'
  | 'modes'
  | 'isSerializable'
  | 'readsSerializably'
  | 'advisoryIfUsed'
  | 'retries'
  | 'retryBytes'
  | 'statementRetries'
>;

/**
 * Builds a request for the lease, and assigns the gid if there is none yet. Unless the session has turned the lease
 * off, the gid's clock is backdated, so that it wins conflicts against transactions without the lease.
 */
export function leaseRequest(context: LeaseContext): LeaseRequest {
  context.transaction.lease.willRequest(context.usesLease);
  return { gid: context.ensureGid(), database: context.database, backend: context.backend.pid };
}

/** Returns the scopes that a statement needs, or undefined while the schema or search path has yet to be read. */
function scopesOf(context: LeaseContext, claims: Claims, demand: Demand): readonly Scope[] | undefined {
  const { kind, locks, readText } = demand;
  const source = demand.source ?? (readText && { text: readText });
  const { transaction, classifier, database, link } = context;
  if (namesOnlyTemporary(context, kind)) {
    if (!transaction.lease.analyze(classifier, claims, database, context.hooks.log).isReady(context.wake))
      return undefined;
    if (locksOnlyTemporary(context, kind)) return [TABLE_USE];
  }
  if (kind.creation !== undefined) transaction.schema.newTables.willCreate(kind.creation);
  const isFill = concernsOnlyNew(context, kind) || blocksNoWriter(context, kind);
  if (isFill !== false) return isFill && [FILL];
  if (kind.fills !== true && (kind.tables !== undefined || locksTables(kind))) return [WHOLE_DATABASE];
  if (kind.type === 'read' && !locks && (source === undefined || !mayHaveBecomeWrite(context, claims, source.text)))
    return readsBeforeMigration(context, kind) ? [scopeOfRead(context, claims, demand)] : [];
  if (kind.type === 'commit' || (kind.type === 'local' && !locks)) return transaction.lease.claim?.deferred ?? [];
  const { changesDefinitions } = transaction.schema;
  if (source === undefined || (changesDefinitions && !transaction.schema.hasKnownTables)) return [WHOLE_DATABASE];
  const analysis = transaction.lease.analyze(classifier, claims, database, context.hooks.log);
  if (!analysis.isReady(context.wake)) return undefined;
  const { analyzer } = analysis;
  // The analysis reads the catalogs on another connection, so it cannot see this transaction's schema changes.
  if (changesDefinitions)
    return analyzer !== undefined && writesOnlyNew(context, analyzer, source.text) ? [TABLE_USE] : [WHOLE_DATABASE];
  const names = harmlessNames(context);
  const { searchPath } = transaction;
  const scopes = analyzer?.privileges.limit(analyzer.scopesOf(source, link, names, searchPath), link.user) ?? [
    WHOLE_DATABASE,
  ];
  if (searchPath.isWanted) return undefined;
  transaction.lease.scopesFound();
  if (scopes.some(({ isWeak }) => isWeak === true)) analysis.invalidateIfOld();
  const isParse = source.parameterTypes !== undefined && source.bind === undefined;
  if (isParse) searchPath.resetAnalysis();
  if (!isParse || scopes.length === 0) return scopes;
  // A Parse locks no rows, so TABLE_USE is enough. But if executing the statement will need the whole database, request
  // that at once: two transactions that both upgraded from TABLE_USE would wait for each other.
  if (scopes.some(({ mode }) => mode === 'any')) return [WHOLE_DATABASE];
  // A Parse does lock the materialized views that the statement reads.
  return [scopes.find(({ table }) => table === '') ?? TABLE_USE];
}

/**
 * Requests a statement's scopes from the arbiter, unless the transaction already has them. Returns false if the
 * statement has to wait in the proxy; cluster/core/lease/verdict.ts decides for how long.
 *
 * A grant does not mean that the rows are free. If a long transaction of another node has locked them, the statement
 * then waits in PostgreSQL, for that transaction's stand-in.
 */
export function takeScopes(context: LeaseContext, demand: Demand): boolean {
  const { transaction, commits } = context;
  const { claims } = commits.lease;
  if (!context.usesLease) return true;
  if (transaction.lease.claim?.isWaiting === true) return false;
  transaction.searchPath.resetAnalysis();
  if (transaction.lease.claim === undefined && commits.refusal(context.database) !== undefined) return true;
  const expanded = expandExecute(context, demand);
  const found = scopesOf(context, claims, expanded);
  // A prepared read must wait for migrations like any other read in a transaction block.
  const scopes = found?.length === 0 && expanded !== demand ? [TABLE_USE] : found;
  if (scopes === undefined || scopes.length === 0) return scopes !== undefined;
  if (scopes.some(({ mode }) => mode === 'any')) transaction.schema.newTables.mayChangeAny();
  const claim = transaction.lease.claim ?? transaction.lease.openClaim(claims, leaseRequest(context), context.wake);
  return (
    claim.take(scopes, (asked) => reportIfWide(context, expanded, scopes, asked)) && endHeadStartsIn(context, scopes)
  );
}

/**
 * Waits until the arbiter grants a statement's scopes. Returns an error after a cancel request, a timeout or a failed
 * NOWAIT, like a lock wait. Stops waiting, without an error, if an earlier pipelined statement has failed, or if the
 * search path must be read first.
 *
 * In the extended protocol, `awaitReplies` sends a Sync and waits for the replies, so that the proxy can run its own
 * queries meanwhile.
 */
export function* awaitScopes(
  context: LeaseContext,
  style: Style,
  demand: Demand,
  awaitReplies?: () => Coroutine<boolean>,
  spent?: TimeSpent,
): Coroutine<PgError | undefined> {
  const { lease, searchPath } = context.transaction;
  let isGranted = false;
  const error = yield* waitFor(context, 'lease scopes', {
    isOver: () =>
      (isGranted ||= takeScopes(context, demand)) || searchPath.isWanted || lease.claim?.refusedTable !== undefined,
    timed: {
      style,
      awaitReplies,
      mayQuery: true,
      spent,
      hurry: () => lease.claim?.hurry(),
      onIdle: () => refineClaim(context, style, demand),
    },
  });
  const table = lease.claim?.refusedTable;
  lease.claim?.withdraw();
  if (error !== undefined || table === undefined) return error;
  const { claim } = lease;
  if (claim !== undefined && claim.refusedKeys.length > 0) {
    claim.skipsRemovalCheck = true;
    const failure =
      (yield* awaitRemovals(context, style, claim, awaitReplies)) ??
      (yield* awaitScopes(context, style, demand, awaitReplies));
    claim.skipsRemovalCheck = false;
    return failure;
  }
  return new PgError('55P03', `could not obtain lock on row in relation "${table}"`);
}

/**
 * Called while a statement waits for its scopes. Reports to the arbiter that the transaction's earlier statements have
 * ended. Also looks up the other unique keys of the wanted rows, so that the arbiter can compare scopes more precisely.
 */
function* refineClaim(context: LeaseContext, style: Style, demand: Demand): Coroutine<PgError | undefined> {
  context.transaction.lease.claim?.statementsEnded();
  const error = isInUsableBlock(context) ? yield* findOtherKeys(context, style) : undefined;
  if (canStepBack(context, demand)) context.transaction.lease.claim?.offerStepBack();
  return error;
}
