/** The settings `lease.slice` and `lease.patience`, in milliseconds. A reload may change them at any time. */
export interface LeaseSettings {
  /** How long a node may keep admitting transactions to a scope, or to the whole lease, while another node waits. */
  readonly slice: number;
  /** How long a transaction that makes no progress keeps its scopes, or the whole lease, while another node waits. */
  readonly patience: number;
  /** Overrides `LEASE_TIMES.pairCost`, so that the simulator can delay the arbiter's rounds with few transactions. */
  readonly pairCost?: number;
}

export interface PeerTimeouts {
  /** A report, ruling or proposal is repeated after this time, because it may have been lost with its link. */
  readonly resendAfter: number;
  /** The leader excludes a member that has been silent for this long. */
  readonly heartbeatTimeout: number;
}

type Settings = PeerTimeouts & { readonly lease: LeaseSettings };

/**
 * The times of the write lease (docs/internals/lease.md), in milliseconds. Replay and votes decide every commit, so a
 * time that is too short costs a serialization failure, and one that is too long costs a wait.
 */
export const LEASE_TIMES = {
  // ---- a request and the transactions that block it

  /**
   * Replaces `lease.patience` if the waiting statement has a short timeout, or if the holder is unlikely to end soon or
   * to hold a conflicting lock.
   */
  shortPatience: ({ patience }: LeaseSettings): number => patience / 10,
  /**
   * The limit of a wait that stand-ins cannot resolve. A limit is needed because scopes can overlap although the actual
   * locks do not.
   */
  longPatience: ({ patience }: LeaseSettings): number => 5 * patience,
  /** A client that pauses for this long probably works outside the database, so stand-ins are worth their cost. */
  clientPause: ({ slice }: LeaseSettings): number => slice / 4,
  /**
   * How long a request waits before even busy holders are recalled, if either side uses NOWAIT or SKIP LOCKED. More
   * holders take longer to finish, and longer to get stand-ins.
   */
  queuePatience: ({ patience }: LeaseSettings, holders: number): number => patience * Math.min(holders / 10, 1),

  // ---- a waiting session (session/wait.ts)

  /** Most grants arrive within this time, so only a longer wait interrupts an extended-protocol batch. */
  briefWait: 20,
  /** The session reads its timeout settings only after this further time, so that most waits cost no round trip. */
  readTimeoutsAfter: 80,
  /**
   * A lock_timeout or statement_timeout below this value makes a request urgent. A longer timeout outlasts the normal
   * recall of an idle holder, which comes after `lease.patience`, by default one second.
   */
  shortTimeout: 2000,
  /**
   * After this time the backend runs pg_sleep(), so that pg_cancel_backend() can end the wait. The session then notices
   * a grant late, which only a long wait can afford.
   */
  backendActiveAfter: 2000,
  /** The duration of each pg_sleep() that keeps the backend active. It limits how late the session notices a grant. */
  backendSleep: 100,

  // ---- the arbiter

  /** The period of the timer that wakes the arbiter while a short wait may expire. Ticks are too far apart for that. */
  arbiterTimer: 10,
  /**
   * The interval between the arbiter's rounds while its timer runs. It is shorter than `arbiterTimer`, so that a timer
   * that fires early still starts a round.
   */
  fastRoundInterval: 5,
  /** The interval between the arbiter's rounds while no claim changes and only long waits can expire. */
  roundInterval: 40,
  /**
   * The delay of the arbiter's next round for each pair of transactions that it has compared. The delay is several
   * times the cost of a comparison, so the thread has time for heartbeats and commits however many transactions wait.
   */
  pairCost: 0.004,
  /** The part of the accumulated `pairCost` that is waived, so that a few waiting transactions delay no round. */
  roundCredit: 10,
  /**
   * The interval between reports of a request's blockers, which serve the status and deadlock detection. Most requests
   * are granted before the first report.
   */
  blockersInterval: ({ resendAfter }: PeerTimeouts): number => resendAfter / 2,

  // ---- lost messages and silent nodes

  /** The retry interval of requests for the whole lease or for a node's claims. It is short because clients wait. */
  requestInterval: ({ resendAfter }: PeerTimeouts): number => resendAfter / 5,
  /** No message withdraws a request for the whole lease, so it expires after five missed repetitions. */
  requestExpiry: ({ resendAfter }: PeerTimeouts): number => resendAfter,
  /**
   * How long a proxy or server may be silent before its claims are dropped. By then, the leader has had time to exclude
   * a node that is really down.
   */
  claimExpiry: ({ heartbeatTimeout }: PeerTimeouts): number => 2 * heartbeatTimeout,
  /**
   * How long a statement waits for a silent arbiter before it runs without its scopes. The time covers an election, an
   * exclusion and `claimExpiry`. It is shorter on a node that refuses writes, where the statement could not commit
   * anyway.
   */
  arbiterTimeout: ({ heartbeatTimeout }: PeerTimeouts, acceptsWrites: boolean): number =>
    (acceptsWrites ? 6 : 1) * heartbeatTimeout,
  /**
   * How long a transaction waits for the whole lease before it runs without it. The time covers the terms of several
   * other lease holders, and the failure of one holder.
   */
  ticketTimeout: ({ lease, heartbeatTimeout }: Settings): number => 8 * lease.patience + 2 * heartbeatTimeout,

  // ---- moving the lease

  /**
   * How long a node must be the only requester of scopes before the lease moves to it. A move costs a log entry, which
   * is not worthwhile for a short burst of writes.
   */
  soleWriterAfter: ({ patience }: LeaseSettings): number => patience,
  /**
   * How long a node that has lost the lease waits before it asks again for long transactions only. Such transactions
   * cause slow lease terms, so the other nodes get as much time as this node's last term took, up to a limit.
   */
  longTicketPause: ({ patience }: LeaseSettings, lastTerm: number): number => Math.min(lastTerm, patience / 4),
  /** The minimum lease term that the leader enforces before protocol version 7, so that each node makes progress. */
  shortestDirectTerm: 100,
  /** Replaces `shortestDirectTerm` while the lease holder keeps committing, because a move aborts its transactions. */
  busyDirectTerm: 500,

  // ---- stand-ins

  /**
   * How long the creation of stand-ins may delay a move of the lease, or the resolution of a cycle of waits. Failed
   * stand-ins are retried after the same time.
   */
  sharingPatience: ({ heartbeatTimeout }: PeerTimeouts): number => heartbeatTimeout,
  /** How long members have to confirm a list of locks. The list is not resent, so the attempt fails after this time. */
  sharingTimeout: ({ heartbeatTimeout }: PeerTimeouts): number => 2 * heartbeatTimeout,
  /** How long stand-ins last after their origin's latest report. They must survive one lost report. */
  standInExpiry: ({ heartbeatTimeout, resendAfter }: PeerTimeouts): number => heartbeatTimeout + 2 * resendAfter,
  /**
   * The lock_timeout of a stand-in. Only transactions that are ending, or that really conflict, can block a stand-in.
   */
  standInLockTimeout: 1000,
  /** How long an idle connection for stand-ins is kept, because opening a connection takes much CPU time. */
  spareStandInIdle: 3000,

  // ---- deadlock detection

  /** The age of a request at which its node starts to poll for lock waits. Most requests are granted before that. */
  requestStalledAfter: ({ patience }: LeaseSettings): number => patience / 2,
  /**
   * How long a move of the lease may stall before the holder starts to poll for lock waits. The time is short enough to
   * find a local deadlock before tickets are revoked.
   */
  handoverStalledAfter: ({ patience }: LeaseSettings): number => patience / 4,
  /** The interval between polls for lock waits. A cycle through several nodes is found in about deadlock_timeout. */
  waitPollInterval: 150,

  // ---- migrations (docs/internals/migrations.md)

  /**
   * How long a waiting migration keeps the lease. Most users of a table are single reads, which end within this time.
   */
  migrationKeepsLease: 50,
  /** The interval between polls for a table's users. It grows with the wait, because each poll queries every member. */
  migrationPollInterval: (waited: number): number => Math.min(Math.max(waited / 4, 5), 200),
  /** How long a member has to list a table's users. A late member is skipped, and the replay waits for its users. */
  tableUsersTimeout: 2000,
  /**
   * How long a table's user may be blocked before the waiting migration suspects a deadlock with it. The value is the
   * default of deadlock_timeout.
   */
  migrationDeadlockTimeout: 1000,
  /**
   * If it is uncertain whether a statement will lock its tables, the statement does not wait for transactions older
   * than this, because they may never end.
   */
  oldestAwaitedUser: 5000,
  /**
   * How long a migration stays pending after it has lost the lease. The time is limited because a pending migration
   * slows the reads of all transaction blocks.
   */
  migrationStaysPending: ({ patience }: LeaseSettings): number => 2 * patience,
  /**
   * How long a peer's migrations stay pending after its latest report. They expire because the peer may have crashed.
   */
  migrationExpiry: ({ heartbeatTimeout, resendAfter }: PeerTimeouts): number => heartbeatTimeout + resendAfter,
  /**
   * How long a migration may stay in its lock queue while another node waits for the lease. The migration leaves early,
   * so that the transactions behind it can finish before the lease moves.
   */
  lockQueuePatience: (handoverPatience: number): number => handoverPatience / 10,
} as const;
