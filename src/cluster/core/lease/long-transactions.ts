import { LEASE_TIMES } from '../../../commit/core/lease-times.ts';
import { comparePriority, parseGid } from '../../../commit/gid.ts';
import type { LeaseRequest } from '../../../ports/lease.ts';
import type { Gid, LogIndex, NodeId } from '../../../runtime/ids.ts';
import type { PeerMessage } from '../../messages.ts';
import { invariant } from './invariant.ts';
import type { LeaseNodeSettings } from './settings.ts';

type LongSettings = Omit<LeaseNodeSettings, 'lease'>;

/** The first waits for the second, or for its stand-in. Each is a gid, or else the name of an advisory lock. */
export type Wait = readonly [waiter: string, holder: string];

/** The tables in which a transaction has more than its stand-ins can lock row by row. */
export interface UnlistedLocks {
  /** It may have new keys there. */
  readonly written: readonly string[];
  /** It has locked too many rows there. */
  readonly whole: readonly string[];
}

export interface LockList extends UnlistedLocks {
  /** Undefined if there are no locks, or no new ones. */
  readonly records: Uint8Array | undefined;
}

export type LongEvent =
  /** The answer to `list-locks`. `list` is undefined if that has failed. */
  | ({ readonly type: 'locks-listed'; readonly list: LockList | undefined } & LeaseRequest)
  /** The answer to `hold-locks`. */
  | { readonly type: 'locks-held'; readonly gid: Gid; readonly isHeld: boolean }
  /** For whom this node's transactions wait now. */
  | { readonly type: 'lease-waits'; readonly waits: readonly Wait[] };

export type LongEffect =
  /** Without `isComplete`, the locks since the last list suffice. */
  | { readonly type: 'list-locks'; readonly gid: Gid; readonly isComplete: boolean }
  /** Takes the locks in a transaction, which the replay of `gid` continues. */
  | {
      readonly type: 'hold-locks';
      readonly gid: Gid;
      readonly database: string;
      readonly locks: Uint8Array;
      readonly isComplete: boolean;
    }
  | { readonly type: 'drop-locks'; readonly gid: Gid }
  /** This node's transaction is the youngest in a cycle of waits that passes through another node. */
  | { readonly type: 'lease-deadlock'; readonly gid: Gid; readonly cycle: readonly Gid[] };

export interface LongView {
  /** The other members; none while this node is no member. */
  readonly peers: () => readonly NodeId[];
  /** True if the transaction has begun to commit. */
  readonly isCommitting: (gid: Gid) => boolean;
  readonly committed: () => LogIndex;
  readonly handedOut: () => LogIndex;
  /** The answer to `share`. `unlisted` is undefined unless all peers have taken the locks. */
  readonly shared: (gid: Gid, unlisted: UnlistedLocks | undefined) => void;
  readonly emit: (effect: LongEffect | { type: 'send'; to: NodeId; message: PeerMessage }) => void;
}

type Of<Kind> = Extract<PeerMessage, { t: Kind }>;

/** What is known of another node's long transactions. */
interface Origin {
  heardAt: number;
  waits: readonly Wait[];
  /** Those with a stand-in here. Each has the requests that wait until this node has committed their `dependsOn`. */
  readonly standIns: Map<Gid, Of<'stand-in'>[]>;
}

/** One list of locks on its way: `listing`, then `sent`. It ends early if the list fails or is empty. */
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
 * A _long transaction_ is still open when another node gets its scopes. On each other member a _stand-in_ takes its
 * locks, so that PostgreSQL makes other transactions wait for them there. This class is both ends of that exchange, and
 * finds the deadlocks that no single server can see.
 */
export class LongTransactions {
  readonly #settings: LongSettings;
  readonly #view: LongView;
  /** This node's transactions that have stand-ins. */
  readonly #shared = new Set<Gid>();
  /** Those whose last list every peer has confirmed. */
  readonly #confirmed = new Set<Gid>();
  /** Those whose locks are on their way. */
  readonly #sharing = new Map<Gid, Sharing>();
  #waits: readonly Wait[] = [];
  #reportedAt = -Infinity;
  readonly #origins = new Map<NodeId, Origin>();
  readonly #backends = new Map<Gid, number | undefined>();

  constructor(settings: LongSettings, view: LongView) {
    this.#settings = settings;
    this.#view = view;
  }

  /** True if some locks are on their way, and have not taken too long. */
  isSharing(now: number): boolean {
    return [...this.#sharing.values()].some(({ since }) => now - since <= LEASE_TIMES.sharingPatience(this.#settings));
  }

  /** What all members have reported. */
  get waits(): readonly Wait[] {
    if (this.#origins.size === 0) return this.#waits;
    return [...this.#waits, ...[...this.#origins.values()].flatMap((origin) => origin.waits)];
  }

  /** The process ID, on its own node, of a transaction that has a stand-in here. */
  backendOf(gid: Gid): number | undefined {
    return this.#backends.get(gid);
  }

  has(gid: Gid): boolean {
    return this.#shared.has(gid) || this.#sharing.has(gid);
  }

  /** True if any transaction in the cluster has stand-ins. */
  get any(): boolean {
    return this.#shared.size > 0 || this.#origins.size > 0;
  }

  /** This node's transactions that have stand-ins. */
  get own(): ReadonlySet<Gid> {
    return this.#shared;
  }

  /** True if another node's transaction waits for a stand-in of this one. */
  isAwaited(gid: Gid): boolean {
    return [...this.#origins.values()].some(({ waits }) => waits.some(([, holder]) => holder === gid));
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
    const [{ isComplete }, dependsOn] = [sharing, this.#view.handedOut()];
    this.#broadcast({ t: 'stand-in', gid, database, backend, dependsOn, locks: list.records, isComplete });
  }

  onReady(from: NodeId, { gid, isHeld = true }: Of<'stand-in-ready'>): void {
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

  /** A server, or the log for advisory locks, ends the cycles in which nobody waits for another node's transaction. */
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

  // ---- those of other nodes

  onStandIn(from: NodeId, request: Of<'stand-in'>, now: number): void {
    if (!this.#view.peers().includes(from) || this.#view.isCommitting(request.gid))
      return this.onHeld(request.gid, false);
    this.#backends.set(request.gid, request.backend);
    const { standIns } = this.#origin(from, now);
    standIns.set(request.gid, [...(standIns.get(request.gid) ?? []), request]);
    this.onCommitted();
  }

  /** Rows that the transaction has locked may have come with commits that this node has yet to make. */
  onCommitted(): void {
    for (const { standIns } of this.#origins.values()) {
      for (const [gid, requests] of standIns) {
        while (requests.length > 0 && requests[0].dependsOn <= this.#view.committed()) {
          const { database, locks, isComplete = true } = requests.shift()!;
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
    const origin = this.#origins.get(node) ?? { heardAt: now, waits: [], standIns: new Map() };
    origin.heardAt = now;
    this.#origins.set(node, origin);
    return origin;
  }

  #drop(origin: Origin, gid: Gid): void {
    origin.standIns.delete(gid);
    this.#backends.delete(gid);
    this.#view.emit({ type: 'drop-locks', gid });
  }

  /** A report may be lost, and an origin may die. So stand-ins last only while their origin repeats its report. */
  tick(now: number): void {
    const { resendAfter } = this.#settings;
    const expiry = LEASE_TIMES.standInExpiry(this.#settings);
    for (const [gid, sharing] of this.#sharing)
      if (sharing.name === 'sent' && now - sharing.at > LEASE_TIMES.sharingTimeout(this.#settings))
        this.#finish(gid, undefined);
    if (this.#shared.size > 0 && now - this.#reportedAt >= resendAfter) this.#report(now);
    for (const [node, origin] of this.#origins) {
      if (now - origin.heardAt < expiry && this.#view.peers().includes(node)) continue;
      for (const gid of origin.standIns.keys()) this.#drop(origin, gid);
      this.#origins.delete(node);
    }
  }
}

const isGid = (name: string): name is Gid => parseGid(name) !== undefined;

/** Returns a cycle of waits from `start` back to it through older transactions only, so each cycle has one victim. */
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
