import { readAllocations, type SequenceAllocations } from '../../catalog/sequence-message.ts';
import { readSequenceUses } from '../../catalog/sequence-uses.ts';
import type { SequenceUse } from '../../ports/schema.ts';
import { PROXY_MARK } from '../../catalog/sql/constants.ts';
import { CREATED_CALLING_OBJECT, END_AS_READ } from '../../catalog/sql/fragments.ts';
import { commitLevel, type CommitLevel } from '../../ports/commit-level.ts';
import type { HeldLock } from '../../ports/locks.ts';
import { literal } from '../../runtime/sql-text.ts';
import { Backend } from '../../wire/codes.ts';
import { FrontendWriter } from '../../wire/frontend.ts';
import { statement } from '../backend/injected.ts';
import type { Style } from '../backend/injected.ts';
import { InjectedSegment } from '../backend/segments.ts';
import { SelectList, type NamedRow } from '../backend/select-list.ts';
import type { Context } from '../context.ts';
import { heldExpression, heldLocks } from '../features/advisory-locks/held.ts';
import { fireLockingTriggers, finalCheckExpression } from '../features/transactions/final-check.ts';
import { allocationExpression } from '../features/sequences/sequences.ts';
import { sessionExpression } from '../features/session-state.ts';
import { sendOnCommit } from '../features/temporary/temporary-tables.ts';
import type { Modes } from '../modes.ts';

/**
 * The statement that checks, before a commit, whether the transaction wrote.
 *
 * If it wrote, the probe writes the gid to the WAL, because logical decoding might otherwise produce nothing for the
 * prepared transaction. If it did not, the probe makes it read-only, because COMMIT runs the queries of cursors WITH
 * HOLD, which could still write.
 *
 * Most transactions need only the short probe (catalog/sql/commit/probe.sql). The full probe adds the checks of
 * optional features. Only this file knows the format of the result row.
 */
export interface Probe extends Pick<InjectedSegment, 'done' | 'failed' | 'rows'> {
  /** The columns of the full probe. The short probe returns a single value. */
  readonly columns?: SelectList<Column>;
}

type Column =
  /** Null if nothing was written. Otherwise the work that must precede the commit, or the LSN of the gid's message. */
  | 'finding'
  | 'synchronousCommit'
  | 'mayNotPrepare'
  | 'createdCallingObject'
  /** The result of multimaster.pending_cursors(). */
  | 'cursors'
  | 'isolation'
  | 'wasReadOnly'
  | 'deferrable'
  /** The result of multimaster.used_positions(). */
  | 'positions'
  | 'setReadOnly'
  | 'advisoryLocks';

/** The probe's result for a transaction that wrote. */
export interface Written {
  readonly type: 'written';
  readonly level: CommitLevel;
  /** True if the probe took the fast path, and so skipped its check for catalog writes. */
  readonly isFastPath: boolean;
  readonly isSerializable: boolean;
  /** True if there are signs that PREPARE TRANSACTION would fail (catalog/sql/transactions/unprepared.sql). */
  readonly mayNotPrepare: boolean;
  /** True if the transaction has savepoints and a cursor WITH HOLD, whose query could write at COMMIT. */
  readonly hasHoldableCursor: boolean;
  /** The backend's advisory locks, if a trigger or function may have taken some. */
  readonly advisoryLocks: readonly HeldLock[] | undefined;
  readonly sequences: readonly SequenceUse[];
}

export type ProbeResult =
  | Written
  /** The transaction wrote nothing, or only temporary tables. */
  | ({ readonly type: 'read-only' } & Pick<Written, 'advisoryLocks' | 'sequences'>)
  /** The cheap form of the probe was not enough for this transaction, so `sendFullProbe` must follow. */
  | { readonly type: 'inconclusive' }
  /** The keys or blocks of sequences must be sent to the other nodes before the transaction is probed again. */
  | { readonly type: 'sequences'; readonly allocations: SequenceAllocations }
  /** Changes of roles or databases must be sent to the other nodes before the transaction is probed again. */
  | { readonly type: 'shared-objects' }
  | { readonly type: 'failed'; readonly error: Buffer | undefined };

/**
 * Sends the probe: the cheap, short form if possible, and otherwise the full form with the checks of optional features.
 * With `chain` (AND CHAIN), the probe also fetches the transaction's modes for `readModes`.
 */
export function sendProbe(context: Context, style: Style, chain = false): Probe {
  if (context.commits.isFollower) return sendFollowerProbe(context, style);
  const earlyTriggers = fireLockingTriggers(context, style);
  context.transaction.willProbe({ earlyTriggers, onCommit: sendOnCommit(context, style) });
  return chain || needsFullProbe(context) ? sendFullProbe(context, style, { chain }) : sendShortProbe(context, style);
}

/**
 * Sends the probe right after the client's statement, which saves a round trip. Sends nothing if the backend may have
 * cursors WITH HOLD, because those must be handled before the probe.
 */
export const sendProbeAhead = (context: Context, style: Style): Probe | undefined =>
  context.backend.holdsCursors === undefined ? sendProbe(context, style) : undefined;

function needsFullProbe(context: Context): boolean {
  const { transaction } = context;
  if (transaction.isMarked('savepoints') && context.backend.temporary.any) return true;
  if (transaction.isMarked('may skip checks')) return true;
  if (transaction.schema.sharedRows !== undefined) return true;
  const { dependsOnSession, defersTriggers } = context.classifier;
  return mayHoldHiddenLocks(context) || dependsOnSession !== undefined || defersTriggers !== false;
}

/** True if a trigger or function may have taken advisory locks. */
const mayHoldHiddenLocks = ({ advisoryIfUsed, classifier, queriesMayLock, gate }: Context): boolean =>
  advisoryIfUsed?.isTracking === true ||
  classifier.hidesAdvisoryLocks ||
  queriesMayLock ||
  // At a COMMIT inside a stored procedure, deferred triggers fire before the probe and may have taken locks.
  (gate !== undefined && classifier.defersTriggers !== false && classifier.followsLocks);

/** Whether the commit may take the fast path. Temporary tables rule it out, because side-effect analysis omits them. */
const isFastPath = ({ transaction, classifier, backend }: Context): boolean =>
  !backend.temporary.any && transaction.fastPath.qualifies(classifier.sideEffects);

const writer = new FrontendWriter();

/**
 * Sends the probe as one call of multimaster.probe(). A backend's first call is a SELECT, which also fetches the
 * function's OID. Later calls use that OID in a FunctionCall message, which PostgreSQL neither parses nor plans. A
 * transaction with savepoints calls a wrapper of the function, always in a SELECT.
 */
function sendShortProbe(context: Context, style: Style): Probe {
  const { backend, link, transaction } = context;
  const gid = context.ensureGid();
  const checksSequences = String(context.ddl.sequences !== undefined);
  const sequences = isFastPath(context) ? transaction.fastPath.relyOn() : null;
  const hasSavepoints = transaction.isMarked('savepoints');
  if (context.gate === undefined && !hasSavepoints && backend.probeOid !== undefined)
    return link.add(new CallSegment(), writer.functionCall(backend.probeOid, [gid, checksSequences, sequences]).take());
  const array = sequences === null ? 'NULL' : literal(sequences);
  const name = hasSavepoints ? 'probe_with_savepoints' : 'probe';
  const call = `SELECT multimaster.${name}(${literal(gid)}, ${checksSequences}, ${array})`;
  // A stored procedure that waits at a gate can run SQL statements, but not a FunctionCall.
  if (context.gate !== undefined || hasSavepoints) return context.inject(style, call);
  const sql = `${call}, 'multimaster.probe'::pg_catalog.regproc::pg_catalog.oid`;
  return link.add(new OidSegment(backend), statement(style, sql));
}

/**
 * Receives the reply to a backend's first call of multimaster.probe(). Removes the function's OID from the result row,
 * and saves it in `probeOid`.
 */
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

/** The offset of the result in a FunctionCallResponse. The four bytes before it are the result's length. */
const RESULT_OFFSET = 9;

/** A probe sent as a FunctionCall message. Stores the result as a row, as if a SELECT had returned it. */
class CallSegment extends InjectedSegment {
  override wants(type: number): boolean {
    return type === Backend.functionCallResponse;
  }

  override whole(_type: number, message: Buffer): boolean {
    this.rows.push([message.readInt32BE(RESULT_OFFSET - 4) < 0 ? null : message.toString('latin1', RESULT_OFFSET)]);
    return false;
  }
}

/** Values of the full probe's column `finding`; multimaster.unseen_change() returns the first two. */
const SHARED_OBJECTS = 'shared objects';
const TEMPORARY_TABLES = 'temporary tables';
const HOLDABLE_CURSOR = 'holdable cursor';

/**
 * Tests whether the transaction has declared a cursor WITH HOLD. With savepoints, the probe cannot keep the cursor's
 * query from writing: COMMIT first ends the savepoints, which undoes the read-only mode that the probe has set.
 */
const HAS_HOLDABLE_CURSOR =
  'EXISTS (SELECT FROM pg_catalog.pg_cursors ' +
  'WHERE is_holdable AND creation_time >= pg_catalog.transaction_timestamp())';
const XID = 'pg_catalog.pg_current_xact_id_if_assigned_here()';
const SET_READ_ONLY = `CASE WHEN ${XID} IS NULL THEN ${END_AS_READ} END`;

const setting = (name: string): string => `pg_catalog.current_setting('${name}')`;

/**
 * Sends the full probe. All names in it are schema-qualified, because the client controls search_path.
 * `sequencesChecked` is true if an earlier probe of this transaction has already checked the sequences.
 */
export function sendFullProbe(
  context: Context,
  style: Style,
  { chain = false, sequencesChecked = false }: { readonly chain?: boolean; readonly sequencesChecked?: boolean } = {},
): Probe {
  const { sharedRows } = context.transaction.schema;
  const savepoints = context.transaction.isMarked('savepoints');
  const allocations = sequencesChecked ? undefined : allocationExpression(context);
  const written = [
    `multimaster.unseen_change(${sharedRows ?? 'NULL'})`,
    sessionExpression(context),
    finalCheckExpression(context),
    `multimaster.emit_message('pgmm:gid', ${literal(context.ensureGid())})::pg_catalog.text`,
  ].join(', ');
  const cursor = savepoints ? `WHEN ${HAS_HOLDABLE_CURSOR} THEN ${literal(HOLDABLE_CURSOR)} ` : '';
  const listsLocks = mayHoldHiddenLocks(context);
  const columns = new SelectList<Column>({
    finding: `coalesce(${allocations ?? 'NULL'}, CASE ${cursor}WHEN ${XID} IS NOT NULL THEN coalesce(${written}) END)`,
    synchronousCommit: setting('synchronous_commit'),
    mayNotPrepare: `multimaster.held_mark(${savepoints}) OPERATOR(pg_catalog.<>) ''`,
    createdCallingObject: CREATED_CALLING_OBJECT,
    cursors: 'cursors',
    isolation: setting('transaction_isolation'),
    wasReadOnly: 'was_read_only',
    deferrable: chain ? setting('transaction_deferrable') : undefined,
    positions: context.ddl.sequences === undefined ? undefined : 'multimaster.used_positions(NULL)',
    setReadOnly: SET_READ_ONLY,
    advisoryLocks: listsLocks ? `coalesce(${heldExpression()}, '')` : undefined,
  });
  // Read transaction_read_only in the FROM clause, before SET_READ_ONLY in the select list changes it.
  const from = ` FROM multimaster.pending_cursors() AS cursors, ${setting('transaction_read_only')} AS was_read_only`;
  return Object.assign(context.inject(style, `${PROXY_MARK}SELECT ${columns.sql}${from}`), { columns });
}

const FOLLOWER_COLUMNS = new SelectList<Column>({
  finding: 'CASE WHEN has_written THEN true END',
  synchronousCommit: undefined,
  mayNotPrepare: undefined,
  createdCallingObject: undefined,
  cursors: 'cursors',
  isolation: setting('transaction_isolation'),
  wasReadOnly: setting('transaction_read_only'),
  deferrable: setting('transaction_deferrable'),
  positions: undefined,
  setReadOnly: undefined,
  advisoryLocks: undefined,
});

const FOLLOWER_PROBE = `SELECT ${FOLLOWER_COLUMNS.sql} FROM multimaster.probe_follower()`;

/** A follower refuses every transaction that wrote, and so needs none of the checks that prepare its replication. */
const sendFollowerProbe = (context: Context, style: Style): Probe =>
  Object.assign(context.injectFixed(style, FOLLOWER_PROBE), { columns: FOLLOWER_COLUMNS });

/** Parses the result of a probe that the server has answered. */
export function readProbe(context: Context, probe: Probe): ProbeResult {
  const row = probe.rows.at(0);
  const { beforeProbe } = context.transaction;
  if (probe.failed !== undefined || row === undefined)
    return {
      type: 'failed',
      error: beforeProbe?.earlyTriggers?.failed ?? beforeProbe?.onCommit?.failed ?? probe.failed,
    };
  return probe.columns === undefined ? readShort(context, row[0]) : readFull(context, probe.columns.read(row));
}

/** What multimaster.held_mark() puts before the value of synchronous_commit in the short probe's result. */
const MAY_NOT_PREPARE = 'held ';

function readShort(context: Context, answer: string | null): ProbeResult {
  const hasUses = answer?.includes(',') === true;
  const commit = hasUses ? answer.slice(0, answer.indexOf(',')) : answer;
  const sequences = hasUses ? readSequenceUses(answer) : [];
  if (commit === '') return { type: 'read-only', advisoryLocks: undefined, sequences };
  const isProbedOnFastPath = context.transaction.fastPath.isReliedOn;
  // Check again that the fast path applies. A statement may have been blocked by a concurrent CREATE TRIGGER, and then
  // fired the new trigger.
  if (commit === null || (isProbedOnFastPath && !isFastPath(context))) return { type: 'inconclusive' };
  const mayNotPrepare = commit.startsWith(MAY_NOT_PREPARE);
  return {
    type: 'written',
    level: commitLevel(mayNotPrepare ? commit.slice(MAY_NOT_PREPARE.length) : commit, context.commits.defaultLevel),
    isFastPath: isProbedOnFastPath,
    isSerializable: false,
    mayNotPrepare,
    hasHoldableCursor: false,
    advisoryLocks: undefined,
    sequences,
  };
}

function readFull(context: Context, row: NamedRow<Column>): ProbeResult {
  const { finding } = row;
  if (row.createdCallingObject === 't') context.backend.temporary.createdCallingObject();
  const allocations = readAllocations(finding);
  if (allocations !== undefined) return { type: 'sequences', allocations };
  if (finding === SHARED_OBJECTS) return { type: 'shared-objects' };
  const advisoryLocks = row.advisoryLocks === null ? undefined : heldLocks(row.advisoryLocks);
  const defined = new Set(context.transaction.sequenceTurn.defined?.oids);
  const sequences = readSequenceUses(row.positions ?? '').filter(({ oid }) => !defined.has(oid));
  if (finding === null || finding === TEMPORARY_TABLES) return { type: 'read-only', advisoryLocks, sequences };
  return {
    type: 'written',
    level: commitLevel(row.synchronousCommit ?? undefined, context.commits.defaultLevel),
    isFastPath: false,
    isSerializable: row.isolation === 'serializable',
    mayNotPrepare: row.mayNotPrepare === 't',
    hasHoldableCursor: finding === HOLDABLE_CURSOR,
    advisoryLocks,
    sequences,
  };
}

/**
 * Returns the statements that declared the transaction's cursors WITH HOLD, whose queries COMMIT runs. The probe lists
 * them only if the transaction may commit on this node alone.
 */
export function readCursors(probe: Probe): Buffer[] | undefined {
  const row = probe.columns?.read(probe.rows[0]);
  return row?.cursors?.split(',').map((hex) => Buffer.from(hex, 'hex'));
}

/** Returns the transaction's modes from a full probe. `deferrable` is known only for COMMIT AND CHAIN. */
export function readModes(probe: Probe): Modes {
  const row = probe.columns?.read(probe.rows[0]);
  return {
    isolation: row?.isolation ?? 'READ COMMITTED',
    readOnly: row?.wasReadOnly === 'on',
    deferrable: row?.deferrable === 'on',
  };
}
