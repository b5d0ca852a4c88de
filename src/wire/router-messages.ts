// The messages that a router and a proxy add to PostgreSQL's protocol; see docs/internals/router.md.
import { PgError } from '../runtime/errors.ts';
import { message } from './backend-messages.ts';
import { Frontend, ProtocolViolation } from './codes.ts';
import { MessageSplitter, type Piece } from './message-splitter.ts';

/** The startup parameter by which a router identifies itself. */
export const ROUTER_PARAMETER = 'multimaster.router';
/** The startup parameter that marks the new connection of a session whose old one may still be open. */
export const MOVING_PARAMETER = 'multimaster.moving';
/** The values of ROUTER_PARAMETER, with the version of these messages. */
export const [ROUTED_SESSION, STATUS_STREAM] = ['session 1', 'status 1'];

/**
 * The version of the messages since release 0.10. Both sides name theirs in `describe` and its answer, and refuse a
 * lower one. Earlier releases name none.
 */
export const ROUTER_VERSION = 2;

export const isOutdated = ({ version = 0 }: { readonly version?: number }): boolean => version < ROUTER_VERSION;

/**
 * The bytes that a router may send beyond those for which it has credit, apart from the rest of one message. This
 * limits what a proxy must buffer to reach an acknowledgment.
 */
export const INPUT_WINDOW = 4 * 1024 * 1024;

/** The type byte in both directions: m. The body is JSON. */
export const ROUTER_MESSAGE = 0x6d;

/** The milliseconds between two messages of a status stream. */
export const STATUS_INTERVAL = 250;

interface ListedNode {
  readonly id: number;
  readonly client?: { readonly host: string; readonly port: number } | undefined;
}

/** Followers have fields of their own, so that a router of release 0.10 neither finds them nor counts them as ready. */
export interface RoutingStatus {
  readonly cluster: string;
  readonly node: number;
  /** Whether the node accepts writes, and is neither draining nor slow. */
  readonly isReady: boolean;
  readonly isWritable: boolean;
  readonly holdsLease: boolean;
  readonly nodes: readonly (ListedNode & { readonly isMember: boolean })[];
  readonly followers?: readonly ListedNode[] | undefined;
  /** Set on a follower: whether it is ready for readers, and its lag in milliseconds, if that is known. */
  readonly following?: { readonly isReady: boolean; readonly lag?: number | undefined } | undefined;
}

export interface MovableState {
  readonly obstacle?: undefined;
  /** Each value is hexadecimal, in the database's encoding. */
  readonly settings: Readonly<Record<string, string>>;
  /** The names of the statements that Parse messages have prepared. Like `commands`, they are decoded as Latin-1. */
  readonly parsed: readonly string[];
  /** The PREPARE commands of the other prepared statements. */
  readonly commands: readonly string[];
}

/** The state of a session between two transactions. `obstacle` is a sentence that says why it cannot move. */
export type SessionState = MovableState | { readonly obstacle: string; readonly provisional?: ProvisionalState };

/** A state that is complete if the schema changes that its node had yet to analyze have not affected the session. */
export interface ProvisionalState extends MovableState {
  readonly assumed: Assumptions;
}

export interface Assumptions {
  /** The names in the recent statements, with the effects that they had before (sql/session-effects.ts). */
  readonly effects: readonly (readonly [key: string, effects: number])[];
  /** The custom settings that the schema named. */
  readonly settings: readonly string[];
}

/** A setting at login. Its values are hexadecimal, as in `MovableState`. */
export interface LoginSetting {
  readonly value: string;
  /** Defined if ALTER ROLE or ALTER DATABASE has assigned the value: the default that is built in. */
  readonly builtIn?: string | undefined;
}

/** The answer to `describe` and `resume`. */
export interface Description {
  readonly t: 'described';
  readonly version?: number;
  readonly state: SessionState;
  /** Identifies each type whose OID may differ between the nodes, with that OID. */
  readonly types: readonly string[];
  /** The settings that the role may change, and that do not have their built-in default. Only in the first answer. */
  readonly login?: Readonly<Record<string, LoginSetting>> | undefined;
}

/** Reports to a proxy that the session has come from another node. */
export interface Resumption {
  readonly t: 'resume';
  /** The process ID that the client got at login. */
  readonly pid: number;
  readonly sequenceValues?: string | undefined;
  /** The answer has an obstacle unless these hold for the node's schema. */
  readonly assumed?: Assumptions | undefined;
}

/**
 * Limits what a router may do with a transaction after the loss of its node.
 * - `lock`: the client may rely on a lock, so the transaction must not run again, and the client must learn of its end.
 * - `lasting`: a rollback does not undo a change of the session, so only running again restores the session.
 * - `external`: a statement has effects outside its transaction. The proxy waits for an acknowledgment first.
 */
export type Hazard = 'lock' | 'lasting' | 'external';

/** Announces a commit. The proxy does not propose it until the router has acknowledged this message. */
export interface CommitIntent {
  readonly t: 'commit';
  readonly gid: string;
  /** The rest of the reply after a commit, without ReadyForQuery, in Base64. Absent if more statements follow. */
  readonly reply?: string | undefined;
  /** The state after a commit, if that may differ. */
  readonly state?: SessionState | undefined;
}

export type ToRouter =
  | CommitIntent
  | { readonly t: 'hazard'; readonly hazard: Hazard }
  | { readonly t: 'state'; readonly state: SessionState }
  /** Replaces a ReadyForQuery with status I, so that the router never has that message without the new state. */
  | { readonly t: 'ready'; readonly state: SessionState }
  | Description
  /** The proxy has taken this many further bytes of input. */
  | { readonly t: 'credit'; readonly bytes: number }
  /** Answers `leave` with the results of currval() and lastval(), if the session has any. */
  | { readonly t: 'sequences'; readonly values?: string | undefined }
  | { readonly t: 'status'; readonly status: RoutingStatus };

/** `abort` makes the open transaction block fail with 40001, as a lost conflict does. */
export type FromRouter =
  | { readonly t: 'acknowledge' | 'abort' | 'leave' }
  | { readonly t: 'describe'; readonly version?: number }
  | Resumption;

export const routerMessage = (body: ToRouter | FromRouter): Buffer =>
  message(ROUTER_MESSAGE, Buffer.from(JSON.stringify(body)));

export const ACKNOWLEDGMENT = routerMessage({ t: 'acknowledge' });
export const FLUSH = message(Frontend.flush, Buffer.alloc(0));

/** Returns the messages in the `reply` of a CommitIntent. */
export const splitReply = (reply: string): Piece[] => new MessageSplitter(Infinity).push(Buffer.from(reply, 'base64'));

export function readRouterMessage(bytes: Buffer): ToRouter | FromRouter {
  try {
    return JSON.parse(bytes.toString('utf8', 5)) as ToRouter | FromRouter;
  } catch (error) {
    throw new ProtocolViolation('malformed message between router and proxy', { cause: error });
  }
}

export const NODE_LOST = new PgError('40001', 'could not serialize access because the connection to a node was lost', {
  detail: 'The transaction was rolled back, and the router could not run it again with the same results and locks.',
  hint: 'The transaction might succeed if retried.',
});
