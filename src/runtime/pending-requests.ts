import type { NodeId } from './ids.ts';

/** A request could not be sent, or its link has broken since. */
export class NoLink extends Error {
  constructor(node: NodeId) {
    super(`there is no link to node ${node}`);
  }
}

interface Pending<Answer> {
  readonly node: NodeId;
  readonly resolve: (answer: Answer) => void;
  readonly reject: (error: Error) => void;
}

/** The requests to other nodes that await an answer. An answer carries the ID of its request. */
export class PendingRequests<Answer> {
  readonly #pending = new Map<number, Pending<Answer>>();
  #lastId = 0;

  /** Calls `send` with a new ID. Rejects if that returns false, or if no answer arrives in `timeout` milliseconds. */
  async ask(node: NodeId, timeout: number, send: (id: number) => boolean): Promise<Answer> {
    const id = ++this.#lastId;
    let timer: NodeJS.Timeout | undefined;
    try {
      return await new Promise<Answer>((resolve, reject) => {
        timer = setTimeout(() => reject(new Error(`node ${node} did not answer in time`)), timeout).unref();
        this.#pending.set(id, { node, resolve, reject });
        if (!send(id)) reject(new NoLink(node));
      });
    } finally {
      clearTimeout(timer);
      this.#pending.delete(id);
    }
  }

  /** Ignores an answer that is late, or that comes from a node that was not asked. */
  onAnswer(from: NodeId, id: number, answer: Answer): void {
    const pending = this.#pending.get(id);
    if (pending?.node === from) pending.resolve(answer);
  }

  onLinkDown(peer: NodeId): void {
    for (const { node, reject } of this.#pending.values()) if (node === peer) reject(new NoLink(node));
  }

  rejectAll(error: Error): void {
    for (const { reject } of this.#pending.values()) reject(error);
  }
}
