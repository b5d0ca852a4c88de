import type { ComparisonMessage } from '../cluster/messages.ts';
import type { NodeId } from '../runtime/ids.ts';
import { digestsOf, type Digests, type Range } from './chunk.ts';
import type { ChunkReader } from './chunk-reader.ts';

/** Milliseconds to wait for a peer's digests. The peer may first have to wait for commits and for its other reads. */
const ANSWER_TIMEOUT = 20_000;

/** Requests the digests of a range from other nodes, and answers their requests. */
export class PeerDigests {
  readonly #reader: Pick<ChunkReader, 'read'>;
  readonly #send: (to: NodeId, message: ComparisonMessage) => void;
  readonly #answers = new Map<number, (answer: Extract<ComparisonMessage, { t: 'digests' }>) => void>();
  #lastId = 0;

  constructor(reader: Pick<ChunkReader, 'read'>, send: (to: NodeId, message: ComparisonMessage) => void) {
    this.#reader = reader;
    this.#send = send;
  }

  /**
   * Requests a node's digests of a range. Returns null if the node has nothing to compare, for example because the
   * table was just dropped. Rejects if the node could not read the range.
   */
  ask(node: NodeId, range: Range): Promise<Digests | null> {
    const id = ++this.#lastId;
    const answer = new Promise<Digests | null>((resolve, reject) => {
      const timer = setTimeout(() => reject(new Error(`node ${node} did not answer`)), ANSWER_TIMEOUT).unref();
      this.#answers.set(id, ({ buckets, error }) => {
        clearTimeout(timer);
        if (error === undefined) resolve(buckets === null ? null : Object.fromEntries(buckets));
        else reject(new Error(`node ${node}: ${error}`));
      });
    });
    this.#send(node, { t: 'want-digests', id, ...range });
    return answer.finally(() => this.#answers.delete(id));
  }

  async onMessage(from: NodeId, message: ComparisonMessage): Promise<void> {
    if (message.t === 'digests') return this.#answers.get(message.id)?.(message);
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
