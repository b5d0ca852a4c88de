import { comparePriority, parseGid } from '../../commit/gid.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';

export interface LongSettings {
  readonly self: NodeId;
  readonly resendAfter: number;
  readonly heartbeatTimeout: number;
}

/** The first transaction waits for a lock of the second, or of its stand-in. */
export type Wait = readonly [waiter: Gid, holder: Gid];

export type LongEvent =
  /** The answer to `list-locks`. `locks` is undefined if there are none, or no new ones. */
  | {
      readonly type: 'locks-listed';
      readonly gid: Gid;
      readonly database: string;
      readonly locks: Uint8Array | undefined;
    }
  /** The answer to `hold-locks`, also if it has failed. */
  | { readonly type: 'locks-held'; readonly gid: Gid }
  /** For whom this node's transactions wait now. */
  | { readonly type: 'lease-waits'; readonly waits: readonly Wait[] };

export type LongEffect =
  | { readonly type: 'list-locks'; readonly gid: Gid }
  /** Takes the locks in a transaction, which the replay of `gid` continues. */
  | { readonly type: 'hold-locks'; readonly gid: Gid; readonly database: string; readonly locks: Uint8Array }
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

/**
 * A _long transaction_ is still open when the write lease leaves its node. On each other member a _stand-in_ takes its
 * locks, so that PostgreSQL makes other transactions wait for them there. This class is both ends of that exchange, and
 * finds the deadlocks that no single server can see.
 */
export class LongTransactions {
  readonly #settings: LongSettings;
  readonly #view: LongView;
  /** This node's transactions that have stand-ins. */
  readonly #shared = new Set<Gid>();
  /** Those whose locks are on their way. `missing` is undefined until they are listed. */
  readonly #sharing = new Map<Gid, { readonly since: number; missing: Set<NodeId> | undefined }>();
  #waits: readonly Wait[] = [];
  #reportedAt = -Infinity;
  readonly #origins = new Map<NodeId, Origin>();

  constructor(settings: LongSettings, view: LongView) {
    this.#settings = settings;
    this.#view = view;
  }

  get isSharing(): boolean {
    return this.#sharing.size > 0;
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

  // ---- this node's transactions

  share(gid: Gid, now: number): void {
    if (this.#sharing.has(gid) || this.#view.isCommitting(gid)) return;
    this.#sharing.set(gid, { since: now, missing: undefined });
    this.#view.emit({ type: 'list-locks', gid });
  }

  /** `isOpen`: the transaction has not left the lease since. */
  onListed({ gid, database, locks }: Extract<LongEvent, { type: 'locks-listed' }>, isOpen: boolean): void {
    const peers = this.#view.peers();
    if (locks === undefined || !isOpen || peers.length === 0 || this.#view.isCommitting(gid)) {
      this.#sharing.delete(gid);
      return;
    }
    this.#shared.add(gid);
    const sharing = this.#sharing.get(gid);
    if (sharing !== undefined) sharing.missing = new Set(peers);
    this.#broadcast({ t: 'stand-in', gid, database, dependsOn: this.#view.handedOut(), locks });
  }

  onReady(from: NodeId, gid: Gid): void {
    const missing = this.#sharing.get(gid)?.missing;
    if (missing?.delete(from) === true && missing.size === 0) this.#sharing.delete(gid);
  }

  end(gid: Gid, now: number): void {
    this.#sharing.delete(gid);
    if (this.#shared.delete(gid)) this.#report(now);
  }

  onWaits(waits: readonly Wait[], now: number): void {
    const wasWaiting = this.#waits.length > 0;
    this.#waits = waits;
    if (wasWaiting || waits.length > 0) this.#report(now);
    const all = [...waits, ...[...this.#origins.values()].flatMap((origin) => origin.waits)];
    for (const gid of new Set(waits.map(([waiter]) => waiter))) {
      const cycle = cycleOfOlder(gid, all);
      if (cycle?.some((other) => parseGid(other)?.node !== this.#settings.self) === true)
        this.#view.emit({ type: 'lease-deadlock', gid, cycle });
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
    if (!this.#view.peers().includes(from) || this.#view.isCommitting(request.gid)) return this.onHeld(request.gid);
    const { standIns } = this.#origin(from, now);
    standIns.set(request.gid, [...(standIns.get(request.gid) ?? []), request]);
    this.onCommitted();
  }

  /** Rows that the transaction has locked may have come with commits that this node has yet to make. */
  onCommitted(): void {
    for (const { standIns } of this.#origins.values()) {
      for (const [gid, requests] of standIns) {
        while (requests.length > 0 && requests[0].dependsOn <= this.#view.committed()) {
          const { database, locks } = requests.shift()!;
          if (!this.#view.isCommitting(gid)) this.#view.emit({ type: 'hold-locks', gid, database, locks });
        }
      }
    }
  }

  onHeld(gid: Gid): void {
    const to = parseGid(gid)?.node;
    if (to !== undefined) this.#view.emit({ type: 'send', to, message: { t: 'stand-in-ready', gid } });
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
    this.#view.emit({ type: 'drop-locks', gid });
  }

  /** A report may be lost, and an origin may die. So stand-ins last only while their origin repeats its report. */
  tick(now: number): void {
    const { resendAfter, heartbeatTimeout } = this.#settings;
    for (const [gid, { since }] of this.#sharing) if (now - since > heartbeatTimeout) this.#sharing.delete(gid);
    if (this.#shared.size > 0 && now - this.#reportedAt >= resendAfter) this.#report(now);
    for (const [node, origin] of this.#origins) {
      if (now - origin.heardAt < heartbeatTimeout + 2 * resendAfter && this.#view.peers().includes(node)) continue;
      for (const gid of origin.standIns.keys()) this.#drop(origin, gid);
      this.#origins.delete(node);
    }
  }
}

/** Returns a cycle of waits from `start` back to it through older transactions only, so each cycle has one victim. */
export function cycleOfOlder(start: Gid, waits: readonly Wait[]): Gid[] | undefined {
  const own = parseGid(start);
  const isOlder = (gid: Gid): boolean => {
    const other = parseGid(gid);
    return own !== undefined && other !== undefined && comparePriority(other, own) < 0;
  };
  const paths = new Map<Gid, Gid[]>([[start, [start]]]);
  for (const [gid, path] of paths) {
    for (const [waiter, holder] of waits) {
      if (waiter !== gid) continue;
      if (holder === start) return path;
      if (!paths.has(holder) && isOlder(holder)) paths.set(holder, [...path, holder]);
    }
  }
  return undefined;
}
