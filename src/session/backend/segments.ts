import { changesPrepared, TAG_NOTICE } from '../../sql/kinds.ts';
import type { Forgets, Rewrite } from '../../sql/kinds.ts';
import { commandComplete, readDataRow, readError, readSqlState } from '../../wire/backend-messages.ts';
import { Backend } from '../../wire/codes.ts';
import type { TransactionStatus } from '../../wire/codes.ts';
import type { PgError } from '../../runtime/errors.ts';
import type { Prepared } from './statements.ts';
import { isAsynchronous } from '../../wire/server-stream.ts';

/**
 * A sequence of messages that the server answers with exactly one ReadyForQuery: a Query, a FunctionCall, or the
 * messages up to a Sync. Replies arrive in order, so each belongs to the oldest unfinished segment.
 */
export abstract class Segment {
  /** True once the segment's last message (Query, FunctionCall or Sync) has been sent. */
  declare closed: boolean;
  declare done: boolean;
  /** The transaction status in the segment's ReadyForQuery. */
  declare status: TransactionStatus | undefined;
  /** The first ErrorResponse that the server sent for this segment. */
  declare failed: Buffer | undefined;
  /** True if the messages may begin or end a transaction, so that its status is unknown until ReadyForQuery. */
  declare control: boolean;
  /** The segment's Parse and Close messages in order, to be matched with ParseComplete and CloseComplete. */
  declare readonly parses: Prepared[];
  declare readonly closes: (string | undefined)[];
  declare parsed: number;
  declare closedNames: number;
  /** The prepared statements that each pending DEALLOCATE or DISCARD ALL drops when its CommandComplete arrives. */
  declare readonly forgets: Forgets[];
  /**
   * True for the client's statements, whose errors the client receives. False for statements that the proxy injects.
   */
  abstract readonly isFromClient: boolean;

  /**
   * Fields are assigned here, because V8 runs field initializers very slowly in a class with more than four subclasses.
   */
  constructor() {
    this.closed = this.done = this.control = false;
    this.status = this.failed = undefined;
    this.parses = [];
    this.closes = [];
    this.parsed = this.closedNames = 0;
    this.forgets = [];
  }

  /** Records the prepared statements that a DEALLOCATE or DISCARD ALL will drop if it succeeds. */
  willForget(forgets: Forgets): void {
    if (changesPrepared(forgets)) this.forgets.push(forgets);
  }

  /**
   * Whether a message of this type is collected and passed to `whole`, instead of being streamed. `ServerLink` always
   * collects ErrorResponse, ReadyForQuery and ParameterStatus.
   */
  abstract wants(type: number): boolean;
  /**
   * Handles a message whose body is streamed instead of buffered, so that only its type is known. Returns true to
   * forward it to the client.
   */
  abstract stream(type: number): boolean;
  /** Handles a complete message. Returns true to forward it to the client unchanged. */
  abstract whole(type: number, message: Buffer): boolean;
}

/** A client's request, up to one ReadyForQuery, whose messages and replies are forwarded unchanged. */
export class PassSegment extends Segment {
  readonly isFromClient = true;
  /** True outside a transaction block. Writes then fail, because the proxy keeps default_transaction_read_only on. */
  readonly implicit: boolean;
  /** The client's messages, kept so that they can be run again if a statement classified as a read tries to write. */
  retained: Buffer | undefined;
  /** The prepared statements that the segment executes. */
  readonly executes: Prepared[] = [];
  /** The number of replies forwarded to the client so far, not counting asynchronous messages. */
  forwarded = 0;
  notices = 0;
  rows = false;
  retry = false;
  /** True if one of the statements may change a read setting, such as multimaster.read_level. */
  setsReads = false;
  /** False if the final Sync comes from the proxy. The client then expects no ReadyForQuery. */
  forwardsReady = true;

  constructor(implicit: boolean, retained?: Buffer) {
    super();
    this.implicit = implicit;
    this.retained = retained;
  }

  wants(): boolean {
    return false;
  }

  stream(type: number): boolean {
    if (type === Backend.dataRow || type === Backend.copyData || type === Backend.commandComplete) this.rows = true;
    if (!isAsynchronous(type)) this.forwarded++;
    else if (type === Backend.notice) this.notices++;
    return true;
  }

  whole(): boolean {
    return true;
  }
}

/** A statement that the proxy injects. Only asynchronous messages, such as notices, are forwarded to the client. */
export class InjectedSegment extends Segment {
  readonly isFromClient = false;
  readonly rows: (string | null)[][] = [];
  tag = '';

  constructor() {
    super();
    this.closed = true;
  }

  get error(): PgError | undefined {
    return this.failed === undefined ? undefined : readError(this.failed);
  }

  wants(type: number): boolean {
    return type === Backend.dataRow || type === Backend.commandComplete;
  }

  stream(type: number): boolean {
    return isAsynchronous(type);
  }

  whole(type: number, message: Buffer): boolean {
    if (type === Backend.dataRow) this.rows.push(readDataRow(message));
    else if (type === Backend.commandComplete) this.tag = message.toString('latin1', 5, message.length - 1);
    return false;
  }
}

/** A Describe that the proxy sends for its own use. The RowDescription is stored and not forwarded. */
export class DescribingSegment extends InjectedSegment {
  description = Buffer.alloc(0);

  override wants(type: number): boolean {
    return type === Backend.rowDescription;
  }

  override whole(_type: number, message: Buffer): boolean {
    this.description = Buffer.from(message);
    return false;
  }
}

/** The numbers of messages and notices that a retry must drop, because the client got them from an earlier attempt. */
export interface Skip {
  left: number;
  notices?: number;
}

/**
 * A client's statement in a transaction that the proxy manages. The end of the reply, from the last CommandComplete on,
 * is buffered until the outcome is known. The client therefore never sees success for a statement whose commit fails.
 */
export class ClientSegment extends Segment {
  readonly isFromClient = true;
  /** The BEGIN that the proxy sent before the client's statement. If it fails, the statement's reply is dropped. */
  readonly after: InjectedSegment | undefined;
  /** The number of characters that precede this statement in the client's Query. It is added to error positions. */
  readonly offset: number;
  /**
   * True if the proxy will retry the statement should it lose a conflict. The conflict's error is then withheld from
   * the client.
   */
  readonly repeatable: boolean;
  /** True if the statement has lost a conflict, and the error was withheld from the client. */
  withheld = false;
  readonly #skip: Skip;
  readonly #release: (buffered: Buffer[]) => void;
  /** True if the client's last message was a Flush. The client then waits for the replies, so none may be buffered. */
  flushing = false;
  /**
   * `executes` counts the Execute messages sent. `flushed` is that count at the client's last Flush: the client may be
   * waiting for the replies to those messages, so they must not stay buffered.
   */
  executes = 0;
  flushed = 0;
  #ended = 0;
  /** The SQLSTATE of a notice to hide from the client, because it arises only from the BEGIN that the proxy added. */
  suppressed: string | undefined;
  buffered: Buffer[] = [];
  /** The number of notices forwarded to the client. */
  notices = 0;
  /** The statement that runs in place of the client's, if the proxy has rewritten it. */
  rewrite: Rewrite | undefined;
  /** True while the server waits for CopyData. */
  copying = false;
  commands = 0;

  constructor(options: {
    release: (buffered: Buffer[]) => void;
    after?: InjectedSegment | undefined;
    offset?: number;
    skip?: Skip;
    repeatable?: boolean;
  }) {
    super();
    this.#release = options.release;
    this.after = options.after;
    this.offset = options.offset ?? 0;
    this.#skip = options.skip ?? { left: 0 };
    this.repeatable = options.repeatable ?? false;
  }

  wants(type: number): boolean {
    switch (type) {
      case Backend.commandComplete:
      case Backend.emptyQuery:
      case Backend.portalSuspended:
      case Backend.functionCallResponse:
        return true;
      case Backend.notice:
        return this.buffered.length > 0 || this.suppressed !== undefined || this.rewrite !== undefined;
      case Backend.notification:
      case Backend.closeComplete:
        return this.buffered.length > 0;
      default:
        return false;
    }
  }

  stream(type: number): boolean {
    if (type === Backend.notice && this.#skipNotice()) return false;
    if (this.after?.failed !== undefined) return isAsynchronous(type);
    if (type === Backend.copyInResponse) this.copying = true;
    if (isAsynchronous(type)) return true;
    if (this.#skipMessage()) return false;
    this.release();
    return true;
  }

  whole(type: number, message: Buffer): boolean {
    if (this.after?.failed !== undefined) return false;
    if (type === Backend.notice && this.rewrite !== undefined && readSqlState(message) === TAG_NOTICE) {
      this.rewrite = { ...this.rewrite, tag: readError(message).message };
      return false;
    }
    if (type === Backend.notice && (this.suppressed === readSqlState(message) || this.#skipNotice())) return false;
    const isEnd = type === Backend.commandComplete || type === Backend.emptyQuery || type === Backend.portalSuspended;
    const isAwaited = isEnd && ++this.#ended <= this.flushed;
    if (!isAsynchronous(type) && this.#skipMessage()) return false;
    if (isEnd) {
      this.commands++;
      this.copying = false;
      this.release();
    }
    if (this.buffered.length === 0 && (isAsynchronous(type) || this.flushing)) return true;
    const tag = type === Backend.commandComplete ? this.rewrite?.tag : undefined;
    this.buffered.push(tag === undefined ? Buffer.from(message) : commandComplete(tag));
    if (isAwaited) this.release();
    return false;
  }

  release(): void {
    if (this.buffered.length === 0) return;
    this.#release(this.buffered);
    this.buffered = [];
  }

  /**
   * Counts a notice. Returns true if it must be dropped, because an earlier attempt has already sent it to the client.
   */
  #skipNotice(): boolean {
    if ((this.#skip.notices ?? 0) <= 0) {
      this.notices++;
      return false;
    }
    this.#skip.notices = (this.#skip.notices ?? 0) - 1;
    return true;
  }

  #skipMessage(): boolean {
    if (this.#skip.left <= 0) return false;
    this.#skip.left--;
    return true;
  }
}
