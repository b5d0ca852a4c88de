import { parameterStatus, readParameterStatus } from '../../wire/backend-messages.ts';
import { Backend } from '../../wire/codes.ts';
import { asPiece, isWhole, type Piece } from '../../wire/message-splitter.ts';
import { isAsynchronous } from '../../wire/server-stream.ts';
import type { Journal } from './journal.ts';

/** The bytes of a reply that are withheld until its ReadyForQuery. PostgreSQL's output buffer has the same size. */
const MAX_WITHHELD = 8192;

/** Returns the values of the parameters that determine how a server reads the text of a statement. */
export const readingOf = (parameters: ReadonlyMap<string, string>): string =>
  `${parameters.get('client_encoding')} ${parameters.get('standard_conforming_strings')}`;

/** The messages for a client. It withholds the start of a reply, and records in the journal what the client gets. */
export class ClientOutput {
  readonly #journal: Journal;
  readonly #output: Buffer[] = [];
  /** The parameters that the client has received. */
  readonly #parameters: Map<string, string>;
  #reading: string;
  #withheld: Piece[] = [];
  #withheldBytes = 0;
  #isWithinMessage = false;

  constructor(journal: Journal, parameters: ReadonlyMap<string, string>) {
    this.#journal = journal;
    this.#parameters = new Map(parameters);
    this.#reading = readingOf(parameters);
  }

  /** Whether the client has only the start of a long message. */
  get isWithinMessage(): boolean {
    return this.#isWithinMessage;
  }

  take(): Buffer[] {
    return this.#output.splice(0);
  }

  /** Adds a node's message, which is withheld unless the client may be waiting for it. */
  add(piece: Piece): void {
    const { type, bytes } = piece;
    const { head } = this.#journal;
    this.#withheld.push(piece);
    this.#withheldBytes += bytes.length;
    const isUrgent =
      type === Backend.ready ||
      type === Backend.notice ||
      type === Backend.copyInResponse ||
      (type === Backend.error && (head?.isClosed !== true || head.isMixed));
    if (isUrgent || head === undefined || head.isInteractive || this.#withheldBytes > MAX_WITHHELD || !isWhole(piece))
      this.release();
  }

  release(): void {
    const withheld = this.#withheld;
    this.discard();
    for (const piece of withheld) this.#deliver(piece);
  }

  discard(): void {
    this.#withheld = [];
    this.#withheldBytes = 0;
  }

  /** Sends a message of the router's own, after the withheld ones. */
  send(bytes: Buffer): void {
    this.release();
    this.#deliver(asPiece(bytes));
  }

  /** Reports the parameters in which a new node differs. */
  reportParameters(parameters: ReadonlyMap<string, string>): void {
    for (const [name, value] of parameters)
      if (this.#parameters.get(name) !== value) this.#deliver(asPiece(parameterStatus(name, value)));
  }

  /** Sends the error that ends the session. Withheld replies are dropped, because they may suggest success. */
  end(error: Buffer): void {
    this.discard();
    if (!this.#isWithinMessage) this.#output.push(error);
  }

  #deliver(piece: Piece): void {
    this.#output.push(piece.bytes);
    this.#isWithinMessage = !piece.isLast;
    if (!isAsynchronous(piece.type)) this.#journal.addSeen(piece, this.#reading);
    else if (piece.type === Backend.parameterStatus && isWhole(piece)) {
      const { name, value } = readParameterStatus(piece.bytes);
      this.#reading = readingOf(this.#parameters.set(name, value));
    }
  }
}
