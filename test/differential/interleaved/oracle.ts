/** Decides whether one server could have given the answers and contents that a pair gave on a cluster. */
import { only, same, type Difference } from '../compare.ts';
import { isListed } from '../refusals.ts';
import type { Database } from './database.ts';
import { canRunInBlock, type Pair, type Transaction } from './pair.ts';
import { Run, type Call, type History, type WaitTest } from './run.ts';

export const isConflict = ({ error }: Call): boolean => /^40(001|P01)/.test(error ?? '');

/** A transaction for the plain server, with the calls whose times bound its steps. */
interface Model {
  readonly transaction: Transaction;
  readonly times: readonly Call[];
  /** The calls whose results the plain server must give. */
  readonly wanted: readonly Call[];
}

/**
 * A transaction that lost a conflict, or got a documented refusal, must be equivalent to a rollback. An autocommit
 * statement becomes a block, because other sessions can run between its execution and its commit.
 */
function modelOf(transaction: Transaction, calls: readonly Call[]): Model {
  const statements = transaction.statements.slice(0, calls.length);
  const [last, query] = [calls[calls.length - 1], statements[calls.length - 1]];
  if (isConflict(last) || (last.error !== undefined && isListed({ query }, last.error, undefined))) {
    const rolledBack = { ...transaction, statements: [...statements.slice(0, -1), 'ROLLBACK'] };
    return { transaction: rolledBack, times: calls, wanted: calls.slice(0, -1) };
  }
  const isComplete = transaction.begin === undefined ? !canRunInBlock(query) : query === transaction.statements.at(-1);
  if (isComplete) return { transaction, times: calls, wanted: calls };
  const block = { ...transaction, begin: transaction.begin ?? 'BEGIN', statements: [...statements, 'COMMIT'] };
  return { transaction: block, times: [...calls, last], wanted: calls };
}

/** Yields the orders in which no call precedes one that was answered before it was sent, the order of answers first. */
function* ordersOf(history: History): Generator<number[]> {
  const heads = history.flatMap((calls, index) => calls.slice(0, 1).map((call) => ({ ...call, index })));
  if (heads.length === 0) yield [];
  for (const { index, sentAt } of heads.sort((a, b) => a.answeredAt - b.answeredAt)) {
    if (heads[0].answeredAt < sentAt) continue;
    const rest = history.map((calls, at) => (at === index ? calls.slice(1) : calls));
    for (const order of ordersOf(rest)) yield [index, ...order];
  }
}

/** Adds the serial orders: a COMMIT that waits may be ordered after a transaction that began later. */
function candidatesOf(models: readonly Model[]): number[][] {
  const [a, b, follower = []] = models.map(({ times }, index) => times.map(() => index));
  const orders = [...ordersOf(models.map(({ times }) => times)), [...a, ...b, ...follower], [...b, ...a, ...follower]];
  return [...new Map(orders.map((order) => [order.join(), order])).values()];
}

function compareAnswers(pair: Pair, models: readonly Model[], history: History): Difference | undefined {
  const wrong = models.flatMap(({ wanted }, index) => {
    const { begin, statements } = pair.transactions[index];
    const calls = history[index];
    const given = begin === undefined ? [calls.find(({ error }) => error !== undefined) ?? calls[0]] : calls;
    const at = wanted.findIndex(({ result }, step) => result !== given[step].result);
    return at < 0 ? [] : [{ sql: statements[at], seen: wanted[at], expected: given[at] }];
  });
  if (wrong.length === 0) return undefined;
  const { sql, seen, expected } = wrong.find((one) => one.seen.error !== undefined) ?? wrong[0];
  return {
    kind: `${seen.error === undefined ? 'wrong result' : seen.result}${sql === 'COMMIT' ? ' at COMMIT' : ''}`,
    lines: [sql, `one server: ${expected.error ?? expected.result}`, `cluster: ${seen.error ?? seen.result}`],
  };
}

export const lockWaits = (plain: Database): WaitTest => ({
  afterMs: () => 5,
  async confirm(clients) {
    const tests = clients.map(({ pid }) => `pg_blocking_pids(${pid}) <> '{}'`);
    const [areBlocked] = await (await plain.observer(1)).rows(`SELECT ${tests.join(' AND ')}`);
    return areBlocked === 't';
  },
});

/** Tries the possible orders on `plain`. If none gives `history` and `contents`, returns how the closest differs. */
export async function compareWithOneServer(
  plain: Database,
  pair: Pair,
  history: History,
  contents: readonly string[],
): Promise<Difference | undefined> {
  const models = pair.transactions.map((transaction, index) => modelOf(transaction, history[index]));
  const transactions = models.map(({ transaction }) => transaction);
  let inAnswers: Difference | undefined;
  let inContents: Difference | undefined;
  const orders = candidatesOf(models);
  for (const variant of [false, true].flatMap((refreshesCaches) =>
    orders.map((order) => ({ order, refreshesCaches })),
  )) {
    const run = new Run({ ...pair, ...variant, transactions, isRace: false });
    await run.play(plain, [1], lockWaits(plain));
    const difference = compareAnswers(pair, models, run.history);
    const wanted = difference === undefined ? (await plain.contents([1], run.prefix))[0] : undefined;
    await plain.remove(run.prefix);
    inAnswers ??= difference;
    if (wanted === undefined) continue;
    if (same(wanted, contents)) return undefined;
    const lines = [`one server: ${only(wanted, contents)}`, `cluster: ${only(contents, wanted)}`];
    inContents ??= { kind: 'contents', lines };
  }
  return inContents ?? inAnswers;
}
