import type { ComparisonMessage } from '../../cluster/messages.ts';
import type { NodeId } from '../../runtime/ids.ts';
import { PendingRequests } from '../../runtime/pending-requests.ts';
import { digestsOf, type Digests, type Range } from './chunk.ts';
import type { ChunkReader } from './chunk-reader.ts';

/** Milliseconds to wait for a peer's digests. The peer may first have to wait for commits and for its other reads. */
const ANSWER_TIMEOUT = 20_000;

/** Requests the digests of a range from other nodes, and answers their requests. */
export class PeerDigests {
  readonly #reader: Pick<ChunkReader, 'read'>;
  readonly #send: (to: NodeId, message: ComparisonMessage) => boolean;
  readonly #requests = new PendingRequests<Extract<ComparisonMessage, { t: 'digests' }>>();

  constructor(reader: Pick<ChunkReader, 'read'>, send: (to: NodeId, message: ComparisonMessage) => boolean) {
    this.#reader = reader;
    this.#send = send;
  }

  /**
   * Requests a node's digests of a range. Returns null if the node has nothing to compare, for example because the
   * table was just dropped. Rejects if the node could not read the range.
   */
  async ask(node: NodeId, range: Range): Promise<Digests | null> {
    const send = (id: number): boolean => this.#send(node, { t: 'want-digests', id, ...range });
    const { buckets, error } = await this.#requests.ask(node, ANSWER_TIMEOUT, send);
    if (error !== undefined) throw new Error(`node ${node}: ${error}`);
    return buckets === null ? null : Object.fromEntries(buckets);
  }

  async onMessage(from: NodeId, message: ComparisonMessage): Promise<void> {
    if (message.t === 'digests') {
      this.#requests.onAnswer(from, message.id, message);
      return;
    }
    const { id } = message;
    try {
      const chunk = await this.#reader.read(message);
      const buckets = chunk && (Object.entries(digestsOf(chunk)) as [string, string][]);
      this.#send(from, { t: 'digests', id, buckets });
    } catch (error) {
      this.#send(from, { t: 'digests', id, buckets: null, error: (error as Error).message });
    }
  }
}
