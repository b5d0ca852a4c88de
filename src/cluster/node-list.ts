import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { formatNodeIds, type Heartbeat } from './messages.ts';

export interface NodeListOptions {
  readonly self: NodeId;
  /** Returns all nodes of the current configuration, including witnesses. */
  readonly configured: () => readonly NodeId[];
  /** The voters at startup. */
  readonly voters: readonly NodeId[];
  readonly lastHeartbeatOf: (node: NodeId) => Heartbeat | undefined;
  readonly isUp: (node: NodeId) => boolean;
  /**
   * Whether a new node has received its data, or is a witness. A node that still waits for its data must restart to
   * install it, so the cluster cannot rely on that node for a majority yet.
   */
  readonly hasJoined: (node: NodeId) => boolean;
  /** Whether a node stores data but is not a member, and may therefore lack commits. */
  readonly isExcluded: (node: NodeId) => boolean;
  /** The last entry of the log that this node has on disk and knows to be decided. */
  readonly decided: () => number;
  readonly raft: { changeVoters(voters: readonly NodeId[], observers: readonly NodeId[]): void };
  /** Connects to a node that is new in the configuration, and starts accepting its connections. */
  readonly connect: (node: NodeId) => void;
  readonly log: Logger;
}

/**
 * Adds nodes to a running cluster and removes them. The nodes' configurations change one after another, so their voter
 * lists differ for a while. A majority of any list must still overlap a majority of any other, so only one node is
 * added at a time:
 *
 * 1. A node whose configuration lists the new node accepts its connections and sends it the decision log. The new node
 *    is not a voter yet, so its absence does no harm.
 * 2. When all voters list the new node, the leader grants it the voting right.
 * 3. When the new node reports that right and has become a member, each node starts counting it as a voter, provided
 *    that all voters still list the same nodes.
 *
 * A restarted node counts all configured nodes as voters at once, so it has at most one voter more than the others.
 *
 * Nodes are also removed one at a time, with their proxy stopped. All remaining nodes must be reachable, and have every
 * log entry that was decided under earlier voter lists. Otherwise, after two removals, a whole majority could lack such
 * an entry.
 */
export class NodeList {
  readonly #options: NodeListOptions;
  #voters: readonly NodeId[];
  /**
   * `lists` is the concatenation of all nodes' voter lists, used to detect a change in any of them. `decided` is the
   * highest log index that was decided at the last such change. A node can be removed only when all remaining nodes
   * have the log up to that index.
   */
  #seen = { lists: '', decided: 0 };
  /** The list of configured nodes that was last passed to Raft. */
  #applied: string;

  constructor(options: NodeListOptions) {
    this.#options = options;
    this.#voters = options.voters;
    this.#applied = formatNodeIds(options.configured());
  }

  get voters(): readonly NodeId[] {
    return this.#voters;
  }

  /** The configured node that this node does not count as a voter yet, if any. */
  get newcomer(): NodeId | undefined {
    return this.#options.configured().find((node) => !this.#voters.includes(node));
  }

  /**
   * Returns the reason why `node` cannot be added, or why it cannot be removed if `leaves` is true. Undefined if the
   * change is allowed.
   */
  objection(node: NodeId, leaves = false): string | undefined {
    if (leaves) return this.#objectionToLeaving(node);
    const { configured } = this.#options;
    const { newcomer } = this;
    if (newcomer !== undefined) return `node ${newcomer} is not a voter yet, and only one node can be added at a time`;
    const known = formatNodeIds(configured());
    const after = formatNodeIds([...configured(), node]);
    const other = this.#others().find((one) => ![known, after].includes(this.#nodesListedBy(one) ?? ''));
    if (other === undefined) return undefined;
    return this.#nodesListedBy(other) === undefined
      ? `node ${other} is unreachable or runs an earlier version, but must agree on the list of nodes`
      : `node ${other} has other nodes in its configuration (${this.#nodesListedBy(other)})`;
  }

  #objectionToLeaving(node: NodeId): string | undefined {
    const { self, configured, lastHeartbeatOf, isUp, isExcluded } = this.#options;
    if (node === self || isUp(node)) return `the proxy of node ${node} is still running, and must be stopped first`;
    const { newcomer = node } = this;
    if (newcomer !== node) return `node ${newcomer} is not a voter yet, and only one node can change at a time`;
    const staying = configured().filter((one) => one !== node);
    const lists = [formatNodeIds(configured()), formatNodeIds(staying)];
    for (const other of staying.filter((one) => one !== self)) {
      if (!isUp(other)) return `node ${other} is unreachable, but must agree on the list of nodes`;
      const { nodes = '', voters, votes } = lastHeartbeatOf(other) ?? {};
      if (voters === undefined) return `node ${other} runs an earlier version, and must be upgraded first`;
      if (!lists.includes(nodes) || !lists.includes(voters))
        return `node ${other} has another change in progress (nodes ${nodes}, voters ${voters})`;
      if (votes === false) return `the vote of node ${other} does not count yet`;
    }
    const excluded = staying.find(isExcluded);
    if (excluded !== undefined) return `node ${excluded} is not a member, and may lack what node ${node} has committed`;
    this.#trackVoterLists();
    const behind = staying.find((one) => this.#decidedAt(one) < this.#seen.decided);
    return behind === undefined ? undefined : `node ${behind} has not received log entry ${this.#seen.decided} yet`;
  }

  #trackVoterLists(): void {
    const { lastHeartbeatOf, isUp, self } = this.#options;
    const lists = [formatNodeIds(this.#voters), ...this.#others().map((one) => lastHeartbeatOf(one)?.voters)].join();
    if (lists === this.#seen.lists) return;
    const present = [self, ...this.#others().filter(isUp)];
    this.#seen = { lists, decided: Math.max(...present.map((one) => this.#decidedAt(one))) };
  }

  #decidedAt(node: NodeId): number {
    const { self, decided, lastHeartbeatOf } = this.#options;
    return node === self ? decided() : (lastHeartbeatOf(node)?.decided ?? 0);
  }

  /** Called after a reload of the configuration, which may have added or removed one node. */
  reloaded(): void {
    const { configured, connect, raft } = this.#options;
    this.#voters = this.#voters.filter((node) => configured().includes(node));
    const { newcomer } = this;
    if (newcomer !== undefined) connect(newcomer);
    // Call Raft only if the list has changed. Each call abandons an election in progress, and would drop a referee,
    // which is a Raft voter but is not in this list.
    if (this.#applied === formatNodeIds(configured())) return;
    this.#applied = formatNodeIds(configured());
    raft.changeVoters(this.#voters, newcomer === undefined ? [] : [newcomer]);
  }

  /**
   * Whether a node that is new, or has lost its log, may get the voting right. All other voters must have the node in
   * their configuration, because a member that is unknown to a peer would block that peer's writes. If the node was
   * already a voter, unreachable peers are assumed to know it.
   */
  mayGrantVotingRight(node: NodeId): boolean {
    const isNew = !this.#voters.includes(node);
    return this.#others().every((one) => this.#nodesListedBy(one)?.split(' ').includes(String(node)) ?? !isNew);
  }

  /** Makes the new node a voter as soon as it qualifies. Called periodically. */
  poll(): void {
    this.#trackVoterLists();
    const { configured, lastHeartbeatOf, hasJoined, raft, log } = this.#options;
    const { newcomer } = this;
    if (newcomer === undefined || lastHeartbeatOf(newcomer)?.votes !== true || !hasJoined(newcomer)) return;
    const names = formatNodeIds(configured());
    if (![newcomer, ...this.#others()].every((node) => this.#nodesListedBy(node) === names)) return;
    this.#voters = [...this.#voters, newcomer];
    raft.changeVoters(this.#voters, []);
    log.info({ voters: this.#voters }, `node ${newcomer} is now a voter`);
  }

  #others(): readonly NodeId[] {
    return this.#voters.filter((node) => node !== this.#options.self);
  }

  /** Returns the nodes in a peer's configuration, or undefined if the peer is unreachable or has not reported them. */
  #nodesListedBy(node: NodeId): string | undefined {
    return this.#options.isUp(node) ? this.#options.lastHeartbeatOf(node)?.nodes : undefined;
  }
}
