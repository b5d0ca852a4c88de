import type { PeerLinks } from '../cluster/links/peer-links.ts';
import { SINCE_0_11 } from '../commit/core/protocol-version.ts';
import type { Config } from '../config/schema.ts';
import { SharedConnection } from '../features/activity/shared-connection.ts';
import { CronJobs, type CronOptions } from '../features/cron/cron-jobs.ts';
import { BackendLists } from '../features/logins/backend-lists.ts';
import { checkLimits } from '../features/logins/cluster-limits.ts';
import { LiftedLimits } from '../features/logins/lifted-limits.ts';
import type { Logins } from '../ports/logins.ts';
import { connect } from '../postgres/connect.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { APPLICATION_NAME } from '../replication/commit/origins.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import type { Epoch, NodeId } from '../runtime/ids.ts';
import { localServer, type JobParts } from './job-parts.ts';

/** A login must not wait for an ALTER DATABASE, nor for the disk. */
const SETTINGS = { lock_timeout: '200ms', synchronous_commit: 'off' };

export interface LoginParts {
  readonly port: Logins;
  readonly lists: BackendLists;
  readonly poll: () => void;
}

type Parts = JobParts & Pick<CronOptions, 'sequences' | 'sequenceMover'> & { links: PeerLinks; replica: LocalReplica };

export function createLogins(config: Config, parts: Parts): LoginParts {
  const { node, databases, links, replica, log } = parts;
  const self = config.node;
  const members = (): ReadonlyMap<NodeId, Epoch> =>
    node.core.logState.version >= SINCE_0_11 ? node.core.logState.members : new Map();
  // Like a hot standby, a follower counts only its own sessions.
  const peers = (): NodeId[] =>
    node.core.following === undefined ? [...members().keys()].filter((id) => id !== self) : [];
  const connection = new SharedConnection((name) => connect(config, name, `${APPLICATION_NAME} logins`, SETTINGS));
  const run = <Result>(task: (client: ControlClient) => Promise<Result>): Promise<Result> =>
    connection.run(config.databases[0], task);
  const lists = new BackendLists({ self, send: (to, message) => links.send(to, message), run, log });
  const lifted = new LiftedLimits((sql, values) => run((client) => client.ask(sql, values)), log);
  const cron = new CronJobs({
    ...parts,
    config,
    members,
    lists,
    server: localServer(config),
    objects: databases,
    nameOf: (key) => databases.nameOf(key),
    findDatabase: () => databases.cronDatabase(),
    databaseNames: () => databases.names,
    connection: new SharedConnection((key) => connect(config, databases.nameOf(key), `${APPLICATION_NAME} cron`)),
  });
  return {
    lists,
    port: {
      beginLogin: (database) => lifted.begin(database),
      endLogin: (ticket) => lifted.end(ticket),
      checkLimits: (...login) => checkLimits({ lists, peers }, ...login),
      claimCronRun: (client, digest) => cron.claim(client, digest),
    },
    poll: () => {
      if (replica.isUp) void Promise.all([lifted.poll(), cron.poll()]);
    },
  };
}
