import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { nodeNames, type Beat } from './messages.ts';

export interface NodeListOptions {
  readonly self: NodeId;
  /** All nodes of the configuration as it is now, witnesses too. */
  readonly configured: () => readonly NodeId[];
  /** The voters that the decision log begins with. */
  readonly voters: readonly NodeId[];
  readonly heardOf: (node: NodeId) => Beat | undefined;
  readonly isUp: (node: NodeId) => boolean;
  /** Whether it has its data, if it holds any: until then it is stopped now and then. */
  readonly hasArrived: (node: NodeId) => boolean;
  /** Whether it holds data and is no member, so that it may lack commits. */
  readonly isExcluded: (node: NodeId) => boolean;
  /** The last entry of the log that this node has on disk and knows to be decided. */
  readonly decided: () => number;
  readonly raft: { changeVoters(voters: readonly NodeId[], observers: readonly NodeId[]): void };
  /** Dials a node that is new in the configuration, and lets it connect. */
  readonly connect: (node: NodeId) => void;
  readonly log: Logger;
}

/**
 * How a node comes to a cluster that runs. It is put into the configuration of each node, one after the other, and all
 * of them have to go by lists of which any two majorities have a node in common. So there is one new node at a time:
 *
 * 1. Told of it, a node lets it connect and sends it the decision log. It is no voter here yet, so its absence costs
 *    nothing.
 * 2. When all voters know it, whoever leads lets it in: its own voice counts from then on.
 * 3. When it says so, has got its data and become a member, and all voters still name the same nodes, it becomes a
 *    voter here.
 *
 * A node that is started anew takes all of its configuration for voters at once, which is one step ahead of the others
 * at the most.
 *
 * A node leaves in the same way, one at a time and with its proxy stopped. All that stay must be there and have what
 * was decided under earlier lists: two steps later, a majority need not include anybody who helped to decide it.
 */
export class NodeList {
  readonly #options: NodeListOptions;
  #voters: readonly NodeId[];
  /** The voters that each node was last seen to count, and how far the log was decided when that was first seen. */
  #seen = { lists: '', decided: 0 };
  /** The nodes of the configuration that Raft knows of. */
  #applied: string;

  constructor(options: NodeListOptions) {
    this.#options = options;
    this.#voters = options.voters;
    this.#applied = nodeNames(options.configured());
  }

  get voters(): readonly NodeId[] {
    return this.#voters;
  }

  /** The node that is known and no voter here yet. */
  get newcomer(): NodeId | undefined {
    return this.#options.configured().find((node) => !this.#voters.includes(node));
  }

  /** Why this node can't be added now, or leave; undefined if it can. */
  objection(node: NodeId, leaves = false): string | undefined {
    if (leaves) return this.#objectionToLeaving(node);
    const { configured } = this.#options;
    const { newcomer } = this;
    if (newcomer !== undefined) return `node ${newcomer} is not a voter yet, and only one node can be added at a time`;
    const known = nodeNames(configured());
    const after = nodeNames([...configured(), node]);
    const other = this.#others().find((one) => ![known, after].includes(this.#namedBy(one) ?? ''));
    if (other === undefined) return undefined;
    return this.#namedBy(other) === undefined
      ? `node ${other} is unreachable or runs an earlier version, but must agree on the list of nodes`
      : `node ${other} has other nodes in its configuration (${this.#namedBy(other)})`;
  }

  #objectionToLeaving(node: NodeId): string | undefined {
    const { self, configured, heardOf, isUp, isExcluded } = this.#options;
    if (node === self || isUp(node)) return `the proxy of node ${node} is still running, and must be stopped first`;
    const { newcomer = node } = this;
    if (newcomer !== node) return `node ${newcomer} is not a voter yet, and only one node can change at a time`;
    const staying = configured().filter((one) => one !== node);
    const lists = [nodeNames(configured()), nodeNames(staying)];
    for (const other of staying.filter((one) => one !== self)) {
      if (!isUp(other)) return `node ${other} is unreachable, but must agree on the list of nodes`;
      const { nodes = '', voters, votes } = heardOf(other) ?? {};
      if (voters === undefined) return `node ${other} runs an earlier version, and must be upgraded first`;
      if (!lists.includes(nodes) || !lists.includes(voters))
        return `node ${other} has another change in progress (nodes ${nodes}, voters ${voters})`;
      if (votes === false) return `the vote of node ${other} does not count yet`;
    }
    const excluded = staying.find(isExcluded);
    if (excluded !== undefined) return `node ${excluded} is not a member, and may lack what node ${node} has committed`;
    this.#noteLists();
    const behind = staying.find((one) => this.#decidedAt(one) < this.#seen.decided);
    return behind === undefined ? undefined : `node ${behind} has not received log entry ${this.#seen.decided} yet`;
  }

  #noteLists(): void {
    const { heardOf, isUp, self } = this.#options;
    const lists = [nodeNames(this.#voters), ...this.#others().map((one) => heardOf(one)?.voters)].join();
    if (lists === this.#seen.lists) return;
    const present = [self, ...this.#others().filter(isUp)];
    this.#seen = { lists, decided: Math.max(...present.map((one) => this.#decidedAt(one))) };
  }

  #decidedAt(node: NodeId): number {
    const { self, decided, heardOf } = this.#options;
    return node === self ? decided() : (heardOf(node)?.decided ?? 0);
  }

  /** The configuration was read anew, and may have one node more or less. */
  reloaded(): void {
    const { configured, connect, raft } = this.#options;
    this.#voters = this.#voters.filter((node) => configured().includes(node));
    const { newcomer } = this;
    if (newcomer !== undefined) connect(newcomer);
    // Raft is told of changes only: it gives up an election for each, and a referee is among its voters but not these.
    if (this.#applied === nodeNames(configured())) return;
    this.#applied = nodeNames(configured());
    raft.changeVoters(this.#voters, newcomer === undefined ? [] : [newcomer]);
  }

  /**
   * Whether a voter with a new memory may be let in. One that some node does not know would hold up that node's writes
   * as a member; of one that was a voter before, nodes that are away need not say that they know it.
   */
  mayLetIn(node: NodeId): boolean {
    const isNew = !this.#voters.includes(node);
    return this.#others().every((one) => this.#namedBy(one)?.split(' ').includes(String(node)) ?? !isNew);
  }

  /** To be called often. */
  look(): void {
    this.#noteLists();
    const { configured, heardOf, hasArrived, raft, log } = this.#options;
    const { newcomer } = this;
    if (newcomer === undefined || heardOf(newcomer)?.votes !== true || !hasArrived(newcomer)) return;
    const names = nodeNames(configured());
    if (![newcomer, ...this.#others()].every((node) => this.#namedBy(node) === names)) return;
    this.#voters = [...this.#voters, newcomer];
    raft.changeVoters(this.#voters, []);
    log.info({ voters: this.#voters }, `node ${newcomer} is now a voter`);
  }

  #others(): readonly NodeId[] {
    return this.#voters.filter((node) => node !== this.#options.self);
  }

  /** What a node that can be reached has in its configuration. */
  #namedBy(node: NodeId): string | undefined {
    return this.#options.isUp(node) ? this.#options.heardOf(node)?.nodes : undefined;
  }
}
