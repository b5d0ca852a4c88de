import { PgError } from '../../../runtime/errors.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { Effect } from '../../../sql/session-effects.ts';
import { ProtocolViolation } from '../../../wire/codes.ts';
import { NODE_LOST, type SessionState } from '../../../wire/router-messages.ts';
import { Analysis } from '../../analysis.ts';
import type { Context, Coroutine } from '../../context.ts';
import { waitFor } from '../../wait.ts';
import { EffectTracker } from './effect-tracker.ts';
import type { RouterHooks } from './hooks.ts';
import { RouterChannel } from './router-channel.ts';
import { queryState, UNREADABLE, type StateQuery } from './state-query.ts';

/** The milliseconds for which a prepared transaction waits for the router's acknowledgment. */
const ACKNOWLEDGMENT_TIMEOUT = 5000;
/** After a reply of this many bytes, a slow client can keep the router from reading an announcement. */
const LONG_REPLY = 64 * 1024;
/** The milliseconds between two checks whether the schema model is current again. */
const SCHEMA_POLL = 20;

const UNREPORTED = { obstacle: 'The node had yet to report a change of the session.' };
const SCHEMA_CHANGED = { obstacle: 'The node had yet to analyze a schema change that may affect the session.' };
const HIDDEN = { obstacle: 'The session has run code whose effects on it are not known.' };
const UNACKNOWLEDGED = new PgError('08006', 'the router did not acknowledge the commit', {
  detail: 'The transaction was rolled back.',
});

/** Tells a router what it needs to continue a session on another node; see docs/internals/router.md. */
export class RoutedSession implements RouterHooks {
  readonly channel: RouterChannel;
  readonly #context: Context;
  readonly #tracker: EffectTracker;
  /** All effects that the session's statements may have had. */
  #effects = 0;
  /** The input position of the last message that may have changed the state, until the state is reported. */
  #changedAt: number | undefined = 0;
  #reported: SessionState | undefined;
  /** The message with which the state must be reported before the next request runs. */
  #due: 'ready' | 'described' | undefined;
  #tail: readonly Buffer[] | undefined;
  #announced: Gid | undefined;
  /** The bytes that the server has sent since the session was last idle. */
  #replyBytes = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(context: Context) {
    this.#context = context;
    this.#tracker = new EffectTracker(context);
    this.channel = new RouterChannel(context, {
      examine: (piece) => this.#record(this.#tracker.examine(piece), this.channel.passed + 1),
      request: ({ t }) => {
        if (t === 'describe') this.#due ??= 'described';
        else if (t === 'abort') context.fail(NODE_LOST);
        else throw new ProtocolViolation('unexpected message from a router');
      },
    });
  }

  /** Called after the session has processed bytes from the server. */
  received(bytes: number): void {
    this.#replyBytes += bytes;
    this.channel.advance();
  }

  /** Returns what must precede the client's next message, if anything. */
  next(): Coroutine | 'wait' | undefined {
    const { link, stream, backend } = this.#context;
    if (link.queue.length > 0) {
      // The state is read between two requests, so the next one must not be forwarded yet.
      const mayReport = this.#due !== undefined || (link.status === 'I' && this.#hasChanged);
      return mayReport && link.open === undefined ? 'wait' : undefined;
    }
    if (stream.buffered === 0) this.#replyBytes = 0;
    if (link.status !== 'I' || backend.isLost) return undefined;
    if (this.#due !== undefined) return this.#report(this.#due);
    if (this.#tracker.isUncertain) {
      this.#pollSchema();
      return undefined;
    }
    this.#recheck();
    if (this.#hasChanged && this.#hasRunChanges && this.#reported !== undefined) return this.#report('state');
    if (stream.buffered === 0 && this.channel.backlog === 0) this.#tracker.forgetRecent();
    return undefined;
  }

  defersReady(canDefer = true): boolean {
    const { link, advisoryIfUsed } = this.#context;
    this.#tail = undefined;
    const late = this.#recheck();
    if (link.status !== 'I') {
      this.channel.sendHazards(late);
      return false;
    }
    if (advisoryIfUsed?.any === true && this.#reported?.obstacle === undefined)
      this.#record(Effect.state | Effect.lock);
    if (this.#tracker.isUncertain || this.#reported?.obstacle?.startsWith(UNREADABLE) === true)
      this.#record(Effect.state);
    if (!this.#hasChanged) return false;
    if (canDefer) this.#due = 'ready';
    else this.channel.send({ t: 'state', state: UNREPORTED });
    return canDefer;
  }

  willReply(tail: readonly Buffer[]): void {
    this.#tail = tail;
  }

  willCommitRead(): void {
    if (this.#tail === undefined && this.#hasChanged) this.channel.sendHazards(Effect.lasting);
  }

  /** Announces the commit in advance, if waiting for the router later could delay other transactions for long. */
  *beforeCommit(gid: Gid, isUnprepared: boolean): Coroutine {
    if (!isUnprepared && this.#replyBytes < LONG_REPLY) return;
    const context = this.#context;
    // From the announcement on, the outcome must be "in progress".
    context.commits.reveal(gid);
    context.transaction.mark('gid revealed');
    this.#announce(gid, this.#commitChangesState ? UNREPORTED : undefined);
    yield* waitFor(context, 'router acknowledgment', { isOver: () => !this.channel.awaitsAcknowledgment });
  }

  *confirmCommit(gid: Gid): Coroutine<PgError | undefined> {
    if (this.#announced === gid) return undefined;
    const { backend, activity, wake } = this.#context;
    let state: SessionState | undefined;
    if (this.#commitChangesState) {
      // PREPARE TRANSACTION settles the settings as COMMIT does. These other features take effect only later.
      const isIncomplete = backend.temporary.any || backend.mayListen || backend.holdsCursors !== undefined;
      state = isIncomplete ? UNREPORTED : yield* this.#readState({ isPrepared: true });
    }
    if (backend.isLost) return UNACKNOWLEDGED;
    this.#announce(gid, state);
    let isLate = false;
    const timer = setTimeout(() => {
      isLate = true;
      wake();
    }, ACKNOWLEDGMENT_TIMEOUT);
    yield* waitFor(this.#context, 'commit protocol', {
      isOver: () => !this.channel.awaitsAcknowledgment || isLate || activity.hasClientLeft || backend.isLost,
    });
    clearTimeout(timer);
    return this.channel.awaitsAcknowledgment ? UNACKNOWLEDGED : undefined;
  }

  *announceEffect(): Coroutine {
    this.channel.sendHazards(Effect.external);
    while (this.channel.awaitsAcknowledgment) yield;
  }

  #announce(gid: Gid, state: SessionState | undefined): void {
    const reply = this.#tail && Buffer.concat([...this.#context.client.withheld, ...this.#tail]);
    this.#announced = gid;
    if (reply === undefined && state !== undefined) this.channel.sendHazards(Effect.lasting);
    const fits = reply !== undefined && reply.length <= 4 * LONG_REPLY;
    this.channel.send({ t: 'commit', gid, reply: fits ? reply.toString('base64') : undefined, state });
  }

  get #hasChanged(): boolean {
    return this.#changedAt !== undefined;
  }

  /** Whether the session has taken all messages that may change its state. */
  get #hasRunChanges(): boolean {
    return this.channel.passed - this.#context.stream.buffered >= (this.#changedAt ?? 0);
  }

  get #commitChangesState(): boolean {
    this.#recheck();
    return this.#hasChanged || this.#tracker.isUncertain;
  }

  #record(effects: number, position = 0): number {
    this.#effects |= effects;
    if ((effects & Effect.state) !== 0) this.#changedAt = Math.max(this.#changedAt ?? 0, position);
    return effects;
  }

  #recheck(): number {
    return this.#record(this.#tracker.recheck(), this.channel.passed);
  }

  #pollSchema(): void {
    const { classifier, commits, database, hooks } = this.#context;
    const { claims } = commits.lease;
    if (classifier.isDeferred && claims !== undefined) Analysis.of(classifier, claims, database, hooks.log);
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      this.#context.wake();
    }, SCHEMA_POLL).unref();
  }

  *#report(t: 'ready' | 'state' | 'described'): Coroutine {
    const { backend } = this.#context;
    this.#due = undefined;
    this.#recheck();
    if (this.#hasRunChanges) this.#changedAt = undefined;
    const report =
      t === 'described'
        ? { t, ...(yield* queryState(this.#context, { ...this.#query, listsTypes: true })) }
        : { t, state: yield* this.#readState({}) };
    if (backend.isLost) return;
    this.#reported = report.state;
    if (report.state === SCHEMA_CHANGED) this.#record(Effect.state);
    this.channel.send(report);
  }

  get #query(): StateQuery {
    return { settings: this.#tracker.settings, mayHoldLocks: (this.#effects & Effect.lock) !== 0 };
  }

  *#readState(options: Pick<StateQuery, 'isPrepared'>): Coroutine<SessionState> {
    if ((this.#effects & Effect.hidden) !== 0) return HIDDEN;
    if (this.#tracker.isUncertain) return SCHEMA_CHANGED;
    return (yield* queryState(this.#context, { ...this.#query, ...options })).state;
  }
}
