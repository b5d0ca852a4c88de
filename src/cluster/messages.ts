import type { RelationLock, SchemaStatement, TableUser } from '../ports/migrations.ts';
import type { HeadStartMessage } from '../replication/core/offer.ts';
import type { HistoryPiece } from '../replication/history/history-server.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../runtime/ids.ts';
import type { ErrorReport, LogCommand, Rejection, SettingValues } from '../commit/core/types.ts';
import type { VotingRightMessage } from '../consensus/core/voting-right.ts';
import type { TurnEnvelope } from '../ports/turn-messages.ts';
import type { LineageReport } from './core/lineage.ts';
import type { HealthReport } from './core/health/report.ts';
import type { ProofMessage, ProofRequest } from './core/proof/messages.ts';
import type { ClaimsMessage, RulingsMessage } from './core/lease/claim.ts';

/**
 * The messages between proxies. A link preserves their order, and loses messages only when its connection breaks. After
 * a reconnection, lost messages are sent or requested again.
 */
export type PeerMessage =
  | { readonly t: 'raft'; readonly m: unknown }
  /**
   * A heartbeat. Sent to every peer when its contents change, and often enough to prove liveness; see
   * heartbeat-pace.ts.
   */
  | ({ readonly t: 'beat' } & Heartbeat)
  /** Announces a prepared transaction. Its changes are in `data`, or must be fetched piece by piece. */
  | {
      readonly t: 'announce';
      readonly gid: Gid;
      /**
       * For a group, the gids under which the origin has prepared its transactions. Not sent to versions without
       * groups.
       */
      readonly members?: readonly Gid[] | undefined;
      readonly database: string;
      readonly dependsOn: LogIndex;
      readonly data?: Uint8Array | undefined;
    }
  | { readonly t: 'fetch'; readonly gid: Gid; readonly offset: number; readonly limit: number }
  | {
      readonly t: 'vote';
      readonly gid: Gid;
      readonly epoch: Epoch;
      readonly error?: ErrorReport | undefined;
      /** Promises that no client of the voter sees the transaction before its origin has committed it. */
      readonly isOriginFirst?: boolean;
    }
  /** Reports that the replay of a large transaction is progressing or, with `isBlocked`, waits for a table lock. */
  | { readonly t: 'progress'; readonly gid: Gid; readonly isBlocked?: boolean }
  /** Reports that the transaction is no longer in progress on the sender, as of log index `asOf`. */
  | { readonly t: 'not-active'; readonly gid: Gid; readonly asOf: LogIndex }
  /** Asks the origin of these transactions which of them are no longer in progress. */
  | { readonly t: 'ask'; readonly gids: readonly Gid[] }
  | { readonly t: 'contend'; readonly loser: Gid; readonly winner: Gid; readonly table?: string | undefined }
  /** Asks the leader of `term` to validate the command and append it to the log. */
  | {
      readonly t: 'propose';
      readonly term: number;
      readonly command: LogCommand;
      readonly votes: readonly (readonly [NodeId, Epoch])[];
      /** The index up to which the sender has read the log without finding the command. */
      readonly asOf: LogIndex;
      /**
       * The sender's protocol version. Sent with an ADMIT, because the leader may not have received a heartbeat yet.
       */
      readonly version?: number;
      /**
       * Set if an ADMIT must be ignored in case the log has a COMMIT after `asOf`, because all commits would wait while
       * the sender fetches it.
       */
      readonly mustBeCurrent?: boolean;
    }
  /** Reports that the leader of `term` has refused a proposal. The refusal is final. */
  | { readonly t: 'rejected'; readonly term: number; readonly command: LogCommand; readonly reason: Rejection }
  /** Asks the leader to exclude a member. */
  | {
      readonly t: 'suspect';
      readonly node: NodeId;
      readonly epoch: Epoch;
      readonly reason: string;
      readonly slow: boolean;
    }
  | { readonly t: 'committed'; readonly index: LogIndex }
  /** Asks for `committed` as soon as the receiver has committed this index. */
  | { readonly t: 'want-committed'; readonly index: LogIndex }
  /** Reports the values that the sender's file has for the cluster's settings. */
  | { readonly t: 'settings'; readonly values: SettingValues }
  | HeadStartMessage
  | ProofMessage
  | LeaseMessage
  | TableUsersMessage
  | OpenSchemaMessage
  | TurnMessage
  | HandoverMessage
  | ComparisonMessage
  | LoginsMessage
  | CancelMessage
  | ActivityMessage
  | NodeReport
  | VotingRightMessage
  | SecretsMessage
  /**
   * Asks the leader to grant the sender its voting right. The sender has a new decision log, which `memory` identifies.
   */
  | { readonly t: 'let-in'; readonly memory: string }
  | OutcomeMessage
  /**
   * Asks a donor for the transactions committed after index `after`. The reply has the same `id`, and uses the bulk
   * link.
   */
  | {
      readonly t: 'history';
      readonly id: number;
      readonly database: string;
      readonly after: LogIndex;
      /** The approximate size of the reply, in bytes. */
      readonly limit: number;
      /** Whether to list the transactions without their changes. */
      readonly headersOnly: boolean;
      /** Whether the donor must send its history again from `after`, because its earlier replies may have been lost. */
      readonly fresh?: boolean;
    }
  /**
   * Asks a donor for a copy of its data, starting at byte `from`. Sent by a node that cannot catch up. The reply has
   * the same `id`, and uses the bulk link.
   */
  | ({
      readonly t: 'clone';
      readonly id: number;
      readonly from: number;
      readonly limit: number;
    } & Partial<CopyRequest>);

/** The messages of the write lease (core/lease/lease-agent.ts). */
export type LeaseMessage =
  /** A node's claims, and the arbiter's answers to them. */
  | ClaimsMessage
  | RulingsMessage
  /**
   * Sent repeatedly to all members while the sender's transactions wait for the lease. `term` is the latest lease term
   * that the sender knows.
   */
  | { readonly t: 'want-lease'; readonly term: LogIndex; readonly isUrgent: boolean }
  /** Asks the receiver to take an open transaction's locks, once it has committed the log up to `dependsOn`. */
  | {
      readonly t: 'stand-in';
      readonly gid: Gid;
      readonly database: string;
      readonly dependsOn: LogIndex;
      readonly locks: Uint8Array;
      readonly isComplete: boolean;
      readonly backend: number;
    }
  | { readonly t: 'stand-in-ready'; readonly gid: Gid; readonly isHeld: boolean }
  /** The databases in which the sender has pending migrations. */
  | { readonly t: 'migrations'; readonly databases: readonly string[] }
  /** The sender's transactions that still need their stand-ins, and the sender's edges of the wait-for graph. */
  | {
      readonly t: 'long-transactions';
      readonly gids: readonly Gid[];
      readonly waits: readonly (readonly [waiter: string, holder: string])[];
    };

/**
 * The request and reply by which a node learns which of a peer's transactions hold table locks that conflict with a
 * migration (lease/table-users.ts).
 */
export type TableUsersMessage =
  | {
      readonly t: 'want-table-users';
      readonly id: number;
      readonly database: string;
      readonly locks: readonly RelationLock[];
    }
  | { readonly t: 'table-users'; readonly id: number; readonly users: readonly TableUser[] };

/** The reports of open schema changes (lease/schema-waits.ts). */
export type OpenSchemaMessage =
  ({ readonly t: 'schema-statement' } & SchemaStatement) | { readonly t: 'schema-end'; readonly gid: Gid };

/** A message between a node and the arbiter of the turns at a database's sequences. */
export interface TurnMessage {
  readonly t: 'turns';
  readonly database: string;
  readonly message: TurnEnvelope;
}

/** The messages by which a proxy before SINCE_0_11 hands over a sequence block (features/sequences/blocks/handovers.ts). */
export type HandoverMessage =
  /** Asks the receiver to hand over the rest of its block of this sequence. */
  | { readonly t: 'want-block'; readonly id: number; readonly database: string; readonly sequence: string }
  | { readonly t: 'block-answer'; readonly id: number; readonly isDone: boolean };

export interface ListedBackend {
  readonly pid: number;
  /** The backend's start, in microseconds since 1970. */
  readonly start: number;
  readonly isRole: boolean;
  readonly isDatabase: boolean;
}

/** The client backends of a role or a database on one server, and that server's port. */
export interface BackendList {
  readonly port: number;
  readonly backends: readonly ListedBackend[];
}

/** Sent from SINCE_0_11 on. The answer has no list if the server could not be asked. */
export type LoginsMessage =
  | { readonly t: 'want-logins'; readonly id: number; readonly role: string; readonly database: string }
  | { readonly t: 'logins'; readonly id: number; readonly list?: BackendList | undefined };

/** A client's cancel request, and whether the receiver had its session. */
export type CancelMessage =
  | { readonly t: 'cancel'; readonly id: number; readonly pid: number; readonly key: Uint8Array }
  | { readonly t: 'cancel-answer'; readonly id: number; readonly isFound: boolean };

export const ACTIVITY_ACTIONS = [
  'activity',
  'blockers',
  'find',
  'cancel',
  'terminate',
  'positions',
  'row versions',
  'statements',
  'vacuum',
] as const;

export interface ActivityRequest {
  readonly action: (typeof ACTIVITY_ACTIONS)[number];
  readonly database: string;
  /** The role whose privileges apply. */
  readonly role: string;
  readonly pid: number;
  /** For `positions`: the qualified names of sequences. The sender has checked the role's privileges. */
  readonly sequences?: readonly string[] | undefined;
  /** For `row versions`: the qualified names of the tables whose xmin or ctid the sender returns to a client. */
  readonly tables?: readonly string[] | undefined;
  /** For `vacuum`: the statement as JSON (features/vacuum/command.ts). */
  readonly command?: string | undefined;
}

/** Has either a JSON array of rows, or an error. */
export interface ActivityAnswer {
  readonly rows?: string;
  readonly error?: ErrorReport;
}

/** Lists or signals the receiver's sessions (features/activity/local-activity.ts). */
export type ActivityMessage =
  | ({ readonly t: 'want-activity'; readonly id: number } & ActivityRequest)
  | ({ readonly t: 'activity'; readonly id: number } & ActivityAnswer);

/** A node's details, for its peers to show in their status (node-reports.ts). */
export interface NodeReport {
  readonly t: 'report';
  readonly version: string;
  readonly commit?: string | undefined;
  readonly startedAt: string;
  readonly maintenance: string | null;
  readonly clients: readonly (readonly [address: string, sessions: number])[];
  /** The size of the retained WAL, in bytes. */
  readonly retainedWal: number;
  readonly profile: readonly (readonly [name: string, value: string])[];
  /** The sender's findings about itself, causes first. */
  readonly problems?: readonly ReportedProblem[];
  /** The log index after which the sender has history; 0 if unknown. */
  readonly historyFrom?: number;
}

export interface ReportedProblem {
  readonly code: string;
  readonly headline: string;
}

/**
 * The request for digests of a range of rows, and its reply, with which nodes compare their data
 * (features/comparison/peer-digests.ts).
 */
export type ComparisonMessage =
  | {
      readonly t: 'want-digests';
      readonly id: number;
      readonly database: string;
      readonly table: string | null;
      readonly after: readonly string[] | null;
      readonly through: readonly string[] | null;
    }
  | {
      readonly t: 'digests';
      readonly id: number;
      readonly buckets: readonly (readonly [bucket: string, digest: string])[] | null;
      readonly error?: string;
    };

/** The sender's report (secrets/report.ts), encrypted with each secret that it accepts, the configured one first. */
export interface SecretsMessage {
  readonly t: 'secrets';
  readonly reports: readonly string[];
}

/** The kind of copy that a node requests. The default is a physical one. */
export interface CopyRequest {
  readonly method: 'physical' | 'logical';
  /** The major version of the receiving PostgreSQL server. */
  readonly major: number;
  readonly architecture: string;
  /** The databases that the copy must include. */
  readonly databases: readonly string[];
  /** Whether to include the donor's other coordinated databases as well. */
  readonly all?: boolean;
}

/** `unknown` means that the transaction is older than the retained part of the decision log. */
export type TransactionOutcome = 'committed' | 'aborted' | 'in progress' | 'unknown';

/**
 * The messages that determine a transaction's outcome (cluster/clients/outcomes.ts). A reply has the `id` of its
 * request.
 */
export type OutcomeMessage =
  /** Asks the leader for a log index that covers every entry decided so far. */
  | { readonly t: 'read-index'; readonly id: number }
  /** The index is absent if the sender is not the leader, or could not confirm its leadership. */
  | { readonly t: 'read-index-is'; readonly id: number; readonly index?: LogIndex | undefined }
  /** Asks for a transaction's outcome. Until the epoch in its gid has ended, only its origin may be asked. */
  | { readonly t: 'outcome'; readonly id: number; readonly gid: Gid }
  | { readonly t: 'outcome-is'; readonly id: number; readonly outcome?: TransactionOutcome | undefined };

/** The replies that carry large data. They use a separate connection to each peer, the bulk link. */
export type BulkMessage = Chunk | HistoryMessage | CloneMessage;

/** The reply to `clone`: the next bytes of the copy, or an error. */
export interface CloneMessage {
  readonly id: number;
  readonly clone: Uint8Array;
  readonly end: boolean;
  readonly total: number;
  readonly error?: string;
  /** Whether the donor's server is incompatible with the receiver's for this kind of copy. */
  readonly unlike?: boolean;
}

/** The reply to `history`: pieces of transactions in the donor's commit order, or an error. */
export interface HistoryMessage {
  readonly id: number;
  readonly pieces: readonly HistoryPiece[];
  /** Whether the reply reaches the donor's latest commit. */
  readonly end: boolean;
  /** The log index up to which the donor has sent all transactions. */
  readonly after?: LogIndex;
  readonly error?: string;
  /** Whether the donor has already discarded the requested history. */
  readonly gone?: boolean;
  /** Set if the database was dropped. Its transactions up to this log index are not needed. */
  readonly dropped?: LogIndex;
  /** The keys of all the donor's databases, if the request had `headersOnly`. */
  readonly databases?: readonly string[];
}

/** The reply to `fetch`: a piece of a transaction's changes, or an error if they are no longer available. */
export interface Chunk {
  readonly gid: Gid;
  readonly offset: number;
  readonly bytes: Uint8Array;
  readonly last: boolean;
  readonly error?: string;
  /** The SQLSTATE of the error, for the client. */
  readonly sqlstate?: string | undefined;
}

export interface Heartbeat {
  /** The sender's hybrid logical clock, which supplies the time in its gids. */
  readonly clock: number;
  /** The sender's wall clock in milliseconds, used only to report skew. */
  readonly wall: number;
  readonly committed: LogIndex;
  /** The sender's epoch, or 0 if the sender is not a member. */
  readonly epoch: Epoch;
  /** Whether the sender's PostgreSQL answers. */
  readonly postgres: boolean;
  /** Whether the sender's data has writes that bypassed its proxy, and that no other node has. */
  readonly bypassed: boolean;
  /** The age of the copy from which the sender's data comes (early-writes.ts). */
  readonly copyMark?: number | undefined;
  /** Sent while the lineage of any node's server is not settled. Proxies before SINCE_0_11 omit and ignore it. */
  readonly lineage?: LineageReport | undefined;
  /** Whether the sender has its voting right. */
  readonly votes: boolean;
  /** Whether the sender does not vote because of core/copied-log.ts. Proxies before SINCE_0_11 omit and ignore it. */
  readonly isCopy?: boolean | undefined;
  /**
   * Set during a reclone: the log index after which the sender will need history to catch up from its copy. It can be
   * below `committed`.
   */
  readonly needed?: LogIndex | undefined;
  /** The last log index that the sender has on disk and knows to be decided. */
  readonly decided: LogIndex;
  /** The highest protocol version that the sender can read (commit/core/protocol-version.ts). */
  readonly version: number;
  /** The IDs of all nodes in the sender's configuration, in the format of `formatNodeIds`. */
  readonly nodes?: string;
  /** The nodes that the sender counts as voters, without a referee. */
  readonly voters?: string;
  /** The voter that a reload has removed from the sender's configuration. The leader removes it from the log. */
  readonly removes?: NodeId | undefined;
  /** Whether the sender's configuration has a referee. */
  readonly hasReferee?: boolean;
  /** Only a follower sends these three. See `Following`. */
  readonly isFollower?: boolean | undefined;
  readonly isReadable?: boolean | undefined;
  readonly lagMs?: number | undefined;
  /** The sender's SECURITY_LEVEL. */
  readonly security: number;
  readonly health?: HealthReport | undefined;
  readonly proof: ProofRequest;
}

/**
 * A number that increases with each release that fixes a privilege escalation. docs/internals/versions.md lists what
 * each level closes. A peer with a lower level causes a warning. Unlike the protocol version, it does not prevent a
 * downgrade.
 */
export const SECURITY_LEVEL = 5;

/** The level of release 0.10. Nothing else distinguishes its proxies from those of 0.9, which are refused. */
export const OLDEST_SECURITY_LEVEL = 4;
