import type { CloneReceiver } from '../../cluster/ports.ts';
import { withTimeout } from '../../runtime/deadline.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { PendingRequests } from '../../runtime/pending-requests.ts';
import { Lifecycle } from '../../runtime/lifecycle.ts';
import type { CloneMessage, CopyRequest, PeerMessage } from '../../cluster/messages.ts';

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

/** Bytes to request at a time. */
const PIECE_BYTES = 1024 * 1024;
/** Milliseconds to wait for a piece of the copy. It is long because the donor may first have to run a checkpoint. */
const TIMEOUT = 120_000;
/** Milliseconds between the requests of `keepAlive`. The donor abandons a copy after a minute without requests. */
const KEEPALIVE_INTERVAL = 15_000;

const STOPPED = 'the copy was stopped';

/** Fetches a copy of a donor's data over the peer link, one piece at a time. */
export class CloneClient implements CloneReceiver {
  readonly #send: (to: NodeId, message: PeerMessage) => boolean;
  readonly #requests = new PendingRequests<Omit<CloneMessage, 'clone'> & ClonePiece>();
  readonly #lifecycle = new Lifecycle();

  constructor(send: (to: NodeId, message: PeerMessage) => boolean) {
    this.#send = send;
  }

  /** Requests the piece at byte offset `from`. Rejects on the donor's error, a broken link or a timeout. */
  async read(donor: NodeId, from: number, request: CopyRequest, limit = PIECE_BYTES): Promise<ClonePiece> {
    if (this.#lifecycle.isStopped()) throw new Error(STOPPED);
    const send = (id: number): boolean => this.#send(donor, { t: 'clone', id, from, limit, ...request });
    const { bytes, end, total, error, unlike } = await this.#requests.ask(donor, TIMEOUT, send);
    if (error !== undefined) throw new (unlike === true ? IncompatibleDonor : Error)(`node ${donor}: ${error}`);
    return { bytes, end, total };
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

  onAnswer(from: NodeId, { clone, ...answer }: CloneMessage): void {
    // Copy the bytes, because `clone` is a view into a receive buffer that is reused.
    this.#requests.onAnswer(from, answer.id, { ...answer, bytes: Buffer.from(clone) });
  }

  /** Fails the pending request if the link to its donor has gone down. */
  onDown(node: NodeId): void {
    this.#requests.onLinkDown(node);
  }

  /** Fails the pending request and all later requests. */
  stop(): void {
    this.#lifecycle.stop();
    this.#requests.rejectAll(new Error(STOPPED));
  }
}
