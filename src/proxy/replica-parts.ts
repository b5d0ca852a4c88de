import { CatchUp } from '../cluster/catch-up/catch-up.ts';
import type { ClientCommits } from '../cluster/clients/client-commits.ts';
import { HistoryClient } from '../cluster/catch-up/history-client.ts';
import type { ClusterNode } from '../cluster/node.ts';
import type { SecretChange } from '../cluster/secrets/secret-change.ts';
import { headStartFrom } from '../config/head-start.ts';
import { isFollower, type Config } from '../config/schema.ts';
import { parseGid } from '../commit/gid.ts';
import type { ReplicaEvents } from '../replication/events.ts';
import { LocalReplica } from '../replication/local-replica.ts';
import type { TransactionSpool } from '../replication/decode/spool.ts';
import type { LogIndex, NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import type { ConflictVictim } from '../ports/conflicts.ts';
import { otherNodes, othersWithData, ownClientAddress } from './parts.ts';
import { localServer } from './job-parts.ts';
import type { ServerAdmission } from './admission.ts';
import type { Databases } from './databases.ts';
import type { IdentityKeeper } from './identity-keeper.ts';
import type { Voter } from './voter.ts';

/** The functions return parts that are created later. */
interface CommonParts {
  readonly node: () => ClusterNode;
  readonly databases: Databases;
  readonly spool: TransactionSpool;
  readonly log: Logger;
}

interface ReplicaParts extends CommonParts {
  readonly admission: ServerAdmission;
  readonly secrets: SecretChange;
  readonly victims: ReadonlyMap<number, ConflictVictim>;
  readonly impatientTables: (database: string) => Promise<readonly string[]>;
  readonly events: ReplicaEvents;
  readonly commits: () => ClientCommits;
  readonly safetyChanged: () => void;
}

interface CatchUpParts extends CommonParts {
  readonly history: HistoryClient;
  readonly identity: IdentityKeeper;
  readonly replica: () => LocalReplica;
  readonly isJobFailing: () => boolean;
}

export function createReplica(config: Config, parts: ReplicaParts): LocalReplica {
  const { spool, victims, events, admission, databases, log } = parts;
  const { node, cluster, sequences, apply, commit, member } = config;
  return new LocalReplica({
    cluster: cluster.name,
    databases: () => admission.readDatabases(() => databases.read()),
    isDropped: (key) => databases.isDropped(key),
    database: {
      node,
      server: localServer(config),
      secrets: parts.secrets.keyring,
      stride: sequences.stride,
      isFollower: isFollower(config),
      apply,
      directory: config.dataDir,
      dispatched: () => parts.node().core.dispatched,
      safetyChanged: parts.safetyChanged,
      committers: commit.committers,
      retention: config.retention,
      guard: config.guard === 'on' ? ownClientAddress(config) : undefined,
      hasLocalXids: config.session.storedTransactionIds !== 'refuse',
      get typeOids() {
        return config.typeOids;
      },
    },
    // A follower shows only states that the log has had.
    order: isFollower(config) ? 'strict' : commit.order,
    neededHistory: () => neededHistory(config, parts),
    admission,
    spool,
    headStartFrom: headStartFrom(config.spool.inline),
    conflictCheckAfter: apply.conflictCheckAfter,
    reconnectTimeout: member.voteTimeout / 2,
    log,
    isOwn: (gid) => {
      const origin = parseGid(gid);
      return origin?.cluster === cluster.name && origin.node === node && origin.epoch === parts.node().core.epoch;
    },
    mayCommit: (gid) => parts.node().core.mayCommit(gid),
    isAbandoned: (gid) => parseGid(gid)?.cluster === cluster.name && parts.node().core.isAbandoned(gid),
    victim: (pid) => victims.get(pid),
    impatientTables: parts.impatientTables,
    waitsForAdvisoryLock: (pid) => parts.commits().advisoryLocks?.isWaiting(pid) === true,
    events,
  });
}

/**
 * Creates the client that fetches history for catch-up. Any reachable data node can be a donor. The leader comes
 * after the other healthy nodes, because it already has the most work.
 */
export function createHistoryClient(
  config: Config,
  { raft, links }: Voter,
  parts: Pick<CommonParts, 'node'>,
): HistoryClient {
  const { member } = config;
  return new HistoryClient({
    send: (to, message) => links.send(to, message),
    donors: () => {
      const { leader } = raft.status;
      const members = otherNodes(config).filter((id) => links.isUp(id));
      const rank = (id: NodeId): number => (parts.node().core.health.isResponsive(id) ? Number(id === leader) : 2);
      return members.sort((a, b) => rank(a) - rank(b));
    },
    timeout: member.voteTimeout,
  });
}

export function createCatchUp(config: Config, parts: CatchUpParts): CatchUp {
  const { history, spool, identity, databases, replica, log } = parts;
  return new CatchUp({
    isFollower: isFollower(config),
    databases: () => replica().databases,
    skipIfUnlisted: (database) => databases.skipIfUnlisted(database),
    markIncomplete: (database) => databases.markIncomplete(database),
    history,
    spool,
    log,
    committed: () => parts.node().core.committed,
    apply: (gid, database, source) => {
      // A server that lacks a transaction of its own clients was rolled back or replaced. Replaying that transaction
      // would not advance the sequences, which would then return the same values again.
      const isOwn = parseGid(gid)?.node === config.node;
      if (isOwn && identity.doubtsData) void identity.onDataOutdated();
      else replica().requests.apply(gid, database, source);
    },
    inOrder: (database) => replica().hasJobs(database),
    isJobFailing: parts.isJobFailing,
    caughtUp: (gid, index, database) => parts.node().step({ type: 'caught-up', gid, index, database }),
    gapFilled: (from, to, entries) => parts.node().step({ type: 'gap-filled', from, to, entries }),
    onHistoryLost: (isSo) => parts.node().step({ type: 'history-gone', isLost: isSo }),
  });
}

/**
 * Returns the log index after which history must be retained, because some node may need it to catch up, possibly
 * after a reclone. Returns 0 until all data nodes and followers have sent a heartbeat.
 */
function neededHistory(config: Config, parts: CommonParts): LogIndex {
  const needed = othersWithData(config).map((id) => {
    const { committed = 0, needed = committed } = parts.node().lastHeartbeatOf(id) ?? {};
    return Math.min(committed, needed);
  });
  return Math.min(parts.node().core.committed, ...needed) as LogIndex;
}
