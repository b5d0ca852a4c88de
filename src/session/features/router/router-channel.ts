import { Effect } from '../../../sql/session-effects.ts';
import { Frontend } from '../../../wire/codes.ts';
import { MessageSplitter, type Piece } from '../../../wire/message-splitter.ts';
import { ACKNOWLEDGMENT, readRouterMessage, ROUTER_MESSAGE, routerMessage } from '../../../wire/router-messages.ts';
import type { FromRouter, ToRouter } from '../../../wire/router-messages.ts';
import type { Context } from '../../context.ts';

/** The longest message whose text is analyzed, in bytes. All sessions of the process wait meanwhile. */
const MAX_ANALYZED = 4 * 1024 * 1024;
const HAZARDS = ['lock', 'lasting', 'external'] as const;

interface Handlers {
  /** Returns the effects of a client's message, before the session gets it. */
  examine(piece: Piece): number;
  request(message: FromRouter | ToRouter): void;
}

/** Exchanges messages with a router, and passes the client's messages on once the router knows their hazards. */
export class RouterChannel {
  /** The number of bytes that have been passed to the session. */
  passed = 0;
  readonly #context: Context;
  readonly #handlers: Handlers;
  readonly #splitter = new MessageSplitter(MAX_ANALYZED);
  readonly #waiting: Piece[] = [];
  #waitingBytes = 0;
  /** Whether the hazards of the first waiting message have been sent. */
  #isAnnounced = false;
  #unacknowledged = 0;

  constructor(context: Context, handlers: Handlers) {
    this.#context = context;
    this.#handlers = handlers;
  }

  get awaitsAcknowledgment(): boolean {
    return this.#unacknowledged > 0;
  }

  /** The bytes that the session cannot take yet. After login, an incomplete message does not count. */
  get backlog(): number {
    return this.#waitingBytes + (this.#context.activity.state === 'authenticating' ? this.#splitter.buffered : 0);
  }

  /** Call this only at a message boundary. */
  send(message: ToRouter): void {
    if (message.t === 'commit' || (message.t === 'hazard' && message.hazard === 'external')) this.#unacknowledged++;
    this.#context.client.sendNow(routerMessage(message));
  }

  sendHazards(effects: number): void {
    if (effects === 0) return;
    for (const hazard of HAZARDS) if ((effects & Effect[hazard]) !== 0) this.send({ t: 'hazard', hazard });
  }

  receive(chunk: Buffer): void {
    for (const piece of this.#splitter.push(chunk)) {
      if (piece.type === ROUTER_MESSAGE && this.awaitsAcknowledgment && piece.bytes.equals(ACKNOWLEDGMENT))
        this.#unacknowledged--;
      else {
        this.#waiting.push(piece);
        this.#waitingBytes += piece.bytes.length;
      }
    }
    this.advance();
  }

  advance(): void {
    let count = 0;
    const requests: Buffer[] = [];
    for (; count < this.#waiting.length && this.#admits(this.#waiting[count]); count++) {
      const { type, bytes } = this.#waiting[count];
      this.#waitingBytes -= bytes.length;
      if (type === ROUTER_MESSAGE) requests.push(bytes);
      else {
        this.passed += bytes.length;
        this.#context.stream.push(bytes);
      }
    }
    if (count > 0) this.#waiting.splice(0, count);
    for (const request of requests) this.#handlers.request(readRouterMessage(request));
  }

  #admits(piece: Piece): boolean {
    if (this.#context.activity.state === 'authenticating') return piece.type === Frontend.password;
    if (!piece.isFirst) return true;
    if (!this.#isAnnounced) {
      if (this.#context.link.midMessage) return false;
      // A router cannot acknowledge in the middle of a long message. It never sends such a message again.
      const effects = this.#handlers.examine(piece) & (piece.isLast ? ~0 : ~Effect.external);
      this.sendHazards(effects);
      if ((effects & Effect.external) === 0) return true;
    }
    this.#isAnnounced = this.awaitsAcknowledgment;
    return !this.#isAnnounced;
  }
}
