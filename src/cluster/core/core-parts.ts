import type { LogState } from '../../commit/core/log-state.ts';
import { SchemaOrder } from '../../commit/core/schema-order.ts';
import type { LogCommand } from '../../commit/core/types.ts';
import type { Epoch, Gid, LogIndex } from '../../runtime/ids.ts';
import { Decisions } from './decisions.ts';
import { Exclusions } from './exclusions.ts';
import { Finisher } from './finisher.ts';
import { Following } from './following.ts';
import { Health } from './health/health.ts';
import { Inquiries } from './inquiries.ts';
import { ADVISORY_LOCK_VALIDITY } from './leader-duties.ts';
import { LeaseAgent } from './lease/lease-agent.ts';
import { LockAgent } from './lock-agent.ts';
import { LogReader } from './log-reader.ts';
import { MainWriter } from './main-writer.ts';
import { Membership } from './membership.ts';
import type { NodeContext } from './node-context.ts';
import { Origin } from './origin.ts';
import { PeerTransactions } from './peer-transactions.ts';
import { Proofs } from './proof/proofs.ts';
import { Proposals } from './proposals.ts';
import { ReadOrder } from './reads/read-order.ts';
import { Recovery } from './recovery.ts';
import type { NodeEffect } from './types.ts';
import { SettingsAgreement } from './settings-agreement.ts';
import { Visibility } from './visibility.ts';
import { VotingAgent } from './voting-agent.ts';

export interface CoreParts {
  /** The node's state and epoch, and whether it accepts writes. */
  readonly membership: Membership;
  /** Measures the lag, if this node is a follower. */
  readonly following: Following | undefined;
  /** Renews the proof of membership that reads need, and grants such proofs as the leader. */
  readonly proofs: Proofs;
  /** Requests exclusions, and appends them as the leader. */
  readonly exclusions: Exclusions;
  /** Finds the nodes that are slow or lack a link, and excludes them as the leader. */
  readonly health: Health;
  /** Reports the file's settings, and records the cluster's as the leader. */
  readonly agreement: SettingsAgreement;
  /** Compares PostgreSQL with the log after a start, a lost connection or an exclusion. */
  readonly recovery: Recovery;
  /** Applies log entries and snapshots. */
  readonly logReader: LogReader;
  /** Announces and proposes this node's transactions. */
  readonly origin: Origin;
  /** Refuses the schema changes that an absent node might be unable to repeat. */
  readonly schemaOrder: SchemaOrder;
  /** Replays other nodes' transactions, and votes. */
  readonly peers: PeerTransactions;
  /** Commits the decided transactions in log order. */
  readonly decisions: Decisions;
  /** Tracks how far all members have committed. */
  readonly visibility: Visibility;
  /** Tracks the commits that a statement must wait for. */
  readonly reads: ReadOrder;
  /** Asks origins about transactions that stay undecided. */
  readonly inquiries: Inquiries;
  /** Ends client-prepared transactions. */
  readonly finisher: Finisher;
  /** Sends proposals to the leader, or validates them as the leader. */
  readonly proposals: Proposals;
  /** Obtains this node's right to vote in Raft's elections. */
  readonly voting: VotingAgent;
  /** Acquires and releases cluster-wide advisory locks. */
  readonly locks: LockAgent;
  /** Requests, grants and moves the write lease and its scopes. */
  readonly leases: LeaseAgent;
  /** Moves the leadership and the lease to the node that has nearly all commits. */
  readonly mainWriter: MainWriter;
}

/**
 * Creates and connects the parts of a node's state machine. A part refers directly to the parts created before it, and
 * through callbacks to those created after it.
 */
export function createCoreParts(node: NodeContext, isInProgress: (gid: Gid) => boolean): CoreParts {
  const { settings, log } = node;
  const { self, resendAfter, decisionTimeout } = settings;
  const view = {
    logState: (): LogState => log.state,
    readUpTo: (): LogIndex => log.readUpTo,
    committed: (): LogIndex => log.queue.committed,
    epoch: (): Epoch => membership.activeEpoch,
    wall: (): number => node.wall,
    propose: (command: LogCommand): void => proposals.proposeToLeader(command),
    emit: (effect: NodeEffect): void => node.emit(effect),
  };
  const voting = new VotingAgent(self, settings.voters, view.emit);
  const proposals: Proposals = new Proposals(settings, {
    ...view,
    now: () => node.now,
    mayAdmit: (id) => health.mayAdmit(id),
    rejected: (term, command, reason) => origin.onRejected(term, command, reason),
  });
  const proofs = new Proofs(node, proposals, view.epoch);
  const exclusions = new Exclusions(node, { proposals, proofs });
  const locks = new LockAgent(
    {
      self,
      resendAfter,
      get validity() {
        return ADVISORY_LOCK_VALIDITY * node.shorterTimeout;
      },
      requestTimeout: decisionTimeout,
    },
    {
      ...view,
      hasWaits: (waits) => log.state.locks.hasWaits(waits),
      waitsForOthers: (waiting) => log.state.locks.waitsForOthers(waiting),
    },
  );
  const agreement = new SettingsAgreement(node, proposals);
  const lostClientPrepared = (): Gid[] => peers.lostClientPrepared;
  const membership: Membership = new Membership(node, {
    proposals,
    exclusions,
    proof: proofs.own,
    voting,
    locks,
    lostClientPrepared,
    hasCurrentLog: () => health.hasCurrentLog,
    impairments: () => health.impairments,
    obstacle: () => agreement.obstacle ?? health.shortageReason,
  });
  const following = settings.follower && new Following(node, settings.follower, membership);
  const health: Health = new Health(node, {
    proposals,
    exclusions,
    membership,
    oldestCommit: () => origin.coordinator.oldestBegun,
  });
  const leases = new LeaseAgent(settings, {
    ...view,
    acceptsWrites: () => membership.refusal === undefined,
    dispatched: () => log.queue.dispatched,
    isCommitting: (gid) => isInProgress(gid) || log.state.hasDecided(gid),
  });
  const mainWriter = new MainWriter(node, health, [
    {
      isHeld: () => proposals.leader?.node === self,
      offerTo: (to) => node.emit({ type: 'hand-over', to, isMainWriter: true }),
    },
    {
      isHeld: () => log.state.leaseHolder?.node === self,
      offerTo: (to) => leases.offer(to),
    },
  ]);
  const finisher = new Finisher(settings, {
    ...view,
    isDone: (gid, index) => log.queue.committed >= index && !isInProgress(gid),
  });
  const schemaOrder: SchemaOrder = new SchemaOrder({
    isOwn: (gid) => origin.coordinator.has(gid),
    dataNodes: () => node.dataNodes,
    isCommitting: (gid) =>
      isInProgress(gid) && !origin.coordinator.isAborting(gid) && !log.state.clientPrepared.has(gid),
  });
  const visibility = new Visibility(node);
  const reads: ReadOrder = new ReadOrder(node, visibility, {
    epoch: () => membership.epoch,
    isUnfinished: (gid) =>
      log.queue.has(gid) ||
      peers.participant.state(gid) === 'prepared' ||
      origin.coordinator.isUndecided(gid) ||
      log.state.clientPrepared.has(gid),
  });
  const origin: Origin = new Origin(node, {
    reads,
    schemaOrder,
    membership,
    proposals,
    exclusions,
    leases,
    locks,
    recover: () => recovery.onTransactionMissing(),
  });
  const peers: PeerTransactions = new PeerTransactions(node, { membership, origin, reads, following });
  const inquiries = new Inquiries(settings, {
    coordinator: origin.coordinator,
    participant: peers.participant,
    epoch: () => membership.epoch,
    readUpTo: view.readUpTo,
    send: (to, message) => node.send(to, message),
  });
  const decisions = new Decisions(node, { membership, origin, peers, finisher, locks, schemaOrder, reads });
  const recovery = new Recovery(node, { membership, origin, peers, decisions, locks });
  const readers = { membership, origin, peers, decisions, recovery, finisher, locks, proposals, voting, mainWriter };
  const logReader = new LogReader(node, readers);
  const others = { visibility, reads, proofs, exclusions, health, agreement, inquiries, leases, schemaOrder };
  return { ...readers, ...others, logReader, following };
}
