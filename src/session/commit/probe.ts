import { readClaims, type SequenceClaims } from '../../catalog/sequence-message.ts';
import { PROXY_MARK } from '../../catalog/sql/constants.ts';
import { MADE_VIEW } from '../../catalog/sql/fragments.ts';
import { commitLevel, type CommitLevel } from '../../ports/commit-level.ts';
import type { HeldLock } from '../../ports/locks.ts';
import { literal } from '../../runtime/sql-text.ts';
import { Backend } from '../../wire/codes.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { statement } from '../backend/injected.ts';
import type { Style } from '../backend/injected.ts';
import { InjectedSegment } from '../backend/segments.ts';
import type { Context } from '../context.ts';
import { takeCallCheck } from '../features/advisory-locks/unchecked-calls.ts';
import { heldExpression, heldLocks } from '../features/advisory-locks/held.ts';
import { fireLockingTriggers, lastLookExpression } from '../features/last-look.ts';
import { claimExpression } from '../features/sequences.ts';
import { sessionExpression } from '../features/session-state.ts';
import { sendOnCommit } from '../features/temporary-tables.ts';
import type { Modes } from '../modes.ts';

/**
 * The statement that checks, before a commit, whether the transaction wrote. If it did, the probe leaves the gid in the
 * WAL, since a prepared transaction may otherwise decode to nothing. If not, the probe makes it read-only, since COMMIT
 * runs the query of a cursor WITH HOLD. Most transactions need only the short probe (catalog/sql/commit/probe.sql); the
 * full probe has the features' expressions as well. Only this file reads the row.
 */
export type Probe = Pick<InjectedSegment, 'done' | 'failed' | 'rows'>;

/** The transaction wrote. */
export interface Written {
  readonly type: 'written';
  readonly level: CommitLevel;
  /** True if side-effect analysis (sql/reach.ts) spared the probe its scan of the catalogs. */
  readonly isFastPath: boolean;
  readonly isSerializable: boolean;
  /** True if there are signs that PREPARE TRANSACTION would fail (catalog/sql/transactions/unprepared.sql). */
  readonly mayNotPrepare: boolean;
  /** True if it has savepoints and a cursor WITH HOLD, whose query could write at COMMIT. */
  readonly hasHoldableCursor: boolean;
  /** The backend's advisory locks, if a trigger or function may have taken some. */
  readonly advisoryLocks: readonly HeldLock[] | undefined;
}

export type ProbeResult =
  | Written
  /** The transaction wrote nothing, or only temporary tables. */
  | { readonly type: 'read-only'; readonly advisoryLocks: readonly HeldLock[] | undefined }
  /** The short probe does not suffice. */
  | { readonly type: 'inconclusive' }
  /** The sequences that the transaction used need attention before it is probed again. */
  | { readonly type: 'sequences'; readonly claims: SequenceClaims }
  /** Changes of roles or databases must be sent to the other nodes before the transaction is probed again. */
  | { readonly type: 'shared-objects' }
  | { readonly type: 'failed'; readonly error: Buffer | undefined };

/** Sends the probe that the open transaction needs. With `chain`, `readModes` can read the answer. */
export function sendProbe(context: Context, style: Style, chain = false): Probe {
  const earlyTriggers = fireLockingTriggers(context, style);
  context.transaction.willProbe({ earlyTriggers, onCommit: sendOnCommit(context, style) });
  return chain || needsFullProbe(context) ? sendFullProbe(context, style, { chain }) : sendShortProbe(context, style);
}

/** Sends it along with the client's statement, unless cursors must be attended to in between. */
export const sendProbeAhead = (context: Context, style: Style): Probe | undefined =>
  context.backend.holdsCursors === undefined ? sendProbe(context, style) : undefined;

function needsFullProbe(context: Context): boolean {
  const { transaction } = context;
  if (transaction.isMarked('savepoints') || transaction.isMarked('may skip checks')) return true;
  if (transaction.schema.sharedRows !== undefined) return true;
  const { dependsOnSession, defersTriggers } = context.classifier;
  return mayHoldHiddenLocks(context) || dependsOnSession !== undefined || defersTriggers !== false;
}

/** True if a trigger or function may have taken advisory locks. */
const mayHoldHiddenLocks = ({ advisoryIfUsed, classifier, commits, doubtsLocks, gate }: Context): boolean =>
  advisoryIfUsed?.isFollowed === true ||
  classifier.hidesAdvisoryLocks ||
  doubtsLocks ||
  // The deferred triggers of a procedure have fired before its probe.
  (gate !== undefined && classifier.defersTriggers !== false && commits.advisoryLocks !== undefined);

/** Side-effect analysis does not cover temporary tables. */
const isFastPath = ({ transaction, classifier, backend }: Context): boolean =>
  !backend.temporary.any && transaction.confinement.holds(classifier.reach);

const writer = new FrontendWriter();

/**
 * The first short probe of a backend is a statement, which also returns the function's OID. Later ones are a
 * FunctionCall, which PostgreSQL neither parses nor plans.
 */
function sendShortProbe(context: Context, style: Style): Probe {
  const { backend, link, transaction } = context;
  const gid = context.transactionName();
  const checksSequences = String(context.ddl.sequences !== undefined);
  const sequences = isFastPath(context) ? transaction.confinement.relyOn() : null;
  if (context.gate === undefined && backend.probeOid !== undefined)
    return link.add(new CallSegment(), writer.functionCall(backend.probeOid, [gid, checksSequences, sequences]).take());
  const array = sequences === null ? 'NULL' : literal(sequences);
  const call = `SELECT multimaster.probe(${literal(gid)}, ${checksSequences}, ${array})`;
  // A procedure that waits at a gate can run only statements.
  if (context.gate !== undefined) return context.inject(style, call);
  const sql = `${call}, 'multimaster.probe'::pg_catalog.regproc::pg_catalog.oid`;
  return link.add(new OidSegment(backend), statement(style, sql));
}

/** Takes the OID off the row. */
class OidSegment extends InjectedSegment {
  readonly #backend: Context['backend'];

  constructor(backend: Context['backend']) {
    super();
    this.#backend = backend;
  }

  override whole(type: number, message: Buffer): boolean {
    super.whole(type, message);
    if (type === Backend.dataRow) this.#backend.probeOid = Number(this.rows[0].pop());
    return false;
  }
}

/** The offset of the value in a FunctionCallResponse, behind its length. */
const RESULT = 9;

/** Turns the FunctionCallResponse into a row. */
class CallSegment extends InjectedSegment {
  override wants(type: number): boolean {
    return type === Backend.functionCallResponse;
  }

  override whole(_type: number, message: Buffer): boolean {
    this.rows.push([message.readInt32BE(RESULT - 4) < 0 ? null : message.toString('latin1', RESULT)]);
    return false;
  }
}

/** Values of the full probe's first column; multimaster.unseen_change() returns the first two. */
const SHARED_OBJECTS = 'shared objects';
const TEMPORARY_TABLES = 'temporary tables';
const HOLDABLE_CURSOR = 'holdable cursor';
/** A part of the second column. */
const VIEW_MARK = 'view ';
/** Another part, with the result of multimaster.pending_cursors(). */
const CURSORS = /cursors=(\S+)/;
/** The prefix of the optional last column. */
const LOCKS_MARK = 'advisory locks: ';

/** Savepoints end before the query of such a cursor runs, and restore the mode that the transaction had before. */
const HAS_HOLDABLE_CURSOR =
  'EXISTS (SELECT FROM pg_catalog.pg_cursors ' +
  'WHERE is_holdable AND creation_time >= pg_catalog.transaction_timestamp())';
const XID = 'pg_catalog.pg_current_xact_id_if_assigned()';
const SET_READ_ONLY = `CASE WHEN ${XID} IS NULL THEN pg_catalog.set_config('transaction_read_only', 'on', true) END`;

const setting = (name: string): string => `pg_catalog.current_setting('${name}')`;

/** Every name is qualified, whatever the search_path. `claimed`: an earlier probe has checked the sequences. */
export function sendFullProbe(
  context: Context,
  style: Style,
  { chain = false, claimed = false }: { readonly chain?: boolean; readonly claimed?: boolean } = {},
): Probe {
  const { sharedRows } = context.transaction.schema;
  const savepoints = context.transaction.isMarked('savepoints');
  const claims = claimed ? undefined : claimExpression(context);
  const written = [
    `multimaster.unseen_change(${sharedRows ?? 'NULL'})`,
    sessionExpression(context),
    lastLookExpression(context),
    `multimaster.emit_message('pgmm:gid', ${literal(context.transactionName())})::pg_catalog.text`,
  ].join(', ');
  const cursor = savepoints ? `WHEN ${HAS_HOLDABLE_CURSOR} THEN ${literal(HOLDABLE_CURSOR)} ` : '';
  const held = `multimaster.held_mark(${savepoints})`;
  const view = `CASE WHEN ${MADE_VIEW} THEN '${VIEW_MARK}' END`;
  const locks = [literal(LOCKS_MARK), heldExpression(), takeCallCheck(context) ?? []].flat().join(', ');
  const columns = [
    `coalesce(${claims ?? 'NULL'}, CASE ${cursor}WHEN ${XID} IS NOT NULL THEN coalesce(${written}) END)`,
    `pg_catalog.concat(${held}, ${view}, 'cursors=', cursors, ' ', ${setting('synchronous_commit')})`,
    setting('transaction_isolation'),
    ...(chain ? ['was_read_only', setting('transaction_deferrable')] : []),
    SET_READ_ONLY,
    ...(mayHoldHiddenLocks(context) ? [`pg_catalog.concat(${locks})`] : []),
  ];
  // The columns change the mode.
  const mode = chain ? `, ${setting('transaction_read_only')} AS was_read_only` : '';
  const from = ` FROM multimaster.pending_cursors() AS cursors${mode}`;
  return context.inject(style, `${PROXY_MARK}SELECT ${columns.join(', ')}${from}`);
}

const READ_ONLY: ProbeResult = { type: 'read-only', advisoryLocks: undefined };

/** Reads a probe that is done. */
export function readProbe(context: Context, probe: Probe): ProbeResult {
  const row = probe.rows.at(0);
  const { beforeProbe } = context.transaction;
  if (probe.failed !== undefined || row === undefined)
    return {
      type: 'failed',
      error: beforeProbe?.earlyTriggers?.failed ?? beforeProbe?.onCommit?.failed ?? probe.failed,
    };
  return row.length === 1 ? readShort(context, row[0]) : readFull(context, row);
}

function readShort(context: Context, commit: string | null): ProbeResult {
  if (commit === '') return READ_ONLY;
  const isProbedOnFastPath = context.transaction.confinement.isReliedOn;
  // A statement may have waited for a trigger to be created.
  if (commit === null || (isProbedOnFastPath && !isFastPath(context))) return { type: 'inconclusive' };
  return {
    type: 'written',
    level: levelOf(context, commit),
    isFastPath: isProbedOnFastPath,
    isSerializable: false,
    mayNotPrepare: isMarkedHeld(commit),
    hasHoldableCursor: false,
    advisoryLocks: undefined,
  };
}

function readFull(context: Context, row: readonly (string | null)[]): ProbeResult {
  const [finding, commit, isolation] = row;
  if (commit?.includes(VIEW_MARK) === true) context.backend.temporary.hasViews = true;
  const claims = readClaims(finding);
  if (claims !== undefined) return { type: 'sequences', claims };
  if (finding === SHARED_OBJECTS) return { type: 'shared-objects' };
  const last = row.at(-1) ?? '';
  const advisoryLocks = last.startsWith(LOCKS_MARK) ? heldLocks(last.slice(LOCKS_MARK.length)) : undefined;
  if (finding === null || finding === TEMPORARY_TABLES) return { type: 'read-only', advisoryLocks };
  return {
    type: 'written',
    level: levelOf(context, commit),
    isFastPath: false,
    isSerializable: isolation === 'serializable',
    mayNotPrepare: isMarkedHeld(commit),
    hasHoldableCursor: finding === HOLDABLE_CURSOR,
    advisoryLocks,
  };
}

/** `commit` is the result of multimaster.held_mark(), followed by synchronous_commit. */
const levelOf = ({ commits }: Context, commit: string | null): CommitLevel =>
  commitLevel(commit?.slice(commit.lastIndexOf(' ') + 1), commits.usualLevel);
const isMarkedHeld = (commit: string | null): boolean => commit?.startsWith('held ') === true;

/** The statements that have declared cursors WITH HOLD, if the probe may have made their transaction read-only. */
export function readCursors(probe: Probe): Buffer[] | undefined {
  const commit = probe.rows[0].at(1);
  const found = typeof commit === 'string' ? CURSORS.exec(commit) : null;
  return found?.[1].split(',').map((hex) => Buffer.from(hex, 'hex'));
}

/** The modes of a transaction that was probed with `chain`. */
export function readModes(probe: Probe): Modes {
  const [, , isolation, readOnly, deferrable] = probe.rows[0];
  return { isolation: isolation ?? 'READ COMMITTED', readOnly: readOnly === 'on', deferrable: deferrable === 'on' };
}
