/**
 * Decides whether this voter has a voting right. A voter whose disk was emptied has lost its votes and its entries. It
 * could vote twice in a term, or help to elect a leader that lacks an entry that the voter had acknowledged. Each log
 * therefore gets a random *log name* when it is created, and a voter with a new log is a *learner*: it follows the
 * leader, but does not count toward any majority. A learner gains its voting right in one of two ways:
 *
 * - *Founding*: at the first start, all voters exchange their log names, and each confirms the complete list. A voter
 *   that already has a voting right confirms only the list with which it founded the cluster. So if all voters confirm
 *   a list, none of its logs has ever formed a majority with a log that was later lost.
 * - *A VOTER entry* names the new log. The learner does not count, so the entry commits only when a majority has it on
 *   disk without the learner. From then on, that majority refuses every candidate that campaigned earlier, so the
 *   learner's forgotten votes cannot elect a leader.
 *
 * docs/internals/recovery.md has the full argument.
 */
import type { NodeId } from '../../runtime/ids.ts';

/** The voters that start a new cluster together, each with the random name of its log. */
export type Founders = readonly (readonly [NodeId, string])[];

/** The voter state that is persisted beside the log. `counts` is true if the voter has its voting right. */
export interface VoterState {
  /** The log name, chosen at random when the log was created. */
  readonly name: string;
  readonly counts: boolean;
  /**
   * The voters with which this voter first started the cluster, and the names of their logs. Null if it got its voting
   * right from a VOTER entry.
   */
  readonly founders: Founders | null;
}

export type VotingRightMessage =
  /** Asks another voter for its state. Sent by a voter without a voting right, with the log names that it knows. */
  | { readonly t: 'memories'; readonly known: Founders }
  | {
      readonly t: 'memory';
      /**
       * The random name that identified the requester's log when it asked. If that log has been lost and created again
       * since, the name differs, and the requester ignores this reply.
       */
      readonly asker: string;
      /** The sender's voter state. */
      readonly memory: VoterState;
      /**
       * Echoes the request's list of voters and their logs, if the sender agrees to start a new cluster with them or
       * has already done so. Otherwise null.
       */
      readonly confirmed: Founders | null;
    };

export class VotingRight {
  readonly #self: NodeId;
  readonly #others: readonly NodeId[];
  #state: VoterState;
  /** The random name of each voter's log as far as known, including this voter's own. */
  readonly #known = new Map<NodeId, string>();
  readonly #confirmed = new Set<NodeId>();
  /**
   * The other voters that already have a voting right. Their replies show that the cluster was founded without this
   * voter's current log.
   */
  readonly #ahead = new Set<NodeId>();

  constructor(self: NodeId, voters: readonly NodeId[], memory: VoterState) {
    this.#self = self;
    this.#others = voters.filter((voter) => voter !== self);
    this.#state = memory;
    this.#known.set(self, memory.name);
  }

  get memory(): VoterState {
    return this.#state;
  }

  get counts(): boolean {
    return this.#state.counts;
  }

  /** Explains to operators why this voter has no voting right. Undefined if it has the right. */
  get problem(): string | undefined {
    if (this.counts) return undefined;
    if (this.#ahead.size > 0)
      return (
        'its decision log is new, and the cluster has started without it: its vote counts once a majority of the ' +
        'others has admitted it'
      );
    const missing = this.#others.filter((other) => !this.#known.has(other));
    const whom = missing.length === 0 ? 'the others' : missing.map((node) => `node ${node}`).join(', ');
    return (
      `its decision log is new: a cluster starts when all its voters are running, and ${whom} must confirm having ` +
      'a new log too'
    );
  }

  /** The request to send to the other voters periodically. Undefined once this voter has its voting right. */
  get question(): VotingRightMessage | undefined {
    return this.counts ? undefined : { t: 'memories', known: this.#list() };
  }

  /** Grants the voting right at once if this is the cluster's only voter. Returns whether this call granted it. */
  begin(): boolean {
    if (this.counts || this.#others.length > 0) return false;
    this.#foundCluster(this.#list());
    return true;
  }

  answer(from: NodeId, known: Founders): VotingRightMessage | undefined {
    const asker = nameIn(known, from);
    if (asker === undefined) return undefined;
    const { founders, counts } = this.#state;
    const isWhole = known.length === this.#others.length + 1 && nameIn(known, this.#self) === this.#state.name;
    const agrees = isWhole && (counts ? isSame(founders, known) : true);
    return { t: 'memory', asker, memory: this.#state, confirmed: agrees ? known : null };
  }

  /**
   * Handles another voter's reply. Returns:
   *
   * - `counts` if this voter has gained its voting right. The caller must persist the right before using it.
   * - `ask` if the list of the voters' logs has changed. The caller must send `question` to the others again.
   */
  onAnswer(from: NodeId, answer: Extract<VotingRightMessage, { t: 'memory' }>): 'counts' | 'ask' | 'nothing' {
    if (this.counts || answer.asker !== this.#state.name || !this.#others.includes(from)) return 'nothing';
    const { name, counts, founders } = answer.memory;
    if (founders !== null && nameIn(founders, this.#self) === this.#state.name) return this.#foundCluster(founders);
    if (counts) this.#ahead.add(from);
    const isNews = this.#known.get(from) !== name;
    if (isNews) {
      this.#known.set(from, name);
      this.#confirmed.clear();
    }
    if (isSame(answer.confirmed, this.#list())) this.#confirmed.add(from);
    if (this.#confirmed.size === this.#others.length) return this.#foundCluster(this.#list());
    return isNews && this.#known.size > this.#others.length ? 'ask' : 'nothing';
  }

  /**
   * Handles a committed VOTER entry for this node. Returns whether the entry grants this log its voting right, which
   * the caller must persist before using it.
   */
  onVoterEntry(name: string | undefined): boolean {
    if (this.counts || name !== this.#state.name) return false;
    this.#state = { ...this.#state, counts: true };
    return true;
  }

  #foundCluster(founders: Founders): 'counts' {
    this.#state = { ...this.#state, counts: true, founders };
    return 'counts';
  }

  #list(): Founders {
    return [...this.#known].sort(([a], [b]) => a - b);
  }
}

function nameIn(founders: Founders | null, node: NodeId): string | undefined {
  return founders?.find(([id]) => id === node)?.[1];
}

/** Whether two lists are equal. Both must be sorted by node ID. */
function isSame(a: Founders | null, b: Founders): boolean {
  return a !== null && a.length === b.length && a.every(([node, name], i) => b[i][0] === node && b[i][1] === name);
}
