import { expect, it } from 'vitest';
import { withoutExecute } from '../../../src/sql/scopes/execute.ts';

const DEFINITIONS = new Map([
  ['p', 'PREPARE p AS DELETE FROM t WHERE id = $1 -- $2'],
  ['A"b', `prepare "A""b" (numeric(4,2), int[]) as SELECT $2, '$1', $1, $3`],
  ['parsed', 'DELETE FROM t WHERE id = $2'],
  ['many', `SELECT ${'$1,'.repeat(1000)} 1`],
]);

it.each([
  ['EXECUTE P(7)', 'DELETE FROM t WHERE id = (7)'],
  [
    `SELECT 1; /* ; */ execute p(f(1, ')')); SELECT 2`,
    `SELECT 1; /* ; */ DELETE FROM t WHERE id = (f(1, ')')); SELECT 2`,
  ],
  ['EXECUTE "A""b"(1,ARRAY[2,3],4)', `SELECT ((ARRAY[2,3]):: int[]), '$1', ((1)::numeric(4,2)), (4)`],
  ['EXECUTE parsed(f(),2)', 'SELECT (f());DELETE FROM t WHERE id = (2)'],
  ['EXECUTE p', undefined],
  ['EXECUTE p(1); EXECUTE unknown', undefined],
  ['DO $$ BEGIN NULL; EXECUTE p(1); END $$', undefined],
  [`EXECUTE many('${'x'.repeat(70)}')`, undefined],
])('%s is analyzed as %s', (sql, expected) => {
  const expanded = withoutExecute(Buffer.from(sql), (name) => DEFINITIONS.get(name));
  expect(expanded?.toString().trim().replace(/ +/g, ' ')).toBe(expected);
});
