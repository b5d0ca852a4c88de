import { performance } from 'node:perf_hooks';
import { HOME_MOVES, LEASE_SINCE, MIGRATIONS_SINCE } from '../../commit/core/protocol-version.ts';
import * as reports from '../../commit/core/reports.ts';
import type { Lease, LeaseRequest, LeaseTicket, TicketState } from '../../ports/lease.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import type { LeaseAgentEffect } from '../core/lease-agent.ts';
import type { Wait } from '../core/long-transactions.ts';
import type { LocalNode, OpenLocks, Replica } from '../ports.ts';
import { MigrationWaits, type MigrationWaitsOptions, type TableWaitStatus } from './migrations.ts';
import { SerializableHome } from './serializable-home.ts';

/** Hooks for metrics. */
export interface LeaseObserver {
  /** A wait is over. `isHeld` is false if the transaction runs without the lease. */
  waited(seconds: number, isHeld: boolean): void;
  event(event: 'acquired' | 'revoked' | 'deadlock'): void;
}

export interface LeaseTicketsOptions extends MigrationWaitsOptions {
  readonly isDefault: () => boolean;
  readonly replica: MigrationWaitsOptions['replica'] &
    Pick<Replica, 'standIns' | 'openLocks' | 'lockWaits' | 'overruleBackend'>;
  readonly observer: LeaseObserver;
}

export interface LeaseStatus {
  /** Null while there is no member. */
  readonly holder: number | null;
  /** This node's transactions that wait for the lease or have outlasted it, and the seconds since they asked for it. */
  readonly transactions: readonly { gid: Gid; pid: number; state: TicketState; seconds: number }[];
  readonly tableWaits: readonly TableWaitStatus[];
}

/** Milliseconds between two searches for deadlocks, while there are long transactions or the lease is stalled. */
const DEADLOCK_CHECK = 500;

interface Ticket extends LeaseTicket {
  state: TicketState;
  askedAt: number;
  readonly request: LeaseRequest;
  readonly locks: OpenLocks;
  wake: (() => void) | undefined;
}

/** Joins this node's sessions and its PostgreSQL with the core's part for the write lease (core/lease-agent.ts). */
export class LeaseTickets implements Lease {
  readonly waits: MigrationWaits;
  readonly #options: LeaseTicketsOptions;
  readonly #serializable: SerializableHome;
  readonly #tickets = new Map<Gid, Ticket>();
  /** Sessions are woken after the core's step, when `#serializable` knows of it. */
  readonly #changed: Ticket[] = [];
  #wasHere = false;
  #checkedAt = 0;
  #hasWaits = false;

  constructor(options: LeaseTicketsOptions) {
    this.#options = options;
    this.waits = new MigrationWaits(options);
    this.#serializable = new SerializableHome(options.self);
  }

  get #node(): LocalNode {
    return this.#options.node();
  }

  get isDefault(): boolean {
    return this.#options.isDefault();
  }

  get isAvailable(): boolean {
    const { version, members } = this.#node.core.logState;
    return version >= LEASE_SINCE && members.size > 1;
  }

  get migrations(): MigrationWaits | undefined {
    return this.#node.core.logState.version >= MIGRATIONS_SINCE ? this.waits : undefined;
  }

  admit(after: number): LogIndex | PgError {
    return this.#serializable.admit(after, this.#node.core.logState.version >= HOME_MOVES);
  }

  request(request: LeaseRequest, wake: () => void): LeaseTicket {
    const { gid, database, backend } = request;
    const ticket: Ticket = {
      state: 'waiting',
      askedAt: 0,
      request,
      locks: this.#options.replica.openLocks(database, backend),
      wake: undefined,
      renew: () => this.#enter(ticket, wake),
      hurry: () => this.#node.step({ type: 'lease-hurry' }),
      end: () => this.#end(gid),
    };
    this.#tickets.set(gid, ticket);
    this.#enter(ticket, wake);
    return ticket;
  }

  /** The session needs no waking for a ticket that is granted at once. */
  #enter(ticket: Ticket, wake: () => void): void {
    ticket.state = 'waiting';
    ticket.askedAt = performance.now();
    ticket.wake = undefined;
    this.#node.step({ type: 'lease-enter', gid: ticket.request.gid });
    ticket.wake = wake;
  }

  #end(gid: Gid): void {
    this.waits.stop(gid);
    if (this.#tickets.delete(gid) && this.#node.core.leases.lease.has(gid))
      this.#node.step({ type: 'lease-leave', gid });
  }

  get status(): LeaseStatus {
    const now = performance.now();
    const transactions = [...this.#tickets.values()]
      .filter(({ state }) => state !== 'granted')
      .map(({ request: { gid, backend }, state, askedAt }) => ({
        gid,
        pid: backend,
        state,
        seconds: (now - askedAt) / 1000,
      }));
    return { holder: this.#node.core.logState.home?.node ?? null, transactions, tableWaits: this.waits.list() };
  }

  get isHeld(): boolean {
    return this.#serializable.isHere;
  }

  perform(effect: LeaseAgentEffect): void {
    const { replica, observer } = this.#options;
    const { gid } = effect;
    if (effect.type === 'drop-locks') return replica.standIns.drop(gid);
    if (effect.type === 'hold-locks') {
      const held = replica.standIns.hold(gid, effect.database, effect.locks, true);
      return void held.then(() => this.#node.step({ type: 'locks-held', gid }));
    }
    const ticket = this.#tickets.get(gid);
    if (ticket === undefined) return;
    switch (effect.type) {
      case 'lease-granted':
        observer.waited((performance.now() - ticket.askedAt) / 1000, effect.isHeld);
        return this.#change(ticket, 'granted');
      case 'lease-revoked':
        observer.event('revoked');
        return this.#change(ticket, 'revoked');
      case 'lease-contested':
        return this.waits.stop(gid);
      case 'list-locks':
        return void this.#listLocks(ticket);
      case 'lease-deadlock':
        return void replica.overruleBackend(ticket.request.backend, reports.deadlock(effect.cycle)).then((hasEnded) => {
          if (hasEnded) observer.event('deadlock');
        });
    }
  }

  #change(ticket: Ticket, state: TicketState): void {
    ticket.state = state;
    this.#changed.push(ticket);
  }

  async #listLocks({ request: { gid, database }, locks: open }: Ticket): Promise<void> {
    const locks = await open.list(false).catch((error: unknown) => {
      this.#options.log.warn({ err: error, gid }, 'could not list the locks of a long transaction');
      return undefined;
    });
    this.#node.step({ type: 'locks-listed', gid, database, locks: locks?.records });
  }

  /** The core has taken a step. */
  progressed(): void {
    const { logState, committed } = this.#node.core;
    this.#serializable.look(logState.home, logState.index, committed, performance.now());
    if (this.#serializable.isHere && !this.#wasHere) this.#options.observer.event('acquired');
    this.#wasHere = this.#serializable.isHere;
    if (this.#changed.length > 0) for (const { wake } of this.#changed.splice(0)) wake?.();
  }

  /** To be called often. */
  tick(now: number): void {
    const { lease, long } = this.#node.core.leases;
    if (now - this.#checkedAt < DEADLOCK_CHECK || !(long.any || this.#hasWaits || lease.isStalled(now))) return;
    this.#checkedAt = Infinity;
    void this.#findWaits().then((waits) => {
      this.#checkedAt = performance.now();
      this.#hasWaits = waits.length > 0;
      this.#node.step({ type: 'lease-waits', waits });
      this.#releaseAdvisoryWaiters();
    });
  }

  async #findWaits(): Promise<Wait[]> {
    const { replica } = this.#options;
    // A backend that has begun another transaction meanwhile must not inherit the waits of its previous one.
    const before = [...this.#tickets.values()].map(({ request }) => request);
    const blockers = before.length === 0 ? undefined : await replica.lockWaits();
    const own = new Map(before.filter(({ gid }) => this.#tickets.has(gid)).map(({ backend, gid }) => [backend, gid]));
    const waits: Wait[] = [];
    for (const [backend, waiter] of own) {
      const reached = new Set(blockers?.get(backend));
      for (const pid of reached) {
        const holder = own.get(pid) ?? replica.standIns.gidOf(pid);
        if (holder !== undefined) waits.push([waiter, holder]);
        else for (const further of blockers?.get(pid) ?? []) reached.add(further);
      }
    }
    return waits;
  }

  /** The search does not see waits for advisory locks, so such a waiter loses the stand-ins that block somebody. */
  #releaseAdvisoryWaiters(): void {
    const { long } = this.#node.core.leases;
    for (const [gid, { request }] of this.#tickets) {
      if (long.isAwaited(gid) && this.#options.waitsForAdvisoryLock(request.backend))
        this.#node.step({ type: 'lease-leave', gid });
    }
  }
}
