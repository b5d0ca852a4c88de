import { LRUCache } from 'lru-cache';
import { formatGid } from '../../commit/gid.ts';
import { priorityOf, seniority } from '../../commit/seniority.ts';
import type { RetrySlot } from '../../commit/retry-queue.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import type {
  CommitOutcome,
  CommitRequest,
  Commits,
  UnpreparedTransaction,
  PendingCommit,
} from '../../ports/commits.ts';
import type { CommitLevel } from '../../ports/commit-level.ts';
import type { Lease } from '../../ports/lease.ts';
import type { ClusterLocks } from '../../ports/locks.ts';
import type { Reads, ReadNeeds, ReadWait } from '../../ports/reads.ts';
import type { TwoPhase } from '../../ports/two-phase.ts';
import { CANCELLED } from '../../session/context.ts';
import type { ToCore } from '../calls.ts';
import { convertTimes, toMachineTime } from '../machine-clock.ts';
import { RemoteLease } from './lease.ts';
import { RemoteLocks } from './locks.ts';
import type { Mirror } from './mirror.ts';

/** How many sequence numbers for gids a worker reserves at a time. */
const GIDS_PER_RESERVATION = 65_536;

interface Committing {
  readonly decided: (outcome: CommitOutcome) => void;
  readonly unprepared: UnpreparedTransaction | undefined;
  readonly onBlocked: CommitRequest['onBlocked'];
}

/**
 * Implements `Commits` in a worker by calling the core. A synchronous call blocks the whole worker, so reads and
 * ordinary writes avoid such calls.
 */
export class RemoteCommits implements Commits {
  readonly reads: Reads;
  readonly lease: Lease;
  readonly twoPhase: TwoPhase;
  readonly isFollower: boolean;
  readonly advisoryLocks: ClusterLocks | undefined;
  readonly #core: ToCore;
  readonly #mirror: Mirror;
  readonly #committing = new Map<Gid, Committing>();
  #sequence = 0;
  #gidsLeft = 0;
  /** The databases whose decoder has just been resumed. It then runs for at least ten seconds. */
  readonly #expected = new LRUCache<string, true>({ max: 1000, ttl: 1000, ttlResolution: 0 });
  /** A counter for the IDs of requests that wait in the core until a session may read or retry. */
  #number = 0;

  constructor(core: ToCore, mirror: Mirror) {
    this.#core = core;
    this.#mirror = mirror;
    this.isFollower = mirror.state.isFollower;
    this.advisoryLocks = mirror.settings.config.advisoryLocks === 'cluster' ? new RemoteLocks(core) : undefined;
    this.reads = {
      get level() {
        return mirror.settings.config.reads.level;
      },
      get provenUntil() {
        return mirror.provenUntil;
      },
      get hasCommitsInFlight() {
        return mirror.hasCommitsInFlight;
      },
      get tablesInFlight() {
        return mirror.tablesInFlight;
      },
      wait: (needs, wake) => this.#awaitRead(needs, wake),
      token: (index) => core.callSync('token', index),
      parseToken: (text) => core.callSync('parseToken', text),
    };
    this.lease = new RemoteLease(core, mirror);
    this.twoPhase = {
      known: () => core.callSync('listClientPrepared'),
      refresh: () => core.request('refreshClientPrepared'),
      finish: (request) => core.request('finishClientPrepared', request),
    };
    core.serve({
      decided: (gid, outcome) => {
        this.#committing.get(gid)?.decided(outcome);
        if (this.#unprepared(gid) === undefined) this.#committing.delete(gid);
      },
      blocked: (gid) => this.#committing.get(gid)?.onBlocked?.(),
      confirmUnprepared: (gid, question) =>
        this.#unprepared(gid)?.confirm(() => core.notify('stillOpen', gid, question)),
      commitUnprepared: (gid, origin) =>
        this.#unprepared(gid)?.commit(origin) ??
        Promise.reject(new PgError('57P01', `no session has transaction ${gid} open`)),
      rollBackUnprepared: (gid) => this.#unprepared(gid)?.rollBack() ?? Promise.resolve(),
      forgetUnprepared: (gid) => void this.#committing.delete(gid),
    });
  }

  get defaultLevel(): CommitLevel {
    return this.#mirror.settings.config.commit.visible === 'everywhere' ? 'remote_apply' : 'on';
  }

  refusal(database?: string): PgError | undefined {
    return this.#mirror.state.isWritable ? undefined : this.#core.callSync('refusal', database);
  }

  readRefusal(): PgError | undefined {
    return this.#mirror.state.isReadable && !this.#mayLag ? undefined : this.#core.callSync('readRefusal');
  }

  lagError(): PgError | undefined {
    return this.#mayLag ? this.#core.callSync('lagError') : undefined;
  }

  /** The mirrored state does not show this if the core is suspended. */
  get #mayLag(): boolean {
    return this.isFollower && this.#mirror.provenUntil <= performance.now();
  }

  holdNotifications(database: string, gid: Gid): void {
    this.#core.notify('holdNotifications', database, gid);
  }

  releaseNotifications(database: string, gid: Gid): Promise<void> {
    return this.#core.request('releaseNotifications', database, gid);
  }

  endHeadStarts(database: string, pid: number, hasEnded: boolean): Promise<boolean> {
    return this.#core.request('endHeadStarts', database, pid, hasEnded);
  }

  beforePrepare(database: string, pid: number): Promise<void> {
    return this.#core.request('beforePrepare', database, pid);
  }

  canCommitUnprepared(): boolean {
    return this.#mirror.state.canCommitUnprepared;
  }

  allocate(database: string, senior?: Gid, isLeased = false): Gid {
    if (!this.#expected.has(database)) {
      this.#expected.set(database, true);
      this.#core.notify('expectWrite', database);
    }
    const { clock, state, settings } = this.#mirror;
    if (this.#gidsLeft === 0)
      [this.#sequence, this.#gidsLeft] = [
        this.#core.callSync('reserveGids', GIDS_PER_RESERVATION),
        GIDS_PER_RESERVATION,
      ];
    this.#gidsLeft--;
    const now = clock.next();
    return formatGid({
      cluster: settings.config.cluster.name,
      node: settings.config.node,
      epoch: state.epoch,
      sequence: this.#sequence++,
      clock: priorityOf(now, senior, isLeased),
    });
  }

  enterRetryQueue(senior: Gid, wake: () => void): RetrySlot | undefined {
    if (seniority(senior, this.#mirror.clock.last) === undefined) return undefined;
    const number = ++this.#number;
    const end: RetrySlot['end'] = (how) => this.#core.notify('endRetrySlot', number, how);
    return Object.assign(grantedBy(this.#core.request('awaitRetrySlot', number, senior), wake), { end });
  }

  /**
   * The call is synchronous: the core must know the gid before the client does, since the client may ask any node for
   * the outcome.
   */
  reveal(gid: Gid): void {
    this.#core.callSync('reveal', gid);
  }

  withdraw(gid: Gid): void {
    this.#core.notify('withdraw', gid);
  }

  outcome(name: string): Promise<string> {
    return this.#core.request('outcome', name);
  }

  inDoubt(): readonly object[] {
    return this.#core.callSync('inDoubt');
  }

  overview(): object {
    return this.#core.callSync('overview');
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
    const core = this.#core;
    const begun = core.request('begin', {
      gid,
      database,
      level,
      serializable,
      xid: unprepared?.xid,
      times: times && convertTimes(times, toMachineTime),
      clientName,
      timeout,
    });
    return {
      known: begun.then((news) => this.#mirror.updateReadings([database], news)),
      outcome: new Promise((decided) => this.#committing.set(gid, { decided, unprepared, onBlocked })),
      prepared: (error) => core.notify('prepared', gid, error),
      interrupt: (error, after) => core.notify('interrupt', gid, error, after),
      lost: (error) => core.notify('lost', gid, error),
    };
  }

  #unprepared(gid: Gid): UnpreparedTransaction | undefined {
    return this.#committing.get(gid)?.unprepared;
  }

  #awaitRead(needs: ReadNeeds, wake: () => void): ReadWait {
    const number = ++this.#number;
    const wait = {
      result: undefined as ReadWait['result'],
      cancel: (): void => {
        this.#core.notify('cancelRead', number);
        end(CANCELLED);
      },
    };
    const end = (result: 'ready' | PgError): void => {
      if (wait.result !== undefined) return;
      wait.result = result;
      wake();
    };
    void this.#core.request('awaitRead', number, needs).then(end);
    return wait;
  }
}

function grantedBy(answer: Promise<void>, wake: () => void): { readonly granted: boolean } {
  const state = { granted: false };
  void answer.then(() => {
    state.granted = true;
    wake();
  });
  return state;
}
