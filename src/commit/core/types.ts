import type { Epoch, Gid, LogIndex, NodeId } from '../../runtime/ids.ts';

/**
 * Vocabulary of the commit protocol (docs/architecture.md, "The commit protocol").
 *
 * - A *member* is a node whose vote every commit needs. Its *epoch* is the index of the entry that admitted it.
 * - The *log state* is the result of the entries applied so far, such as the members and the committed transactions.
 * - A transaction is *dead* if its origin's epoch ended in the log before the transaction got a COMMIT or PARK entry.
 */
export type Members = ReadonlyMap<NodeId, Epoch>;

/** The serializable form of an error, as sent in votes and outcomes. runtime/errors.ts describes the fields. */
export interface ErrorReport {
  readonly sqlstate: string;
  readonly message: string;
  readonly detail?: string | undefined;
  readonly hint?: string | undefined;
  readonly fields?: Record<string, string> | undefined;
}

/** The identifier that a client gave in PREPARE TRANSACTION, and the role that ran the statement. */
export interface ClientName {
  readonly name: string;
  readonly owner: string;
}

/** The cluster's settings by their names in the configuration file, with their values as JSON. */
export type SettingValues = Readonly<Record<string, string>>;

/** The fields of a proposal that only the leader needs for validation. They are not written to the log. */
interface Proposed {
  /** The lease term in which the transaction ran, if it is SERIALIZABLE or is a group with such a transaction. */
  readonly serializable?: LogIndex | undefined;
  /** The proposal's sequence number since the proxy started, which distinguishes repeated proposals. */
  readonly attempt?: number | undefined;
  /**
   * The log index up to which the origin has committed. Sent only if the log has a COMMIT entry for a client-prepared
   * transaction that was not prepared on this proposal's origin. The leader then checks that the origin has committed
   * that entry.
   */
  readonly committed?: LogIndex | undefined;
}

/** The command in an entry of the decision log. Times are wall-clock milliseconds, and no decision depends on them. */
export type LogCommand =
  | (Proposed & {
      readonly type: 'commit';
      readonly gid: Gid;
      /** If `gid` names a group, the gids of the transactions in it. Clients know only these gids, not the group's. */
      readonly members?: readonly Gid[] | undefined;
      readonly database: string;
      readonly time: number;
      /**
       * The log index of the last commit that the transaction may have seen. A node must commit up to this index before
       * it replays the transaction.
       */
      readonly dependsOn: LogIndex;
      /** Set when the origin's client waits until every member has committed (`remote_apply`). */
      readonly notify: boolean;
      /** The node on which a client ran COMMIT PREPARED. Set only for a client-prepared transaction. */
      readonly finishedBy?: NodeId | undefined;
    })
  /**
   * Records a client-prepared transaction. Every member has prepared it, and keeps it prepared until a COMMIT or
   * ROLLBACK entry, even if epochs end.
   */
  | (Proposed &
      ClientName & {
        readonly type: 'park';
        readonly gid: Gid;
        readonly database: string;
        readonly time: number;
        readonly isSerializable: boolean;
      })
  /** Rolls back a client-prepared transaction. Other transactions are rolled back without a log entry. */
  | { readonly type: 'rollback'; readonly gid: Gid; readonly finishedBy: NodeId }
  /** Begins a new epoch of `node`, numbered with this entry's index. Ends the node's previous epoch if still open. */
  | {
      readonly type: 'admit';
      readonly node: NodeId;
      /** The node's latest epoch when it requested admission. The leader uses it to reject a stale request. */
      readonly previous: Epoch;
      /** The client-prepared transactions that the node had prepared, but that its PostgreSQL no longer has. */
      readonly lost?: readonly Gid[] | undefined;
      readonly time: number;
    }
  /** Ends an epoch of `node`. */
  | {
      readonly type: 'exclude';
      readonly node: NodeId;
      readonly epoch: Epoch;
      readonly reason: string;
      readonly time: number;
      /** Whether the node was reachable, and was excluded because its votes timed out. */
      readonly slow?: boolean;
    }
  /**
   * Grants `node` its voting right in Raft. `memory` is the random name that the node's log got when it was created.
   * The right applies only to that log, so a node that loses its log loses the right (consensus/core/voting-right.ts).
   */
  | { readonly type: 'voter'; readonly node: NodeId; readonly memory: string; readonly time: number }
  /** A session of `node` requests an advisory lock. Every node derives the result from the log (advisory-locks.ts). */
  | {
      readonly type: 'lock';
      readonly node: NodeId;
      readonly epoch: Epoch;
      /** The session's number, unique on its node until the proxy restarts. */
      readonly session: number;
      /** The request's number, which increases within a session. */
      readonly request: number;
      /** The database and the key: `postgres:5`, or `postgres:1,2` for a key of two integers. */
      readonly lock: string;
      readonly shared: boolean;
      /** Whether to wait for the lock. If false, a request that cannot be granted at once is denied. */
      readonly wait: boolean;
      readonly attempt?: number | undefined;
    }
  /**
   * Withdraws a session's waiting request, and releases `locks`. If `locks` is undefined, the session has ended and all
   * its locks are released.
   */
  | {
      readonly type: 'unlock';
      readonly node: NodeId;
      readonly epoch: Epoch;
      readonly session: number;
      readonly request: number;
      readonly locks: readonly (readonly [lock: string, shared: boolean])[] | undefined;
      /** The leader appends the entry only if its log has this transaction's COMMIT. The field is not stored. */
      readonly after?: Gid | undefined;
      readonly attempt?: number | undefined;
    }
  /**
   * Reports lock waits inside PostgreSQL, for deadlock detection. The sessions in `blocks` wait for the transaction of
   * `session`. That session in turn waits for an advisory lock, under the request number `request`. Replaces any
   * earlier report for the same request.
   */
  | {
      readonly type: 'lock-waits';
      readonly node: NodeId;
      readonly epoch: Epoch;
      readonly session: number;
      readonly request: number;
      /** The blocked sessions, all on the same node. */
      readonly blocks: readonly number[];
    }
  /** Sets the voters of Raft, in ascending order. It takes effect on a node when it is appended there. */
  | { readonly type: 'voters'; readonly voters: readonly NodeId[] }
  /** Replaces the cluster's settings (cluster/core/settings-agreement.ts). */
  | { readonly type: 'settings'; readonly values: SettingValues }
  /** Makes `node` the lease holder, which also runs all SERIALIZABLE transactions that write. */
  | { readonly type: 'serializable-home'; readonly node: NodeId; readonly epoch: Epoch }
  /**
   * Raises the cluster's protocol version, once every voter and every data node supports it. Later entries may use the
   * features of that version (protocol-version.ts).
   */
  | { readonly type: 'upgrade'; readonly version: number }
  /**
   * Releases the advisory locks of an ended epoch. The leader delays this entry until no session of that epoch can
   * still assume that it holds a lock.
   */
  | { readonly type: 'free-locks'; readonly node: NodeId; readonly epoch: Epoch };

/**
 * The reason why the leader did not append a command. The leader knows the whole log, so a rejection is final unless
 * noted: the rejected proposal will not enter the log in this term or any later term.
 */
export type Rejection =
  /** The origin's epoch has ended, so the transaction can never commit. */
  | { readonly type: 'epoch-ended' }
  /** These members have not voted for the transaction in their current epochs. */
  | { readonly type: 'votes-missing'; readonly nodes: readonly NodeId[] }
  /**
   * The transaction is SERIALIZABLE, and its origin has not held the write lease continuously since the transaction
   * began.
   */
  | { readonly type: 'not-home' }
  /**
   * The origin must first catch up to entry `index`. That entry commits a client-prepared transaction whose changes the
   * origin lacks.
   */
  | { readonly type: 'origin-lacks'; readonly index: LogIndex }
  /** The client-prepared transaction `name` exists only on `nodes`, and none of them is a member. */
  | { readonly type: 'holders-away'; readonly name: string; readonly nodes: readonly NodeId[] }
  /** Another client-prepared transaction has this identifier. */
  | { readonly type: 'name-in-use'; readonly name: string }
  /** The log has this COMMIT or PARK already. */
  | { readonly type: 'already-committed' }
  /**
   * The leader cannot rule out that the log already has this transaction: it remembers only recent commits, and the
   * proposer has not yet read all of the older entries. This rejection is not final.
   */
  | { readonly type: 'behind' }
  /** The command would have no effect, such as an EXCLUDE of an epoch that has already ended. */
  | { readonly type: 'no-change' }
  /** The command needs a higher protocol version than the cluster has, so an UPGRADE entry must come first. */
  | { readonly type: 'too-early' }
  /** An EXCLUDE that would leave fewer members than `minimumMembers`. */
  | { readonly type: 'too-few-members' };

/** One entry of the log. An entry without a command is a leader's no-op, such as the first of its term. */
export interface LogEntry {
  readonly index: LogIndex;
  readonly command: LogCommand | undefined;
}

/** When a client's transaction ran its statements, on the monotonic clock. */
export interface StatementTimes {
  readonly startedAt: number;
  /** The start of the first top-level schema statement, if any. */
  readonly schemaChangedAt?: number | undefined;
}
