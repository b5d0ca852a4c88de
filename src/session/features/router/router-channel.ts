import { Effect } from '../../../sql/session-effects.ts';
import { Frontend } from '../../../wire/codes.ts';
import { MessageSplitter, type Piece } from '../../../wire/message-splitter.ts';
import {
  ACKNOWLEDGMENT,
  FLUSH,
  INPUT_WINDOW,
  readRouterMessage,
  ROUTER_MESSAGE,
  routerMessage,
} from '../../../wire/router-messages.ts';
import type { FromRouter, ToRouter } from '../../../wire/router-messages.ts';
import type { ContextWith } from '../../context.ts';
import { PieceQueue } from './piece-queue.ts';

/** The longest message whose text is analyzed, in bytes. */
const MAX_ANALYZED = 4 * 1024 * 1024;
const HAZARDS = [
  ['lock', Effect.lock | Effect.explicitLock],
  ['lasting', Effect.lasting],
  ['external', Effect.external],
] as const;

interface Handlers {
  /** Returns the effects of a client's message, before the session gets it. Undefined if they are not known yet. */
  examine(piece: Piece): number | undefined;
  /** Returns the message that the session gets in place of the client's. */
  rewrite(piece: Piece): Piece;
  request(message: FromRouter | ToRouter): void;
}

/** Exchanges messages with a router, and passes the client's messages on once the router knows their hazards. */
export class RouterChannel {
  /** The number of bytes that have been passed to the session. */
  passed = 0;
  readonly #context: ContextWith<'stream'>;
  readonly #handlers: Handlers;
  readonly #splitter = new MessageSplitter(MAX_ANALYZED);
  readonly #waiting = new PieceQueue();
  /** Whether the hazards of the first waiting message have been sent. */
  #isAnnounced = false;
  /** Whether the effects of the first waiting message are not known yet. */
  #awaitsAnalysis = false;
  #unacknowledged = 0;
  /** Whether the server has got a Flush since it last sent something. */
  #hasFlushed = false;
  /** The bytes of input for which the router has no credit yet. Undefined until it sends `describe`. */
  #uncredited: number | undefined;

  constructor(context: ContextWith<'stream'>, handlers: Handlers) {
    this.#context = context;
    this.#handlers = handlers;
  }

  get awaitsAcknowledgment(): boolean {
    return this.#unacknowledged > 0;
  }

  /** The bytes that the session cannot take yet. After login, an incomplete message does not count. */
  get backlog(): number {
    return this.#waiting.bytes + (this.#context.activity.state === 'authenticating' ? this.#splitter.buffered : 0);
  }

  /** Call this only at a message boundary. */
  send(message: ToRouter): void {
    if (message.t === 'commit' || (message.t === 'hazard' && message.hazard === 'external')) this.#unacknowledged++;
    this.#context.client.sendNow(routerMessage(message));
  }

  sendHazards(effects: number): void {
    if (effects === 0) return;
    for (const [hazard, causes] of HAZARDS) if ((effects & causes) !== 0) this.send({ t: 'hazard', hazard });
  }

  beginCredit(): void {
    this.#uncredited ??= 0;
  }

  /** Called when the session has room for more input. */
  sendCredit(): void {
    const bytes = this.#uncredited ?? 0;
    if (bytes < INPUT_WINDOW / 4 || !this.#canSend()) return;
    this.#uncredited = 0;
    this.send({ t: 'credit', bytes });
  }

  receive(chunk: Buffer): void {
    if (this.#uncredited !== undefined) this.#uncredited += chunk.length;
    const pieces: Piece[] = [];
    for (const piece of this.#splitter.push(chunk)) {
      if (piece.type === ROUTER_MESSAGE && this.awaitsAcknowledgment && piece.bytes.equals(ACKNOWLEDGMENT))
        this.#unacknowledged--;
      else pieces.push(piece);
    }
    this.#waiting.add(pieces);
    this.#advance();
  }

  /** Called when the server has sent something. */
  serverHasSent(): void {
    this.#hasFlushed = false;
    this.#advance();
  }

  /** Called when the session is woken. */
  resume(): void {
    if (!this.#awaitsAnalysis) return;
    this.#awaitsAnalysis = false;
    this.#advance();
  }

  #advance(): void {
    const requests: Buffer[] = [];
    const admits = (piece: Piece): boolean => this.#admits(piece);
    for (let piece; (piece = this.#waiting.takeIf(admits)) !== undefined;) {
      if (piece.type === ROUTER_MESSAGE) requests.push(piece.bytes);
      else {
        const { bytes } = this.#handlers.rewrite(piece);
        this.passed += bytes.length;
        this.#context.stream.push(bytes);
      }
    }
    for (const request of requests) this.#handlers.request(readRouterMessage(request));
  }

  /**
   * Whether the router has received whole messages only. PostgreSQL sends its buffer when that is full, even within a
   * message, and could then wait for the input that is held here. A Flush makes it send the rest.
   */
  #canSend(): boolean {
    const { link, stream } = this.#context;
    if (link.midMessage && !this.#hasFlushed && stream.rest === 0) {
      link.toServer.push(FLUSH);
      this.#hasFlushed = true;
    }
    return !link.midMessage;
  }

  #admits(piece: Piece): boolean {
    if (this.#context.activity.state === 'authenticating') return piece.type === Frontend.password;
    if (!piece.isFirst) return true;
    if (!this.#isAnnounced) {
      if (!this.#canSend()) return false;
      const found = this.#handlers.examine(piece);
      this.#awaitsAnalysis = found === undefined;
      if (found === undefined) return false;
      // A router cannot acknowledge in the middle of a long message. It never sends such a message again.
      const effects = found & (piece.isLast ? ~0 : ~Effect.external);
      this.sendHazards(effects);
      if ((effects & Effect.external) === 0) return true;
    }
    this.#isAnnounced = this.awaitsAcknowledgment;
    return !this.#isAnnounced;
  }
}
