import type { SequenceCommit, SequenceGrant, SequenceNeed, SequenceUse, SequenceWait } from '../../ports/schema.ts';
import type { NodeId } from '../../runtime/ids.ts';
import type { AllocationWriter } from './allocation-writer.ts';
import { TurnArbiter } from './core/arbiter.ts';
import { DatabaseTurns, type TurnEffects } from './core/turns.ts';
import { arbiterOf, isForArbiter, type FromArbiter, type TurnEnvelope, type Use, type View } from './core/types.ts';
import { describeSequences, moveSequences } from './server-sequences.ts';

/** Stores reservations, and returns the messages that make the other nodes do the same. */
const RESERVE = `(SELECT $1::pg_catalog.text FROM (
  SELECT pg_catalog.count(multimaster.reserve_values(r.key, r.era, r.reserved))
  FROM pg_catalog.json_to_recordset($1::pg_catalog.json) r (key text, era integer, reserved numeric)) stored)`;

export interface DatabaseSequencesOptions {
  readonly self: NodeId;
  readonly keepsOrder: () => boolean;
  readonly send: (to: NodeId, database: string, message: TurnEnvelope) => void;
  /** The connection for commits, and the one for moves, which must not wait behind a commit. */
  readonly writer: Pick<AllocationWriter, 'run' | 'commit' | 'keepOpen'>;
  readonly mover: Pick<AllocationWriter, 'run' | 'keepOpen'>;
  readonly count: TurnEffects['count'];
}

const GRANTED: SequenceGrant = {};

const toUse = (use: SequenceUse): Use => ({ ...use, position: BigInt(use.position) });

/** Runs the state machines for one database's sequences during one epoch, and connects them to timers and I/O. */
export class DatabaseSequences {
  readonly #database: string;
  readonly #options: DatabaseSequencesOptions;
  readonly #turns: DatabaseTurns;
  readonly #names = new Map<number, string>();
  #view: View;
  #arbiter: TurnArbiter | undefined;
  #timer: { readonly at: number; readonly timeout: NodeJS.Timeout } | undefined;
  #onSettled: (() => void) | undefined;
  #isClosed = false;

  constructor(database: string, view: View, cachesLostAt: number, options: DatabaseSequencesOptions) {
    [this.#database, this.#view, this.#options] = [database, view, options];
    const { self, keepsOrder } = options;
    const node = { self, keepsOrder, view: () => this.#view, now: () => performance.now() };
    this.#turns = new DatabaseTurns(node, this.#effects(), cachesLostAt);
    this.setView(view);
  }

  #effects(): TurnEffects {
    const [database, { writer, mover, count }] = [this.#database, this.#options];
    const on = <Result>(connection: typeof mover, ...[task, answer]: Task<Result>): void => {
      if (this.#isClosed) return;
      connection.keepOpen(database);
      void connection.run(database, task).then((result) => this.#step(() => answer(result)));
    };
    return {
      count,
      send: (to, message) => this.#send(to, message),
      describe: (request, answer) => on(mover, (client) => describeSequences(client, request, this.#names), answer),
      move: (moves, answer) => on(mover, (client) => moveSequences(client, moves), answer),
      reserve: (reservations, answer) => {
        const findings = reservations.map(({ oid, key, era, position }) => ({
          sequence: this.#names.get(oid) ?? '',
          key,
          era,
          reserved: String(position),
        }));
        const call = { sql: RESERVE, values: [JSON.stringify(findings)], needsNoScope: true };
        on(
          writer,
          (client) => writer.commit(client, database, call),
          (committed) => answer(committed !== undefined),
        );
      },
    };
  }

  #send(to: NodeId, message: TurnEnvelope): void {
    if (to === this.#options.self) setImmediate(() => this.onMessage(to, message));
    else this.#options.send(to, this.#database, message);
  }

  setView(view: View): void {
    this.#view = view;
    const isArbiter = arbiterOf(view) === this.#options.self;
    this.#arbiter = isArbiter ? new TurnArbiter(view, (to, message) => this.#send(to, message)) : undefined;
    this.#step(() => this.#turns.onViewChanged());
  }

  onMessage(from: NodeId, message: TurnEnvelope): void {
    this.#step(() => {
      if (isForArbiter(message)) this.#arbiter?.onMessage(from, message, performance.now());
      else this.#turns.onMessage(message as TurnEnvelope<FromArbiter>);
    });
  }

  changed(names: readonly string[] | undefined): void {
    this.#step(() => this.#turns.changed(names));
  }

  beginTurn({ sequences, takesAny, readsAny, isExact, isBulk }: SequenceNeed): SequenceWait {
    const read = new Map<number, boolean>();
    for (const { oid, isRead, isOnlyRead } of sequences) if (isRead !== undefined) read.set(oid, isOnlyRead !== true);
    const need = { oids: sequences.map(({ oid }) => oid), read, takesAny, readsAny, isExact, isBulk };
    return this.#wait((answer) => this.#turns.begin(need, () => answer(this.#isClosed ? { isVoid: true } : GRANTED)));
  }

  check({ uses, ...commit }: SequenceCommit): SequenceWait {
    return this.#wait((answer) =>
      this.#turns.check({ ...commit, uses: uses.map(toUse) }, (lost) =>
        answer(lost === undefined ? GRANTED : { refused: this.#names.get(lost) ?? String(lost) }),
      ),
    );
  }

  #wait(begin: (answer: (grant: SequenceGrant) => void) => Parameters<DatabaseTurns['end']>[0]): SequenceWait {
    let known: SequenceGrant | undefined;
    let resolve: ((grant: SequenceGrant) => void) | undefined;
    const request = begin((grant) => {
      known = grant;
      resolve?.(grant);
    });
    this.#schedule();
    return {
      granted: known ?? new Promise((answer) => (resolve = answer)),
      end: (uses) => this.#step(() => this.#turns.end(request, uses?.map(toUse))),
    };
  }

  /** Resolves when the reservations of the turns that this node has include no spare value. */
  reserveExactly(): Promise<void> {
    return new Promise((resolve) => {
      this.#onSettled = resolve;
      this.#step(() => this.#turns.reserveExactly());
    });
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer?.timeout);
    this.#turns.close();
    this.#onSettled?.();
  }

  #step(event: () => void): void {
    if (this.#isClosed) return;
    event();
    this.#schedule();
    if (this.#onSettled !== undefined && this.#turns.isSettled) this.#onSettled();
  }

  /** A timer that fires too early is harmless, so it is replaced only by an earlier one. */
  #schedule(): void {
    const at = Math.min(this.#turns.wakeAt, this.#arbiter?.wakeAt ?? Infinity);
    if (at >= (this.#timer?.at ?? Infinity)) return;
    clearTimeout(this.#timer?.timeout);
    const wake = (): void => {
      this.#timer = undefined;
      this.#arbiter?.tick(performance.now());
      this.#turns.advance();
    };
    this.#timer = { at, timeout: setTimeout(() => this.#step(wake), Math.max(1, at - performance.now())).unref() };
  }
}

type Task<Result> = [
  task: Parameters<typeof AllocationWriter.prototype.run<Result>>[1],
  answer: (result: Result | undefined) => void,
];
