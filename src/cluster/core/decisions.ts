import { dueCommit, type DecidedCommit } from '../../commit/core/commit-queue.ts';
import type { SchemaOrder } from '../../commit/core/schema-order.ts';
import type { LogCommand } from '../../commit/core/types.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { CommitReports } from './commit-reports.ts';
import type { Finisher } from './finisher.ts';
import type { LockAgent } from './lock-agent.ts';
import type { Membership } from './membership.ts';
import type { NodeContext } from './node-context.ts';
import type { Origin } from './origin.ts';
import type { PeerTransactions } from './peer-transactions.ts';
import type { ReadOrder } from './reads/read-order.ts';

interface Parts {
  readonly schemaOrder: Pick<SchemaOrder, 'decided' | 'committed'>;
  readonly membership: Pick<Membership, 'state' | 'isRecovering' | 'onCommitted'>;
  readonly origin: Pick<Origin, 'coordinator' | 'step' | 'onDecided' | 'releaseGroups'>;
  readonly peers: Pick<PeerTransactions, 'participant' | 'step'>;
  readonly finisher: Pick<Finisher, 'onEnd'>;
  readonly locks: Pick<LockAgent, 'onCommitted'>;
  readonly reads: Pick<ReadOrder, 'inFlight' | 'originFirst'>;
}

/** Passes each COMMIT entry of the log to the committer, and reports the committed index to other parts and peers. */
export class Decisions {
  readonly #node: NodeContext;
  readonly #parts: Parts;
  readonly #reports: CommitReports;

  constructor(node: NodeContext, parts: Parts) {
    this.#node = node;
    this.#parts = parts;
    this.#reports = new CommitReports(node.settings.self);
  }

  onDecision(index: LogIndex, command: Extract<LogCommand, { type: 'commit' }>, member: boolean): void {
    const { membership, origin, finisher } = this.#parts;
    if (command.finishedBy !== undefined) {
      finisher.onEnd(index, command);
      member &&= this.#node.log.state.clientPrepared.lackedBy(this.#node.settings.self) !== index;
    }
    if (index <= this.#node.log.queue.committed) return;
    const { gid, members, database, time, dependsOn, notify } = command;
    const entry = { index, gid, database, time, dependsOn, notify, ...(members !== undefined && { members }) };
    if (!this.#node.log.queue.add(entry)) return;
    this.#parts.schemaOrder.decided(gid, index);
    if (member) this.#reports.decided(index, command);
    if (origin.coordinator.isLost(gid)) origin.step({ type: 'decided', gid, index });
    // A recovering node does not yet know which peer transactions it has prepared, so it skips their decisions here.
    // `repeatPending` handles those after the recovery.
    if (!membership.isRecovering || origin.coordinator.has(gid)) this.#decide(entry, member);
  }

  /** After a recovery, handles again each COMMIT entry that the local PostgreSQL has yet to commit. */
  repeatPending(): void {
    for (const entry of [...this.#node.log.queue.pending()]) this.#decide(entry, false);
  }

  #decide(entry: DecidedCommit, member: boolean): void {
    const { origin, peers } = this.#parts;
    const { gid, members, index, database, dependsOn } = entry;
    if (origin.coordinator.has(gid)) {
      origin.onDecided(gid, index);
    } else {
      peers.step({ type: 'decided', gid, members, index, database, dependsOn, member });
    }
  }

  /** Called after entries have been applied to the log state. Notifies the parts that wait for a log index. */
  onRead(): void {
    const { log } = this.#node;
    if (log.markRead()) this.#parts.peers.step({ type: 'log-applied', index: log.readUpTo });
    this.#onProgress();
  }

  onCommitted(index: LogIndex): void {
    this.#node.log.queue.done(index);
    this.#parts.reads.inFlight.removeFinished();
    this.#parts.membership.onCommitted();
    this.#onProgress();
  }

  /** A peer waits until this node has committed `index`. */
  onReportWanted(from: NodeId, index: LogIndex): void {
    const { committed } = this.#node.log.queue;
    if (committed >= index) this.#node.send(from, { t: 'committed', index: committed });
    else this.#reports.wanted(from, index);
  }

  /**
   * Reports how far this node has committed the log, to the local components and the peers that wait for that index.
   * The index advances with each commit, and also past log entries that commit nothing.
   */
  #onProgress(): void {
    const { membership, origin, peers, locks } = this.#parts;
    if (membership.isRecovering) return;
    const index = this.#node.log.queue.committed;
    this.#parts.schemaOrder.committed(index, this.#node.instant);
    origin.releaseGroups(index);
    peers.step({ type: 'committed', index });
    origin.step({ type: 'committed', node: this.#node.settings.self, index });
    for (const node of this.#reports.due(index)) this.#node.send(node, { t: 'committed', index });
    locks.onCommitted();
  }

  /** Emits COMMIT PREPARED for decisions in log order, up to the first transaction that is not prepared locally. */
  commitReady(): void {
    const { membership, origin, peers, reads } = this.#parts;
    if (membership.isRecovering || membership.state === 'fenced') return;
    const isPrepared = ({ gid }: DecidedCommit) =>
      origin.coordinator.has(gid) || peers.participant.state(gid) === 'decided';
    const isReady = (entry: DecidedCommit) => isPrepared(entry) && reads.originFirst.release(entry);
    let entry: DecidedCommit | undefined;
    while ((entry = this.#node.log.queue.next(isReady)) !== undefined)
      this.#node.emit({ type: 'commit', entry: dueCommit(entry, this.#gidsToCommit(entry)) });
  }

  #gidsToCommit({ gid, index }: DecidedCommit): readonly Gid[] {
    const { origin, peers } = this.#parts;
    const gids = origin.coordinator.has(gid)
      ? origin.coordinator.gidsToCommit(gid)
      : peers.participant.gidsToCommit(gid);
    if (gids.length === 0)
      throw new Error(`I7 violated: entry ${index} is not committed, but no transaction of ${gid} remains to commit`);
    return gids;
  }
}
