import { AttemptTraces } from './attempt-traces.ts';
import type { BackendSocket, CancelKey } from './backend-socket.ts';
import type { InjectedSegment } from './segments.ts';
import { Statements } from './statements.ts';
import { TemporaryNames } from './temporary-names.ts';

/** The socket methods that coroutines may call. Only `Session` reads from the socket and writes to it. */
export type BackendControl = Pick<BackendSocket, 'destroy' | 'cancelWhile'>;

/** The kind of a backend's cursors WITH HOLD: 'writing' if the query of any of them may write. */
export type HoldableCursors = 'reading' | 'writing';

/** The temporary tables of a backend; see session/features/temporary/temporary-tables.ts. */
class TemporaryState {
  /** The statement that the proxy sent to set up the backend's temporary schema. */
  opened: InjectedSegment | undefined;
  any = false;
  readonly names = new TemporaryNames();
  /**
   * True if the session has created a temporary view. The statement classifier, which all sessions share, does not know
   * which functions such a view calls.
   */
  hasViews = false;
  /** True if the session has created a temporary object that may take advisory locks. */
  definesLocks = false;
  /** True if the use of a temporary object may lock rows or tables. The schema model omits the object. */
  hidesLocks = false;
  /** True if some temporary table has ON COMMIT DROP or ON COMMIT DELETE ROWS. */
  actsAtCommit = false;
  /** True if the schema statement in progress changes a temporary object. */
  isChanged = false;
  /**
   * True while the temporary schema is renamed, because the current statement may create a sequence in it. The proxy
   * emulates temporary relations with unlogged ones, which PostgreSQL refuses to create in a schema named pg_temp_N.
   */
  isSchemaRenamed = false;

  get isOpen(): boolean {
    return this.opened !== undefined && this.opened.failed === undefined;
  }
}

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
