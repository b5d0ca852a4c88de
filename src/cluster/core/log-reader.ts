import type { LogSnapshot } from '../../commit/core/log-state.ts';
import type { LogCommand, LogEntry } from '../../commit/core/types.ts';
import type { Epoch, LogIndex } from '../../runtime/ids.ts';
import type { Decisions } from './decisions.ts';
import type { Finisher } from './finisher.ts';
import type { LockAgent } from './lock-agent.ts';
import type { MainWriter } from './main-writer.ts';
import type { Membership } from './membership.ts';
import type { NodeContext } from './node-context.ts';
import type { Origin } from './origin.ts';
import type { PeerTransactions } from './peer-transactions.ts';
import type { Proposals } from './proposals.ts';
import type { Recovery } from './recovery.ts';
import type { VotingAgent } from './voting-agent.ts';

interface Parts {
  readonly membership: Pick<Membership, 'epoch' | 'onOwnEntry'>;
  readonly origin: Pick<Origin, 'coordinator' | 'step'>;
  readonly peers: Pick<PeerTransactions, 'step'>;
  readonly decisions: Pick<Decisions, 'onDecision' | 'onRead'>;
  readonly recovery: Pick<Recovery, 'onEpochEnded' | 'onSnapshot' | 'onGapChanged' | 'onClientPrepared'>;
  readonly finisher: Pick<Finisher, 'onEnd'>;
  readonly locks: Pick<LockAgent, 'onEntry'>;
  readonly mainWriter: Pick<MainWriter, 'onCommit'>;
  readonly proposals: Pick<Proposals, 'resumeDuties'>;
  readonly voting: Pick<VotingAgent, 'onVoterEntry'>;
}

/** Applies the entries and snapshots of the decision log, and passes each to the parts that it concerns. */
export class LogReader {
  readonly #node: NodeContext;
  readonly #parts: Parts;

  constructor(node: NodeContext, parts: Parts) {
    this.#node = node;
    this.#parts = parts;
  }

  onEntry(entry: LogEntry): void {
    const { membership, decisions, locks, proposals } = this.#parts;
    const { index, command } = entry;
    const wasMember = command?.type === 'commit' && membership.epoch !== 0;
    const outcomes = this.#node.log.state.apply(index, command);
    if (command?.type === 'commit') this.#parts.mainWriter.onCommit(command);
    if (command?.type === 'commit') decisions.onDecision(index, command, wasMember);
    else if (command?.type === 'park') this.#handOverClientPrepared();
    else if (command?.type === 'rollback') this.#onRollback(index, command);
    else if (command?.type === 'voter') this.readVoterState();
    else if (command?.type === 'admit' || command?.type === 'exclude') this.#onMembership(index, command);
    this.#node.log.queue.applied(index);
    locks.onEntry(index, command, outcomes);
    decisions.onRead();
    proposals.resumeDuties();
  }

  onInstall(snapshot: LogSnapshot): void {
    const { recovery } = this.#parts;
    this.#node.log.install(snapshot);
    recovery.onSnapshot();
    this.#handOverClientPrepared();
    recovery.onGapChanged();
    this.readVoterState();
    this.#node.emit({ type: 'members-changed' });
  }

  readVoterState(): void {
    this.#parts.voting.onVoterEntry(this.#node.log.state.logNameOf(this.#node.settings.self));
  }

  /**
   * Moves this node's client-prepared transactions from its coordinator to its participant. Once the log records such a
   * transaction as prepared (PARK), its origin treats it as every other node does.
   */
  #handOverClientPrepared(): void {
    const { origin, peers, recovery } = this.#parts;
    for (const { gid, index, database } of this.#node.log.state.clientPrepared.list()) {
      if (!origin.coordinator.has(gid)) continue;
      origin.step({ type: 'client-prepared', gid, index });
      peers.step({ type: 'taken-over', gid, database });
      recovery.onClientPrepared(gid, database);
    }
  }

  #onRollback(index: LogIndex, command: Extract<LogCommand, { type: 'rollback' }>): void {
    const { peers, finisher } = this.#parts;
    this.#node.log.onRollback(index);
    finisher.onEnd(index, command);
    peers.step({ type: 'not-active', gid: command.gid, asOf: 0 as LogIndex });
  }

  #onMembership(index: LogIndex, command: Extract<LogCommand, { type: 'admit' | 'exclude' }>): void {
    const { membership, origin, peers, recovery } = this.#parts;
    const { node } = command;
    const ended = (command.type === 'admit' ? index - 1 : command.epoch) as Epoch;
    if (node === this.#node.settings.self && membership.onOwnEntry(index, command)) recovery.onEpochEnded();
    if (!this.#node.log.hasGap) {
      origin.step({ type: 'members', members: this.#node.log.state.members });
      peers.step({ type: 'epoch-ended', node, epoch: ended });
    }
    if (membership.epoch === (index as number)) peers.step({ type: 'admitted' });
    this.#node.emit({ type: 'members-changed' });
  }
}
