import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import { comparePriority, parseGid } from '../../../commit/gid.ts';
import type { LeaseRequest } from '../../../ports/lease.ts';
import type { Gid, LogIndex, NodeId } from '../../../runtime/ids.ts';
import type { PeerMessage } from '../../messages.ts';
import { invariant } from './invariant.ts';
import type { LeaseNodeSettings } from './settings.ts';

type LongSettings = Omit<LeaseNodeSettings, 'lease'>;

/**
 * An edge of the wait-for graph: `waiter` waits for `holder` or for its stand-in. Each is a gid or the name of an
 * advisory lock.
 */
export type Wait = readonly [waiter: string, holder: string];

/** The tables in which stand-ins cannot reproduce a transaction's locks row by row. */
export interface UnlistedLocks {
  /** The tables in which the transaction may have created new keys. */
  readonly written: readonly string[];
  /** The tables, if any, in which the transaction may have deleted a row or changed its key. */
  readonly removedFrom?: readonly string[] | undefined;
  /** The tables in which the transaction has locked too many rows to list. */
  readonly whole: readonly string[];
}

export interface LockList extends UnlistedLocks {
  /** The encoded locks. Undefined if the transaction has no locks, or has taken none since they were last listed. */
  readonly records: Uint8Array | undefined;
}

export type LongEvent =
  /** The answer to `list-locks`. `list` is undefined if the locks could not be listed. */
  | ({ readonly type: 'locks-listed'; readonly list: LockList | undefined } & LeaseRequest)
  /** The answer to `hold-locks`. */
  | { readonly type: 'locks-held'; readonly gid: Gid; readonly isHeld: boolean }
  /** The current lock waits of this node's transactions. */
  | { readonly type: 'lease-waits'; readonly waits: readonly Wait[] };

export type LongEffect =
  /** Lists a transaction's locks: all of them if `isComplete`, and otherwise those taken since the previous list. */
  | { readonly type: 'list-locks'; readonly gid: Gid; readonly isComplete: boolean }
  /** Takes the locks in a stand-in. The replay of `gid` later continues in the stand-in's transaction. */
  | {
      readonly type: 'hold-locks';
      readonly gid: Gid;
      readonly database: string;
      readonly locks: Uint8Array;
      readonly isComplete: boolean;
    }
  | { readonly type: 'drop-locks'; readonly gid: Gid }
  /** Aborts a local transaction, because it is the youngest in a cycle of waits that passes through another node. */
  | { readonly type: 'lease-deadlock'; readonly gid: Gid; readonly cycle: readonly Gid[] };

export interface LongView {
  /** Returns the other members, or an empty list while this node is not a member. */
  readonly peers: () => readonly NodeId[];
  /** True if the transaction has begun to commit. */
  readonly isCommitting: (gid: Gid) => boolean;
  readonly committed: () => LogIndex;
  readonly dispatched: () => LogIndex;
  /**
   * Called when an attempt to create stand-ins has ended. `unlisted` names the tables in which the stand-ins cannot
   * reproduce all locks. It is undefined if the attempt failed.
   */
  readonly shared: (gid: Gid, unlisted: UnlistedLocks | undefined) => void;
  readonly emit: (effect: LongEffect | { type: 'send'; to: NodeId; message: PeerMessage }) => void;
}

type Of<Kind> = Extract<PeerMessage, { t: Kind }>;

/** The state that this node keeps about one peer's long transactions. */
interface Origin {
  receivedAt: number;
  waits: readonly Wait[];
  /**
   * The peer's transactions that have a stand-in on this node. Each maps to the lists of locks that its stand-in has
   * yet to take. A list waits until this node has committed the log up to its `dependsOn`.
   */
  readonly standIns: Map<Gid, Of<'stand-in'>[]>;
}

/**
 * The progress of copying a transaction's locks to the peers: first `listing`, then `sent`. Nothing is sent if the
 * listing fails or finds no locks.
 */
type Sharing =
  | { readonly name: 'listing'; readonly since: number; readonly isComplete: boolean }
  | {
      readonly name: 'sent';
      readonly since: number;
      readonly at: number;
      readonly isComplete: boolean;
      readonly list: LockList;
      /** The peers that have not answered. Never empty. */
      readonly missing: Set<NodeId>;
      /** False once a peer has failed to take the locks. */
      isHeld: boolean;
    };

/**
 * A _long transaction_ is still open when another node gets its scopes. On each other member, a _stand-in_ takes its
 * locks, so that PostgreSQL makes conflicting transactions wait there. This class requests stand-ins for local
 * transactions, manages the stand-ins of remote transactions, and detects deadlocks that span several servers.
 */
export class LongTransactions {
  readonly #settings: LongSettings;
  readonly #view: LongView;
  /** This node's transactions that have stand-ins. */
  readonly #shared = new Set<Gid>();
  /** The local transactions for which every peer has confirmed that it holds the latest list of locks. */
  readonly #confirmed = new Set<Gid>();
  /** The local transactions whose locks are being listed or sent. */
  readonly #sharing = new Map<Gid, Sharing>();
  #waits: readonly Wait[] = [];
  #reportedAt = -Infinity;
  readonly #origins = new Map<NodeId, Origin>();
  readonly #backends = new Map<Gid, number | undefined>();

  constructor(settings: LongSettings, view: LongView) {
    this.#settings = settings;
    this.#view = view;
  }

  /** Whether any transaction's locks are being copied to the peers. Copies that are overdue do not count. */
  isSharing(now: number): boolean {
    return [...this.#sharing.values()].some(({ since }) => now - since <= LEASE_TIMES.sharingPatience(this.#settings));
  }

  /** The lock waits that this node and the other members have reported. */
  get waits(): readonly Wait[] {
    if (this.#origins.size === 0) return this.#waits;
    return [...this.#waits, ...[...this.#origins.values()].flatMap((origin) => origin.waits)];
  }

  /** For a peer's transaction that has a stand-in here, returns the process ID of its backend on that peer. */
  backendOf(gid: Gid): number | undefined {
    return this.#backends.get(gid);
  }

  has(gid: Gid): boolean {
    return this.#shared.has(gid) || this.#sharing.has(gid);
  }

  /** Whether any transaction in the cluster has stand-ins, or a peer reports lock waits. */
  get any(): boolean {
    return this.#shared.size > 0 || this.#origins.size > 0;
  }

  /** This node's transactions that have stand-ins. */
  get own(): ReadonlySet<Gid> {
    return this.#shared;
  }

  verify(): void {
    for (const gid of this.#confirmed) invariant(this.#shared.has(gid), 'a confirmed transaction has stand-ins');
    for (const [gid, sharing] of this.#sharing) {
      if (sharing.name !== 'sent') continue;
      invariant(this.#shared.has(gid) && sharing.missing.size > 0, 'a sent list awaits the stand-in of some peer');
    }
  }

  // ---- this node's transactions

  share(gid: Gid, now: number): void {
    if (this.#sharing.has(gid) || this.#view.isCommitting(gid)) return;
    const isComplete = !this.#confirmed.has(gid);
    invariant(isComplete || this.#shared.has(gid), 'a partial list of locks extends existing stand-ins');
    this.#sharing.set(gid, { name: 'listing', since: now, isComplete });
    this.#view.emit({ type: 'list-locks', gid, isComplete });
  }

  onListed({ gid, database, backend, list }: Extract<LongEvent, { type: 'locks-listed' }>, now: number): void {
    const sharing = this.#sharing.get(gid);
    if (sharing === undefined) return;
    const peers = this.#view.peers();
    if (peers.length === 0 || this.#view.isCommitting(gid)) return this.#finish(gid, undefined);
    if (list?.records === undefined) return this.#finish(gid, list);
    this.#shared.add(gid);
    this.#sharing.set(gid, { ...sharing, name: 'sent', at: now, list, missing: new Set(peers), isHeld: true });
    const [{ isComplete }, dependsOn] = [sharing, this.#view.dispatched()];
    this.#broadcast({ t: 'stand-in', gid, database, backend, dependsOn, locks: list.records, isComplete });
  }

  onReady(from: NodeId, { gid, isHeld }: Of<'stand-in-ready'>): void {
    const sent = this.#sharing.get(gid);
    if (sent?.name !== 'sent' || !sent.missing.delete(from)) return;
    sent.isHeld &&= isHeld;
    if (sent.missing.size === 0) this.#finish(gid, sent.isHeld ? sent.list : undefined);
  }

  #finish(gid: Gid, unlisted: UnlistedLocks | undefined): void {
    this.#sharing.delete(gid);
    if (unlisted !== undefined && this.#shared.has(gid)) this.#confirmed.add(gid);
    else this.#confirmed.delete(gid);
    this.#view.shared(gid, unlisted);
  }

  end(gid: Gid, now: number): void {
    this.#sharing.delete(gid);
    this.#confirmed.delete(gid);
    if (this.#shared.delete(gid)) this.#report(now);
  }

  /**
   * Reports this node's lock waits to the peers, and searches for deadlocks. Only cycles that include a wait for
   * another node's transaction are handled here. PostgreSQL detects local cycles, and `LogState` detects cycles of
   * advisory locks.
   */
  onWaits(waits: readonly Wait[], now: number): void {
    const { self } = this.#settings;
    const wasWaiting = this.#waits.length > 0;
    this.#waits = waits;
    if (wasWaiting || waits.length > 0) this.#report(now);
    const crossing = [[self, { waits }] as const, ...this.#origins].flatMap(([node, reported]) =>
      reported.waits.filter(([, holder]) => (parseGid(holder)?.node ?? node) !== node),
    );
    if (crossing.length === 0) return;
    const all = this.waits;
    for (const gid of new Set(waits.map(([waiter]) => waiter).filter(isGid))) {
      const cycle = cycleOfOlder(gid, all) ?? [];
      if (crossing.some((wait) => wait.every((one) => cycle.includes(one))))
        this.#view.emit({ type: 'lease-deadlock', gid, cycle: cycle.filter(isGid) });
    }
  }

  #report(now: number): void {
    this.#reportedAt = now;
    this.#broadcast({ t: 'long-transactions', gids: [...this.#shared], waits: this.#waits });
  }

  #broadcast(message: PeerMessage): void {
    for (const to of this.#view.peers()) this.#view.emit({ type: 'send', to, message });
  }

  // ---- other nodes' transactions

  onStandIn(from: NodeId, request: Of<'stand-in'>, now: number): void {
    if (!this.#view.peers().includes(from) || this.#view.isCommitting(request.gid))
      return this.onHeld(request.gid, false);
    this.#backends.set(request.gid, request.backend);
    const { standIns } = this.#origin(from, now);
    standIns.set(request.gid, [...(standIns.get(request.gid) ?? []), request]);
    this.onCommitted();
  }

  /**
   * Passes each received list of locks to its stand-in, once this node has committed the log up to the list's
   * `dependsOn`. Before that, the rows to lock may not exist on the local server.
   */
  onCommitted(): void {
    for (const { standIns } of this.#origins.values()) {
      for (const [gid, requests] of standIns) {
        while (requests.length > 0 && requests[0].dependsOn <= this.#view.committed()) {
          const { database, locks, isComplete } = requests.shift()!;
          if (!this.#view.isCommitting(gid)) this.#view.emit({ type: 'hold-locks', gid, database, locks, isComplete });
        }
      }
    }
  }

  onHeld(gid: Gid, isHeld: boolean): void {
    const to = parseGid(gid)?.node;
    if (to !== undefined) this.#view.emit({ type: 'send', to, message: { t: 'stand-in-ready', gid, isHeld } });
  }

  onReport(from: NodeId, { gids, waits }: Of<'long-transactions'>, now: number): void {
    const origin = this.#origin(from, now);
    origin.waits = waits;
    for (const gid of origin.standIns.keys()) if (!gids.includes(gid)) this.#drop(origin, gid);
    if (gids.length === 0 && waits.length === 0) this.#origins.delete(from);
  }

  #origin(node: NodeId, now: number): Origin {
    const origin = this.#origins.get(node) ?? { receivedAt: now, waits: [], standIns: new Map() };
    origin.receivedAt = now;
    this.#origins.set(node, origin);
    return origin;
  }

  #drop(origin: Origin, gid: Gid): void {
    origin.standIns.delete(gid);
    this.#backends.delete(gid);
    this.#view.emit({ type: 'drop-locks', gid });
  }

  /**
   * Resends the list of this node's long transactions, and applies the timeouts. A stand-in expires unless its origin
   * keeps listing the transaction, because the origin may crash or its report of the end may be lost.
   */
  tick(now: number): void {
    const { resendAfter } = this.#settings;
    const expiry = LEASE_TIMES.standInExpiry(this.#settings);
    for (const [gid, sharing] of this.#sharing)
      if (sharing.name === 'sent' && now - sharing.at > LEASE_TIMES.sharingTimeout(this.#settings))
        this.#finish(gid, undefined);
    if (this.#shared.size > 0 && now - this.#reportedAt >= resendAfter) this.#report(now);
    for (const [node, origin] of this.#origins) {
      if (now - origin.receivedAt < expiry && this.#view.peers().includes(node)) continue;
      for (const gid of origin.standIns.keys()) this.#drop(origin, gid);
      this.#origins.delete(node);
    }
  }
}

export const isGid = (name: string): name is Gid => parseGid(name) !== undefined;

/**
 * Finds a cycle of waits in which `start` is the youngest transaction. A deadlock is thus found only for its youngest
 * transaction, and has only one victim.
 */
export function cycleOfOlder(start: string, waits: readonly Wait[]): string[] | undefined {
  const own = parseGid(start);
  const isOlder = (gid: string): boolean => {
    const other = parseGid(gid);
    return other === undefined || (own !== undefined && comparePriority(other, own) < 0);
  };
  const paths = new Map<string, string[]>([[start, [start]]]);
  for (const [gid, path] of paths) {
    for (const [waiter, holder] of waits) {
      if (waiter !== gid) continue;
      if (holder === start) return path;
      if (!paths.has(holder) && isOlder(holder)) paths.set(holder, [...path, holder]);
    }
  }
  return undefined;
}
