import * as z from 'zod';
import { PgError } from '../../../runtime/errors.ts';
import type { Gid } from '../../../runtime/ids.ts';
import { tooOld } from '../../../runtime/oldest-release.ts';
import { Effect } from '../../../sql/session-effects.ts';
import { ProtocolViolation } from '../../../wire/codes.ts';
import { isOutdated, NODE_LOST, ROUTER_VERSION } from '../../../wire/router-messages.ts';
import type { FromRouter, Resumption, SessionState, ToRouter } from '../../../wire/router-messages.ts';
import { Analysis } from '../../analysis.ts';
import type { ContextWith, Coroutine } from '../../context.ts';
import { waitFor } from '../../wait.ts';
import { EffectTracker } from './effect-tracker.ts';
import type { RouterHooks } from './hooks.ts';
import { RouterChannel } from './router-channel.ts';
import { keepSequenceValues, readSequenceValues, withSequenceValues } from './sequence-values.ts';
import { queryState, UNREADABLE, type StateQuery } from './state-query.ts';

type RoutedSessionContext = ContextWith<'advisoryIfUsed' | 'fail' | 'onLost' | 'stream'>;

/** The milliseconds for which a prepared transaction waits for the router's acknowledgment. */
const ACKNOWLEDGMENT_TIMEOUT = 5000;
/** After a reply of this many bytes, a slow client can keep the router from reading an announcement. */
const LONG_REPLY = 64 * 1024;
/** The milliseconds between two checks whether the schema model is current again. */
const SCHEMA_POLL = 20;

const UNREPORTED = { obstacle: 'The node had yet to report a change of the session.' };
const SCHEMA_CHANGED = 'The node had yet to analyze a schema change that may affect the session.';
const NEW_CODE = { obstacle: 'The session has run code that a recent schema change has given other effects.' };
const UNACKNOWLEDGED = new PgError('08006', 'the router did not acknowledge the commit', {
  detail: 'The transaction was rolled back.',
});

/** Any client can send this message. */
const RESUMPTION = z.object({
  pid: z.int32(),
  sequenceValues: z.hex().optional(),
  assumed: z.object({ effects: z.array(z.tuple([z.string(), z.int()])), settings: z.array(z.string()) }).optional(),
});

const OUTDATED_ROUTER = new PgError('0A000', tooOld('the router', 'routers and proxies'));

/** Sends a router what it needs to continue a session on another node; see docs/internals/router.md. */
export class RoutedSession implements RouterHooks {
  readonly channel: RouterChannel;
  readonly #context: RoutedSessionContext;
  readonly #tracker: EffectTracker;
  /** All effects that the session's statements may have had. */
  #effects = 0;
  /** The input position of the last message that may have changed the state, until the state is reported. */
  #changedAt: number | undefined = 0;
  #reported: SessionState | undefined;
  /** The last state that was queried, unless a statement is known to have changed it since. */
  #known: SessionState | undefined;
  /** What must be sent before the next request runs: ReadyForQuery with the state, and the answer to a router. */
  #isReadyDue = false;
  #answer: (() => Coroutine) | undefined;
  #hasSequenceValues = false;
  #isDescribed = false;
  readonly #onMoved: ((formerPid: number) => void) | undefined;
  #tail: readonly Buffer[] | undefined;
  #announced: Gid | undefined;
  /** The effects of the advisory locks that the router has been told of during the current request. */
  #lockEffects = 0;
  /** The bytes that the server has sent since the session was last idle. */
  #replyBytes = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(context: RoutedSessionContext, onMoved?: (formerPid: number) => void) {
    this.#context = context;
    this.#onMoved = onMoved;
    this.#tracker = new EffectTracker(context);
    this.channel = new RouterChannel(context, {
      examine: (piece) => {
        const effects = this.#tracker.examine(piece);
        return effects === undefined ? undefined : this.#record(effects, this.channel.passed + 1);
      },
      rewrite: (piece) => (this.#hasSequenceValues ? withSequenceValues(piece) : piece),
      request: (message) => this.#onRequest(message),
    });
  }

  /** Called after the session has processed bytes from the server. */
  received(bytes: number): void {
    this.#replyBytes += bytes;
    this.channel.serverHasSent();
  }

  /** Returns what must precede the client's next message, if anything. */
  next(): Coroutine | 'wait' | undefined {
    const { link, stream, backend } = this.#context;
    if (link.queue.length > 0) {
      // The state is read between two requests, so the next one must not be forwarded yet.
      const mayReport = this.#isReadyDue || this.#answer !== undefined || (link.status === 'I' && this.#hasChanged);
      return mayReport && link.open === undefined ? 'wait' : undefined;
    }
    if (stream.buffered === 0) this.#replyBytes = 0;
    if (link.status !== 'I' || backend.isLost) return undefined;
    if (this.#isReadyDue) return this.#report('ready');
    const answer = this.#answer;
    this.#answer = undefined;
    if (answer !== undefined) return answer();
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
    this.#lockEffects = 0;
    const late = this.#recheck();
    if (link.status !== 'I') {
      this.channel.sendHazards(late);
      return false;
    }
    if (advisoryIfUsed?.any === true && this.#reported?.obstacle === undefined)
      this.#record(Effect.state | Effect.lock);
    if (this.#reported?.obstacle?.startsWith(UNREADABLE) === true) this.#record(Effect.state);
    if (this.#tracker.isUncertain) this.#changedAt ??= 0;
    if (!this.#hasChanged) return false;
    if (canDefer) this.#isReadyDue = true;
    else this.channel.send({ t: 'state', state: UNREPORTED });
    return canDefer;
  }

  willReply(tail: readonly Buffer[]): void {
    this.#tail = tail;
  }

  /** The prediction from names misses the locks that dynamic SQL reaches. */
  tookLock(isOfSession: boolean): void {
    const effects = this.#record(isOfSession ? Effect.lock | Effect.lasting | Effect.state : Effect.lock);
    this.channel.sendHazards(effects & ~this.#lockEffects);
    this.#lockEffects |= effects;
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

  #onRequest(message: FromRouter | ToRouter): void {
    if (message.t === 'describe' && isOutdated(message)) this.#context.onLost(OUTDATED_ROUTER);
    else if (message.t === 'describe') this.#answer = () => this.#describe();
    else if (message.t === 'leave') this.#answer = () => this.#sendSequenceValues();
    else if (message.t === 'abort') this.#context.fail(NODE_LOST);
    else if (message.t === 'resume' && RESUMPTION.safeParse(message).success)
      this.#answer = () => this.#resume(message);
    else throw new ProtocolViolation('unexpected message from a router');
  }

  *#describe(): Coroutine {
    this.channel.beginCredit();
    const listsLogin = !this.#isDescribed;
    this.#isDescribed = true;
    this.#beginReport();
    const found = yield* queryState(this.#context, { ...this.#query, listsTypes: true, listsLogin });
    this.#endReport({ t: 'described', version: ROUTER_VERSION, ...found });
  }

  *#sendSequenceValues(): Coroutine {
    const values = yield* readSequenceValues(this.#context);
    if (!this.#context.backend.isLost) this.channel.send({ t: 'sequences', values });
  }

  /** The router has waited until this node has committed everything that the session can have seen. */
  *#resume({ pid, sequenceValues, assumed }: Resumption): Coroutine {
    const { backend } = this.#context;
    this.#onMoved?.(pid);
    if (sequenceValues !== undefined) yield* keepSequenceValues(this.#context, sequenceValues);
    this.#hasSequenceValues ||= sequenceValues !== undefined;
    while (assumed !== undefined && !this.#tracker.knowsSchema && !backend.isLost) {
      this.#pollSchema();
      yield;
    }
    const holds = assumed === undefined || this.#tracker.confirms(assumed);
    const state = holds ? { settings: {}, parsed: [], commands: [] } : NEW_CODE;
    if (!backend.isLost) this.channel.send({ t: 'described', state, types: [] });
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
    if ((effects & Effect.state) === 0) return effects;
    this.#changedAt = Math.max(this.#changedAt ?? 0, position);
    this.#known = undefined;
    return effects;
  }

  #recheck(): number {
    return this.#record(this.#tracker.recheck(), this.channel.passed);
  }

  #pollSchema(): void {
    const { classifier, commits, database, hooks } = this.#context;
    if (classifier.isDeferred) Analysis.of(classifier, commits.lease.claims, database, hooks.log);
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      this.#context.wake();
    }, SCHEMA_POLL).unref();
  }

  *#report(t: 'ready' | 'state'): Coroutine {
    this.#isReadyDue = false;
    this.#beginReport();
    this.#endReport({ t, state: yield* this.#readState({}) });
  }

  #beginReport(): void {
    this.#recheck();
    if (this.#hasRunChanges) this.#changedAt = undefined;
  }

  #endReport(report: Extract<ToRouter, { state: SessionState }>): void {
    if (this.#context.backend.isLost) return;
    this.#reported = report.state;
    if (report.state.obstacle === SCHEMA_CHANGED) this.#changedAt ??= 0;
    this.channel.send(report);
  }

  get #query(): StateQuery {
    return { settings: this.#tracker.settings, mayHoldLocks: (this.#effects & Effect.lock) !== 0 };
  }

  *#readState(options: Pick<StateQuery, 'isPrepared'>): Coroutine<SessionState> {
    const tracker = this.#tracker;
    if ((this.#effects & Effect.hidden) !== 0)
      return { obstacle: `The session has run ${tracker.unknownCode ?? 'code'}, whose effects on it are not known.` };
    const assumed = tracker.isUncertain ? tracker.assumptions : undefined;
    if (tracker.isUncertain && assumed === undefined) return { obstacle: SCHEMA_CHANGED };
    // During a migration, each transaction ends with a report. The new node checks that this state is still right.
    const state = (assumed && this.#known) ?? (yield* queryState(this.#context, { ...this.#query, ...options })).state;
    if (!this.#hasChanged) this.#known = state;
    if (assumed === undefined || state.obstacle !== undefined) return state;
    return { obstacle: SCHEMA_CHANGED, provisional: { ...state, assumed } };
  }
}
