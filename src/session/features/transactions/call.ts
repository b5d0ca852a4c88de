import { PROXY_MARK } from '../../../catalog/sql/constants.ts';
import { quote, textOf } from '../../../runtime/sql-text.ts';
import { GrammarFailure } from '../../../sql/text/grammar.ts';
import { ProcedureText, type Gating } from '../../../sql/text/procedure-text.ts';
import { editError, errorResponse } from '../../../wire/backend-messages.ts';
import { reconcileLocks } from '../advisory-locks/taking.ts';
import { beginUnforeseen, confirmUnforeseen } from '../advisory-locks/unforeseen.ts';
import { answered, CANCELLED } from '../../context.ts';
import type { Context, Coroutine } from '../../context.ts';
import { Gate } from './gate.ts';
import type { Style } from '../../backend/injected.ts';
import type { Mailbox } from '../../../ports/schema.ts';
import { commitTransaction } from '../../commit/commit.ts';
import { sendProbe } from '../../commit/probe.ts';
import { rollBack, takeAbort } from '../../commit/rollback.ts';
import type { CommitError } from '../../commit/rollback.ts';
import { restoreReadOnlyDefault } from '../../query/fail.ts';
import { mayTakeHiddenLocks } from '../../query/route.ts';
import { sequencesFor } from '../sequences/turns.ts';
import { leaseFor } from '../lease/lease.ts';
import { POSSIBLE_WRITE } from '../../../sql/kinds.ts';

/** All procedures to which one name may refer. */
type Overloads = readonly { readonly id: string; readonly name: string; readonly text: ProcedureText }[];

/**
 * A CALL or DO that runs COMMIT or ROLLBACK. `procedures` lists the called procedures that end transactions, directly
 * or through further calls. Its keys are their names as written in the calls.
 */
export interface CommittingCall {
  readonly statement: ProcedureText;
  readonly procedures: ReadonlyMap<string, Overloads>;
  readonly openMailbox: () => Mailbox;
}

/**
 * Determines whether a CALL or DO ends transactions. Returns undefined if it does not, or if gates cannot be added to
 * it. The statement then runs in one transaction block, where PostgreSQL refuses a procedure's COMMIT.
 */
export function* examineCall(context: Context, style: Style, sql: Buffer): Coroutine<CommittingCall | undefined> {
  const { ddl, link, database } = context;
  const { mailbox } = ddl;
  if (mailbox === undefined || !link.standardStrings) return undefined;
  try {
    const statement = new ProcedureText(context.decode(sql, 0, sql.length));
    const called = yield* findCalled(context, style, statement);
    const procedures = new Map<string, Overloads>();
    const ends = (text: ProcedureText): boolean =>
      text.endsTransactions || text.calls.some((name) => procedures.has(name));
    for (let before = -1; procedures.size > before;) {
      before = procedures.size;
      for (const [name, overloads] of called)
        if (overloads.some(({ text }) => ends(text))) procedures.set(name, overloads);
    }
    const texts = [statement, ...[...called.values()].flat().map(({ text }) => text)];
    if (!ends(statement) || !texts.every((text) => text.canBeGated)) return undefined;
    return { statement, procedures, openMailbox: () => mailbox(database) };
  } catch (error) {
    // Leave a text that cannot be parsed to PostgreSQL, which reports the error.
    if (error instanceof GrammarFailure) return undefined;
    throw error;
  }
}

function* findCalled(context: Context, style: Style, statement: ProcedureText): Coroutine<Map<string, Overloads>> {
  const called = new Map<string, Overloads>();
  const names = new Set(statement.calls);
  for (const written of names) {
    const query = context.inject(style, `SELECT * FROM multimaster.procedures_named(${textOf(written)})`);
    yield* answered(query);
    const overloads = query.rows.map(([id, name, source]) => ({
      id: id ?? '',
      name: Buffer.from(name ?? '', 'hex').toString(),
      text: new ProcedureText(Buffer.from(source ?? '', 'hex').toString()),
    }));
    called.set(written, overloads);
    for (const name of overloads.flatMap(({ text }) => text.calls)) names.add(name);
  }
  return called;
}

export interface CallOptions {
  readonly style: Style;
  readonly text: Buffer;
  /** Rebuilds the client's messages with `sql` in place of the original text. */
  readonly messages: (sql: Buffer) => Buffer;
  /** Whether the statement may lock rows or tables. */
  readonly locks: boolean;
  /** Whether the statement may take advisory locks. */
  readonly takesLocks: boolean;
}

/**
 * Runs a CALL or DO that ends transactions itself. Its procedures are replaced by temporary copies, to which gates are
 * added. Sends the whole reply except ReadyForQuery, and returns true if the statement has failed.
 */
export function* runCall(context: Context, call: CommittingCall, options: CallOptions): Coroutine<boolean> {
  const { style } = options;
  // The procedure's commits cannot be undone, so it is never retried and its reply need not be buffered.
  context.client.release();
  const { cancelRequests } = context.activity;
  const mailbox = call.openMailbox();
  context.call.begin(mailbox);
  const { gating, copies } = nameCopies(call, mailbox.number);
  const gate = new Gate(mailbox, (error) => {
    context.hooks.log.error(
      { err: error },
      'terminating a session: could not send a command to its committing procedure',
    );
    context.backend.socket.destroy();
  });
  const writes = context.link.clientReadOnly ? [] : ['SET default_transaction_read_only = off'];
  let error = yield* runLocally(context, style, [DROP_COPIES, ...copies, ...writes]);
  if (error === undefined) {
    yield* beginTransaction(context, options);
    context.link.add(gate, options.messages(context.encode(call.statement.gatedStatement(gating) ?? '')));
    context.call.sent(gate);
    // The server reports no transaction status until the statement ends, so set the status here.
    context.link.status = 'T';
    error = yield* serveGates(context, gate, options, cancelRequests);
  }
  context.call.end();
  context.client.push(...gate.answer);
  if (error !== undefined) context.client.push(withoutCopies(error));
  // If this cleanup fails, the next `runCall` drops the temporary procedures.
  yield* runLocally(context, style, [DROP_COPIES]);
  while (!context.link.serverReadOnly) yield* restoreReadOnlyDefault(context);
  yield* reconcileLocks(context, style);
  return error !== undefined;
}

const DROP_COPIES = 'SELECT multimaster.drop_copied_procedures()';

/**
 * Names the temporary copies of the procedures, and returns the statements that create them. A copy keeps the
 * original's name unless that is taken, because the body may qualify its parameters with that name.
 */
function nameCopies({ procedures }: CommittingCall, mailbox: number): { gating: Gating; copies: string[] } {
  const named = new Map<string, Overloads>();
  const copyNames = new Map<string, string>();
  const ids = (overloads: Overloads): string => overloads.map(({ id }) => id).join();
  for (const [written, overloads] of procedures) {
    const own = overloads[0].name;
    const isFree = !/^"?pg_temp/i.test(written) && ids(named.get(own) ?? overloads) === ids(overloads);
    const name = isFree ? own : `${named.size} ${own}`;
    named.set(name, overloads);
    copyNames.set(written, `pg_temp.${quote(name)}`);
  }
  const gating: Gating = { mailbox, copyOf: (written) => copyNames.get(written) };
  const copies = [...named].flatMap(([name, overloads]) =>
    overloads.map(
      ({ id, text }) =>
        `${PROXY_MARK}SELECT multimaster.copy_procedure(${id}, ${textOf(name)}, ${textOf(text.gatedBody(gating))})`,
    ),
  );
  return { gating, copies };
}

/** Runs statements that affect only this session, in a transaction that is not replicated. */
function* runLocally(context: Context, style: Style, statements: readonly string[]): Coroutine<CommitError> {
  const steps = ['BEGIN READ WRITE', ...statements, 'COMMIT'].map((sql) => context.inject(style, sql));
  yield* answered(...steps);
  return steps.find(({ failed }) => failed !== undefined)?.failed;
}

function* beginTransaction(context: Context, { style, locks, takesLocks, text }: CallOptions): Coroutine {
  context.resetTransaction();
  yield* reconcileLocks(context, style);
  if (takesLocks || mayTakeHiddenLocks(context)) yield* beginUnforeseen(context);
  // The results can be ignored: if a cancel request ends one of these waits, `serveGates` ends the procedure.
  yield* leaseFor(context, style, { kind: POSSIBLE_WRITE, locks });
  yield* sequencesFor(context, style, { kind: POSSIBLE_WRITE, locks, source: { text } });
  context.willRun(locks);
}

/** Reverts a procedure's SET TRANSACTION READ WRITE, or its change of the default. */
const STAY_READ_ONLY = `SELECT pg_catalog.set_config('transaction_read_only', 'on', true)`;

/** Handles each gate at which the procedure stops, until the procedure ends. Returns its error, if any. */
function* serveGates(context: Context, gate: Gate, options: CallOptions, cancelsSince: number): Coroutine<CommitError> {
  const { style } = options;
  let error: CommitError;
  while (error === undefined) {
    while (!gate.done && !gate.isSettled) yield;
    if (gate.at === 'begins') yield* beginTransaction(context, options);
    if (gate.done) break;
    const canceled = gate.canceled ?? (context.activity.isCancelledSince(cancelsSince) ? CANCELLED : undefined);
    error = takeAbort(context) ?? (canceled && errorResponse(canceled));
    if (error !== undefined) break;
    if (gate.at === 'begins' && context.commits.isFollower) gate.inject(STAY_READ_ONLY);
    if (gate.at === 'begins') gate.inject('COMMIT');
    else if (gate.at === 'unlocks') error = yield* confirmBeforeUnlock(context, gate, style);
    else error = yield* commitTransaction(context, style, sendProbe(context, style));
  }
  if (gate.failed !== undefined) error ??= takeAbort(context) ?? gate.failed;
  yield* rollBack(context, style);
  context.phase.abortEnded();
  return error;
}

/**
 * Runs just before a procedure releases an advisory lock, and acquires cluster-wide the locks that it has taken
 * locally. The cluster-wide lock is kept until the transaction ends, so that the next session to take it sees the
 * transaction's writes.
 */
function* confirmBeforeUnlock(context: Context, gate: Gate, style: Style): Coroutine<CommitError> {
  const { advisory } = context;
  const error = advisory.isTracking ? yield* confirmUnforeseen(context, style) : undefined;
  if (error !== undefined) return errorResponse(error);
  if (advisory.any) advisory.endWithTransaction();
  gate.inject('COMMIT');
  return undefined;
}

/**
 * Edits an ErrorResponse to hide that temporary copies of the procedures have run. Removes `pg_temp.` from their names,
 * and drops the error position, which refers to the rewritten statement.
 */
const withoutCopies = (error: Buffer): Buffer =>
  editError(error, (code, value) => {
    if (code === 'P') return null;
    return 'MW'.includes(code) ? value.replaceAll(/\bpg_temp(?:_\d+)?\.(?:"([a-z_][a-z_\d]*)")?/g, '$1') : undefined;
  });
