import type { BackendSocket, CancelKey } from './backend-socket.ts';
import type { InjectedSegment } from './segments.ts';
import { Statements } from './statements.ts';

/** What procedures may do to the socket. Only `Session` reads and writes it. */
export type BackendControl = Pick<BackendSocket, 'destroy' | 'cancelWhile'>;

/** 'writing': the query of one of them may write. */
export type HoldableCursors = 'reading' | 'writing';

/** The temporary tables of a backend; see session/features/temporary-tables.ts. */
class TemporaryState {
  /** The statement that opened their schema. */
  opened: InjectedSegment | undefined;
  any = false;
  /** True if the session has made a temporary view, whose functions no other session knows. */
  hasViews = false;
  /** True if the session has made a temporary object that may take advisory locks. */
  definesLocks = false;
  /** True if some are dropped or emptied at COMMIT. */
  actsAtCommit = false;
  /** True if the schema statement in progress concerns one. */
  isChanged = false;
  /** True if that statement may create a sequence there, so that the schema has its other name meanwhile. */
  isEntered = false;

  get isOpen(): boolean {
    return this.opened !== undefined && this.opened.failed === undefined;
  }
}

/**
 * One connection to the local PostgreSQL server, and the state that ends with it. What belongs to the client is in
 * `Context`; `ServerLink` follows the messages between the two.
 */
export class Backend<Socket extends BackendControl = BackendControl> {
  readonly socket: Socket;
  readonly statements = new Statements();
  readonly temporary = new TemporaryState();
  /** Undefined until the server has sent BackendKeyData. */
  key: CancelKey | undefined;
  /** The OID of multimaster.probe(), once the first probe has returned it. */
  probeOid: number | undefined;
  /** A text has set a timeout with SET LOCAL. This stays true, because the text may be a prepared statement. */
  usesLocalTimeouts = false;
  /** Set if a cursor WITH HOLD was ever declared, or a statement prepared that declares one. */
  holdsCursors: HoldableCursors | undefined;
  /** True if LISTEN or UNLISTEN was ever run. */
  mayListen = false;
  /** The session's own cancel requests, which may hit whatever runs until they are done. */
  ownCancel: { readonly done: boolean } | undefined;
  /** The number of the client's cancel requests in flight. */
  clientCancels = 0;
  /** True if the server sent a FATAL error during a commit, and the client was not sent it. */
  isFatalWithheld = false;
  /** True if the connection is closed. */
  isLost = false;

  constructor(socket: Socket) {
    this.socket = socket;
  }

  /** Zero until the server has sent BackendKeyData. */
  get pid(): number {
    return this.key?.pid ?? 0;
  }

  noteCursors(cursors: HoldableCursors | undefined): void {
    if (this.holdsCursors !== 'writing') this.holdsCursors = cursors ?? this.holdsCursors;
  }

  /** Cancels what the backend runs for as long as `needed`, and calls `wake` when `ownCancel` is done. */
  interrupt(needed: () => boolean, wake: () => void): void {
    const cancel = { done: this.key === undefined };
    this.ownCancel = cancel;
    this.socket.cancelWhile(this.key, needed, () => {
      cancel.done = true;
      wake();
    });
  }
}
