import { requiredResources } from '../config/required-resources.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import { SINCE_0_11 } from '../commit/core/protocol-version.ts';
import { firstDatabase, namedDatabases } from '../config/databases.ts';
import type { Config } from '../config/schema.ts';
import { SharedConnection } from '../features/activity/shared-connection.ts';
import type { JobCenter } from '../features/jobs/job-center.ts';
import { ClusterSettings } from '../features/server-settings/cluster-settings.ts';
import { LocalSettings, SETTINGS_SERVICE } from '../features/server-settings/local-settings.ts';
import { connect } from '../postgres/connect.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import { APPLICATION_NAME } from '../replication/commit/origins.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import { PgError } from '../runtime/errors.ts';
import type { JobParts } from './job-parts.ts';

export interface ServerSettingsParts {
  readonly local: LocalSettings;
  readonly cluster: ClusterSettings;
}

interface Parts extends JobParts {
  readonly links: PeerLinks;
  readonly replica: LocalReplica;
}

const NOT_UPGRADED = new PgError('0A000', 'settings cannot be changed for the cluster until all proxies are upgraded', {
  hint: "Finish the upgrade, or run the statement on a direct connection to each node's PostgreSQL server.",
});

export function createServerSettings(
  config: Config,
  { node, commits, databases, links, replica, log }: Parts,
  jobs: JobCenter,
  onChanged: () => void,
): ServerSettingsParts {
  const [self, first] = [config.node, firstDatabase(config)];
  const connection = new SharedConnection((key) =>
    connect(config, databases.nameOf(key), `${APPLICATION_NAME} settings`),
  );
  const withServer = <Result>(task: (client: ControlClient) => Promise<Result>) => connection.run(first, task);
  const local = new LocalSettings({
    self,
    firstDatabase: first,
    withServer,
    onChanged,
    log,
    isServerUp: () => replica.isUp,
    isCurrent: () => commits.isCurrent,
    committed: () => node.core.committed,
    needs: () => ({
      ...requiredResources(config, Math.max(0, replica.databases.length - namedDatabases(config).length)),
      retainedWal: config.retention.wal,
    }),
  });
  links.commands.register(SETTINGS_SERVICE, () => local);
  const cluster = new ClusterSettings({
    self,
    jobs,
    withServer,
    members: () => [...node.core.logState.members.keys()].sort((a, b) => a - b),
    open: (id) => links.commands.open(id, SETTINGS_SERVICE),
    refusal: () => commits.refusal(first) ?? (node.core.logState.version < SINCE_0_11 ? NOT_UPGRADED : undefined),
    write: (sql) => jobs.writeOnAllNodes(sql).then(() => node.core.logState.lastCommit),
  });
  return { local, cluster };
}
