import { Coordinator, type CoordinatorEffect, type CoordinatorEvent } from '../../commit/core/coordinator.ts';
import type { SchemaOrder } from '../../commit/core/schema-order.ts';
import type { LogCommand } from '../../commit/core/types.ts';
import { groupGid, parseGid } from '../../commit/gid.ts';
import type { Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { PeerMessage } from '../messages.ts';
import { Announcements, GROUP_LIMITS } from './announcements.ts';
import type { Exclusions } from './exclusions.ts';
import type { LeaseAgent } from './lease/lease-agent.ts';
import type { LockAgent } from './lock-agent.ts';
import type { Membership } from './membership.ts';
import type { NodeContext } from './node-context.ts';
import type { Proposals } from './proposals.ts';
import type { ReadOrder } from './reads/read-order.ts';
import type { NodeEvent } from './types.ts';

interface Parts {
  readonly membership: Pick<Membership, 'epoch' | 'isRecovering'>;
  readonly proposals: Pick<Proposals, 'propose'>;
  readonly exclusions: Pick<Exclusions, 'request'>;
  readonly leases: Pick<LeaseAgent, 'committing' | 'proposed' | 'long'>;
  readonly locks: Pick<LockAgent, 'onProposed'>;
  readonly reads: Pick<ReadOrder, 'onProposal'>;
  readonly schemaOrder: SchemaOrder;
  readonly recover: () => void;
}

/**
 * Handles the transactions that originate on this node. Announces them to the other members, and carries out the
 * coordinator's requests, such as proposing a commit.
 */
export class Origin {
  readonly #node: NodeContext;
  readonly #parts: Parts;
  readonly #coordinator: Coordinator;
  readonly #announcements: Announcements;
  /** The number of groups formed since the proxy started. */
  #groups = 0;
  /** The time for which the `wake` timer is set. */
  #wakeAt: number | undefined;

  constructor(node: NodeContext, parts: Parts) {
    this.#node = node;
    this.#parts = parts;
    this.#coordinator = new Coordinator(node.settings, parts.schemaOrder);
    this.#announcements = new Announcements(node.settings.groups ?? GROUP_LIMITS);
  }

  get coordinator(): Omit<Coordinator, 'step'> {
    return this.#coordinator;
  }

  step(event: CoordinatorEvent): void {
    for (const effect of this.#coordinator.step(event)) this.#onCoordinatorEffect(effect);
  }

  onBegin(event: Extract<NodeEvent, { type: 'begin' }>): void {
    const { dependsOn } = this.#node.log;
    this.#announcements.begin(event.gid, dependsOn);
    this.#parts.leases.committing(event.gid);
    // Copy field by field, because V8 takes its slowest path to spread an object that occurs in many shapes.
    const { type, gid, database, everywhere, serializable, isUnprepared, clientName, times } = event;
    this.step({
      type,
      gid,
      database,
      everywhere,
      serializable,
      isUnprepared,
      clientName,
      times,
      dependsOn,
      now: this.#node.now,
    });
  }

  /**
   * Announces a large transaction before it is fully decoded. No member can vote until the rest is decoded, so the
   * coordinator does not start to wait for votes yet.
   */
  onPartlyDecoded({ gid, database }: Extract<NodeEvent, { type: 'partly-decoded' }>): void {
    if (!this.#coordinator.isUndecided(gid)) this.#node.emit({ type: 'release', gid });
    else if (this.#announcements.sendEarly(gid, database, this.#node.instant)) this.#announceToMembers(gid);
  }

  /**
   * Called when a local prepared transaction is fully decoded. `data` has its changes if they are small enough to be
   * sent with the announcement.
   */
  onDecoded({ gid, database, data, alone }: Extract<NodeEvent, { type: 'decoded' }>): void {
    const { membership, leases } = this.#parts;
    // Besides those marked `alone`, two kinds of transaction stay out of groups. A transaction whose epoch has ended is
    // about to be aborted, and would make its group fail. A long transaction must be replayed on the connections of its
    // stand-ins.
    const isAlone = alone || parseGid(gid)?.epoch !== membership.epoch || leases.long.own.has(gid);
    if (!this.#coordinator.isUndecided(gid) || !this.#announcements.complete(gid, database, data, isAlone))
      this.#node.emit({ type: 'release', gid });
    // If the transaction was already announced, repeat the announcement. That is the case if it was announced when only
    // partly decoded, or if it has just been decoded a second time.
    else if (this.#announcements.get(gid) !== undefined) this.#announceToAll(gid);
  }

  onDecided(gid: Gid, index: LogIndex): void {
    this.#announcements.decided(gid, index, this.#node.instant);
    this.step({ type: 'decided', gid, index });
  }

  /**
   * Records that this node has committed the log up to `index`. A group whose announcement was waiting for those
   * commits can then be sent.
   */
  releaseGroups(index: LogIndex): void {
    this.#announcements.committed(index, this.#node.instant, this.#node.idle);
  }

  onRejected(term: number, command: LogCommand, reason: Extract<PeerMessage, { t: 'rejected' }>['reason']): void {
    if (command.type === 'commit' || command.type === 'park') {
      this.step({ type: 'rejected', gid: command.gid, term, attempt: command.attempt, reason });
    }
  }

  onLinkUp(peer: NodeId): void {
    for (const gid of this.#announcements.gids()) if (this.#coordinator.isUndecided(gid)) this.#announce(gid, peer);
  }

  /**
   * Called when the `wake` timer fires. Clears its deadline, so that `announceReady` can set the same deadline again if
   * the timer has fired early.
   */
  onWake(): void {
    this.#wakeAt = undefined;
  }

  /** Announces the decoded transactions, except those that wait for a group to fill (announcements.ts). */
  announceReady(): void {
    const now = this.#node.instant;
    const canJoin = (gid: Gid): boolean => this.#coordinator.canJoinGroup(gid);
    let unit: readonly Gid[] | undefined;
    while ((unit = this.#announcements.next(canJoin, now, this.#node.idle)) !== undefined) {
      if (unit.length === 1) {
        this.#announcements.send(unit[0], now);
        this.#announceToAll(unit[0]);
        continue;
      }
      const gid = groupGid(unit, ++this.#groups);
      this.#announcements.sendGroup(gid, unit, now);
      this.step({ type: 'group', gid, members: unit, now: this.#node.now });
      this.#announceToAll(gid);
    }
    const at = this.#announcements.waitsUntil;
    if (at !== this.#wakeAt) this.#node.emit({ type: 'wake', after: at === undefined ? undefined : at - now });
    this.#wakeAt = at;
  }

  #announceToAll(gid: Gid): void {
    this.#announceToMembers(gid);
    this.step({ type: 'announced', gid, now: this.#node.now });
  }

  #announceToMembers(gid: Gid): void {
    for (const node of this.#node.log.state.members.keys())
      if (node !== this.#node.settings.self) this.#announce(gid, node);
  }

  #announce(gid: Gid, to: NodeId): void {
    const announcement = this.#announcements.get(gid);
    if (announcement !== undefined) this.#node.send(to, { t: 'announce', gid, ...announcement });
  }

  #onCoordinatorEffect(effect: CoordinatorEffect): void {
    const { membership, exclusions, recover } = this.#parts;
    switch (effect.type) {
      case 'propose':
        return this.#propose(effect);
      case 'tell-aborted':
        // The log can no longer commit the transaction. `asOf: 0` lets peers roll it back without reading the log
        // first.
        for (const node of this.#node.settings.nodes) {
          if (node !== this.#node.settings.self)
            this.#node.send(node, { t: 'not-active', gid: effect.gid, asOf: 0 as LogIndex });
        }
        return;
      case 'announce':
        return this.#announce(effect.gid, effect.to);
      case 'announce-alone':
        this.#announcements.sendAlone(effect.gid);
        return this.#announceToAll(effect.gid);
      case 'suspect': {
        const reason = `no vote for ${effect.gid} within member.vote_timeout`;
        return exclusions.request({ node: effect.node, epoch: effect.epoch, reason, slow: true });
      }
      case 'release':
        this.#announcements.release(effect.gid);
        this.#node.emit(effect);
        return;
      case 'rollback-prepared':
        if (!membership.isRecovering) this.#node.emit(effect);
        return;
      case 'answer':
        if (effect.outcome.type === 'aborted' && effect.outcome.error.sqlstate === '40001')
          this.#announcements.lostConflict();
        this.#node.emit(effect);
        return;
      case 'confirm-held':
        this.#node.emit(effect);
        return;
      case 'lacking':
        return recover();
    }
  }

  #propose(effect: Extract<CoordinatorEffect, { type: 'propose' }>): void {
    const { membership, proposals, leases } = this.#parts;
    const { gid, members, database, dependsOn, notify, serializable, attempt, clientName } = effect;
    // Never propose a client's PREPARE TRANSACTION (a PARK entry) after its epoch has ended. The log may already have
    // had that entry and its ROLLBACK. This node would have seen neither if it received a Raft snapshot in their place.
    // A second PARK would revive the transaction.
    if (clientName !== undefined && parseGid(gid)?.epoch !== membership.epoch) return;
    const time = this.#node.wall;
    const command: LogCommand = {
      ...(clientName === undefined
        ? { type: 'commit', gid, database, time, dependsOn, notify, attempt }
        : { type: 'park', gid, database, time, ...clientName, isSerializable: serializable !== undefined, attempt }),
      ...(members !== undefined && { members }),
      ...(serializable !== undefined && { serializable }),
      ...(this.#node.log.state.clientPrepared.lackedBy(this.#node.settings.self) !== undefined && {
        committed: this.#node.log.queue.committed,
      }),
    };
    this.#parts.reads.onProposal(gid, effect.votes, clientName !== undefined);
    proposals.propose(effect.to, effect.term, command, effect.votes);
    // The transactions can release the lease before they commit. Their replays already hold their locks on every
    // member, and any later change of lease holder enters the log after this proposal.
    for (const name of members ?? [gid]) leases.proposed(name);
    if (clientName === undefined) for (const name of members ?? [gid]) this.#parts.locks.onProposed(name);
  }
}
