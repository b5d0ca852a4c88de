import { performance } from 'node:perf_hooks';
import { formatGid, parseGid } from '../../commit/gid.ts';
import { priorityOf, seniority } from '../../commit/seniority.ts';
import { RetryQueue, type RetrySlot } from '../../commit/retry-queue.ts';
import * as reports from '../../commit/core/reports.ts';
import { PgError } from '../../runtime/errors.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import type { Epoch, Gid, NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { SuspensionWatch } from '../../runtime/suspension.ts';
import type { CommitOutcome, CommitRequest, Commits, PendingCommit, Timeout } from '../../ports/commits.ts';
import type { CommitLevel } from '../../ports/commit-level.ts';
import { awaitRead, type ReadLevel } from '../../ports/reads.ts';
import type { CatchUp } from '../catch-up/catch-up.ts';
import { ClientTwoPhase } from './client-two-phase.ts';
import type { CommitTimeline, CommitEnded } from './commit-timeline.ts';
import type { NodeEffect } from '../core/types.ts';
import { toPgError, toReport } from '../error-reports.ts';
import { InDoubtList, type InDoubt } from '../in-doubt.ts';
import type { LockConnection } from '../advisory-locks/lock-stand-in.ts';
import { OutcomeUnavailable, type Outcomes } from './outcomes.ts';
import type { LocalNode, PeerSender, Replica } from '../ports.ts';
import { ReadBarrier } from './read-barrier.ts';
import { TablesInFlight } from './tables-in-flight.ts';
import { LeaseTickets, type LeaseObserver } from '../lease/lease-tickets.ts';
import { NodeLocks } from '../advisory-locks/node-locks.ts';

/** `refuseReads`, `readLevel` and `readTimeout` can change at any time, so their values must not be cached. */
export interface ClientCommitsOptions {
  /** Returns the cluster node. This is a function because the node and ClientCommits refer to each other. */
  readonly node: () => LocalNode;
  readonly self: NodeId;
  /** All nodes that store data, which excludes witnesses. */
  readonly nodes: readonly NodeId[];
  readonly cluster: string;
  /** Whether the node refuses reads as well as writes while it is not a member. */
  readonly refuseReads: boolean;
  readonly readLevel: ReadLevel;
  readonly usualLevel: CommitLevel;
  /** Whether sessions use the write lease by default. */
  readonly usesLease: boolean;
  /** Milliseconds that a read may wait for the commits that it must see. */
  readonly readTimeout: number;
  /** Opens a local connection for advisory locks. Undefined if advisory locks are not coordinated between nodes. */
  readonly lockConnection: ((database: string) => Promise<LockConnection>) | undefined;
  /** Returns the current name of a database, given its key in the log. */
  readonly nameOf: (database: string) => string;
  /** Milliseconds that a client that lost a conflict may wait in the retry queue. */
  readonly maxRetryWait: number;
  readonly replica: Pick<
    Replica,
    | 'problem'
    | 'unready'
    | 'lockWaits'
    | 'expectWrite'
    | 'beforePrepare'
    | 'registerUnprepared'
    | 'flushUnprepared'
    | 'confirmUnprepared'
    | 'unregisterUnprepared'
    | 'notificationsOf'
    | 'standIns'
    | 'offers'
    | 'headStarts'
    | 'openLocks'
    | 'lockSchema'
    | 'resolveLocks'
    | 'tableUsers'
    | 'abortBackend'
  >;
  readonly links: Pick<PeerSender, 'send'>;
  readonly catchUp: Pick<CatchUp, 'problem'>;
  readonly awaitRunningReads: (database: string) => Promise<void>;
  readonly outcomes: Outcomes;
  /** Returns the cluster's status for `Commits.overview`. */
  readonly overview: () => object;
  /** Returns the headline of the finding that explains why this node refuses writes. */
  readonly cause: (reason: string) => string;
  readonly log: Logger;
  readonly observer: CommitObserver;
}

/** The kinds of conflict, by which side lost; see CONFLICTS in admin/metrics.ts. */
type Conflict = 'client_aborted' | 'prepared_aborted' | 'replay_refused' | 'replay_deadlock' | 'constraint';

/** Hooks for metrics. */
export interface CommitObserver {
  finished(outcome: 'committed' | 'aborted' | 'unknown', sqlstate: string | undefined, phases: CommitPhases): void;
  /** Receives the timeline of each finished commit, for logging and tracing. */
  readonly ended: CommitEnded;
  /** Counts a conflict. If a client's transaction has lost it, `place` names the database and table. */
  conflict(kind: Conflict, place?: { readonly database: string; readonly table: string | undefined }): void;
  /** Reports how many of this node's transactions one log entry has committed. */
  decided(transactions: number): void;
  readonly lease: LeaseObserver;
}

/** The duration of each phase in seconds, or undefined if the phase was not reached; see PHASES in admin/metrics.ts. */
interface CommitPhases {
  readonly prepare: number | undefined;
  readonly decode: number | undefined;
  readonly vote: number | undefined;
  readonly precommit: number | undefined;
  readonly commit: number | undefined;
  readonly total: number;
}

interface OwnCommit extends CommitTimeline {
  readonly resolve: (outcome: CommitOutcome) => void;
  /** How long the transaction's replay on a peer may wait for a table lock, and the error if it waits longer. */
  timeout: Timeout | undefined;
  readonly onBlocked: CommitRequest['onBlocked'];
  blockedSince?: number;
}

/** The effects of the core that concern client sessions. */
export type ClientEffect = Extract<
  NodeEffect,
  { type: 'answer' | 'finished' | 'confirm-held' | 'lock-answer' | 'locks-lost' | 'confirm-locks' }
>;

/**
 * The cluster's interface for this node's sessions: passes their commits to the node core, and returns the outcomes.
 */
export class ClientCommits implements Commits {
  readonly lease: LeaseTickets;
  readonly retryQueue: RetryQueue;
  readonly reads: ReadBarrier;
  readonly tables = new TablesInFlight(() => this.#node.core);
  readonly twoPhase: ClientTwoPhase;
  readonly advisoryLocks: NodeLocks | undefined;
  /** Called after each step of the core, and when the head starts change. */
  onProgress: (() => void) | undefined;
  readonly #options: ClientCommitsOptions;
  readonly #own = new Map<Gid, OwnCommit>();
  /** The gids that clients have obtained for transactions whose commit has not begun. */
  readonly #revealed = new Set<Gid>();
  readonly #inDoubt: InDoubtList;
  readonly #suspension = new SuspensionWatch(() => this.#node.step({ type: 'resumed' }));
  #sequence = 0;
  #hasClients = false;
  /** The last value of the event `clients`. */
  #mayHaveClients = true;

  constructor(options: ClientCommitsOptions) {
    this.#options = options;
    const { self, outcomes } = options;
    this.#inDoubt = new InDoubtList(() => this.#node.core, self);
    this.lease = new LeaseTickets({
      self,
      node: options.node,
      isDefault: () => options.usesLease,
      replica: options.replica,
      links: options.links,
      awaitRunningReads: options.awaitRunningReads,
      waitsForAdvisoryLock: (backend) => this.advisoryLocks?.isWaiting(backend) === true,
      advisoryWaits: () => this.advisoryLocks?.waits() ?? [],
      observer: options.observer.lease,
      log: options.log,
    });
    this.twoPhase = new ClientTwoPhase(options);
    this.retryQueue = new RetryQueue(options.maxRetryWait);
    this.reads = new ReadBarrier({
      self,
      cluster: options.cluster,
      get level() {
        return options.readLevel;
      },
      get timeout() {
        return options.readTimeout;
      },
      readIndex: () => outcomes.readIndex(),
      committed: () => this.#node.core.committed,
      maxVisibleIndex: () => this.#node.core.dispatched,
      provenUntil: () => {
        this.#suspension.check();
        const { following, proof } = this.#node.core;
        return following?.currentUntil ?? proof.validUntil;
      },
      order: () => this.#node.core.reads,
      tables: () => this.tables.filter,
      isWritable: () => this.isWritable,
    });
    this.advisoryLocks = this.#createLocks(options);
  }

  #createLocks(options: ClientCommitsOptions): NodeLocks | undefined {
    const { lockConnection, self, outcomes, replica, log } = options;
    if (lockConnection === undefined) return undefined;
    return new NodeLocks({
      step: (event) => this.#node.step(event),
      validUntil: () => this.#node.core.locksValidUntil,
      readIndex: () => outcomes.readIndex(),
      lockWaits: () => replica.lockWaits(),
      connect: lockConnection,
      elsewhere: () => this.#node.core.logState.locks.heldElsewhere(self),
      changed: () => this.#node.core.logState.locksChanged,
      committed: () => this.#node.core.committed,
      log,
    });
  }

  get defaultLevel(): CommitLevel {
    return this.#options.usualLevel;
  }

  get #node(): LocalNode {
    return this.#options.node();
  }

  /** The reason why this node refuses writes, or undefined if it accepts them. */
  get unwritable(): string | undefined {
    const reason = this.#node.core.refusal;
    return reason === undefined || this.isFollower ? reason : this.#withProblem(reason);
  }

  get isFollower(): boolean {
    return this.#node.core.following !== undefined;
  }

  /** The reason why this node's data may be too old: it is no member, or it is a follower that lags too much. */
  get outdated(): string | undefined {
    const { following } = this.#node.core;
    if (following === undefined) return this.unwritable;
    const reason = following.problemAt(performance.now());
    return reason && this.#withProblem(reason);
  }

  get isCurrent(): boolean {
    return this.outdated === undefined;
  }

  #withProblem(reason: string): string {
    const { replica, catchUp } = this.#options;
    const problem = replica.problem ?? this.#node.votingRightProblem ?? catchUp.problem;
    return problem === undefined ? reason : `${reason}: ${problem}`;
  }

  refusal(database?: string): PgError | undefined {
    const { self, cause, replica, nameOf } = this.#options;
    if (this.isFollower) return toPgError(reports.notWritableOnFollower(self));
    const reason = this.unwritable;
    if (reason !== undefined) return toPgError(reports.notWritable(reason, self, cause(reason)));
    if (database === undefined) return undefined;
    const unready = replica.unready.get(database);
    return unready === undefined ? undefined : toPgError(reports.databaseNotWritable(nameOf(database), unready, self));
  }

  readRefusal(): PgError | undefined {
    if (!this.#options.refuseReads) return undefined;
    if (this.isFollower) return this.lagError();
    const reason = this.unwritable;
    return reason === undefined ? undefined : toPgError(reports.notReadable(reason, this.#options.self));
  }

  lagError(): PgError | undefined {
    // Reading `provenUntil` also detects a suspension of the machine.
    const reason = this.reads.provenUntil > performance.now() ? undefined : this.outdated;
    return reason === undefined ? undefined : toPgError(reports.notReadableOnFollower(reason, this.#options.self));
  }

  expectWrite(database: string): void {
    this.#options.replica.expectWrite(database);
  }

  allocate(database: string, senior?: Gid, isLeased = false): Gid {
    this.expectWrite(database);
    const { cluster, self } = this.#options;
    const { clock, core } = this.#node;
    this.#sequence += 1;
    const now = clock.next();
    return formatGid({
      cluster,
      node: self,
      epoch: core.epoch,
      sequence: this.#sequence,
      clock: priorityOf(now, senior, isLeased),
    });
  }

  get isWritable(): boolean {
    return this.#node.core.refusal === undefined;
  }

  get hasUnreadyDatabase(): boolean {
    return this.#options.replica.unready.size > 0;
  }

  get epoch(): Epoch {
    return this.#node.core.epoch;
  }

  readClock(): number {
    return this.#node.clock.next();
  }

  /** Reserves `count` sequence numbers for a worker, which creates its own gids. Returns the first number. */
  reserveGids(count: number): number {
    const first = this.#sequence + 1;
    this.#sequence += count;
    return first;
  }

  enterRetryQueue(senior: Gid, wake: () => void): RetrySlot | undefined {
    return seniority(senior, this.#node.clock.last) === undefined ? undefined : this.retryQueue.enter(senior, wake);
  }

  reveal(gid: Gid): void {
    this.#revealed.add(gid);
  }

  withdraw(gid: Gid): void {
    this.#revealed.delete(gid);
  }

  /** Whether a transaction of this node is in progress, so that the log may still commit it. */
  isInProgress(gid: Gid): boolean {
    return this.#revealed.has(gid) || this.#own.has(gid) || this.#node.core.isInProgress(gid);
  }

  async outcome(text: string): Promise<string> {
    const { cluster } = this.#options;
    const parts = parseGid(text);
    const isCurrent = parts?.cluster === cluster && this.#options.nodes.includes(parts.node);
    if (!isCurrent && !this.#options.outcomes.isFormer(text)) {
      throw new PgError('22023', `"${text}" is not the name of a transaction of cluster "${cluster}"`, {
        hint: 'The name is in the DETAIL of error 08007, and multimaster.current_gid() returns it before COMMIT.',
      });
    }
    try {
      const outcome = await this.#options.outcomes.outcome(text as Gid);
      if (outcome === 'committed' && this.isCurrent) await this.#awaitDecided();
      return outcome;
    } catch (error) {
      if (!(error instanceof OutcomeUnavailable)) throw error;
      throw new PgError('57P03', 'could not determine the outcome of the transaction', {
        detail: `Node ${this.#options.self}: ${error.message}.`,
        hint: 'Retry on any node when a majority of the nodes is reachable.',
      });
    }
  }

  /** Waits until this node has committed the log as far as it has read it, so that a client finds what it is told. */
  async #awaitDecided(): Promise<void> {
    const result = await awaitRead(this.reads, { strict: false, after: this.#node.core.logState.index });
    if (result !== 'ready') throw result;
  }

  /** Must be called before the first session or change stream begins, and after the last has ended. */
  setHasClients(hasClients: boolean): void {
    this.#hasClients = hasClients;
    this.#reportClients();
  }

  /**
   * The promises of a node without clients help only if all clients use one node. They make the next session wait for
   * that node, so they are given only to a main writer.
   */
  #reportClients(): void {
    const mayBePresent = this.#hasClients || this.#node.core.mainWriter === undefined;
    if (mayBePresent === this.#mayHaveClients) return;
    this.#mayHaveClients = mayBePresent;
    this.#node.step({ type: 'clients', mayBePresent });
  }

  begin({
    gid,
    database,
    level,
    serializable,
    unprepared,
    times,
    clientName,
    timeout,
    onBlocked,
  }: CommitRequest): PendingCommit {
    const { replica } = this.#options;
    replica.expectWrite(database);
    if (unprepared !== undefined) replica.registerUnprepared(gid, database, unprepared);
    this.#revealed.delete(gid);
    const everywhere = level === 'remote_apply';
    const members = [...this.#node.core.logState.members.keys()];
    const outcome = new Promise<CommitOutcome>((resolve) =>
      this.#own.set(gid, {
        gid,
        database,
        everywhere,
        members,
        votes: [],
        begun: performance.now(),
        resolve,
        timeout,
        onBlocked,
      }),
    );
    this.#node.step({
      type: 'begin',
      gid,
      database,
      everywhere,
      serializable,
      isUnprepared: unprepared !== undefined,
      times,
      clientName,
    });
    faultPoint('coordinator.prepare.before-send');
    return {
      outcome,
      prepared: (error) => {
        this.mark({ gid }, 'prepared');
        faultPoint('coordinator.prepare.answered');
        if (error === undefined) {
          if (unprepared !== undefined) replica.flushUnprepared(gid);
          return this.#node.step({ type: 'prepared', gid });
        }
        this.voted(gid, this.#options.self, false);
        replica.unregisterUnprepared(gid);
        const type = error.sqlstate.startsWith('08') ? 'prepare-unknown' : 'prepare-failed';
        this.#node.step({ type, gid, error: toReport(error) });
      },
      interrupt: (error, after = 0) => {
        const own = this.#own.get(gid);
        if (own === undefined) return;
        own.timeout = { after, error };
        if (after === 0 && own.blockedSince !== undefined) this.blocked(gid);
      },
      lost: (error) => {
        replica.unregisterUnprepared(gid);
        this.#node.step({ type: 'lost', gid, error: toReport(error) });
      },
    };
  }

  holdNotifications(database: string, gid: Gid): void {
    this.#options.replica.notificationsOf(database).deferDelivery(gid);
  }

  releaseNotifications(database: string, gid: Gid): Promise<void> {
    return this.#options.replica.notificationsOf(database).release(gid);
  }

  beforePrepare(database: string, pid: number): Promise<void> {
    return this.#options.replica.beforePrepare(database, pid);
  }

  endHeadStarts(database: string, pid: number, hasEnded: boolean): Promise<boolean> {
    return this.#options.replica.offers.endHeadStarts(database, pid, hasEnded);
  }

  canCommitUnprepared(): boolean {
    return this.#node.core.logState.members.size > 1;
  }

  overview(): object {
    return this.#options.overview();
  }

  get inDoubtSummary(): ReturnType<InDoubtList['summary']> {
    return this.#inDoubt.summary(performance.now());
  }

  inDoubt(): readonly InDoubt[] {
    const { nameOf } = this.#options;
    return this.#inDoubt.list(performance.now()).map((one) => ({ ...one, database: nameOf(one.database) }));
  }

  // ---- events from the cluster node

  /** Called repeatedly while the replay of a transaction or group waits for a table lock on another node. */
  blocked(gid: Gid): void {
    const now = performance.now();
    for (const name of this.#node.core.coordinator.gidsToCommit(gid)) {
      const own = this.#own.get(name);
      if (own === undefined) continue;
      if (own.blockedSince === undefined) {
        own.blockedSince = now;
        own.onBlocked?.();
      }
      if (own.timeout !== undefined && now - own.blockedSince >= own.timeout.after)
        this.#node.step({ type: 'abort', gid: name, error: toReport(own.timeout.error) });
    }
  }

  perform(effect: ClientEffect): void {
    if (effect.type === 'answer') this.#answer(effect);
    else if (effect.type === 'finished') this.twoPhase.onFinished(effect);
    else if (effect.type === 'confirm-held')
      this.#options.replica.confirmUnprepared(effect.gid, () => this.#node.step({ ...effect, type: 'still-held' }));
    else this.advisoryLocks?.perform(effect);
  }

  /** Called after each step of the core. */
  progressed(): void {
    this.onProgress?.();
    this.lease.progressed();
    this.reads.progressed();
    this.advisoryLocks?.progressed();
  }

  /** Reports how many of this node's transactions one log entry has committed. */
  decided(transactions: number): void {
    this.#options.observer.decided(transactions);
  }

  /** Called at each tick of the node. */
  tick(now: number): void {
    this.#suspension.check();
    this.#reportClients();
    this.tables.removeFinished();
    this.#inDoubt.track(now);
    this.lease.tick(now);
  }

  /** Records when a transaction, or each transaction of a group, reached a phase. Ignores other nodes' transactions. */
  mark(
    { gid, members }: { gid: Gid; members?: readonly Gid[] | undefined },
    phase: 'prepared' | 'decoded' | 'proposed' | 'decided',
  ): void {
    for (const name of members ?? [gid]) {
      const own = this.#own.get(name);
      if (own !== undefined) own[phase] ??= performance.now();
    }
  }

  /**
   * Records a vote in the commit's timeline. If a node accepts a group, the vote is recorded for each transaction in
   * it. If a node rejects a group, nothing is recorded, because each transaction is then voted on separately.
   */
  voted(gid: Gid, node: NodeId, isYes: boolean): void {
    for (const name of isYes ? this.#node.core.coordinator.gidsToCommit(gid) : [gid]) {
      const own = this.#own.get(name);
      if (own === undefined) continue;
      if (isYes) own.votes.push({ node, at: performance.now() });
      else own.refusedBy ??= node;
    }
  }

  #answer({ gid, outcome }: Extract<NodeEffect, { type: 'answer' }>): void {
    const own = this.#own.get(gid);
    if (own === undefined) return;
    this.#own.delete(gid);
    faultPoint('coordinator.answer.before-send');
    const sqlstate = outcome.type === 'committed' ? undefined : outcome.error.sqlstate;
    if (outcome.type !== 'committed' && sqlstate === '40001' && own.prepared !== undefined)
      this.#options.observer.conflict('prepared_aborted', {
        database: own.database,
        table: reports.tableOf(outcome.error),
      });
    this.#options.observer.finished(outcome.type, sqlstate, phasesOf(own));
    this.#options.observer.ended(own, outcome);
    if (outcome.type !== 'committed') return own.resolve({ type: outcome.type, error: toPgError(outcome.error) });
    // Deliver the transaction's notifications before reporting the commit, as a single server does.
    const delivery = this.#options.replica.notificationsOf(own.database).delivery(gid);
    if (delivery === undefined) own.resolve(outcome);
    else void delivery.then(() => own.resolve(outcome));
  }
}

function phasesOf({ begun, prepared, decoded, proposed, decided }: OwnCommit): CommitPhases {
  const now = performance.now();
  const seconds = (from: number | undefined, to: number | undefined) =>
    from === undefined || to === undefined ? undefined : (to - from) / 1000;
  return {
    prepare: seconds(begun, prepared),
    decode: seconds(begun, decoded),
    // Voting starts when the transaction is both prepared and decoded. It ends with the proposal, which follows the
    // last vote.
    vote: seconds(Math.max(prepared ?? begun, decoded ?? begun), proposed),
    precommit: seconds(proposed, decided),
    commit: seconds(decided, now),
    total: (now - begun) / 1000,
  };
}
