// Finds a new node for a session, and prepares it. client-session.ts then switches to the new connection.
import { PgError } from '../runtime/errors.ts';
import type { Logger } from '../runtime/log.ts';
import { errorResponse } from '../wire/backend-messages.ts';
import { MOVING_PARAMETER, type Description, type MovableState } from '../wire/router-messages.ts';
import type { Admitted } from './admission.ts';
import { findNode, NoNode, type Search } from './attempts.ts';
import type { Connection, Conversation } from './core/conversation.ts';
import type { Interruption } from './core/failures.ts';
import type { Endpoint, Members } from './core/members.ts';
import type { Plan, Repetition } from './core/plan.ts';
import { describe, isTransient, whyUnfit, type Upstream } from './login.ts';
import { formerDefaults } from './login-settings.ts';
import type { RouterMetrics } from './metrics.ts';
import type { NodeTls } from './node-connection.ts';
import type { Passwords } from './passwords.ts';
import { catchUp, hasCommitted, movableState, openFailedBlock } from './restore.ts';
import { restoreSettings, restoreStatements, unsuitable } from './restore.ts';

/** The milliseconds for which a planned move may delay a session. */
const PLANNED_TIMEOUT = 5000;

/** What all sessions of a router share. */
export interface Shared {
  readonly members: Members;
  readonly tls: NodeTls | undefined;
  /** The milliseconds for which a session waits for a node. */
  readonly timeout: number;
  readonly isReadOnly: boolean;
  readonly repeats: Repetition;
  readonly repeatBytes: number;
  readonly metrics: RouterMetrics;
  readonly passwords: Passwords;
  readonly log: Logger;
}

export interface Destination {
  readonly upstream: Upstream;
  readonly plan: Exclude<Plan, { type: 'end' }>;
  readonly connection: Connection;
}

/** The router has added startup parameters, and must log in again. */
class OtherDefaults extends Error {
  constructor() {
    super('the defaults of the role or the database have changed');
  }
}

/** The proxy's refusals during maintenance and copies have a DETAIL. */
const showsServerDown = (error: unknown): boolean =>
  error instanceof PgError && /^57P0[123]$/.test(error.sqlstate) && error.detail === undefined;

/** At a CONNECTION LIMIT, sessions move one at a time. */
const isAtLimit = (error: unknown): boolean =>
  error instanceof PgError && error.sqlstate === '53300' && error.message.startsWith('too many connections for');

const mayWrite = ({ settings }: MovableState): boolean =>
  Buffer.from(settings['default_transaction_read_only'], 'hex').toString() === 'off';

export class Mover {
  readonly #shared: Shared;
  readonly #conversation: Conversation;
  readonly #login: Pick<Search<unknown>, 'credentials' | 'signal'>;
  /** The client's startup parameters, and those that keep the defaults of its first login. */
  readonly #parameters: Map<string, string>;
  readonly #first: Pick<Description, 'types' | 'login'>;
  readonly #pid: number;
  /** A cluster with another name, as after a restore, may lack commits that the session has seen. */
  readonly #cluster: string | undefined;

  constructor(shared: Shared, conversation: Conversation, admitted: Admitted, signal: AbortSignal) {
    this.#shared = shared;
    this.#conversation = conversation;
    this.#parameters = new Map(admitted.credentials.parameters).set(MOVING_PARAMETER, 'on');
    this.#login = { credentials: { ...admitted.credentials, parameters: this.#parameters }, signal };
    this.#first = { types: admitted.description.types, login: admitted.description.login };
    this.#pid = admitted.upstream.key.pid;
    this.#cluster = admitted.upstream.endpoint.status?.cluster;
  }

  /** Prepares a better node for an idle session that still has its connection. Throws NoNode. */
  leave(from: Endpoint, plan: Destination['plan']): Promise<Destination> {
    const candidates = this.#suitable(this.#shared.members.betterThan(from));
    const { sequenceValues } = this.#conversation.departure;
    return findNode(this.#shared, {
      ...this.#login,
      candidates: () => candidates,
      deadline: performance.now() + PLANNED_TIMEOUT,
      persists: (error) => error instanceof OtherDefaults || isAtLimit(error),
      prepare: (upstream) => this.#restore(upstream, plan, sequenceValues),
    });
  }

  /** Prepares a node after an interruption. Returns the ErrorResponse instead if the session must end. */
  async recover(from: Endpoint): Promise<Destination | Buffer> {
    const conversation = this.#conversation;
    const { interruption } = conversation;
    const deadline = performance.now() + this.#shared.timeout;
    const finalError = interruption && (await this.#finalError(interruption, from, deadline));
    const nextPlan = (): Destination['plan'] | Buffer => {
      const { plan } = conversation;
      if (finalError !== undefined) return finalError;
      return plan.type === 'end' ? errorResponse(plan.error) : plan;
    };
    const prepare = async (upstream: Upstream): Promise<Destination | Buffer> => {
      await this.#resolveCommit(upstream);
      const plan = nextPlan();
      if (!Buffer.isBuffer(plan)) return await this.#restore(upstream, plan);
      upstream.connection.close();
      return plan;
    };
    const first = nextPlan();
    if (Buffer.isBuffer(first) && conversation.commitInDoubt === undefined) return first;
    try {
      const candidates = (): Endpoint[] => this.#suitable(this.#shared.members.chooseAfter(from));
      return await findNode(this.#shared, { ...this.#login, candidates, deadline, prepare, persists: () => true });
    } catch (error) {
      if (!(error instanceof NoNode)) throw error;
      if (conversation.commitInDoubt !== undefined) this.#shared.metrics.resolved('unknown');
      return errorResponse(conversation.errorFor(error.message));
    }
  }

  /** A session that has overridden --read-only stays on the members. */
  #suitable(endpoints: readonly Endpoint[]): Endpoint[] {
    const { plan, commitInDoubt } = this.#conversation;
    const needsMember = commitInDoubt !== undefined || (plan.type !== 'end' && mayWrite(plan.state));
    const isSuitable = ({ status, isFollower }: Endpoint): boolean =>
      status !== undefined && status.cluster === (this.#cluster ?? status.cluster) && !(needsMember && isFollower);
    return endpoints.filter(isSuitable);
  }

  /**
   * Returns the node's error if it must end the session. A shutdown and pg_terminate_backend() give the same error, so
   * the session continues only if a login then shows that PostgreSQL is down. After the proxy's own error, it is enough
   * that the node is unfit for the session.
   */
  async #finalError(interruption: Interruption, endpoint: Endpoint, deadline: number): Promise<Buffer | undefined> {
    if (!('error' in interruption)) return undefined;
    const { type, error } = interruption;
    if (type === 'ended') return error;
    const prepare = (upstream: Upstream): Promise<boolean> => {
      upstream.connection.close();
      return Promise.resolve(type === 'closed' && whyUnfit(upstream) !== undefined);
    };
    const search = { ...this.#login, candidates: () => [endpoint], deadline, prepare, persists: () => false };
    const isDown = await findNode(this.#shared, search).catch((failure: unknown) => {
      if (!(failure instanceof NoNode)) throw failure;
      const { cause } = failure;
      this.#shared.log.info({ address: endpoint.name, err: cause }, 'could not log in again after a session had ended');
      if (type === 'terminated') return showsServerDown(cause);
      return isTransient(cause) && !(cause instanceof PgError && cause.sqlstate === '53300');
    });
    return isDown ? undefined : error;
  }

  async #resolveCommit({ connection }: Upstream): Promise<void> {
    const gid = this.#conversation.commitInDoubt;
    if (gid === undefined) return;
    const isCommitted = await hasCommitted(connection, gid);
    this.#shared.metrics.resolved(isCommitted ? 'committed' : 'aborted');
    this.#conversation.resolve(isCommitted);
  }

  async #restore(upstream: Upstream, plan: Destination['plan'], sequenceValues?: string): Promise<Destination> {
    const { connection } = upstream;
    const reason = whyUnfit(upstream);
    if (reason !== undefined) throw new Error(reason);
    await catchUp(connection);
    const found = await describe(connection);
    this.#requireSameLogin(found);
    const assumed = 'assumed' in plan.state ? plan.state.assumed : undefined;
    const { state } = await describe(connection, {
      t: 'resume',
      pid: this.#pid,
      sequenceValues,
      // The node must know its schema before it predicts the effects of a request that runs again.
      assumed: assumed ?? (this.#conversation.isIdle ? undefined : { effects: [], settings: [] }),
    });
    if (state.obstacle !== undefined) throw unsuitable(state.obstacle.slice(0, -1));
    await restoreSettings(connection, plan.state, movableState(found));
    const deferred = await restoreStatements(connection, plan.state.commands, this.#conversation.statementsFor(plan));
    if (plan.type === 'fail' && plan.isInBlock)
      await openFailedBlock(connection, this.#conversation.knowsOfFailure(plan));
    return { upstream, plan, connection: { parameters: connection.parameters, deferred } };
  }

  /** The client's driver may have cached the OIDs of the types. */
  #requireSameLogin({ types, login }: Description): void {
    const known = new Set(this.#first.types);
    if (!types.every((type) => known.has(type))) throw unsuitable('its types have other OIDs; see pgmm verify');
    if (login === undefined || this.#first.login === undefined) return;
    const missing = formerDefaults(this.#first.login, login).filter(([name]) => !this.#parameters.has(name));
    for (const [name, value] of missing) this.#parameters.set(name, value);
    if (missing.length > 0) throw new OtherDefaults();
  }
}
