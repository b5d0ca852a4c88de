import type { NodeId } from '../../../runtime/ids.ts';
import type { Heartbeat } from '../../messages.ts';
import type { LinkReport } from './report.ts';
import { Samples } from './samples.ts';

// The following times are multiples of `heartbeat.timeout`.
/** The silence after which the leader considers a node gone, and the silence that the other members must report. */
const [GONE_AFTER, CONFIRMED_AFTER] = [0.375, 0.3];
/** How long a pause between heartbeats raises that limit. */
const PAUSE_MEMORY = 5;

interface Contact {
  beat: Heartbeat;
  heardAt: number;
  /** The time since which the peer's heartbeats have arrived without an interruption. */
  readonly since: number;
  readonly roundTrips: Samples;
  lastEcho: number | undefined;
}

/**
 * The state of the links between all nodes, from the heartbeats that this node receives. A link is _in doubt_ after
 * half of `heartbeat.timeout` without a heartbeat, and _down_ after all of it. The reports of one fault arrive at
 * different times, but by the time that its first link is down, all of its links are in doubt.
 */
export class LinkStates {
  readonly #self: NodeId;
  #timeout: number;
  readonly #now: () => number;
  readonly #contacts = new Map<NodeId, Contact>();
  /** The recent pauses between the heartbeats of any peer. Each is shorter than those before it. */
  #pauses: { readonly length: number; readonly endedAt: number }[] = [];

  /** `now` starts at 0. */
  constructor(self: NodeId, heartbeatTimeout: number, now: () => number) {
    this.#self = self;
    this.#timeout = heartbeatTimeout;
    this.#now = now;
  }

  retime(heartbeatTimeout: number): void {
    this.#timeout = heartbeatTimeout;
  }

  onBeat(from: NodeId, beat: Heartbeat): void {
    const now = this.#now();
    const length = now - (this.#contacts.get(from)?.heardAt ?? now);
    this.#pauses = this.#pauses.filter(
      (one) => one.length > length && now - one.endedAt < PAUSE_MEMORY * this.#timeout,
    );
    this.#pauses.push({ length, endedAt: now });
    const contact = this.#current(from) ?? { beat, heardAt: now, since: now, roundTrips: new Samples(), lastEcho: 0 };
    this.#contacts.set(from, contact);
    contact.beat = beat;
    contact.heardAt = now;
    const own = beat.health?.links.find(({ peer }) => peer === this.#self);
    if (own?.echo === undefined || own.echo === contact.lastEcho) return;
    contact.lastEcho = own.echo;
    contact.roundTrips.add(Math.max(0, now - own.echo - own.silence));
  }

  reportOn(peer: NodeId): LinkReport {
    return { peer, silence: this.silenceOf(peer), echo: this.#contacts.get(peer)?.beat.health?.sentAt };
  }

  /** The link from a peer that has never sent a heartbeat is in doubt from the start. */
  silenceOf(peer: NodeId): number {
    return this.#now() - (this.#contacts.get(peer)?.heardAt ?? -this.#timeout / 2);
  }

  /** Returns the peer's last heartbeat, unless it is outdated. */
  beatOf(peer: NodeId): Heartbeat | undefined {
    return this.#current(peer)?.beat;
  }

  /** The shortest round trip to any peer. One slow peer therefore does not make this node appear slow. */
  get roundTrip(): number | undefined {
    const times = [...this.#contacts.keys()].flatMap((peer) => this.#current(peer)?.roundTrips.median ?? []);
    return times.length === 0 ? undefined : Math.min(...times);
  }

  /** Whether neither end is known to doubt the link. */
  isUp(a: NodeId, b: NodeId): boolean {
    return this.#silenceBetween(a, b) < this.#timeout / 2;
  }

  isDown(a: NodeId, b: NodeId): boolean {
    return this.#silenceBetween(a, b) >= this.#timeout && !this.hasJustReturned(a) && !this.hasJustReturned(b);
  }

  /** Whether the peer has resumed its heartbeats so recently that other links may be about to return too. */
  hasJustReturned(peer: NodeId): boolean {
    return this.#now() - (this.#current(peer)?.since ?? -Infinity) < this.#timeout;
  }

  /** Whether this node, or a peer that it hears, receives the node's heartbeats. */
  isRunning(node: NodeId): boolean {
    const listeners = [this.#self, ...this.#contacts.keys()];
    return listeners.some((listener) => (this.#silenceAt(listener, node) ?? Infinity) < this.#timeout / 2);
  }

  /**
   * Whether a peer has been silent toward all `listeners` for much longer than load explains: twice the longest recent
   * pause of any node, plus the allowance for its own work. A peer that has reported none is never gone.
   */
  isGone(peer: NodeId, listeners: readonly NodeId[]): boolean {
    const allowance = this.#contacts.get(peer)?.beat.health?.allowance ?? Infinity;
    const limit = Math.max(GONE_AFTER * this.#timeout, 2 * (this.#pauses.at(0)?.length ?? 0)) + allowance;
    return (
      this.silenceOf(peer) >= limit &&
      listeners.every((listener) => (this.#silenceAt(listener, peer) ?? 0) >= CONFIRMED_AFTER * this.#timeout)
    );
  }

  #current(peer: NodeId): Contact | undefined {
    return this.silenceOf(peer) < this.#timeout / 2 ? this.#contacts.get(peer) : undefined;
  }

  #silenceBetween(a: NodeId, b: NodeId): number {
    return a === b ? 0 : Math.max(this.#silenceAt(a, b) ?? 0, this.#silenceAt(b, a) ?? 0);
  }

  #silenceAt(listener: NodeId, sender: NodeId): number | undefined {
    if (listener === this.#self) return this.silenceOf(sender);
    return this.beatOf(listener)?.health?.links.find(({ peer }) => peer === sender)?.silence;
  }
}
