import type { Metrics } from '../admin/metrics.ts';
import { SequenceMessages } from '../catalog/sequence-message.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import { SEQUENCE_WRITER } from '../replication/apply/locks/process-kinds.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import { SequenceKeeper } from '../features/sequences/sequence-keeper.ts';
import { SequenceOrder } from '../features/sequences/sequence-order.ts';
import type { JobParts } from './job-parts.ts';
import { dataNodes } from './parts.ts';

type Parts = JobParts & { readonly links: PeerLinks; readonly replica: LocalReplica; readonly metrics: Metrics };

export function createSequences(
  config: Config,
  { node, commits, databases, log, links, replica, metrics }: Parts,
  signingSecret: () => string,
): [SequenceKeeper, SequenceOrder] {
  const shared = { nodes: () => dataNodes(config).map(({ id }) => id), databases: () => replica.databases, log };
  const keeper: SequenceKeeper = new SequenceKeeper({
    ...shared,
    commits,
    objects: databases,
    safety: (database) => replica.lastKnown(database)?.safety,
    carry: (gid, claims) => new SequenceMessages(signingSecret()).encode(gid, claims),
    connect: (database) => connect(config, databases.nameOf(database), SEQUENCE_WRITER),
    reportUnordered: (database, sequences) => order.reportUnordered(database, sequences),
  });
  const order = new SequenceOrder({
    ...shared,
    self: config.node,
    writer: keeper.writer,
    isAvailable: () => config.sequences.ordered,
    hasStrict: () => config.sequences.strict !== undefined,
    isStrict: (key, sequence) =>
      config.sequences.strict?.some((one) =>
        [databases.nameOf(key), `${databases.nameOf(key)}.${sequence}`].includes(one),
      ) === true,
    isMember: (id) => node.core.logState.members.has(id),
    send: (to, message) => links.send(to, message),
    countDisorder: (reason, statements) => metrics.unorderedSequences.inc({ reason }, statements),
  });
  return [keeper, order];
}
