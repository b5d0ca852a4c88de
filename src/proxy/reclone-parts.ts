import type { CloneClient } from '../features/reclone/clone-client.ts';
import { CloneServer } from '../features/reclone/clone-server.ts';
import type { CopyTarget } from '../features/reclone/copy-target.ts';
import { DataDirectory } from '../features/reclone/data-directory.ts';
import { donorsAmong } from '../features/reclone/donors.ts';
import { LogicalTarget } from '../features/reclone/logical-target.ts';
import { PhysicalTarget } from '../features/reclone/physical-target.ts';
import { foreignSlots } from '../features/reclone/foreign-slots.ts';
import { Recloner } from '../features/reclone/recloner.ts';
import { placeTablespaces, type OwnPlaces } from '../features/reclone/tablespace-places.ts';
import type { BypassRecord } from '../cluster/bypass-record.ts';
import type { CatchUp } from '../cluster/catch-up/catch-up.ts';
import { EarlyWrites } from '../cluster/early-writes.ts';
import type { LocalData } from '../cluster/local-data.ts';
import type { Heartbeat } from '../cluster/messages.ts';
import type { ClusterNode } from '../cluster/node.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import { connect } from '../postgres/connect.ts';
import { startupOptions } from '../postgres/own-session.ts';
import { namedDatabases } from '../config/databases.ts';
import type { Config } from '../config/schema.ts';
import { BaseBackup } from '../features/reclone/base-backup/base-backup.ts';
import { readTablespaces, TABLESPACES, type Tablespace } from '../features/reclone/base-backup/tablespaces.ts';
import { IncompatibleServer } from '../features/reclone/copy-source.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import { COPY_READER } from '../replication/apply/locks/process-kinds.ts';
import { LogicalCopy } from '../features/reclone/logical-copy/logical-copy.ts';
import { maintenanceDatabase } from '../features/reclone/logical-copy/names.ts';
import type { LibpqEnvironment } from '../features/reclone/logical-copy/schema-dump.ts';
import type { RaftNode } from '../consensus/raft-node.ts';
import { readPostgresIdentity } from '../replication/postgres-identity.ts';
import type { Logger } from '../runtime/log.ts';
import { ServerConnection, type ConnectionOptions } from '../postgres/connection.ts';
import type { Databases } from './databases.ts';
import { localServer } from './job-parts.ts';
import { otherNodes, othersWithData } from './parts.ts';
import { commandText } from '../runtime/command-text.ts';
import type { CommandLinks } from '../cluster/links/command-links.ts';
import { STANDBY_SERVICE, StandbyService } from '../features/standby/service.ts';
import { firstDatabase } from '../config/databases.ts';
import { inDatabase } from './operations/own-connection.ts';

export interface RecloneParts {
  readonly node: ClusterNode;
  readonly raft: RaftNode;
  readonly links: PeerLinks;
  readonly catchUp: CatchUp;
  readonly replica: LocalReplica;
  readonly bypasses: BypassRecord;
  readonly client: CloneClient;
  readonly log: Logger;
  /** Called when the copy is complete. The proxy must then stop, so that the copy can be installed. */
  readonly complete: () => void;
}

export function createEarlyWrites(
  config: Config,
  log: Logger,
  { node, data }: { readonly node: () => ClusterNode; readonly data: () => LocalData },
): EarlyWrites {
  // A follower's server is not used before it has the cluster's data.
  const isFollowing = (beat: Heartbeat | undefined): boolean => beat?.isFollower === true && beat.postgres;
  return new EarlyWrites({
    directory: config.dataDir,
    startsAlone: othersWithData(config).length === 0,
    hasOtherMember: () =>
      othersWithData(config).some(
        (id) => node().core.logState.members.has(id) || isFollowing(node().lastHeartbeatOf(id)),
      ),
    copyMarks: () =>
      othersWithData(config).flatMap((id) => {
        const beat = node().lastHeartbeatOf(id);
        return beat === undefined || (beat.epoch === 0 && !isFollowing(beat)) ? [] : [beat.copyMark ?? 0];
      }),
    position: async () => {
      const client = await connect(config, config.databases[0], 'pgmm copy');
      try {
        // A single call would read the index before the LSN.
        const { flushed } = await readPostgresIdentity(client);
        return { flushed, committed: (await readPostgresIdentity(client)).committed };
      } finally {
        await client.end();
      }
    },
    report: ({ database, xid, tables }) => data().reportBypass(database, xid, tables),
    log,
  });
}

export function serveStandbys(config: Config, commands: CommandLinks, earlyWrites: EarlyWrites): void {
  const service = new StandbyService({
    withServer: (work) => inDatabase(config, firstDatabase(config), work),
    beforeCopy: () => earlyWrites.beforeCopy(),
  });
  commands.register(STANDBY_SERVICE, () => service);
}

/** Creates the server that sends physical or logical copies of this node's data to other nodes. */
export function createCloneServer(
  config: Config,
  replica: LocalReplica,
  databases: Databases,
  earlyWrites: EarlyWrites,
): CloneServer {
  const server = localServer(config);
  const { node, reclone } = config;
  return new CloneServer(async ({ method = 'physical', major, architecture, databases: wanted = [], all }) => {
    // The reader may have chosen this node by a heartbeat from before its server was replaced.
    if (!replica.isUp) throw new Error(`node ${node} does not use its PostgreSQL server at present`);
    await earlyWrites.beforeCopy();
    if (method === 'physical') {
      if (architecture !== undefined && architecture !== process.arch)
        throw new IncompatibleServer(`it runs on ${process.arch}, and a physical copy for ${architecture} is needed`);
      return BaseBackup.begin(ownServer(config), reclone.maxRate, major);
    }
    const { known, former } = await databases.list();
    const missing = wanted.filter((name) => !former.has(name) && !known.some(({ key }) => key === name));
    if (missing.length > 0) throw new Error(`node ${node} does not have database ${missing.join(', ')}`);
    const given = known.filter(({ key }) => all === true || wanted.includes(key));
    return LogicalCopy.begin({
      server,
      node,
      rate: reclone.maxRate,
      forMajor: major ?? 0,
      former: [...former],
      databases: given.map(({ name }) => name),
      keys: given.map(({ key }) => key),
      toolsDirectory: reclone.toolsDirectory,
      environment: () => libpqEnvironment(config, config.databases[0]),
      pauseCommits: (limit, read) => replica.pauseCommits(limit, read),
    });
  });
}

export function ownServer(config: Config): ConnectionOptions {
  return { ...localServer(config), database: config.databases[0], applicationName: 'pgmm copy' };
}

/**
 * Returns the environment variables that make pg_dump connect as the proxy does. Command-line arguments are not used,
 * because every user of the machine could read the password there. libpq takes only one password, so this function logs
 * in to `database` to find the one that the server accepts now.
 */
export async function libpqEnvironment(
  { postgres }: Pick<Config, 'postgres'>,
  database: string,
): Promise<LibpqEnvironment> {
  let { password } = postgres;
  if (password) {
    const client = await connect({ postgres }, database, COPY_READER);
    await client.end();
    ({ password } = client);
  }
  return {
    PGHOST: postgres.host,
    PGPORT: String(postgres.port),
    PGUSER: postgres.user,
    PGSSLMODE: postgres.ssl,
    PGAPPNAME: COPY_READER,
    PGOPTIONS: startupOptions(),
    ...(password !== undefined && { PGPASSWORD: password }),
    ...(postgres.sslCaFile !== undefined && { PGSSLROOTCERT: postgres.sslCaFile }),
  };
}

/** Returns the locations on this node for the donor's tablespaces. */
export async function locateTablespaces(config: Config, donors: readonly Tablespace[]): Promise<readonly Tablespace[]> {
  return placeTablespaces(donors, { set: config.reclone.tablespaces, present: await presentTablespaces(config) });
}

/**
 * Reads the locations of this node's tablespaces. A failure is returned and not thrown, because a server that needs a
 * reclone is often down or unable to start.
 */
async function presentTablespaces(config: Config): Promise<OwnPlaces['present']> {
  try {
    const server = await ServerConnection.connect(ownServer(config));
    try {
      return readTablespaces(await server.query(TABLESPACES));
    } finally {
      server.end();
    }
  } catch (error) {
    return { problem: (error as Error).message };
  }
}

/** Creates the object that loads a logical copy into this node's PostgreSQL. */
export function createLogicalTarget(config: Config): LogicalTarget {
  const { postgres, node, cluster, sequences, dataDir, typeOids } = config;
  const maintenance = maintenanceDatabase(config.databases, postgres.database);
  const databases = namedDatabases(config);
  const { name, supersedes } = cluster;
  const target = { databases, maintenance, node, cluster: name, supersedes, stride: sequences.stride, typeOids };
  const allowed = { trustsRoles: config.reclone.trustRoles, allowUntestedVersion: postgres.allowUntestedVersion };
  return new LogicalTarget({ server: localServer(config), ...target, ...allowed }, dataDir);
}

/**
 * Returns a receiver for each kind of copy, physical or logical, that the configuration allows, in order of preference.
 * `unusable` is the reason to report if there is none.
 */
function createTargets(config: Config): { targets: CopyTarget[]; unusable: string } {
  const { method, dataDirectory, stop, start } = config.reclone;
  const targets: CopyTarget[] = [];
  if (method !== 'logical' && dataDirectory !== undefined && stop !== undefined && start !== undefined)
    targets.push(
      new PhysicalTarget(new DataDirectory(dataDirectory), namedDatabases(config), (donors) =>
        locateTablespaces(config, donors),
      ),
    );
  if (method !== 'physical') targets.push(createLogicalTarget(config));
  return { targets, unusable: 'reclone.data_directory, stop and start are not set' };
}

export function createRecloner(config: Config, parts: RecloneParts): Recloner {
  const { node, raft, links, catchUp, client, log, complete } = parts;
  const { reclone } = config;
  return new Recloner({
    get automatic() {
      return reclone.mode === 'automatic';
    },
    get wait() {
      return reclone.wait;
    },
    ...createTargets(config),
    get others() {
      return otherNodes(config);
    },
    client,
    log,
    complete,
    directory: config.dataDir,
    hopeless: () => catchUp.lostHistory,
    isMember: () => node.core.state === 'member',
    dataLossRisk: () => worthKeeping(parts),
    slots: () => foreignSlots(config),
    donors: () =>
      donorsAmong(otherNodes(config), {
        leader: raft.status.leader,
        isMember: (id) => node.core.logState.members.has(id),
        isUp: (id) => links.isUp(id),
        lastHeartbeatOf: (id) => node.lastHeartbeatOf(id),
      }),
  });
}

/**
 * Returns why an automatic reclone must not replace this node's data, or undefined if it may. Writes that bypassed the
 * proxy exist on no other node, and would be lost.
 */
function worthKeeping({ bypasses, replica }: RecloneParts): string | undefined {
  const { count, last, unseen } = bypasses.current;
  if (last !== null)
    return (
      `${count} transactions bypassed the proxy of this node, the last at ${last.at} on ` +
      `${last.tables.join(', ')}, and their changes would be lost: save what you need, then run ` +
      `"${commandText('reclone')}"`
    );
  if (unseen.length > 0)
    return (
      `writes may have bypassed the proxy of this node before ${unseen[0].at}, in WAL that was lost, and their ` +
      `changes would be lost too: save what you need (see "${commandText('verify')}"), then run ` +
      `"${commandText('reclone')}"`
    );
  return replica.hasReadWal ? undefined : 'it is not known yet whether writes bypassed the proxy of this node';
}
