import type { SequenceFronts } from '../../ports/schema.ts';
import type { PgError } from '../../runtime/errors.ts';
import { TokenBucket } from '../../runtime/token-bucket.ts';
import type { Context, Procedure } from '../context.ts';
import { waitFor } from '../wait.ts';

/** Statements for one target, at once and then per second, beyond which none of them waits for a handover. */
const [BURST, PER_SECOND] = [50, 5];
/** More statements than these at once are the beginning of a high rate. */
const MOST_WAITING = 3;
const MOST_KNOWN = 10_000;

interface Target {
  readonly name: string;
  readonly uses: TokenBucket;
  /** The edition in which it was last fetched. */
  edition: number | undefined;
  waiting: number;
}

/** By database and name, for all sessions of a process. */
const KNOWN = new WeakMap<SequenceFronts, Map<string, Target>>();

function targetOf(fronts: SequenceFronts, database: string, name: string): Target {
  const known = KNOWN.get(fronts) ?? new Map<string, Target>();
  const key = `${name}\0${database}`;
  let target = known.get(key);
  if (target !== undefined) return target;
  if (known.size >= MOST_KNOWN) known.clear();
  target = { name, uses: new TokenBucket(BURST, PER_SECOND), edition: undefined, waiting: 0 };
  KNOWN.set(fronts, known.set(key, target));
  return target;
}

/**
 * True if a statement has to wait until its sequences have moved to this node (sequences/handovers.ts). The first call
 * after that wait is for the same statement, and returns false.
 */
export function lacksSequences(context: Context, names: readonly string[]): boolean {
  const { transaction, database, link } = context;
  const { fronts } = context.ddl;
  if (names.length === 0 || fronts === undefined || !context.usesLease || link.status === 'E') return false;
  const { state } = transaction.sequenceFetch;
  if (state === 'done') transaction.sequenceFetch.forget();
  if (state !== 'none') return state === 'in progress';
  const [{ edition }, now] = [fronts, performance.now()];
  const due = names
    .map((name) => targetOf(fronts, database, name))
    .filter((target) => target.uses.take(now) && target.edition !== edition && target.waiting < MOST_WAITING);
  if (due.length === 0) return false;
  const onFetched = transaction.sequenceFetch.begin();
  const wanted = due.map(({ name }) => name);
  for (const target of due) target.waiting += 1;
  void fronts.fetch(database, wanted).then(() => {
    for (const target of due) {
      target.edition = edition;
      target.waiting -= 1;
    }
    onFetched();
    context.wake();
  });
  return true;
}

/** Waits for what `lacksSequences` has begun. Returns the error that has ended the wait, if any. */
export function* awaitSequences(context: Context): Procedure<PgError | undefined> {
  const { transaction } = context;
  const isOver = (): boolean => transaction.sequenceFetch.state !== 'in progress';
  const error = yield* waitFor(context, 'sequence handover', { isOver });
  if (!transaction.hasRun) context.link.idleAt = performance.now();
  return error;
}

/** Both in one, for a statement that is not examined again after the wait. */
export function* sequencesFor(context: Context, names: readonly string[]): Procedure<PgError | undefined> {
  if (!lacksSequences(context, names)) return undefined;
  const error = yield* awaitSequences(context);
  context.transaction.sequenceFetch.forget();
  return error;
}
