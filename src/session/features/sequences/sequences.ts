import { readAllocations, type SequenceAllocations } from '../../../catalog/sequence-message.ts';
import { PROXY_MARK } from '../../../catalog/sql/constants.ts';
import { withTimeout } from '../../../runtime/deadline.ts';
import { PgError } from '../../../runtime/errors.ts';
import { errorResponse, readErrorFields } from '../../../wire/backend-messages.ts';
import { answered } from '../../context.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import { failureOf, abortWith, rollBack } from '../../commit/rollback.ts';
import type { CommitError } from '../../commit/rollback.ts';
import { waitForResult } from '../../wait.ts';
import { checkValues, valuesLost } from './values.ts';

type SequencesContext = ContextWith<
  'advisory' | 'advisoryIfUsed' | 'ensureGid' | 'recordLoss' | 'resetTransaction' | 'sequenceFailures'
>;

type SendingContext = ContextWith<'ensureGid'>;

/** The longest time, in milliseconds, for which the reply to a commit waits for the renewal of sequence blocks. */
const RENEWAL_WAIT = 2000;

/**
 * Returns an SQL expression for the probe. It gives keys to the sequences that the transaction has defined, and allocates
 * the values that it has taken from blocks. Undefined if the proxy does not manage sequences.
 */
export function allocationExpression({ ddl, transaction }: SequencesContext): string | undefined {
  if (ddl.sequences === undefined) return undefined;
  const [nodes, allocated] = [ddl.sequences.nodes.join(), transaction.clientPrepared?.allocatedSequences.join() ?? ''];
  return `multimaster.claim_values(${ddl.sequences.isMixed}, '{${nodes}}', '{${allocated}}')`;
}

/**
 * Completes the sequence allocations that the probe has reported. If that fails, as when the transaction has used
 * another node's values, rolls the transaction back and returns the ErrorResponse.
 */
export function* completeAllocations(
  context: SequencesContext,
  style: Style,
  allocations: SequenceAllocations,
): Coroutine<CommitError> {
  const { defined, names } = allocations;
  const altered = defined.filter((one) => one.altered).map(({ oid }) => oid);
  const stale = altered.length === 0 ? undefined : yield* checkValues(context, style, [], altered);
  if (stale !== undefined) return stale;
  if (defined.length > 0) context.transaction.sequenceTurn.defined = { names, oids: defined.map(({ oid }) => oid) };
  const disorder = yield* checkOrder(context, allocations);
  if (disorder !== undefined) return yield* abortWith(context, style, errorResponse(disorder));
  const { toSend, lost, due } =
    allocations.lost === undefined ? yield* allocateSeparately(context, allocations) : allocations;
  if (lost !== undefined) {
    context.recordLoss();
    yield* rollBack(context, style);
    // Wait for new sequence blocks, because a retry of the transaction needs them.
    yield* waitForResult(context, 'sequence allocation', extend(context, due));
    context.sequenceFailures.valuesLost();
    return errorResponse(valuesLost(lost));
  }
  const failed = toSend === undefined ? undefined : yield* sendAllocations(context, style, toSend);
  return failed === undefined ? undefined : yield* abortWith(context, style, failureOf(context, failed));
}

/** Returns an error if the transaction has taken values out of order from a sequence whose order is strict. */
function* checkOrder(context: SequencesContext, { unordered }: SequenceAllocations): Coroutine<PgError | undefined> {
  const { sequenceMover } = context.ddl;
  if (unordered.length === 0 || sequenceMover === undefined) return undefined;
  const report = sequenceMover.reportUnordered(context.database, unordered);
  const sequence = yield* waitForResult(context, 'sequence allocation', report);
  if (sequence === undefined) return undefined;
  return new PgError('55000', `a value of sequence "${sequence}" was taken out of order`, {
    detail: 'The sequence is listed in sequences.strict, and was used on this node during the turn of another node.',
    hint: 'Name the sequence or its table in the statement or function, and leave multimaster.write_lease on.',
  });
}

/**
 * Renews the sequence blocks that are nearly used up, after the transaction has released its locks. The client waits,
 * because its next transactions could otherwise run past the end of a block before the renewal has happened.
 */
export function* renewBlocks(context: SequencesContext, { due, apart }: SequenceAllocations): Coroutine {
  const relations = [...due, ...apart.map((allocation) => allocation.apart)];
  if (relations.length === 0) return;
  const renewal = extend(context, relations).then(() => true);
  if (yield* waitForResult(context, 'sequence allocation', withTimeout(renewal, RENEWAL_WAIT, false))) return;
  context.hooks.log.warn(
    { database: context.database, sequences: relations },
    `a commit has stopped waiting for more sequence values after ${RENEWAL_WAIT} ms`,
  );
}

/**
 * Allocates the sequence values listed in `allocations.apart`, in separate transactions. The client's transaction
 * cannot allocate them itself, because its snapshot may be too old.
 */
function* allocateSeparately(
  context: SequencesContext,
  allocations: SequenceAllocations,
): Coroutine<SequenceAllocations> {
  const { sequences } = context.ddl;
  for (const { apart, sequence, set } of allocations.apart) {
    const isAllocated =
      sequences !== undefined &&
      (yield* waitForResult(context, 'sequence allocation', sequences.allocateUsed(context.database, apart, set)));
    if (!isAllocated) return { ...allocations, lost: sequence, due: [apart] };
  }
  return allocations;
}

/**
 * Before a statement that may change the bounds of sequences, sends their positions to the other nodes. `calls` are
 * those of `readyForBounds`. Returns the error, if any.
 */
export function* sendPositions(
  context: SendingContext,
  style: Style,
  calls: readonly string[],
): Coroutine<Buffer | undefined> {
  if (calls.length === 0 || context.ddl.sequences === undefined) return undefined;
  const query = context.inject(style, `${PROXY_MARK}SELECT ${calls.join(', ')}`);
  yield* answered(query);
  if (query.failed !== undefined) return query.failed;
  for (const answer of query.rows[0]) {
    const toSend = readAllocations(answer)?.toSend;
    const failed = toSend === undefined ? undefined : yield* sendAllocations(context, style, toSend);
    if (failed !== undefined) return failed;
  }
  return undefined;
}

/** Writes the allocations to the transaction's WAL as a logical message. Returns the error, if any. */
function* sendAllocations(context: SendingContext, style: Style, allocations: string): Coroutine<Buffer | undefined> {
  const content = context.ddl.sequences?.allocationMessage(context.ensureGid(), allocations) ?? '';
  const hex = Buffer.from(content).toString('hex');
  const sent = context.inject(
    style,
    `${PROXY_MARK}SELECT multimaster.emit_message('pgmm:sequences', pg_catalog.decode('${hex}', 'hex'))`,
  );
  yield* answered(sent);
  return sent.failed;
}

/** Allocates more values for the sequences. The promise resolves even if the allocation fails. */
async function extend({ ddl: { sequences }, database }: SequencesContext, relations: readonly number[]): Promise<void> {
  if (sequences !== undefined) await Promise.all(relations.map((relation) => sequences.extend(database, relation)));
}

const UNIQUE_VIOLATION = '23505';

/** If an error is a unique violation, remembers its table, because a sequence may have produced the duplicate. */
export function recordDuplicate(context: SequencesContext, sqlstate: string, message: Buffer): void {
  if (sqlstate !== UNIQUE_VIOLATION || context.ddl.sequences === undefined) return;
  const { s: schema, t: table } = readErrorFields(message);
  if (schema !== undefined && table !== undefined) context.sequenceFailures.duplicateFound({ schema, table });
}

/**
 * Checks whether the last unique violation came from a sequence that ran into another node's values. If so, moves the
 * sequence to free values and returns true. Called after the transaction has ended.
 */
export function* moveSequenceAfterDuplicate(context: SequencesContext): Coroutine<boolean> {
  const { ddl, database } = context;
  const duplicateIn = context.sequenceFailures.takeDuplicate();
  if (duplicateIn === undefined || ddl.sequences === undefined) return false;
  const hasMoved = ddl.sequences.extendAfterDuplicate(database, duplicateIn.schema, duplicateIn.table);
  return yield* waitForResult(context, 'sequence allocation', hasMoved);
}

/**
 * Whether a statement failed because it used sequence values allocated to another node, and a retry would get values
 * allocated to this node.
 */
export function* valuesMoved(context: SequencesContext): Coroutine<boolean> {
  return context.sequenceFailures.takeLoss() || (yield* moveSequenceAfterDuplicate(context));
}
