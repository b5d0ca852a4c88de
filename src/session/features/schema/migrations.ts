import { PREPARED_PID } from '../../../ports/migrations.ts';
import type { Migration, Migrations, MigrationStep, NodeUser, RelationLock } from '../../../ports/migrations.ts';
import { PgError } from '../../../runtime/errors.ts';
import { DDL, type StatementKind } from '../../../sql/kinds.ts';
import type { ForeseenLocks } from '../../../sql/schema/lock-modes.ts';
import { errorResponse } from '../../../wire/backend-messages.ts';
import type { Style } from '../../backend/injected.ts';
import type { Demand } from '../../backend/statements.ts';
import { failureOf, takeAbort } from '../../commit/rollback.ts';
import { answered, CANCELLED, awaitOwnCancel } from '../../context.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { leaseFor } from '../lease/lease.ts';
import { locksOnlyTemporary } from '../temporary/temporary-names.ts';
import { endsWait, readTimeout, waitFor, watch } from '../../wait.ts';
import type { LeaseContext } from '../lease/scopes.ts';
import { concernsOnlyNew } from './new-objects.ts';

type MigrationContext = LeaseContext & ContextWith<'takeConflictPriority'>;

/**
 * How many times a migration waits in the proxy for the transactions that use its tables. After that it runs, and
 * queues for its locks in PostgreSQL, so that a steady stream of new transactions cannot starve it.
 */
const MAX_WAITS = 5;

const SAVEPOINT = 'SAVEPOINT "multimaster lock"';

/**
 * Whether a statement must first wait for the transactions that use its tables. Never true under SERIALIZABLE: such a
 * transaction must keep the lease throughout, and a waiting migration may have to give it up.
 */
export const isMigration = (context: MigrationContext, kind: StatementKind): boolean =>
  kind.tables !== undefined &&
  context.transaction.lease.hasPriority &&
  !context.transaction.lease.needsOneTerm &&
  !concernsOnlyNew(context, kind) &&
  !locksOnlyTemporary(context, kind);

/**
 * Waits until no transaction on any node uses the tables that a statement will lock (docs/internals/migrations.md).
 * Returns the ErrorResponse that has ended the wait, if any. The caller must then make the transaction fail.
 */
export function* awaitTables(context: MigrationContext, style: Style, demand: Demand): Coroutine<Buffer | undefined> {
  if (!isMigration(context, demand.kind)) return undefined;
  context.takeConflictPriority();
  const error = yield* new TableWait(context, style, context.commits.lease.migrations, demand).run();
  return error === undefined ? takeAbort(context) : failureOf(context, errorResponse(error));
}

class TableWait {
  readonly #context: MigrationContext;
  readonly #style: Style;
  readonly #migrations: Migrations;
  readonly #tables: ForeseenLocks;
  /** The statement for which the lease is requested again after each wait. */
  readonly #demand: Demand;
  /** Whether the statement is LOCK TABLE, which unlike other migrations takes no snapshot. */
  readonly #isLockTable: boolean;
  readonly #cancelsSince: number;

  constructor(context: MigrationContext, style: Style, migrations: Migrations, demand: Demand) {
    const { kind } = demand;
    this.#demand = kind.fills ? demand : { kind: DDL, locks: false };
    this.#context = context;
    this.#style = style;
    this.#migrations = migrations;
    this.#tables = kind.tables!;
    this.#isLockTable = kind.type === 'local';
    this.#cancelsSince = context.activity.cancelRequests;
  }

  *run(): Coroutine<PgError | undefined> {
    const context = this.#context;
    const { locks, when, noWait } = this.#tables;
    const shown = ['search_path', 'role', 'session_authorization'].map((name) =>
      context.injectFixed(this.#style, `SHOW ${name}`),
    );
    const timeout = yield* readTimeout(context, this.#style);
    if (context.link.status !== 'T') return shown.find(({ failed }) => failed !== undefined)?.error ?? CANCELLED;
    const [searchPath, setRole, user] = shown.map(({ rows }) => rows[0][0] ?? '');
    const session = { gid: context.ensureGid(), database: context.database, backend: context.backend.pid };
    const migration = { ...session, locks, when, searchPath, role: setRole === 'none' ? user : setRole };
    const began = performance.now();
    let mayQueue = !noWait;
    for (let round = 0; round < MAX_WAITS && !context.phase.isAborted(); round++) {
      const limit = noWait ? 0 : timeout && began + timeout.after - performance.now();
      let step = yield* this.#awaitUsers({ ...migration, limit, mayQueue });
      if (!(step instanceof PgError) && step.type === 'queue') {
        mayQueue = false;
        step = yield* this.#queue(step.locks);
      }
      if (step instanceof PgError) return step;
      if (step.type === 'timed-out' && when !== 'perhaps')
        return timedOut(step.user, noWait ? undefined : timeout?.error);
      const { claim, ticket } = context.transaction.lease;
      const hadLease = claim === undefined ? ticket?.state === 'granted' : !claim.isRecalled;
      const error = yield* leaseFor(context, this.#style, this.#demand);
      if (error !== undefined || step.type === 'timed-out' || (step.type === 'run' && hadLease)) return error;
      if (step.type === 'deadlock') break;
    }
    return undefined;
  }

  *#awaitUsers(migration: Migration): Coroutine<MigrationStep | PgError> {
    const context = this.#context;
    const step = watch(context, this.#migrations.wait(migration));
    context.transaction.lease.claim?.statementsEnded();
    const error = yield* waitFor(context, 'table users', {
      isOver: step.isOver,
      cancelsSince: this.#cancelsSince,
      keepActive: {
        style: this.#style,
        comment: `${this.#tables.summary}: waiting for a table lock`,
        avoidsSnapshot: this.#isLockTable || context.isSerializable,
      },
    });
    if (step.isOver()) return error ?? step.value();
    this.#migrations.stop(migration.gid);
    return error ?? CANCELLED;
  }

  /**
   * Waits for the locks in PostgreSQL's lock queue, with LOCK TABLE. The proxy cancels that statement if another node
   * starts to wait for the lease. A savepoint keeps the cancellation from failing the transaction.
   */
  *#queue(locks: readonly RelationLock[]): Coroutine<MigrationStep | PgError> {
    const context = this.#context;
    const gid = context.ensureGid();
    const saved = context.injectFixed(this.#style, SAVEPOINT);
    yield* answered(saved);
    if (saved.error !== undefined) return saved.error;
    const sent = locks.map(([relation, mode]) =>
      context.inject(this.#style, `/* ${this.#tables.summary} */ LOCK TABLE ONLY ${inAscii(relation)} IN ${mode} MODE`),
    );
    const contest = watch(context, this.#migrations.contested(gid));
    while (!context.isSettled && !contest.isOver()) yield;
    const leaves = !context.isSettled && !context.phase.isAborted();
    if (leaves) context.backend.interrupt(() => !context.isSettled && !context.backend.isLost, context.wake);
    yield* answered(...sent);
    this.#migrations.stop(gid);
    yield* awaitOwnCancel(context);
    const error = sent.find(({ failed }) => failed !== undefined)?.error;
    const endings = error === undefined ? ['RELEASE'] : ['ROLLBACK TO', 'RELEASE'];
    const ended = endings.map((command) => context.injectFixed(this.#style, `${command} ${SAVEPOINT}`));
    yield* answered(...ended);
    if (context.activity.isCancelledSince(this.#cancelsSince) || context.link.status !== 'T')
      return ended[0].error ?? CANCELLED;
    if (leaves && error?.sqlstate === CANCELLED.sqlstate) return { type: 'ask-again' };
    // An error that ends the wait, such as a timeout, goes to the client. After any other error, run the client's
    // statement anyway, so that the client gets that statement's error instead of the proxy's.
    return error !== undefined && endsWait(error) ? error : { type: 'run' };
  }
}

/** Rewrites the quoted parts of a name so that they mean the same in every client_encoding. */
const inAscii = (relation: string): string =>
  relation.replace(/(?:"[^"]*")+/g, (part) => {
    const escape = (character: string): string => `\\+${character.codePointAt(0)!.toString(16).padStart(6, '0')}`;
    return `U&${part.replace(/[^ -[\]-~]/gu, escape)}`;
  });

/** Builds the error for a table lock that was not obtained. `error` is the timeout's error, or undefined for NOWAIT. */
function timedOut({ relation, pid, node }: NodeUser, error: PgError | undefined): PgError {
  const name = relation.replace(/^(?:(?:"[^"]*")+|[^.]*)\."?|"$/g, '').replaceAll('""', '"');
  const holder = pid === PREPARED_PID ? 'A prepared transaction' : `Process ${pid}`;
  const detail = `${holder} on node ${node} holds a lock on ${relation}.`;
  return new PgError(error?.sqlstate ?? '55P03', error?.message ?? `could not obtain lock on relation "${name}"`, {
    detail,
  });
}
