import { DdlMessages } from '../catalog/ddl-message.ts';
import type { ClientCommits } from '../cluster/clients/client-commits.ts';
import type { ClusterNode } from '../cluster/node.ts';
import { clientConfig } from '../postgres/client-config.ts';
import { CONFLICT_WITH_REPLAY } from '../commit/core/reports.ts';
import { firstDatabase } from '../config/databases.ts';
import type { Config } from '../config/schema.ts';
import { JobCenter } from '../features/jobs/job-center.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import type { Logger } from '../runtime/log.ts';
import type { ConflictVictim, VictimRegistry } from '../ports/conflicts.ts';
import { Subscriptions, type SubscriptionsOptions } from '../features/subscriptions/subscriptions.ts';
import type { ConnectionOptions } from '../postgres/connection.ts';
import type { Databases } from './databases.ts';

/** Returns the options for the proxy's own connections to the local PostgreSQL server. */
export function localServer({ postgres, keepalive }: Config): Omit<ConnectionOptions, 'database' | 'applicationName'> {
  const { host, port, user, password, passwords, ssl } = clientConfig(postgres);
  return {
    host: host ?? postgres.host,
    port: port ?? postgres.port,
    user: user ?? postgres.user,
    password: typeof password === 'string' ? password : undefined,
    passwords,
    ssl,
    keepalive,
  };
}

export function victimRegistry(victims: Map<number, ConflictVictim>): VictimRegistry {
  return {
    add: (pid, victim) => victims.set(pid, victim),
    remove: (pid) => victims.delete(pid),
  };
}

export interface JobParts {
  readonly node: ClusterNode;
  readonly commits: ClientCommits;
  readonly registry: VictimRegistry;
  readonly databases: Databases;
  readonly log: Logger;
}

export function createJobs(
  config: Config,
  { node, commits, registry, databases, replica, log }: JobParts & { readonly replica: LocalReplica },
  { signingSecret, onPhaseDone }: { signingSecret: () => string; onPhaseDone: () => void },
): JobCenter {
  const { following } = node.core;
  return new JobCenter({
    readers: following && {
      areOverdue: () => following.isReplayOverdue,
      abortBefore: (pid) => replica.abortClientsBefore(pid, CONFLICT_WITH_REPLAY),
    },
    onPhaseDone,
    objects: databases,
    firstDatabase: firstDatabase(config),
    nameOf: (key: string) => databases.nameOf(key),
    self: config.node,
    server: localServer(config),
    commits,
    registry,
    log,
    messages: { encode: (...message) => new DdlMessages(signingSecret()).encode(...message) },
    members: () => new Set(node.core.logState.members.keys()),
  });
}

export function createSubscriptions(
  config: Config,
  { node, databases, ...parts }: JobParts & Pick<SubscriptionsOptions, 'jobs' | 'sequences' | 'sequenceMover'>,
): Subscriptions {
  return new Subscriptions({
    ...parts,
    server: localServer(config),
    objects: databases,
    nameOf: (key) => databases.nameOf(key),
    find: () => databases.subscriptions(),
    isSubscriber: () =>
      node.core.refusal === undefined && Math.min(...node.core.logState.members.keys()) === config.node,
  });
}
