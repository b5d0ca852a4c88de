import { ReplicationStream } from '../../replication/decode/replication-stream.ts';
import { ZERO_LSN, type Lsn } from '../../runtime/ids.ts';
import { quote } from '../../runtime/sql-text.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import type { Definition } from './definition.ts';

/** Bytes that are buffered before reading from the publisher pauses. */
const READ_AHEAD = 1024 * 1024;
const STATUS_INTERVAL = 1000;

/** Reads a subscription's replication slot on the publisher, with backpressure. */
export class PublishedChanges {
  /** The LSN to acknowledge to the publisher, which may then discard the changes before it. */
  confirmed: Lsn = ZERO_LSN;
  readonly #stream: ReplicationStream;
  readonly #received: (Buffer | Lsn)[] = [];
  #size = 0;
  #failure: Error | undefined;
  #wake: (() => void) | undefined;

  constructor(connection: ServerConnection, signal: AbortSignal) {
    this.#stream = new ReplicationStream(connection, {
      message: (bytes, at, end) => {
        this.#size += end - at;
        if (this.#size > READ_AHEAD) this.#stream.pause();
        this.#add(Buffer.from(bytes.subarray(at, end)));
      },
      keepalive: (position) => this.#add(position),
      confirmed: () => this.confirmed,
      closed: (error) => this.#fail(error),
    });
    signal.addEventListener('abort', () => {
      this.#stream.stop();
      this.#fail(signal.reason as Error);
    });
  }

  /**
   * Starts the stream, which sends each transaction whole, in text format and at its commit. The subscription's options
   * binary, streaming and two_phase are ignored, because they do not affect the resulting data.
   */
  start({ slot, publications, origin }: Definition): Promise<void> {
    const options = {
      proto_version: '1',
      publication_names: publications.map(quote).join(',').replaceAll("'", "''"),
      ...(origin !== 'any' && { origin }),
    };
    return this.#stream.start(slot ?? '', options, STATUS_INTERVAL);
  }

  /**
   * Waits for input, and returns everything received since the last call: pgoutput messages, and the LSNs of keepalive
   * messages. The publisher has sent all changes before such an LSN.
   */
  async take(): Promise<(Buffer | Lsn)[]> {
    if (this.#received.length === 0 && this.#failure === undefined)
      await new Promise<void>((resolve) => (this.#wake = resolve));
    if (this.#failure !== undefined) throw this.#failure;
    this.#size = 0;
    this.#stream.resume();
    return this.#received.splice(0);
  }

  #add(received: Buffer | Lsn): void {
    this.#received.push(received);
    this.#wake?.();
  }

  #fail(error: Error): void {
    this.#failure ??= error;
    this.#wake?.();
  }
}
