import type { RelationLock, TableUser } from '../ports/migrations.ts';
import type { HistoryPiece } from '../replication/history/history-server.ts';
import type { Epoch, Gid, LogIndex, NodeId } from '../runtime/ids.ts';
import type { ErrorReport, LogCommand, Rejection } from '../commit/core/types.ts';
import type { StandingMessage } from '../consensus/core/standing.ts';
import type { ClaimsMessage, RulingsMessage } from './core/lease/claim.ts';

/**
 * Everything that one proxy says to another. Links keep the order of what one node sends to one other; a message is
 * lost only together with its connection, and every exchange below is repeated or asked for again when a link comes
 * back.
 */
export type PeerMessage =
  | { readonly t: 'raft'; readonly m: unknown }
  /** Sent to every peer when something in it has changed, and often enough to be known as alive; see beat-pace.ts. */
  | ({ readonly t: 'beat' } & Beat)
  /** The changes of a prepared transaction: here in `data`, or to be fetched piece by piece. */
  | {
      readonly t: 'announce';
      readonly gid: Gid;
      /**
       * Of a group: the names under which its origin has its transactions prepared. Not to nodes that know no groups.
       */
      readonly members?: readonly Gid[] | undefined;
      readonly database: string;
      readonly dependsOn: LogIndex;
      readonly data?: Uint8Array | undefined;
    }
  | { readonly t: 'fetch'; readonly gid: Gid; readonly offset: number; readonly limit: number }
  | { readonly t: 'vote'; readonly gid: Gid; readonly epoch: Epoch; readonly error?: ErrorReport | undefined }
  /** The replay of a large transaction gets on with its work. With `isBlocked`, it waits for a table lock instead. */
  | { readonly t: 'progress'; readonly gid: Gid; readonly isBlocked?: boolean }
  /** The sender does not have this transaction under way any more, as of its log index `asOf`. */
  | { readonly t: 'not-active'; readonly gid: Gid; readonly asOf: LogIndex }
  /** Which of these, all begun at the receiver, are not under way any more? */
  | { readonly t: 'ask'; readonly gids: readonly Gid[] }
  | { readonly t: 'contend'; readonly loser: Gid; readonly winner: Gid; readonly table?: string | undefined }
  /** To the leader of `term`: append this, if the log allows it. */
  | {
      readonly t: 'propose';
      readonly term: number;
      readonly command: LogCommand;
      readonly votes: readonly (readonly [NodeId, Epoch])[];
      /** The sender has read the log up to here, and the command is not in it. */
      readonly asOf: LogIndex;
      /** With an ADMIT, as in a beat: the leader may not have had one of this node's yet. */
      readonly version?: number;
    }
  /** The leader of `term` did not append, finally. */
  | { readonly t: 'rejected'; readonly term: number; readonly command: LogCommand; readonly reason: Rejection }
  /** To the leader: this member should be excluded. */
  | {
      readonly t: 'suspect';
      readonly node: NodeId;
      readonly epoch: Epoch;
      readonly reason: string;
      readonly slow: boolean;
    }
  | { readonly t: 'committed'; readonly index: LogIndex }
  | LeaseMessage
  | TableUsersMessage
  | HandoverMessage
  | ComparisonMessage
  | NodeReport
  | StandingMessage
  /** To the leader: this voter has a new memory, and asks that its voice may count. */
  | { readonly t: 'let-in'; readonly memory: string }
  | OutcomeMessage
  /** A node that was away asks a donor for what was committed after `after`. Answered on the bulk link, under `id`. */
  | {
      readonly t: 'history';
      readonly id: number;
      readonly database: string;
      readonly after: LogIndex;
      /** Bytes, roughly. */
      readonly limit: number;
      /** Only which transactions there are. */
      readonly headersOnly: boolean;
      /**
       * What the donor has given out so far may be lost: it is read anew from `after` on. Not said by earlier versions.
       */
      readonly fresh?: boolean;
    }
  /**
   * A node that can't be brought up to date asks a donor for a copy of its data, from a byte on. Answered on the bulk
   * link, under `id`.
   */
  | ({
      readonly t: 'clone';
      readonly id: number;
      readonly from: number;
      readonly limit: number;
    } & Partial<CopyRequest>);

/** See core/lease/lease-agent.ts. Sent from protocol version 7 on. */
export type LeaseMessage =
  /** These two are sent from protocol version 11 on, as are the optional fields below. */
  | ClaimsMessage
  | RulingsMessage
  /** To all members, repeatedly: transactions of the sender wait for the lease, which it knows to be in this term. */
  | { readonly t: 'want-lease'; readonly term: LogIndex; readonly isUrgent: boolean }
  /** Take these locks for an open transaction, once everything up to `dependsOn` is committed. */
  | {
      readonly t: 'stand-in';
      readonly gid: Gid;
      readonly database: string;
      readonly dependsOn: LogIndex;
      readonly locks: Uint8Array;
      readonly isComplete?: boolean;
      readonly backend?: number;
    }
  | { readonly t: 'stand-in-ready'; readonly gid: Gid; readonly isHeld?: boolean }
  /** The databases in which the sender has pending migrations. Sent from protocol version 10 on. */
  | { readonly t: 'migrations'; readonly databases: readonly string[] }
  /** The sender's transactions that still need their stand-ins, and for whom its transactions wait. */
  | {
      readonly t: 'long-transactions';
      readonly gids: readonly Gid[];
      readonly waits: readonly (readonly [waiter: string, holder: string])[];
    };

/** See lease/table-users.ts. Sent from protocol version 10 on. */
export type TableUsersMessage =
  | {
      readonly t: 'want-table-users';
      readonly id: number;
      readonly database: string;
      readonly locks: readonly RelationLock[];
    }
  | { readonly t: 'table-users'; readonly id: number; readonly users: readonly TableUser[] };

/** See sequences/handovers.ts. Sent from protocol version 8 on. */
export type HandoverMessage =
  /** Give the sender the rest of your block of this sequence. */
  | { readonly t: 'want-block'; readonly id: number; readonly database: string; readonly sequence: string }
  | { readonly t: 'block-answer'; readonly id: number; readonly isDone: boolean };

/** See node-reports.ts. Sent from protocol version 9 on. */
export interface NodeReport {
  readonly t: 'report';
  readonly version: string;
  readonly startedAt: string;
  readonly maintenance: string | null;
  readonly clients: readonly (readonly [address: string, sessions: number])[];
  /** Bytes. */
  readonly retainedWal: number;
  readonly profile: readonly (readonly [name: string, value: string])[];
}

/** See comparison/peer-digests.ts. Sent from protocol version 9 on. */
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

/** Which kind of copy a node wants, and for what. Earlier versions say nothing of it and want a physical one. */
export interface CopyRequest {
  readonly method: 'physical' | 'logical';
  /** Of the server that is copied to. */
  readonly major: number;
  readonly architecture: string;
  /** Those that the copying node must have. */
  readonly databases: readonly string[];
  /** And whatever else the donor has of the cluster's. Not said by earlier versions. */
  readonly all?: boolean;
}

/** `unknown`: older than the decision log reaches back. */
export type TransactionOutcome = 'committed' | 'aborted' | 'in progress' | 'unknown';

/** Questions about the fate of a transaction (outcomes.ts); an answer bears the number of its question. */
export type OutcomeMessage =
  /** To the leader: up to where must the log be read to know everything that is committed now? */
  | { readonly t: 'read-index'; readonly id: number }
  /** Without an index: the sender does not lead, or can't be sure that it does. */
  | { readonly t: 'read-index-is'; readonly id: number; readonly index?: LogIndex | undefined }
  /** To the origin of a transaction whose epoch is open. */
  | { readonly t: 'outcome'; readonly id: number; readonly gid: Gid }
  | { readonly t: 'outcome-is'; readonly id: number; readonly outcome?: TransactionOutcome | undefined };

/** What travels on bulk connections. */
export type BulkMessage = Chunk | HistoryMessage | CloneMessage;

/** The answer to `clone`: the next bytes of the copy, or why there are none. */
export interface CloneMessage {
  readonly id: number;
  readonly clone: Uint8Array;
  readonly end: boolean;
  readonly total: number;
  readonly error?: string;
  /** The donor's server is too different for a copy of this kind. */
  readonly unlike?: boolean;
}

/** The answer to `history`: pieces in the order of the donor's commits, or the reason why this donor can't help. */
export interface HistoryMessage {
  readonly id: number;
  readonly pieces: readonly HistoryPiece[];
  /** Nothing more is committed at the donor now. */
  readonly end: boolean;
  /** Everything up to here has been told. */
  readonly after?: LogIndex;
  readonly error?: string;
  /** What was asked for is not in this donor's history any more. */
  readonly gone?: boolean;
  /** The database was dropped, and nobody needs what was committed in it up to this entry. */
  readonly dropped?: LogIndex;
  /** All that the donor has, by key; only where headers are asked for. Not said by earlier versions. */
  readonly databases?: readonly string[];
}

/** On a bulk connection: the answer to `fetch`, or an error text when the transaction's changes are gone. */
export interface Chunk {
  readonly gid: Gid;
  readonly offset: number;
  readonly bytes: Uint8Array;
  readonly last: boolean;
  readonly error?: string;
  /** Of the error, for the client. Older proxies leave it out. */
  readonly sqlstate?: string | undefined;
}

export interface Beat {
  /** Hybrid clock reading. */
  readonly clock: number;
  readonly committed: LogIndex;
  /** The epoch under which the sender takes part, 0 when it does not. */
  readonly epoch: Epoch;
  /** Whether the sender's PostgreSQL answers. */
  readonly postgres: boolean;
  /** Whether the sender's data have writes that went past its proxy, and that no other node has. */
  readonly bypassed: boolean;
  /** Whether the sender's voice in elections counts. Not said by versions for which it always does. */
  readonly votes?: boolean;
  /**
   * Behind which log entry the sender may ask for history, where that is below `committed`. Not said by earlier
   * versions.
   */
  readonly needed?: LogIndex | undefined;
  /** The last log entry that the sender knows to be decided, on its disk. Not said by earlier versions. */
  readonly decided?: LogIndex;
  /** Of the protocol that the sender can read (protocol-version.ts). Not said by the first one. */
  readonly version?: number;
  /**
   * The numbers of all nodes in the sender's configuration, as `nodeNames` writes them. Not said by earlier versions.
   */
  readonly nodes?: string;
  /** Those of `nodes` whose votes the sender counts. Not said by versions that can't remove a node. */
  readonly voters?: string;
  /** The sender's SECURITY_LEVEL. Not sent by versions before the first level. */
  readonly security?: number;
}

/**
 * Increases with each release that closes ways for a role to gain privileges through its node (docs/security.md). It
 * serves only to report older proxies, so unlike the protocol version it does not prevent a downgrade.
 */
export const SECURITY_LEVEL = 2;

/** The same text for the same nodes, in whatever order. */
export const nodeNames = (nodes: readonly NodeId[]): string => [...nodes].sort((a, b) => a - b).join(' ');
