/** The differential tester's additional actions and setup for lived-in servers. */
import type { LivedInCluster } from '../support/lived-in/cluster.ts';
import { OLD_OBJECTS, OLD_OWNER, OLD_TABLES } from '../support/lived-in/old-objects.ts';
import type { TestPostgres } from '../support/postgres.ts';
import { queryOnce } from '../support/query-once.ts';
import { log, of, type Action } from './features.ts';
import { OWNER, prepareTargets, type Target } from './target.ts';

const old = (n: number): string => `archive.t${n % OLD_TABLES}`;

/**
 * Adds a column whose type is a domain in schema public. The next program drops that schema, which also removes the
 * column and its dependent objects.
 */
const addColumn = (n: number, options = ''): string[] => [
  `CREATE DOMAIN amount${n} AS int`,
  `ALTER TABLE ${old(n)} ADD c${n} amount${n} ${options}`,
];

export const LIVED_IN_ACTIONS: readonly Action[] = [
  ...of(
    'old objects',
    (n) => [...addColumn(n), `CREATE INDEX ON ${old(n)} (v, c${n})`],
    (n) => [...addColumn(n, `DEFAULT ${n} CHECK (c${n} > 0)`), log(`sum(c${n}) FROM ${old(n)}`)],
    (n) => [...addColumn(n, 'UNIQUE'), `UPDATE ${old(n)} SET c${n} = k`],
    (n) => [`CREATE TABLE y${n} (k int REFERENCES ${old(n)}, s archive.state)`, `INSERT INTO y${n} VALUES (1, 'open')`],
  ),
  ...of(
    'large transactions',
    (n) => [
      `CREATE TABLE y${n} (s text)`,
      `INSERT INTO y${n} SELECT repeat(md5(i::text), 50) FROM generate_series(1, 800) i`,
      `UPDATE y${n} SET s = md5(s)`,
    ],
    (n) => [log(`repeat('${n}', 800) FROM generate_series(1, 800)`), 'UPDATE log SET what = left(what, 20)'],
  ),
];

export async function prepareLivedInTargets(plain: TestPostgres, { cluster }: LivedInCluster): Promise<Target[]> {
  await queryOnce(plain.uri(), OLD_OBJECTS);
  const targets = await prepareTargets(plain, cluster);
  for (const uri of [plain.uri(), cluster.node(3).uri]) await queryOnce(uri, `GRANT ${OLD_OWNER} TO ${OWNER}`);
  return targets;
}
