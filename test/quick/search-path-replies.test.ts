import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { describe as lines, RawClient, send } from '../postgres/session/session-raw.ts';
import { useDatabase } from '../support/fixture.ts';

const { bind, execute, flush, parse, query, run, sync } = send;
const FAILS = run('SELECT 1 / 0');
const SNAPSHOT = run('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ');

const SCRIPTS: Readonly<Record<string, (write: string) => Buffer[]>> = {
  'a pipeline': (write) => [run(write), run('SELECT 1'), flush(), run(write)],
  'a failure before the write': (write) => [
    FAILS,
    run(write),
    run('SELECT 1'),
    sync(),
    run(write),
    sync(),
    query(write),
  ],
  'a failure after the write': (write) => [run(write), FAILS, run(write), sync(), run('ROLLBACK'), run(write)],
  'a savepoint': (write) => [run('SAVEPOINT s'), FAILS, sync(), run('ROLLBACK TO s'), run(write)],
  'an unnamed statement': (write) => [
    parse(write),
    parse('SELECT 1', 's'),
    sync(),
    bind([], 's'),
    execute(),
    bind(),
    execute(),
  ],
  'a suspended portal': (write) => [
    parse(write),
    bind(),
    execute('', 1),
    parse('SELECT 1', 's'),
    bind([], 's', 'p'),
    execute('p'),
    execute(),
  ],
  'several blocks': (write) => [run(write), run('COMMIT'), run('BEGIN'), SNAPSHOT, run(write)],
  'a Query before the Sync': (write) => [run('SELECT 1'), query(write), query(`SELECT 1; ${write}; ${write}`)],
};

describe('reading the search path', () => {
  const c = useDatabase();

  beforeAll(async () => {
    await c.on(
      1,
      'CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0)',
      'CREATE SCHEMA tenant CREATE TABLE t (id int PRIMARY KEY, n int)',
    );
  });
  afterAll(() => c.expectSame());

  async function repliesTo(messages: readonly Buffer[]): Promise<string[]> {
    const raw = await RawClient.connect(Number(new URL(c.cluster.node(1).uri).port), { database: c.cluster.database });
    raw.send(...messages, sync(), query('ROLLBACK'), query('RESET jit'));
    return lines(await raw.until((all) => lines(all).at(-2) === 'C RESET').finally(() => raw.destroy()));
  }

  it.each(Object.entries(SCRIPTS))('changes no reply with %s', async (_name, script) => {
    const writing = (table: string): Buffer[] => script(`UPDATE ${table} SET n = 1 RETURNING n`);
    for (const begin of [[], [query('BEGIN')], [run('BEGIN')]])
      expect(await repliesTo([...begin, ...writing('t')])).toEqual(await repliesTo([...begin, ...writing('public.t')]));
  });
});
