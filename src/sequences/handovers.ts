import { setTimeout as sleep } from 'node:timers/promises';
import type { HandoverMessage } from '../cluster/messages.ts';
import type { NodeId } from '../runtime/ids.ts';
import type { Logger } from '../runtime/log.ts';
import { PendingRequests } from '../runtime/pending-requests.ts';
import { TokenBucket } from '../runtime/token-bucket.ts';
import type { SafetyNames } from '../sql/names.ts';
import type { AllocationWriter } from './allocation-writer.ts';

/** Milliseconds that a statement waits for a handover. After that, it uses this node's own sequence block. */
export const HANDOVER_TIMEOUT = 2000;
/** Maximum attempts to obtain a sequence block. The node that is asked may already have handed it to a third node. */
const ATTEMPTS = 3;
/** Milliseconds by which a handover is delayed, so that a statement that has just started can reach nextval(). */
const HEAD_START = 3;
/**
 * How many milliseconds this node waits after a failed handover before it asks again, because simultaneous attempts of
 * several nodes conflict. Applies only if the node is already using a sequence block of its own.
 */
const BACKOFF = 2000;
/** The rate limit for a node's handover requests, each of which costs a commit. */
const [BURST, PER_SECOND] = [50, 5];

export interface HandoversOptions {
  readonly writer: Pick<AllocationWriter, 'run' | 'commit' | 'keepOpen'>;
  readonly isMember: (node: NodeId) => boolean;
  readonly send: (to: NodeId, message: HandoverMessage) => boolean;
  readonly log: Logger;
  /** Returns the cached facts about a database's schema. */
  readonly safety: (database: string) => SafetyNames | undefined;
  /**
   * Called before this node hands a sequence block to another node. Returns the latest time at which a statement can
   * have started that relies on the block.
   */
  readonly beforeHandover: () => number;
}

interface Front {
  readonly sequence: string;
  readonly node: NodeId;
  /** Whether the local node has taken values from its sequence block. It then has no unused block to give `node`. */
  readonly used: boolean;
}

export const FRONTS = `SELECT f.sequence, f.node, b.used FROM multimaster.find_fronts($1) f, LATERAL (
    SELECT used FROM multimaster.sequence_block
    WHERE sequence = pg_catalog.to_regclass(f.sequence) AND node = multimaster.own_node()
      AND NOT multimaster.forbids_handovers($2) OFFSET 0) b`;

/**
 * Hands sequence blocks between nodes, so that a later nextval() returns a later value even on another node
 * (catalog/sql/sequences/order.sql).
 *
 * A sequence's _front_ is the node that has the highest block in use. This class asks the front for the rest of that
 * block, and gives it an unused block, a _reserve_, in exchange. It also answers such requests from other nodes.
 */
export class Handovers {
  readonly #options: HandoversOptions;
  readonly #rate = new TokenBucket(BURST, PER_SECOND);
  /** The `fetch` calls in progress, by database and by sequence or table. */
  readonly #fetching = new Map<string, Promise<boolean>>();
  /**
   * This node's recent requests for sequence blocks, by database and sequence. Each promise resolves when the statement
   * that needs the block has had time to call nextval(). Until then, other nodes' requests for the block wait.
   */
  readonly #awaited = new Map<string, Promise<unknown>>();
  readonly #requests = new PendingRequests<boolean>();
  /** The sequences, with their databases, whose handover failed within the last BACKOFF milliseconds. */
  readonly #contended = new Set<string>();

  constructor(options: HandoversOptions) {
    this.#options = options;
  }

  /**
   * Tries to take over the highest sequence block in use from the node that has it, and returns whether it succeeded.
   * `target` names a sequence or a table. A table stands for all of its sequences.
   */
  fetch(database: string, target: string): Promise<boolean> {
    const key = JSON.stringify([database, target]);
    const known = this.#fetching.get(key);
    if (known !== undefined) return known;
    const fetched = this.#fetch(database, target).finally(() => this.#fetching.delete(key));
    this.#fetching.set(key, fetched);
    return fetched;
  }

  async #fetch(database: string, target: string): Promise<boolean> {
    const { writer, isMember } = this.#options;
    const asked = new Set<string>();
    const keyOf = ({ node, sequence }: Front): string => `${node} ${sequence}`;
    for (let attempt = 1; attempt <= ATTEMPTS; attempt++) {
      const found = await writer.run(database, (client) =>
        client.ask<Front>({ name: 'fronts', text: FRONTS, values: [target, this.#defersNoTriggers(database)] }),
      );
      if (found?.rows.length === 0) return true;
      const fronts = (found?.rows ?? []).filter((one) => isMember(one.node) && !asked.has(keyOf(one)));
      for (const front of fronts) asked.add(keyOf(front));
      if (fronts.length === 0 || !this.#rate.take(performance.now())) return false;
      const obtained = await Promise.all(fronts.map((front) => this.#obtain(database, front)));
      if (obtained.every(Boolean)) return fronts.length === found?.rows.length;
    }
    return false;
  }

  /** Whether it is certain that no permanent table of the database has a deferrable trigger. */
  #defersNoTriggers(database: string): boolean {
    const safety = this.#options.safety(database);
    return safety?.defersTriggers === false && safety.changingSince === undefined;
  }

  async #obtain(database: string, front: Front): Promise<boolean> {
    const key = JSON.stringify([database, front.sequence]);
    if (front.used && this.#contended.has(key)) return false;
    const hasReserve = !front.used || (await this.#makeReserve(database, front));
    if (hasReserve && (await this.#ask(database, front))) return true;
    this.#contended.add(key);
    setTimeout(() => this.#contended.delete(key), BACKOFF).unref();
    return false;
  }

  async #makeReserve(database: string, { sequence }: Front): Promise<boolean> {
    const { writer } = this.#options;
    const call = { sql: 'multimaster.make_reserve(pg_catalog.to_regclass($1))', values: [sequence] };
    return (await writer.run(database, (client) => writer.commit(client, database, call)))?.toSend !== undefined;
  }

  #ask(database: string, { sequence, node }: Front): Promise<boolean> {
    const { send, log } = this.#options;
    const isDone = this.#requests
      .ask(node, HANDOVER_TIMEOUT, (id) => send(node, { t: 'want-block', id, database, sequence }))
      .catch((error: unknown) => {
        log.debug({ err: error, database, sequence }, 'could not obtain a block of a sequence');
        return false;
      });
    const key = JSON.stringify([database, sequence]);
    const started = isDone.then(async () => {
      await sleep(HEAD_START);
      if (this.#awaited.get(key) === started) this.#awaited.delete(key);
    });
    this.#awaited.set(key, started);
    return isDone;
  }

  async onMessage(from: NodeId, message: HandoverMessage): Promise<void> {
    if (message.t === 'block-answer') {
      this.#requests.onAnswer(from, message.id, message.isDone);
      return;
    }
    const { writer, send, beforeHandover } = this.#options;
    const { id, database, sequence } = message;
    const call = { sql: 'multimaster.hand_over(pg_catalog.to_regclass($1), $2)', values: [sequence, from] };
    await this.#awaited.get(JSON.stringify([database, sequence]));
    writer.keepOpen(database);
    const allocations = await writer.run(database, async (client) => {
      const delay = beforeHandover() + HEAD_START - performance.now();
      if (delay > 0) await sleep(Math.ceil(delay));
      return await writer.commit(client, database, call);
    });
    send(from, { t: 'block-answer', id, isDone: allocations?.toSend !== undefined });
  }
}
