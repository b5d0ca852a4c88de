import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { Members } from '../../../commit/core/types.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../../runtime/ids.ts';
import type { Wait } from './long-transactions.ts';
import { ClaimTable } from './claim-table.ts';
import { subtractTimes, type ClaimsMessage, type Ruling, type RulingsMessage } from './claim.ts';
import type { LeaseNodeSettings } from './settings.ts';

export interface ArbiterView {
  readonly members: () => Members;
  readonly waits: () => readonly Wait[];
  readonly send: (to: NodeId, message: RulingsMessage) => void;
  /** Called when a claim is dropped because its node does not answer. */
  readonly expired: (gid: Gid) => void;
}

/**
 * How completely the arbiter knows a member's claims. Any state becomes `complete` when the member sends a full list.
 */
type Knowledge =
  /**
   * The member has yet to report all its claims in this lease term and epoch. It may hold any scope, so the arbiter
   * grants nothing to any node.
   */
  | { readonly name: 'none' }
  | { readonly name: 'complete'; readonly at: number }
  /**
   * The arbiter may lack some of the member's claims: an incremental report was lost, or the member stopped answering
   * and its claims were dropped. Unlike in state `none`, the arbiter still grants requests.
   */
  | { readonly name: 'partial' };

/** The arbiter's state for the claim reports of one member. */
interface Reporter {
  readonly epoch: Epoch | undefined;
  serial: number;
  knowledge: Knowledge;
  askedAt: number;
  /** The time of the arbiter's first unanswered request for a list of all the member's claims. */
  silentSince: number | undefined;
}

/**
 * Grants scopes during one lease term. The arbiter keeps claims only in memory. Every node knows its own claims, and
 * reports them all to a new arbiter or after a lost message.
 */
export class Arbiter {
  readonly term: LogIndex;
  readonly #settings: LeaseNodeSettings;
  readonly #view: ArbiterView;
  readonly #table: ClaimTable;
  readonly #reporters = new Map<NodeId, Reporter>();
  readonly #outbox = new Map<NodeId, { readonly rulings: Ruling[]; wantsAll: boolean }>();
  #decidedAt = -Infinity;
  #lastWriter: { readonly node: NodeId; readonly since: number } | undefined;

  constructor(term: LogIndex, settings: LeaseNodeSettings, view: ArbiterView) {
    this.term = term;
    this.#settings = settings;
    this.#view = view;
    this.#table = new ClaimTable(settings, (node, ruling) => this.#messageFor(node).rulings.push(ruling));
  }

  get needsTimer(): boolean {
    return this.#table.needsTimer;
  }

  /**
   * Returns the peer, if any, that has been the only node to request scopes for a while. Moving the lease to that peer
   * would save it a round trip for each request.
   */
  soleWriter(now: number): NodeId | undefined {
    const { self, lease } = this.#settings;
    const { node = self, since = now } = this.#lastWriter ?? {};
    if (node === self || now - since < LEASE_TIMES.soleWriterAfter(lease) || this.#table.hasRequests) return undefined;
    return this.#table.gidsOf(node).length > 0 ? node : undefined;
  }

  onClaims(from: NodeId, { serial, isComplete, claims, ended }: ClaimsMessage, now: number): void {
    const reporter = this.#reporter(from, now);
    if (serial <= reporter.serial) return;
    if (isComplete) {
      const open = new Set(claims.map(([{ gid }]) => gid));
      for (const gid of this.#table.gidsOf(from)) if (!open.has(gid)) this.#table.end(gid, now);
      // Reply even if there is nothing to say: a node that gets no reply times out and proceeds without its scopes.
      this.#messageFor(from);
    }
    const wasComplete = reporter.knowledge.name === 'complete';
    if (isComplete || (wasComplete && serial === reporter.serial + 1))
      reporter.knowledge = { name: 'complete', at: now };
    else if (wasComplete) reporter.knowledge = { name: 'partial' };
    reporter.serial = serial;
    reporter.silentSince = undefined;
    for (const gid of ended) this.#table.end(gid, now);
    for (const [claim, ages] of claims) {
      this.#table.update(from, claim, subtractTimes(now, ages), now);
      if (claim.wanted !== undefined && this.#lastWriter?.node !== from) this.#lastWriter = { node: from, since: now };
    }
    this.#decidedAt = -Infinity;
  }

  /** Decides requests for scopes, and sends the results. The lease holder must call this after every event. */
  advance(now: number): void {
    const { hasRequests, needsTimer } = this.#table;
    const interval = needsTimer ? LEASE_TIMES.fastRoundInterval : LEASE_TIMES.roundInterval;
    if (hasRequests && now - this.#decidedAt >= interval) {
      this.#decidedAt = now;
      const members = this.#view.members();
      for (const node of this.#reporters.keys()) if (!members.has(node)) this.#dropClaimsOf(node, now);
      const reporters = [...members.keys()].map((node) => this.#reporter(node, now));
      if (reporters.every(({ knowledge }) => knowledge.name !== 'none')) this.#table.decide(this.#view.waits, now);
      if (this.#table.hasRequests) for (const node of members.keys()) this.#refresh(node, now);
    }
    for (const [to, { rulings, wantsAll }] of this.#outbox) {
      this.#outbox.delete(to);
      this.#view.send(to, { t: 'rulings', term: this.term, rulings, wantsAll });
    }
  }

  verify(): void {
    this.#table.verify();
  }

  /**
   * Periodically asks a member for all its claims, because the message that ended a claim may have been lost. Drops the
   * member's claims if it stays silent.
   */
  #refresh(node: NodeId, now: number): void {
    const reporter = this.#reporter(node, now);
    const { knowledge } = reporter;
    if (knowledge.name === 'complete' && now - knowledge.at < this.#settings.resendAfter) return;
    if (now - reporter.askedAt < LEASE_TIMES.requestInterval(this.#settings)) return;
    reporter.askedAt = now;
    reporter.silentSince ??= now;
    this.#messageFor(node).wantsAll = true;
    if (now - reporter.silentSince < LEASE_TIMES.claimExpiry(this.#settings)) return;
    for (const gid of this.#table.gidsOf(node)) this.#view.expired(gid);
    this.#dropClaimsOf(node, now);
    this.#reporter(node, now).knowledge = { name: 'partial' };
  }

  #reporter(node: NodeId, now: number): Reporter {
    const epoch = this.#view.members().get(node);
    const known = this.#reporters.get(node);
    if (known !== undefined && known.epoch === epoch) return known;
    this.#dropClaimsOf(node, now);
    const reporter: Reporter = {
      epoch,
      serial: 0,
      knowledge: { name: 'none' },
      askedAt: -Infinity,
      silentSince: undefined,
    };
    this.#reporters.set(node, reporter);
    return reporter;
  }

  #dropClaimsOf(node: NodeId, now: number): void {
    this.#reporters.delete(node);
    for (const gid of this.#table.gidsOf(node)) this.#table.end(gid, now);
  }

  #messageFor(node: NodeId): { readonly rulings: Ruling[]; wantsAll: boolean } {
    const message = this.#outbox.get(node) ?? { rulings: [], wantsAll: false };
    this.#outbox.set(node, message);
    return message;
  }
}
