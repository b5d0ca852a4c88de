// The messages that a router and a proxy add to PostgreSQL's protocol; see docs/internals/router.md.
import { PgError } from '../runtime/errors.ts';
import { message } from './backend-messages.ts';
import { Frontend, ProtocolViolation } from './codes.ts';
import { MessageSplitter, type Piece } from './message-splitter.ts';

/** The startup parameter by which a router identifies itself. An older proxy treats it as a custom setting. */
export const ROUTER_PARAMETER = 'multimaster.router';
/** The values of that parameter, with the version of these messages. */
export const [ROUTED_SESSION, STATUS_STREAM] = ['session 1', 'status 1'];

/** The type byte in both directions: m. The body is JSON. */
export const ROUTER_MESSAGE = 0x6d;

/** The milliseconds between two messages of a status stream. */
export const STATUS_INTERVAL = 250;

export interface RoutingStatus {
  readonly cluster: string;
  readonly node: number;
  /** Whether the node accepts writes, and is neither draining nor slow. */
  readonly isReady: boolean;
  readonly isWritable: boolean;
  readonly holdsLease: boolean;
  readonly nodes: readonly {
    readonly id: number;
    readonly isMember: boolean;
    readonly client?: { readonly host: string; readonly port: number } | undefined;
  }[];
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
export type SessionState = MovableState | { readonly obstacle: string };

/**
 * Limits what a router may do with a transaction after the loss of its node.
 * - `lock`: the client may rely on an uninterrupted lock, so the transaction must not run again.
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
  /** Answers `describe`. `types` identifies each type whose OID may differ between the nodes, with that OID. */
  | { readonly t: 'described'; readonly state: SessionState; readonly types: readonly string[] }
  | { readonly t: 'status'; readonly status: RoutingStatus };

/** `abort` makes the open transaction block fail with 40001, as a lost conflict does. */
export interface FromRouter {
  readonly t: 'acknowledge' | 'describe' | 'abort';
}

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
  detail: 'The transaction was rolled back, and the router could not run it again with the same results.',
  hint: 'The transaction might succeed if retried.',
});
