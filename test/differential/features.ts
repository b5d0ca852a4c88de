import { OTHER_ROLE } from './program.ts';

/** Statements that use one feature. `n` is a number that no other action of the program has. */
export interface Action {
  readonly feature: string;
  readonly statements: (n: number) => readonly string[];
  /** Whether the statements must run outside a function. */
  readonly isTopLevel?: boolean;
}

export const log = (what: string): string => `INSERT INTO log (what) SELECT ${what}`;
const TEMPORARY_X = 'CREATE TEMP TABLE IF NOT EXISTS x (i int)';
const LOG_X = log(`'x ' || count(*) FROM x`);

export const of = (feature: string, ...all: Action['statements'][]): Action[] =>
  all.map((statements) => ({ feature, statements }));
const topLevel = (actions: Action[]): Action[] => actions.map((action) => ({ ...action, isTopLevel: true }));

export const ACTIONS: readonly Action[] = [
  ...of(
    'rows',
    (n) => [`INSERT INTO t VALUES (${n}, 0)`],
    (n) => [`UPDATE t SET v = v + ${n} WHERE k < 3`],
    (n) => [`INSERT INTO t VALUES (3, 0) ON CONFLICT (k) DO UPDATE SET v = ${n}`],
    () => ['DELETE FROM t WHERE k = 2'],
    () => ['INSERT INTO t VALUES (1, 1)'],
    () => ['SELECT v FROM t WHERE k = 1 FOR UPDATE'],
  ),
  ...of(
    'sequences',
    (n) => [log(`${n} FROM generate_series(1, 3)`)],
    () => [`SELECT nextval('log_id_seq') = currval('log_id_seq')`],
    (n) => [`SELECT setval('log_id_seq', ${n}000000) > 0`, log(`${n}`)],
  ),
  ...of(
    'temporary tables',
    (n) => [TEMPORARY_X, `INSERT INTO x VALUES (${n})`, LOG_X],
    (n) => ['CREATE TEMP TABLE IF NOT EXISTS x (i int) ON COMMIT DELETE ROWS', `INSERT INTO x VALUES (${n})`],
    (n) => ['CREATE TEMP TABLE IF NOT EXISTS x (i int) ON COMMIT DROP', `INSERT INTO x VALUES (${n})`],
    (n) => [`INSERT INTO x VALUES (${n})`, LOG_X],
  ),
  ...of(
    'schema',
    () => ['GRANT SELECT ON x TO PUBLIC'],
    (n) => [`CREATE TABLE y${n} (LIKE x)`],
    (n) => [`CREATE TABLE y${n} AS SELECT k, v FROM t`, `CREATE INDEX ON y${n} (v)`],
    (n) => [`ALTER TABLE x ADD c${n} int DEFAULT ${n}`],
    () => ['TRUNCATE log'],
  ),
  ...of(
    'temporary names',
    () => [TEMPORARY_X, 'GRANT SELECT ON x TO PUBLIC'],
    (n) => [TEMPORARY_X, `CREATE TABLE y${n} (LIKE x INCLUDING ALL)`],
    (n) => [TEMPORARY_X, `CREATE TABLE y${n} AS TABLE x`],
    (n) => [TEMPORARY_X, `CREATE TABLE y${n} (r x)`],
    (n) => [TEMPORARY_X, `CREATE VIEW w${n} AS TABLE x`, log(`count(*) FROM w${n}`)],
    (n) => [TEMPORARY_X, `CREATE INDEX i${n} ON x (i)`, 'DROP TABLE x'],
  ),
  ...topLevel(
    of(
      'jobs',
      (n) => [`CREATE INDEX CONCURRENTLY j${n} ON t (v)`],
      (n) => [`CREATE INDEX CONCURRENTLY j${n} ON x (i)`],
    ),
  ),
  ...of(
    'deferred keys',
    (n) => [`INSERT INTO child VALUES (${n})`, `INSERT INTO t VALUES (${n}, 0)`],
    (n) => [`INSERT INTO child VALUES (${n})`],
  ),
  ...of(
    'notifications',
    (n) => [`NOTIFY c, '${n}'`],
    (n) => [`SELECT pg_notify('c', '${n}')`],
  ),
  ...of(
    'large objects',
    (n) => [`SELECT lo_from_bytea(${700_000 + n}, 'new')`],
    (n) => [`SELECT lo_put(700000, 1, '${n}')`],
    () => ['SELECT lo_unlink(700000)'],
  ),
  ...topLevel(of('cursors', (n) => [`DECLARE c${n} CURSOR WITH HOLD FOR SELECT k FROM t ORDER BY k`, `FETCH 2 c${n}`])),
  ...of(
    'advisory locks',
    () => [log('pg_try_advisory_xact_lock(1)')],
    () => [log('pg_try_advisory_lock(1)')],
    () => ['SELECT pg_advisory_unlock_all()'],
  ),
  ...of(
    'settings',
    (n) => [`SET app.tenant = ${n}`],
    () => [log(`nullif(current_setting('app.tenant', true), '')`)],
    () => ['RESET ALL'],
  ),
  ...topLevel(
    of(
      'discard',
      () => ['DISCARD TEMP'],
      () => ['DISCARD SEQUENCES'],
      () => ['DISCARD ALL'],
    ),
  ),
  ...of(
    'roles',
    () => [`SET ROLE ${OTHER_ROLE}`, log('current_user'), 'RESET ROLE'],
    () => [`SET ROLE ${OTHER_ROLE}`, 'DELETE FROM t', 'RESET ROLE'],
  ),
];
