/** The settings `lease.slice` and `lease.patience`, in milliseconds. A reload may change them at any time. */
export interface LeaseSettings {
  /** How long a node's new transactions may still get a scope, or the lease itself, while another node waits for it. */
  readonly slice: number;
  /** How long a transaction that makes no progress keeps its scopes, or the lease itself, while another node waits. */
  readonly patience: number;
  /** Overrides `LEASE_TIMES.pairCost`, so that the simulator can throttle the arbiter with only a few transactions. */
  readonly pairCost?: number;
}

export interface PeerTimeouts {
  /** A message about the lease is sent again after this time, because a broken peer link may have lost it. */
  readonly resendAfter: number;
  /** The leader excludes a member that has been silent for this long. */
  readonly heartbeatTimeout: number;
}

type Settings = PeerTimeouts & { readonly lease: LeaseSettings };

/**
 * The timeouts and intervals of the write lease (docs/internals/lease.md), in milliseconds. None of them affects
 * correctness, because replay and votes still decide every commit. Too low a value causes serialization failures, and
 * too high a value causes needless waits.
 */
export const LEASE_TIMES = {
  // ---- a request and the transactions that block it

  /**
   * A shorter wait for an idle transaction than the usual `lease.patience`. It applies in any of these cases:
   *
   * - The waiting statement has a short timeout.
   * - The idle transaction is unlikely to end soon.
   * - The idle transaction is unlikely to hold a conflicting lock.
   */
  shortPatience: ({ patience }: LeaseSettings): number => patience / 10,
  /**
   * How long a request waits for a blocker whose scopes cannot be passed to stand-ins, for example because its
   * statement is still running. There is a limit because the wait may be needless: scopes can overlap although the
   * actual locks do not.
   */
  longPatience: ({ patience }: LeaseSettings): number => 5 * patience,
  /**
   * How long a transaction must be idle before it gets stand-ins, which are costly to create. After such a pause its
   * client is probably working outside the database, so the transaction is unlikely to end soon.
   */
  clientPause: ({ slice }: LeaseSettings): number => slice / 4,
  /**
   * How long a request waits before the arbiter recalls the transactions that block it, even if they are busy. Applies
   * if the request or a blocker uses NOWAIT or SKIP LOCKED. The time grows with the number of blockers (`holders`),
   * because more of them take longer to finish, and longer to get stand-ins.
   */
  queuePatience: ({ patience }: LeaseSettings, holders: number): number => patience * Math.min(holders / 10, 1),
  /**
   * How long the workers of a queue (`holders`) must be idle before the arbiter recalls them, unless `queuePatience`
   * ends first. The time is about the cost of their stand-ins, which are saved if the jobs end meanwhile. A few
   * stand-ins are cheap. Dozens saturate the processors, because each needs a connection and commits outside any group.
   */
  queueIdle: ({ slice }: LeaseSettings, holders: number): number =>
    (slice / 4) * Math.min(holders, 8) + slice * Math.max(holders - 8, 0),
  /**
   * How long SKIP LOCKED waits for a queue's worker that is committing without stand-ins. Passing that worker may hand
   * out its job twice. There is a limit because deadlock detection misses a replay that waits for the requester.
   */
  jobCommitPatience: ({ patience }: LeaseSettings): number => 30 * patience,

  // ---- stepping back

  /** How long a statement runs under a savepoint before its node polls PostgreSQL for the statement's blockers. */
  slowAttemptAfter: ({ patience }: LeaseSettings): number => patience / 20,
  /**
   * A transaction that has been idle for this long, or has blocked a statement for this long, is worth stepping back
   * for. Behind quicker transactions, waiting in PostgreSQL costs less than running the statement again.
   */
  slowBlockerAfter: ({ patience }: LeaseSettings): number => patience / 8,
  /**
   * How long a statement that can step back waits for a blocked statement that cannot. The time allows for the polls
   * that show whether the blocked statement can step back after all.
   */
  blockedPatience: ({ patience }: LeaseSettings): number => 0.6 * patience,

  // ---- a waiting session (session/wait.ts)

  /**
   * After a session has waited this long for the lease, the proxy interrupts the client's extended-protocol batch, so
   * that it can run its own SQL during the wait. Most requests are granted sooner.
   */
  briefWait: 20,
  /**
   * How long after `briefWait` a waiting session reads lock_timeout and statement_timeout from PostgreSQL. Most waits
   * end sooner, and so save that round trip.
   */
  readTimeoutsAfter: 80,
  /**
   * If lock_timeout or statement_timeout is below this value, the arbiter recalls an idle blocking transaction early. A
   * longer timeout leaves time for the normal recall, which comes after `lease.patience`, by default one second.
   */
  shortTimeout: 2000,
  /**
   * After a statement has waited this long in the proxy, its idle backend starts to run pg_sleep(), so that
   * pg_cancel_backend() has a query to cancel. Shorter waits do without pg_sleep(), because it adds delay: the
   * statement cannot start until the current sleep ends.
   */
  backendActiveAfter: 2000,
  /**
   * The duration of each pg_sleep() that a backend runs while its statement waits in the proxy. After the wait ends,
   * the statement is delayed by at most this long.
   */
  backendSleep: 100,

  // ---- the arbiter

  /**
   * The period of the timer that wakes the arbiter while a request has a short deadline. The node's regular ticks are
   * too far apart for such deadlines.
   */
  arbiterTimer: 10,
  /**
   * The interval at which the arbiter re-examines the waiting requests if any of them has a short deadline. It is
   * shorter than the timer's period, `arbiterTimer`, so that the next pass is due even if the timer fires early.
   */
  fastRoundInterval: 5,
  /**
   * The interval at which the arbiter re-examines the waiting requests if no claim has changed and no request has a
   * short deadline.
   */
  roundInterval: 40,
  /**
   * Throttles the arbiter: each pair of transactions that it compares delays its next pass over the requests by this
   * time. The delay is several times the cost of a comparison, so the thread has time for heartbeats and commits
   * however many transactions wait.
   */
  pairCost: 0.004,
  /**
   * The arbiter is throttled only once the delays from `pairCost` add up to this many milliseconds. A few waiting
   * transactions therefore cause no delay.
   */
  roundCredit: 10,
  /**
   * How often the arbiter reports which transactions block a request. The reports are used for status output and
   * deadlock detection. Most requests are granted before the first report.
   */
  blockersInterval: ({ resendAfter }: PeerTimeouts): number => resendAfter / 2,

  // ---- lost messages and silent nodes

  /**
   * The interval at which two requests are resent: a node's request to become the lease holder, and the arbiter's
   * request for a node's claims. The interval is short because clients are waiting.
   */
  requestInterval: ({ resendAfter }: PeerTimeouts): number => resendAfter / 5,
  /**
   * A node cannot withdraw its request to become the lease holder; it only stops repeating it. The request expires
   * after this time, which is five times `requestInterval`.
   */
  requestExpiry: ({ resendAfter }: PeerTimeouts): number => resendAfter,
  /**
   * How long a node's proxy or PostgreSQL may be unresponsive before the node's claims are dropped. If the node is
   * down, the leader has had time to exclude it by then.
   */
  claimExpiry: ({ heartbeatTimeout }: PeerTimeouts): number => 2 * heartbeatTimeout,
  /**
   * How long a statement waits for an arbiter that does not answer. The statement then runs without its scopes. The
   * timeout is long enough for an election, an exclusion and `claimExpiry`. It is shorter on a node that refuses
   * writes, where the statement could not commit anyway.
   */
  arbiterTimeout: ({ heartbeatTimeout }: PeerTimeouts, acceptsWrites: boolean): number =>
    (acceptsWrites ? 6 : 1) * heartbeatTimeout,
  /**
   * How long a transaction waits for its node to become the lease holder, before it runs without the lease. The time
   * allows for several other nodes to hold the lease first, and for one of them to fail.
   */
  ticketTimeout: ({ lease, heartbeatTimeout }: Settings): number => 8 * lease.patience + 2 * heartbeatTimeout,

  // ---- moving the lease

  /**
   * How long a node must be the only requester of scopes before the lease moves to it. A move costs a log entry, which
   * is not worthwhile for a short burst of writes.
   */
  soleWriterAfter: ({ patience }: LeaseSettings): number => patience,
  /**
   * How long a node that has lost the lease waits before it asks again, if only its long transactions need the lease.
   * Such transactions are slow to give the lease up. For fairness, the pause therefore equals the time for which this
   * node last held the lease (`lastTerm`), up to a limit.
   */
  longTicketPause: ({ patience }: LeaseSettings, lastTerm: number): number => Math.min(lastTerm, patience / 4),

  // ---- stand-ins

  /**
   * Moving the lease, or breaking a cycle of waits, may have to wait until stand-ins are created. This is the limit on
   * that wait. It is also the delay before a failed creation is retried.
   */
  sharingPatience: ({ heartbeatTimeout }: PeerTimeouts): number => heartbeatTimeout,
  /**
   * How long members have to confirm that their stand-ins hold a transaction's locks. The request is not resent, so the
   * creation of the stand-ins fails after this time.
   */
  sharingTimeout: ({ heartbeatTimeout }: PeerTimeouts): number => 2 * heartbeatTimeout,
  /** How long a stand-in lasts after the origin last reported its transaction as open. Allows for one lost report. */
  standInExpiry: ({ heartbeatTimeout, resendAfter }: PeerTimeouts): number => heartbeatTimeout + 2 * resendAfter,
  /**
   * The lock_timeout with which a stand-in takes its locks. A longer wait would not help: a transaction that blocks the
   * stand-in is either about to end, or holds a lock that conflicts with the long transaction's locks.
   */
  standInLockTimeout: 1000,
  /** How long an idle connection for stand-ins is kept, because opening a connection takes much CPU time. */
  spareStandInIdle: 3000,

  // ---- deadlock detection

  /**
   * How long a request for scopes waits before its node starts to poll PostgreSQL for lock waits, in order to detect
   * deadlocks. Most requests are granted before that.
   */
  requestStalledAfter: ({ patience }: LeaseSettings): number => patience / 2,
  /**
   * If another node waits for the lease, and the transactions that hold it have made no progress for this long, the
   * lease holder starts to poll PostgreSQL for lock waits. That is early enough to find a deadlock among those
   * transactions before they lose the lease.
   */
  handoverStalledAfter: ({ patience }: LeaseSettings): number => patience / 4,
  /** The interval between polls for lock waits. A cycle through several nodes is found in about deadlock_timeout. */
  waitPollInterval: 150,

  // ---- migrations (docs/internals/migrations.md)

  /**
   * How long a migration keeps the lease while it waits for the transactions that use its tables. Most of those are
   * single reads, which end within this time.
   */
  migrationKeepsLease: 50,
  /**
   * How often a waiting migration checks which transactions still use its tables. The interval grows with the time
   * waited, because each check queries every member.
   */
  migrationPollInterval: (waited: number): number => Math.min(Math.max(waited / 4, 5), 200),
  /**
   * How long a member has to list the transactions that use a migration's tables. A late member is skipped, and the
   * migration's replay on that member then waits for those transactions.
   */
  tableUsersTimeout: 2000,
  /**
   * How long after it was sent a read is assumed to have locked its tables. A member waits for younger reads before it
   * lists the users of a table, so the value must be below `tableUsersTimeout`.
   */
  readTakesLocks: 1000,
  /**
   * A migration assumes a deadlock if a transaction that it waits for has itself been blocked for this long. The value
   * is the default of deadlock_timeout.
   */
  migrationDeadlockTimeout: 1000,
  /**
   * If it is uncertain whether a statement will lock a table, the statement waits only for those of the table's
   * transactions that are younger than this. An older transaction may never end.
   */
  oldestAwaitedUser: 5000,
  /**
   * How long a schema statement waits for another open schema change, and how long that change is waited for after its
   * last schema statement. One server would not wait, so one application may be driving both transactions.
   */
  schemaPatience: 30_000,
  /**
   * How long a migration still counts as pending after it has lost the lease. There is a limit because a pending
   * migration slows down the reads of every transaction block.
   */
  migrationStaysPending: ({ patience }: LeaseSettings): number => 2 * patience,
  /**
   * How long a peer's migrations count as pending after the peer last reported them. They must expire, because the peer
   * may have crashed.
   */
  migrationExpiry: ({ heartbeatTimeout, resendAfter }: PeerTimeouts): number => heartbeatTimeout + resendAfter,
  /**
   * How long a migration may wait for its table lock while another node waits for the lease. The migration leaves the
   * lock queue well before the lease moves, so that the transactions queued behind it can still finish.
   */
  lockQueuePatience: (handoverPatience: number): number => handoverPatience / 10,
} as const;
