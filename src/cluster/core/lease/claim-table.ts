import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import type { Contention } from '../../../ports/lease.ts';
import type { Gid, NodeId } from '../../../runtime/ids.ts';
import { Overlap, overlapOfAll, type Scope } from '../../../sql/core/scopes.ts';
import { invariant } from './invariant.ts';
import type { Wait } from './long-transactions.ts';
import { grant, type Blocker, type Claim, type ClaimTimes, type Ruling } from './claim.ts';
import {
  conflictOf,
  isNonBlocking,
  verdictOn,
  neverWaits,
  skipsLocked,
  type Conflict,
  type ScopeHolder,
  type ClaimVerdict,
} from './verdict.ts';
import { checkRemovals } from './removals.ts';
import type { LeaseNodeSettings } from './settings.ts';
import { StepBacks } from './step-backs.ts';
import { WaitGraph } from './wait-graph.ts';

const MAX_BLOCKERS = 8;

interface Entry extends ScopeHolder {
  readonly node: NodeId;
  claim: Claim;
  changedAt: number;
  /** The sequence number (`claim.request`) of the last request that this arbiter has granted to the transaction. */
  granted: number | undefined;
  /** When the arbiter last recalled the claim or ordered stand-ins for it. Reset by each report or grant. */
  orderedAt: number;
}

/**
 * A transaction's pending request for scopes, created when its node reports `claim.wanted`. The request ends when it is
 * granted, refused, withdrawn or replaced, or when the claim ends.
 */
interface Request {
  readonly entry: Entry;
  readonly wanted: readonly Scope[];
  /** All claims of other nodes that hold an overlapping scope. */
  readonly conflicts: Map<Entry, Conflict>;
  /** An earlier request of another node, which must be granted first. */
  queuedBehind: Request | undefined;
  /**
   * The scopes in `wanted` for which this request may have to wait indefinitely. If there are any, a newer request
   * queues behind this request only if it is certain to overlap them. A stuck request would otherwise stall unrelated
   * work.
   */
  stuckAt: readonly Scope[];
  blockersReportedAt: number;
}

/** One pass of the arbiter over all pending requests, oldest first. */
interface Round {
  readonly now: number;
  readonly requests: readonly Request[];
  /**
   * The requests that this pass has granted because they were first in line. Overlapping requests of the same node may
   * then skip the queue.
   */
  readonly queueHeads: Request[];
  readonly blocked: ReadonlySet<string>;
  readonly waits: WaitGraph;
  /** The wait-for graph `waits`, plus an edge from each queued request to the earlier request ahead of it. */
  readonly queues: WaitGraph;
}

/** Stores the claims of all nodes, and decides their requests. Scopes conflict only between different nodes. */
export class ClaimTable {
  readonly #settings: LeaseNodeSettings;
  readonly #onRuling: (node: NodeId, ruling: Ruling) => void;
  readonly #entries = new Map<Gid, Entry>();
  readonly #requests = new Map<Entry, Request>();
  /** The requests that have arrived since the last call of `decide`. */
  readonly #arrivals: Request[] = [];
  readonly #stepBacks: StepBacks<Entry>;
  #nextRoundAt = -Infinity;
  #needsTimer = false;

  constructor(settings: LeaseNodeSettings, onRuling: (node: NodeId, ruling: Ruling) => void) {
    this.#stepBacks = new StepBacks(settings, this.#entries);
    this.#settings = settings;
    this.#onRuling = onRuling;
  }

  get hasRequests(): boolean {
    return this.#requests.size > 0 || this.#stepBacks.any;
  }

  /** Whether a timer must call `decide` again, because some request is waiting for a delay of a few milliseconds. */
  get needsTimer(): boolean {
    return this.#needsTimer && this.hasRequests;
  }

  gidsOf(node: NodeId): Gid[] {
    return [...this.#entries].filter(([, entry]) => entry.node === node).map(([gid]) => gid);
  }

  update(node: NodeId, reported: Claim, times: ClaimTimes, now: number): void {
    const claim = { ...reported };
    const known = this.#entries.get(claim.gid);
    const entry = known ?? { node, claim, times, changedAt: now, granted: undefined, orderedAt: -Infinity };
    const holdsSame = known !== undefined && areSame(known.claim.held, claim.held);
    if (entry.claim.request !== claim.request || claim.wanted === undefined) {
      this.#requests.delete(entry);
      this.#stepBacks.forget(entry);
    }
    this.#entries.set(claim.gid, entry);
    entry.claim = claim;
    entry.changedAt = now;
    entry.orderedAt = -Infinity;
    entry.times.active = Math.max(entry.times.active, times.active);
    // The node still waits for a request that was granted, so the grant is in transit or was lost. Send it again.
    if (claim.wanted !== undefined && entry.granted === claim.request) return this.#grant(entry, now);
    if (claim.wanted !== undefined && !this.#requests.has(entry)) {
      entry.times.asked = times.asked;
      if (!this.#stepBacks.suspend(entry)) this.#enqueue(entry, claim.wanted, now);
    }
    if (!holdsSame) for (const request of this.#requests.values()) updateConflict(request, entry, now);
  }

  #enqueue(entry: Entry, wanted: readonly Scope[], now: number): void {
    this.#assertOpen(entry);
    const blockersReportedAt = entry.times.asked;
    const request: Request = {
      entry,
      wanted,
      conflicts: new Map(),
      queuedBehind: undefined,
      stuckAt: [],
      blockersReportedAt,
    };
    this.#requests.set(entry, request);
    this.#arrivals.push(request);
    for (const holder of this.#entries.values()) updateConflict(request, holder, now);
  }

  end(gid: Gid, now: number): void {
    const entry = this.#entries.get(gid);
    if (entry === undefined) return;
    this.#entries.delete(gid);
    this.#stepBacks.forget(entry);
    this.#requests.delete(entry);
    for (const { conflicts } of this.#requests.values()) {
      if (!conflicts.delete(entry)) continue;
      // Other transactions on the same node may have looked idle only because they were waiting for the locks of the
      // ended transaction. So count their idle time from now.
      for (const { node, claim, times } of conflicts.keys())
        if (node === entry.node && claim.standIns === 'none') times.active = now;
    }
  }

  /**
   * Considers all pending requests, if the rate limit allows such a full pass. Otherwise grants only the new requests
   * that overlap nothing. `onServers` returns the lock waits that the nodes have reported.
   */
  decide(onServers: () => readonly Wait[], now: number): void {
    invariant(this.#requests.size <= this.#entries.size, 'a claim has at most one open request');
    const arrivals = this.#arrivals.splice(0);
    for (const request of arrivals)
      if (request.wanted.at(0)?.removalCheck === 'at once' && this.#requests.get(request.entry) === request)
        this.#answer(request.entry, now);
    if (now >= this.#nextRoundAt) return this.#runRound(onServers(), now);
    this.#needsTimer = true;
    for (const request of arrivals) if (this.#isUnrelated(request)) this.#answer(request.entry, now);
  }

  /** Whether the request is still pending and can be granted at once, as no other node holds or wants its scopes. */
  #isUnrelated(request: Request): boolean {
    if (this.#requests.get(request.entry) !== request || request.conflicts.size > 0) return false;
    return [...this.#requests.values()].every(
      (other) => other.entry.node === request.entry.node || overlapOf(other, request) === Overlap.none,
    );
  }

  #runRound(onServers: readonly Wait[], now: number): void {
    this.#nextRoundAt = Math.max(this.#nextRoundAt, now - LEASE_TIMES.roundCredit);
    this.#stepBacks.markUnblocked(onServers, now);
    for (const entry of this.#stepBacks.resume(onServers)) this.#enqueue(entry, entry.claim.wanted!, now);
    for (const [entry, blockers] of this.#stepBacks.reports(now)) this.#sendRuling(entry, 'wait', blockers);
    const requests = [...this.#requests.values()].sort((a, b) => a.entry.times.asked - b.entry.times.asked);
    const round: Round = {
      now,
      requests,
      queueHeads: [],
      blocked: new Set(onServers.map(([waiter]) => waiter)),
      waits: new WaitGraph(this.#waits(onServers, false)),
      queues: new WaitGraph(this.#waits(onServers, true)),
    };
    this.#needsTimer = false;
    for (const request of requests) this.#consider(request, round);
  }

  #delayNextRound(pairs: number): void {
    this.#nextRoundAt += pairs * (this.#settings.lease.pairCost ?? LEASE_TIMES.pairCost);
  }

  *#waits(onServers: readonly Wait[], withQueues: boolean): Iterable<Wait> {
    yield* onServers;
    yield* this.#stepBacks.waits();
    for (const { entry, conflicts, queuedBehind } of this.#requests.values()) {
      for (const holder of conflicts.keys()) yield [entry.claim.gid, holder.claim.gid];
      if (withQueues && queuedBehind !== undefined) yield [entry.claim.gid, queuedBehind.entry.claim.gid];
    }
  }

  #consider(request: Request, round: Round): void {
    const { entry, conflicts } = request;
    this.#assertOpen(entry);
    const { now } = round;
    const { lease } = this.#settings;
    const { slice, patience } = lease;
    const { gid, isUrgent } = entry.claim;
    const open = new Map<Entry, ClaimVerdict>();
    const holders = conflicts.size;
    this.#delayNextRound(holders + 1);
    for (const [holder, conflict] of conflicts) {
      const isBlocked = round.blocked.has(holder.claim.gid);
      const isCycle = (isBlocked || holder.claim.wanted !== undefined) && round.waits.hasPath(holder.claim.gid, gid);
      const verdict = verdictOn(conflict, holder, {
        now,
        slice,
        patience,
        holders,
        isUrgent,
        isCycle,
        isBlocked,
        requester: entry.claim,
      });
      if (verdict !== 'pass') open.set(holder, verdict);
      if (verdict === 'early') this.#needsTimer ||= conflict.locks === Overlap.possible || isNonBlocking(conflict);
      else if (verdict === 'wait') this.#needsTimer ||= now - holder.changedAt < slice;
      if (verdict === 'early' && this.#mayStopAt(conflict, request, now)) {
        request.queuedBehind = undefined;
        return;
      }
    }
    request.queuedBehind = open.size === 0 ? this.#requestAhead(request, round) : undefined;
    if (open.size === 0 && request.queuedBehind === undefined) return this.#answer(entry, now);
    const stuckAfter = ({ claim }: Entry): number =>
      round.blocked.has(claim.gid) ? LEASE_TIMES.blockedPatience(lease) : LEASE_TIMES.longPatience(lease);
    request.stuckAt = [...open].flatMap(([holder, verdict]) =>
      verdict === 'locked' || now - holder.times.active > stuckAfter(holder) ? conflicts.get(holder)!.wanted : [],
    );
    this.#recallOrShare(open, now);
    this.#reportBlockers(request, open, round);
  }

  /**
   * Whether a round may skip a request's remaining conflicts after this one has had the verdict `early`. That verdict
   * rules out a grant, recalls and stand-ins, and a request with SKIP LOCKED is never refused. The remaining verdicts
   * are thus needed only for `stuckAt`, orders to step back and the list of blockers, which can all wait until that
   * list is due.
   */
  #mayStopAt(conflict: Conflict, { wanted, blockersReportedAt }: Request, now: number): boolean {
    if (now - blockersReportedAt >= LEASE_TIMES.blockersInterval(this.#settings)) return false;
    return isNonBlocking(conflict) && wanted.every(skipsLocked);
  }

  /**
   * Recalls the transactions that block a request, or asks for stand-ins for them (`share`). Stand-ins are expensive,
   * so they are put off as long as another blocking transaction would keep the request waiting anyway.
   */
  #recallOrShare(open: ReadonlyMap<Entry, ClaimVerdict>, now: number): void {
    const verdicts = new Set(open.values());
    const type = verdicts.has('recall') || verdicts.has('wait') ? 'recall' : 'share';
    for (const [holder, verdict] of open) {
      const isDue = verdict === 'step-back' || (verdict === type && !verdicts.has('early'));
      if (!isDue || now - holder.orderedAt < this.#settings.resendAfter) continue;
      holder.orderedAt = now;
      this.#sendRuling(holder, verdict);
    }
  }

  #reportBlockers(request: Request, open: ReadonlyMap<Entry, ClaimVerdict>, { now, waits }: Round): void {
    const { entry, wanted, conflicts, queuedBehind } = request;
    const locked = [...open.keys()].filter((holder) => open.get(holder) === 'locked');
    const refuser = locked.find((holder) => conflicts.get(holder)!.wanted.some(({ policy }) => policy === 'nowait'));
    if (refuser === undefined && now - request.blockersReportedAt < LEASE_TIMES.blockersInterval(this.#settings))
      return;
    request.blockersReportedAt = now;
    const holders = new Set([refuser ?? [], locked, [...open.keys()], queuedBehind?.entry ?? []].flat());
    const blockers = [...holders].slice(0, MAX_BLOCKERS).map((holder): Blocker => {
      const { gid, backend } = holder.claim;
      const table = (conflicts.get(holder)?.wanted ?? wanted).at(0)?.table ?? '';
      return { gid, backend, table, mayDeadlock: locked.includes(holder) && waits.hasPath(gid, entry.claim.gid) };
    });
    if (refuser !== undefined) this.#requests.delete(entry);
    this.#sendRuling(entry, refuser === undefined ? 'wait' : 'refuse', blockers);
  }

  /**
   * Returns an earlier request of another node that must be granted first, if any. A contended scope goes to one node
   * at a time: when a request reaches the front of the queue, all other requests of its node for that scope skip the
   * queue.
   */
  #requestAhead(request: Request, { now, requests, queueHeads, queues }: Round): Request | undefined {
    const { node, claim } = request.entry;
    if (queueHeads.some((head) => head.entry.node === node && overlapOf(head, request) !== Overlap.none))
      return undefined;
    let isFirst = true;
    for (const earlier of requests) {
      if (earlier === request) break;
      if (earlier.entry.node !== node) this.#delayNextRound(1);
      if (!this.#requests.has(earlier.entry) || !this.#precedes(earlier, request, now)) continue;
      if (!queues.hasPath(earlier.entry.claim.gid, claim.gid)) return earlier;
      isFirst = false;
    }
    if (isFirst) queueHeads.push(request);
    return undefined;
  }

  #precedes(earlier: Request, request: Request, now: number): boolean {
    const { lease } = this.#settings;
    const { node, claim, times } = request.entry;
    if (earlier.entry.node === node || now - earlier.entry.times.asked < lease.slice) return false;
    const overlap = overlapOf(earlier, request);
    if (overlap === Overlap.none || (overlap === Overlap.weak && now - times.asked > LEASE_TIMES.longPatience(lease)))
      return false;
    if (earlier.stuckAt.length > 0 && overlapOfAll(earlier.stuckAt, request.wanted) !== Overlap.certain) return false;
    const isImpatient =
      overlap !== Overlap.weak && request.wanted.some(neverWaits)
        ? !earlier.wanted.some(neverWaits)
        : claim.isUrgent && overlap !== Overlap.certain;
    return !isImpatient || now - times.asked < LEASE_TIMES.shortPatience(lease);
  }

  /** Grants a request that need not wait any longer, unless its `removalCheck` calls for a refusal. */
  #answer(entry: Entry, now: number): void {
    const removers = checkRemovals(entry, this.#entries.values());
    if (removers === undefined) return this.#grant(entry, now);
    this.#requests.delete(entry);
    this.#sendRuling(entry, 'refuse', removers);
  }

  #grant(entry: Entry, now: number): void {
    const contention = this.#stepBacks.contentionOf(entry, now);
    grant(entry.claim);
    entry.granted = entry.claim.request;
    entry.times.active = now;
    entry.orderedAt = -Infinity;
    this.#requests.delete(entry);
    for (const request of this.#requests.values()) updateConflict(request, entry, now);
    this.#sendRuling(entry, 'grant', undefined, contention);
  }

  #sendRuling(entry: Entry, type: Ruling['type'], blockers?: readonly Blocker[], contention?: Contention): void {
    const { gid, request } = entry.claim;
    invariant(this.#entries.get(gid) === entry, 'an ended claim gets no ruling');
    this.#onRuling(entry.node, { type, gid, request, blockers, contention });
  }

  #assertOpen(entry: Entry): void {
    const { gid, wanted, request } = entry.claim;
    invariant(this.#entries.get(gid) === entry, 'a request ends with its claim');
    invariant(wanted !== undefined && entry.granted !== request, 'an open request is neither granted nor withdrawn');
  }

  /** Compares the conflicts, which are maintained incrementally, with a computation from scratch. */
  verify(): void {
    for (const request of this.#requests.values()) {
      this.#assertOpen(request.entry);
      const conflicts = new Map<Entry, Conflict>();
      for (const holder of this.#entries.values()) updateConflict({ ...request, conflicts }, holder, 0);
      const hasAll = [...conflicts.keys()].every((holder) => request.conflicts.has(holder));
      invariant(hasAll && conflicts.size === request.conflicts.size, 'a request knows exactly its conflicts');
    }
  }
}

/** Recomputes the request's conflict with the transaction `holder`, from that transaction's current scopes. */
function updateConflict({ entry, wanted, conflicts }: Request, holder: Entry, now: number): void {
  if (holder.node === entry.node || holder.claim.database !== entry.claim.database) return;
  const conflict = conflictOf(wanted, holder.claim, conflicts.get(holder)?.since ?? now);
  if (conflict === undefined) conflicts.delete(holder);
  else conflicts.set(holder, conflict);
}

const areSame = (a: readonly Scope[], b: readonly Scope[]): boolean =>
  a === b || JSON.stringify(a) === JSON.stringify(b);

const overlapOf = (a: Request, b: Request): Overlap =>
  a.entry.claim.database === b.entry.claim.database ? overlapOfAll(a.wanted, b.wanted) : Overlap.none;
