/**
 * Sends and receives the message `want-lease`, with which a node asks to become the lease holder. The message goes to
 * all members, so that every future lease holder knows of the request.
 */
import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { LogIndex, NodeId } from '../../../runtime/ids.ts';
import type { LeaseNodeSettings } from './settings.ts';
import type { Tickets } from './tickets.ts';

/** Decides when this node asks to become the lease holder. */
export class OwnRequest {
  readonly #settings: LeaseNodeSettings;
  #sentAt = -Infinity;
  #longPausedUntil = -Infinity;
  #isUrgent = false;

  constructor(settings: LeaseNodeSettings) {
    this.#settings = settings;
  }

  /** Whether a transaction with a short timeout has begun to wait since this node last acquired the lease. */
  get isUrgent(): boolean {
    return this.#isUrgent;
  }

  hurry(): void {
    if (!this.#isUrgent) this.#sentAt = -Infinity;
    this.#isUrgent = true;
  }

  isDue(tickets: Pick<Tickets, 'any' | 'areAllLong'>, now: number): boolean {
    if (!tickets.any('waiting') || now - this.#sentAt < LEASE_TIMES.requestInterval(this.#settings)) return false;
    return this.#isUrgent || now >= this.#longPausedUntil || !tickets.areAllLong('waiting');
  }

  onSent(now: number): void {
    this.#sentAt = now;
  }

  onNewTerm(): void {
    this.#sentAt = -Infinity;
  }

  onAcquired(): void {
    this.#isUrgent = false;
  }

  onLost(heldFor: number, now: number): void {
    this.#longPausedUntil = now + LEASE_TIMES.longTicketPause(this.#settings.lease, heldFor);
  }
}

interface PeerRequest {
  /** The latest lease term that the sender knew when it sent the request. */
  readonly leaseTerm: LogIndex;
  readonly isUrgent: boolean;
  readonly at: number;
}

/** Tracks the peers that have asked to become the lease holder, and chooses which is next. */
export class PeerRequests {
  readonly #settings: LeaseNodeSettings;
  readonly #requests = new Map<NodeId, PeerRequest>();
  /** For each node, the last lease term in which it held the lease. Its requests from before that term are obsolete. */
  readonly #lastTerms = new Map<NodeId, LogIndex>();

  constructor(settings: LeaseNodeSettings) {
    this.#settings = settings;
  }

  get any(): boolean {
    return this.#requests.size > 0;
  }

  get isUrgent(): boolean {
    return [...this.#requests.values()].some(({ isUrgent }) => isUrgent);
  }

  add(node: NodeId, request: PeerRequest): void {
    this.#requests.set(node, request);
  }

  onNewTerm(leaseHolder: NodeId, leaseTerm: LogIndex): void {
    this.#lastTerms.set(leaseHolder, leaseTerm);
  }

  /** Drops obsolete requests, and returns the next lease holder: the requesting nodes take turns in order of ID. */
  next(mayHold: (node: NodeId) => boolean, now: number): NodeId | undefined {
    for (const [node, { leaseTerm, at }] of this.#requests) {
      const isExpired = now - at > LEASE_TIMES.requestExpiry(this.#settings);
      if (isExpired || leaseTerm < (this.#lastTerms.get(node) ?? 0) || !mayHold(node)) this.#requests.delete(node);
    }
    const nodes = [...this.#requests.keys()].sort((a, b) => a - b);
    return nodes.find((node) => node > this.#settings.self) ?? nodes.at(0);
  }
}
