/** A change of membership, leadership or writability, as observed by this node. */
export interface ClusterEvent {
  /**
   * The time of the event, in ISO 8601 format. A membership change has the time that the leader wrote into the decision
   * log.
   */
  readonly at: string;
  readonly kind: 'admitted' | 'excluded' | 'leader' | 'no-leader' | 'writable' | 'unwritable';
  /** The node that the event is about; null for `no-leader`. */
  readonly node: number | null;
  /** The cause of the event, if known. */
  readonly reason: string | null;
}

/** An ADMIT or EXCLUDE entry of the decision log. */
export type MembershipChange =
  | { readonly type: 'admit'; readonly node: number; readonly time: number }
  | { readonly type: 'exclude'; readonly node: number; readonly time: number; readonly reason: string };

const MAX_EVENTS = 50;

/**
 * Keeps the most recent cluster events in memory. After a restart, the list begins with the membership changes that are
 * still in the decision log.
 */
export class EventLog {
  readonly #node: number;
  readonly #now: () => number;
  #events: ClusterEvent[] = [];
  #leader: number | null = null;
  #refusal: string | null | undefined;

  constructor(node: number, now: () => number = Date.now) {
    this.#node = node;
    this.#now = now;
  }

  /** The events, newest first. */
  get list(): readonly ClusterEvent[] {
    return this.#events;
  }

  membership(change: MembershipChange): void {
    const { type, node, time } = change;
    if (type === 'admit') this.#add('admitted', node, null, time);
    else this.#add('excluded', node, change.reason, time);
  }

  /** Records a change of leader. A repeated call with the same leader adds no event. */
  leader(leader: number | null): void {
    if (leader === this.#leader) return;
    this.#leader = leader;
    this.#add(leader === null ? 'no-leader' : 'leader', leader, null, this.#now());
  }

  /**
   * Records a change in whether this node accepts writes. Call it periodically with the current reasons for refusing
   * writes. Reasons that differ only in their numbers add no event, because a reason can contain a countdown.
   */
  writable(reasons: readonly string[]): void {
    const refusal = reasons.length === 0 ? null : reasons.join(' ');
    const known = this.#refusal;
    this.#refusal = refusal;
    if (known === refusal || (known === undefined && refusal === null)) return;
    if (refusal !== null && withoutNumbers(known) === withoutNumbers(refusal)) return;
    this.#add(refusal === null ? 'writable' : 'unwritable', this.#node, refusal, this.#now());
  }

  #add(kind: ClusterEvent['kind'], node: number | null, reason: string | null, time: number): void {
    const event = { at: new Date(time).toISOString(), kind, node, reason };
    // Insert in time order. The decision log is read again at startup, so its entries can be older than events that are
    // already in the list.
    const older = this.#events.findIndex(({ at }) => at <= event.at);
    this.#events = this.#events.toSpliced(older === -1 ? this.#events.length : older, 0, event).slice(0, MAX_EVENTS);
  }
}

function withoutNumbers(text: string | null | undefined): string | undefined {
  return text?.replaceAll(/\d+/g, '#');
}
