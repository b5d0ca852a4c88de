import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import type { Recloner } from '../features/reclone/recloner.ts';
import { REPAIR_SERVICE, RepairService, type RepairNode } from '../features/repair/service.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import type { JobParts } from './job-parts.ts';
import { dataNodes } from './parts.ts';

interface RepairParts extends JobParts, Pick<RepairNode, 'bypasses' | 'comparison'> {
  readonly links: PeerLinks;
  readonly recloner: Recloner;
  readonly replica: LocalReplica;
}

/** Lets `pgmm repair` use this node. */
export function serveRepairs(config: Config, parts: RepairParts): void {
  const { node, databases, replica, recloner, bypasses, comparison, log } = parts;
  const shared: RepairNode = {
    dataDir: config.dataDir,
    connect: (database, applicationName) => connect(config, database, applicationName),
    databases: () => new Map(replica.databases.map((key) => [databases.nameOf(key), key])),
    dataNodes: () => dataNodes(config).map(({ id }) => id),
    isMember: () => node.core.refusal === undefined && replica.unready.size === 0,
    isRecloning: () => recloner.copyIndex !== undefined || recloner.status?.state === 'complete',
    bypasses,
    comparison,
    log,
  };
  parts.links.commands.register(REPAIR_SERVICE, () => new RepairService(shared));
}
