// Finds a new node for a session, and prepares it. client-session.ts then switches to the new connection.
import { PgError } from '../runtime/errors.ts';
import type { Logger } from '../runtime/log.ts';
import { errorResponse } from '../wire/backend-messages.ts';
import type { Admitted } from './admission.ts';
import { findNode, NoNode, type Search } from './attempts.ts';
import type { Conversation } from './core/conversation.ts';
import type { Endpoint, Members } from './core/members.ts';
import type { Plan } from './core/plan.ts';
import { acceptsWrites, isTransient, type Upstream } from './login.ts';
import type { RouterMetrics } from './metrics.ts';
import type { NodeTls } from './node-connection.ts';
import { catchUp, hasCommitted, openFailedBlock, restoreSettings, restoreStatements } from './restore.ts';

/** The milliseconds for which a planned move may delay a session. */
const PLANNED_TIMEOUT = 5000;

/** What all sessions of a router share. */
export interface Shared {
  readonly members: Members;
  readonly tls: NodeTls | undefined;
  /** The milliseconds for which a session waits for a node. */
  readonly timeout: number;
  readonly repeats: boolean;
  readonly repeatBytes: number;
  readonly metrics: RouterMetrics;
  readonly log: Logger;
}

export interface Destination {
  readonly upstream: Upstream;
  readonly plan: Exclude<Plan, { type: 'end' }>;
}

export class Mover {
  readonly #shared: Shared;
  readonly #conversation: Conversation;
  readonly #login: Pick<Search<unknown>, 'credentials' | 'signal'>;
  readonly #types: readonly string[];
  /** A cluster with another name, as after a restore, may lack commits that the session has seen. */
  readonly #cluster: string | undefined;

  constructor(shared: Shared, conversation: Conversation, admitted: Admitted, signal: AbortSignal) {
    this.#shared = shared;
    this.#conversation = conversation;
    this.#login = { credentials: admitted.credentials, signal };
    this.#types = admitted.types;
    this.#cluster = admitted.upstream.endpoint.status?.cluster;
  }

  /** Prepares a better node for an idle session that still has its connection. Throws NoNode. */
  leave(from: Endpoint, plan: Destination['plan']): Promise<Destination> {
    const candidates = this.#candidates();
    return findNode(this.#shared, {
      ...this.#login,
      candidates: () => (candidates.includes(from) ? candidates.slice(0, candidates.indexOf(from)) : candidates),
      deadline: performance.now() + PLANNED_TIMEOUT,
      persists: () => false,
      prepare: (upstream) => this.#restore(upstream, plan),
    });
  }

  /** Prepares a node after an interruption. Returns the ErrorResponse instead if the session must end. */
  async recover(from: Endpoint): Promise<Destination | Buffer> {
    const conversation = this.#conversation;
    const { interruption } = conversation;
    const deadline = performance.now() + this.#shared.timeout;
    const isFinal =
      interruption?.type === 'ended' || (interruption?.type === 'terminated' && (await this.#isUp(from, deadline)));
    const nextPlan = (): Destination['plan'] | Buffer => {
      const { plan } = conversation;
      if (isFinal) return interruption.error;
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
      const candidates = (): Endpoint[] => this.#candidates();
      return await findNode(this.#shared, { ...this.#login, candidates, deadline, prepare, persists: () => true });
    } catch (error) {
      if (!(error instanceof NoNode)) throw error;
      if (conversation.commitInDoubt !== undefined) this.#shared.metrics.resolved('unknown');
      return errorResponse(conversation.errorFor(error.message));
    }
  }

  #candidates(): Endpoint[] {
    const isUsable = ({ status }: Endpoint): boolean =>
      status !== undefined && status.cluster === (this.#cluster ?? status.cluster);
    return this.#shared.members.choose().filter(isUsable);
  }

  /** A shutdown and pg_terminate_backend() give the same error. Only after the latter does the node accept logins. */
  async #isUp(endpoint: Endpoint, deadline: number): Promise<boolean> {
    const prepare = (upstream: Upstream): Promise<boolean> => {
      upstream.connection.close();
      return Promise.resolve(acceptsWrites(upstream));
    };
    const search = { ...this.#login, candidates: () => [endpoint], deadline, prepare, persists: () => false };
    return await findNode(this.#shared, search).catch((error: unknown) => {
      const { cause } = error as NoNode;
      return !isTransient(cause) || (cause instanceof PgError && cause.sqlstate === '53300');
    });
  }

  async #resolveCommit({ connection }: Upstream): Promise<void> {
    const gid = this.#conversation.commitInDoubt;
    if (gid === undefined) return;
    const isCommitted = await hasCommitted(connection, gid);
    this.#shared.metrics.resolved(isCommitted ? 'committed' : 'aborted');
    this.#conversation.resolve(isCommitted);
  }

  async #restore(upstream: Upstream, plan: Destination['plan']): Promise<Destination> {
    const { connection } = upstream;
    if (!connection.cooperates) throw new Error('its proxy is too old');
    if (!acceptsWrites(upstream)) throw new Error('it does not accept writes');
    await catchUp(connection);
    await restoreSettings(connection, plan.state, this.#types);
    const omitted = await restoreStatements(connection, plan.state.commands, this.#conversation.statementsFor(plan));
    for (const detail of omitted) this.#shared.log.info({ detail }, 'a prepared statement is no longer valid');
    if (plan.type === 'fail' && plan.isInBlock)
      await openFailedBlock(connection, this.#conversation.knowsOfFailure(plan));
    return { upstream, plan };
  }
}
