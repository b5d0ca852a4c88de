import { setTimeout as sleep } from 'node:timers/promises';
import type { HandoverMessage } from '../../../cluster/messages.ts';
import type { SequenceGrant, SequenceWait } from '../../../ports/schema.ts';
import { withTimeout } from '../../../runtime/deadline.ts';
import type { NodeId } from '../../../runtime/ids.ts';
import { MAX_SEQUENCES, orderedRate } from './sequence-rate.ts';
import type { NamedSequence } from '../../../sql/scopes/sequences.ts';
import { Handovers, HANDOVER_TIMEOUT, type HandoversOptions, type HandoverTerms } from './handovers.ts';
import { LaggingBlocks, type LaggingBlocksOptions } from './lagging-blocks.ts';
import { SequenceTurns } from './sequence-turns.ts';

/** Milliseconds after a failed handover in which statements use this node's own block. */
const BACKOFF = 2000;
/** Milliseconds for which a running statement delays a handover. */
const TURN = 500;
/** The most sequences that are handed over for one statement. Each handover takes a commit. */
const MAX_HANDOVERS = 32;
/** Under strict order: the same delay, the longest wait of a statement, and the pause between its attempts. */
const STRICT = { turn: 5000, timeout: 15_000, pause: 100 };

type DisorderReason = 'rate' | 'handover' | 'unforeseen';

export type SequenceOrderOptions = Omit<HandoversOptions, 'onInterrupted'> &
  Omit<LaggingBlocksOptions, 'onMoved' | 'inHandover'> & {
    readonly countDisorder: (reason: DisorderReason, statements: number) => void;
  };

interface DatabaseState {
  /** Replaced whenever the blocks of a sequence may have changed. */
  version: object;
  readonly turns: Map<number, SequenceTurns>;
}

interface Statement {
  readonly turns: SequenceTurns[];
  /** The strict sequences of which this node has yet to become the front. */
  readonly missing: Set<string>;
  isWaiting: boolean;
}

const FIND = `SELECT s.seqrelid AS oid, multimaster.plain_name(s.seqrelid) AS name
FROM pg_catalog.pg_sequence s WHERE s.seqrelid = pg_catalog.to_regclass($1)`;

/**
 * Keeps sequences in time order beside a proxy before SINCE_0_11. It decides when statements run and when blocks are
 * handed over (docs/internals/sequence-blocks.md).
 */
export class SequenceOrder {
  readonly #options: SequenceOrderOptions;
  readonly #handovers: Handovers;
  readonly #lagging: LaggingBlocks;
  readonly #rate = orderedRate();
  readonly #databases = new Map<string, DatabaseState>();

  constructor(options: SequenceOrderOptions) {
    this.#options = options;
    this.#handovers = new Handovers({ ...options, onInterrupted: (database) => this.changed(database) });
    this.#lagging = new LaggingBlocks({
      ...options,
      onMoved: (database) => (this.#stateOf(database).version = {}),
      inHandover: (database, oid) => this.#databases.get(database)?.turns.get(oid)?.hasTasks === true,
    });
  }

  stop(): void {
    this.#lagging.stop();
  }

  forgetDatabase(database: string): void {
    this.#databases.delete(database);
    this.#lagging.forgetDatabase(database);
  }

  /** Called when another node's transaction may have changed the blocks of the named sequences, or of any. */
  changed(database: string, sequences?: readonly string[]): void {
    this.#stateOf(database).version = {};
    this.#lagging.changed(database, sequences);
    for (const sequence of sequences ?? []) this.#handovers.changed(database, sequence);
  }

  beginTurn(database: string, used: readonly NamedSequence[]): SequenceWait {
    const sequences = used.length > MAX_HANDOVERS ? [] : used.filter((one) => this.#needsTurn(database, one));
    if (sequences.length === 0) return { granted: {}, end: () => undefined };
    const strict = sequences.map(({ name }) => name).filter((name) => this.#options.isStrict(database, name));
    const statement: Statement = { turns: [], missing: new Set(strict), isWaiting: true };
    const timeout = strict.length > 0 ? STRICT.timeout : HANDOVER_TIMEOUT;
    const obtained = withTimeout(this.#obtainAll(database, sequences, statement), timeout, false);
    const granted = obtained.then((isOrdered): SequenceGrant => {
      const refused = [...statement.missing].at(0);
      if (!isOrdered && refused === undefined && statement.isWaiting) this.#options.countDisorder('handover', 1);
      statement.isWaiting = false;
      return { refused };
    });
    const end = (): void => {
      statement.isWaiting = false;
      for (const turns of statement.turns) turns.end(statement);
    };
    return { granted, end };
  }

  /** A statement that exceeds its sequence's rate runs without a turn. */
  #needsTurn(database: string, { oid, name, isRead }: NamedSequence): boolean {
    const { isAvailable, isStrict, countDisorder } = this.#options;
    if (isRead === 'redirected') return false;
    const turns = this.#turnsOf(database, oid);
    if (turns.rate.take(performance.now()) || isStrict(database, name)) return true;
    turns.skippedAt = performance.now();
    if (isAvailable() && turns.frontIn !== this.#stateOf(database).version) countDisorder('rate', 1);
    return false;
  }

  reportUnordered(database: string, sequences: readonly NamedSequence[]): Promise<string | undefined> {
    const { isAvailable, isStrict, countDisorder } = this.#options;
    const refused = sequences.find(({ name }) => isStrict(database, name))?.name;
    const isCounted = ({ oid }: NamedSequence): boolean => {
      const { failedAt, skippedAt } = this.#turnsOf(database, oid);
      return performance.now() - Math.max(failedAt, skippedAt) < BACKOFF;
    };
    if (refused === undefined && isAvailable() && !sequences.every(isCounted)) countDisorder('unforeseen', 1);
    return Promise.resolve(refused);
  }

  async onMessage(from: NodeId, message: HandoverMessage): Promise<void> {
    if (message.t === 'block-answer') {
      this.#handovers.onAnswer(from, message.id, message.isDone);
      return;
    }
    const { writer, send } = this.#options;
    const { id, database } = message;
    const expiry = performance.now() + HANDOVER_TIMEOUT;
    writer.keepOpen(database);
    const query = { name: 'find', text: FIND, values: [message.sequence] };
    const sequence = (await writer.run(database, (client) => client.ask<NamedSequence>(query)))?.rows.at(0);
    const isDone = sequence !== undefined && (await this.#give(database, sequence, from, expiry));
    send(from, { t: 'block-answer', id, isDone });
  }

  #give(database: string, sequence: NamedSequence, recipient: NodeId, expiry: number): Promise<boolean> {
    const turns = this.#turnsOf(database, sequence.oid);
    const endWait = turns.congestion.beginWait();
    return turns.enqueue(async () => {
      await turns.drain(TURN);
      // The recipient's client may send its next statement to this node before the handover has ended here.
      endWait();
      const terms = this.#termsOf(database, sequence);
      if (performance.now() > expiry || (terms.isStrict && turns.isReservedFor(STRICT.turn))) return false;
      turns.frontIn = undefined;
      return await this.#handovers.give(terms, recipient, turns.youngest < Infinity);
    });
  }

  /** All nodes obtain sequences in the order of their names, so that two statements never wait for each other. */
  async #obtainAll(database: string, sequences: readonly NamedSequence[], statement: Statement): Promise<boolean> {
    if (!this.#options.isAvailable()) return true;
    // After an absence, this node still has old, low blocks.
    await this.#lagging.checkOnce(database);
    let isOrdered = true;
    for (const sequence of sequences.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
      while (!(await this.#obtain(database, sequence, statement))) {
        if (!statement.isWaiting) return false;
        if (!statement.missing.has(sequence.name)) {
          isOrdered = false;
          break;
        }
        await sleep(STRICT.pause, undefined, { ref: false });
      }
      statement.missing.delete(sequence.name);
    }
    return isOrdered;
  }

  #obtain(database: string, sequence: NamedSequence, statement: Statement): Promise<boolean> {
    const turns = this.#turnsOf(database, sequence.oid);
    const endWait = turns.congestion.beginWait();
    return turns.enqueue(async () => {
      const isFront = statement.isWaiting && (await this.#becomeFront(this.#termsOf(database, sequence), turns));
      endWait();
      if (!isFront || !statement.isWaiting) return false;
      turns.begin(statement, sequence.isWeak);
      statement.turns.push(turns);
      return true;
    });
  }

  async #becomeFront(terms: HandoverTerms, turns: SequenceTurns): Promise<boolean> {
    const { database, isStrict } = terms;
    const { version } = this.#stateOf(database);
    if (turns.frontIn === version) return true;
    this.#options.writer.keepOpen(database);
    const isDue = performance.now() - turns.failedAt >= (isStrict ? STRICT.pause : BACKOFF);
    const mayAsk = (): boolean =>
      isDue && (isStrict || (!turns.congestion.isPresent && this.#rate.take(performance.now())));
    const isFront = await this.#handovers.obtain(terms, mayAsk);
    if (isFront === 'unknown') return true;
    if (isFront) turns.frontIn = version;
    else if (isDue) turns.failedAt = performance.now();
    return isFront;
  }

  #termsOf(database: string, { oid, name }: NamedSequence): HandoverTerms {
    const [{ skippedAt, isCalm }, isStrict] = [this.#turnsOf(database, oid), this.#options.isStrict(database, name)];
    return { database, oid, isStrict, maySuspend: performance.now() - skippedAt > BACKOFF, isCalm: isCalm || isStrict };
  }

  #stateOf(database: string): DatabaseState {
    const state = this.#databases.get(database) ?? { version: {}, turns: new Map<number, SequenceTurns>() };
    this.#databases.set(database, state);
    return state;
  }

  #turnsOf(database: string, oid: number): SequenceTurns {
    const { turns } = this.#stateOf(database);
    if (!turns.has(oid) && turns.size >= MAX_SEQUENCES)
      for (const [other, { hasTasks, youngest }] of turns) if (!hasTasks && youngest === Infinity) turns.delete(other);
    const found = turns.get(oid) ?? new SequenceTurns();
    turns.set(oid, found);
    return found;
  }
}
