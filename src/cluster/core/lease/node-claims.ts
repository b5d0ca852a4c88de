import type { LeaseHolder } from '../../../commit/core/lease-holder.ts';
import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { LogState } from '../../../commit/core/log-state.ts';
import type { ClaimStep, LeaseRequest } from '../../../ports/lease.ts';
import type { Epoch, Gid, NodeId } from '../../../runtime/ids.ts';
import { invariant } from './invariant.ts';
import type { Wait } from './long-transactions.ts';
import { Arbiter } from './arbiter.ts';
import { subtractTimes, type ClaimsMessage, type RulingsMessage } from './claim.ts';
import { OwnClaim, type ClaimEffect, type OwnClaimView } from './own-claim.ts';
import type { LeaseNodeSettings } from './settings.ts';

type Message = ClaimsMessage | RulingsMessage;

export interface NodeClaimsView extends Pick<OwnClaimView, 'shareLocks'> {
  /** This node's epoch, or 0 while it is not a member. */
  readonly epoch: () => Epoch;
  readonly acceptsWrites: () => boolean;
  readonly logState: () => Pick<LogState, 'leaseHolder' | 'members' | 'version'>;
  /** The lock waits on the servers of all members. */
  readonly waits: () => readonly Wait[];
  readonly emit: (effect: ClaimEffect | { type: 'send'; to: NodeId; message: Message }) => void;
}

/**
 * Reports the claims of this node's transactions to the arbiter. Also runs the arbiter while this node holds the lease.
 */
export class NodeClaims {
  readonly #settings: LeaseNodeSettings;
  readonly #view: NodeClaimsView;
  readonly #claimView: OwnClaimView;
  readonly #own = new Map<Gid, OwnClaim>();
  readonly #changed = new Set<Gid>();
  #arbiter: Arbiter | undefined;
  #leaseHolder: LeaseHolder | undefined;
  #epoch = 0 as Epoch;
  #serial = 0;
  /** When this node last reported all its claims to the current arbiter. Undefined if it has not done so yet. */
  #completeAt: number | undefined;
  #mustReportAll = false;
  #answeredAt = 0;
  #now = 0;

  constructor(settings: LeaseNodeSettings, view: NodeClaimsView) {
    this.#settings = settings;
    this.#view = view;
    this.#claimView = {
      shareLocks: view.shareLocks,
      emit: view.emit,
      changed: (gid) => this.#changed.add(gid),
    };
  }

  get arbiter(): Pick<Arbiter, 'needsTimer' | 'soleWriter'> | undefined {
    return this.#active;
  }

  get #active(): Arbiter | undefined {
    return this.#leaseHolder?.node === this.#settings.self && this.#arbiter?.term === this.#leaseHolder.term
      ? this.#arbiter
      : undefined;
  }

  get(gid: Gid): OwnClaim | undefined {
    return this.#own.get(gid);
  }

  get gids(): Iterable<Gid> {
    return this.#own.keys();
  }

  onStep(transaction: LeaseRequest, step: ClaimStep, now: number): void {
    const { gid } = transaction;
    if (step.type === 'ask' && !this.#own.has(gid)) this.#own.set(gid, new OwnClaim(transaction, this.#claimView, now));
    if (step.type === 'rolled-back') for (const own of this.#own.values()) own.onRollbackOf(gid);
    else this.#own.get(gid)?.onStep(step, now);
  }

  end(gid: Gid, now: number): void {
    this.#own.get(gid)?.admit(false, now);
    if (this.#own.delete(gid)) this.#changed.add(gid);
  }

  /** Ends a claim because this node's server does not answer. */
  expire(gid: Gid, now: number): void {
    this.end(gid, now);
    this.#view.emit({ type: 'claim-expired', gid, silent: 'server' });
  }

  get #waiting(): OwnClaim[] {
    return [...this.#own.values()].filter(({ claim }) => claim.wanted !== undefined);
  }

  /** The waits for scopes that deadlock detection must follow. */
  get waits(): Wait[] {
    return this.#waiting.flatMap(({ claim, blockers }) =>
      blockers.filter(({ mayDeadlock }) => mayDeadlock).map(({ gid }): Wait => [claim.gid, gid]),
    );
  }

  /**
   * Whether a request, a recall or an attempt has been pending for long. The local server's lock waits must then be
   * polled, because the arbiter may need to know which transactions block each other.
   */
  isStalled(now: number): boolean {
    const { lease } = this.#settings;
    return [...this.#own.values()].some(({ claim, times, isContested, attempt }) =>
      claim.wanted === undefined
        ? (isContested && now - times.active > LEASE_TIMES.shortPatience(lease)) || attempt?.isSlow(now, lease) === true
        : now - times.asked > LEASE_TIMES.requestStalledAfter(lease),
    );
  }

  /** Passes the local server's lock waits to the statements that can step back. */
  onWaits(waits: readonly Wait[], now: number): void {
    const holders = new Map<string, string[]>(waits.map(([waiter]) => [waiter, []]));
    for (const [waiter, holder] of waits) holders.get(waiter)!.push(holder);
    // A blocker without a local claim is a stand-in.
    const isLong = (gid: Gid): boolean => this.#own.get(gid)?.claim.isLong ?? true;
    for (const own of this.#own.values()) own.onWaits({ holders, isLong }, now, this.#settings.lease);
  }

  onMessage(from: NodeId, message: Message, now: number): void {
    if (message.t === 'claims') return this.#arbiterFor(message)?.onClaims(from, message, now);
    if (from !== this.#leaseHolder?.node || message.term !== this.#leaseHolder.term) return;
    this.#answeredAt = now;
    this.#mustReportAll ||= message.wantsAll;
    for (const ruling of message.rulings) this.#own.get(ruling.gid)?.onRuling(ruling, now);
  }

  /**
   * Returns the arbiter for the message's lease term, or undefined if that term is over. Creates the arbiter on demand,
   * because claims can arrive before this node has read the log entry that makes it the lease holder.
   */
  #arbiterFor({ term }: ClaimsMessage): Arbiter | undefined {
    if (this.#arbiter?.term === term) return this.#arbiter;
    if (term < (this.#arbiter?.term ?? this.#leaseHolder?.term ?? 0)) return undefined;
    return (this.#arbiter = new Arbiter(term, this.#settings, {
      members: () => this.#view.logState().members,
      waits: this.#view.waits,
      send: (to, message) => this.#send(to, message),
      expired: (gid) => this.#view.emit({ type: 'claim-expired', gid, silent: 'proxy' }),
    }));
  }

  tick(now: number): void {
    const { resendAfter } = this.#settings;
    for (const own of this.#own.values()) own.tick(now, LEASE_TIMES.sharingPatience(this.#settings));
    const longest = LEASE_TIMES.arbiterTimeout(this.#settings, this.#view.acceptsWrites());
    for (const own of this.#waiting) {
      if (now - Math.max(own.times.asked, this.#answeredAt) > longest) own.admit(false, now);
      // The request or its grant may have been lost.
      else if (now - Math.max(own.times.asked, this.#completeAt ?? 0) >= resendAfter) this.#mustReportAll = true;
    }
  }

  /** Follows changes of the lease holder, reports claims and runs the arbiter. Must be called after every event. */
  advance(now: number): void {
    this.#now = now;
    this.#followLog(now);
    do {
      if (this.#mustReport) this.#report(now);
      this.#active?.advance(now);
    } while (this.#mustReport);
    invariant(this.#epoch !== 0 || this.#own.size === 0, 'only a member has claims');
  }

  verify(): void {
    this.#arbiter?.verify();
  }

  get #mustReport(): boolean {
    return this.#mustReportAll || this.#changed.size > 0;
  }

  #followLog(now: number): void {
    const leaseHolder = this.#view.logState().leaseHolder;
    const epoch = this.#view.epoch();
    // The transactions of an earlier epoch cannot commit.
    if (epoch !== this.#epoch || epoch === 0) for (const gid of this.gids) this.end(gid, now);
    if (
      epoch === this.#epoch &&
      leaseHolder?.term === this.#leaseHolder?.term &&
      leaseHolder?.node === this.#leaseHolder?.node
    )
      return;
    if (leaseHolder?.term !== this.#arbiter?.term) this.#arbiter = undefined;
    this.#epoch = epoch;
    this.#leaseHolder = leaseHolder;
    this.#completeAt = undefined;
    this.#mustReportAll = this.#own.size > 0;
  }

  #report(now: number): void {
    const isComplete = this.#mustReportAll || this.#completeAt === undefined;
    const gids = [...(isComplete ? this.#own : this.#changed).keys()];
    this.#changed.clear();
    this.#mustReportAll = false;
    if (this.#leaseHolder === undefined) return;
    if (isComplete) this.#completeAt = now;
    const open = gids.flatMap((gid) => this.#own.get(gid) ?? []);
    this.#send(this.#leaseHolder.node, {
      t: 'claims',
      term: this.#leaseHolder.term,
      serial: ++this.#serial,
      isComplete,
      claims: open.map(({ claim, times }) => [{ ...claim }, subtractTimes(now, times)]),
      ended: gids.filter((gid) => !this.#own.has(gid)),
    });
  }

  #send(to: NodeId, message: Message): void {
    if (to === this.#settings.self) this.onMessage(to, message, this.#now);
    else this.#view.emit({ type: 'send', to, message });
  }
}
