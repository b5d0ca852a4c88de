import { Backend, Frontend, type TransactionStatus } from '../../wire/codes.ts';
import { isWhole, type Piece } from '../../wire/message-splitter.ts';
import type { CommitIntent, Hazard } from '../../wire/router-messages.ts';
import { ANSWERED, ANSWERS } from './owed-replies.ts';
import { Statements, type Step } from './statements.ts';

/** The bytes that each kept message counts as, beyond its own. */
const OVERHEAD = 100;
/** The bytes of a pipeline that may wait at the node, and so delay an acknowledgment. */
const WINDOW = 64 * 1024;

/** The tags of the commands that take no snapshot for their transaction. */
const WITHOUT_SNAPSHOT = /^(?:BEGIN|START|SET|RESET|SHOW|SAVEPOINT|RELEASE)\b/;
/** The tags of the commands that lock their table for writing. */
const WRITING = /^(?:INSERT|UPDATE|DELETE|MERGE)\b/;

/** A client's messages that one ReadyForQuery answers. */
export class Request {
  /** The messages in both directions. Both lists are empty unless `isKept`. */
  sent: Buffer[] = [];
  seen: Buffer[] = [];
  isKept = true;
  bytes = 0;
  readonly steps: Step[] = [];
  readonly isExtended: boolean;
  /** Whether the Query, FunctionCall or Sync has been sent. */
  isClosed = false;
  /** Whether the client waits for replies before ReadyForQuery, as after Flush and during COPY. */
  isInteractive = false;
  /** Whether a Query has ended extended-protocol messages. If one of those fails, the server skips the Query. */
  isMixed = false;
  /** The extended-protocol messages that have no reply yet. */
  unanswered = 0;
  /** The numbers of CopyInResponse, and of CopyDone and CopyFail. A client may send its data in advance. */
  readonly copies = { begun: 0, ended: 0 };
  /** The portals that the client has bound, less those that it has run to their end. */
  openPortals = 0;
  /** Whether the request is only a DEALLOCATE, whose effect `Statements` follows. */
  isDeallocation = false;
  hasReplies = false;
  hasFailed = false;
  isCancelled = false;
  /** Whether the request has already been sent to a second node. */
  isRepeated = false;
  hazards: Set<Hazard> | undefined;
  /** The last commit that the router has acknowledged, and the number of replies since. */
  commit: { readonly intent: CommitIntent; replies: number } | undefined;
  /** Whether a transaction in the middle of the request may have committed. */
  mayHaveCommitted = false;

  constructor(type: number) {
    this.isExtended = type !== Frontend.query && type !== Frontend.functionCall;
  }

  get awaitsCopyData(): boolean {
    return this.copies.begun > this.copies.ended && !this.hasFailed;
  }

  /** Whether the client has received the end of a statement that may have taken a snapshot. */
  get hasRunQuery(): boolean {
    return this.#hasSeen(Backend.functionCallResponse) || this.#tags.some((tag) => !WITHOUT_SNAPSHOT.test(tag));
  }

  /** Whether a command tag has shown a write. A function can write without that. */
  get hasWritten(): boolean {
    return this.#tags.some((tag) => WRITING.test(tag));
  }

  /** Whether the client has received any result of a statement. */
  get hasResults(): boolean {
    return this.#hasSeen(Backend.dataRow) || this.#hasSeen(Backend.copyData) || this.hasRunQuery;
  }

  get #tags(): string[] {
    return this.seen.filter(([type]) => type === Backend.commandComplete).map((one) => one.toString('latin1', 5));
  }

  #hasSeen(type: number): boolean {
    return this.seen.some((one) => one[0] === type);
  }

  /** Whether the client's next message, of this type, belongs to this request. */
  continuesWith(type: number): boolean {
    return !this.isClosed || isCopy(type) || this.awaitsCopyData;
  }
}

const isCopy = (type: number): boolean =>
  type === Frontend.copyData || type === Frontend.copyDone || type === Frontend.copyFail;

/** The requests since the client was last outside a transaction, with the replies that it has received. */
export class Journal {
  readonly statements = new Statements();
  readonly outstanding: Request[] = [];
  /** The answered requests of the open transaction block, or undefined if they cannot run again. */
  answered: Request[] | undefined = [];
  /** The hazards of the answered requests. */
  readonly hazards = new Set<Hazard>();
  /** The status in the client's last ReadyForQuery. */
  status: TransactionStatus = 'I';
  /** Whether the client is in a transaction block, according also to the command tags since that ReadyForQuery. */
  isInBlock = false;
  /** True once replies can no longer be matched with their requests. The journal is then empty. */
  isDisabled = false;
  readonly #limit: number;
  #answeredBytes = 0;
  /** The bytes of the outstanding requests other than the first. */
  #pipelined = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get head(): Request | undefined {
    return this.outstanding.at(0);
  }

  /** Whether the answered requests may have taken a snapshot or a lock. */
  get hasRunQuery(): boolean {
    return this.answered?.some(({ hasRunQuery }) => hasRunQuery) === true;
  }

  /** Whether a message may be sent now. Unless `mayPipeline`, a new request waits for all replies. */
  admits({ type, bytes, isFirst }: Piece, mayPipeline: boolean): boolean {
    const last = this.outstanding.at(-1);
    if (last === undefined || !isFirst) return true;
    if (type === Frontend.terminate) return this.outstanding[0].continuesWith(type);
    const continues = last.continuesWith(type);
    if (continues && last === this.head) return true;
    // After COPY data, only CopyInResponse shows whether a Sync begins a new request.
    return (continues || (mayPipeline && last.copies.ended === 0)) && this.#pipelined + bytes.length <= WINDOW;
  }

  addSent(piece: Piece): void {
    const { type, isFirst, isLast } = piece;
    let request = this.outstanding.at(-1);
    if (this.isDisabled || type === Frontend.terminate) return;
    if (request?.continuesWith(type) !== true) {
      // The server ignores the rest of a failed COPY, and has nothing to flush.
      if (isCopy(type) || type === Frontend.flush) return;
      this.outstanding.push((request = new Request(type)));
    }
    this.#keep(request, request.sent, piece);
    const step = isFirst && !request.hasFailed ? this.statements.stepOf(piece) : undefined;
    if (step !== undefined) request.steps.push(step);
    request.isDeallocation ||= step?.type === Frontend.query && !request.isExtended;
    if (ANSWERED.has(type)) request.unanswered += Number(isFirst);
    else if (type === Frontend.flush) request.isInteractive = true;
    else if (type === Frontend.copyDone || type === Frontend.copyFail) request.copies.ended++;
    else if (type === Frontend.sync) request.isClosed ||= !request.awaitsCopyData;
    else if (type === Frontend.query || type === Frontend.functionCall) {
      request.isClosed = isLast;
      request.isMixed = request.isExtended;
      if (request.isMixed && request.hasFailed) this.disable();
    }
  }

  /** Records a reply other than an asynchronous message. */
  addSeen(piece: Piece, reading: string): void {
    const { type, bytes } = piece;
    const { head } = this;
    if (head === undefined) return;
    head.hasReplies = true;
    this.#keep(head, head.seen, piece);
    if (!piece.isFirst || type === Backend.dataRow) return;
    if (head.unanswered > 0 && ANSWERS.has(type)) head.unanswered--;
    if (type === Backend.bindComplete) head.openPortals++;
    else if (type === Backend.commandComplete || type === Backend.emptyQuery || type === Backend.error)
      head.openPortals = Math.max(0, head.openPortals - 1);
    if (head.steps.length > 0) this.statements.answer(head.steps, bytes, reading);
    if (!head.isKept) this.statements.settle();
    if (type === Backend.ready) this.#complete(head, String.fromCharCode(bytes[5]) as TransactionStatus);
    else if (type === Backend.copyInResponse) this.#beginCopy(head);
    else if (type === Backend.commandComplete) this.isInBlock ||= beginsBlock(bytes);
    else if (type === Backend.error) {
      head.hasFailed = true;
      if (head.isMixed && head.unanswered > 0) this.disable();
    }
  }

  /** The proxy does not say which request has the hazard. */
  addHazard(hazard: Hazard): void {
    for (const request of this.outstanding)
      if (hazard !== 'lasting' || !request.isDeallocation) (request.hazards ??= new Set()).add(hazard);
  }

  addCommit(intent: CommitIntent): void {
    const { head } = this;
    if (head === undefined) return this.disable();
    // If the earlier announcement had a reply, its commit has failed, and the proxy has retried the statement.
    head.mayHaveCommitted ||= head.commit !== undefined && head.commit.intent.reply === undefined;
    head.commit = { intent, replies: 0 };
  }

  /** Forgets the answered requests, which will not run again. */
  abandonBlock(): void {
    this.answered = this.status === 'I' ? [] : undefined;
    this.#answeredBytes = 0;
    this.statements.settle();
  }

  disable(): void {
    this.isDisabled = true;
    this.outstanding.length = 0;
  }

  /** In the extended protocol, the server ignores the Sync that precedes the data. */
  #beginCopy(head: Request): void {
    head.isInteractive = true;
    head.copies.begun++;
    if (!head.isExtended || head.isMixed) return;
    const isPipelined = !head.awaitsCopyData && head.isClosed && head.sent.at(-1)?.[0] !== Frontend.copyDone;
    if (this.outstanding.length > 1 || isPipelined) return this.disable();
    head.isClosed = false;
  }

  #keep(request: Request, list: Buffer[], piece: Piece): void {
    const size = piece.bytes.length + OVERHEAD;
    request.bytes += size;
    if (request !== this.head) this.#pipelined += size;
    if (!request.isKept) return;
    list.push(piece.bytes);
    if (request.bytes <= this.#limit && isWhole(piece)) return;
    request.isKept = false;
    request.sent = [];
    request.seen = [];
  }

  #complete(request: Request, status: TransactionStatus): void {
    this.outstanding.shift();
    this.#pipelined -= this.head?.bytes ?? 0;
    this.status = status;
    this.isInBlock = status !== 'I';
    if (status === 'I') {
      if (this.hazards.size > 0) this.hazards.clear();
      return this.abandonBlock();
    }
    for (const hazard of request.hazards ?? []) this.hazards.add(hazard);
    this.#answeredBytes += request.bytes;
    const hasCommitted = request.commit !== undefined || request.mayHaveCommitted;
    // Without its error, a cancelled statement would run to its end, and a COPY would wait for more data.
    const wasCutShort = request.hasFailed && (request.isCancelled || request.copies.begun > 0);
    // The remaining rows of a portal would come from another snapshot.
    const isRepeatable = request.isKept && !hasCommitted && !wasCutShort && request.openPortals === 0;
    if (this.answered === undefined || !isRepeatable || this.#answeredBytes > this.#limit) this.abandonBlock();
    else this.answered.push(request);
  }
}

/** Recognizes the command tags BEGIN and START TRANSACTION by their first letters. */
const beginsBlock = (complete: Buffer): boolean =>
  complete[5] === 0x42 || (complete[5] === 0x53 && complete[6] === 0x54);
