import type { PeerLinks } from '../cluster/links/peer-links.ts';
import { SINCE_0_11 } from '../commit/core/protocol-version.ts';
import { Bookmark } from '../features/comparison/bookmark.ts';
import { ChunkReader } from '../features/comparison/chunk-reader.ts';
import { Comparison } from '../features/comparison/comparison.ts';
import { PeerDigests } from '../features/comparison/peer-digests.ts';
import { VERIFY_SERVICE, VerifyService } from '../features/comparison/verify/service.ts';
import type { Config } from '../config/schema.ts';
import { clientConfig } from '../postgres/client-config.ts';
import { connect } from '../postgres/connect.ts';
import { APPLICATION_NAME } from '../replication/commit/origins.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import type { JobParts } from './job-parts.ts';

export interface ComparisonParts {
  readonly comparison: Comparison;
  readonly digests: PeerDigests;
}

export function createComparison(
  config: Config,
  { node, commits, databases, log, links, replica }: JobParts & { links: PeerLinks; replica: LocalReplica },
): ComparisonParts {
  const nameOf = (key: string): string => databases.nameOf(key);
  const reader = new ChunkReader({
    connect: (database) => connect(config, nameOf(database), `${APPLICATION_NAME} comparison`),
    objects: databases,
    reads: commits.reads,
    isExact: () => node.core.logState.version >= SINCE_0_11,
  });
  const digests = new PeerDigests(reader, (to, message) => links.send(to, message));
  const comparison = new Comparison({
    reader,
    digests,
    nameOf,
    log,
    bookmark: new Bookmark(config.dataDir, log),
    settings: () => config.comparison,
    databases: () => replica.databases,
    unguardedWrites: (key) => (replica.hasJobs(key) ? undefined : replica.database(key)?.unguardedWrites),
    ownRole: config.postgres.user,
    comparesTypeOids: () => config.typeOids === 'cluster',
    peers: () => {
      const { members } = node.core.logState;
      if (!commits.isCurrent) return [];
      return [...members.keys()].filter((id) => id !== config.node && links.isUp(id));
    },
  });
  links.commands.register(
    VERIFY_SERVICE,
    () => new VerifyService((name) => clientConfig(config.postgres, name), replica, config.databases),
  );
  return { comparison, digests };
}
