import { assert } from '../../runtime/assert.ts';
import { Frontend } from '../../wire/codes.ts';
import { readBind, readStatementName } from '../../wire/frontend-fields.ts';
import { asPiece, type Piece } from '../../wire/message-splitter.ts';
import { FLUSH, INPUT_WINDOW } from '../../wire/router-messages.ts';
import { isAsynchronous } from '../../wire/server-stream.ts';
import { prepareLate, type Exchange } from './exchanges.ts';
import { OwedReplies } from './owed-replies.ts';
import { keyOf, type Statement } from './statements.ts';

/**
 * The messages on one connection to a node. It inserts the router's own messages between those of the client, and
 * removes their replies.
 */
export class NodeChannel {
  readonly #deferred: Map<string, Statement>;
  readonly #output: Buffer[] = [];
  readonly #waiting: Piece[] = [];
  /** The messages for the proxy that wait for the end of a long message. */
  readonly #urgent: Buffer[] = [];
  #isWithinMessage = false;
  /** The bytes for which the proxy has given no credit yet. */
  #untaken = 0;
  /** Defined only while an exchange may be needed, and from a moment at which all messages were answered. */
  #owed: OwedReplies | undefined;
  #exchange: { readonly steps: Exchange; replies: Buffer[] } | undefined;
  /** The waiting message for which an exchange has run. */
  #preparedFor: Piece | undefined;
  /** Whether the last reply, which may arrive in pieces, belongs to the exchange. */
  #isOwnReply = false;

  /** `deferred` are the statements for which the server has only a placeholder. */
  constructor(deferred: readonly Statement[]) {
    this.#deferred = new Map(deferred.map((statement) => [statement.name, statement]));
    if (deferred.length > 0) this.#owed = new OwedReplies();
  }

  get hasBacklog(): boolean {
    return this.#waiting.length > 0;
  }

  takeOutput(): Buffer[] {
    return this.#output.splice(0);
  }

  send(piece: Piece): void {
    if (this.#waiting.length > 0 || !this.#admits(piece)) this.#waiting.push(piece);
    else this.#forward(piece);
  }

  /** Sends a message to the proxy itself, ahead of the waiting messages. */
  sendUrgent(bytes: Buffer): void {
    if (this.#isWithinMessage) this.#urgent.push(bytes);
    else this.#write(bytes);
  }

  addCredit(bytes: number): void {
    this.#untaken = Math.max(0, this.#untaken - bytes);
    this.#sendWaiting();
  }

  /** Begins an exchange, which must return no error. All earlier messages must have been answered. */
  begin(steps: Exchange): void {
    assert(this.#exchange === undefined && !this.hasBacklog, 'an exchange has begun among unanswered messages');
    this.#owed ??= new OwedReplies();
    this.#exchange = { steps, replies: [] };
    this.#resume();
  }

  /** Takes a message from the server, and returns what the client should get in its place, if anything. */
  receive(piece: Piece): Piece | undefined {
    if (this.#owed === undefined || isAsynchronous(piece.type)) return piece;
    if (piece.isFirst) this.#isOwnReply = this.#owed.answer(piece.type);
    if (this.#isOwnReply && piece.isFirst) this.#exchange!.replies.push(piece.bytes);
    const isOwn = this.#isOwnReply;
    // After an error of the client's own, the exchange gets no replies, because the server discards its messages.
    const error = this.#exchange === undefined || this.#owed.awaitsOwn || !piece.isLast ? undefined : this.#resume();
    this.#sendWaiting();
    return isOwn ? error && asPiece(error) : piece;
  }

  /** Runs the exchange until it needs replies. Returns its result if it has ended. */
  #resume(): Buffer | undefined {
    const [exchange, owed] = [this.#exchange!, this.#owed!];
    for (;;) {
      const step = exchange.steps.next(exchange.replies);
      exchange.replies = [];
      if (step.done === true) {
        this.#exchange = undefined;
        if (this.#deferred.size === 0) this.#owed = undefined;
        return step.value;
      }
      for (const [type] of step.value) owed.add(type, true);
      if (!owed.awaitsOwn) continue;
      for (const bytes of step.value) this.#write(bytes);
      if (step.value.at(-1)![0] !== Frontend.sync) this.#write(FLUSH);
      return undefined;
    }
  }

  #sendWaiting(): void {
    let count = 0;
    while (count < this.#waiting.length && this.#admits(this.#waiting[count])) this.#forward(this.#waiting[count++]);
    if (count > 0) this.#waiting.splice(0, count);
  }

  /** Whether a piece may be sent now. If it uses a deferred statement, this begins to prepare that. */
  #admits(piece: Piece): boolean {
    if (!piece.isFirst) return true;
    if (this.#exchange !== undefined || this.#untaken > INPUT_WINDOW) return false;
    const statement = this.#deferred.size === 0 || piece === this.#preparedFor ? undefined : this.#usedBy(piece);
    if (statement === undefined) return true;
    this.#preparedFor = piece;
    this.#exchange = { steps: prepareLate(statement, () => this.#deferred.delete(statement.name)), replies: [] };
    this.#resume();
    return this.#admits(piece);
  }

  #usedBy({ type, bytes }: Piece): Statement | undefined {
    let name: string | undefined;
    if (type === Frontend.bind) name = readBind(bytes, 0, bytes.length)?.statement;
    else if (type === Frontend.describe) name = readStatementName(bytes, 0, bytes.length);
    else if (type === Frontend.query || (type === Frontend.parse && bytes[5] === 0)) this.#deferred.delete('');
    return name === undefined ? undefined : this.#deferred.get(keyOf(name));
  }

  #forward({ type, bytes, isFirst, isLast }: Piece): void {
    assert(isFirst !== this.#isWithinMessage, 'the pieces of a message are out of order');
    if (isFirst) this.#owed?.add(type, false);
    this.#write(bytes);
    this.#isWithinMessage = !isLast;
    if (isLast && this.#urgent.length > 0) for (const urgent of this.#urgent.splice(0)) this.#write(urgent);
  }

  #write(bytes: Buffer): void {
    this.#output.push(bytes);
    this.#untaken += bytes.length;
  }
}
