import { expect, it } from 'vitest';
import { calledNames } from '../../../src/sql/advisory-locks/releasing-routines.ts';

it.each([
  ['SELECT Run(1), s."Other" (2), "name", $1, a$b()', ['run', 'Other', 'a$b']],
  ['INSERT INTO jobs (command) SELECT $$SELECT run()$$, $x$ $$ run() $x$, last()', ['last']],
  [String.raw`SELECT E'it\'s run()', 'run()\', date'run()', last()`, ['last']],
  ['SELECT /* run() /* run() */ run() */ last() -- run()', ['last']],
  ['DO $$BEGIN PERFORM run(); END$$', ['run']],
  ['DO LANGUAGE plpgsql $b$BEGIN PERFORM run(); END$b$', ['run']],
  ['EXPLAIN SELECT run()', []],
])('finds the calls of %s', (sql, names) => {
  expect([...calledNames(Buffer.from(sql), true)]).toEqual(names);
});
