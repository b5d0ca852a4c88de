/** `lease.slice` and `lease.patience`. A reload may change them at any time. */
export interface LeaseSettings {
  /** How long a node may go on with a scope, or with the whole lease, while another node waits for it. */
  readonly slice: number;
  /** How long a transaction that makes no progress keeps it then. */
  readonly patience: number;
  /** Replaces `LEASE_TIMES.pairCost`, so that the simulator's few transactions delay rounds too. */
  readonly pairCost?: number;
}

export interface PeerTimeouts {
  /** A report, ruling or proposal is repeated after this time, because it may have been lost with its link. */
  readonly resendAfter: number;
  /** After this silence the leader excludes a member. */
  readonly heartbeatTimeout: number;
}

type Settings = PeerTimeouts & { readonly lease: LeaseSettings };

/**
 * The times of the write lease (docs/internals/lease.md), in milliseconds. Replay and votes decide every commit, so a
 * time that is too short costs a serialization failure, and one that is too long costs a wait.
 */
export const LEASE_TIMES = {
  // ---- a request and the transactions in its way

  /** Replaces the patience if the waiter has a short timeout, or the holder is unlikely to end soon or to conflict. */
  shortPatience: ({ patience }: LeaseSettings): number => patience / 10,
  /** Limits a wait that stand-ins cannot settle, because the overlap of the scopes may not be one of locks. */
  longPatience: ({ patience }: LeaseSettings): number => 5 * patience,
  /** A transaction that pauses so long probably works outside the database, so stand-ins are worth their cost. */
  clientPause: ({ slice }: LeaseSettings): number => slice / 4,
  /** NOWAIT and SKIP LOCKED then recall busy holders too. Many holders take longer to finish, as do their stand-ins. */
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

  /** A timer wakes the arbiter while time alone may soon grant a request, because ticks are too far apart. */
  arbiterTimer: 10,
  /** Between two rounds in that case. It is below `arbiterTimer`, so that an early timer still starts a round. */
  pressingRoundInterval: 5,
  /** Between two rounds otherwise, while no claim changes: only the longer times above can expire. */
  roundInterval: 40,
  /**
   * The next round is delayed by this for each pair of transactions compared. That is several times what a comparison
   * takes, so the thread has time for heartbeats and commits however many transactions wait.
   */
  pairCost: 0.004,
  /** So much of that delay is waived, so that a few waiting transactions delay no round. */
  roundCredit: 10,
  /** Between two reports of a request's blockers, for status and deadlock detection. Most requests need none. */
  blockersInterval: ({ resendAfter }: PeerTimeouts): number => resendAfter / 2,

  // ---- lost messages and silent nodes

  /** Between two requests for the whole lease or for a node's claims. It is short because clients are waiting. */
  requestInterval: ({ resendAfter }: PeerTimeouts): number => resendAfter / 5,
  /** No message withdraws a request for the whole lease, so it expires after five missed repetitions. */
  requestExpiry: ({ resendAfter }: PeerTimeouts): number => resendAfter,
  /** The claims of a silent proxy or server end. The leader has had time to exclude a node that is really down. */
  claimExpiry: ({ heartbeatTimeout }: PeerTimeouts): number => 2 * heartbeatTimeout,
  /**
   * A statement runs without its scopes if the arbiter is silent. This allows for an election, an exclusion and
   * `claimExpiry`, unless the node refuses writes and could not commit the statement anyway.
   */
  arbiterTimeout: ({ heartbeatTimeout }: PeerTimeouts, acceptsWrites: boolean): number =>
    (acceptsWrites ? 6 : 1) * heartbeatTimeout,
  /** A transaction runs without the whole lease. This allows for several other holders, and the failure of one. */
  ticketTimeout: ({ lease, heartbeatTimeout }: Settings): number => 8 * lease.patience + 2 * heartbeatTimeout,

  // ---- moving the lease

  /** The lease moves to the only node that asks for scopes. A move costs a log entry, which a burst does not repay. */
  loneWriterAfter: ({ patience }: LeaseSettings): number => patience,
  /** Terms of long transactions are slow, so those leave the lease to other nodes for as long as the last one took. */
  longTicketPause: ({ patience }: LeaseSettings, lastTerm: number): number => Math.min(lastTerm, patience / 4),
  /** Before protocol 7 the leader leaves the lease with a node for so long, so that each node makes progress. */
  shortestDirectTerm: 100,
  /** It extends that term up to this time while the node commits, because a move aborts its open transactions. */
  busyDirectTerm: 500,

  // ---- stand-ins

  /** Stand-ins that take longer delay neither a handover nor the end of a cycle. Failed ones are then tried again. */
  sharingPatience: ({ heartbeatTimeout }: PeerTimeouts): number => heartbeatTimeout,
  /** A list of locks is not sent again, so it has failed if a member has not confirmed it by then. */
  sharingTimeout: ({ heartbeatTimeout }: PeerTimeouts): number => 2 * heartbeatTimeout,
  /** Stand-ins end when their origin no longer reports them. One lost report must not end them. */
  standInExpiry: ({ heartbeatTimeout, resendAfter }: PeerTimeouts): number => heartbeatTimeout + 2 * resendAfter,
  /** The lock_timeout of a stand-in, which meets only the locks of transactions that are ending or conflict with it. */
  standInLockTimeout: 1000,
  /** An unused connection for stand-ins is kept so long, because a new one takes much processor time. */
  spareStandInIdle: 3000,

  // ---- deadlock detection

  /** A node polls its server's lock waits when a request is this old. Most are granted without that query. */
  requestStalledAfter: ({ patience }: LeaseSettings): number => patience / 2,
  /** The same when a handover makes no progress, early enough to find a local deadlock before tickets are revoked. */
  handoverStalledAfter: ({ patience }: LeaseSettings): number => patience / 4,
  /** Between two such polls, so that a cycle through several nodes is found within about deadlock_timeout. */
  waitPollInterval: 150,

  // ---- migrations (docs/internals/migrations.md)

  /** A waiting migration keeps the lease so long, because most users of a table are single reads. */
  migrationKeepsLease: 50,
  /** Between two polls for those users. It grows with the wait, because each poll is a query on every member. */
  migrationPollInterval: (waited: number): number => Math.min(Math.max(waited / 4, 5), 200),
  /** A member that does not list its users is left out, and the replay waits for them instead. */
  tableUsersTimeout: 2000,
  /** A user that has waited so long may be waiting for the migration. The default of deadlock_timeout. */
  migrationDeadlockTimeout: 1000,
  /** A statement that may not lock its tables after all waits for no older transaction, which may never end. */
  oldestAwaitedUser: 5000,
  /** A migration that has lost the lease stays pending only so long, because that slows the reads of all blocks. */
  migrationStaysPending: ({ patience }: LeaseSettings): number => 2 * patience,
  /** Another node's pending migrations end when it no longer reports them, because it may have died. */
  migrationExpiry: ({ heartbeatTimeout, resendAfter }: PeerTimeouts): number => heartbeatTimeout + resendAfter,
  /** A migration leaves its lock queue early in a handover, so that the transactions behind it can still finish. */
  lockQueuePatience: (handoverPatience: number): number => handoverPatience / 10,
} as const;
