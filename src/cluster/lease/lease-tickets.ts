import { performance } from 'node:perf_hooks';
import { LEASE_TIMES } from '../../commit/core/lease-times.ts';
import * as reports from '../../commit/core/reports.ts';
import { parseGid } from '../../commit/gid.ts';
import type {
  ClaimHandle,
  ClaimNotice,
  Claims,
  HeadStartLocks,
  Lease,
  LeaseRequest,
  LeaseTicket,
  TicketState,
} from '../../ports/lease.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import type { LockSchemaChanges, SchemaCursor } from '../../sql/scopes/schema.ts';
import type { WideScope } from '../../sql/scopes/wide.ts';
import type { LeaseAgentEffect } from '../core/lease/lease-agent.ts';
import type { LocalNode, OpenLocks, Replica } from '../ports.ts';
import { MigrationWaits, type MigrationWaitsOptions, type TableWaitStatus } from './migrations.ts';
import { OpenSchemaChanges } from './schema-waits.ts';
import { WaitSearch, type WaitSearchOptions } from './wait-search.ts';

/** Hooks for metrics. */
export interface LeaseObserver {
  /** Records a finished wait for the lease. `isHeld` is false if the transaction runs without the lease. */
  waited(seconds: number, isHeld: boolean): void;
  event(event: 'acquired' | 'revoked' | 'deadlock'): void;
  wide(scope: WideScope): void;
}

export interface LeaseTicketsOptions extends MigrationWaitsOptions, WaitSearchOptions {
  readonly isDefault: () => boolean;
  readonly replica: MigrationWaitsOptions['replica'] &
    Pick<Replica, 'standIns' | 'headStarts' | 'openLocks' | 'lockWaits' | 'lockSchema' | 'abortBackend'>;
  readonly observer: LeaseObserver;
}

export interface LeaseStatus {
  /** The node ID of the lease holder, or null while the cluster has no members. */
  readonly holder: number | null;
  /**
   * The transactions of this node's clients that are in one of these states:
   *
   * - `waiting`: the transaction waits for scopes, or for this node to become the lease holder.
   * - `revoked`: the transaction is still open, but has had to give up its scopes or the lease to another node.
   *
   * `seconds` is the time since the transaction last requested scopes or the lease.
   */
  readonly transactions: readonly { gid: Gid; pid: number; state: TicketState; seconds: number }[];
  readonly tableWaits: readonly TableWaitStatus[];
}

/** A local transaction that has asked for scopes, for this node to become the lease holder, or for both. */
interface LeaseTransaction {
  readonly request: LeaseRequest;
  readonly locks: OpenLocks;
  askedAt: number;
  /** The first table in the transaction's latest request for scopes. */
  table: string;
  ticket?: LeaseTicket & { state: TicketState };
  wake?: (() => void) | undefined;
  listener?: (notice: ClaimNotice) => void;
}

/**
 * Connects this node's sessions and its PostgreSQL to the lease's state machines, and performs their effects.
 * core/lease/lease-agent.ts has the overview.
 */
export class LeaseTickets implements Lease, Claims {
  readonly waits: MigrationWaits;
  readonly schemaWaits: OpenSchemaChanges;
  readonly #options: LeaseTicketsOptions;
  readonly #search: WaitSearch;
  readonly #transactions = new Map<Gid, LeaseTransaction>();
  /** The callbacks to sessions. They are deferred until all effects of the core's current step are performed. */
  readonly #callbacks: (() => void)[] = [];
  #wasHeld = false;
  #arbiterTimer: NodeJS.Timeout | undefined;

  constructor(options: LeaseTicketsOptions) {
    this.#options = options;
    this.waits = new MigrationWaits(options, (backend) =>
      [...this.#transactions.values()].some(
        ({ request }) => request.backend === backend && this.#awaitsScope(request.gid),
      ),
    );
    this.schemaWaits = new OpenSchemaChanges(options);
    this.#search = new WaitSearch(options, this.#transactions);
  }

  get #node(): LocalNode {
    return this.#options.node();
  }

  get isDefault(): boolean {
    return this.#options.isDefault();
  }

  get isAvailable(): boolean {
    return this.#node.core.logState.members.size > 1;
  }

  get migrations(): MigrationWaits {
    return this.waits;
  }

  get headStarts(): HeadStartLocks {
    return this.#options.replica.headStarts;
  }

  get claims(): Claims {
    return this;
  }

  admit(after: number): LogIndex | PgError {
    return this.#node.core.leases.tenure.admit(after);
  }

  async schema(database: string, after: SchemaCursor | undefined): Promise<LockSchemaChanges | undefined> {
    try {
      return await this.#options.replica.lockSchema(database, after);
    } catch (error) {
      this.#options.log.warn({ err: error, database }, 'could not read the keys of tables, so unrelated writes wait');
      return undefined;
    }
  }

  reportWide(scope: WideScope): void {
    this.#options.observer.wide(scope);
  }

  open(transaction: LeaseRequest, listener: (notice: ClaimNotice) => void): ClaimHandle {
    const tracked = this.#track(transaction);
    tracked.listener = listener;
    return {
      step: (step) => {
        if (step.type === 'ask') [tracked.askedAt, tracked.table] = [performance.now(), step.scopes[0].table];
        this.#node.step({ type: 'claim', transaction, step });
      },
      end: () => this.#end(transaction.gid),
    };
  }

  request(request: LeaseRequest, wake: () => void): LeaseTicket {
    const { gid } = request;
    const tracked = this.#track(request);
    const ticket = (tracked.ticket = {
      state: 'waiting' as TicketState,
      renew: (): void => {
        ticket.state = 'waiting';
        tracked.askedAt = performance.now();
        // Do not call `wake` if the lease is granted synchronously.
        tracked.wake = undefined;
        this.#node.step({ type: 'lease-enter', gid, hasScopes: true });
        tracked.wake = wake;
      },
      hurry: () => this.#node.step({ type: 'lease-hurry' }),
      end: () => this.#end(gid),
    });
    ticket.renew();
    return ticket;
  }

  #track(request: LeaseRequest): LeaseTransaction {
    const { gid, database, backend } = request;
    const known = this.#transactions.get(gid);
    if (known !== undefined) return known;
    const tracked = { request, locks: this.#options.replica.openLocks(database, backend), askedAt: 0, table: '' };
    this.#transactions.set(gid, tracked);
    return tracked;
  }

  #end(gid: Gid): void {
    this.waits.stop(gid);
    if (this.#transactions.delete(gid) && this.#node.core.leases.has(gid))
      this.#node.step({ type: 'lease-leave', gid });
  }

  #awaitsScope(gid: Gid): boolean {
    return this.#node.core.leases.claims.get(gid)?.claim.wanted !== undefined;
  }

  get status(): LeaseStatus {
    const { logState, leases } = this.#node.core;
    const now = performance.now();
    const ofClients = [...this.#transactions.values()].filter(({ request }) => request.backend !== 0);
    const transactions = ofClients.flatMap(({ request: { gid, backend }, ticket, askedAt }) => {
      const isWaiting = ticket?.state === 'waiting' || this.#awaitsScope(gid);
      if (!isWaiting && ticket?.state !== 'revoked' && !leases.long.own.has(gid)) return [];
      return { gid, pid: backend, state: isWaiting ? 'waiting' : 'revoked', seconds: (now - askedAt) / 1000 } as const;
    });
    const tableWaits = [
      ...this.waits.list(),
      ...this.schemaWaits.list(),
      ...ofClients.flatMap((tracked) => this.#waitsOf(tracked)),
    ];
    return { holder: logState.leaseHolder?.node ?? null, transactions, tableWaits };
  }

  #waitsOf({ request, table }: LeaseTransaction): TableWaitStatus[] {
    const { claims, long } = this.#node.core.leases;
    const blockers = this.#awaitsScope(request.gid)
      ? claims.get(request.gid)!.blockers
      : this.#search.standInsAwaitedBy(request.gid).map((gid) => ({ gid, table, backend: long.backendOf(gid) }));
    return blockers.map((blocker) => ({
      pid: request.backend,
      relation: blocker.table === '' ? null : blocker.table,
      blockingNode: parseGid(blocker.gid)?.node,
      blockingPid: blocker.backend,
    }));
  }

  get isHeld(): boolean {
    return this.#node.core.leases.tenure.isHeld;
  }

  perform(effect: LeaseAgentEffect): void {
    const { replica, observer, log } = this.#options;
    const { gid } = effect;
    if (effect.type === 'claim-expired')
      return log.warn({ gid }, `other nodes no longer wait for a transaction whose ${effect.silent} does not answer`);
    if (effect.type === 'drop-locks') return replica.standIns.drop(gid);
    if (effect.type === 'hold-locks') {
      const held = replica.standIns.hold(gid, effect.database, effect.locks, effect.isComplete);
      return void held.then((isHeld) => this.#node.step({ type: 'locks-held', gid, isHeld }));
    }
    const tracked = this.#transactions.get(gid);
    if (tracked === undefined) return;
    const seconds = (performance.now() - tracked.askedAt) / 1000;
    switch (effect.type) {
      case 'claim-notice':
        if (effect.notice.type === 'granted') observer.waited(seconds, effect.notice.isHeld);
        return void this.#callbacks.push(() => tracked.listener?.(effect.notice));
      case 'lease-granted':
        observer.waited(seconds, effect.isHeld);
        return this.#change(tracked, 'granted');
      case 'lease-revoked':
        observer.event('revoked');
        return this.#change(tracked, 'revoked');
      case 'lease-contested':
        return this.waits.contest(gid);
      case 'list-locks':
        if (tracked.listener !== undefined) observer.event('revoked');
        return void this.#listLocks(tracked, effect.isComplete);
      case 'lease-deadlock':
        return void replica.abortBackend(tracked.request.backend, reports.deadlock(effect.cycle)).then((ended) => {
          if (ended) observer.event('deadlock');
        });
    }
  }

  #change(tracked: LeaseTransaction, state: TicketState): void {
    if (tracked.ticket !== undefined) tracked.ticket.state = state;
    this.#callbacks.push(() => tracked.wake?.());
  }

  async #listLocks({ request, locks }: LeaseTransaction, isComplete: boolean): Promise<void> {
    const list = await locks.list(isComplete).catch((error: unknown) => {
      this.#options.log.warn({ err: error, gid: request.gid }, 'could not list the locks of a long transaction');
      return undefined;
    });
    this.#node.step({ type: 'locks-listed', ...request, list });
  }

  /** Called after each step of the core. Runs the deferred callbacks, and sets the arbiter's timer if needed. */
  progressed(): void {
    const { leases } = this.#node.core;
    if (leases.tenure.isHeld && !this.#wasHeld) this.#options.observer.event('acquired');
    this.#wasHeld = leases.tenure.isHeld;
    // A callback may re-enter this method. Taking callbacks from the shared queue one at a time keeps them in order.
    while (this.#callbacks.length > 0) this.#callbacks.shift()!();
    if (leases.claims.arbiter?.needsTimer !== true) return;
    this.#arbiterTimer ??= setTimeout(() => {
      this.#arbiterTimer = undefined;
      this.#node.step({ type: 'lease-time' });
    }, LEASE_TIMES.arbiterTimer).unref();
  }

  /** Drives the polling of lock waits. Must be called at short intervals. */
  tick(now: number): void {
    this.#search.tick(now);
  }
}
