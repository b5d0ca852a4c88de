import { PgError } from '../../runtime/errors.ts';
import type { LogIndex, NodeId } from '../../runtime/ids.ts';
import type { ReadLevel, ReadNeeds, Reads, ReadWait } from '../../ports/reads.ts';
import type { TableFilter } from '../../sql/table-filter.ts';
import type { InFlightMark } from '../core/reads/in-flight.ts';
import type { NodeCore } from '../core/node-core.ts';
import { OutcomeUnavailable } from './outcomes.ts';

export interface ReadBarrierOptions {
  readonly self: NodeId;
  readonly cluster: string;
  /** The default read level of sessions. */
  readonly level: ReadLevel;
  /** Milliseconds that a read may wait. */
  readonly timeout: number;
  /** Returns a log index that covers every entry decided before the call. Rejects with OutcomeUnavailable. */
  readonly readIndex: () => Promise<LogIndex>;
  /** Returns the log index up to which the local PostgreSQL has committed every entry. */
  readonly committed: () => LogIndex;
  /** The highest log index whose commit a client of this node may have seen. */
  readonly maxVisibleIndex: () => LogIndex;
  readonly provenUntil: () => number;
  readonly isWritable: () => boolean;
  readonly order: () => NodeCore['reads'];
  readonly tables: () => TableFilter;
}

/**
 * Milliseconds after which a commit in flight is probably waiting for a slow vote. Reads then ask the leader whether it
 * is decided, instead of waiting for its end.
 */
const PATIENCE = 10;

/** The format of `multimaster.token()`: the cluster name and a log index. */
const TOKEN = /^([a-z][a-z0-9_-]*):(\d{1,15})$/;

/**
 * Delays reads until this node has committed the entries that they must see. A read with a token waits for the token's
 * index. A strict read waits for the leader's read index, which covers everything decided before the read began. Any
 * other read waits for the commits in flight, or for the read index if that comes first.
 *
 * Strict reads that arrive while a request to the leader is in flight share the next request, because the pending reply
 * may be too old for them.
 */
export class ReadBarrier implements Reads {
  readonly #options: ReadBarrierOptions;
  readonly #waiting = new Set<Wait>();
  #inFlight: Promise<LogIndex> | undefined;
  #next: Promise<LogIndex> | undefined;

  constructor(options: ReadBarrierOptions) {
    this.#options = options;
  }

  get level(): ReadLevel {
    return this.#options.level;
  }

  get provenUntil(): number {
    return this.#options.provenUntil();
  }

  get hasCommitsInFlight(): boolean {
    return this.#options.order().delaysReads;
  }

  get tablesInFlight(): TableFilter {
    return this.#options.tables();
  }

  token(index?: LogIndex): string {
    return `${this.#options.cluster}:${index ?? this.#options.maxVisibleIndex()}`;
  }

  parseToken(text: string): LogIndex | undefined {
    const [, cluster, index] = TOKEN.exec(text) ?? [];
    return cluster === this.#options.cluster ? (Number(index) as LogIndex) : undefined;
  }

  wait({ strict, after, proof, inFlight }: ReadNeeds, wake: () => void): ReadWait {
    const wait = new Wait(wake, (one) => this.#waiting.delete(one));
    this.#waiting.add(wait);
    if (proof === true) {
      // This wait needs no limit, because a node without a proof refuses writes after `heartbeat.timeout`.
      wait.needsProofAt = performance.now();
      this.#check(wait);
      return wait;
    }
    if (inFlight === true) {
      wait.inFlight = this.#options.order().inFlight.mark();
      const patience = Math.min(wait.inFlight.since + PATIENCE - performance.now(), PATIENCE);
      if (patience > 0) wait.limit(patience, () => this.#awaitReadIndex(wait, undefined));
      else this.#awaitReadIndex(wait, undefined);
    } else if (strict) this.#awaitReadIndex(wait, after);
    else {
      wait.limit(this.#options.timeout, () => this.#timedOut(wait));
      wait.index = after ?? (0 as LogIndex);
    }
    this.#check(wait);
    return wait;
  }

  #awaitReadIndex(wait: Wait, after: LogIndex | undefined): void {
    wait.limit(this.#options.timeout, () => this.#timedOut(wait));
    this.#ask(wait, after);
  }

  #ask(wait: Wait, after: LogIndex | undefined): void {
    if (wait.result !== undefined) return;
    this.#readIndex().then(
      (index) => {
        wait.index = Math.max(index, after ?? 0) as LogIndex;
        this.#check(wait);
      },
      (error: unknown) => {
        // The commits in flight may still finish, and a node without a leader soon refuses writes.
        if (wait.inFlight === undefined || !(error instanceof OutcomeUnavailable)) wait.end(this.#unavailable(error));
        else setTimeout(() => this.#ask(wait, after), PATIENCE).unref();
      },
    );
  }

  /** Called when the committed index or the membership proof may have changed. */
  progressed(): void {
    for (const wait of this.#waiting) this.#check(wait);
  }

  #check(wait: Wait): void {
    const { committed, isWritable } = this.#options;
    const { inFlight, originFirst } = this.#options.order();
    if (wait.needsProofAt !== undefined || wait.inFlight !== undefined) {
      if (!isWritable()) return wait.end('ready');
      if (wait.needsProofAt !== undefined && wait.needsProofAt < this.provenUntil) return wait.end('ready');
      if (wait.inFlight === undefined || originFirst.isAhead) return;
      if (inFlight.hasFinished(wait.inFlight)) return wait.end('ready');
    }
    if (wait.index !== undefined && wait.index <= committed()) wait.end('ready');
  }

  #readIndex(): Promise<LogIndex> {
    const round = this.#inFlight;
    if (round === undefined) return this.#begin();
    this.#next ??= round.then(
      () => this.#begin(),
      () => this.#begin(),
    );
    return this.#next;
  }

  #begin(): Promise<LogIndex> {
    this.#next = undefined;
    const round: Promise<LogIndex> = this.#options.readIndex().finally(() => {
      if (this.#inFlight === round) this.#inFlight = undefined;
    });
    this.#inFlight = round;
    return round;
  }

  #timedOut(wait: Wait): void {
    const { self, committed } = this.#options;
    const { index } = wait;
    wait.end(
      new PgError('55P03', 'canceling statement due to reads.wait_timeout', {
        detail:
          index === undefined
            ? `Node ${self} has not received the current commit index from the leader.`
            : index <= committed()
              ? `Node ${self} has commits that another member has not reported yet.`
              : `Node ${self} has committed the log up to ${committed()}; the read needs it up to ${index}.`,
        hint: 'Retry the read, on this or another node.',
      }),
    );
  }

  #unavailable(error: unknown): PgError {
    if (!(error instanceof OutcomeUnavailable)) return new PgError('XX000', (error as Error).message);
    return new PgError('57P03', 'cannot read at level "strict": could not obtain the current commit index', {
      detail: `Node ${this.#options.self}: ${error.message}.`,
      hint: 'Connect to another node, or set multimaster.read_level to local if old data is acceptable.',
    });
  }
}

class Wait implements ReadWait {
  index: LogIndex | undefined;
  needsProofAt: number | undefined;
  inFlight: InFlightMark | undefined;
  result: 'ready' | PgError | undefined;
  readonly #wake: () => void;
  readonly #ended: (wait: Wait) => void;
  #timer: NodeJS.Timeout | undefined;

  constructor(wake: () => void, ended: (wait: Wait) => void) {
    this.#wake = wake;
    this.#ended = ended;
  }

  limit(milliseconds: number, passed: () => void): void {
    this.#timer = setTimeout(passed, milliseconds);
  }

  end(result: 'ready' | PgError): void {
    if (this.result !== undefined) return;
    clearTimeout(this.#timer);
    this.result = result;
    this.#ended(this);
    this.#wake();
  }

  cancel(): void {
    this.end(new PgError('57014', 'canceling statement due to user request'));
  }
}
