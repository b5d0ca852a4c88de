import { setTimeout as sleep } from 'node:timers/promises';
import type { HandoverMessage } from '../cluster/messages.ts';
import type { NodeId } from '../runtime/ids.ts';
import { TokenBucket } from '../runtime/token-bucket.ts';
import type { ClaimWriter } from './claim-writer.ts';

/** Milliseconds after which a statement runs with the node's reserve instead. */
const PATIENCE = 2000;
/** The front may have passed its block on to a third node. */
const ATTEMPTS = 3;
/** Milliseconds for a statement that has just been allowed to run to reach nextval(). */
const HEAD_START = 3;
/** How many blocks a node asks for at once, and then per second. Each takes a commit. */
const [BURST, PER_SECOND] = [50, 5];

export interface HandoversOptions {
  readonly writer: Pick<ClaimWriter, 'run' | 'commit' | 'keep'>;
  readonly isMember: (node: NodeId) => boolean;
  readonly send: (to: NodeId, message: HandoverMessage) => void;
  /** This node is about to lose a block. */
  readonly changing: () => void;
}

interface Front {
  readonly sequence: string;
  readonly node: NodeId;
}

/** Asks the front of a sequence for its block, and answers such requests (catalog/sql/sequence-order.ts). */
export class Handovers {
  readonly #options: HandoversOptions;
  readonly #requests = new TokenBucket(BURST, PER_SECOND);
  /** By database and target. */
  readonly #fetching = new Map<string, Promise<void>>();
  /** By database and sequence: resolves when the statement that has asked has had its head start. */
  readonly #awaited = new Map<string, Promise<unknown>>();
  readonly #answers = new Map<number, (isDone: boolean) => void>();
  #lastId = 0;

  constructor(options: HandoversOptions) {
    this.#options = options;
  }

  /** Tries to make this node the front of the sequences of a table, or of a sequence. Never rejects. */
  fetch(database: string, target: string): Promise<void> {
    const key = JSON.stringify([database, target]);
    const known = this.#fetching.get(key);
    if (known !== undefined) return known;
    const fetched = this.#fetch(database, target).finally(() => this.#fetching.delete(key));
    this.#fetching.set(key, fetched);
    return fetched;
  }

  async #fetch(database: string, target: string): Promise<void> {
    const { writer, isMember } = this.#options;
    const asked = new Set<string>();
    const query = { name: 'fronts', text: 'SELECT * FROM multimaster.find_fronts($1)', values: [target] };
    for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
      const found = await writer.run(database, (client) => client.ask<Front>(query));
      const fronts = (found?.rows ?? []).filter((one) => isMember(one.node) && !asked.has(JSON.stringify(one)));
      for (const front of fronts) asked.add(JSON.stringify(front));
      if (fronts.length === 0 || !this.#requests.take(performance.now())) return;
      if ((await Promise.all(fronts.map((front) => this.#ask(database, front)))).every(Boolean)) return;
    }
  }

  #ask(database: string, { sequence, node }: Front): Promise<boolean> {
    const id = ++this.#lastId;
    const answer = new Promise<boolean>((resolve) => this.#answers.set(id, resolve));
    const isDone = withPatience(answer, false).finally(() => this.#answers.delete(id));
    const key = JSON.stringify([database, sequence]);
    const started = isDone.then(async () => {
      await sleep(HEAD_START);
      if (this.#awaited.get(key) === started) this.#awaited.delete(key);
    });
    this.#awaited.set(key, started);
    this.#options.send(node, { t: 'want-block', id, database, sequence });
    return isDone;
  }

  async onMessage(from: NodeId, message: HandoverMessage): Promise<void> {
    if (message.t === 'block-answer') return this.#answers.get(message.id)?.(message.isDone);
    const { writer, send, changing } = this.#options;
    const { id, database, sequence } = message;
    const call = { sql: 'multimaster.hand_over(pg_catalog.to_regclass($1), $2)', values: [sequence, from] };
    await this.#awaited.get(JSON.stringify([database, sequence]));
    writer.keep(database);
    const claims = await writer.run(database, async (client) => {
      changing();
      await sleep(HEAD_START);
      return await writer.commit(client, database, call);
    });
    send(from, { t: 'block-answer', id, isDone: claims?.told !== undefined });
  }
}

/** Resolves with `otherwise` if the result takes too long. */
export function withPatience<Result>(result: Promise<Result>, otherwise: Result): Promise<Result> {
  return new Promise((resolve) => {
    const timer = setTimeout(resolve, PATIENCE, otherwise).unref();
    void result.then(resolve).finally(() => clearTimeout(timer));
  });
}
