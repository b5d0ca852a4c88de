import type { Claims } from '../../../ports/lease.ts';
import type { SequenceMover, SequenceNeed } from '../../../ports/schema.ts';
import { PgError } from '../../../runtime/errors.ts';
import { takesSnapshot } from '../../../sql/kinds.ts';
import { namesPosition } from '../../../sql/scopes/sequences.ts';
import type { Style } from '../../backend/injected.ts';
import type { Demand } from '../../backend/statements.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { isReadOnly, mayBeOutdatedRead } from '../../query/route.ts';
import { waitFor } from '../../wait.ts';
import { mayHaveBecomeWrite } from '../lease/read-scopes.ts';
import { expandExecute } from '../lease/expand-execute.ts';
import { readSearchPath } from '../lease/search-path.ts';
import { needsReadmission, refuseWrite, type ReadmissionContext } from '../membership/readmission.ts';
import { ANY_SEQUENCE, NO_SEQUENCE } from './sequence-state.ts';
import { blocksNoWriter } from '../schema/light-changes.ts';
import { concernsOnlyNew } from '../schema/new-objects.ts';

type TurnContext = ContextWith<'sequenceFailures' | 'usesLease'> & ReadmissionContext;

/** A longer statement may have so many rows that a lane is not enough. */
const SHORT_STATEMENT = 2048;
const TAKES_MANY = /\b(?:from|using|update|table)\b/i;

const COPIES = /\bcopy\s[^;']*\sfrom\s+(?:stdin|program|')/i;

const declaresCursor = ({ kind, source }: Demand): boolean =>
  kind.type === 'local' && /\bdeclare\b/i.test(source?.text.toString('latin1', 0, SHORT_STATEMENT) ?? '');

/** Whether a statement, such as FETCH or SET CONSTRAINTS, may run the query of a cursor or deferred triggers. */
const runsDeferred = ({ kind }: Demand): boolean => kind.type === 'local' && takesSnapshot(kind);

/** Returns the text of a read, if a schema change since its classification may have made it use sequences. */
function outdatedRead(context: TurnContext, claims: Claims, demand: Demand): Demand['source'] {
  const { kind, edition, source, readText } = demand;
  const text = source?.text ?? readText;
  if (kind.type !== 'read' || text === undefined || isReadOnly(context)) return undefined;
  // A statement without an edition may have been classified during a schema change that has ended since.
  if (edition !== undefined && !mayBeOutdatedRead(context, demand)) return undefined;
  return mayHaveBecomeWrite(context, claims, text) ? { text } : undefined;
}

/** Returns the text of a statement that may use a sequence. */
function sourceOf(context: TurnContext, demand: Demand): Demand['source'] {
  const { kind, source } = demand;
  if (kind.type === 'write' || kind.type === 'locking' || kind.fills === true)
    return expandExecute(context, demand).source;
  return declaresCursor(demand) ? source : outdatedRead(context, context.commits.lease.claims, demand);
}

/** Returns what a statement needs, or undefined while the schema or search path has yet to be read. */
function needOf(context: TurnContext, demand: Demand): SequenceNeed | undefined {
  const { transaction, classifier, commits, database, hooks, link } = context;
  const { sequenceTurn, searchPath } = transaction;
  const { kind } = demand;
  if (concernsOnlyNew(context, kind) && kind.creation?.mayEvaluate !== true) return NO_SEQUENCE;
  const isLight = blocksNoWriter(context, kind);
  if (isLight !== false) return isLight && NO_SEQUENCE;
  if (kind.type === 'ddl' && kind.fills !== true) return ANY_SEQUENCE;
  const source = sourceOf(context, demand);
  if (source === undefined) {
    if (kind.type === 'commit' || (sequenceTurn.hasDeferred && runsDeferred(demand))) return sequenceTurn.deferred;
    return kind.type === 'write' && context.sequenceFailures.isCautious ? ANY_SEQUENCE : NO_SEQUENCE;
  }
  if (commits.refusal(database) !== undefined) return NO_SEQUENCE;
  const analysis = transaction.lease.analyze(classifier, commits.lease.claims, database, hooks.log);
  if (!analysis.isReady(context.wake)) return undefined;
  const found = analysis.analyzer?.sequencesOf(source, link, searchPath);
  if (searchPath.isWanted) return undefined;
  transaction.lease.scopesFound();
  if (found === undefined) return { ...ANY_SEQUENCE, readsAny: namesPosition(source.text.toString('latin1')) };
  const isReading = isReadOnly(context);
  const sequences = found.sequences
    .filter(({ isRead }) => !isReading || isRead !== undefined)
    .map((one) => (analysis.analyzer!.privileges.mayUseSequence(one.oid, link.user) ? one : { ...one, isWeak: true }));
  // The analysis cannot see this transaction's schema changes, or has failed to foresee a value that was lost.
  const isBlind = transaction.schema.changesDefinitions || context.sequenceFailures.isCautious;
  const takesAny = !isReading && (found.takesAny || isBlind || kind.type === 'ddl');
  const readsAny = found.readsAny || (found.namesPosition && (found.takesAny || isBlind));
  if (sequences.length === 0 && !takesAny && !readsAny) return NO_SEQUENCE;
  if (declaresCursor(demand)) {
    sequenceTurn.defer(sequences, takesAny, readsAny);
    return sequenceTurn.deferred;
  }
  const defersAny = found.defersAny || (isBlind && classifier.defersTriggers !== false);
  if (!isReading)
    sequenceTurn.defer(
      sequences.filter(({ isDeferred }) => isDeferred),
      defersAny,
      defersAny && readsAny,
    );
  const head = source.text.toString('latin1', 0, SHORT_STATEMENT);
  const isBulk = COPIES.test(head) || context.sequenceFailures.isCautious;
  const isExact = found.isExact || isBulk || head.length === SHORT_STATEMENT || TAKES_MANY.test(head);
  return { sequences, takesAny, readsAny, isExact, isBulk };
}

/** Requests a statement's turn at its sequences (docs/internals/sequences.md). Returns true once it has the answer. */
function requestTurn(context: TurnContext, mover: SequenceMover, demand: Demand): boolean {
  const { database, transaction } = context;
  const { sequenceTurn } = transaction;
  if (sequenceTurn.state !== 'none') return sequenceTurn.state === 'answered';
  if (context.isSettled) sequenceTurn.statementsEnded();
  const need = needOf(context, demand);
  if (need === undefined) return false;
  if (need.sequences.length === 0 && !need.takesAny && !need.readsAny) return true;
  sequenceTurn.hasRead ||= need.readsAny || need.sequences.some(({ isRead }) => isRead !== undefined);
  return sequenceTurn.request(mover.beginTurn(database, need), context.wake);
}

/**
 * Whether the node has left the cluster while a write waited. The write then has no turn, and this server's position
 * can be behind, so it could fail with a unique violation that one server would not have.
 */
function hasLeftCluster(context: TurnContext, { kind }: Demand): boolean {
  if (kind.type !== 'write' || context.commits.refusal(context.database) === undefined) return false;
  return kind.certain || (context.membership.beganAsMember && needsReadmission(context));
}

/**
 * Returns true if a statement has to wait for its sequences. The caller then runs `awaitSequences`, and dispatches the
 * statement again.
 */
export function lacksSequences(context: TurnContext, demand: Demand): boolean {
  const { sequenceMover } = context.ddl;
  const { sequenceTurn } = context.transaction;
  if (sequenceMover === undefined || context.commits.isFollower || context.link.status === 'E') return false;
  if (context.ddl.sequences?.isMixed === true && !context.usesLease) return false;
  if (hasLeftCluster(context, demand)) return true;
  if (!requestTurn(context, sequenceMover, demand) || sequenceTurn.refused !== undefined) return true;
  sequenceTurn.willRun();
  return false;
}

/** Waits for the turn that `lacksSequences` has requested. Returns the error that has ended the wait, if any. */
export function* awaitSequences(
  context: TurnContext,
  style: Style,
  demand: Demand,
  awaitReplies?: () => Coroutine<boolean>,
): Coroutine<PgError | undefined> {
  const { sequenceTurn, searchPath, mayHaveSnapshot } = context.transaction;
  let refusal: PgError | undefined;
  const isOver = (): boolean => {
    if (hasLeftCluster(context, demand)) refusal ??= refuseWrite(context);
    if (refusal !== undefined) return true;
    if (sequenceTurn.state !== 'none') return sequenceTurn.state === 'answered';
    if (!requestTurn(context, context.ddl.sequenceMover!, demand)) return searchPath.isWanted;
    sequenceTurn.needsNone();
    return true;
  };
  const wait = { isOver, timed: { style, awaitReplies, mayQuery: true } };
  let error = yield* waitFor(context, 'sequence handover', wait);
  if (error === undefined && searchPath.isWanted && (awaitReplies === undefined || (yield* awaitReplies())))
    error = (yield* readSearchPath(context, style)) ?? (yield* waitFor(context, 'sequence handover', wait));
  if (!mayHaveSnapshot) context.link.markIdle();
  error ??= refusal;
  if (sequenceTurn.refused !== undefined) error ??= notObtained(sequenceTurn.refused);
  if (error !== undefined || sequenceTurn.state !== 'answered') sequenceTurn.end();
  return error;
}

/** Requests a statement's sequences and waits for them. The caller must then run the statement, unless that fails. */
export function* sequencesFor(...request: Parameters<typeof awaitSequences>): Coroutine<PgError | undefined> {
  const [context, , demand] = request;
  if (!lacksSequences(context, demand)) return undefined;
  const error = yield* awaitSequences(...request);
  context.transaction.sequenceTurn.willRun();
  return error;
}

const notObtained = (sequence: string): PgError =>
  new PgError('55P03', `could not obtain the next value of sequence "${sequence}" in time`, {
    detail: 'The sequence is listed in sequences.strict, and another node has not handed it over.',
    hint: 'Retry the transaction.',
  });
