import { PROXY_MARK } from '../../catalog/sql/constants.ts';
import { quote, textOf } from '../../runtime/sql-text.ts';
import { GrammarFailure } from '../../sql/grammar.ts';
import { ProcedureText, type Gating } from '../../sql/procedure-text.ts';
import { editError, errorResponse } from '../../wire/backend-messages.ts';
import { settleLocks } from './advisory-locks/taking.ts';
import { beginUnforeseen, claimUnforeseen } from './advisory-locks/unforeseen.ts';
import { answered, CANCELLED } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { Gate } from './gate.ts';
import type { Style } from '../backend/injected.ts';
import type { Mailbox } from '../../ports/schema.ts';
import { commitTransaction } from '../commit/commit.ts';
import { sendProbe } from '../commit/probe.ts';
import { rollBack, takeAbort } from '../commit/rollback.ts';
import type { CommitError } from '../commit/rollback.ts';
import { rearm } from '../query/fail.ts';
import { mayTakeHiddenLocks } from '../query/route.ts';
import { leaseFor } from './lease.ts';
import { MAYBE, type StatementKind } from '../../sql/kinds.ts';

/** All procedures that one name may mean. */
type Overloads = readonly { readonly id: string; readonly name: string; readonly text: ProcedureText }[];

/**
 * A CALL or DO that ends transactions itself, with the procedures through which it does, by their names as they are
 * written.
 */
export interface CommittingCall {
  readonly statement: ProcedureText;
  readonly procedures: ReadonlyMap<string, Overloads>;
  readonly openMailbox: () => Mailbox;
}

/** Undefined where a CALL or DO runs in one transaction, or has to: PostgreSQL refuses its COMMIT then. */
export function* examineCall(
  context: Context,
  style: Style,
  { sql, kind }: { readonly sql: Buffer; readonly kind: StatementKind },
): Procedure<CommittingCall | undefined> {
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
    if ('releases' in kind && !unlocksAtGates(context, statement, procedures)) return undefined;
    return { statement, procedures, openMailbox: () => mailbox(database) };
  } catch (error) {
    // PostgreSQL says what is wrong with the text.
    if (error instanceof GrammarFailure) return undefined;
    throw error;
  }
}

/** True if only the procedures that are copied release advisory locks, and each in a statement that has a gate. */
function unlocksAtGates(
  { classifier }: Context,
  call: ProcedureText,
  procedures: CommittingCall['procedures'],
): boolean {
  const copied = [...procedures.values()].flat();
  const isUngated = (word: string): boolean =>
    word.startsWith('pg_advisory_unlock') ||
    (classifier.releasingFunctions.has(word) && !copied.some(({ name }) => name === word));
  return ![call, ...copied.map(({ text }) => text)].some((text) => text.ungatedWords.some(isUngated));
}

function* findCalled(context: Context, style: Style, statement: ProcedureText): Procedure<Map<string, Overloads>> {
  const called = new Map<string, Overloads>();
  const names = new Set(statement.calls);
  for (const written of names) {
    const asked = context.inject(style, `SELECT * FROM multimaster.procedures_named(${textOf(written)})`);
    yield* answered(asked);
    const overloads = asked.rows.map(([id, name, source]) => ({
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
  /** The client's messages, with another text. */
  readonly messages: (sql: Buffer) => Buffer;
  /** It may lock rows or tables. */
  readonly locks: boolean;
  /** It may take advisory locks. */
  readonly takesLocks: boolean;
}

/** Runs it outside any transaction block, and tells the client all but ReadyForQuery. Answers whether it has failed. */
export function* runCall(context: Context, call: CommittingCall, options: CallOptions): Procedure<boolean> {
  const { style } = options;
  // What it has committed stays, so it is never run again.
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
  let error = yield* locally(context, style, [DROP_COPIES, ...copies, ...writes]);
  if (error === undefined) {
    yield* beginTransaction(context, options);
    context.link.add(gate, options.messages(context.encode(call.statement.gatedStatement(gating) ?? '')));
    context.call.sent(gate);
    // The server says nothing of its transactions before the statement ends.
    context.link.status = 'T';
    error = yield* attend(context, gate, options, cancelRequests);
  }
  context.call.end();
  context.client.push(...gate.answer);
  if (error !== undefined) context.client.push(withoutCopies(error));
  // Copies that this fails to drop are dropped before the next call.
  yield* locally(context, style, [DROP_COPIES]);
  while (!context.link.netArmed) yield* rearm(context);
  yield* settleLocks(context, style);
  return error !== undefined;
}

const DROP_COPIES = 'SELECT multimaster.drop_copied_procedures()';

/** A copy has the name of its original, by which its body may name its parameters, unless that is taken. */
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

/** One transaction that concerns nobody but the session. */
function* locally(context: Context, style: Style, statements: readonly string[]): Procedure<CommitError> {
  const steps = ['BEGIN READ WRITE', ...statements, 'COMMIT'].map((sql) => context.inject(style, sql));
  yield* answered(...steps);
  return steps.find(({ failed }) => failed !== undefined)?.failed;
}

function* beginTransaction(context: Context, { style, locks, takesLocks }: CallOptions): Procedure {
  context.forgetTransaction();
  yield* settleLocks(context, style);
  if (takesLocks || mayTakeHiddenLocks(context)) yield* beginUnforeseen(context);
  // A cancel request that ends the wait also ends the procedure, at its next gate.
  yield* leaseFor(context, style, { kind: MAYBE, locks });
  context.willRun(locks);
}

/** From gate to gate, until the procedure has ended. */
function* attend(context: Context, gate: Gate, options: CallOptions, cancelsSince: number): Procedure<CommitError> {
  const { style } = options;
  let error: CommitError;
  while (error === undefined) {
    while (!gate.done && !gate.isSettled) yield;
    if (gate.at === 'begins') yield* beginTransaction(context, options);
    if (gate.done) break;
    const canceled = gate.canceled ?? (context.activity.isCancelledSince(cancelsSince) ? CANCELLED : undefined);
    error = takeAbort(context) ?? (canceled && errorResponse(canceled));
    if (error !== undefined) break;
    if (gate.at === 'begins') gate.inject('COMMIT');
    else if (gate.at === 'unlocks') error = yield* claimBeforeUnlock(context, gate, style);
    else error = yield* commitTransaction(context, style, sendProbe(context, style));
  }
  if (gate.failed !== undefined) error ??= takeAbort(context) ?? gate.failed;
  yield* rollBack(context, style);
  context.phase.abortEnded();
  return error;
}

/** The cluster gets the lock back when the transaction has ended, so its next holder sees what was written. */
function* claimBeforeUnlock(context: Context, gate: Gate, style: Style): Procedure<CommitError> {
  const { advisory, classifier } = context;
  const error = advisory.isFollowed ? yield* claimUnforeseen(context, style, classifier.hidesLocksByOid) : undefined;
  if (error !== undefined) return errorResponse(error);
  if (advisory.any) advisory.endWithTransaction();
  gate.inject('COMMIT');
  return undefined;
}

/** Positions count in the text that ran in the place of the client's. */
const withoutCopies = (error: Buffer): Buffer =>
  editError(error, (code, value) => {
    if (code === 'P') return null;
    return 'MW'.includes(code) ? value.replaceAll(/\bpg_temp(?:_\d+)?\.(?:"([a-z_][a-z_\d]*)")?/g, '$1') : undefined;
  });
