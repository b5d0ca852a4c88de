import { DdlMessages } from '../catalog/ddl-message.ts';
import { SINCE_0_11 } from '../commit/core/protocol-version.ts';
import type { Config } from '../config/schema.ts';
import { CoordinatedWriter } from '../features/jobs/coordinated-writer.ts';
import { startVacuum, type ClusterVacuumOptions } from '../features/vacuum/cluster-vacuum.ts';
import { PeerVacuums } from '../features/vacuum/peer-vacuums.ts';
import { PendingAnalyses } from '../features/vacuum/pending-analyses.ts';
import type { ClusterJobs } from '../ports/schema.ts';
import { ControlClient } from '../postgres/control-client.ts';
import { APPLICATION_NAME } from '../replication/commit/origins.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import { localServer, type JobParts } from './job-parts.ts';
import { othersWithData } from './parts.ts';

export interface VacuumParts {
  readonly ofPeers: PeerVacuums;
  readonly pending: PendingAnalyses;
  /** Adds ANALYZE and VACUUM to the statements that `jobs` runs. */
  readonly before: (jobs: ClusterJobs) => ClusterJobs;
  readonly leave: (database: string) => Promise<void>;
  readonly stop: () => Promise<void>;
}

export function createVacuum(
  config: Config,
  { node, commits, registry, databases, replica, log }: JobParts & { readonly replica: LocalReplica },
  { ask, signingSecret }: Pick<ClusterVacuumOptions, 'ask'> & { readonly signingSecret: () => string },
): VacuumParts {
  const nameOf = (key: string): string => databases.nameOf(key);
  const committed = (): number => node.core.committed;
  const applicationName = `${APPLICATION_NAME} vacuum`;
  const client = (key: string): ControlClient =>
    new ControlClient({ ...localServer(config), database: nameOf(key), applicationName });
  const sessions = { client, registry, server: databases };
  const ofPeers = new PeerVacuums({ ...sessions, committed });
  const pending = new PendingAnalyses({
    ...sessions,
    control: (key) => replica.database(key)?.control,
    mayWork: () => commits.isFollower || node.core.logState.members.has(config.node),
    log,
  });
  const options: ClusterVacuumOptions = {
    peers: () => (node.core.logState.version >= SINCE_0_11 ? othersWithData(config) : []),
    isMember: (id) => node.core.logState.members.has(id),
    refusal: (key) => commits.refusal(key),
    committed,
    ask,
    write: (key, sql) => {
      const messages = new DdlMessages(signingSecret());
      const server = localServer(config);
      const writer = new CoordinatedWriter(key, { server, nameOf, commits, messages, objects: databases });
      return writer.write(sql).finally(() => writer.close());
    },
  };
  return {
    ofPeers,
    pending,
    before: (jobs) => ({
      submit: (database, job, ...rest) =>
        job.vacuum === undefined ? jobs.submit(database, job, ...rest) : startVacuum(options, database, job, ...rest),
    }),
    leave: async (key) => {
      await Promise.all([ofPeers.leave(key), pending.leave(key)]);
    },
    stop: async () => {
      await Promise.all([ofPeers.leave(), pending.stop()]);
    },
  };
}
