import { Rng } from '../../sim/rng.ts';
import { describeRequest, type Request } from '../program.ts';
import { GENERAL_CHANGES, sharedSetup, SUBJECTS } from './subjects.ts';

export interface Transaction {
  /** An index into the nodes that are present, modulo their number. */
  readonly place: number;
  /** The statement that begins the block. Without it, the transaction is a single autocommit request. */
  readonly begin?: string | undefined;
  /** In a block, the last one is COMMIT or ROLLBACK. */
  readonly statements: readonly string[];
  readonly isExtended?: boolean;
  readonly withoutLease?: boolean;
}

/** Two transactions that overlap. A third may follow, which shows whether every node uses the resulting schema. */
export interface Pair {
  readonly setup: string;
  readonly asSuperuser?: boolean;
  readonly transactions: readonly Transaction[];
  /** For each step, the index of the transaction that sends its next statement. */
  readonly order: readonly number[];
  /** Whether COMMIT is sent together with the preceding step of the other transaction. */
  readonly isRace?: boolean;
  /** Whether a block updates its catalog caches before each statement. PostgreSQL may do that at any time. */
  readonly refreshesCaches?: boolean;
}

export const FOLLOWER = 2;

export const canRunInBlock = (sql: string): boolean => !/^VACUUM|(INDEX|PARTITION \w+) CONCURRENTLY/.test(sql);

export const requestOf = ({ isExtended }: Transaction, sql: string): Request =>
  isExtended === true && !sql.includes(';') ? { pipeline: [sql] } : { query: sql };

/** Adds the shared objects that the pair uses to its setup. */
export function withSharedSetup(pair: Pair): Pair {
  const { setup, transactions } = pair;
  const texts = [setup, ...transactions.flatMap(({ statements }) => statements)];
  return { ...pair, setup: [...sharedSetup(texts.join()), setup].join('; ') };
}

/** Generates the pair of a seed. Consecutive seeds use the subjects in turn, except those that `without` names. */
export function generate(seed: number, without: readonly string[] = []): Pair {
  const rng = new Rng(seed);
  const subjects = SUBJECTS.filter(({ name }) => !without.includes(name));
  const { setup, changes, writes, needsSuperuser = false } = subjects[seed % subjects.length];
  let lastNumber = 10;
  const pick = (texts: readonly string[]): string => rng.pick(texts).replaceAll('$k', String(++lastNumber));

  function transaction(texts: readonly string[], isBlock: boolean): Transaction {
    const traits = { place: rng.below(6), isExtended: rng.chance(0.25), withoutLease: rng.chance(0.15) };
    if (!isBlock) return { ...traits, statements: [pick(texts)] };
    const first = pick(texts.filter(canRunInBlock));
    const indirect = [`DO $do$BEGIN EXECUTE $sql$${first}$sql$; END$do$`, `SAVEPOINT a; ${first}; RELEASE a`];
    const statements = [rng.chance(0.15) ? rng.pick(indirect) : first];
    if (rng.chance(0.4)) statements.push(pick(rng.chance(0.7) ? writes : changes.filter(canRunInBlock)));
    const level = rng.chance(0.15) ? ` ISOLATION LEVEL ${rng.pick(['REPEATABLE READ', 'SERIALIZABLE'])}` : '';
    return { ...traits, begin: `BEGIN${level}`, statements: [...statements, rng.chance(0.95) ? 'COMMIT' : 'ROLLBACK'] };
  }

  const [open, other] = rng.pick([
    [writes, changes],
    [writes, changes],
    [writes, rng.pick([changes, GENERAL_CHANGES])],
    [changes, writes],
    [changes, changes],
    [changes, changes],
    [changes, changes],
    [changes, GENERAL_CHANGES],
    [GENERAL_CHANGES, changes],
  ]);
  const transactions = [transaction(open, true), transaction(other, rng.chance(0.4))];
  const later = transactions.flatMap(({ statements }, at) => statements.slice(1).map(() => at));
  const order = [0, 1, ...rng.shuffle(later)];
  if (rng.chance(0.5)) order.push(transactions.push(transaction(writes, false)) - 1);
  const asSuperuser = needsSuperuser || rng.chance(0.3);
  return withSharedSetup({ setup, transactions, order, asSuperuser, isRace: rng.chance(0.15) });
}

/** Lists the steps with their `answers`, which are by transaction. `nodes` are the nodes that were present. */
export function describePair(pair: Pair, nodes: readonly number[], answers: readonly (readonly string[])[]): string[] {
  const sent = pair.transactions.map(() => 0);
  const steps = pair.order.map((index) => {
    const [transaction, at] = [pair.transactions[index], sent[index]++];
    const { place, begin = 'autocommit', withoutLease, statements } = transaction;
    const traits = ` (node ${nodes[place % nodes.length]}, ${begin}${withoutLease === true ? ', no lease' : ''})`;
    const request = describeRequest(requestOf(transaction, statements[at]));
    return `${'ABC'[index]}${at === 0 ? traits : ''}: ${request}  -- ${answers.at(index)?.at(at) ?? 'no answer'}`;
  });
  const role = pair.asSuperuser === true ? 'superuser' : 'ordinary role';
  const traits = `nodes ${nodes.join(', ')}; ${role}${pair.isRace === true ? '; COMMIT races' : ''}`;
  return [traits, `setup: ${pair.setup.replaceAll(/\s+/g, ' ')}`, ...steps];
}

/** Returns the pair in which `other` runs on a second node while the transaction of `open` is in progress. */
export function beside(open: string, other: string, setup = ''): Pair {
  const transactions = [
    { place: 0, begin: 'BEGIN', statements: [open, 'COMMIT'] },
    { place: 1, statements: [other] },
  ];
  return withSharedSetup({ setup, transactions, order: [0, 1, 0] });
}
