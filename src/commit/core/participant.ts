import { Heap } from './heap.ts';
import { comparePriority, parseGid, type GidParts } from '../gid.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';
import type { ErrorReport } from './types.ts';
import * as reports from './reports.ts';

/**
 * The participant manages other nodes' transactions on this node, from the announcement to the commit or rollback.
 *
 *   waiting ──dependsOn committed──▶ applying ──▶ prepared (voted yes) ──COMMIT in the log──▶ decided
 *                                       │            └──aborted──▶ rolling-back
 *                                       └──▶ failed (voted no)
 *
 *   missing ──dependsOn committed, then replayed from a donor──▶ decided
 *      ▲                                                           │ blocks the replay of an earlier entry
 *      └──────────────────rolled back─────────────── displaced ◀───┘
 *
 * A transaction is `missing` if the log has its COMMIT, but this node was not a member and has not prepared it.
 *
 * The participant votes yes only after PREPARE is durable (I4). After a yes vote, it aborts in only two cases: the
 * origin's epoch has ended, or the origin reports that the transaction is no longer in progress and the log up to that
 * report has no COMMIT. A client-prepared transaction stays `prepared`, also on its origin, until a log entry ends it
 * (client-prepared.ts).
 */
export type ParticipantEvent =
  | {
      readonly type: 'announced';
      readonly gid: Gid;
      readonly members?: readonly Gid[] | undefined;
      readonly database: string;
      /**
       * The log index of the latest commit that the transaction can have seen. The origin had sent COMMIT PREPARED for
       * no higher index when it sent this transaction's PREPARE.
       */
      readonly dependsOn: LogIndex;
    }
  /** This node was admitted with a new epoch. Its earlier votes no longer count, and must be sent again. */
  | { readonly type: 'admitted' }
  /**
   * The state of PostgreSQL was read, at startup or after a reconnection. `prepared` maps the gid of each of the
   * cluster's prepared transactions to its database.
   */
  | { readonly type: 'recovered'; readonly prepared: ReadonlyMap<Gid, string> }
  | { readonly type: 'applied'; readonly gid: Gid; readonly error?: ErrorReport | undefined }
  /** The replay of `gid` is waiting for a lock of `holder`. */
  | { readonly type: 'blocked'; readonly gid: Gid; readonly holder: Holder; readonly table?: string | undefined }
  /** The origin reports that the transaction was no longer in progress when it had read the log up to `asOf`. */
  | { readonly type: 'not-active'; readonly gid: Gid; readonly asOf: LogIndex }
  | { readonly type: 'rolled-back'; readonly gid: Gid }
  | {
      readonly type: 'decided';
      readonly gid: Gid;
      /** If `gid` names a group, the gids of the transactions in it. The origin has prepared them individually. */
      readonly members?: readonly Gid[] | undefined;
      readonly index: LogIndex;
      readonly database: string;
      readonly dependsOn: LogIndex;
      /**
       * Whether this node was a member at log index `index`. If so, the commit needed its vote, so the transaction must
       * already be prepared here (invariant I2).
       */
      readonly member: boolean;
    }
  /**
   * The log has the PARK entry that records a local transaction as client-prepared. From here on, the participant
   * manages that transaction instead of the coordinator.
   */
  | { readonly type: 'taken-over'; readonly gid: Gid; readonly database: string }
  /** Catch-up has replayed and prepared a transaction that the cluster committed when this node was not a member. */
  | { readonly type: 'caught-up'; readonly gid: Gid; readonly index: LogIndex; readonly database: string }
  /**
   * This node is no longer a member. Transactions that are not prepared here yet will arrive later through catch-up.
   */
  | { readonly type: 'left' }
  /** The log has been applied up to `index`. */
  | { readonly type: 'log-applied'; readonly index: LogIndex }
  /** This epoch and all before it have ended in the log. */
  | { readonly type: 'epoch-ended'; readonly node: NodeId; readonly epoch: Epoch }
  /** Everything up to `index` is committed in this node's PostgreSQL. */
  | { readonly type: 'committed'; readonly index: LogIndex };

/** The holder of the lock that a replay waits for. */
export type Holder =
  /**
   * A backend with an open transaction. The backend need not belong to a client of the proxy. A replay normally aborts
   * such a transaction. If the transaction runs under the write lease or locks whole tables, `precedence` is its gid,
   * and it is aborted only if it is younger than the replayed transaction.
   */
  | {
      readonly type: 'backend';
      readonly pid: number;
      readonly precedence?: Gid | undefined;
      /**
       * Whether the replay waits for this backend instead of aborting it. True for PostgreSQL's own processes, and when
       * the replay of a schema statement should wait for a client that is using the table. Ignored once the log has the
       * COMMIT of the replayed transaction.
       */
      readonly isAwaited?: boolean;
      /** True for the work of the proxy or of PostgreSQL itself, which a follower aborts without delay. */
      readonly isBackground?: boolean;
    }
  /** A transaction of this cluster that is prepared here, or is being replayed here. */
  | {
      readonly type: 'transaction';
      readonly gid: Gid;
      /** The process IDs of the backends in the wait chain between the replay and this transaction. */
      readonly between?: readonly number[];
      /** Whether a donor has committed this transaction and sent its changes, so that catch-up can replay it. */
      readonly isFetched?: boolean;
    };

export type ParticipantEffect =
  | { readonly type: 'apply'; readonly gid: Gid; readonly database: string }
  | { readonly type: 'cancel-apply'; readonly gid: Gid }
  | { readonly type: 'vote'; readonly to: NodeId; readonly gid: Gid; readonly error?: ErrorReport | undefined }
  | { readonly type: 'rollback-prepared'; readonly gid: Gid; readonly database: string }
  /** Abort this backend's transaction with `error`, because it has lost a conflict with a replay. */
  | {
      readonly type: 'overrule-backend';
      readonly pid: number;
      readonly database: string;
      readonly error: ErrorReport;
      readonly isBackground?: boolean;
    }
  /** Report to the origin that the replay is waiting for a backend's lock, typically a table lock. */
  | { readonly type: 'awaits'; readonly to: NodeId; readonly gid: Gid }
  /** Abort a local transaction, because it blocks a transaction that the log has committed. */
  | { readonly type: 'abort'; readonly gid: Gid; readonly error: ErrorReport }
  /** Ask the coordinator of `loser` to abort it, because it blocks the older transaction `winner`. */
  | {
      readonly type: 'contend';
      readonly to: NodeId;
      readonly loser: Gid;
      readonly winner: Gid;
      readonly table?: string | undefined;
    }
  /**
   * The log has a COMMIT for a gid that is not prepared on this node.
   *
   * - If the node was a `member` at that entry, it must have voted, so this is a fatal violation of invariant I2.
   * - Otherwise, replay the transaction from a donor's history; its dependencies are already committed. The replay wins
   *   every conflict, and is retried until it succeeds (`caught-up`) or gets `cancel-apply`.
   */
  | {
      readonly type: 'missing';
      readonly gid: Gid;
      readonly members?: readonly Gid[] | undefined;
      readonly index: LogIndex;
      readonly database: string;
      readonly member: boolean;
    }
  /** Free the transaction's spooled changes, which this node no longer needs. */
  | { readonly type: 'release'; readonly gid: Gid };

type State = 'waiting' | 'applying' | 'prepared' | 'failed' | 'missing' | 'decided' | 'displaced' | 'rolling-back';

type CancelReason =
  /** The replay lost a conflict. Vote no, unless PREPARE succeeded before the cancel took effect. */
  | { readonly type: 'vote'; readonly error: ErrorReport }
  /** The transaction was aborted. Roll it back if PREPARE succeeded. */
  | { readonly type: 'over' }
  /** This node left the cluster, so no vote is needed. If PREPARE succeeded, keep the transaction: it may commit. */
  | { readonly type: 'left' };

/** The participant's state for one transaction or group. */
interface RemoteTransaction {
  readonly gid: Gid;
  readonly gidParts: GidParts;
  readonly database: string;
  dependsOn: LogIndex;
  state: State;
  /**
   * Whether the origin has asked this process to vote on this gid. False for a transaction that recovery merely found
   * prepared in PostgreSQL, where it may have arrived with a physical copy of another node.
   */
  isAnnounced: boolean;
  /** In state `missing`, whether the replay from a donor has been requested. */
  isRequested: boolean;
  /** The reason why the running replay is being cancelled. It determines what happens if PREPARE succeeds anyway. */
  cancelReason: CancelReason | undefined;
  notActiveAsOf: LogIndex | undefined;
  /** The index of the transaction's COMMIT entry, or 0 while it is undecided. */
  index: LogIndex;
  members: readonly Gid[] | undefined;
  /** If this is a group whose transactions are prepared here individually, the gids that remain to be committed. */
  gidsToCommit: readonly Gid[] | undefined;
  error: ErrorReport | undefined;
}

/** The participant's read-only view of the log state, the commit queue and the local coordinator. */
export interface ParticipantView {
  /** Whether the epoch has ended, according to the log entries applied so far. */
  hasEnded(node: NodeId, epoch: Epoch): boolean;
  /** Whether the local coordinator is managing this transaction. */
  isOwn(gid: Gid): boolean;
  /** Whether the transaction's COMMIT entry is in the commit queue: decided, but not yet committed in PostgreSQL. */
  isCommitted(gid: Gid): boolean;
  isClientPrepared(gid: Gid): boolean;
  /** Whether the log is known to have the transaction's COMMIT or ROLLBACK, whether or not PostgreSQL has run it. */
  isInLog(gid: Gid): boolean;
  /** Whether a local transaction is decided, aborting or finished, so that its locks will soon be released. */
  isSettled(gid: Gid): boolean;
  /** Returns the gid of a local transaction's group, or the given gid if it is not in a group. */
  unitOf(gid: Gid): Gid;
}

/**
 * The number of log entries after a displaced transaction that are replayed one at a time. They are likely to conflict
 * too, and finding a conflict costs more than a parallel replay saves.
 */
const IN_ORDER_ENTRIES = 100;

export class Participant {
  readonly #self: NodeId;
  readonly #transactions = new Map<Gid, RemoteTransaction>();
  readonly #view: ParticipantView;
  /**
   * The transactions whose replay cannot start until this node has committed their `dependsOn`, keyed by that index.
   * This is a heap because a node in catch-up has too many transactions to scan at each commit. A transaction that no
   * longer waits stays in the heap, and is skipped when it is popped.
   */
  readonly #dependent = new Heap<RemoteTransaction>();
  /** The decided transactions, keyed by their log index. Each is forgotten when this node has committed that index. */
  readonly #decided = new Heap<RemoteTransaction>();
  /**
   * The transactions that their origin has reported as ended. Each is discarded once this node has read the log as far
   * as the origin had (`notActiveAsOf`) without finding its COMMIT.
   */
  readonly #pendingDrops = new Set<RemoteTransaction>();
  #committed = 0 as LogIndex;
  /** Up to this log index, a missing transaction is replayed only when it is the next to commit. */
  #inOrderUpTo = 0;
  #logApplied = 0 as LogIndex;
  #effects: ParticipantEffect[] = [];

  constructor(self: NodeId, view: ParticipantView) {
    this.#self = self;
    this.#view = view;
  }

  list(): readonly { gid: Gid; database: string; state: State; waitsFor: string }[] {
    return [...this.#transactions.values()].map((t) => ({
      gid: t.gid,
      database: t.database,
      state: t.state,
      waitsFor: this.#view.isClientPrepared(t.gid) ? "a client's COMMIT PREPARED or ROLLBACK PREPARED" : waitsFor(t),
    }));
  }

  gids(): Iterable<Gid> {
    return this.#transactions.keys();
  }

  state(gid: Gid): State | undefined {
    return this.#transactions.get(gid)?.state;
  }

  /** Returns the gids that this node still has to commit for a transaction or a group. */
  gidsToCommit(gid: Gid): readonly Gid[] {
    return this.#transactions.get(gid)?.gidsToCommit ?? [gid];
  }

  /** Returns the undecided transactions of `origin`. This node asks `origin` about them after a reconnection. */
  undecided(origin: NodeId): Gid[] {
    const gids: Gid[] = [];
    for (const t of this.#transactions.values()) {
      if (this.#view.isClientPrepared(t.gid)) continue;
      if (t.gidParts.node === origin && t.index === 0 && t.state !== 'rolling-back') gids.push(t.gid);
    }
    return gids;
  }

  step(event: ParticipantEvent): readonly ParticipantEffect[] {
    this.#effects = [];
    switch (event.type) {
      case 'announced':
        this.#onAnnounced(event);
        break;
      case 'admitted':
        for (const t of this.#transactions.values()) if (t.isAnnounced) this.#voteAgain(t);
        break;
      case 'recovered':
        this.#onRecovered(event.prepared);
        break;
      case 'taken-over':
        this.#add(event.gid, event.database, 0 as LogIndex, 'prepared');
        break;
      case 'committed':
        this.#onCommitted(event.index);
        break;
      case 'log-applied':
        this.#onLogApplied(event.index);
        break;
      case 'epoch-ended':
        for (const t of this.#transactions.values()) {
          if (t.gidParts.node === event.node && t.gidParts.epoch <= event.epoch) this.#drop(t);
        }
        break;
      case 'left':
        for (const t of this.#transactions.values()) this.#leave(t);
        break;
      case 'decided':
        this.#onDecided(event);
        break;
      default: {
        const t = this.#transactions.get(event.gid);
        if (t !== undefined) this.#stepOne(t, event);
      }
    }
    return this.#effects;
  }

  #stepOne(
    t: RemoteTransaction,
    event: Extract<ParticipantEvent, { type: 'applied' | 'blocked' | 'caught-up' | 'not-active' | 'rolled-back' }>,
  ): void {
    switch (event.type) {
      case 'applied':
        return this.#onApplied(t, event.error);
      case 'blocked':
        if (t.cancelReason === undefined) this.#onBlocked(t, event.holder, event.table);
        return;
      case 'caught-up':
        // Ignore the event if the replay was cancelled meanwhile. The transaction stays prepared in PostgreSQL, and the
        // next `recovered` event reports it.
        if (t.state === 'missing' && t.index === event.index) this.#decide(t, event.index);
        return;
      case 'not-active':
        if (event.asOf <= this.#logApplied) return this.#drop(t);
        t.notActiveAsOf = event.asOf;
        this.#pendingDrops.add(t);
        return;
      case 'rolled-back':
        if (t.state === 'displaced') return this.#markMissing(t);
        if (t.state !== 'rolling-back') throw new Error(`${t.gid} was rolled back while ${t.state}`);
        this.#transactions.delete(t.gid);
    }
  }

  #onAnnounced({ gid, database, dependsOn, members }: Extract<ParticipantEvent, { type: 'announced' }>): void {
    const known = this.#transactions.get(gid);
    if (known !== undefined) {
      // The origin repeats an announcement after a broken link or an admission. The first vote may have been lost.
      known.isAnnounced = true;
      return this.#voteAgain(known);
    }
    const parts = parseGid(gid);
    const isOver = parts === undefined || this.#view.hasEnded(parts.node, parts.epoch) || this.#view.isInLog(gid);
    // If a transaction of this group was announced on its own, the origin has split up the group. The group's
    // announcement is then stale, and must not replace transactions for which this node may have voted.
    const isDissolved = members?.some((name) => this.#transactions.get(name)?.isAnnounced) === true;
    if (isOver || isDissolved || parts.node === this.#self || this.#view.isClientPrepared(gid)) {
      this.#emit({ type: 'release', gid });
      return;
    }
    for (const name of members ?? []) this.#dropCopy(name);
    const t = this.#add(gid, database, dependsOn, 'waiting');
    t.isAnnounced = true;
    if (dependsOn <= this.#committed) this.#apply(t);
    else this.#dependent.push(dependsOn, t);
  }

  #voteAgain({ gid, gidParts, state, error }: RemoteTransaction): void {
    if (state === 'prepared') this.#emit({ type: 'vote', to: gidParts.node, gid });
    else if (state === 'failed') this.#emit({ type: 'vote', to: gidParts.node, gid, error });
  }

  /**
   * Rolls back `gid`, a transaction of a newly announced group, if it is already prepared here. That happens if this
   * node's data is a physical copy of the origin. The transaction's locks would block the group's replay. The rollback
   * is safe, because this node has not voted on `gid`, and the group was undecided when the copy was taken.
   */
  #dropCopy(gid: Gid): void {
    const t = this.#transactions.get(gid);
    if (t?.state === 'prepared') this.#rollBack(t);
  }

  #onRecovered(prepared: ReadonlyMap<Gid, string>): void {
    for (const t of this.#transactions.values()) {
      const isPrepared = prepared.has(t.gid);
      // A group whose transactions are prepared individually may be partly committed, so forget it. The next loop adds
      // the transactions that are still prepared, and the group's COMMIT entry is then delivered again.
      if (t.gidsToCommit !== undefined) this.#transactions.delete(t.gid);
      else if (t.state === 'rolling-back') {
        if (isPrepared) this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
        else this.#transactions.delete(t.gid);
      } else if (t.state !== 'decided' && !isPrepared) {
        // The transaction is not prepared in PostgreSQL, so forget it. If this node had voted yes and the log later
        // commits it, a prepared transaction was lost. `#onDecided` then reports that as a violation of invariant I2.
        this.#forget(t);
      } else if (t.state !== 'decided') {
        t.state = 'prepared';
        t.cancelReason = undefined;
        t.index = 0 as LogIndex;
      }
    }
    for (const [gid, database] of prepared) {
      if (this.#transactions.has(gid) || parseGid(gid) === undefined || this.#view.isOwn(gid)) continue;
      this.#add(gid, database, 0 as LogIndex, 'prepared');
    }
    // Roll back the transactions of ended epochs. Check all of them, not only those just added, because this node may
    // have received a Raft snapshot in place of the entry that ended an epoch.
    for (const t of this.#transactions.values()) {
      if (t.state === 'prepared' && this.#view.hasEnded(t.gidParts.node, t.gidParts.epoch)) this.#drop(t);
    }
  }

  #add(gid: Gid, database: string, dependsOn: LogIndex, state: State): RemoteTransaction {
    const parts = parseGid(gid);
    if (parts === undefined) throw new Error(`not a transaction of this cluster: ${gid}`);
    const t: RemoteTransaction = {
      gid,
      gidParts: parts,
      database,
      dependsOn,
      state,
      isAnnounced: false,
      isRequested: false,
      cancelReason: undefined,
      notActiveAsOf: undefined,
      index: 0 as LogIndex,
      members: undefined,
      gidsToCommit: undefined,
      error: undefined,
    };
    this.#transactions.set(gid, t);
    return t;
  }

  #apply(t: RemoteTransaction): void {
    t.state = 'applying';
    this.#emit({ type: 'apply', gid: t.gid, database: t.database });
  }

  #onApplied(t: RemoteTransaction, error: ErrorReport | undefined): void {
    if (t.state !== 'applying') throw new Error(`${t.gid} was applied while ${t.state}`);
    const cancelReason = t.cancelReason;
    t.cancelReason = undefined;
    if (t.index !== 0) {
      // The log committed the transaction during the replay, without this node's vote.
      if (error === undefined) this.#decide(t, t.index);
      else if (cancelReason?.type === 'left') this.#forget(t);
      else this.#markMissing(t);
      return;
    }
    if (cancelReason !== undefined) return this.#onCancelled(t, cancelReason, error === undefined);
    if (error === undefined) {
      t.state = 'prepared';
      return this.#emit({ type: 'vote', to: t.gidParts.node, gid: t.gid });
    }
    // A local deadlock is no reason to vote no. The other transactions in the cycle can continue, so retry the replay.
    if (error.sqlstate === '40P01') return this.#emit({ type: 'apply', gid: t.gid, database: t.database });
    this.#fail(t, error);
  }

  #onCancelled(t: RemoteTransaction, cancelReason: CancelReason, isPrepared: boolean): void {
    t.state = 'prepared';
    switch (cancelReason.type) {
      case 'vote':
        if (isPrepared) this.#emit({ type: 'vote', to: t.gidParts.node, gid: t.gid });
        else this.#fail(t, cancelReason.error);
        return;
      case 'over':
        return isPrepared ? this.#rollBack(t) : this.#forget(t);
      case 'left':
        if (!isPrepared) this.#forget(t);
    }
  }

  #fail(t: RemoteTransaction, error: ErrorReport): void {
    t.state = 'failed';
    t.error = error;
    this.#emit({ type: 'vote', to: t.gidParts.node, gid: t.gid, error });
  }

  /**
   * Resolves the conflict when the replay of `t` waits for a lock of `holder` (docs/architecture.md, "Conflicts"):
   *
   * - An open transaction is aborted, unless it `isAwaited`, or has `precedence` and is older than `t`.
   * - Against a prepared transaction, the older one wins, so every node chooses the same winner. A client-prepared
   *   transaction wins at any age.
   * - If the holder is already decided or being rolled back, the replay just waits.
   * - If the log has already committed `t`, then `t` wins. The holder has not seen its changes, and cannot commit.
   *
   * Transactions under the write lease have `precedence`. Their gids are backdated (commit/seniority.ts), so they win
   * against all transactions without the lease. Transactions that lock whole tables have `precedence` too, because they
   * would otherwise never finish among steady writes.
   */
  #onBlocked(t: RemoteTransaction, holder: Holder, table: string | undefined): void {
    if (t.state !== 'applying' && t.state !== 'missing') return;
    if (holder.type === 'backend') {
      if (t.index === 0 && holder.isAwaited === true)
        return this.#emit({ type: 'awaits', to: t.gidParts.node, gid: t.gid });
      const precedence = holder.precedence === undefined ? undefined : parseGid(holder.precedence);
      if (t.index === 0 && precedence !== undefined && comparePriority(precedence, t.gidParts) < 0) {
        t.cancelReason = { type: 'vote', error: reports.lostConflict(holder.precedence!, precedence, table) };
        return this.#emit({ type: 'cancel-apply', gid: t.gid });
      }
      return this.#abortBackend(t, holder.pid, table, holder.isBackground);
    }
    const unit = this.#view.unitOf(holder.gid);
    const other = parseGid(unit);
    if (other === undefined) return;
    if (t.index !== 0) return this.#abortBlockers(t, holder, table);
    if (this.#view.isClientPrepared(holder.gid)) {
      t.cancelReason = { type: 'vote', error: reports.lostToClientPrepared(holder.gid, table) };
      return this.#emit({ type: 'cancel-apply', gid: t.gid });
    }
    if (this.#isSettled(holder.gid, other)) return;
    if (comparePriority(t.gidParts, other) < 0) {
      this.#emit({ type: 'contend', to: other.node, loser: holder.gid, winner: t.gid, table });
    } else {
      t.cancelReason = { type: 'vote', error: reports.lostConflict(unit, other, table) };
      this.#emit({ type: 'cancel-apply', gid: t.gid });
    }
  }

  /**
   * Unblocks the replay of `t`. The log already has the COMMIT of `t`, and all later commits wait for it. Aborts:
   *
   * - The backends between the replay and `holder` in the chain of lock waits. They might wait indefinitely if `holder`
   *   is client-prepared.
   * - `holder` itself, if it is local and undecided. This conflict is possible if `t` was client-prepared when this
   *   node was not a member, because `t` then held no locks here.
   *
   * A holder that the log commits after `t` is displaced.
   */
  #abortBlockers(
    t: RemoteTransaction,
    holder: Extract<Holder, { type: 'transaction' }>,
    table: string | undefined,
  ): void {
    for (const pid of holder.between ?? []) this.#abortBackend(t, pid, table);
    if (!this.#view.isSettled(holder.gid))
      this.#emit({ type: 'abort', gid: holder.gid, error: reports.lostToClientPrepared(t.gid, table) });
    const other = this.#transactions.get(holder.gid);
    if (other?.state === 'decided' && other.index > t.index && holder.isFetched === true) this.#displace(other);
  }

  /**
   * Rolls back a decided transaction that blocks an earlier log entry, and so could never commit. It is replayed again
   * when all earlier entries are committed. Replays can conflict although their transactions did not: in a table
   * without a key, for example, two replays may choose the same one of several identical rows.
   *
   * No commit can be lost. This node needs a donor for the earlier entry anyway, and a donor has committed `t`.
   */
  #displace(t: RemoteTransaction): void {
    t.state = 'displaced';
    this.#inOrderUpTo = Math.max(this.#inOrderUpTo, t.index + IN_ORDER_ENTRIES);
    this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
  }

  #abortBackend(t: RemoteTransaction, pid: number, table: string | undefined, isBackground = false): void {
    const error = reports.lostConflict(t.gid, t.gidParts, table);
    this.#emit({ type: 'overrule-backend', pid, database: t.database, error, ...(isBackground && { isBackground }) });
  }

  /** Whether the transaction's outcome is already fixed, so that it will release its locks without intervention. */
  #isSettled(gid: Gid, parts: GidParts): boolean {
    if (parts.node === this.#self) return this.#view.isSettled(gid);
    const t = this.#transactions.get(gid);
    return t === undefined || t.index !== 0 || t.state === 'rolling-back' || t.cancelReason?.type === 'over';
  }

  #onCommitted(index: LogIndex): void {
    this.#committed = index;
    let t: RemoteTransaction | undefined;
    while ((t = this.#decided.popUpTo(index)) !== undefined)
      if (t.state === 'decided' && this.#isTracked(t)) this.#transactions.delete(t.gid);
    while ((t = this.#dependent.popUpTo(index)) !== undefined) {
      if (!this.#isTracked(t)) continue;
      if (t.state === 'waiting') this.#apply(t);
      else if (t.state === 'missing') this.#requestFromDonor(t);
    }
  }

  /** Whether `t` is still tracked, and has not been replaced by another object with the same gid. */
  #isTracked(t: RemoteTransaction): boolean {
    return this.#transactions.get(t.gid) === t;
  }

  #onLogApplied(index: LogIndex): void {
    this.#logApplied = index;
    for (const t of this.#pendingDrops) {
      if (t.notActiveAsOf === undefined || !this.#isTracked(t)) this.#pendingDrops.delete(t);
      else if (t.notActiveAsOf <= index) this.#drop(t);
    }
  }

  #onDecided(event: Extract<ParticipantEvent, { type: 'decided' }>): void {
    const { gid, index, database, dependsOn, member, members } = event;
    const t = this.#transactions.get(gid);
    if (t !== undefined && t.index !== 0) return;
    const last = members?.at(-1);
    if (members !== undefined && t === undefined && last !== undefined && this.#transactions.has(last))
      return this.#decideMembers(gid, index, database, members);
    if (t?.state === 'rolling-back')
      throw new Error(`I6 violated: COMMIT(${gid}) at ${index}, and it is being rolled back`);
    if (t !== undefined) t.members = members;
    if (t?.state === 'prepared') return this.#decide(t, index);
    if (member) return this.#emit({ type: 'missing', gid, index, database, member });
    const missing = t ?? this.#add(gid, database, dependsOn, 'missing');
    missing.members = members;
    missing.index = index;
    missing.dependsOn = dependsOn;
    if (missing.state !== 'applying') this.#markMissing(missing);
  }

  /**
   * Handles the COMMIT of a group whose transactions are prepared here individually. They were prepared before this
   * proxy restarted, or arrived with a copy of another node's data.
   *
   * The caller has found the group's last transaction still prepared. That transaction always commits last, so each of
   * the others is either prepared or already committed (docs/internals/groups.md).
   */
  #decideMembers(gid: Gid, index: LogIndex, database: string, members: readonly Gid[]): void {
    const parts = members.filter((name) => this.#transactions.has(name));
    for (const name of parts) {
      const { state } = this.#transactions.get(name)!;
      if (state !== 'prepared') throw new Error(`I6 violated: COMMIT(${gid}) at ${index}, and ${name} is ${state}`);
      this.#transactions.delete(name);
      this.#emit({ type: 'release', gid: name });
    }
    const group = this.#add(gid, database, 0 as LogIndex, 'prepared');
    group.members = members;
    group.gidsToCommit = parts;
    this.#decide(group, index);
  }

  #decide(t: RemoteTransaction, index: LogIndex): void {
    t.state = 'decided';
    t.index = index;
    t.cancelReason = undefined;
    this.#decided.push(index, t);
    this.#emit({ type: 'release', gid: t.gid });
  }

  #markMissing(t: RemoteTransaction): void {
    t.state = 'missing';
    t.isRequested = false;
    this.#requestFromDonor(t);
  }

  #requestFromDonor(t: RemoteTransaction): void {
    if (t.isRequested) return;
    if (t.index <= this.#inOrderUpTo) t.dependsOn = (t.index - 1) as LogIndex;
    if (t.dependsOn > this.#committed) return this.#dependent.push(t.dependsOn, t);
    t.isRequested = true;
    const { gid, index, database, members } = t;
    this.#emit({ type: 'missing', gid, index, database, member: false, ...(members !== undefined && { members }) });
  }

  /** Abandons a transaction that is not prepared yet, because this node is no longer a member and need not vote. */
  #leave(t: RemoteTransaction): void {
    if (t.state === 'missing') {
      if (t.isRequested) this.#emit({ type: 'cancel-apply', gid: t.gid });
      this.#forget(t);
    } else if (t.state === 'displaced') {
      this.#forget(t);
    } else if (t.state === 'applying') {
      this.#cancelReplay(t, 'left');
    } else if (t.state !== 'prepared') {
      this.#drop(t);
    }
  }

  #cancelReplay(t: RemoteTransaction, type: 'over' | 'left'): void {
    if (t.cancelReason === undefined) this.#emit({ type: 'cancel-apply', gid: t.gid });
    if (t.cancelReason?.type !== 'over') t.cancelReason = { type };
  }

  /** Discards a transaction that its origin or the log has ended, unless it is committed or client-prepared. */
  #drop(t: RemoteTransaction): void {
    t.notActiveAsOf = undefined;
    this.#pendingDrops.delete(t);
    if (this.#view.isCommitted(t.gid)) return;
    if (t.state === 'prepared' && this.#view.isClientPrepared(t.gid)) return;
    switch (t.state) {
      case 'waiting':
      case 'failed':
        return this.#forget(t);
      case 'applying':
        return this.#cancelReplay(t, 'over');
      case 'prepared':
        return this.#rollBack(t);
      case 'missing':
      case 'decided':
      case 'displaced':
      case 'rolling-back':
        return;
    }
  }

  #rollBack(t: RemoteTransaction): void {
    t.state = 'rolling-back';
    this.#emit({ type: 'rollback-prepared', gid: t.gid, database: t.database });
    this.#emit({ type: 'release', gid: t.gid });
  }

  #forget(t: RemoteTransaction): void {
    this.#transactions.delete(t.gid);
    this.#emit({ type: 'release', gid: t.gid });
  }

  #emit(effect: ParticipantEffect): void {
    this.#effects.push(effect);
  }
}

function waitsFor({ state, gidParts, dependsOn, index }: RemoteTransaction): string {
  switch (state) {
    case 'waiting':
      return `the commit of log entry ${dependsOn}, which it may have seen`;
    case 'applying':
      return 'its replay on this node';
    case 'prepared':
      return `the decision, proposed by node ${gidParts.node}`;
    case 'failed':
      return `node ${gidParts.node}, which was informed that it failed here`;
    case 'missing':
      return `its changes from another node's history, to commit log entry ${index}`;
    case 'decided':
      return `the commit of log entry ${index}`;
    case 'displaced':
    case 'rolling-back':
      return 'ROLLBACK PREPARED on this node';
  }
}
