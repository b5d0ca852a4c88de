import { comparePriority, parseGid } from '../gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import { clientsOf, newGroup, newTransaction, orderOf, type OwnTransaction, type Phase } from './own-transaction.ts';
import type { ClientName, ErrorReport, Members, Rejection } from './types.ts';
import * as reports from './reports.ts';

/**
 * The coordinator of a node's own transactions: from the moment PREPARE TRANSACTION is sent until the client is
 * answered.
 *
 *   preparing ──prepared──▶ collecting ──all votes──▶ proposing ──decided──▶ decided ──▶ (gone)
 *        └────────┴── a no vote, a conflict ──▶ aborting ──rolled back──▶ (gone)
 *
 * A transaction that is not proposed may be rolled back at will. Once proposed, only the log decides: it is proposed
 * again to every new leader until COMMIT(gid) or the end of its epoch stands in the log (I6).
 *
 * Several may go as one *group* (docs/internals/groups.md): a transaction with a name of its own that stands for all of
 * them from `collecting` on. Where a single one would be aborted the group is dissolved: nothing of it is left on any
 * node, and its members go on alone. So nobody fails for another.
 *
 * One that PostgreSQL does not prepare is *held* open by its session (docs/internals/unprepared.md), and so are its
 * locks. If the session is lost, others may change the same rows before anybody knows. So nothing that was prepared
 * here later is proposed before its end, and a vote for it counts only if the session still has it afterwards: from
 * then on the voter's copy keeps off the transactions of other nodes.
 *
 * One that its client prepares is proposed to be *parked* (parked.ts). With that entry the participant takes it over.
 */
export type CoordinatorEvent =
  | {
      readonly type: 'begin';
      readonly gid: Gid;
      readonly database: string;
      /** `remote_apply`: the client waits for every member's commit. */
      readonly everywhere: boolean;
      /** The term in which this node took it, if it is SERIALIZABLE (home.ts). */
      readonly serializable?: LogIndex | undefined;
      readonly dependsOn: LogIndex;
      /** Its session holds it open, instead of preparing it. */
      readonly held?: boolean | undefined;
      readonly parkAs?: ClientName | undefined;
      /** Monotonic milliseconds, as in `tick`. */
      readonly now: number;
    }
  | { readonly type: 'prepared'; readonly gid: Gid; readonly now: number }
  /**
   * From here on these go as one, under a new name. They are prepared here, or are known to have been as they came out
   * of the WAL.
   */
  | { readonly type: 'group'; readonly gid: Gid; readonly members: readonly Gid[]; readonly now: number }
  /** The decoder gets on with what was prepared in this database: what it has not announced yet is late, not lost. */
  | { readonly type: 'decoding'; readonly database: string; readonly now: number }
  /** The transaction is decoded, and the other members, if any, are asked for their votes. */
  | { readonly type: 'announced'; readonly gid: Gid; readonly now: number }
  /** A member is still replaying this transaction and gets on with it: its vote is late, not lost. */
  | { readonly type: 'progress'; readonly gid: Gid; readonly now: number }
  /** The server refused PREPARE: nothing is left of the transaction. */
  | { readonly type: 'prepare-failed'; readonly gid: Gid; readonly error: ErrorReport }
  /** The connection broke: it may or may not be prepared, so it is rolled back if it's there. */
  | { readonly type: 'prepare-unknown'; readonly gid: Gid; readonly error: ErrorReport }
  /** The answer to `confirm-held`. */
  | { readonly type: 'still-held'; readonly gid: Gid; readonly node: NodeId; readonly epoch: Epoch }
  /** The session that held it is gone, and it with that. */
  | { readonly type: 'lost'; readonly gid: Gid; readonly error: ErrorReport }
  | {
      readonly type: 'vote';
      readonly gid: Gid;
      readonly node: NodeId;
      readonly epoch: Epoch;
      readonly error?: ErrorReport | undefined;
    }
  /** Ask for the transaction to give way; refused silently once it is proposed. */
  | { readonly type: 'abort'; readonly gid: Gid; readonly error: ErrorReport }
  /** A replay of `by` waits here, or elsewhere, for `gid`: the younger of them has to go. */
  | { readonly type: 'contended'; readonly gid: Gid; readonly by: Gid; readonly table?: string | undefined }
  | { readonly type: 'rolled-back'; readonly gid: Gid }
  /** The members after the applied entries; sent on every change. */
  | { readonly type: 'members'; readonly members: Members }
  /** A leader that accepts proposals; undefined while there is none. */
  | { readonly type: 'leader'; readonly leader: { readonly node: NodeId; readonly term: number } | undefined }
  | {
      readonly type: 'rejected';
      readonly gid: Gid;
      readonly term: number;
      /** That of the refused proposal. */
      readonly attempt: number | undefined;
      readonly reason: Rejection;
    }
  | { readonly type: 'decided'; readonly gid: Gid; readonly index: LogIndex }
  /** Its client is answered `committed`, which here says that PREPARE TRANSACTION has succeeded. */
  | { readonly type: 'parked'; readonly gid: Gid; readonly index: LogIndex }
  /** Everything up to `index` is committed in that node's PostgreSQL. */
  | { readonly type: 'committed'; readonly node: NodeId; readonly index: LogIndex }
  /** Of a group: this one is committed here, while others of it are not. */
  | { readonly type: 'member-committed'; readonly gid: Gid }
  /** PostgreSQL is back, or was looked at anew: these are prepared in it. */
  | { readonly type: 'recovered'; readonly prepared: ReadonlySet<Gid> }
  | { readonly type: 'tick'; readonly now: number };

export type CoordinatorEffect =
  | {
      readonly type: 'propose';
      readonly gid: Gid;
      /** Of a group: the names under which its transactions are prepared here. */
      readonly members: readonly Gid[] | undefined;
      readonly database: string;
      readonly to: NodeId;
      readonly term: number;
      readonly votes: readonly (readonly [NodeId, Epoch])[];
      readonly dependsOn: LogIndex;
      readonly notify: boolean;
      readonly serializable: LogIndex | undefined;
      readonly attempt: number;
      readonly parkAs: ClientName | undefined;
    }
  /** Tell every peer that the transaction is over without a COMMIT entry. */
  | { readonly type: 'tell-aborted'; readonly gid: Gid }
  | { readonly type: 'rollback-prepared'; readonly gid: Gid; readonly database: string }
  | { readonly type: 'answer'; readonly gid: Gid; readonly outcome: CoordinatorOutcome }
  /** Its group is no more: send it to every member under its own name. */
  | { readonly type: 'announce-alone'; readonly gid: Gid }
  /** Send the transaction to this member (again): it was admitted after the changes were first sent. */
  | { readonly type: 'announce'; readonly gid: Gid; readonly to: NodeId }
  /** This member's vote does not come: it should be excluded. */
  | { readonly type: 'suspect'; readonly node: NodeId; readonly epoch: Epoch; readonly gid: Gid }
  /** Nothing will be asked about the transaction's changes any more. */
  | { readonly type: 'release'; readonly gid: Gid }
  /** This member has voted for it: ask its session now whether it is still open. Answer with `still-held` or `lost`. */
  | { readonly type: 'confirm-held'; readonly gid: Gid; readonly node: NodeId; readonly epoch: Epoch }
  /**
   * This node may lack what the log commits: it has to be brought in from another one before anything is written here.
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
  /**
   * Milliseconds after which a member that has not voted is suspected; at the latest when its transaction is given up.
   */
  readonly voteTimeout: number;
  /** Milliseconds after which a client is told that the outcome is unknown, or refused if nothing was proposed. */
  readonly decisionTimeout: number;
}

/** Milliseconds that a group waits for its votes at most, before its members go on alone. */
const GROUP_PATIENCE = 1000;

export class Coordinator {
  readonly #settings: CoordinatorSettings;
  readonly #transactions = new Map<Gid, OwnTransaction>();
  readonly #committed = new Map<NodeId, LogIndex>();
  #members: Members = new Map();
  #leader: { readonly node: NodeId; readonly term: number } | undefined;
  /** Rises with every proposal of this run: the leader drops one that was overtaken on the way. */
  #attempts = 0;
  /** See OwnTransaction.order. */
  #order = 0;
  /** Those that are held, until they have come to their end on this node. */
  readonly #held = new Set<OwnTransaction>();
  /** Nothing is proposed before this entry is committed here: see the rejection `origin-lacks`. */
  #lacked = 0;
  #now = 0;
  #effects: CoordinatorEffect[] = [];

  constructor(settings: CoordinatorSettings) {
    this.#settings = settings;
  }

  /** For operators: what is under way, and what each transaction waits for. */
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

  has(gid: Gid): boolean {
    return this.#transactions.has(gid);
  }

  /** Whether the transaction may still be rolled back, or has been. */
  isUndecided(gid: Gid): boolean {
    const transaction = this.#transactions.get(gid);
    return transaction !== undefined && transaction.phase !== 'decided' && transaction.phase !== 'aborting';
  }

  /** Whether it is given up for good, and only its rollback here is waited for. */
  isAborting(gid: Gid): boolean {
    return this.#transactions.get(gid)?.phase === 'aborting';
  }

  /** Whether a transaction may go with a group: nothing has been proposed of it. */
  canJoin(gid: Gid): boolean {
    const t = this.#transactions.get(gid);
    if (t?.parkAs !== undefined) return false;
    return t?.held === false && (t.phase === 'preparing' || t.phase === 'collecting');
  }

  /** Whether it was held by a session that is gone: what the log says of it concerns this node like any other. */
  isLost(gid: Gid): boolean {
    return this.#transactions.get(gid)?.lost === true;
  }

  /** The group that a transaction goes with now; else itself. */
  unitOf(gid: Gid): Gid {
    return this.#transactions.get(gid)?.group?.gid ?? gid;
  }

  /** Under which names a transaction or a group is still to be committed here. */
  namesOf(gid: Gid): readonly Gid[] {
    return this.#transactions.get(gid)?.left ?? [gid];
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
        return this.#join(event);
      case 'members':
        return this.#onMembers(event.members);
      case 'leader':
        this.#leader = event.leader;
        for (const t of this.#transactions.values()) this.#advance(t, true);
        return;
      case 'committed':
        return this.#onCommitted(event.node, event.index);
      case 'recovered':
        for (const t of [...this.#held]) if (!event.prepared.has(t.gid)) this.#lose(t, reports.aborted(t.gid));
        for (const t of this.#transactions.values()) this.#onRecovered(t, event.prepared);
        return;
      case 'decoding':
        for (const t of this.#transactions.values())
          if (!t.announced && t.database === event.database) t.since = event.now;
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
        if (!t.held) t.order = ++this.#order;
        if (t.group !== undefined) return this.#onMemberPrepared(t.group);
        t.since = t.sent = event.now;
        if (t.phase === 'aborting') this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
        else t.phase = 'collecting';
        // It was named under an epoch that has ended since: nobody may vote for it.
        if (t.phase === 'collecting' && this.#members.get(this.#settings.self) !== t.parts.epoch)
          return this.#abort(t, reports.epochEnded(t.gid));
        return this.#advance(t, false);
      case 'announced':
        // Decoded again after a loss, it is not new to those who have voted.
        if (t.announced) return;
        t.since = t.sent = event.now;
        t.announced = true;
        return this.#advance(t, false);
      case 'progress':
        // A member that waits for the decoder says so too, whether that gets on or not.
        if (t.announced) t.since = event.now;
        return;
      case 'prepare-failed':
        if (t.group !== undefined) throw new Error(`${t.gid} came out of the WAL and was not prepared`);
        // Peers can have heard of it only if the server prepared it, so there is nobody to tell.
        this.#answer(t, { type: 'aborted', error: t.error ?? event.error });
        return this.#forget(t);
      case 'prepare-unknown':
        t.prepared = true;
        return t.phase === 'aborting'
          ? this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database })
          : this.#abort(t, event.error);
      case 'lost':
        this.#lose(t, event.error);
        if (t.phase === 'decided') this.#emit({ type: 'lacking' });
        return;
      case 'vote':
        if (!t.held || event.error !== undefined) return this.#onVote(t, event.node, event.epoch, event.error);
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
      case 'parked':
        if (t.phase !== 'proposing') throw new Error(`I6 violated: PARK(${t.gid}) while ${t.phase}`);
        this.#answer(t, { type: 'committed', index: event.index });
        return this.#forget(t);
      case 'member-committed':
        if (t.phase !== 'decided') throw new Error(`${t.gid} was committed while ${t.phase}`);
        // Its client need not wait for the others of its group, unless something before it is not committed here, as
        // the order "relaxed" allows.
        if (!t.everywhere && this.#reached(this.#settings.self, t.index - 1))
          this.#answer(t, { type: 'committed', index: t.index });
        return;
    }
  }

  #begin(event: Extract<CoordinatorEvent, { type: 'begin' }>): void {
    const parts = parseGid(event.gid);
    if (parts === undefined || this.#transactions.has(event.gid)) throw new Error(`cannot begin ${event.gid}`);
    const t = newTransaction(event, parts);
    this.#transactions.set(event.gid, t);
    if (!t.held) return;
    t.order = ++this.#order;
    this.#held.add(t);
  }

  #join({ gid, members, now }: Extract<CoordinatorEvent, { type: 'group' }>): void {
    const parts = parseGid(gid);
    const own = members.map((name) => this.#transactions.get(name));
    if (parts === undefined || this.#transactions.has(gid)) throw new Error(`cannot begin ${gid}`);
    const found = own.filter((t) => t !== undefined);
    if (!members.every((name) => this.canJoin(name)))
      throw new Error(`${gid} cannot have all of ${members.join(', ')}`);
    this.#transactions.set(gid, newGroup(gid, parts, found, now));
  }

  #onMemberPrepared(group: OwnTransaction): void {
    group.prepared = group.members.every(({ prepared }) => prepared);
    this.#advance(group, false);
  }

  #onVote(t: OwnTransaction, node: NodeId, epoch: Epoch, error: ErrorReport | undefined): void {
    if (error !== undefined) return this.#abort(t, error);
    t.votes.set(node, epoch);
    this.#advance(t, false);
  }

  /**
   * Proposes when nothing is missing; `again` when the former proposal's fate is unknown. That one is repeated even if
   * a vote is missing by now: either it is in the log, or its refusal brings the transaction back to collecting votes.
   */
  #advance(t: OwnTransaction, again: boolean): void {
    const leader = this.#leader;
    if (leader === undefined || !t.prepared) return;
    const repeated = again && t.phase === 'proposing';
    if (!repeated && (t.phase !== 'collecting' || this.#missing(t).length > 0 || this.#isBehindHeld(t))) return;
    if (!repeated && !this.#reached(this.#settings.self, this.#lacked)) return;
    // No crash of this server must be able to take away what the log commits.
    if (!repeated && t.held && t.votes.size === 0) return this.#abort(t, reports.heldAlone());
    // An absent node can catch up only on what PostgreSQL can decode. Another node's vote proves that too.
    if (t.votes.size === 0 && !t.announced) return;
    t.phase = 'proposing';
    t.attempt = ++this.#attempts;
    const votes: [NodeId, Epoch][] = [...t.votes];
    votes.push([this.#settings.self, t.parts.epoch]);
    this.#emit({
      type: 'propose',
      gid: t.gid,
      members: t.left,
      database: t.database,
      to: leader.node,
      term: leader.term,
      votes,
      dependsOn: t.dependsOn,
      notify: t.everywhere,
      serializable: t.serializable,
      attempt: t.attempt,
      parkAs: t.parkAs,
    });
  }

  #isBehindHeld(t: OwnTransaction): boolean {
    if (this.#held.size === 0) return false;
    const order = orderOf(t);
    return [...this.#held].some((held) => held !== t && held.order < order);
  }

  /** It has come to its end on this node, and those behind it may go on. */
  #endHeld(t: OwnTransaction): void {
    if (this.#held.delete(t)) for (const one of [...this.#transactions.values()]) this.#advance(one, false);
  }

  /**
   * Nothing is left of it here, and its locks are gone: whoever has taken them since may have changed what it has
   * changed.
   */
  #lose(t: OwnTransaction, error: ErrorReport): void {
    if (t.lost) return;
    t.lost = true;
    if (t.phase === 'decided') this.#leaveToOthers(t);
    // What is proposed only the log decides.
    else if (t.phase === 'proposing') t.error ??= error;
    else if (!t.prepared || t.phase !== 'aborting') this.#dispatchTo(t, { type: 'prepare-unknown', gid: t.gid, error });
  }

  /** The log commits what is not here any more: it comes back as if another node had made it. */
  #leaveToOthers(t: OwnTransaction): void {
    for (const one of [...this.#transactions.values()]) {
      const isUndecided = one.phase === 'preparing' || one.phase === 'collecting';
      if (isUndecided && orderOf(one) > t.order) this.#abortAll(one, reports.epochEnded);
    }
    this.#answer(t, { type: 'unknown', error: reports.notHere(t.gid) });
    this.#transactions.delete(t.gid);
    this.#endHeld(t);
  }

  /** The members whose vote under their present epoch is not here. The origin's own PREPARE is its vote. */
  #missing(t: OwnTransaction): NodeId[] {
    const missing: NodeId[] = [];
    for (const [node, epoch] of this.#members) {
      const vote = node === this.#settings.self ? t.parts.epoch : t.votes.get(node);
      if (vote !== epoch) missing.push(node);
    }
    return missing;
  }

  #onRejected(t: OwnTransaction, term: number, attempt: number | undefined, reason: Rejection): void {
    // Of several copies under way only the last one's refusal counts: one before it may yet be followed by a success.
    if (t.phase !== 'proposing' || this.#leader?.term !== term || attempt !== t.attempt) return;
    switch (reason.type) {
      case 'already-committed':
      case 'behind':
        return; // the log tells, or the proposal is made again once more of it has been read
      case 'origin-lacks':
      case 'votes-missing':
        // The leader knew the whole log and did not append: this proposal can never be found in it any more.
        t.phase = 'collecting';
        if (t.error !== undefined) this.#abort(t, t.error);
        else if (t.members.some(({ error }) => error !== undefined)) this.#dissolve(t);
        else if (reason.type === 'origin-lacks') {
          this.#lacked = Math.max(this.#lacked, reason.index);
          this.#advance(t, false);
        }
        return;
      case 'holders-away':
        t.phase = 'collecting';
        return this.#abortAll(t, () => reports.holdersAway(reason.name, reason.nodes));
      case 'name-in-use':
        t.phase = 'collecting';
        return this.#abort(t, reports.nameInUse(reason.name));
      case 'epoch-ended':
        t.phase = 'collecting';
        return this.#abortAll(t, reports.epochEnded);
      case 'not-home':
        t.phase = 'collecting';
        return this.#abort(t, reports.notHome());
      default:
        throw new Error(`a COMMIT cannot be refused for ${reason.type}`);
    }
  }

  #onDecided(t: OwnTransaction, index: LogIndex): void {
    if (t.phase === 'decided') return;
    if (t.phase === 'aborting' || !t.prepared) throw new Error(`I6 violated: COMMIT(${t.gid}) while ${t.phase}`);
    for (const one of [t, ...t.members]) {
      one.phase = 'decided';
      one.index = index;
      one.since = this.#now;
      this.#emit({ type: 'release', gid: one.gid });
    }
    if (t.lost) {
      this.#emit({ type: 'lacking' });
      return this.#leaveToOthers(t);
    }
    for (const one of [t, ...t.members]) this.#settle(one);
  }

  #onCommitted(node: NodeId, index: LogIndex): void {
    if (index <= (this.#committed.get(node) ?? 0)) return;
    const wasLacking = node === this.#settings.self && !this.#reached(node, this.#lacked);
    this.#committed.set(node, index);
    if (wasLacking) for (const t of [...this.#transactions.values()]) this.#advance(t, false);
    for (const t of this.#transactions.values()) if (t.phase === 'decided') this.#settle(t);
  }

  #settle(t: OwnTransaction): void {
    if (!this.#reached(this.#settings.self, t.index)) return;
    this.#endHeld(t);
    if (t.members.length > 0) return void this.#transactions.delete(t.gid);
    if (t.everywhere && ![...this.#members.keys()].every((node) => this.#reached(node, t.index))) return;
    this.#answer(t, { type: 'committed', index: t.index });
    this.#transactions.delete(t.gid);
  }

  #reached(node: NodeId, index: number): boolean {
    return (this.#committed.get(node) ?? 0) >= index;
  }

  #onMembers(members: Members): void {
    const before = this.#members;
    this.#members = new Map(members);
    for (const t of [...this.#transactions.values()]) {
      if (t.group !== undefined && t.phase !== 'decided') continue;
      if (t.phase === 'decided') {
        this.#settle(t);
      } else if (t.phase !== 'aborting' && members.get(this.#settings.self) !== t.parts.epoch) {
        // The log ended this epoch and has no COMMIT before: final, whatever was proposed.
        if (t.phase === 'proposing') t.phase = 'collecting';
        this.#abortAll(t, reports.epochEnded);
      } else if (t.phase !== 'aborting') {
        for (const [node, epoch] of members) {
          if (node === this.#settings.self || before.get(node) === epoch) continue;
          this.#emit({ type: 'announce', gid: t.gid, to: node });
          if (t.phase === 'collecting') t.since = this.#now; // a vote asked for only now is not late yet
        }
        t.suspected = false;
        this.#advance(t, false);
      }
    }
  }

  /**
   * A ROLLBACK PREPARED that was under way when PostgreSQL went down is repeated, or had been done. Of a group some may
   * be committed.
   */
  #onRecovered(t: OwnTransaction, prepared: ReadonlySet<Gid>): void {
    if (t.phase === 'decided' && t.left !== undefined) t.left = t.left.filter((gid) => prepared.has(gid));
    if (t.phase !== 'aborting' || !t.prepared) return;
    if (prepared.has(t.gid)) this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
    else this.#dispatchTo(t, { type: 'rolled-back', gid: t.gid });
  }

  /**
   * A group has the priority of its oldest member, on this node too: the same two must not be judged differently
   * elsewhere.
   */
  #onContended(t: OwnTransaction, by: Gid, table: string | undefined): void {
    const winner = parseGid(by);
    const unit = t.group ?? t;
    if (winner === undefined || comparePriority(winner, unit.parts) > 0) return;
    // A node that has the group's members from elsewhere, by their own names, can't have the group as well.
    if (by === unit.gid) this.#abort(unit, reports.aborted(by));
    else this.#abort(t, reports.overruled(by, winner, table));
  }

  #abort(t: OwnTransaction, error: ErrorReport): void {
    if (t.phase === 'decided' || t.phase === 'aborting') return;
    t.error ??= error;
    // Only the log decides now; a definitive rejection comes back to this error.
    if ((t.group ?? t).phase === 'proposing') return;
    if (t.group !== undefined || t.members.length > 0) return this.#dissolve(t.group ?? t);
    t.phase = 'aborting';
    t.since = this.#now;
    this.#emit({ type: 'tell-aborted', gid: t.gid });
    this.#emit({ type: 'release', gid: t.gid });
    if (t.prepared) this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
  }

  /** For a reason that holds for each member of a group as well. */
  #abortAll(t: OwnTransaction, report: (gid: Gid) => ErrorReport): void {
    for (const one of clientsOf(t)) one.error ??= report(one.gid);
    this.#abort(t, t.error ?? report(t.gid));
  }

  /**
   * The peers are told first, so that nothing of the group is in the way of its members. Those with an error of their
   * own end by it.
   */
  #dissolve(group: OwnTransaction): void {
    this.#transactions.delete(group.gid);
    this.#emit({ type: 'tell-aborted', gid: group.gid });
    this.#emit({ type: 'release', gid: group.gid });
    for (const t of group.members) {
      t.group = undefined;
      t.phase = t.prepared ? 'collecting' : 'preparing';
      t.since = t.sent = this.#now;
      if (t.error !== undefined) this.#abort(t, t.error);
      else this.#emit({ type: 'announce-alone', gid: t.gid });
    }
  }

  #onTick(t: OwnTransaction, now: number): void {
    if (t.group !== undefined && t.phase !== 'decided') return;
    const waited = now - t.since;
    if (now - t.sent >= this.#settings.resendAfter) {
      t.sent = now;
      if (t.phase === 'proposing') this.#advance(t, true);
      else if (t.phase === 'collecting') this.#announceToMissing(t);
    }
    const { voteTimeout, decisionTimeout } = this.#settings;
    // One that is held up must not hold up the others: alone, each gets its votes as soon as it can.
    if (t.members.length > 0 && t.phase === 'collecting' && waited >= Math.min(voteTimeout / 2, GROUP_PATIENCE))
      return this.#dissolve(t);
    // Were it given up before, a member that never votes would stay, and every transaction would end that way.
    if (t.phase === 'collecting' && t.announced && waited >= Math.min(voteTimeout, decisionTimeout) && !t.suspected) {
      t.suspected = true;
      for (const node of this.#missing(t)) {
        const epoch = this.#members.get(node);
        if (node !== this.#settings.self && epoch !== undefined && t.unconfirmed?.has(node) !== true)
          this.#emit({ type: 'suspect', node, epoch, gid: t.gid });
      }
    }
    // Usually its locks are gone when the client hears of it. PostgreSQL may be down, though, and the outcome is
    // certain.
    if (t.phase === 'aborting' && waited >= this.#settings.resendAfter)
      this.#answer(t, { type: 'aborted', error: t.error ?? reports.aborted(t.gid) });
    if (waited < decisionTimeout) return;
    // In the log, and not committed here: so it must not be taken to be visible here.
    if (t.phase === 'decided') this.#answer(t, { type: 'unknown', error: reports.notHere(t.gid) });
    if (t.phase === 'collecting') this.#abort(t, t.announced ? reports.noMajority(t.gid) : reports.notDecoded(t.gid));
    else if (t.phase === 'proposing')
      for (const one of clientsOf(t)) this.#answer(one, { type: 'unknown', error: reports.unknown(one.gid) });
  }

  #announceToMissing(t: OwnTransaction): void {
    for (const to of this.#missing(t)) if (to !== this.#settings.self) this.#emit({ type: 'announce', gid: t.gid, to });
  }

  #waitsFor(t: OwnTransaction): string {
    switch (t.phase) {
      case 'preparing':
        return t.held ? 'its deferred constraints, and its session' : 'PREPARE TRANSACTION on this node';
      case 'grouped':
      case 'collecting': {
        if (!t.announced) return 'the decoding of its changes on this node';
        if (!this.#reached(this.#settings.self, this.#lacked)) return `the commit of log entry ${this.#lacked}`;
        const missing = this.#missing(t);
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
    this.#endHeld(t);
  }

  #emit(effect: CoordinatorEffect): void {
    this.#effects.push(effect);
  }
}
