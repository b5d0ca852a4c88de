import type { CloneReceiver } from '../cluster/ports.ts';
import { withTimeout } from '../runtime/deadline.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { CloneMessage, CopyRequest, PeerMessage } from '../cluster/messages.ts';

export interface ClonePiece {
  readonly bytes: Buffer;
  readonly end: boolean;
  /** The donor's estimate of the size of the whole copy, in bytes. */
  readonly total: number;
}

/** The donor's server is incompatible with the requested copy method, for example because of its major version. */
export class IncompatibleDonor extends Error {
  override readonly name = 'IncompatibleDonor';
}

interface Pending {
  readonly donor: NodeId;
  readonly id: number;
  resolve(piece: ClonePiece): void;
  reject(error: Error): void;
  readonly timer: NodeJS.Timeout;
}

/** Bytes to request at a time. */
const PIECE_BYTES = 1024 * 1024;
/** Milliseconds to wait for a piece of the copy. It is long because the donor may first have to run a checkpoint. */
const TIMEOUT = 120_000;
/** Milliseconds between the requests of `keepAlive`. The donor abandons a copy after a minute without requests. */
const KEEPALIVE_INTERVAL = 15_000;

/** Fetches a copy of a donor's data over the peer link, one piece at a time. */
export class CloneClient implements CloneReceiver {
  readonly #send: (to: NodeId, message: PeerMessage) => boolean;
  #pending: Pending | undefined;
  #id = 0;
  #stopped = false;

  constructor(send: (to: NodeId, message: PeerMessage) => boolean) {
    this.#send = send;
  }

  /** Requests the piece at byte offset `from`. Rejects on the donor's error, a broken link or a timeout. */
  read(donor: NodeId, from: number, request: CopyRequest, limit = PIECE_BYTES): Promise<ClonePiece> {
    return new Promise((resolve, reject) => {
      const id = ++this.#id;
      const timer = setTimeout(() => this.#fail('request timed out'), TIMEOUT);
      this.#pending = { donor, id, resolve, reject, timer };
      if (this.#stopped) return this.#fail('stopped');
      if (!this.#send(donor, { t: 'clone', id, from, limit, ...request })) this.#fail('no link');
    });
  }

  /**
   * Waits for `loading`, and meanwhile requests empty pieces of a logical copy so that the donor does not abandon it.
   * Loading one piece can take minutes, as when it completes a schema of thousands of tables.
   */
  async keepAlive(donor: NodeId, from: number, request: CopyRequest, loading: Promise<void>): Promise<void> {
    const settled = Promise.allSettled([loading]).then(() => true);
    while (!(await withTimeout(settled, KEEPALIVE_INTERVAL, false))) await this.read(donor, from, request, 0);
    await loading;
  }

  onAnswer(from: NodeId, { id, clone, end, total, error, unlike }: CloneMessage): void {
    const pending = this.#pending;
    if (pending?.id !== id || pending.donor !== from) return;
    if (error !== undefined) return this.#fail(error, unlike === true ? IncompatibleDonor : Error);
    clearTimeout(pending.timer);
    this.#pending = undefined;
    // Copy the bytes, because `clone` is a view into a receive buffer that is reused.
    pending.resolve({ bytes: Buffer.from(clone), end, total });
  }

  /** Fails the pending request if the link to its donor has gone down. */
  onDown(node: NodeId): void {
    if (this.#pending?.donor === node) this.#fail('the link broke');
  }

  /** Fails the pending request and all later requests. */
  stop(): void {
    this.#stopped = true;
    this.#fail('stopped');
  }

  #fail(reason: string, kind: new (message: string) => Error = Error): void {
    const pending = this.#pending;
    if (pending === undefined) return;
    clearTimeout(pending.timer);
    this.#pending = undefined;
    pending.reject(new kind(`node ${pending.donor}: ${reason}`));
  }
}
