import type { LogState } from '../../commit/core/log-state.ts';
import { SINCE_0_11 } from '../../commit/core/protocol-version.ts';
import { REFEREE, type NodeId } from '../../runtime/ids.ts';
import type { Heartbeat } from '../messages.ts';

/** Formats node IDs in sorted order, so that two sets can be compared as strings. */
export const formatNodeIds = (nodes: readonly NodeId[]): string => sorted(nodes).join(' ');

const sorted = (nodes: readonly NodeId[]): NodeId[] => nodes.toSorted((a, b) => a - b);

/** What a node's heartbeats say about its configuration. */
export type NodeListReport = Pick<Heartbeat, 'nodes' | 'voters' | 'removes' | 'hasReferee'>;

export const NOT_UPGRADED =
  'the cluster has not reached the protocol version of this release, which all nodes must run first';

export interface NodeListOptions {
  readonly self: NodeId;
  /** A follower only takes note of the changes. */
  readonly isFollower: boolean;
  /** Returns the nodes of the current configuration, including witnesses, but without followers. */
  readonly configured: () => readonly NodeId[];
  readonly isWitness: (node: NodeId) => boolean;
  readonly hasReferee: boolean;
  readonly hasVotingRight: () => boolean;
  readonly lastHeartbeatOf: (node: NodeId) => (NodeListReport & Pick<Heartbeat, 'votes' | 'isFollower'>) | undefined;
  readonly isUp: (node: NodeId) => boolean;
  readonly logState: () => Pick<LogState, 'members' | 'voters' | 'version'>;
  readonly raft: { readonly voters: readonly NodeId[]; readonly voterLists: readonly (readonly NodeId[])[] };
  /** Appends a VOTERS entry if this node is the leader. */
  readonly propose: (voters: readonly NodeId[]) => void;
  /** Appends a VOTERS entry that lists only this node, without the other of two voters. */
  readonly continueAlone: () => void;
}

/**
 * Adds voters to a running cluster and removes them. The log says who votes: the `nodes` setting only gives addresses
 * and asks for changes, which the leader appends one at a time.
 *
 * - A node that is configured but not a voter, the _newcomer_, receives the log. When all voters list it, the leader
 *   grants it the voting right, and admits it. It becomes a voter when it is a member, or at once if it is a witness.
 *   Until then the cluster cannot rely on it for a majority, because it must restart to install its copy of the data.
 * - A voter is removed when a reload takes it out of any voter's configuration, or makes it a follower there. A start
 *   never asks for that.
 * - A running voter can _resign_: once it is excluded, it asks for its own removal, and votes until that is decided.
 *   So even one of two voters leaves without a pause. It is then a newcomer, which the next admission makes a voter.
 * - The referee is a voter from when both nodes' configurations have it, until neither has.
 */
export class NodeList {
  readonly #options: NodeListOptions;
  #configured: readonly NodeId[];
  /** The node that the last reload took out of the configuration, until the log has committed its removal. */
  #leaving: NodeId | undefined;
  /** Whether this node is to resign. The caller must keep it out of the membership, and out of the leadership. */
  isResigning = false;

  constructor(options: NodeListOptions) {
    this.#options = options;
    this.#configured = options.configured();
  }

  /** The nodes that vote according to this node's log, without the referee. */
  get voters(): readonly NodeId[] {
    return this.#options.raft.voters.filter((voter) => voter !== REFEREE);
  }

  get report(): NodeListReport {
    const [nodes, voters] = [this.#configured, this.voters].map(formatNodeIds);
    const { self, hasReferee, logState } = this.#options;
    const resigns = this.isResigning && !logState().members.has(self) && this.objectionToResigning === undefined;
    return { nodes, voters, removes: resigns ? self : this.#leaving, hasReferee };
  }

  /** Why this node must stop, if entries that it has received since its start name a voter that it does not know. */
  get disagreement(): string | undefined {
    if (!this.#options.hasVotingRight()) return undefined;
    const voters = this.voters.filter((voter) => voter !== this.#leaving);
    return disagreement(this.#configured, [...new Set([...this.#configured, ...voters])]);
  }

  get #newcomer(): NodeId | undefined {
    return this.#configured.find((node) => !this.voters.includes(node));
  }

  /**
   * Returns the reason why `node` cannot be added, or why it cannot be removed if `leaves` is true. Undefined if the
   * change is allowed, or if a removal is complete. `isCommand` is false if only a reloaded file asks for the change.
   */
  objection(node: NodeId, leaves: boolean, isCommand: boolean): string | undefined {
    const { self, isFollower, lastHeartbeatOf, isUp } = this.#options;
    if (isFollower) return undefined;
    if (!leaves) return this.#objectionToAnyChange ?? this.#objectionToJoining(node);
    if (!this.#configured.includes(node) && node !== this.#leaving && !this.isInLog(node)) return undefined;
    const isRunning = node === self || (isUp(node) && lastHeartbeatOf(node)?.isFollower !== true);
    return (
      this.#objectionToAnyChange ??
      (isRunning
        ? `the proxy of node ${node} is still running, and must be stopped first`
        : this.#objectionToLeaving(node, isCommand))
    );
  }

  /** A follower changes no majority, so it needs neither a leader nor any other node. */
  get objectionToNewFollower(): string | undefined {
    const { isFollower, raft, logState } = this.#options;
    // Without a leader, a restarted node has not applied its log. Only this release appends a list of voters.
    return isFollower || logState().version >= SINCE_0_11 || raft.voterLists.length > 0 ? undefined : NOT_UPGRADED;
  }

  get objectionToResigning(): string | undefined {
    return this.#objectionToAnyChange ?? this.#objectionToLeaving(this.#options.self, true);
  }

  /** Whether `node` is a member, or any node may count it as a voter. */
  isInLog(node: NodeId): boolean {
    const { raft, logState } = this.#options;
    return [raft.voters, ...raft.voterLists].flat().includes(node) || logState().members.has(node);
  }

  get #objectionToAnyChange(): string | undefined {
    const { hasReferee, raft, logState } = this.#options;
    if (hasReferee || raft.voters.includes(REFEREE)) return 'the cluster has a referee, which supports only two nodes';
    if (logState().version < SINCE_0_11) return NOT_UPGRADED;
    if (logState().voters === undefined) return 'the decision log does not list the voters yet';
    return this.#leaving === undefined ? undefined : `the decision log has not removed node ${this.#leaving} yet`;
  }

  #objectionToJoining(node: NodeId): string | undefined {
    const newcomer = this.#newcomer;
    if (newcomer !== undefined) return `node ${newcomer} is not a voter yet, and only one node can be added at a time`;
    const lists = [this.#configured, [...this.#configured, node]].map(formatNodeIds);
    const other = this.#others().find((one) => !lists.includes(this.#reportOf(one)?.nodes ?? ''));
    if (other === undefined) return undefined;
    const { nodes } = this.#reportOf(other) ?? {};
    return nodes === undefined
      ? `node ${other} is unreachable, but must agree on the list of nodes`
      : `node ${other} has other nodes in its configuration (${nodes})`;
  }

  #objectionToLeaving(node: NodeId, isCommand: boolean): string | undefined {
    const { self, lastHeartbeatOf, isUp, isWitness, logState } = this.#options;
    const { members } = logState();
    if (!this.isInLog(node)) return undefined;
    if (!this.#options.hasVotingRight()) return `the vote of node ${self} does not count yet`;
    const newcomer = this.#newcomer ?? node;
    if (newcomer !== node) return `node ${newcomer} is not a voter yet, and only one node can change at a time`;
    const staying = this.#configured.filter((one) => one !== node);
    const lists = [this.#configured, staying].map(formatNodeIds);
    for (const other of staying.filter((one) => one !== self)) {
      if (!isUp(other)) return `node ${other} is unreachable, but must agree on the list of nodes`;
      const { nodes = '', voters = '', votes } = lastHeartbeatOf(other) ?? {};
      if (!lists.includes(nodes) || !lists.includes(voters))
        return `node ${other} has another change in progress (nodes ${nodes}, voters ${voters})`;
      if (votes === false) return `the vote of node ${other} does not count yet`;
    }
    const excluded = staying.find((one) => !members.has(one) && !isWitness(one));
    if (excluded !== undefined) return `node ${excluded} is not a member, and may lack what node ${node} has committed`;
    if (staying.length > 1 || !this.voters.includes(node)) return undefined;
    if (!this.#isPair) return 'the last change of the voters is not known to be decided';
    return isCommand
      ? undefined
      : `this node would continue without a majority: make sure that node ${node} stays off, and run ` +
          `"pgmm nodes remove ${node}"`;
  }

  /** Whether no node can count on a voter other than the two of this node's log. */
  get #isPair(): boolean {
    return new Set(this.#options.raft.voterLists.flat()).size === 2;
  }

  /** Called after a reload of the configuration, which may have added or removed one node. */
  reloaded(): void {
    const { isFollower, configured, continueAlone } = this.#options;
    const removed = this.#configured.find((node) => !configured().includes(node));
    this.#configured = configured();
    if (isFollower || removed === undefined || !this.#options.raft.voterLists.flat().includes(removed)) return;
    this.#leaving = removed;
    if (this.#isPair && this.voters.includes(removed)) continueAlone();
  }

  /**
   * Whether a node that is new, or has lost its log, may get the voting right. All other voters must have the node in
   * their configuration. If the node is a voter already, unreachable peers are assumed to know it.
   */
  mayGrantVotingRight(node: NodeId): boolean {
    return this.#others().every((one) => hasEntry(this.#reportOf(one), node) ?? this.voters.includes(node));
  }

  /**
   * Whether a node may become a member. One that a peer does not know would block that peer's writes. One that is a
   * follower here has a link, and asks if its own file is outdated.
   */
  mayAdmit(node: NodeId): boolean {
    if (!this.#configured.includes(node)) return false;
    return this.#others().every((one) => hasEntry(this.#reportOf(one), node) !== false);
  }

  /** Proposes the change of the voters that is due, if any. Called periodically. */
  poll(): void {
    const { raft, logState, propose } = this.#options;
    const { voters: recorded, version } = logState();
    if (this.#leaving !== undefined && !raft.voterLists.flat().includes(this.#leaving)) this.#leaving = undefined;
    if (version < SINCE_0_11 || raft.voterLists.at(-1)?.join() !== recorded?.join()) return;
    const next = recorded === undefined ? this.#firstList() : this.#nextList(recorded);
    if (next !== undefined) propose(sorted(next));
  }

  /** Until the log has a list, each node takes the voters from its configuration, so all must have the same. */
  #firstList(): readonly NodeId[] | undefined {
    const { lastHeartbeatOf, raft } = this.#options;
    const own = formatNodeIds(this.voters);
    return this.#others().every((one) => lastHeartbeatOf(one)?.voters === own) ? raft.voters : undefined;
  }

  #nextList(voters: readonly NodeId[]): readonly NodeId[] | undefined {
    const { self, logState, isWitness } = this.#options;
    const reports = [this.report, ...this.#others().map((one) => this.#reportOf(one))];
    const without = (node: NodeId): NodeId[] => voters.filter((voter) => voter !== node);
    const leaving = without(self).find((voter) => reports.some((report) => report?.removes === voter));
    if (leaving !== undefined) return without(leaving);
    if (voters.includes(REFEREE))
      return reports.every((report) => report?.hasReferee === false) ? without(REFEREE) : undefined;
    if (voters.length === 2 && reports.every((report) => report?.hasReferee === true)) return [...voters, REFEREE];
    const newcomer = this.#newcomer;
    if (newcomer === undefined) return undefined;
    const own = this.#reportOf(newcomer);
    if (own?.votes !== true || !(isWitness(newcomer) || logState().members.has(newcomer))) return undefined;
    const next = [...voters, newcomer];
    return [own, ...reports].every((report) => report?.nodes === formatNodeIds(next)) ? next : undefined;
  }

  #others(): readonly NodeId[] {
    return this.voters.filter((node) => node !== this.#options.self);
  }

  /** Returns the last heartbeat of a peer, or undefined if the peer is unreachable. */
  #reportOf(node: NodeId): ReturnType<NodeListOptions['lastHeartbeatOf']> {
    return this.#options.isUp(node) ? this.#options.lastHeartbeatOf(node) : undefined;
  }
}

const hasEntry = (report: NodeListReport | undefined, node: NodeId): boolean | undefined =>
  report?.nodes?.split(' ').includes(String(node));

/**
 * Returns why a node must not run with the `configured` nodes although its log has `voters`, or undefined if it may.
 * Without the address of a voter, the node would keep no history for that voter, and would block its writes.
 */
export function disagreement(configured: readonly NodeId[], voters: readonly NodeId[]): string | undefined {
  const unlisted = voters.filter((voter) => voter !== REFEREE && !configured.includes(voter));
  const added = configured.filter((node) => !voters.includes(node));
  const named = (nodes: readonly NodeId[]): string => `node${nodes.length > 1 ? 's' : ''} ${sorted(nodes).join(', ')}`;
  if (unlisted.length > 0)
    return (
      `the setting "nodes" lacks ${named(unlisted)}, which the decision log counts as voting. Copy "nodes" from the ` +
      'file of a running node, or restore the missing entries. To remove a node, start with its entry, and then run ' +
      '"pgmm nodes remove"'
    );
  if (added.length > 1)
    return (
      `the setting "nodes" has ${named(added)}, which the decision log does not count as voting, and only one node ` +
      'can be added at a time. Copy "nodes" from the file of a running node. If it is the same there, data_dir was ' +
      'restored from an old copy: see docs/how-to/reclone.md'
    );
  return undefined;
}
