import type { NodeId } from '../../../runtime/ids.ts';
import { bestConnectedSet } from './connected-set.ts';
import type { LinkStates } from './link-states.ts';
import { describeSlowness, reasonOf, type Impairment, type Latencies, type Slowness } from './report.ts';
import { SLOW_RATIO } from './speed-record.ts';
import { silentFor } from '../exclusion-causes.ts';

/** What this node knows about a data node. */
export interface NodeFacts {
  /** Whether the log lists the node as a member. */
  readonly isMember: boolean;
  /** Whether the node's own heartbeats confirm that. */
  readonly isActive: boolean;
  readonly isAvailable: boolean;
  readonly canLead: boolean;
  readonly latencies: Latencies;
  readonly slowness: Slowness | undefined;
  readonly probation: number | undefined;
}

/** Each class of nodes outweighs any number of nodes in the classes below it. */
const WEIGHT_STEP = 1000;

/** Says which nodes should be members if this node leads, at one moment. */
export class Assessment {
  readonly #self: NodeId;
  readonly #links: LinkStates;
  readonly #nodes: ReadonlyMap<NodeId, NodeFacts>;
  /** The best set of available nodes that have links to each other and to this node. */
  readonly #connected: readonly NodeId[];
  readonly #active: readonly NodeId[];
  /** The number of members that must remain without a slow node: a majority, and at least two. */
  readonly #copies: number;
  readonly canLead: boolean;

  constructor(self: NodeId, links: LinkStates, nodes: ReadonlyMap<NodeId, NodeFacts>, minimum: number) {
    this.#self = self;
    this.#links = links;
    this.#nodes = nodes;
    const candidates = [...nodes.keys()].filter((node) => this.#of(node).isAvailable && links.isUp(self, node));
    this.#connected = bestConnectedSet(candidates, {
      minimum,
      areLinked: (a, b) => links.isUp(a, b),
      weightOf: (node) => {
        const { slowness, isActive } = this.#of(node);
        return WEIGHT_STEP ** ((slowness === undefined ? 2 : 0) + Number(isActive));
      },
    });
    this.#active = this.#connected.filter((node) => this.#of(node).isActive);
    this.#copies = Math.max(2, Math.floor(nodes.size / 2) + 1);
    this.canLead = this.#connected.length >= minimum;
  }

  /** Whether admitting the node would delay commits that can do without it. */
  bars(node: NodeId): boolean {
    if (!this.canLead) return false;
    if (this.#connected.some((other) => !this.#links.isUp(node, other))) return true;
    const others = this.#active.filter((other) => other !== node);
    return this.#nodes.get(node)?.slowness !== undefined && others.length >= this.#copies;
  }

  /** A node that has stopped is not impaired. */
  impairmentOf(node: NodeId): Impairment | undefined {
    if (node !== this.#self && !this.#links.isRunning(node)) return undefined;
    const { slowness, probation } = this.#of(node);
    const cutFrom = this.#cutFrom(node, this.#connected);
    if (cutFrom !== undefined) return { node, cutFrom, isBarred: this.bars(node) };
    return slowness && { node, slowness, probation, isBarred: this.bars(node) };
  }

  /** Returns the reason to exclude the node, if there is one. */
  exclusionOf(node: NodeId): string | undefined {
    const { isMember, slowness, probation } = this.#of(node);
    if (!isMember || !this.canLead) return undefined;
    const cutFrom = this.#cutFrom(node, this.#active);
    if (cutFrom !== undefined && !this.#active.some((other) => this.#links.hasJustReturned(other)))
      return this.#links.isRunning(node)
        ? reasonOf({ node, cutFrom, isBarred: true })
        : silentFor(this.#links.silenceOf(node));
    if (slowness === undefined || probation !== undefined) return undefined;
    const quicker = this.#active.filter((other) => {
      const facts = this.#of(other);
      const latency = facts.latencies[slowness.resource] ?? Infinity;
      return facts.slowness === undefined && latency * SLOW_RATIO < slowness.latency;
    });
    return quicker.length >= this.#copies ? `it is slow: ${describeSlowness(slowness)}` : undefined;
  }

  /** Returns the reason to exclude a silent member before `heartbeat.timeout`, if enough others confirm its silence. */
  earlyExclusionOf(node: NodeId): string | undefined {
    const listeners = this.#active.filter((other) => other !== node);
    if (listeners.length < this.#copies || !this.#links.isGone(node, listeners)) return undefined;
    return `${silentFor(this.#links.silenceOf(node))}, while commits wait`;
  }

  /** The peers that could take over the leadership, the best first. */
  get successors(): NodeId[] {
    const rank = ({ slowness, isActive }: NodeFacts): number => (slowness === undefined ? 0 : 2) + Number(!isActive);
    return [...this.#nodes]
      .filter(([node, { canLead }]) => canLead && node !== this.#self && this.#links.isUp(this.#self, node))
      .filter(([, facts]) => facts.isAvailable && (!this.canLead || rank(facts) === 0))
      .sort(([, a], [, b]) => rank(a) - rank(b))
      .map(([node]) => node);
  }

  #cutFrom(node: NodeId, others: readonly NodeId[]): NodeId | undefined {
    return [this.#self, ...others].find((other) => this.#links.isDown(node, other));
  }

  #of(node: NodeId): NodeFacts {
    return this.#nodes.get(node)!;
  }
}
