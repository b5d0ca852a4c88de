import { ActivityViews } from '../features/activity/activity-views.ts';
import { Cancels } from '../features/activity/cancels.ts';
import { ClusterActivity } from '../features/activity/cluster-activity.ts';
import type { ProxyWaits } from '../features/activity/local-activity.ts';
import { SharedConnection } from '../features/activity/shared-connection.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { PeerMessage } from '../cluster/messages.ts';
import { SINCE_0_11 } from '../commit/core/protocol-version.ts';
import { parseGid } from '../commit/gid.ts';
import type { Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import { APPLICATION_NAME } from '../replication/commit/origins.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Listener } from '../session/frontend/listener.ts';
import type { JobParts } from './job-parts.ts';
import { dataNodes, othersWithData } from './parts.ts';
import { createVacuum, type VacuumParts } from './vacuum-parts.ts';

export interface ActivityParts {
  readonly cancels: Cancels;
  readonly activity: ClusterActivity;
  readonly vacuum: VacuumParts;
  readonly views: ActivityViews;
  /** Called when a database is opened, and after a commit that has left work in it. */
  readonly poll: (database: string) => void;
}

export function createActivity(
  config: Config,
  parts: JobParts & { links: PeerLinks; replica: LocalReplica },
  cancelHere: Listener['cancel'],
  { signingSecret, reload }: { signingSecret: () => string; reload: () => Promise<void> },
): ActivityParts {
  const { node, commits, databases, log, links, replica } = parts;
  const self = config.node;
  // Like a hot standby, a follower lists and signals only its own sessions.
  const nodes = (): NodeId[] => (commits.isFollower ? [self] : dataNodes(config).map(({ id }) => id));
  const send = (to: NodeId, message: PeerMessage): boolean => links.send(to, message);
  const isMember = (id: NodeId): boolean => node.core.logState.members.has(id);
  const knowsNewActions = (): boolean => node.core.logState.version >= SINCE_0_11;
  const connection = new SharedConnection((key) =>
    connect(config, databases.nameOf(key), `${APPLICATION_NAME} activity`),
  );
  const waits: ProxyWaits = {
    self,
    tables: () => commits.lease.status.tableWaits,
    advisory: () => commits.advisoryLocks?.waits() ?? [],
    behindStandIn: (pid) => {
      const gid = replica.standIns.gidOf(pid);
      if (gid === undefined) return undefined;
      return { blockingNode: parseGid(gid)?.node, blockingPid: node.core.leases.long.backendOf(gid) };
    },
  };
  const activity: ClusterActivity = new ClusterActivity({
    self,
    nodes,
    isMember,
    knowsNewActions,
    send,
    connection,
    waits,
    reload: commits.isFollower ? () => Promise.resolve() : reload,
    log,
    vacuum: (database, command) => vacuum.ofPeers.request(database, command),
  });
  const vacuum = createVacuum(config, parts, { ask: (...request) => activity.askToVacuum(...request), signingSecret });
  const views = new ActivityViews({
    control: (key) => replica.database(key)?.control,
    mayExtend: knowsNewActions,
    log,
  });
  const poll = (database: string): void => {
    vacuum.pending.poll(database);
    views.add(database);
  };
  const isAwaited = (id: NodeId): boolean => commits.isFollower || nodes().includes(id);
  const cancels = new Cancels({ peers: () => othersWithData(config), isAwaited, send, cancelHere, log });
  return { cancels, activity, vacuum, views, poll };
}
