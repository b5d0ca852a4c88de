import { Participant, type ParticipantEffect, type ParticipantEvent } from '../../commit/core/participant.ts';
import { CONFLICT_WITH_REPLAY } from '../../commit/core/reports.ts';
import type { Gid, LogIndex } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';
import type { Following } from './following.ts';
import type { Membership } from './membership.ts';
import type { NodeContext } from './node-context.ts';
import type { Origin } from './origin.ts';
import type { ReadOrder } from './reads/read-order.ts';

interface Parts {
  readonly membership: Pick<Membership, 'epoch' | 'isRecovering' | 'acceptsAnnouncements' | 'fence'>;
  readonly origin: Pick<Origin, 'coordinator' | 'step'>;
  readonly reads: Pick<ReadOrder, 'onVote'>;
  readonly following: Pick<Following, 'isReplayOverdue'> | undefined;
}

/** Handles other nodes' transactions on this node: translates the participant's effects into replays and votes. */
export class PeerTransactions {
  readonly #node: NodeContext;
  readonly #parts: Parts;
  readonly #participant: Participant;

  constructor(node: NodeContext, parts: Parts) {
    this.#node = node;
    this.#parts = parts;
    const { settings, log } = node;
    const { coordinator } = parts.origin;
    this.#participant = new Participant(settings.self, {
      hasEnded: (node, epoch) => log.state.hasEnded(node, epoch),
      isSettled: (gid) => !coordinator.isUndecided(gid),
      unitOf: (gid) => coordinator.unitOf(gid),
      isOwn: (gid) => coordinator.has(gid),
      isCommitted: (gid) => log.queue.has(gid),
      isInLog: (gid) => log.queue.has(gid) || log.state.hasDecided(gid),
      isClientPrepared: (gid) => log.state.clientPrepared.has(gid),
    });
  }

  get participant(): Omit<Participant, 'step'> {
    return this.#participant;
  }

  /** Client-prepared transactions that the log expects here, but that a reclone has removed. */
  get lostClientPrepared(): Gid[] {
    const held = this.#node.log.state.clientPrepared.heldBy(this.#node.settings.self).map(({ gid }) => gid);
    return held.filter((gid) => this.#participant.state(gid) !== 'prepared');
  }

  step(event: ParticipantEvent): void {
    for (const effect of this.#participant.step(event)) this.#onParticipantEffect(effect);
  }

  onAnnounce({ gid, members, database, dependsOn }: Extract<PeerMessage, { t: 'announce' }>): void {
    if (this.#parts.membership.acceptsAnnouncements)
      this.step({ type: 'announced', gid, members, database, dependsOn });
  }

  onNotActive(gid: Gid, asOf: LogIndex): void {
    // The origin reports that the transaction had ended by log index `asOf`. If the log has no COMMIT for it up to that
    // index, the participant rolls it back. That is unsafe if this node's log has a gap, because the COMMIT may be in
    // the gap. So ignore the report. This node will ask the origin again.
    if (asOf > 0 && this.#node.log.hasGap) return;
    this.step({ type: 'not-active', gid, asOf });
  }

  #vote({ to, gid, error }: Extract<ParticipantEffect, { type: 'vote' }>): void {
    const { epoch } = this.#parts.membership;
    if (error === undefined && this.#parts.reads.onVote(gid))
      this.#node.send(to, { t: 'vote', gid, epoch, isOriginFirst: true });
    else this.#node.send(to, { t: 'vote', gid, epoch, error });
  }

  #onParticipantEffect(effect: ParticipantEffect): void {
    const { membership, origin, following } = this.#parts;
    switch (effect.type) {
      case 'vote':
        // A vote must carry this node's epoch. A non-member has no epoch, so it sends no vote now, and votes again when
        // it is admitted. The vote is also dropped if it is for one of this node's own transactions from before a
        // restart.
        if (membership.epoch !== 0 && effect.to !== this.#node.settings.self) this.#vote(effect);
        return;
      case 'contend':
        if (effect.to === this.#node.settings.self) {
          return origin.step({ type: 'contended', gid: effect.loser, by: effect.winner, table: effect.table });
        }
        return this.#node.send(effect.to, {
          t: 'contend',
          loser: effect.loser,
          winner: effect.winner,
          table: effect.table,
        });
      case 'awaits':
        return this.#node.send(effect.to, { t: 'progress', gid: effect.gid, isBlocked: true });
      case 'abort':
        return origin.step(effect);
      case 'missing':
        if (effect.member)
          membership.fence(`I2 violated: log entry ${effect.index} commits ${effect.gid}, which is not prepared here`);
        else this.#node.emit(effect);
        return;
      case 'overrule-backend':
        if (following === undefined || effect.isBackground === true) this.#node.emit(effect);
        else if (following.isReplayOverdue) this.#node.emit({ ...effect, error: CONFLICT_WITH_REPLAY });
        return;
      case 'rollback-prepared':
        if (!membership.isRecovering) this.#node.emit(effect);
        return;
      default:
        this.#node.emit(effect);
    }
  }
}
