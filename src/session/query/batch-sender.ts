import type { Rewrite } from '../../sql/kinds.ts';
import { Frontend } from '../../wire/codes.ts';
import { answered } from '../context.ts';
import type { Context, Coroutine } from '../context.ts';
import { SYNC } from '../backend/injected.ts';
import { ClientSegment, PassSegment } from '../backend/segments.ts';
import type { InjectedSegment, Segment, Skip } from '../backend/segments.ts';
import { failureOf } from '../commit/rollback.ts';

/** The state for running a batch again as a write, after it was forwarded as a read and failed. */
export interface Repetition {
  readonly skip: Skip;
  /**
   * The named statements that the first attempt prepared. They still exist on the server, so the second attempt skips
   * their Parse, unless a Close precedes it.
   */
  readonly acknowledged: Set<string>;
}

/**
 * Sends a batch (a client's extended-protocol messages up to its Sync) to the server. The proxy may split the batch
 * into segments with Syncs of its own. Tracks the open segment, the buffered replies, and whether the batch has failed.
 */
export class BatchSender {
  readonly #context: Context;
  readonly #skip: Skip | undefined;
  /** Tracks the messages sent since the last Sync. Undefined if there are none. */
  segment: Segment | undefined;
  /** The BEGIN that the proxy injected for the current implicit transaction, if any. */
  begin: InjectedSegment | undefined;
  /** The replies that are still withheld from the client, normally the last CommandComplete. */
  buffered: Buffer[] = [];
  failed = false;
  #flushing = false;

  constructor(context: Context, open: Segment | undefined, skip: Skip | undefined) {
    this.#context = context;
    this.#skip = skip;
    this.segment = open;
    if (open instanceof PassSegment) open.forwardsReady = false;
  }

  /**
   * Sets `failed` if an error has arrived. Errors of the client's statements have already been forwarded, but an error
   * of the injected BEGIN is sent to the client here.
   */
  checkForErrors(): void {
    if (this.failed) return;
    if (this.begin?.failed !== undefined) this.#context.client.push(failureOf(this.#context, this.begin.failed));
    this.failed = this.begin?.failed !== undefined || this.segment?.failed !== undefined;
  }

  open(): Segment {
    if (this.segment === undefined) {
      this.sendBuffered();
      const segment = this.#context.clientSegment({ after: this.begin, skip: this.#skip });
      segment.flushing = this.#flushing;
      this.segment = this.#context.link.add(segment);
    }
    return this.segment;
  }

  /**
   * Forwards a client's message to the server. `rewrite` is given for an Execute whose statement the proxy rewrote at
   * Parse time. Such an Execute must be the only one between two Syncs.
   */
  forward(bytes: Buffer, start: number, end: number, rewrite?: Rewrite): void {
    const segment = this.open();
    if (segment instanceof ClientSegment) {
      if (rewrite !== undefined) segment.rewrite = rewrite;
      if (bytes[start] === Frontend.execute) segment.executes++;
    }
    this.#context.link.toServer.range(bytes, start, end);
  }

  /** Records whether the client's last message was a Flush. If so, replies are not buffered until it sends more. */
  setFlushing(flushing: boolean): void {
    this.#flushing = flushing;
    if (!(this.segment instanceof ClientSegment)) return;
    this.segment.flushing = flushing;
    if (!flushing) return;
    this.segment.flushed = this.segment.executes;
    this.segment.release();
  }

  sendBuffered(): void {
    this.#context.client.push(...this.buffered);
    this.buffered = [];
  }

  /** Sends a Sync after any forwarded messages, and waits for their replies. Returns false if the batch has failed. */
  *awaitReplies(): Coroutine<boolean> {
    const segment = this.close();
    if (segment !== undefined) {
      yield* answered(segment);
      this.finished(segment);
    }
    return !this.failed;
  }

  close(): Segment | undefined {
    const { segment } = this;
    if (segment === undefined) return undefined;
    segment.closed = true;
    this.#context.link.toServer.push(SYNC);
    this.segment = undefined;
    return segment;
  }

  finished(segment: Segment): void {
    this.checkForErrors();
    if (segment.failed !== undefined) this.failed = true;
    if (!(segment instanceof ClientSegment)) return;
    this.sendBuffered();
    this.buffered = segment.buffered;
    segment.buffered = [];
  }
}
