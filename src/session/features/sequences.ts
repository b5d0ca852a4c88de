import type { SequenceClaims } from '../../catalog/sequence-message.ts';
import { PROXY_MARK } from '../../catalog/sql/constants.ts';
import { withTimeout } from '../../runtime/deadline.ts';
import { PgError } from '../../runtime/errors.ts';
import { errorResponse, readErrorFields } from '../../wire/backend-messages.ts';
import { answered } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import { failureOf, abortWith, rollBack } from '../commit/rollback.ts';
import type { CommitError } from '../commit/rollback.ts';
import { waitForResult } from '../wait.ts';

/** The longest time, in milliseconds, for which the reply to a commit waits for the renewal of sequence blocks. */
const RENEWAL_WAIT = 2000;

/**
 * Returns the probe's expression that allocates the sequence values which the transaction has used. Undefined if the
 * session has no way to send allocations to other nodes.
 */
export function claimExpression({ ddl, transaction }: Context): string | undefined {
  if (ddl.sequences === undefined) return undefined;
  const [nodes, claimed] = [ddl.sequences.nodes.join(), transaction.clientPrepared?.allocatedSequences.join() ?? ''];
  return `multimaster.claim_values('{${nodes}}', '{${claimed}}')`;
}

/**
 * Completes the sequence allocations that the probe has reported. If that fails, as when the transaction has used
 * another node's values, rolls the transaction back and returns the ErrorResponse.
 */
export function* settleClaims(context: Context, style: Style, claims: SequenceClaims): Procedure<CommitError> {
  const { told, lost, due } = claims.lost === undefined ? yield* claimApart(context, claims) : claims;
  if (lost !== undefined) {
    context.recordLoss();
    yield* rollBack(context, style);
    // Wait for new sequence blocks, because a retry of the transaction needs them.
    yield* waitForResult(context, 'sequence allocation', extend(context, due));
    context.sequenceFailures.valuesLost();
    return errorResponse(valuesLost(lost));
  }
  const failed = told === undefined ? undefined : yield* sendClaims(context, style, told);
  return failed === undefined ? undefined : yield* abortWith(context, style, failureOf(context, failed));
}

/**
 * Renews the sequence blocks that are nearly used up, after the transaction has released its locks. The client waits,
 * because its next transactions could otherwise run past the end of a block before the renewal has happened.
 */
export function* renewBlocks(context: Context, { due, apart }: SequenceClaims): Procedure {
  const relations = [...due, ...apart.map((claim) => claim.apart)];
  if (relations.length === 0) return;
  const renewal = extend(context, relations).then(() => true);
  if (yield* waitForResult(context, 'sequence allocation', withTimeout(renewal, RENEWAL_WAIT, false))) return;
  context.hooks.log.warn(
    { database: context.database, sequences: relations },
    `a commit has stopped waiting for more sequence values after ${RENEWAL_WAIT} ms`,
  );
}

/** Allocates, in separate transactions, the sequence values that the client's transaction cannot allocate itself. */
function* claimApart(context: Context, claims: SequenceClaims): Procedure<SequenceClaims> {
  const { sequences } = context.ddl;
  for (const { apart, sequence, set } of claims.apart) {
    const isClaimed =
      sequences !== undefined &&
      (yield* waitForResult(context, 'sequence allocation', sequences.claim(context.database, apart, set)));
    if (!isClaimed) return { ...claims, lost: sequence, due: [apart] };
  }
  return claims;
}

/** Writes the allocations to the transaction's WAL as a logical message. Returns the error, if any. */
function* sendClaims(context: Context, style: Style, claims: string): Procedure<Buffer | undefined> {
  const content = context.ddl.sequences?.carry(context.transactionName(), claims) ?? '';
  const hex = Buffer.from(content).toString('hex');
  const told = context.inject(
    style,
    `${PROXY_MARK}SELECT multimaster.emit_message('pgmm:sequences', pg_catalog.decode('${hex}', 'hex'))`,
  );
  yield* answered(told);
  return told.failed;
}

/** Allocates more values for the sequences. The promise resolves even if the allocation fails. */
async function extend({ ddl: { sequences }, database }: Context, relations: readonly number[]): Promise<void> {
  if (sequences !== undefined) await Promise.all(relations.map((relation) => sequences.extend(database, relation)));
}

const UNIQUE_VIOLATION = '23505';

/** Inspects an error for the client, and records the table of a unique violation, which a sequence may have caused. */
export function noteDuplicate(context: Context, sqlstate: string, message: Buffer): void {
  if (sqlstate !== UNIQUE_VIOLATION || context.ddl.sequences?.inBlocks() !== true) return;
  const { s: schema, t: table } = readErrorFields(message);
  if (schema !== undefined && table !== undefined) context.sequenceFailures.duplicateFound({ schema, table });
}

/**
 * Checks, after the transaction has ended, whether a sequence caused the recorded unique violation. If so, moves the
 * sequence to other values and returns true.
 */
export function* leaveDuplicates(context: Context): Procedure<boolean> {
  const { ddl, database } = context;
  const duplicateIn = context.sequenceFailures.takeDuplicate();
  if (duplicateIn === undefined || ddl.sequences === undefined) return false;
  const hasMoved = ddl.sequences.suspect(database, duplicateIn.schema, duplicateIn.table);
  return yield* waitForResult(context, 'sequence allocation', hasMoved);
}

/** Whether a failed statement is worth a retry, because it used another node's values and the sequence has moved on. */
export function* valuesMoved(context: Context): Procedure<boolean> {
  return context.sequenceFailures.takeLoss() || (yield* leaveDuplicates(context));
}

export const valuesLost = (sequence: string): PgError =>
  new PgError('40001', 'could not serialize access due to concurrent use of a sequence', {
    detail: `Sequence ${sequence} has reached the values of another node, and continues with a new block.`,
    hint: 'Retry the transaction.',
  });
