import type { PgError } from '../../runtime/errors.ts';
import { LOCK_OIDS } from '../../sql/advisory.ts';
import type { Statement } from '../../sql/classify.ts';
import { isSetting, locksTables, serializesOf, takesSnapshot } from '../../sql/kinds.ts';
import type { Forgets, StatementKind } from '../../sql/kinds.ts';
import { LARGE_OBJECT_OIDS } from '../../sql/names.ts';
import type { Demand, Prepared } from '../backend/statements.ts';
import { needsHome, refused } from '../context.ts';
import type { Context } from '../context.ts';
import type { Classified, Plain } from './classify.ts';

/** The state on which a route depends. `Context` provides it; no function in this file changes it. */
export interface RouteState {
  readonly link: Readonly<Pick<Context['link'], 'status' | 'clientReadOnly'>>;
  readonly classifier: Pick<
    Context['classifier'],
    'firesAdvisoryLocks' | 'hidesAdvisoryLocks' | 'dependsOnSession' | 'changingSince' | 'unsafeSince'
  >;
  readonly commits: Pick<Context['commits'], 'refusal' | 'advisoryLocks'>;
  readonly transaction: { readonly hasRun: boolean };
  readonly advisoryIfUsed: { readonly any: boolean; readonly isFollowed: boolean } | undefined;
  readonly isSerializable: boolean;
  readonly doubtsReads?: boolean;
  readonly doubtsLocks?: boolean;
}

export type Begin = Extract<StatementKind, { type: 'begin' }>;

/** What a Query needs before it runs. */
export type Route =
  /** Nothing: outside a block it runs read-only, and is repeated as a write if it turns out to be one. */
  | { readonly type: 'read' }
  /** A transaction block and a check for advisory locks at its end, but not the write lease: it will hardly write. */
  | { readonly type: 'doubtful read' }
  /** Nothing. With `control`, later messages wait for its answer, which may change the transaction status. */
  | { readonly type: 'pass'; readonly control: boolean; readonly forgets?: Forgets }
  /** A transaction block of the session's own, so that the commit can be coordinated. */
  | { readonly type: 'wrap'; readonly write: Plain }
  | { readonly type: 'begin'; readonly kind: Begin; readonly needsLease: boolean }
  | { readonly type: 'savepoint' }
  | { readonly type: 'commit' }
  /** Its statements are run one by one. `repeat`: whether it may be run again after a conflict. */
  | { readonly type: 'script'; readonly statements: readonly Statement[]; readonly repeat: Repeat }
  /** The same, once this node has the lease for SERIALIZABLE transactions. */
  | { readonly type: 'serializable'; readonly statements: readonly Statement[] }
  /** A check for advisory locks that triggers take. */
  | { readonly type: 'locking'; readonly write: Plain }
  /** The server only parses it, because it may contain transaction control that the proxy does not understand. */
  | { readonly type: 'check' }
  | { readonly type: 'refuse'; readonly error: PgError };

type Repeat = 'never' | 'if repeatable' | 'always';

const READ: Route = { type: 'read' };
const DOUBTFUL_READ: Route = { type: 'doubtful read' };
const PASS = { type: 'pass', control: false } as const;
const PASS_CONTROL: Route = { type: 'pass', control: true };
const SAVEPOINT: Route = { type: 'savepoint' };
const COMMIT: Route = { type: 'commit' };
const CHECK: Route = { type: 'check' };
/** A text that the proxy cannot parse may do anything. */
const UNKNOWN_WRITE: Plain = { type: 'plain', certain: false, copyIn: false, locks: true, query: false };

const script = (statements: readonly Statement[], repeat: Repeat = 'never'): Route => ({
  type: 'script',
  statements,
  repeat,
});

export function routeQuery(state: RouteState, query: Classified): Route {
  const inBlock = state.link.status !== 'I';
  switch (query.type) {
    case 'read':
      if (inBlock) return mayLockUnseen(state) ? DOUBTFUL_READ : PASS;
      return state.doubtsReads === true ? DOUBTFUL_READ : READ;
    case 'plain':
      return inBlock ? routeWriteInBlock(state, query) : { type: 'wrap', write: query };
    case 'local':
    case 'single':
      return inBlock ? routeInBlock(state, query.statement) : routeOutsideBlock(state, query.statement);
    case 'several': {
      const { statements } = query;
      if (statements.some(makesSerializable)) return { type: 'serializable', statements };
      // Migrations that run on two nodes at once send their schema statements like this.
      const isTransaction = statements.every((one) => !one.setsReads && (one.query || one.kind.type === 'ddl'));
      return script(statements, !inBlock && isTransaction ? 'if repeatable' : 'never');
    }
    case 'syntax-error':
      if (query.mayControl) return CHECK;
      return inBlock ? PASS_CONTROL : { type: 'wrap', write: UNKNOWN_WRITE };
    case 'refused':
      return { type: 'refuse', error: query.error };
  }
}

function routeWriteInBlock({ link, commits, classifier }: RouteState, write: Plain): Route {
  if (link.status !== 'T') return PASS;
  const error = write.certain ? commits.refusal() : undefined;
  if (error !== undefined) return { type: 'refuse', error };
  return classifier.firesAdvisoryLocks ? { type: 'locking', write } : PASS;
}

function routeOutsideBlock(state: RouteState, statement: Statement): Route {
  const { kind } = statement;
  switch (kind.type) {
    case 'local':
      return { type: 'pass', control: true, forgets: kind.forgets };
    case 'begin':
      return { type: 'begin', kind, needsLease: needsHome(state, kind) };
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
      if (kind.tables !== undefined) return script([statement]);
      return { type: 'pass', control: false, forgets: kind.forgets };
    case 'savepoint':
      return SAVEPOINT;
    case 'begin':
      return PASS;
    case 'rollback':
      // Other sessions must be able to take its advisory locks by the time the client is answered.
      return kind.chain || state.advisoryIfUsed?.any === true ? script([statement]) : PASS_CONTROL;
    case 'commit':
      return kind.chain ? script([statement]) : COMMIT;
    case 'prepare-transaction':
      return script([statement]);
    default:
      // In a failed block PostgreSQL refuses everything else itself.
      return state.link.status === 'T' ? script([statement]) : PASS;
  }
}

/**
 * What of the write lease a statement waits for. `whole`: the lease must be on this node; the scopes follow. Then it
 * waits for the users of `kind.tables`, and for the sequences that it names. Its read level comes before all of these.
 */
export type LeaseNeed = 'nothing' | 'scopes' | 'whole';

/**
 * `runsAhead`: the session can run the statement again if it loses a conflict. `inBlock`: further statements may follow
 * in its transaction.
 */
export function routeLease(
  context: Context,
  demand: Demand,
  runsAhead = false,
  inBlock = context.link.status === 'T',
): LeaseNeed {
  const { transaction, link, commits, usesLease, isSerializable } = context;
  const { kind } = demand;
  if (link.status === 'E') return 'nothing';
  const writes = mayWrite(context, demand);
  // Once the lease has moved, a SERIALIZABLE transaction cannot commit a write. Taking it back would fail others too.
  const mayAsk =
    transaction.lease.ticket?.state !== 'granted' && !(transaction.lease.needsOneTerm && transaction.hasRun);
  if (mayAsk && isSerializable && !transaction.hasRun && (writes || (usesLease && locksTables(kind)))) return 'whole';
  if (!usesLease) return 'nothing';
  const need = commits.lease.claims !== undefined ? 'scopes' : mayAsk ? 'whole' : 'nothing';
  if (locksTables(kind)) return need;
  // A statement cannot be run again once a part of its result has been sent. One that takes jobs may return much.
  const mayReturnMuch = need === 'scopes' && (demand.locks || context.client.hasOverflowed);
  if (runsAhead && !isSerializable && kind.tables === undefined && !mayReturnMuch) return 'nothing';
  return writes || (inBlock && (readsBeforeMigration(context, kind) || locksLate(context, kind))) ? need : 'nothing';
}

function mayWrite({ transaction, link }: Context, { kind, locks }: Demand): boolean {
  if (kind.type === 'write' && kind.certain) return kind.temporary === undefined;
  if (transaction.isMarked('read only') || link.clientReadOnly) return false;
  if (kind.type === 'write') return kind.temporary === undefined && kind.listens === undefined;
  return kind.type === 'locking' || (locks && takesSnapshot(kind) && !isSetting(kind) && kind.type !== 'lock');
}

/** A block that has read a table cannot write it once another node's migration has locked it there. */
function readsBeforeMigration({ commits, database, transaction, link }: Context, kind: StatementKind): boolean {
  if (commits.lease.migrations?.databases.includes(database) !== true) return false;
  return kind.type === 'read' && !transaction.isMarked('read only') && !link.clientReadOnly;
}

/** FETCH and SET CONSTRAINTS may take the locks of earlier statements. */
const locksLate = ({ transaction: { lease } }: Context, kind: StatementKind): boolean =>
  kind.type === 'local' && takesSnapshot(kind) && lease.claim !== undefined && lease.claim.deferred.length > 0;

/** What a FunctionCall needs before it runs. */
export type CallRoute =
  | { readonly type: 'pass' }
  | { readonly type: 'wrap'; readonly takesLocks: boolean }
  | { readonly type: 'locking' }
  | { readonly type: 'refuse'; readonly error: PgError };

/** From pg_proc.dat; the OIDs of built-in functions never change. */
const PG_NOTIFY = 3036;

export function routeFunctionCall({ link, commits }: RouteState, oid: number): CallRoute {
  if (oid === PG_NOTIFY)
    return { type: 'refuse', error: refused('pg_notify() is not supported in a FunctionCall', 'Call it in a SELECT.') };
  const takesLocks = commits.advisoryLocks !== undefined && LOCK_OIDS.has(oid);
  if (link.status === 'I' && (takesLocks || !link.clientReadOnly || LARGE_OBJECT_OIDS.has(oid)))
    return { type: 'wrap', takesLocks };
  return takesLocks && link.status === 'T' ? { type: 'locking' } : PASS;
}

/** Whether an Execute in a block is passed on, or the rest of its batch is taken message by message. */
export function routeExecute(state: RouteState, prepared: Prepared): 'pass' | 'batch' {
  if (prepared.kind.type === 'read' && mayLockUnseen(state, prepared)) return 'batch';
  return needsAttention(state, prepared.kind) || needsSettingsReport(state, prepared) ? 'batch' : 'pass';
}

function needsAttention({ classifier, commits }: RouteState, kind: StatementKind): boolean {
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
      return kind.certain && commits.refusal() !== undefined;
    default:
      return true;
  }
}

/** True if the other nodes must be sent the session's settings before a prepared statement runs. */
export function needsSettingsReport({ classifier, transaction }: RouteState, { kind, checks }: Prepared): boolean {
  if (checks === 'may skip') return true;
  return (
    transaction.hasRun && (checks === 'switches' || (isSetting(kind) && classifier.dependsOnSession !== undefined))
  );
}

/** True if a statement may run a trigger or function that takes advisory locks, whatever its text says. */
export const mayTakeHiddenLocks = ({ classifier, link, doubtsLocks }: RouteState): boolean =>
  (classifier.hidesAdvisoryLocks || doubtsLocks === true) && !link.clientReadOnly;

/** True if a read in a block may take or release advisory locks through an object that has changed lately. */
export function mayLockUnseen({ classifier, advisoryIfUsed, link }: RouteState, prepared?: Prepared): boolean {
  if (!classifier.hidesAdvisoryLocks || link.status === 'E') return false;
  if (advisoryIfUsed?.isFollowed === true && !advisoryIfUsed.any) return false;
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
