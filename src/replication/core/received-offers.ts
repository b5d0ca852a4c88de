import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { OFFER_LIFETIME, type HeadStartMessage, type Offer } from './offer.ts';

/**
 * How a head start can end:
 *
 * - `used`: the transaction's replay continued it, and prepared the transaction.
 * - `withdrawn`: the origin rolled the changes back or changed the schema, or either node lost the other.
 * - `yielded`: it gave way to a lock, a waiter, a schema change or another replay.
 * - `failed`: it had an error, before or after the replay continued it.
 */
export type HeadStartOutcome = 'used' | 'withdrawn' | 'yielded' | 'failed';

export type Unused = Exclude<HeadStartOutcome, 'used'>;

/**
 *   offered ──gets a session──▶ running ──the transaction's replay begins──▶ adopted
 *      │                          ▼
 *      │                     rolling back
 *      │                          ▼
 *      └─────────────────────▶ abandoned
 */
export type HeadStartState = 'offered' | 'running' | 'adopted' | 'rolling back' | 'abandoned';

/** One member's state for one offered transaction. The object stays the same for as long as the head start lasts. */
export interface Progress {
  readonly origin: NodeId;
  readonly offer: Offer;
  readonly state: HeadStartState;
  /** The number of bytes that may be replayed now. */
  readonly ready: number;
}

export type MemberEvent =
  | { readonly type: 'offer'; readonly from: NodeId; readonly offer: Offer }
  | { readonly type: 'withdrawal'; readonly from: NodeId; readonly name: Gid }
  | { readonly type: 'link-down'; readonly peer: NodeId }
  | { readonly type: 'begun'; readonly name: Gid }
  /** The transaction's replay has taken over the session. Ignored unless the head start is running. */
  | { readonly type: 'adopted'; readonly name: Gid }
  | { readonly type: 'obstacle'; readonly name: Gid; readonly outcome: Unused; readonly reason: string }
  | { readonly type: 'rolled-back'; readonly name: Gid }
  | { readonly type: 'tick' };

export type MemberEffect =
  | { readonly type: 'send'; readonly to: NodeId; readonly message: HeadStartMessage }
  /** Asks for a session. It is repeated at each tick until `begun`. */
  | { readonly type: 'begin'; readonly progress: Progress }
  /** More bytes are ready, or the head start has been adopted. */
  | { readonly type: 'changed'; readonly progress: Progress }
  | { readonly type: 'roll-back'; readonly progress: Progress; readonly outcome: Unused; readonly reason: string };

/** What this node knows from the decision log. */
export interface MemberView {
  /** Whether both that node and this one are members. */
  isPeer(node: NodeId): boolean;
  /** The index up to which this node has committed the log. */
  committed(): LogIndex;
}

interface Entry extends Progress {
  offer: Offer;
  state: HeadStartState;
  ready: number;
  /** The earliest offer whose `dependsOn` this node may not have committed. */
  awaited: Offer;
  heardAt: number;
  /** True if the entry stays only until its rollback is complete. */
  hasEnded: boolean;
}

/** Decides how far this node replays the offers of other nodes, and when it stops (docs/internals/head-start.md). */
export class ReceivedOffers {
  readonly #view: MemberView;
  /** An entry stays until its offer ends, so that a repeated offer does not restart an abandoned head start. */
  readonly #entries = new Map<Gid, Entry>();
  /** When each offer was withdrawn. An offer from an earlier connection can arrive after its withdrawal. */
  readonly #withdrawnAt = new Map<Gid, number>();
  #effects: MemberEffect[] = [];

  constructor(view: MemberView) {
    this.#view = view;
  }

  get needsTicks(): boolean {
    return this.#entries.size + this.#withdrawnAt.size > 0;
  }

  get running(): Progress[] {
    return [...this.#entries.values().filter(({ state }) => state === 'running')];
  }

  /** Returns the head start that the replay of this transaction may adopt. */
  find(gid: Gid): Progress | undefined {
    return this.#entries.values().find(({ offer }) => offer.gid === gid);
  }

  /** `now` is in monotonic milliseconds. */
  step(event: MemberEvent, now: number): MemberEffect[] {
    this.#handle(event, now);
    const effects = this.#effects;
    this.#effects = [];
    return effects;
  }

  #handle(event: MemberEvent, now: number): void {
    if (event.type === 'offer') return this.#onOffer(event.from, event.offer, now);
    if (event.type === 'withdrawal') return this.#onWithdrawal(event.from, event.name, now);
    if (event.type === 'tick') return this.#onTick(now);
    if (event.type === 'link-down') {
      for (const entry of this.#entries.values())
        if (entry.origin === event.peer) this.#end(entry, 'the link to the origin is down');
      return;
    }
    const entry = this.#entries.get(event.name);
    if (entry === undefined) return;
    switch (event.type) {
      case 'begun':
        if (entry.state === 'offered') entry.state = 'running';
        return;
      case 'adopted':
        if (entry.state !== 'running') return;
        entry.state = 'adopted';
        return void this.#effects.push({ type: 'changed', progress: entry });
      case 'obstacle':
        return this.#abandon(entry, event.outcome, event.reason);
      case 'rolled-back':
        return this.#onRolledBack(entry);
    }
  }

  #onOffer(origin: NodeId, offer: Offer, now: number): void {
    const { name } = offer;
    if (this.#withdrawnAt.has(name)) return;
    let entry = this.#entries.get(name);
    if (entry === undefined) {
      // The replay of a transaction that has its gid may have begun already.
      if (offer.gid !== undefined) return;
      entry = { origin, offer, state: 'offered', ready: 0, awaited: offer, heardAt: now, hasEnded: false };
      this.#entries.set(name, entry);
    }
    entry.heardAt = now;
    if (offer.gid !== undefined || offer.length > entry.offer.length) entry.offer = offer;
    this.#advance(entry);
  }

  /**
   * Checks which bytes have become ready. An offer keeps waiting although later ones arrive, because under steady
   * commits this node may never have committed what the latest depends on.
   */
  #advance(entry: Entry): void {
    if (!this.#view.isPeer(entry.origin)) return this.#abandon(entry, 'withdrawn', 'a node is not a member');
    const { offer, awaited, ready } = entry;
    const committed = this.#view.committed();
    if (committed >= awaited.dependsOn) [entry.ready, entry.awaited] = [Math.max(ready, awaited.length), offer];
    if (committed >= offer.dependsOn) entry.ready = offer.length;
    if (entry.state === 'offered' && entry.ready > 0) this.#effects.push({ type: 'begin', progress: entry });
    if (entry.state === 'running' && entry.ready > ready) this.#effects.push({ type: 'changed', progress: entry });
  }

  /** Does nothing if the head start is adopted, because the transaction then has the priority of its gid. */
  #abandon(entry: Entry, outcome: Unused, reason: string): void {
    if (entry.state === 'offered') entry.state = 'abandoned';
    if (entry.state !== 'running') return;
    entry.state = 'rolling back';
    this.#effects.push({ type: 'roll-back', progress: entry, outcome, reason });
  }

  #end(entry: Entry, reason: string): void {
    this.#abandon(entry, 'withdrawn', reason);
    entry.hasEnded = true;
    if (entry.state !== 'rolling back') this.#entries.delete(entry.offer.name);
  }

  #onWithdrawal(from: NodeId, name: Gid, now: number): void {
    this.#withdrawnAt.set(name, now);
    const entry = this.#entries.get(name);
    if (entry !== undefined) this.#end(entry, 'the origin has withdrawn it');
    if (!this.#entries.has(name)) this.#confirm(from, name);
  }

  #onRolledBack(entry: Entry): void {
    const { name } = entry.offer;
    entry.state = 'abandoned';
    if (entry.hasEnded) this.#entries.delete(name);
    if (this.#withdrawnAt.has(name)) this.#confirm(entry.origin, name);
  }

  #confirm(to: NodeId, name: Gid): void {
    this.#effects.push({ type: 'send', to, message: { t: 'offer-ended', name } });
  }

  #onTick(now: number): void {
    for (const [name, at] of this.#withdrawnAt) if (now - at > OFFER_LIFETIME) this.#withdrawnAt.delete(name);
    for (const entry of this.#entries.values()) {
      if (now - entry.heardAt > OFFER_LIFETIME) this.#end(entry, 'the origin is silent');
      else this.#advance(entry);
    }
  }
}
