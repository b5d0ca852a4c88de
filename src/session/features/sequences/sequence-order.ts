import type { Claims } from '../../../ports/lease.ts';
import type { SequenceMover } from '../../../ports/schema.ts';
import { PgError } from '../../../runtime/errors.ts';
import type { TokenBucket } from '../../../runtime/token-bucket.ts';
import { MAX_SEQUENCES, orderedRate } from '../../../sql/scopes/sequence-rate.ts';
import type { NamedSequence } from '../../../sql/scopes/sequences.ts';
import type { Style } from '../../backend/injected.ts';
import type { Demand } from '../../backend/statements.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { isReadOnly, mayBeOutdatedRead } from '../../query/route.ts';
import { waitFor } from '../../wait.ts';
import { mayHaveBecomeWrite } from '../lease/read-scopes.ts';
import { expandExecute } from '../lease/scopes.ts';
import { readSearchPath } from '../lease/search-path.ts';

type SequenceOrderContext = ContextWith<'usesLease'>;

/** Milliseconds between the reports of statements that exceed their sequence's rate, and run without a turn. */
const REPORT_INTERVAL = 250;

interface Usage {
  readonly rate: TokenBucket;
  isStrict: boolean | undefined;
  unreported: number;
  reportedAt: number;
}

/** The use of each sequence, by OID and database. All sessions of the process share it. */
const USAGES = new WeakMap<SequenceMover, Map<string, Usage>>();

function usageOf(mover: SequenceMover, database: string, { oid }: NamedSequence): Usage {
  const known = USAGES.get(mover) ?? new Map<string, Usage>();
  const key = `${oid} ${database}`;
  let usage = known.get(key);
  if (usage !== undefined) return usage;
  if (known.size >= MAX_SEQUENCES) known.clear();
  usage = { rate: orderedRate(), isStrict: undefined, unreported: 0, reportedAt: -Infinity };
  USAGES.set(mover, known.set(key, usage));
  return usage;
}

function needsTurn(mover: SequenceMover, database: string, sequence: NamedSequence): boolean {
  const [usage, now] = [usageOf(mover, database, sequence), performance.now()];
  if (usage.rate.take(now) || usage.isStrict !== false) return true;
  usage.unreported += 1;
  if (now - usage.reportedAt < REPORT_INTERVAL) return false;
  void mover.reportSkipped(database, sequence, usage.unreported).then((isStrict) => (usage.isStrict = isStrict));
  usage.unreported = 0;
  usage.reportedAt = now;
  return false;
}

/** Returns the text of a read, if a schema change since its classification may have made it use sequences. */
function outdatedRead(context: SequenceOrderContext, claims: Claims, demand: Demand): Demand['source'] {
  const { kind, edition, source, readText } = demand;
  const text = source?.text ?? readText;
  if (kind.type !== 'read' || text === undefined || isReadOnly(context)) return undefined;
  // A statement without an edition may have been classified during a schema change that has ended since.
  if (edition !== undefined && !mayBeOutdatedRead(context, demand)) return undefined;
  return mayHaveBecomeWrite(context, claims, text) ? { text } : undefined;
}

/** Returns the sequences that a statement may use, or undefined while the schema or search path has yet to be read. */
function sequencesOf(context: SequenceOrderContext, demand: Demand): readonly NamedSequence[] | undefined {
  const { transaction, classifier, commits, database, hooks, link } = context;
  const { type, fills } = demand.kind;
  if (type === 'commit') return transaction.sequenceTurn.deferred;
  const { claims } = commits.lease;
  const writes = type === 'write' || type === 'locking' || fills === true;
  const source = writes ? expandExecute(context, demand).source : outdatedRead(context, claims, demand);
  if (source === undefined || isReadOnly(context) || commits.refusal(database) !== undefined) return [];
  const analysis = transaction.lease.analyze(classifier, claims, database, hooks.log);
  if (!analysis.isReady(context.wake)) return undefined;
  const { analyzer } = analysis;
  const sequences = (analyzer?.sequencesOf(source, link, transaction.searchPath) ?? []).map((one) =>
    analyzer!.privileges.mayUseSequence(one.oid, link.user) ? one : { ...one, isWeak: true },
  );
  if (transaction.searchPath.isWanted) return undefined;
  transaction.lease.scopesFound();
  for (const sequence of sequences) if (sequence.isDeferred) transaction.sequenceTurn.defer(sequence);
  return sequences;
}

/** Requests a statement's turn at its sequences (sequences/sequence-order.ts). Returns true once it has the answer. */
function requestTurn(context: SequenceOrderContext, mover: SequenceMover, demand: Demand): boolean {
  const { database, transaction } = context;
  const { sequenceTurn } = transaction;
  if (sequenceTurn.state !== 'none') return sequenceTurn.state === 'answered';
  if (context.isSettled) sequenceTurn.statementsEnded();
  const due = sequencesOf(context, demand)?.filter((one) => !sequenceTurn.has(one) && needsTurn(mover, database, one));
  if (due === undefined || due.length === 0) return due !== undefined;
  void sequenceTurn.request(mover.beginTurn(database, due), due).then(({ strict }) => {
    for (const sequence of due) usageOf(mover, database, sequence).isStrict = strict.includes(sequence.name);
    context.wake();
  });
  return false;
}

/**
 * Returns true if a statement has to wait for its sequences. The caller then runs `awaitSequences`, and dispatches the
 * statement again.
 */
export function lacksSequences(context: SequenceOrderContext, demand: Demand): boolean {
  const { sequenceMover } = context.ddl;
  const { sequenceTurn } = context.transaction;
  if (sequenceMover === undefined || !context.usesLease || context.link.status === 'E') return false;
  if (!requestTurn(context, sequenceMover, demand) || sequenceTurn.refused !== undefined) return true;
  sequenceTurn.willRun();
  return false;
}

/** Waits for the turn that `lacksSequences` has requested. Returns the error that has ended the wait, if any. */
export function* awaitSequences(
  context: SequenceOrderContext,
  style: Style,
  demand: Demand,
  awaitReplies?: () => Coroutine<boolean>,
): Coroutine<PgError | undefined> {
  const { sequenceTurn, searchPath, mayHaveSnapshot } = context.transaction;
  const isOver = (): boolean => {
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
