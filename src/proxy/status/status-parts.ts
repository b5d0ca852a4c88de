import type { ConflictLog } from '../../admin/conflicts.ts';
import type { EventLog } from '../../admin/events.ts';
import type { Metrics } from '../../admin/metrics.ts';
import type { BypassRecord } from '../../cluster/bypass-record.ts';
import type { CatchUp } from '../../cluster/catch-up/catch-up.ts';
import type { ClientCommits } from '../../cluster/clients/client-commits.ts';
import type { ClusterNode } from '../../cluster/node.ts';
import type { Logger } from '../../runtime/log.ts';
import type { PeerLinks } from '../../cluster/links/peer-links.ts';
import type { Comparison } from '../../features/comparison/comparison.ts';
import type { Config } from '../../config/schema.ts';
import type { RaftNode } from '../../consensus/raft-node.ts';
import type { JobCenter } from '../../features/jobs/job-center.ts';
import type { LocalReplica } from '../../replication/local-replica.ts';
import type { Recloner } from '../../features/reclone/recloner.ts';
import type { Referee } from '../../consensus/referee/referee.ts';
import type { TransactionSpool } from '../../replication/decode/spool.ts';
import type { Listener } from '../../session/frontend/listener.ts';
import type { Maintenance } from '../operations/maintenance.ts';
import type { Databases } from '../databases.ts';
import type { Refusal } from '../../cluster/identity/identity.ts';
import type { PeerLogs } from '../../cluster/identity/peer-logs.ts';

/** The parts of a proxy that its status describes. */
export interface StatusParts {
  readonly config: Config;
  readonly node: ClusterNode;
  readonly commits: ClientCommits;
  readonly raft: RaftNode;
  readonly links: PeerLinks;
  readonly replica: LocalReplica;
  readonly listener: Listener;
  readonly maintenance: Maintenance;
  readonly spool: TransactionSpool;
  readonly metrics: Metrics;
  readonly catchUp: CatchUp;
  readonly referee: Referee | undefined;
  readonly recloner: Recloner;
  readonly bypasses: BypassRecord;
  readonly secrets: { readonly nextStep: string | undefined };
  readonly jobs: JobCenter;
  readonly comparison: Comparison;
  readonly events: EventLog;
  readonly databases: Pick<Databases, 'nameOf' | 'profile' | 'usage'>;
  readonly peerLogs: PeerLogs;
  readonly logRefusal: Refusal | undefined;
  readonly conflicts: ConflictLog;
  readonly log: Logger;
}
