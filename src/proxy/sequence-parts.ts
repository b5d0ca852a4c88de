import type { Metrics } from '../admin/metrics.ts';
import { SequenceMessages } from '../catalog/sequence-message.ts';
import type { PeerLinks } from '../cluster/links/peer-links.ts';
import type { Config } from '../config/schema.ts';
import { connect } from '../postgres/connect.ts';
import { SEQUENCE_WRITER } from '../replication/apply/locks/process-kinds.ts';
import type { LocalReplica } from '../replication/local-replica.ts';
import { SequenceKeeper } from '../features/sequences/blocks/sequence-keeper.ts';
import { SequenceOrder } from '../features/sequences/blocks/sequence-order.ts';
import { FIRST_VERSION, SINCE_0_11 } from '../commit/core/protocol-version.ts';
import { AllocationWriter } from '../features/sequences/allocation-writer.ts';
import { ClusterSequences } from '../features/sequences/cluster-sequences.ts';
import { FollowerPositions } from '../features/sequences/follower-positions.ts';
import type { ControlClient } from '../postgres/control-client.ts';
import type { Gid } from '../runtime/ids.ts';
import type { JobParts } from './job-parts.ts';
import { dataNodes } from './parts.ts';

type Parts = JobParts & { readonly links: PeerLinks; readonly replica: LocalReplica; readonly metrics: Metrics };

export interface SequenceParts {
  readonly keeper: SequenceKeeper;
  readonly blocks: SequenceOrder;
  readonly turns: ClusterSequences;
  readonly positions: FollowerPositions;
  /** Called when a commit has changed the named sequences. Without names, the proxy has connected to its server. */
  readonly changed: (database: string, names?: readonly string[]) => void;
  /** Must be called after each event that the node handles. Returns true if `keeper.isMixed` has changed. */
  readonly follow: () => boolean;
}

export function createSequences(
  config: Config,
  { node, commits, databases, log, links, replica, metrics }: Parts,
  signingSecret: () => string,
): SequenceParts {
  // A new log has FIRST_VERSION until all nodes have reported theirs, or one has reported an earlier one.
  const isMixed = (): boolean => {
    const { recordedVersion } = node.core.logState;
    return recordedVersion > FIRST_VERSION && recordedVersion < SINCE_0_11;
  };
  const open = (database: string): Promise<ControlClient> =>
    connect(config, databases.nameOf(database), SEQUENCE_WRITER);
  const carry = (gid: Gid, claims: string): string => new SequenceMessages(signingSecret()).encode(gid, claims);
  const writing = { commits, objects: databases, carry, connect: open, log };
  const shared = { nodes: () => dataNodes(config).map(({ id }) => id), databases: () => replica.databases, log };
  const keeper: SequenceKeeper = new SequenceKeeper({
    ...shared,
    ...writing,
    safety: (database) => replica.lastKnown(database)?.safety,
    isMixed,
    converts: () => Math.min(...node.core.logState.members.keys()) === config.node,
    onConverted: (database, names) => turns.changed(database, names),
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
  const turns = new ClusterSequences({
    self: config.node,
    core: () => node.core,
    isMixed,
    blocks: order,
    keepsOrder: () => config.sequences.ordered,
    send: (to, database, message) => links.send(to, { t: 'turns', database, message }),
    writer: keeper.writer,
    mover: new AllocationWriter({ ...writing, settings: 'SET synchronous_commit = off' }),
    count: (event) => metrics.sequenceTurns.inc({ event }),
  });
  const control = (key: string) => replica.database(key)?.control;
  const positions = new FollowerPositions({ control, isCurrent: () => commits.isCurrent, log });
  const changed: SequenceParts['changed'] = (database, names) => {
    if (!commits.isFollower) turns.changed(database, names);
    else if (names === undefined) positions.add(database);
  };
  let wasMixed = isMixed();
  const follow = (): boolean => {
    turns.follow();
    positions.poll();
    if (wasMixed === isMixed()) return false;
    wasMixed = !wasMixed;
    keeper.scanSoon();
    return true;
  };
  return { keeper, blocks: order, turns, positions, changed, follow };
}
