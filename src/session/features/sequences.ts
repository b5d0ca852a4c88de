import type { SequenceClaims } from '../../catalog/sequence-message.ts';
import { PROXY_MARK } from '../../catalog/sql/proxy-calls.ts';
import { PgError } from '../../runtime/errors.ts';
import { errorResponse, readErrorFields } from '../../wire/backend-messages.ts';
import { answered, awaited } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import type { Style } from '../backend/injected.ts';
import { failureOf, abortWith, rollBack } from '../commit/rollback.ts';
import type { CommitError } from '../commit/rollback.ts';

/** The question of the probe; undefined where nobody would tell the others. */
export function claimExpression({ ddl, transaction }: Context): string | undefined {
  if (ddl.sequences === undefined) return undefined;
  const [nodes, claimed] = [ddl.sequences.nodes.join(), transaction.claimedApart?.join() ?? ''];
  return `multimaster.claim_values('{${nodes}}', '{${claimed}}')`;
}

/** Acts on the claims that the probe found. Returns the ErrorResponse if the transaction has been rolled back. */
export function* settleClaims(context: Context, style: Style, claims: SequenceClaims): Procedure<CommitError> {
  const { told, lost, due } = claims.lost === undefined ? yield* claimApart(context, claims) : claims;
  if (lost !== undefined) {
    context.noteLoss();
    yield* rollBack(context, style);
    yield* extended(context, due);
    context.valuesLost = true;
    return errorResponse(valuesLost(lost));
  }
  const failed = told === undefined ? undefined : yield* sendClaims(context, style, told);
  if (failed !== undefined) return yield* abortWith(context, style, failureOf(context, failed));
  // Enough values are left, so the commit does not wait for more.
  for (const relation of due) void context.ddl.sequences?.extend(context.database, relation);
  return undefined;
}

/** Has the proxy claim the values that the transaction cannot claim itself. */
function* claimApart(context: Context, claims: SequenceClaims): Procedure<SequenceClaims> {
  const { sequences } = context.ddl;
  for (const { apart, sequence, set } of claims.apart) {
    const isClaimed =
      sequences !== undefined && (yield* awaited(context, sequences.claim(context.database, apart, set)));
    if (!isClaimed) return { ...claims, lost: sequence, due: [apart] };
  }
  return claims;
}

/** Leaves the claims in the transaction's WAL. Answers the error, if any. */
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

/** Waits until the sequences have new values, so that the next attempt finds them. */
function* extended(context: Context, due: readonly number[]): Procedure {
  const { ddl, database, wake } = context;
  let left = due.length;
  for (const relation of due)
    void ddl.sequences?.extend(database, relation).then(() => {
      left -= 1;
      wake();
    });
  while (left > 0) yield;
}

const UNIQUE_VIOLATION = '23505';

/** To be told of errors for the client. */
export function noteDuplicate(context: Context, sqlstate: string, message: Buffer): void {
  if (sqlstate !== UNIQUE_VIOLATION || context.ddl.sequences?.inBlocks() !== true) return;
  const { s: schema, t: table } = readErrorFields(message);
  if (schema !== undefined && table !== undefined) context.duplicateIn = { schema, table };
}

/** After a duplicate key, when the transaction is over: whether it came of a sequence, which goes on elsewhere then. */
export function* leaveDuplicates(context: Context): Procedure<boolean> {
  const { ddl, database, duplicateIn, wake } = context;
  context.duplicateIn = undefined;
  if (duplicateIn === undefined || ddl.sequences === undefined) return false;
  let moved: boolean | undefined;
  void ddl.sequences.suspect(database, duplicateIn.schema, duplicateIn.table).then((answer) => {
    moved = answer;
    wake();
  });
  while (moved === undefined) yield;
  return moved;
}

/** Whether a statement that has failed would succeed now, as it had been given values that another node hands out. */
export function* valuesMoved(context: Context): Procedure<boolean> {
  const { valuesLost: lost } = context;
  context.valuesLost = false;
  return lost || (yield* leaveDuplicates(context));
}

export const valuesLost = (sequence: string): PgError =>
  new PgError('40001', 'could not serialize access due to concurrent use of a sequence', {
    detail: `Sequence ${sequence} has reached the values of another node, and continues with a new block.`,
    hint: 'Retry the transaction.',
  });
