import { formatGid } from '../../commit/gid.ts';
import { priorityOf, seniority } from '../../commit/seniority.ts';
import type { Turn } from '../../commit/turns.ts';
import { PgError } from '../../runtime/errors.ts';
import type { Gid } from '../../runtime/ids.ts';
import type { CommitOutcome, CommitRequest, Commits, HeldTransaction, PendingCommit } from '../../ports/commits.ts';
import type { CommitLevel } from '../../ports/commit-level.ts';
import type { Lease } from '../../ports/lease.ts';
import type { ClusterLocks } from '../../ports/locks.ts';
import type { Reads, ReadNeeds, ReadWait } from '../../ports/reads.ts';
import type { TwoPhase } from '../../ports/two-phase.ts';
import { CANCELLED } from '../../session/context.ts';
import type { ToCore } from '../calls.ts';
import { RemoteLease } from './lease.ts';
import { RemoteLocks } from './locks.ts';
import type { Mirror } from './mirror.ts';

/** How many sequence numbers for gids a worker reserves at a time. */
const NAMES = 65_536;

interface Committing {
  readonly decided: (outcome: CommitOutcome) => void;
  readonly held: HeldTransaction | undefined;
  readonly onBlocked: CommitRequest['onBlocked'];
}

/**
 * Implements `Commits` in a worker. Reads and ordinary writes need no synchronous call, which would block the whole
 * worker.
 */
export class RemoteCommits implements Commits {
  readonly reads: Reads;
  readonly lease: Lease;
  readonly twoPhase: TwoPhase;
  readonly advisoryLocks: ClusterLocks | undefined;
  readonly #core: ToCore;
  readonly #mirror: Mirror;
  readonly #committing = new Map<Gid, Committing>();
  #sequence = 0;
  #namesLeft = 0;
  /** The last number assigned to a waiting read or to a place in the retry queue. */
  #number = 0;

  constructor(core: ToCore, mirror: Mirror) {
    this.#core = core;
    this.#mirror = mirror;
    this.advisoryLocks = mirror.settings.config.advisoryLocks === 'cluster' ? new RemoteLocks(core) : undefined;
    this.reads = {
      get level() {
        return mirror.settings.config.reads.level;
      },
      wait: (needs, wake) => this.#awaitRead(needs, wake),
      token: (index) => core.ask('token', index),
      parseToken: (text) => core.ask('parseToken', text),
    };
    this.lease = new RemoteLease(core, mirror);
    this.twoPhase = {
      refusal: () => core.ask('parkingRefusal'),
      known: () => core.ask('parked'),
      refresh: () => core.request('refreshParked'),
      finish: (request) => core.request('finishParked', request),
    };
    core.serve({
      decided: (gid, outcome) => {
        this.#committing.get(gid)?.decided(outcome);
        if (this.#held(gid) === undefined) this.#committing.delete(gid);
      },
      blocked: (gid) => this.#committing.get(gid)?.onBlocked?.(),
      confirmHeld: (gid, question) => this.#held(gid)?.confirm(() => core.tell('stillHeld', gid, question)),
      commitHeld: (gid, origin) =>
        this.#held(gid)?.commit(origin) ??
        Promise.reject(new PgError('57P01', `no session has transaction ${gid} open`)),
      rollBackHeld: (gid) => this.#held(gid)?.rollBack() ?? Promise.resolve(),
      forgetHeld: (gid) => void this.#committing.delete(gid),
    });
  }

  get usualLevel(): CommitLevel {
    return this.#mirror.settings.config.commit.visible === 'everywhere' ? 'remote_apply' : 'on';
  }

  refusal(): PgError | undefined {
    return this.#mirror.standing.isWritable ? undefined : this.#core.ask('refusal');
  }

  readRefusal(): PgError | undefined {
    const mirror = this.#mirror;
    const isInDoubt = mirror.isCoreSilent && mirror.settings.config.reads.outsideCluster === 'refuse';
    return mirror.standing.isReadable && !isInDoubt ? undefined : this.#core.ask('readRefusal');
  }

  holdNotifications(database: string, gid: Gid): void {
    this.#core.tell('holdNotifications', database, gid);
  }

  releaseNotifications(database: string, gid: Gid): Promise<void> {
    return this.#core.request('releaseNotifications', database, gid);
  }

  canHold(): boolean {
    return this.#mirror.standing.canHold;
  }

  allocate(_database: string, senior?: Gid, isLeased = false): Gid {
    const { clock, standing, settings } = this.#mirror;
    if (this.#namesLeft === 0) [this.#sequence, this.#namesLeft] = [this.#core.ask('reserveNames', NAMES), NAMES];
    this.#namesLeft--;
    const now = clock.next();
    return formatGid({
      cluster: settings.config.cluster.name,
      node: settings.config.node,
      epoch: standing.epoch,
      sequence: this.#sequence++,
      clock: priorityOf(now, senior, isLeased),
    });
  }

  turn(senior: Gid, wake: () => void): Turn | undefined {
    if (seniority(senior, this.#mirror.clock.last) === undefined) return undefined;
    const number = ++this.#number;
    const end: Turn['end'] = (how) => this.#core.tell('endTurn', number, how);
    return Object.assign(grantedBy(this.#core.request('awaitTurn', number, senior), wake), { end });
  }

  /**
   * The call is synchronous: the core must know the gid before the client does, since the client may ask any node for
   * the outcome.
   */
  reveal(gid: Gid): void {
    this.#core.ask('reveal', gid);
  }

  withdraw(gid: Gid): void {
    this.#core.tell('withdraw', gid);
  }

  outcome(name: string): Promise<string> {
    return this.#core.request('outcome', name);
  }

  inDoubt(): readonly object[] {
    return this.#core.ask('inDoubt');
  }

  overview(): object {
    return this.#core.ask('overview');
  }

  begin({ gid, database, level, serializable, held, parkAs, timeout, onBlocked }: CommitRequest): PendingCommit {
    const core = this.#core;
    const begun = core.request('begin', { gid, database, level, serializable, xid: held?.xid, parkAs, timeout });
    return {
      known: begun.then((news) => this.#mirror.hear([database], news)),
      outcome: new Promise((decided) => this.#committing.set(gid, { decided, held, onBlocked })),
      prepared: (error) => core.tell('prepared', gid, error),
      interrupt: (error, after) => core.tell('interrupt', gid, error, after),
      lost: (error) => core.tell('lost', gid, error),
    };
  }

  #held(gid: Gid): HeldTransaction | undefined {
    return this.#committing.get(gid)?.held;
  }

  #awaitRead(needs: ReadNeeds, wake: () => void): ReadWait {
    const number = ++this.#number;
    const wait = {
      result: undefined as ReadWait['result'],
      cancel: (): void => {
        this.#core.tell('cancelRead', number);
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
