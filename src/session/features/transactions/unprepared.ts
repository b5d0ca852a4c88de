import { PgError } from '../../../runtime/errors.ts';
import { formatLsn } from '../../../runtime/ids.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { literal } from '../../../runtime/sql-text.ts';
import { answered, answeredOrLost, awaitOwnCancel } from '../../context.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import type { Style } from '../../backend/injected.ts';
import type { UnpreparedTransaction, LentOrigin, PendingCommit } from '../../../ports/commits.ts';
import { injectOnBehalf } from '../../query/client-request.ts';
import { waitFor } from '../../wait.ts';
import { CHANNEL_COUNT, warnOfNotify } from '../notifications/local-notify.ts';

type UnpreparedContext = ContextWith<'isSerializable'>;

const SESSION_LOST = new PgError('57P01', 'the session of an unprepared transaction has ended');

interface EndRequest {
  /** The replication origin under which to commit, or undefined for a rollback. */
  readonly origin: LentOrigin | undefined;
  readonly done: () => void;
  readonly failed: (error: Error) => void;
}

/** Whether to commit without PREPARE TRANSACTION. `mayNotPrepare` is true if the probe expects PREPARE to fail. */
export function staysUnprepared(
  { gate, transaction, isSerializable, commits }: UnpreparedContext,
  mayNotPrepare: boolean,
): boolean {
  if (gate !== undefined) return true;
  if (transaction.clientPrepared !== undefined) return false;
  // Both the 'unpreparable' mark and `mayNotPrepare` only predict that PREPARE will fail, and can be wrong. So if an
  // unprepared commit is impossible, try PREPARE anyway.
  return (
    (transaction.isMarked('unpreparable') || mayNotPrepare) &&
    !isSerializable &&
    commits.canCommitUnprepared?.() === true
  );
}

/**
 * Fires the deferred triggers, as PREPARE TRANSACTION would. Returns the unprepared transaction, or the ErrorResponse
 * with which it has failed.
 */
export function* beginUnprepared(context: UnpreparedContext, style: Style): Coroutine<UnpreparedInSession | Buffer> {
  const deferred =
    context.gate === undefined ? injectOnBehalf(context, style, 'SELECT multimaster.fire_deferred()') : undefined;
  const ready = context.injectFixed(style, `SELECT multimaster.ready_to_hold(), ${CHANNEL_COUNT}`);
  yield* answered(ready);
  return deferred?.failed ?? ready.failed ?? new UnpreparedInSession(context, style, ready.rows[0]);
}

/**
 * The session's side of an unprepared transaction. The session keeps the transaction open while the client waits, and
 * commits it or rolls it back when the commit protocol requests that.
 */
export class UnpreparedInSession implements UnpreparedTransaction {
  readonly xid: bigint;
  readonly #context: UnpreparedContext;
  readonly #style: Style;
  readonly #channels: string | null;
  #endRequest: EndRequest | undefined;
  readonly #toConfirm: (() => void)[] = [];
  #isOver = false;

  constructor(context: UnpreparedContext, style: Style, [xid, channels]: readonly (string | null)[]) {
    this.#context = context;
    this.#style = style;
    this.xid = BigInt(xid ?? 0);
    this.#channels = channels;
  }

  /**
   * Waits for cancel requests in flight, which could otherwise interrupt the COMMIT. Returns the statement to run in
   * place of PREPARE TRANSACTION.
   */
  *begin(gid: Gid): Coroutine<string> {
    const context = this.#context;
    yield* awaitOwnCancel(context);
    while (context.backend.clientCancels > 0) yield;
    context.phase.staysUnprepared(gid);
    return `SELECT multimaster.hold(${literal(context.ddl.unpreparedMessage?.(this.xid, gid) ?? '')})`;
  }

  confirm(isOpen: () => void): void {
    this.#toConfirm.push(isOpen);
    queueMicrotask(this.#context.wake);
  }

  commit(origin: LentOrigin): Promise<void> {
    return this.#requestEnd(origin);
  }

  rollBack(): Promise<void> {
    return this.#requestEnd(undefined);
  }

  #requestEnd(origin: LentOrigin | undefined): Promise<void> {
    return new Promise((done, failed) => {
      const before = this.#endRequest;
      this.#endRequest = {
        origin,
        failed,
        done: () => {
          before?.done();
          done();
        },
      };
      if (this.#isOver) this.lose();
      // Wake the session only after the commit protocol's current step, because the session may call back into it.
      else queueMicrotask(this.#context.wake);
    });
  }

  /**
   * Marks the transaction as no longer open in this session. From then on, `rollBack` resolves and `commit` rejects.
   */
  lose(): void {
    this.#isOver = true;
    if (this.#endRequest?.origin === undefined) this.#endRequest?.done();
    else this.#endRequest.failed(SESSION_LOST);
  }

  /** Carries out the commit protocol's requests until the transaction has ended in this session. */
  *serve(pending: PendingCommit): Coroutine {
    const context = this.#context;
    const isOpen = (): boolean => !context.backend.isLost && context.link.status === 'T';
    const hasWork = (): boolean => this.#endRequest !== undefined || this.#toConfirm.length > 0 || !isOpen();
    while (this.#endRequest === undefined && isOpen()) {
      const waiting = this.#toConfirm.splice(0);
      if (waiting.length === 0) yield* waitFor(context, 'commit protocol', { isOver: hasWork });
      else yield* answeredOrLost(context, context.injectFixed(this.#style, 'SELECT 1'));
      if (isOpen()) for (const confirmed of waiting) confirmed();
    }
    const origin = this.#endRequest?.origin;
    const isDone = isOpen() && (yield* origin === undefined ? this.#rollBack() : this.#commit(origin));
    this.#isOver = true;
    if (isDone) {
      this.#endRequest?.done();
      if (origin !== undefined) yield* warnOfNotify(context, this.#style, this.#channels);
      return;
    }
    this.lose();
    pending.lost(SESSION_LOST);
    // A cancel request may have left a failed transaction block open.
    yield* this.#rollBack();
  }

  *#rollBack(): Coroutine<boolean> {
    const context = this.#context;
    while (context.link.status !== 'I' && !context.backend.isLost)
      yield* answeredOrLost(context, context.injectFixed(this.#style, 'ROLLBACK'));
    return true;
  }

  /**
   * Commits under the committer's replication origin, and returns whether the transaction has committed. If the COMMIT
   * runs inside a stored procedure, an error does not show whether it took effect. So the transaction's status is
   * queried afterwards.
   */
  *#commit({ name, position, time, seal }: LentOrigin): Coroutine<boolean> {
    const [context, style] = [this.#context, this.#style];
    context.inject(
      style,
      `SELECT multimaster.take_origin(${literal(name)}, '${formatLsn(position)}', ${time}, ${literal(seal)})`,
    );
    context.injectFixed(style, 'COMMIT');
    for (let left = RELEASE_TRIES; left > 0; left--) {
      const released = context.inject(style, `SELECT multimaster.release_origin('${this.xid}')`);
      yield* answeredOrLost(context, released);
      if (released.rows.length > 0) return released.rows[0][0] === 'committed';
    }
    // This node can commit nothing else while the backend has the replication origin. Disconnecting releases it.
    context.backend.socket.destroy();
    return false;
  }
}

/**
 * The maximum number of calls of release_origin(). It runs after COMMIT, when the client's statement_timeout applies
 * again and can cancel it.
 */
const RELEASE_TRIES = 3;
