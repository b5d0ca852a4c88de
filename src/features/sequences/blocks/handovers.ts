import { setTimeout as sleep } from 'node:timers/promises';
import type { HandoverMessage } from '../../../cluster/messages.ts';
import type { ControlClient } from '../../../postgres/control-client.ts';
import type { NodeId } from '../../../runtime/ids.ts';
import type { Logger } from '../../../runtime/log.ts';
import { PendingRequests } from '../../../runtime/pending-requests.ts';
import type { AllocationWriter } from '../allocation-writer.ts';

/** Milliseconds that a node waits for the answer to its request for a handover. */
export const HANDOVER_TIMEOUT = 2000;
/** The node that is asked may already have handed its block to a third node. */
const MAX_REQUESTS = 6;
/** Each request may follow an allocation, a new reserve and a suspension. */
const MAX_STEPS = 4 * MAX_REQUESTS;
/** Milliseconds for this node to commit the handover for which another node has declined. */
const RETRY_DELAY = 30;
/** Seconds in which a running statement must take no value, for its sequence to be handed over. */
const RUNNING_PAUSE = 0.1;

export interface HandoversOptions {
  readonly self: NodeId;
  readonly nodes: () => readonly NodeId[];
  readonly writer: Pick<AllocationWriter, 'run' | 'commit'>;
  readonly isMember: (node: NodeId) => boolean;
  readonly send: (to: NodeId, message: HandoverMessage) => boolean;
  readonly log: Logger;
  /** Called if a run may have remained suspended. */
  readonly onInterrupted: (database: string) => void;
}

export interface HandoverTerms {
  readonly database: string;
  readonly oid: number;
  readonly isStrict: boolean;
  /** False if statements use the sequence without waiting for handovers, so that they would abandon a suspended run. */
  readonly maySuspend: boolean;
  /** True if the rate is too low for that to begin during a handover. */
  readonly isCalm: boolean;
}

/** The result of multimaster.order_state(). */
interface OrderState {
  readonly sequence: string;
  readonly front: NodeId;
  readonly block: 'unused' | 'used' | 'unallocated' | 'altered' | 'none';
  readonly is_suspended: boolean;
  readonly is_locked: boolean;
}

const SEQUENCE = '$1::pg_catalog.oid';
const ORDER_STATE = `SELECT * FROM multimaster.order_state(${SEQUENCE})`;

/** Saves the wait for the commits of a sequence's users, unless a suspended run has ever been abandoned. */
const SUSPEND_EARLY = `SELECT multimaster.suspend_run(${SEQUENCE}, 0) FROM multimaster.order_state(${SEQUENCE})
WHERE is_locked AND block = 'used' AND front = multimaster.own_node()
  AND NOT EXISTS (SELECT FROM multimaster.sequence_suspension s WHERE s.sequence = $1 AND s.unresumed > 0)`;

const stateOf = async (client: ControlClient, oid: number): Promise<OrderState | undefined> =>
  (await client.ask<OrderState>({ name: 'order state', text: ORDER_STATE, values: [oid] })).rows.at(0);

const suspend = async (client: ControlClient, oid: number, pause = 0): Promise<boolean> =>
  (await client.ask(`SELECT WHERE multimaster.suspend_run(${SEQUENCE}, $2)`, [oid, pause])).rowCount === 1;

/**
 * Hands sequence blocks between nodes (upgrade/postgres/sequence-blocks/order.sql). A sequence's _front_ is the node that has the
 * highest block in use. It exchanges the rest of that block for another node's unused block, a _reserve_.
 *
 * The calls for one sequence must not overlap.
 */
export class Handovers {
  readonly #options: HandoversOptions;
  readonly #requests = new PendingRequests<boolean>();
  /** Wakes the request in progress, by database and sequence. */
  readonly #onChange = new Map<string, () => void>();

  constructor(options: HandoversOptions) {
    this.#options = options;
  }

  onAnswer(from: NodeId, id: number, isDone: boolean): void {
    this.#requests.onAnswer(from, id, isDone);
  }

  /** Called when another node's change to the blocks of a sequence is committed on this node. */
  changed(database: string, sequence: string): void {
    this.#onChange.get(`${database} ${sequence}`)?.();
  }

  /** Tries to make this node the front. Returns true if it is, or if the sequence is not kept in order. */
  async obtain(terms: HandoverTerms, mayAsk: () => boolean): Promise<boolean | 'unknown'> {
    const { self, writer, isMember } = this.#options;
    const { database, oid } = terms;
    let isSuspended = false;
    for (let step = 0, requests = 0; step < MAX_STEPS; step++) {
      const found = await writer.run(database, async (client) => ({ state: await stateOf(client, oid) }));
      if (found === undefined) break;
      const { state } = found;
      if (state === undefined) return true;
      // The commit of that transaction will check the order.
      if (state.block === 'altered') return 'unknown';
      isSuspended = state.is_suspended;
      if (state.front === self && state.block !== 'none') return !isSuspended || (await this.#resume(terms));
      if (requests === MAX_REQUESTS || (step === 0 && !mayAsk())) break;
      if (isMember(state.front) && state.block === 'unused' && (isSuspended || !state.is_locked)) {
        requests += 1;
        if (await this.#request(terms, state)) return await this.#resume(terms);
      } else {
        isSuspended ||= state.is_locked;
        if ((await writer.run(database, (client) => this.#prepare(client, terms, state))) !== true) break;
      }
    }
    if (isSuspended) await this.#resume(terms);
    return false;
  }

  /** Tries to hand this node's block over. `isRunning` means that a statement may still use it. */
  async give(terms: HandoverTerms, recipient: NodeId, isRunning: boolean): Promise<boolean> {
    const { self, writer } = this.#options;
    const { database, oid, maySuspend } = terms;
    const call = { sql: `multimaster.hand_over(${SEQUENCE}, $2)`, values: [oid, recipient], needsNoScope: true };
    const handOver = async (client: ControlClient): Promise<boolean> =>
      (await writer.commit(client, database, call)).toSend !== undefined;
    const isDone = await writer.run(database, async (client) => {
      if (maySuspend && terms.isCalm && !isRunning)
        await client.ask({ name: 'early', text: SUSPEND_EARLY, values: [oid] });
      if (await handOver(client)) return true;
      const state = await stateOf(client, oid);
      if (state?.front !== self || state.block === 'altered' || !maySuspend) return false;
      if (state.block === 'unallocated') await this.#allocate(client, terms);
      return (await suspend(client, oid, isRunning ? RUNNING_PAUSE : 0)) && (await handOver(client));
    });
    await this.#resume(terms);
    return isDone === true;
  }

  /** Takes one step toward a reserve that this node can exchange. Returns false if it cannot. */
  async #prepare(client: ControlClient, terms: HandoverTerms, state: OrderState): Promise<boolean> {
    const { oid, isStrict, maySuspend } = terms;
    // Under strict order, the transactions that have taken these values must fail first.
    if (state.block === 'unallocated') return !(isStrict && state.is_locked) && (await this.#allocate(client, terms));
    if (state.block === 'none' || !this.#options.isMember(state.front))
      return isStrict && (await this.#commit(client, terms, `multimaster.overtake(${SEQUENCE})`));
    if (state.is_locked && !state.is_suspended) return maySuspend && (await suspend(client, oid));
    return await this.#commit(client, terms, `multimaster.make_reserve(${SEQUENCE})`);
  }

  /** Allocates the values that were taken on this node or, if they are another node's, moves to a new block. */
  async #allocate(client: ControlClient, terms: HandoverTerms): Promise<boolean> {
    const nodes = `'{${this.#options.nodes().join()}}'`;
    return (
      (await this.#commit(client, terms, `multimaster.claim_apart(${SEQUENCE}, false, ${nodes})`)) ||
      (await this.#commit(client, terms, `multimaster.extend_values(${SEQUENCE}, ${nodes})`, true))
    );
  }

  async #commit(
    client: ControlClient,
    { database, oid }: HandoverTerms,
    sql: string,
    isRenewal = false,
  ): Promise<boolean> {
    const call = { sql, values: [oid], isRenewal };
    return (await this.#options.writer.commit(client, database, call)).toSend !== undefined;
  }

  async #resume({ database, oid }: HandoverTerms): Promise<boolean> {
    const { writer, onInterrupted } = this.#options;
    const query = { name: 'resume', text: `SELECT multimaster.resume_run(${SEQUENCE})`, values: [oid] };
    const isResumed = (await writer.run(database, (client) => client.ask(query))) !== undefined;
    if (!isResumed) onInterrupted(database);
    return isResumed;
  }

  /** Asks the front for its block. Returns as soon as the block has moved, which may be before the answer arrives. */
  async #request({ database, oid }: HandoverTerms, asked: OrderState): Promise<boolean> {
    const { self, writer } = this.#options;
    const key = `${database} ${asked.sequence}`;
    const answer = this.#ask(database, asked).then(async (isDone) => isDone || (await sleep(RETRY_DELAY, false)));
    try {
      for (;;) {
        const change = new Promise<'changed'>((resolve) => this.#onChange.set(key, () => resolve('changed')));
        const event = await Promise.race([answer, change]);
        if (event !== 'changed') return event;
        const state = await writer.run(database, (client) => stateOf(client, oid));
        if (state?.front !== asked.front) return state?.front === self;
      }
    } finally {
      this.#onChange.delete(key);
    }
  }

  #ask(database: string, { sequence, front }: OrderState): Promise<boolean> {
    const { send, log } = this.#options;
    return this.#requests
      .ask(front, HANDOVER_TIMEOUT, (id) => send(front, { t: 'want-block', id, database, sequence }))
      .catch((error: unknown) => {
        log.info({ database, sequence }, `could not obtain a block of a sequence: ${(error as Error).message}`);
        return false;
      });
  }
}
