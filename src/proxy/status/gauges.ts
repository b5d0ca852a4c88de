import { diagnose } from '../../admin/diagnosis/diagnose.ts';
import { DIRECTIONS, type Direction } from '../../admin/metrics.ts';
import type { ClusterStatus } from '../../admin/status.ts';
import { dataNodes } from '../parts.ts';
import type { StatusParts } from './status-parts.ts';

/** Updates a proxy's metrics before each scrape. */
export class Gauges {
  readonly #parts: StatusParts;
  #counted: Readonly<Record<Direction, number>> = {
    client_to_server: 0,
    server_to_client: 0,
    to_peer: 0,
    from_peer: 0,
  };

  constructor(parts: StatusParts) {
    this.#parts = parts;
  }

  /**
   * Adds the traffic since the last scrape to the byte counters. The listener and the links keep only plain sums, so
   * that metrics do not slow down forwarding.
   */
  #countTraffic(): void {
    const { metrics, listener, links } = this.#parts;
    const now = {
      client_to_server: listener.traffic.fromClients,
      server_to_client: listener.traffic.fromServer,
      to_peer: links.traffic.sent,
      from_peer: links.traffic.received,
    };
    for (const direction of DIRECTIONS) metrics.bytes[direction].inc(now[direction] - this.#counted[direction]);
    this.#counted = now;
  }

  set(status: ClusterStatus): void {
    const { metrics, node, commits, raft, replica, spool, config, referee } = this.#parts;
    const { term, role, lastIndex, commitIndex } = raft.status;
    metrics.logIndex.set(lastIndex);
    metrics.logTerm.set(term);
    metrics.logLeader.set(role === 'leader' ? 1 : 0);
    metrics.writable.set(status.writable ? 1 : 0);
    const { count, oldest } = commits.inDoubtSummary;
    metrics.inDoubt.set(count);
    metrics.inDoubtSeconds.set(oldest / 1000);
    metrics.retentionWal.set(config.retention.wal);
    metrics.archiveWaiting.set(status.observed.archiver?.value?.waiting ?? 0);
    const { queued, busy } = replica.applyLoad;
    metrics.applyQueue.set(queued);
    metrics.applyBusy.set(busy);
    metrics.waitingToRetry.set(commits.retryQueue.waiting);
    metrics.leaseHeld.set(commits.lease.isHeld ? 1 : 0);
    metrics.leaseWaiting.set(commits.lease.status.transactions.filter(({ state }) => state === 'waiting').length);
    metrics.spoolMemory.set(spool.usage.memory);
    metrics.spoolDisk.set(spool.usage.disk);
    if (referee !== undefined) {
      const { server, state } = referee.status;
      metrics.refereeUp.set({ server }, state === 'active' ? 1 : 0);
    }
    metrics.setRetainedWal(replica.retainedWal);
    const progress = status.catchUp;
    metrics.recloneBytes.set(this.#parts.recloner.status?.bytes ?? 0);
    metrics.catchUpRemaining.set(progress?.remaining ?? 0);
    metrics.catchUpSeconds.set(progress?.secondsLeft ?? 0);
    metrics.setComparison(this.#parts.comparison.status);
    metrics.setFindings(diagnose(status));
    metrics.setHealth(status.nodes, node.core.health.impairments);
    this.#countTraffic();
    metrics.setFollowers(status.followers ?? []);
    for (const { id } of dataNodes(config)) metrics.setMember(id, node.core.logState.members.has(id));
    for (const { id } of [...dataNodes(config), ...config.followers]) {
      const committed = id === config.node ? node.core.committed : node.lastHeartbeatOf(id)?.committed;
      if (committed === undefined) continue;
      metrics.setNode(id, committed, Math.max(0, commitIndex - committed), replica.history.walSince(committed));
    }
  }
}
