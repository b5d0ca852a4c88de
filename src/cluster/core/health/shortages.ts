import type { ErrorReport } from '../../../commit/core/types.ts';

/** What a server needs in order to replay and prepare any transaction. */
const NEEDS = ['prepared', 'locks', 'disk', 'writes'] as const;
export type Need = (typeof NEEDS)[number];

const LACKS: Readonly<Record<Need, string>> = {
  prepared: 'has used up max_prepared_transactions',
  locks: 'has a full lock table',
  disk: 'cannot write to its disk',
  writes: 'accepts no writes',
};

/** Completes a sentence about a server that lacks the need. */
export const describeLack = (need: Need): string => LACKS[need];

/** Returns the need whose lack may have caused an error of PostgreSQL. The transaction may be the cause instead. */
export function needBehind({ sqlstate, message, fields }: ErrorReport): Need | undefined {
  // A client's session may get translated messages, and the proxy's own may omit the routine.
  const isOfPrepare = fields?.['R'] === 'MarkAsPreparing' || message.includes('prepared transactions');
  if (sqlstate === '53200') return isOfPrepare ? 'prepared' : 'locks';
  // A read-only file system gives 42501, and a missing directory 58P01.
  if (/^(53100|58030|58P01|42501)$/.test(sqlstate)) return 'disk';
  // PostgreSQL gives this error no SQLSTATE of its own.
  if (message.startsWith('could not create temporary file')) return 'disk';
  // 54000 is the refusal of transaction IDs before a wraparound.
  return sqlstate === '25006' || sqlstate === '54000' ? 'writes' : undefined;
}

/** Tests with a trivial operation whether the local server has the need. The event `tested` must follow. */
export interface TestEffect {
  readonly type: 'test';
  readonly need: Need;
}

export interface TestedEvent {
  readonly type: 'tested';
  readonly need: Need;
  /** What shows that the server lacks the need. Undefined if nothing does. */
  readonly evidence: string | undefined;
}

/** A part of the health report. */
export interface NeedsReport {
  readonly lacks: readonly Need[];
  /** The needs that a recent test has confirmed. */
  readonly has: readonly Need[];
}

export interface Shortage {
  readonly need: Need;
  /** The result of `describeLack`. */
  readonly description: string;
  readonly evidence: string;
  /** Set if the tests succeed again: the milliseconds for which they still have to. */
  readonly probation: number | undefined;
}

/** The limit in milliseconds of the unit of the times below, which is otherwise `heartbeat.timeout`. */
const LONGEST_UNIT = 2000;
const TEST_EVERY = 1 / 10;
/** A shortage may last for hours, during which all nodes test. */
const RETEST_EVERY = 1 / 2;
/** How long every test must fail. One transaction can use a resource up, but it then fails and frees it. */
const CONFIRMED_AFTER = 1 / 4;
/** How long a successful test counts. */
const VALID_FOR = 2;
const FIRST_PROBATION = 1;
/** Each relapse within `FORGET_AFTER` doubles the probation, this many times at most. */
const MAX_RELAPSES = 7;
const FORGET_AFTER = 150;

interface Peers {
  /** Whether a peer lacks the need. This node then tests too, so that the peer learns whether it may leave. */
  readonly lack: (need: Need) => boolean;
  /** Whether enough members have the need to commit without this node. */
  readonly suffice: (need: Need) => boolean;
}

interface NeedState {
  isSuspected: boolean;
  isTesting: boolean;
  /** The start of the last test, and of the last one that passed. */
  testedAt: number;
  passedAt: number;
  /** The times since which `Peers.lack` and `Peers.suffice` hold, or Infinity. */
  askedAt: number;
  sparedAt: number;
  staysOut: boolean;
  /** The start of the present run of tests with the same result. */
  since: number;
  isFailing: boolean;
  /** Set from the confirmation of a shortage until the end of its probation. */
  evidence: string | undefined;
  relapses: number;
  endedAt: number;
}

const newState = (): NeedState => ({
  isSuspected: false,
  isTesting: false,
  testedAt: -Infinity,
  passedAt: -Infinity,
  askedAt: Infinity,
  sparedAt: Infinity,
  staysOut: false,
  since: 0,
  isFailing: false,
  evidence: undefined,
  relapses: 0,
  endedAt: -Infinity,
});

/**
 * Finds out whether the local server can commit at all (docs/internals/health.md). A failed replay or PREPARE only
 * starts the tests, so that no transaction's own fault counts against the node.
 */
export class Shortages {
  readonly #timeout: () => number;
  readonly #emit: (effect: TestEffect) => void;
  readonly #states = Object.fromEntries(NEEDS.map((need) => [need, newState()])) as Record<Need, NeedState>;

  constructor(heartbeatTimeout: () => number, emit: (effect: TestEffect) => void) {
    this.#timeout = heartbeatTimeout;
    this.#emit = emit;
  }

  get #unit(): number {
    return Math.min(this.#timeout(), LONGEST_UNIT);
  }

  get lacked(): Need[] {
    return NEEDS.filter((need) => this.#states[need].evidence !== undefined);
  }

  /** The need for whose lack this node must not be a member. */
  get decisive(): Need | undefined {
    return this.lacked.find((need) => this.#states[need].staysOut);
  }

  list(now: number): Shortage[] {
    return NEEDS.flatMap((need) => {
      const state = this.#states[need];
      const { evidence, isFailing } = state;
      const probation = isFailing ? undefined : Math.max(0, this.#probationEnd(state) - now);
      return evidence === undefined ? [] : [{ need, description: describeLack(need), evidence, probation }];
    });
  }

  /** Returns undefined if there is nothing to report. */
  report(now: number): NeedsReport | undefined {
    const lacks = this.lacked;
    const has = NEEDS.filter((need) => {
      const { isFailing, passedAt, askedAt } = this.#states[need];
      return !isFailing && !lacks.includes(need) && passedAt >= askedAt && now - passedAt < VALID_FOR * this.#unit;
    });
    return lacks.length + has.length === 0 ? undefined : { lacks, has };
  }

  onError(error: ErrorReport): void {
    const need = needBehind(error);
    if (need !== undefined) this.#states[need].isSuspected = true;
  }

  tick(now: number, peers: Peers): void {
    for (const need of NEEDS) {
      const state = this.#states[need];
      const isLacked = state.evidence !== undefined;
      const isAsked = peers.lack(need);
      const canSpare = isLacked && peers.suffice(need);
      // A test that precedes a peer's shortage says nothing about whether this server shares it.
      if (!isAsked) state.askedAt = Infinity;
      else if (state.askedAt === Infinity) state.askedAt = now;
      // A shared shortage may end on the peers first, so the node leaves only if a later test fails.
      if (!canSpare) Object.assign(state, { sparedAt: Infinity, staysOut: false });
      else if (state.sparedAt === Infinity) state.sparedAt = now;
      const isUrgent =
        (!isLacked && (state.isSuspected || state.isFailing)) ||
        (isAsked && state.testedAt < state.askedAt) ||
        (canSpare && state.testedAt < state.sparedAt);
      if (state.isTesting || !(isUrgent || isLacked || isAsked)) continue;
      if (now - state.testedAt < (isUrgent ? TEST_EVERY : RETEST_EVERY) * this.#unit) continue;
      Object.assign(state, { isSuspected: false, isTesting: true, testedAt: now });
      this.#emit({ type: 'test', need });
    }
  }

  onTested({ need, evidence }: TestedEvent, now: number): void {
    const state = this.#states[need];
    const isFailing = evidence !== undefined;
    if (isFailing !== state.isFailing) state.since = now;
    state.isFailing = isFailing;
    state.isTesting = false;
    if (isFailing && state.testedAt >= state.sparedAt) state.staysOut = true;
    if (!isFailing) {
      state.passedAt = state.testedAt;
      if (state.evidence === undefined || now < this.#probationEnd(state)) return;
      state.evidence = undefined;
      state.endedAt = now;
    } else if (state.evidence === undefined && now - state.since >= CONFIRMED_AFTER * this.#unit) {
      state.evidence = evidence;
      const isRelapse = now - state.endedAt < FORGET_AFTER * this.#unit;
      state.relapses = isRelapse ? Math.min(state.relapses + 1, MAX_RELAPSES) : 0;
    }
  }

  #probationEnd({ since, relapses }: NeedState): number {
    return since + FIRST_PROBATION * this.#unit * 2 ** relapses;
  }
}
