/** Something that happened to the cluster, as this node saw it. */
export interface ClusterEvent {
  /** ISO 8601. Of a membership change it is the time that the leader wrote into the decision log. */
  readonly at: string;
  readonly kind: 'admitted' | 'excluded' | 'leader' | 'no-leader' | 'writable' | 'unwritable';
  /** Whom it concerns; null for `no-leader`. */
  readonly node: number | null;
  /** Why, where that is known. */
  readonly reason: string | null;
}

/** An ADMIT or EXCLUDE entry of the decision log. */
export type MembershipChange =
  | { readonly type: 'admit'; readonly node: number; readonly time: number }
  | { readonly type: 'exclude'; readonly node: number; readonly time: number; readonly reason: string };

const KEPT = 50;

/**
 * The last events, in memory: after a restart it begins with the membership changes that the decision log still has.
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

  /** Newest first. */
  get list(): readonly ClusterEvent[] {
    return this.#events;
  }

  membership(change: MembershipChange): void {
    const { type, node, time } = change;
    if (type === 'admit') this.#add('admitted', node, null, time);
    else this.#add('excluded', node, change.reason, time);
  }

  /** May be told the same again. */
  leader(leader: number | null): void {
    if (leader === this.#leader) return;
    this.#leader = leader;
    this.#add(leader === null ? 'no-leader' : 'leader', leader, null, this.#now());
  }

  /**
   * Whether this node takes writes; to be called often. A reason that changes is no event of its own where only its
   * numbers do: it may count seconds down.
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
    // At a start the log is read anew, and what it tells is older than what has been seen since.
    const older = this.#events.findIndex(({ at }) => at <= event.at);
    this.#events = this.#events.toSpliced(older === -1 ? this.#events.length : older, 0, event).slice(0, KEPT);
  }
}

function withoutNumbers(text: string | null | undefined): string | undefined {
  return text?.replaceAll(/\d+/g, '#');
}
