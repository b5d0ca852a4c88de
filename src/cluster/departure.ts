import type { RaftNode } from '../consensus/raft-node.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { ClusterNode } from './node.ts';

export interface DepartureOptions {
  readonly node: Pick<ClusterNode, 'core' | 'step' | 'lastHeartbeatOf' | 'conditions'>;
  readonly raft: Pick<RaftNode, 'status' | 'transferLeadership'>;
  readonly isUp: (node: NodeId) => boolean;
  /** The other nodes with data. */
  readonly others: readonly NodeId[];
  /**
   * Milliseconds after which the other nodes exclude a silent node anyway. Waiting longer for the exclusion gains
   * nothing.
   */
  readonly heartbeatTimeout: number;
  /** Milliseconds after which the other nodes replace a silent leader. */
  readonly electionTimeout: number;
  readonly log: Logger;
}

/**
 * The time limit for the whole departure, in milliseconds. A proxy must stop within seconds, whatever its timeouts are.
 */
const DEPARTURE_TIMEOUT = 3000;

/**
 * Takes a node out of the cluster at a planned shutdown. The node requests its own exclusion and transfers the Raft
 * leadership, so that writes on other nodes need not wait until its absence is detected. If that fails, the other nodes
 * handle the shutdown like a crash.
 */
export class Departure {
  readonly #options: DepartureOptions;

  constructor(options: DepartureOptions) {
    this.#options = options;
  }

  /**
   * Ends this node's membership. Call it after the clients' transactions have ended, because any that remain are
   * aborted.
   */
  async leave(): Promise<void> {
    const { node, heartbeatTimeout, log } = this.#options;
    const begun = performance.now();
    node.step({ type: 'leave' });
    if (node.core.following !== undefined) return;
    const hasLeft = await node.conditions.until(() => node.core.hasLeft, Math.min(heartbeatTimeout, DEPARTURE_TIMEOUT));
    if (!hasLeft) log.warn('stopping as a member: no leader has excluded this node in time');
    else if (node.core.logState.members.has(this.#self))
      log.warn('stopping as a member: too few members would remain for writes');
    else log.info('this node is no longer a member');
    await this.handOver(begun + DEPARTURE_TIMEOUT);
  }

  /** Transfers the Raft leadership to a reachable node. Members are preferred, because transactions originate there. */
  async handOver(end = performance.now() + DEPARTURE_TIMEOUT): Promise<void> {
    const { node, raft, electionTimeout, log } = this.#options;
    for (const next of this.#successors()) {
      const left = end - performance.now();
      if (raft.status.role !== 'leader' || left <= 0) return;
      raft.transferLeadership(next);
      const isNext = () => raft.status.leader !== null && raft.status.leader !== this.#self;
      if (await node.conditions.until(isNext, Math.min(electionTimeout, left)))
        log.info(`node ${raft.status.leader} is now the leader of the decision log`);
      else log.warn(`node ${next} has not taken over as the leader of the decision log`);
    }
  }

  get #self(): NodeId {
    return this.#options.raft.status.id;
  }

  #successors(): readonly NodeId[] {
    const { node, others, isUp } = this.#options;
    const { members } = node.core.logState;
    return others
      .filter((id) => isUp(id) && node.lastHeartbeatOf(id)?.votes !== false)
      .sort((a, b) => Number(members.has(b)) - Number(members.has(a)));
  }
}
