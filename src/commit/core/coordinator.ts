import { comparePriority, parseGid } from '../gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { clientsOf, newGroup, newTransaction, orderOf, type OwnTransaction, type Phase } from './own-transaction.ts';
import type { ClientName, ErrorReport, Members, Rejection, StatementTimes } from './types.ts';
import * as phases from './phases.ts';
import * as reports from './reports.ts';
import type { SchemaOrder } from './schema-order.ts';

/**
 * The coordinator manages this node's own transactions, from sending PREPARE TRANSACTION until answering the client.
 *
 *   preparing ──prepared──▶ collecting ──all votes──▶ proposing ──decided──▶ decided ──▶ (removed)
 *        └────────┴── a no vote, a conflict ──▶ aborting ──rolled back──▶ (removed)
 *
 * Before the proposal, the coordinator may roll a transaction back at any time. After the proposal, only the log can
 * decide the outcome. The proposal is repeated to every new leader until the log has either COMMIT(gid) or the end of
 * the transaction's epoch (I6).
 *
 * A *group* (docs/internals/groups.md) has its own gid, and represents several transactions from `collecting` on. Where
 * a single transaction would be aborted, a group is split up: the peers roll it back, and its transactions continue
 * individually. The failure of one transaction therefore never aborts the others.
 *
 * An *unprepared* transaction (docs/internals/unprepared.md) stays open in its session, because PostgreSQL cannot
 * prepare it. If the session is lost, its locks are released before the proxy notices. Two rules make that safe:
 *
 * - A transaction that was prepared here later is not proposed until the unprepared transaction has ended.
 * - A vote counts only if the session is confirmed to be alive after the vote. From then on, the voter's prepared copy
 *   blocks conflicting transactions of other nodes.
 *
 * A *client-prepared* transaction (client-prepared.ts) is proposed as a PARK entry instead of a COMMIT. When that entry
 * is applied, the local participant takes the transaction over.
 */
export type CoordinatorEvent =
  | {
      readonly type: 'begin';
      readonly gid: Gid;
      readonly database: string;
      /** Whether the client waits until every member has committed (`remote_apply`). */
      readonly everywhere: boolean;
      /** The lease term in which the transaction ran, if it is SERIALIZABLE. */
      readonly serializable?: LogIndex | undefined;
      readonly dependsOn: LogIndex;
      /** Whether this is an unprepared transaction, which stays open in its session until the decision. */
      readonly isUnprepared?: boolean | undefined;
      /** The identifier from the client's own PREPARE TRANSACTION, if this is a client-prepared transaction. */
      readonly clientName?: ClientName | undefined;
      readonly times?: StatementTimes | undefined;
      /** Monotonic milliseconds, as in `tick`. */
      readonly now: number;
    }
  | { readonly type: 'prepared'; readonly gid: Gid; readonly now: number }
  /**
   * Combines the transactions in `members` into a group with the new `gid`. The decoder has found all of them prepared,
   * but the `prepared` event of some may still be on its way.
   */
  | { readonly type: 'group'; readonly gid: Gid; readonly members: readonly Gid[]; readonly now: number }
  /** The decoder of this database is making progress, so transactions that wait for it must not time out yet. */
  | { readonly type: 'decoding'; readonly database: string; readonly now: number }
  /** The transaction is decoded, and the other members, if any, are asked for their votes. */
  | { readonly type: 'announced'; readonly gid: Gid; readonly now: number }
  /** A member is making progress with its replay of this transaction, so its vote must not time out yet. */
  | { readonly type: 'progress'; readonly gid: Gid; readonly now: number }
  /** PREPARE TRANSACTION failed, so PostgreSQL has already rolled the transaction back. */
  | { readonly type: 'prepare-failed'; readonly gid: Gid; readonly error: ErrorReport }
  /** The connection broke during PREPARE TRANSACTION. The statement may have succeeded, so a rollback is needed. */
  | { readonly type: 'prepare-unknown'; readonly gid: Gid; readonly error: ErrorReport }
  /** The reply to `confirm-held`: the unprepared transaction is still open in its session. */
  | { readonly type: 'still-held'; readonly gid: Gid; readonly node: NodeId; readonly epoch: Epoch }
  /** The session of an unprepared transaction has ended, so PostgreSQL has rolled the transaction back. */
  | { readonly type: 'lost'; readonly gid: Gid; readonly error: ErrorReport }
  | {
      readonly type: 'vote';
      readonly gid: Gid;
      readonly node: NodeId;
      readonly epoch: Epoch;
      readonly error?: ErrorReport | undefined;
    }
  /** Asks to abort the transaction. After the proposal, this takes effect only if the leader rejects the proposal. */
  | { readonly type: 'abort'; readonly gid: Gid; readonly error: ErrorReport }
  /** On some node, the replay of `by` waits for a lock of `gid`. Aborts `gid` if it is the younger transaction. */
  | { readonly type: 'contended'; readonly gid: Gid; readonly by: Gid; readonly table?: string | undefined }
  | { readonly type: 'rolled-back'; readonly gid: Gid }
  /** The cluster's members according to the applied log entries. Sent whenever the membership changes. */
  | { readonly type: 'members'; readonly members: Members }
  /** The leader has changed. `leader` is undefined while no leader accepts proposals. */
  | { readonly type: 'leader'; readonly leader: { readonly node: NodeId; readonly term: number } | undefined }
  | {
      readonly type: 'rejected';
      readonly gid: Gid;
      readonly term: number;
      /** The attempt number of the rejected proposal. */
      readonly attempt: number | undefined;
      readonly reason: Rejection;
    }
  | { readonly type: 'decided'; readonly gid: Gid; readonly index: LogIndex }
  /**
   * The log has the PARK entry of a client-prepared transaction. The session gets the outcome `committed`, which in
   * this case means that the client's PREPARE TRANSACTION has succeeded.
   */
  | { readonly type: 'client-prepared'; readonly gid: Gid; readonly index: LogIndex }
  /** Everything up to `index` is committed in that node's PostgreSQL. */
  | { readonly type: 'committed'; readonly node: NodeId; readonly index: LogIndex }
  /** One transaction of a group is committed on this node, while the rest of the group is still in progress. */
  | { readonly type: 'member-committed'; readonly gid: Gid }
  /** The state of PostgreSQL was read again, for example after a reconnection. `prepared` has the gids found there. */
  | { readonly type: 'recovered'; readonly prepared: ReadonlySet<Gid> }
  | { readonly type: 'tick'; readonly now: number };

export type CoordinatorEffect =
  | {
      readonly type: 'propose';
      readonly gid: Gid;
      /** If `gid` names a group, the gids of the transactions in it. */
      readonly members: readonly Gid[] | undefined;
      readonly database: string;
      readonly to: NodeId;
      readonly term: number;
      readonly votes: readonly (readonly [NodeId, Epoch])[];
      readonly dependsOn: LogIndex;
      readonly notify: boolean;
      readonly serializable: LogIndex | undefined;
      readonly attempt: number;
      readonly clientName: ClientName | undefined;
    }
  /** Notify every peer that the transaction has ended without a COMMIT entry. */
  | { readonly type: 'tell-aborted'; readonly gid: Gid }
  | { readonly type: 'rollback-prepared'; readonly gid: Gid; readonly database: string }
  | { readonly type: 'answer'; readonly gid: Gid; readonly outcome: CoordinatorOutcome }
  /** Announce the transaction to all peers under its own gid, because its group was split up. */
  | { readonly type: 'announce-alone'; readonly gid: Gid }
  /** Announce the transaction to one member, which was newly admitted or has not voted yet. */
  | { readonly type: 'announce'; readonly gid: Gid; readonly to: NodeId }
  /** Request the exclusion of this member, because its vote has timed out. */
  | { readonly type: 'suspect'; readonly node: NodeId; readonly epoch: Epoch; readonly gid: Gid }
  /** Free the transaction's spooled changes, which are no longer needed. */
  | { readonly type: 'release'; readonly gid: Gid }
  /**
   * Check that an unprepared transaction is still open in its session, so that the vote just received from `node` can
   * count. Reply with the event `still-held` or `lost`.
   */
  | { readonly type: 'confirm-held'; readonly gid: Gid; readonly node: NodeId; readonly epoch: Epoch }
  /**
   * The log has committed an unprepared transaction whose session was lost, so this node may lack its changes. The node
   * must recover and catch up from a donor before it accepts writes again.
   */
  | { readonly type: 'lacking' };

export type CoordinatorOutcome =
  | { readonly type: 'committed'; readonly index: LogIndex }
  | { readonly type: 'aborted'; readonly error: ErrorReport }
  | { readonly type: 'unknown'; readonly error: ErrorReport };

export interface CoordinatorSettings {
  readonly self: NodeId;
  /** Milliseconds after which an announcement without a vote, or a proposal without an answer, is sent again. */
  readonly resendAfter: number;
  /** Milliseconds to wait for a member's vote before requesting its exclusion. Capped at `decisionTimeout`. */
  readonly voteTimeout: number;
  /**
   * Milliseconds to wait for a decision. After that, a transaction that is not proposed yet is aborted, and the client
   * of a proposed transaction gets the outcome `unknown`.
   */
  readonly decisionTimeout: number;
}

/** Milliseconds that a group may wait for its votes. After that, its transactions continue individually. */
const GROUP_VOTE_TIMEOUT = 1000;

export class Coordinator {
  readonly #settings: CoordinatorSettings;
  readonly #schemaOrder: SchemaOrder | undefined;
  readonly #transactions = new Map<Gid, OwnTransaction>();
  readonly #committed = new Map<NodeId, LogIndex>();
  #members: Members = new Map();
  #leader: { readonly node: NodeId; readonly term: number } | undefined;
  /** Numbers the proposals of this process, so that the leader can drop a proposal that arrives out of order. */
  #attempts = 0;
  /** Numbers the transactions in the order in which this node prepared them (`OwnTransaction.order`). */
  #order = 0;
  /** The unprepared transactions that have not yet ended on this node. */
  readonly #unprepared = new Set<OwnTransaction>();
  /**
   * The log index that this node must commit before it makes new proposals. The leader demands this when the log has
   * committed a client-prepared transaction whose changes this node lacks.
   */
  #requiredIndex = 0;
  #now = 0;
  #effects: CoordinatorEffect[] = [];

  constructor(settings: CoordinatorSettings, schemaOrder?: SchemaOrder) {
    this.#schemaOrder = schemaOrder;
    this.#settings = settings;
  }

  /** Lists the transactions in progress for operators, with what each waits for. */
  list(): readonly { gid: Gid; database: string; phase: Phase; begun: number; waitsFor: string }[] {
    return [...this.#transactions.values()]
      .filter(({ members }) => members.length === 0)
      .map((t) => ({
        gid: t.gid,
        database: t.database,
        phase: (t.group ?? t).phase,
        begun: t.begun,
        waitsFor: this.#waitsFor(t.group ?? t),
      }));
  }

  /** The time at which the oldest transaction in progress began. */
  get oldestBegun(): number | undefined {
    return this.#transactions.values().next().value?.begun;
  }

  has(gid: Gid): boolean {
    return this.#transactions.has(gid);
  }

  /** Whether the transaction is in progress, and is neither decided nor being aborted. */
  isUndecided(gid: Gid): boolean {
    const transaction = this.#transactions.get(gid);
    return transaction !== undefined && transaction.phase !== 'decided' && transaction.phase !== 'aborting';
  }

  /** Whether this is a transaction of the proxy itself, such as an update of the job queue. */
  isInternal(gid: Gid): boolean {
    return this.has(gid) && this.#transactions.get(gid)?.times === undefined;
  }

  /** Whether the transaction is irrevocably aborted, and only waits for its local rollback. */
  isAborting(gid: Gid): boolean {
    return this.#transactions.get(gid)?.phase === 'aborting';
  }

  /** Whether a transaction may join a group: it is not yet proposed, and is neither unprepared nor client-prepared. */
  canJoinGroup(gid: Gid): boolean {
    const t = this.#transactions.get(gid);
    if (t?.clientName !== undefined) return false;
    return t?.isUnprepared === false && (t.phase === 'preparing' || t.phase === 'collecting');
  }

  /**
   * Whether this is an unprepared transaction that PostgreSQL rolled back when its session was lost. If the log still
   * commits it, this node must fetch and replay it like another node's transaction.
   */
  isLost(gid: Gid): boolean {
    return this.#transactions.get(gid)?.lost === true;
  }

  /** Returns the gid of the transaction's current group, or its own gid if it is not in a group. */
  unitOf(gid: Gid): Gid {
    return this.#transactions.get(gid)?.group?.gid ?? gid;
  }

  /** Returns the gids that this node still has to commit for a transaction or a group. */
  gidsToCommit(gid: Gid): readonly Gid[] {
    return this.#transactions.get(gid)?.gidsToCommit ?? [gid];
  }

  step(event: CoordinatorEvent): readonly CoordinatorEffect[] {
    this.#effects = [];
    if ('now' in event) this.#now = event.now;
    this.#dispatch(event);
    return this.#effects;
  }

  #dispatch(event: CoordinatorEvent): void {
    switch (event.type) {
      case 'begin':
        return this.#begin(event);
      case 'group':
        return this.#formGroup(event);
      case 'members':
        return this.#onMembers(event.members);
      case 'leader':
        this.#leader = event.leader;
        for (const t of this.#transactions.values()) this.#proposeIfReady(t, true);
        return;
      case 'committed':
        return this.#onCommitted(event.node, event.index);
      case 'recovered':
        for (const t of [...this.#unprepared])
          if (!event.prepared.has(t.gid)) this.#onSessionLost(t, reports.aborted(t.gid));
        for (const t of this.#transactions.values()) this.#onRecovered(t, event.prepared);
        return;
      case 'decoding':
        for (const t of this.#transactions.values())
          if (!t.announced && t.database === event.database) t.lastProgressAt = event.now;
        return;
      case 'tick':
        for (const t of [...this.#transactions.values()]) this.#onTick(t, event.now);
        return;
      default: {
        const transaction = this.#transactions.get(event.gid);
        if (transaction !== undefined) this.#dispatchTo(transaction, event);
      }
    }
  }

  #dispatchTo(
    t: OwnTransaction,
    event: Exclude<Extract<CoordinatorEvent, { gid: Gid }>, { type: 'begin' | 'group' }>,
  ): void {
    switch (event.type) {
      case 'prepared':
        t.prepared = true;
        if (!t.isUnprepared) t.order = ++this.#order;
        if (t.group !== undefined) return this.#onMemberPrepared(t.group);
        t.lastProgressAt = t.lastSentAt = event.now;
        if (t.phase === 'aborting') this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
        else phases.startCollecting(t);
        // If the epoch in the gid has ended meanwhile, no member may vote for the transaction.
        if (t.phase === 'collecting' && this.#members.get(this.#settings.self) !== t.parts.epoch)
          return this.#abort(t, reports.epochEnded(t.gid));
        return this.#proposeIfReady(t, false);
      case 'announced':
        // A transaction can be decoded and announced a second time, which must not restart its timeouts.
        if (t.announced) return;
        t.lastProgressAt = t.lastSentAt = event.now;
        t.announced = true;
        return this.#proposeIfReady(t, false);
      case 'progress':
        // Ignore a peer's progress reports until the transaction is fully decoded and announced. A peer that waits for
        // this node's decoder keeps reporting progress even if the decoder is stuck.
        if (t.announced) t.lastProgressAt = event.now;
        return;
      case 'prepare-failed':
        if (t.group !== undefined) throw new Error(`${t.gid} was decoded, although its PREPARE failed`);
        // Peers learn of a transaction only after it is prepared, so they need no abort message.
        this.#answer(t, { type: 'aborted', error: t.error ?? event.error });
        return this.#forget(t);
      case 'prepare-unknown':
        t.prepared = true;
        return t.phase === 'aborting'
          ? this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database })
          : this.#abort(t, event.error);
      case 'lost':
        this.#onSessionLost(t, event.error);
        if (t.phase === 'decided') this.#emit({ type: 'lacking' });
        return;
      case 'vote':
        if (!t.isUnprepared || event.error !== undefined) return this.#onVote(t, event.node, event.epoch, event.error);
        (t.unconfirmed ??= new Set()).add(event.node);
        return this.#emit({ type: 'confirm-held', gid: t.gid, node: event.node, epoch: event.epoch });
      case 'still-held':
        t.unconfirmed?.delete(event.node);
        return this.#onVote(t, event.node, event.epoch, undefined);
      case 'abort':
        return this.#abort(t, event.error);
      case 'contended':
        return this.#onContended(t, event.by, event.table);
      case 'rolled-back':
        if (t.phase !== 'aborting') throw new Error(`${t.gid} was rolled back while ${t.phase}`);
        this.#answer(t, { type: 'aborted', error: t.error ?? reports.aborted(t.gid) });
        return this.#forget(t);
      case 'rejected':
        return this.#onRejected(t, event.term, event.attempt, event.reason);
      case 'decided':
        return this.#onDecided(t, event.index);
      case 'client-prepared':
        if (t.phase !== 'proposing') throw new Error(`I6 violated: PARK(${t.gid}) while ${t.phase}`);
        this.#answer(t, { type: 'committed', index: event.index });
        return this.#forget(t);
      case 'member-committed':
        if (t.phase !== 'decided') throw new Error(`${t.gid} was committed while ${t.phase}`);
        // The client need not wait for the rest of its group. It must wait for all earlier log entries, which may still
        // be uncommitted here with `commit.order: relaxed`.
        if (!t.everywhere && this.#hasCommitted(this.#settings.self, t.index - 1))
          this.#answer(t, { type: 'committed', index: t.index });
        return;
    }
  }

  #begin(event: Extract<CoordinatorEvent, { type: 'begin' }>): void {
    const parts = parseGid(event.gid);
    if (parts === undefined || this.#transactions.has(event.gid)) throw new Error(`cannot begin ${event.gid}`);
    const t = newTransaction(event, parts);
    this.#transactions.set(event.gid, t);
    if (!t.isUnprepared) return;
    t.order = ++this.#order;
    this.#unprepared.add(t);
  }

  #formGroup({ gid, members, now }: Extract<CoordinatorEvent, { type: 'group' }>): void {
    const parts = parseGid(gid);
    const own = members.map((name) => this.#transactions.get(name));
    if (parts === undefined || this.#transactions.has(gid)) throw new Error(`cannot begin ${gid}`);
    const found = own.filter((t) => t !== undefined);
    if (!members.every((name) => this.canJoinGroup(name)))
      throw new Error(`could not form group ${gid} from ${members.join(', ')}`);
    const group = newGroup(gid, parts, found, now);
    for (const t of found) phases.joinGroup(t, group);
    this.#transactions.set(gid, group);
  }

  #onMemberPrepared(group: OwnTransaction): void {
    group.prepared = group.members.every(({ prepared }) => prepared);
    this.#proposeIfReady(group, false);
  }

  #onVote(t: OwnTransaction, node: NodeId, epoch: Epoch, error: ErrorReport | undefined): void {
    if (error !== undefined) return this.#abort(t, this.#schemaOrder?.explain(t, error) ?? error);
    t.votes.set(node, epoch);
    this.#proposeIfReady(t, false);
  }

  /**
   * Proposes the transaction if it has all votes and nothing else blocks it.
   *
   * If `again` is true, an unanswered proposal is repeated, even if a newly admitted member has not voted. That is
   * safe: unless the first proposal is already in the log, the leader rejects the second for the missing vote, and
   * votes are collected again.
   */
  #proposeIfReady(t: OwnTransaction, again: boolean): void {
    const leader = this.#leader;
    if (leader === undefined || !t.prepared) return;
    const repeated = again && t.phase === 'proposing';
    if (!repeated && (t.phase !== 'collecting' || this.#missingVoters(t).length > 0 || this.#isBehindUnprepared(t)))
      return;
    if (!repeated && !this.#hasCommitted(this.#settings.self, this.#requiredIndex)) return;
    // An unprepared transaction would not survive a crash of this server, so another node must have prepared it.
    if (!repeated && t.isUnprepared && t.votes.size === 0) return this.#abort(t, reports.unpreparedWithoutPeer());
    // Propose only a transaction that has been decoded. If PostgreSQL cannot decode its changes, an absent node could
    // never catch up on them. Both the announcement to the peers and a peer's vote prove that decoding succeeded.
    if (t.votes.size === 0 && !t.announced) return;
    const refusal = repeated ? undefined : this.#schemaOrder?.refusal(t);
    if (refusal !== undefined) return this.#abort(t, refusal);
    phases.propose(t, ++this.#attempts);
    const votes: [NodeId, Epoch][] = [...t.votes];
    votes.push([this.#settings.self, t.parts.epoch]);
    this.#emit({
      type: 'propose',
      gid: t.gid,
      members: t.gidsToCommit,
      database: t.database,
      to: leader.node,
      term: leader.term,
      votes,
      dependsOn: t.dependsOn,
      notify: t.everywhere,
      serializable: t.serializable,
      attempt: t.attempt,
      clientName: t.clientName,
    });
  }

  #isBehindUnprepared(t: OwnTransaction): boolean {
    if (this.#unprepared.size === 0) return false;
    const order = orderOf(t);
    return [...this.#unprepared].some((held) => held !== t && held.order < order);
  }

  /** If `t` is an unprepared transaction, records its end, and proposes the later transactions that waited for it. */
  #endUnprepared(t: OwnTransaction): void {
    if (this.#unprepared.delete(t))
      for (const one of [...this.#transactions.values()]) this.#proposeIfReady(one, false);
  }

  /**
   * Handles the loss of an unprepared transaction's session. PostgreSQL has rolled the transaction back and released
   * its locks, so other transactions may have changed the same rows since.
   */
  #onSessionLost(t: OwnTransaction, error: ErrorReport): void {
    if (t.lost) return;
    t.lost = true;
    if (t.phase === 'decided') this.#leaveToCatchUp(t);
    // After the proposal, only the log can decide the outcome.
    else if (t.phase === 'proposing') t.error ??= error;
    else if (!t.prepared || t.phase !== 'aborting') this.#dispatchTo(t, { type: 'prepare-unknown', gid: t.gid, error });
  }

  /**
   * Handles an unprepared transaction that the log has committed, but that PostgreSQL rolled back when its session was
   * lost. Catch-up will fetch it from a peer. Later local transactions are aborted, because they may have changed the
   * same rows.
   */
  #leaveToCatchUp(t: OwnTransaction): void {
    for (const one of [...this.#transactions.values()]) {
      const isUndecided = one.phase === 'preparing' || one.phase === 'collecting';
      if (isUndecided && orderOf(one) > t.order) this.#abortAll(one, reports.epochEnded);
    }
    this.#answer(t, { type: 'unknown', error: reports.notCommittedLocally(t.gid) });
    this.#transactions.delete(t.gid);
    this.#endUnprepared(t);
  }

  /** Returns the members that have not voted in their current epoch. The origin's own PREPARE counts as its vote. */
  #missingVoters(t: OwnTransaction): NodeId[] {
    const missing: NodeId[] = [];
    for (const [node, epoch] of this.#members) {
      const vote = node === this.#settings.self ? t.parts.epoch : t.votes.get(node);
      if (vote !== epoch) missing.push(node);
    }
    return missing;
  }

  #onRejected(t: OwnTransaction, term: number, attempt: number | undefined, reason: Rejection): void {
    // Only the rejection of the latest attempt is final. After an earlier attempt is rejected, a later attempt can
    // still succeed.
    if (t.phase !== 'proposing' || this.#leader?.term !== term || attempt !== t.attempt) return;
    switch (reason.type) {
      case 'already-committed':
      case 'behind':
        return; // Keep reading the log. Either the COMMIT appears there, or the proposal is repeated later.
      case 'origin-lacks':
      case 'votes-missing':
        // The leader checked the whole log before it rejected the proposal. The proposal can therefore never appear in
        // the log, and aborting is safe again.
        phases.withdrawProposal(t);
        if (t.error !== undefined) this.#abort(t, t.error);
        else if (t.members.some(({ error }) => error !== undefined)) this.#dissolve(t);
        else if (reason.type === 'origin-lacks') {
          this.#requiredIndex = Math.max(this.#requiredIndex, reason.index);
          this.#proposeIfReady(t, false);
        }
        return;
      case 'holders-away':
        phases.withdrawProposal(t);
        return this.#abortAll(t, () => reports.holdersAway(reason.name, reason.nodes));
      case 'name-in-use':
        phases.withdrawProposal(t);
        return this.#abort(t, reports.nameInUse(reason.name));
      case 'epoch-ended':
        phases.withdrawProposal(t);
        return this.#abortAll(t, reports.epochEnded);
      case 'not-home':
        phases.withdrawProposal(t);
        return this.#abort(t, reports.notLeaseHolder());
      default:
        throw new Error(`a COMMIT cannot be refused for ${reason.type}`);
    }
  }

  #onDecided(t: OwnTransaction, index: LogIndex): void {
    if (t.phase === 'decided') return;
    phases.decide(t, index, this.#now);
    for (const { gid } of [t, ...t.members]) this.#emit({ type: 'release', gid });
    if (t.lost) {
      this.#emit({ type: 'lacking' });
      return this.#leaveToCatchUp(t);
    }
    for (const one of [t, ...t.members]) this.#finishIfCommitted(one);
  }

  #onCommitted(node: NodeId, index: LogIndex): void {
    if (index <= (this.#committed.get(node) ?? 0)) return;
    const wasLacking = node === this.#settings.self && !this.#hasCommitted(node, this.#requiredIndex);
    this.#committed.set(node, index);
    if (wasLacking) for (const t of [...this.#transactions.values()]) this.#proposeIfReady(t, false);
    for (const t of this.#transactions.values()) if (t.phase === 'decided') this.#finishIfCommitted(t);
  }

  #finishIfCommitted(t: OwnTransaction): void {
    if (!this.#hasCommitted(this.#settings.self, t.index)) return;
    this.#endUnprepared(t);
    if (t.members.length > 0) return void this.#transactions.delete(t.gid);
    if (t.everywhere && ![...this.#members.keys()].every((node) => this.#hasCommitted(node, t.index))) return;
    this.#answer(t, { type: 'committed', index: t.index });
    this.#transactions.delete(t.gid);
  }

  #hasCommitted(node: NodeId, index: number): boolean {
    return (this.#committed.get(node) ?? 0) >= index;
  }

  #onMembers(members: Members): void {
    const before = this.#members;
    this.#members = new Map(members);
    for (const t of [...this.#transactions.values()]) {
      if (t.group !== undefined && t.phase !== 'decided') continue;
      if (t.phase === 'decided') {
        this.#finishIfCommitted(t);
      } else if (t.phase !== 'aborting' && members.get(this.#settings.self) !== t.parts.epoch) {
        // This node's epoch has ended, and the log has no COMMIT for the transaction. The log accepts no COMMIT from an
        // ended epoch, so aborting is safe even if the transaction was proposed.
        if (t.phase === 'proposing') phases.withdrawProposal(t);
        this.#abortAll(t, reports.epochEnded);
      } else if (t.phase !== 'aborting') {
        for (const [node, epoch] of members) {
          if (node === this.#settings.self || before.get(node) === epoch) continue;
          this.#emit({ type: 'announce', gid: t.gid, to: node });
          if (t.phase === 'collecting') t.lastProgressAt = this.#now; // Give the new member the full vote timeout.
        }
        t.suspected = false;
        this.#proposeIfReady(t, false);
      }
    }
  }

  /**
   * Updates a transaction after a recovery. `prepared` has the gids that are still prepared in PostgreSQL.
   *
   * - In a decided group, the transactions that are no longer prepared have been committed.
   * - If an aborted transaction is still prepared, its ROLLBACK PREPARED was interrupted and is repeated.
   */
  #onRecovered(t: OwnTransaction, prepared: ReadonlySet<Gid>): void {
    if (t.phase === 'decided' && t.gidsToCommit !== undefined)
      t.gidsToCommit = t.gidsToCommit.filter((gid) => prepared.has(gid));
    if (t.phase !== 'aborting' || !t.prepared) return;
    if (prepared.has(t.gid)) this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
    else this.#dispatchTo(t, { type: 'rolled-back', gid: t.gid });
  }

  /**
   * Handles a report that `t` blocks the replay of `by`, and aborts `t` unless it is the older of the two. A
   * transaction in a group uses the group's conflict priority, because peers see only the group and every node must
   * choose the same winner.
   */
  #onContended(t: OwnTransaction, by: Gid, table: string | undefined): void {
    const winner = parseGid(by);
    const unit = t.group ?? t;
    if (winner === undefined || comparePriority(winner, unit.parts) > 0) return;
    // A group can be blocked by its own transaction `t`. That happens on a node that has already prepared the group's
    // transactions individually. Abort only the group then, so that its transactions continue individually.
    if (by === unit.gid) this.#abort(unit, reports.aborted(by));
    else this.#abort(t, reports.lostConflict(by, winner, table));
  }

  #abort(t: OwnTransaction, error: ErrorReport): void {
    if (t.phase === 'decided' || t.phase === 'aborting') return;
    t.error ??= error;
    // After the proposal, only the log can decide. `t.error` is used if the leader finally rejects the proposal.
    if ((t.group ?? t).phase === 'proposing') return;
    if (t.group !== undefined || t.members.length > 0) return this.#dissolve(t.group ?? t);
    phases.beginAbort(t, this.#now);
    this.#emit({ type: 'tell-aborted', gid: t.gid });
    this.#emit({ type: 'release', gid: t.gid });
    if (t.prepared) this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
  }

  /**
   * Aborts a transaction, or every transaction of a group. In contrast, `#abort` only splits a group up, and lets its
   * transactions continue individually.
   */
  #abortAll(t: OwnTransaction, report: (gid: Gid) => ErrorReport): void {
    for (const one of clientsOf(t)) one.error ??= report(one.gid);
    this.#abort(t, t.error ?? report(t.gid));
  }

  /**
   * Splits up a group. Its transactions that have an error are aborted, and the others are announced individually. The
   * peers get the group's abort first, so that its locks do not block the individual replays.
   */
  #dissolve(group: OwnTransaction): void {
    this.#transactions.delete(group.gid);
    this.#emit({ type: 'tell-aborted', gid: group.gid });
    this.#emit({ type: 'release', gid: group.gid });
    for (const t of group.members) {
      phases.leaveGroup(t, this.#now);
      if (t.error !== undefined) this.#abort(t, t.error);
      else this.#emit({ type: 'announce-alone', gid: t.gid });
    }
  }

  #onTick(t: OwnTransaction, now: number): void {
    if (t.group !== undefined && t.phase !== 'decided') return;
    const waited = now - t.lastProgressAt;
    if (now - t.lastSentAt >= this.#settings.resendAfter) {
      t.lastSentAt = now;
      if (t.phase === 'proposing') this.#proposeIfReady(t, true);
      else if (t.phase === 'collecting') this.#announceToMissing(t);
    }
    const { voteTimeout, decisionTimeout } = this.#settings;
    // Split up a group whose votes are late, so that one blocked transaction does not delay the others.
    if (t.members.length > 0 && t.phase === 'collecting' && waited >= Math.min(voteTimeout / 2, GROUP_VOTE_TIMEOUT))
      return this.#dissolve(t);
    // Request the exclusion of members that have not voted. This must happen no later than `decisionTimeout`, which
    // aborts the transaction. Otherwise a member that never votes would stay in the cluster, and every transaction
    // would time out.
    if (t.phase === 'collecting' && t.announced && waited >= Math.min(voteTimeout, decisionTimeout) && !t.suspected) {
      t.suspected = true;
      for (const node of this.#missingVoters(t)) {
        const epoch = this.#members.get(node);
        if (node !== this.#settings.self && epoch !== undefined && t.unconfirmed?.has(node) !== true)
          this.#emit({ type: 'suspect', node, epoch, gid: t.gid });
      }
    }
    // The client normally gets its error only after the rollback has released the locks. If the rollback is late, as
    // when PostgreSQL is down, answer without it, because the outcome is already certain.
    if (t.phase === 'aborting' && waited >= this.#settings.resendAfter)
      this.#answer(t, { type: 'aborted', error: t.error ?? reports.aborted(t.gid) });
    if (waited < decisionTimeout) return;
    // The log has committed the transaction, but its changes may not be visible yet. Report `unknown`, because a client
    // that gets a success would expect to see them.
    if (t.phase === 'decided') this.#answer(t, { type: 'unknown', error: reports.notCommittedLocally(t.gid) });
    if (t.phase === 'collecting') this.#abort(t, t.announced ? reports.noMajority(t.gid) : reports.notDecoded(t.gid));
    else if (t.phase === 'proposing')
      for (const one of clientsOf(t)) this.#answer(one, { type: 'unknown', error: reports.unknown(one.gid) });
  }

  #announceToMissing(t: OwnTransaction): void {
    for (const to of this.#missingVoters(t))
      if (to !== this.#settings.self) this.#emit({ type: 'announce', gid: t.gid, to });
  }

  #waitsFor(t: OwnTransaction): string {
    switch (t.phase) {
      case 'preparing':
        return t.isUnprepared ? 'its deferred constraints, and its session' : 'PREPARE TRANSACTION on this node';
      case 'grouped':
      case 'collecting': {
        if (!t.announced) return 'the decoding of its changes on this node';
        if (!this.#hasCommitted(this.#settings.self, this.#requiredIndex))
          return `the commit of log entry ${this.#requiredIndex}`;
        const missing = this.#missingVoters(t);
        return missing.length > 0
          ? `the votes of nodes ${missing.sort((a, b) => a - b).join(', ')}`
          : 'a leader of the decision log';
      }
      case 'proposing':
        return 'the decision of a majority';
      case 'decided':
        return `the commit of log entry ${t.index}`;
      case 'aborting':
        return 'ROLLBACK PREPARED on this node';
    }
  }

  #answer(t: OwnTransaction, outcome: CoordinatorOutcome): void {
    // A group has no client.
    if (t.answered || t.members.length > 0) return;
    t.answered = true;
    this.#emit({ type: 'answer', gid: t.gid, outcome });
  }

  #forget(t: OwnTransaction): void {
    this.#transactions.delete(t.gid);
    this.#emit({ type: 'release', gid: t.gid });
    this.#endUnprepared(t);
  }

  #emit(effect: CoordinatorEffect): void {
    this.#effects.push(effect);
  }
}
