import type { SequenceMover } from '../../ports/schema.ts';
import type { PgError } from '../../runtime/errors.ts';
import { TokenBucket } from '../../runtime/token-bucket.ts';
import type { Context, Coroutine } from '../context.ts';
import { waitFor } from '../wait.ts';

/** The rate limit for each table or sequence. Statements beyond it run without waiting for a sequence handover. */
const [BURST, PER_SECOND] = [50, 5];
/**
 * How many statements may wait for the same handover. A longer queue would mean that the sequence is in heavy use, so
 * further statements run without waiting.
 */
const MAX_WAITING = 3;
const MAX_TARGETS = 10_000;

interface Target {
  readonly name: string;
  readonly uses: TokenBucket;
  /** `SequenceMover.edition` at the last handover request. No new request is needed until that counter changes. */
  edition: number | undefined;
  waiting: number;
}

/** The state of each table or sequence, by name and database. All sessions of the process share it. */
const TARGETS = new WeakMap<SequenceMover, Map<string, Target>>();

function targetOf(sequenceMover: SequenceMover, database: string, name: string): Target {
  const known = TARGETS.get(sequenceMover) ?? new Map<string, Target>();
  const key = `${name}\0${database}`;
  let target = known.get(key);
  if (target !== undefined) return target;
  if (known.size >= MAX_TARGETS) known.clear();
  target = { name, uses: new TokenBucket(BURST, PER_SECOND), edition: undefined, waiting: 0 };
  TARGETS.set(sequenceMover, known.set(key, target));
  return target;
}

/**
 * Starts the handover of a statement's sequences to this node if necessary (sequences/handovers.ts). Returns true if
 * the statement has to wait. The statement is dispatched again after the handover, and that call returns false.
 */
export function lacksSequences(context: Context, names: readonly string[]): boolean {
  const { transaction, database, link } = context;
  const { sequenceMover } = context.ddl;
  if (names.length === 0 || sequenceMover === undefined || !context.usesLease || link.status === 'E') return false;
  const { state } = transaction.sequenceFetch;
  if (state === 'done') transaction.sequenceFetch.forget();
  if (state !== 'none') return state === 'in progress';
  const [{ edition }, now] = [sequenceMover, performance.now()];
  const due = names
    .map((name) => targetOf(sequenceMover, database, name))
    .filter((target) => target.uses.take(now) && target.edition !== edition && target.waiting < MAX_WAITING);
  if (due.length === 0) return false;
  const onFetched = transaction.sequenceFetch.begin();
  const wanted = due.map(({ name }) => name);
  for (const target of due) target.waiting += 1;
  void sequenceMover.fetch(database, wanted).then(() => {
    for (const target of due) {
      target.edition = edition;
      target.waiting -= 1;
    }
    onFetched();
    context.wake();
  });
  return true;
}

/** Waits for the handover that `lacksSequences` has started. Returns the error that has ended the wait, if any. */
export function* awaitSequences(context: Context): Coroutine<PgError | undefined> {
  const { transaction } = context;
  const isOver = (): boolean => transaction.sequenceFetch.state !== 'in progress';
  const error = yield* waitFor(context, 'sequence handover', { isOver });
  if (!transaction.mayHaveSnapshot) context.link.idleAt = performance.now();
  return error;
}

/**
 * Starts a sequence handover if necessary, and waits for it. Use this if the caller runs the statement directly after
 * the wait, without calling `lacksSequences` a second time.
 */
export function* sequencesFor(context: Context, names: readonly string[]): Coroutine<PgError | undefined> {
  if (!lacksSequences(context, names)) return undefined;
  const error = yield* awaitSequences(context);
  context.transaction.sequenceFetch.forget();
  return error;
}
