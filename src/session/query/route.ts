import type { PgError } from '../../runtime/errors.ts';
import { LOCK_OIDS } from '../../sql/advisory-locks/advisory.ts';
import type { Statement } from '../../sql/classify.ts';
import { isSetting, locksTables, onlyReads, serializesOf, takesSnapshot } from '../../sql/kinds.ts';
import type { Forgets, StatementKind } from '../../sql/kinds.ts';
import type { Demand, Prepared } from '../backend/statements.ts';
import { beginsSerializable, refused } from '../context.ts';
import type { BaseContext, Context, ContextWith } from '../context.ts';
import { LOCK_ON_FOLLOWER, refusedDuringRecovery } from '../features/follower.ts';
import type { Classified, Plain } from './classify.ts';

/** The session state that determines how a statement is run. `Context` provides it, and this file only reads it. */
export interface RouteState {
  readonly link: Readonly<Pick<Context['link'], 'status' | 'clientReadOnly'>>;
  readonly classifier: Pick<
    Context['classifier'],
    'firesAdvisoryLocks' | 'hidesAdvisoryLocks' | 'dependsOnSession' | 'changingSince' | 'unsafeSince'
  > &
    Partial<Pick<Context['classifier'], 'followsLocks'>>;
  readonly commits: Pick<Context['commits'], 'refusal' | 'advisoryLocks' | 'isFollower'>;
  readonly database: string;
  readonly transaction: { readonly hasRun: boolean };
  readonly advisoryIfUsed: { readonly any: boolean; readonly isTracking: boolean } | undefined;
  readonly isSerializable: boolean;
  readonly readsSerializably?: boolean;
  readonly readsMayWrite?: boolean;
  readonly queriesMayLock?: boolean;
}

export type Begin = Extract<StatementKind, { type: 'begin' }>;

/** The way in which the dispatcher runs a Query. */
export type Route =
  /** Forward an autocommit read. It runs read-only, and is run again as a write if it tries to write. */
  | { readonly type: 'read' }
  /**
   * Run a statement that looks like a read, but is SERIALIZABLE or may call functions that the proxy has not analyzed.
   * It runs in a transaction block and is checked for advisory locks. It is unlikely to write, so it takes no scopes.
   */
  | { readonly type: 'doubtful read' }
  /** Forward the Query. With `control`, later messages wait for its reply, which may change the transaction status. */
  | { readonly type: 'pass'; readonly control: boolean; readonly forgets?: Forgets }
  /** Wrap the Query in a transaction block, so that its commit can be coordinated. */
  | { readonly type: 'wrap'; readonly write: Plain }
  | { readonly type: 'begin'; readonly kind: Begin; readonly needsLease: boolean }
  | { readonly type: 'savepoint'; readonly command: string }
  | { readonly type: 'commit' }
  /** Run the statements one by one. `repeat` says whether the Query may be retried after a conflict. */
  | { readonly type: 'script'; readonly statements: readonly Statement[]; readonly repeat: Repeat }
  /** Move the lease to this node for a SERIALIZABLE transaction, and then run the statements one by one. */
  | { readonly type: 'serializable'; readonly statements: readonly Statement[] }
  /** Run the write, and then check for advisory locks that its triggers have taken. */
  | { readonly type: 'locking'; readonly write: Plain }
  /** Let the server parse a text that the proxy cannot parse. If it is valid there, answer with `refusal`. */
  | { readonly type: 'check'; readonly refusal: PgError }
  | { readonly type: 'refuse'; readonly error: PgError };

type Repeat = 'never' | 'if repeatable' | 'always';

const READ: Route = { type: 'read' };
const DOUBTFUL_READ: Route = { type: 'doubtful read' };
const PASS = { type: 'pass', control: false } as const;
const PASS_CONTROL: Route = { type: 'pass', control: true };
const COMMIT: Route = { type: 'commit' };

const script = (statements: readonly Statement[], repeat: Repeat = 'never'): Route => ({
  type: 'script',
  statements,
  repeat,
});

/** Chooses how to run a Query, from its classification and the transaction status. */
export function routeQuery(state: RouteState, query: Classified): Route {
  const inBlock = state.link.status !== 'I';
  switch (query.type) {
    case 'read':
      if (inBlock) return mayLockUnseen(state) ? DOUBTFUL_READ : PASS;
      return state.readsMayWrite === true || state.readsSerializably === true ? DOUBTFUL_READ : READ;
    case 'plain':
      return inBlock ? routeWriteInBlock(state, query) : { type: 'wrap', write: query };
    case 'local':
    case 'single':
      return inBlock ? routeInBlock(state, query.statement) : routeOutsideBlock(state, query.statement);
    case 'several': {
      const { statements } = query;
      if (statements.some(makesSerializable)) return { type: 'serializable', statements };
      // Allow a retry after a conflict even if the Query has schema statements. Migration tools send several of them in
      // one Query, and two such tools may run on different nodes at once.
      const isTransaction = statements.every((one) => !one.setsReads && (one.query || one.kind.type === 'ddl'));
      return script(statements, !inBlock && isTransaction ? 'if repeatable' : 'never');
    }
    case 'syntax-error':
      return { type: 'check', refusal: query.refusal };
    case 'refused':
      return { type: 'refuse', error: query.error };
  }
}

function routeWriteInBlock({ link, commits, database, classifier }: RouteState, write: Plain): Route {
  if (link.status !== 'T') return PASS;
  const error = write.certain ? commits.refusal(database) : undefined;
  if (error !== undefined) return { type: 'refuse', error };
  return classifier.firesAdvisoryLocks ? { type: 'locking', write } : PASS;
}

function routeOutsideBlock(state: RouteState, statement: Statement): Route {
  const { kind } = statement;
  switch (kind.type) {
    case 'local':
      return kind.mayWrite ? script([statement]) : { type: 'pass', control: true, forgets: kind.forgets };
    case 'begin':
      return { type: 'begin', kind, needsLease: beginsSerializable(state, kind) };
    case 'commit':
    case 'rollback':
    case 'savepoint':
      return PASS_CONTROL;
    case 'locking':
      return script([statement], 'always');
    default:
      return script([statement]);
  }
}

function routeInBlock(state: RouteState, statement: Statement): Route {
  if (makesSerializable(statement)) return { type: 'serializable', statements: [statement] };
  const { kind } = statement;
  switch (kind.type) {
    case 'local':
      if (kind.tables !== undefined || kind.serializes === 'snapshot') return script([statement]);
      return { type: 'pass', control: false, forgets: kind.forgets };
    case 'savepoint':
      return kind;
    case 'begin':
      return PASS;
    case 'rollback':
      // If the session has advisory locks, do not just forward the ROLLBACK. `Script` releases the transaction's locks
      // in the cluster before it replies, so that they are free when the client sees the reply.
      return kind.chain || state.advisoryIfUsed?.any === true ? script([statement]) : PASS_CONTROL;
    case 'commit':
      return kind.chain ? script([statement]) : COMMIT;
    case 'prepare-transaction':
      return script([statement]);
    default:
      // In a failed transaction block, any other statement can be forwarded, because PostgreSQL will refuse it.
      return state.link.status === 'T' ? script([statement]) : PASS;
  }
}

/**
 * The part of the write lease that a statement waits for. With 'whole', the lease must first move to this node, and the
 * scopes are requested afterwards. With 'head starts', the statement takes no scopes, but head starts may have to end first.
 *
 * The lease is the second of four things that a statement may wait for, in this order:
 * - the commits that multimaster.read_level requires on this node;
 * - the lease;
 * - for a migration, the transactions that use its tables;
 * - the handover of its sequences.
 */
export type LeaseNeed = 'nothing' | 'head starts' | 'scopes' | 'whole';

/**
 * Returns what a statement needs of the write lease. `isOptimistic` is true if the session can retry the statement
 * after a conflict, so that it may run without the lease. `inBlock` is true if more statements may follow in its
 * transaction.
 */
export function routeLease(
  context: ContextWith<'isSerializable' | 'readsSerializably' | 'usesLease'>,
  demand: Demand,
  isOptimistic = false,
  inBlock = context.link.status === 'T',
): LeaseNeed {
  const { transaction, link, usesLease, isSerializable } = context;
  const { kind } = demand;
  if (link.status === 'E') return 'nothing';
  // `awaitLease` refuses this request on a follower.
  if (context.commits.isFollower)
    return takesSnapshot(kind) && awaitsSerializableSnapshot(context) ? 'whole' : 'nothing';
  const writes = mayWrite(context, demand);
  // A SERIALIZABLE transaction that has started does not request the lease again. Once the lease has moved away, the
  // transaction cannot commit a write anyway, and moving the lease back would fail other transactions too.
  const mayAsk =
    transaction.lease.ticket?.state !== 'granted' && !(transaction.lease.needsOneTerm && transaction.hasRun);
  if (mayAsk && isSerializable && !transaction.hasRun && (writes || (usesLease && locksTables(kind)))) return 'whole';
  if (takesSnapshot(kind) && awaitsSerializableSnapshot(context)) return 'whole';
  if (!usesLease) return withoutScopes(context, demand);
  if (locksTables(kind)) return 'scopes';
  // A statement may skip the lease only if the proxy can retry it. A retry is impossible once the result has overflowed
  // the reply buffer. An overflow is likely if the session has had one before, or if the statement takes locks: SELECT
  // FOR UPDATE on a queue table, for example, may return many rows.
  const mayReturnMuch = demand.locks || context.client.hasOverflowed;
  if (isOptimistic && !isSerializable && kind.tables === undefined && !mayReturnMuch)
    return withoutScopes(context, demand);
  if (writes || (inBlock && (readsBeforeMigration(context, kind) || takesDeferredLocks(context, kind))))
    return 'scopes';
  return inBlock && mayBeOutdatedRead(context, demand) ? 'scopes' : 'nothing';
}

/**
 * Whether a statement that takes no scopes may want a lock that a head start holds on this node. If there is no head
 * start yet, records the statement for those that begin later.
 */
export function mayMeetHeadStart(context: BaseContext, demand: Demand): boolean {
  if (!mayWrite(context, demand) && !locksTables(demand.kind)) return false;
  if (context.commits.lease.headStarts.edition !== 0) return true;
  context.transaction.lease.impatience.postpone(demand);
  return false;
}

const withoutScopes = (context: BaseContext, demand: Demand): LeaseNeed =>
  mayMeetHeadStart(context, demand) ? 'head starts' : 'nothing';

/**
 * Whether a SERIALIZABLE transaction has yet to take its snapshot. That needs the lease even for a reader: an open
 * writer on another node could make the snapshot inconsistent with every serial order, which only its server can see.
 */
export const awaitsSerializableSnapshot = (context: ContextWith<'readsSerializably'>): boolean =>
  !context.transaction.mayHaveSnapshot && context.readsSerializably;

/** Whether a statement was classified as a read before the proxy knew of a schema change that may make it write. */
export function mayBeOutdatedRead(context: BaseContext, { kind, edition, words }: Demand): boolean {
  if (kind.type !== 'read' || isReadOnly(context)) return false;
  const { classifier } = context;
  if (classifier.changingSince !== undefined) return true;
  return edition !== undefined && classifier.unsafeSince.affects(edition, words);
}

/** Whether the transaction is READ ONLY, by its own access mode or the session's default. */
export const isReadOnly = ({ transaction: { accessMode }, link, commits }: BaseContext): boolean =>
  accessMode === undefined || commits.isFollower ? link.clientReadOnly : accessMode === 'read only';

function mayWrite(context: BaseContext, { kind, locks }: Demand): boolean {
  if (kind.type === 'write' && kind.certain) return kind.temporary === undefined;
  if (isReadOnly(context) || onlyReads(kind)) return false;
  if (kind.type === 'write') return kind.temporary === undefined && kind.listens === undefined;
  return kind.type === 'locking' || (locks && takesSnapshot(kind) && !isSetting(kind) && kind.type !== 'lock');
}

/**
 * Whether a read in a transaction block must wait for the lease, because a migration is in progress in this database.
 * Without the wait, the transaction could read a table just before the migration locks it on another node. It would
 * then be unable to write to that table.
 */
export function readsBeforeMigration(context: BaseContext, kind: StatementKind): boolean {
  if (!context.commits.lease.migrations.databases.includes(context.database)) return false;
  return (kind.type === 'read' || onlyReads(kind)) && !isReadOnly(context);
}

/** Whether a statement, such as FETCH or SET CONSTRAINTS, may take locks that earlier statements have deferred. */
const takesDeferredLocks = ({ transaction: { lease } }: BaseContext, kind: StatementKind): boolean =>
  kind.type === 'local' && takesSnapshot(kind) && lease.claim !== undefined && lease.claim.deferred.length > 0;

/** The way in which the dispatcher runs a FunctionCall. */
export type CallRoute =
  | { readonly type: 'pass' }
  | { readonly type: 'wrap'; readonly takesLocks: boolean }
  | { readonly type: 'locking' }
  | { readonly type: 'refuse'; readonly error: PgError };

/** The built-in functions whose wrappers a FunctionCall would bypass, by their OIDs in pg_proc.dat. */
const WRAPPED: ReadonlyMap<number, string> = new Map([
  [1576, 'setval'],
  [1765, 'setval'],
  [3036, 'pg_notify'],
]);

export function routeFunctionCall({ link, commits, classifier }: RouteState, oid: number): CallRoute {
  const name = WRAPPED.get(oid);
  const isLock = commits.advisoryLocks !== undefined && LOCK_OIDS.has(oid);
  if (commits.isFollower && isLock) return { type: 'refuse', error: LOCK_ON_FOLLOWER };
  if (commits.isFollower && name !== undefined) return { type: 'refuse', error: refusedDuringRecovery(`${name}()`) };
  if (name !== undefined)
    return { type: 'refuse', error: refused(`${name}() is not supported in a FunctionCall`, 'Call it in a SELECT.') };
  const takesLocks = isLock && classifier.followsLocks !== false;
  // Even a read-only transaction needs the probe: a function can write in it, as with EXPLAIN ANALYZE CREATE TABLE AS.
  if (link.status === 'I') return { type: 'wrap', takesLocks };
  return takesLocks && link.status === 'T' ? { type: 'locking' } : PASS;
}

/**
 * Decides how to run an Execute in a transaction block: 'pass' forwards it, and 'batch' lets `Batch` handle it and all
 * further messages up to the Sync.
 */
export function routeExecute(state: RouteState, prepared: Prepared): 'pass' | 'batch' {
  if (prepared.kind.type === 'read' && mayLockUnseen(state, prepared)) return 'batch';
  return needsBatch(state, prepared.kind) || needsSettingsReport(state, prepared) ? 'batch' : 'pass';
}

function needsBatch({ classifier, commits, database }: RouteState, kind: StatementKind): boolean {
  if (serializesOf(kind) !== undefined || kind.tables !== undefined) return true;
  switch (kind.type) {
    case 'read':
    case 'savepoint':
    case 'local':
    case 'show-read-only':
      return false;
    case 'write':
      if (kind.copyIn || kind.instead !== undefined || kind.temporary !== undefined) return true;
      if (kind.asksReadOnly === true || kind.prelude !== undefined || classifier.firesAdvisoryLocks) return true;
      return kind.certain && commits.refusal(database) !== undefined;
    default:
      return true;
  }
}

/**
 * True if a prepared statement may change settings that the replay depends on, such as session_replication_role. The
 * session must then report its settings to the other nodes before the statement runs.
 */
export function needsSettingsReport({ classifier, transaction }: RouteState, { kind, checks }: Prepared): boolean {
  if (checks === 'may skip') return true;
  return (
    transaction.hasRun && (checks === 'switches' || (isSetting(kind) && classifier.dependsOnSession !== undefined))
  );
}

/** True if even a statement that does not mention advisory locks may take them, through a trigger or function. */
export const mayTakeHiddenLocks = ({ classifier, link, queriesMayLock }: RouteState): boolean =>
  (classifier.hidesAdvisoryLocks || queriesMayLock === true) && !link.clientReadOnly;

/**
 * True if a statement that is classified as a read may still take or release advisory locks. That can happen while the
 * schema is changing, or if an object that the statement uses has changed since its Parse.
 */
export function mayLockUnseen({ classifier, advisoryIfUsed, link }: RouteState, prepared?: Prepared): boolean {
  if (!classifier.hidesAdvisoryLocks || link.status === 'E') return false;
  if (advisoryIfUsed?.isTracking === true && !advisoryIfUsed.any) return false;
  if (classifier.changingSince !== undefined) return true;
  return prepared !== undefined && classifier.unsafeSince.affects(prepared.edition ?? 0, prepared.words);
}

/** True if a statement makes the open transaction SERIALIZABLE. */
export const makesSerializable = ({ kind }: { readonly kind: StatementKind }): boolean =>
  serializesOf(kind) === 'transaction';

/** True if a statement creates a temporary table. */
export const isTemporary = (kind: StatementKind): boolean => kind.type === 'write' && kind.temporary !== undefined;

/** True if a statement creates a temporary object, or is LISTEN or UNLISTEN. */
export const concernsSession = (kind: StatementKind): boolean =>
  isTemporary(kind) || (kind.type === 'write' && kind.listens === true);
