import { TemporaryState } from '../features/temporary/temporary-state.ts';
import { AttemptTraces } from './attempt-traces.ts';
import type { BackendSocket, CancelKey } from './backend-socket.ts';
import { Statements } from './statements.ts';

/** The socket methods that coroutines may call. Only `Session` reads from the socket and writes to it. */
export type BackendControl = Pick<BackendSocket, 'destroy' | 'cancelWhile'>;

/** The kind of a backend's cursors WITH HOLD: 'writing' if the query of any of them may write. */
export type HoldableCursors = 'reading' | 'writing';

/**
 * One connection to the local PostgreSQL server, and the state that ends with that connection. The client's state is in
 * `Context`, and `ServerLink` tracks the messages between client and server.
 */
export class Backend<Socket extends BackendControl = BackendControl> {
  readonly socket: Socket;
  readonly statements = new Statements();
  readonly temporary = new TemporaryState();
  /** Undefined until the server has sent BackendKeyData. */
  key: CancelKey | undefined;
  /** The OID of multimaster.probe(), once the first probe has returned it. */
  probeOid: number | undefined;
  /**
   * True if the client has ever sent a SET LOCAL for a timeout. The flag is never reset, because that SET LOCAL may be
   * a prepared statement, which can run again without its text being sent.
   */
  usesLocalTimeouts = false;
  /** True if session_replication_role was `replica` at login, or the client has ever named that parameter. */
  maySkipChecks = false;
  readonly attemptTraces = new AttemptTraces();
  /** Set if the client has ever run or prepared a statement that declares a cursor WITH HOLD. */
  holdsCursors: HoldableCursors | undefined;
  /** True if LISTEN or UNLISTEN was ever run. */
  mayListen = false;
  /**
   * Set when the proxy itself cancels a statement. Until `done` is true, a cancel request may still be in flight, and
   * could hit the backend's next statement.
   */
  ownCancel: { readonly done: boolean } | undefined;
  /** The number of the client's cancel requests in flight. */
  clientCancels = 0;
  /** True if the server sent a FATAL error during a commit, and the proxy did not forward it to the client. */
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

  recordCursors(cursors: HoldableCursors | undefined): void {
    if (this.holdsCursors !== 'writing') this.holdsCursors = cursors ?? this.holdsCursors;
  }

  /** Sends cancel requests while `needed` returns true. Calls `wake` after the last request has completed. */
  interrupt(needed: () => boolean, wake: () => void): void {
    const cancel = { done: this.key === undefined };
    this.ownCancel = cancel;
    this.socket.cancelWhile(this.key, needed, () => {
      cancel.done = true;
      wake();
    });
  }
}
