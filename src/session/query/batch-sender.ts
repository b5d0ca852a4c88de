import type { Instead } from '../../sql/kinds.ts';
import { Frontend } from '../../wire/codes.ts';
import { answered } from '../context.ts';
import type { Context, Procedure } from '../context.ts';
import { SYNC } from '../backend/injected.ts';
import { ClientSegment, PassSegment } from '../backend/segments.ts';
import type { InjectedSegment, Segment, Skip } from '../backend/segments.ts';
import { failureOf } from '../commit/rollback.ts';

/** A batch that was passed on as a read and is repeated as a write. */
export interface Repetition {
  readonly skip: Skip;
  /** Named statements that the server has already, until they are closed: to be left out. */
  readonly acknowledged: Set<string>;
}

/**
 * The way of one batch to the server: the segment that is open, what is held back of its answers, and whether it
 * failed.
 */
export class BatchSender {
  readonly #context: Context;
  readonly #skip: Skip | undefined;
  /** What the client's messages are being sent in. */
  segment: Segment | undefined;
  /** The BEGIN before it, if it is the session's own. */
  begin: InjectedSegment | undefined;
  /** Ends of answers that are held back while the batch goes on. */
  held: Buffer[] = [];
  failed = false;
  #flushing = false;

  constructor(context: Context, open: Segment | undefined, skip: Skip | undefined) {
    this.#context = context;
    this.#skip = skip;
    this.segment = open;
    if (open instanceof PassSegment) open.tellsReady = false;
  }

  /** Notices an error that has come in the meantime. The client knows its own; that of the BEGIN it must be told. */
  look(): void {
    if (this.failed) return;
    if (this.begin?.failed !== undefined) this.#context.client.push(failureOf(this.#context, this.begin.failed));
    this.failed = this.begin?.failed !== undefined || this.segment?.failed !== undefined;
  }

  open(): Segment {
    if (this.segment === undefined) {
      this.releaseHeld();
      const segment = this.#context.clientSegment({ after: this.begin, skip: this.#skip });
      segment.flushing = this.#flushing;
      this.segment = this.#context.link.add(segment);
    }
    return this.segment;
  }

  /** `instead`: of an Execute between two cuts, whose Parse was given another text. */
  forward(bytes: Buffer, start: number, end: number, instead?: Instead): void {
    const segment = this.open();
    if (segment instanceof ClientSegment) {
      if (instead !== undefined) segment.instead = instead;
      if (bytes[start] === Frontend.execute) segment.executes++;
    }
    this.#context.link.toServer.range(bytes, start, end);
  }

  /** The client waits for all there is so far: nothing is held back until it sends more. */
  setFlushing(flushing: boolean): void {
    this.#flushing = flushing;
    if (!(this.segment instanceof ClientSegment)) return;
    this.segment.flushing = flushing;
    if (!flushing) return;
    this.segment.flushed = this.segment.executes;
    this.segment.release();
  }

  releaseHeld(): void {
    this.#context.client.push(...this.held);
    this.held = [];
  }

  /** Ends what was sent so far by a Sync and waits for the answers. False where the batch has failed. */
  *cut(): Procedure<boolean> {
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
    this.look();
    if (segment.failed !== undefined) this.failed = true;
    if (!(segment instanceof ClientSegment)) return;
    this.releaseHeld();
    this.held = segment.held;
    segment.held = [];
  }
}
