import { expect, it } from 'vitest';
import { inOwnTransactions, statementsOf } from '../../../../src/features/reclone/logical-copy/script.ts';

it('commits after each statement of a script, but not before a new object has its owner', () => {
  const script = `-- Name: f; Type: FUNCTION
    CREATE FUNCTION f() AS $$ ; $$; ALTER FUNCTION f() OWNER TO o; ALTER LARGE OBJECT 1 OWNER TO o;
    CREATE INDEX ON a (i); CREATE INDEX ON b (i);`;
  expect([...inOwnTransactions(statementsOf(script))].join('').replaceAll('\n;', ';').trim().split('\n')).toEqual([
    'BEGIN; CREATE FUNCTION f() AS $$ ; $$; ALTER FUNCTION f() OWNER TO o; COMMIT;',
    'BEGIN; ALTER LARGE OBJECT 1 OWNER TO o; COMMIT;',
    'BEGIN; CREATE INDEX ON a (i); COMMIT;',
    'BEGIN; CREATE INDEX ON b (i); COMMIT;',
  ]);
});
