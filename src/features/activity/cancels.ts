import type { CancelMessage } from '../../cluster/messages.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { Logger } from '../../runtime/log.ts';
import { PendingRequests } from '../../runtime/pending-requests.ts';
import { TokenBucket } from '../../runtime/token-bucket.ts';

/** The rate is limited because a cancel request needs no login. */
const [BURST, PER_SECOND] = [1000, 200];
const ANSWER_TIMEOUT = 5000;
const WARNING_INTERVAL = 60_000;

interface Options {
  /** The other data nodes and followers. */
  readonly peers: () => readonly NodeId[];
  /** Whether the client waits for a node's answer. A member's client never waits for a follower. */
  readonly isAwaited: (node: NodeId) => boolean;
  readonly send: (to: NodeId, message: CancelMessage) => boolean;
  /** Resolves to false if no session of this node has the process ID and the key. */
  readonly cancelHere: (pid: number, key: Buffer) => Promise<boolean>;
  readonly log: Pick<Logger, 'warn'>;
}

/** Forwards the cancel requests that a balancer has sent to another node than their session's. */
export class Cancels {
  readonly #options: Options;
  readonly #rate = new TokenBucket(BURST, PER_SECOND);
  readonly #requests = new PendingRequests<boolean>();
  #warnedAt = -Infinity;

  constructor(options: Options) {
    this.#options = options;
  }

  /** Resolves to true as soon as a node has signalled the session, so that a silent node does not delay the client. */
  forward(pid: number, key: Buffer): Promise<boolean> {
    if (!this.#rate.take(performance.now())) {
      this.#warn(`this node gets more than ${PER_SECOND} cancel requests a second`);
      return Promise.resolve(false);
    }
    return new Promise((resolve) => {
      const { peers, isAwaited } = this.#options;
      const asked = peers().flatMap((node) => {
        const answered = this.#ask(node, pid, key).then((isFound) => (isFound ? resolve(true) : undefined));
        return isAwaited(node) ? [answered] : [];
      });
      void Promise.all(asked).then(() => resolve(false));
    });
  }

  async onMessage(from: NodeId, message: CancelMessage): Promise<void> {
    if (message.t === 'cancel-answer') {
      this.#requests.onAnswer(from, message.id, message.isFound);
      return;
    }
    const { cancelHere, send } = this.#options;
    const isFound = await cancelHere(message.pid, Buffer.from(message.key)).catch((error: unknown) => {
      this.#warn((error as Error).message);
      return false;
    });
    send(from, { t: 'cancel-answer', id: message.id, isFound });
  }

  async #ask(node: NodeId, pid: number, key: Buffer): Promise<boolean> {
    const { send, isAwaited } = this.#options;
    try {
      return await this.#requests.ask(node, ANSWER_TIMEOUT, (id) => send(node, { t: 'cancel', id, pid, key }));
    } catch (error) {
      if (isAwaited(node)) this.#warn((error as Error).message);
      return false;
    }
  }

  #warn(reason: string): void {
    if (performance.now() - this.#warnedAt < WARNING_INTERVAL) return;
    this.#warnedAt = performance.now();
    this.#options.log.warn(`could not forward a cancel request: ${reason}`);
  }
}
