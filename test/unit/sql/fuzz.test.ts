import * as fc from 'fast-check';
import { beforeAll, describe, expect, it } from 'vitest';
import { classify, type Statement } from '../../../src/sql/classify.ts';
import { classifyLong } from '../../../src/sql/classify-long.ts';
import { GrammarFailure } from '../../../src/sql/text/grammar.ts';
import { examine } from '../../../src/sql/lexer.ts';
import { hashNames } from '../../../src/sql/names.ts';
import { loadParser, parseBytes, type RawStatement } from '../../../src/sql/text/parser.ts';
import { split } from '../../../src/sql/text/split.ts';
import { contains, descendants, isOneOf } from '../../../src/sql/text/tree.ts';
import { damaged, holds, refusedProperly } from '../../support/fuzz.ts';

beforeAll(loadParser);

const NAMES = hashNames({
  volatileNames: new Set(['risky']),
  taintedRelations: new Set(['tainted']),
});

/** Fragments that can confuse a lexer, mixed with keywords that a confused lexer would misread. */
const FRAGMENTS = [
  ...['select ', 'SELECT 1', 'select * from t ', 'insert into t values (1)', 'delete from t', 'begin', 'commit', 'x'],
  ...[
    "'",
    "''",
    "'a'",
    "E'\\''",
    "e'\\\\'",
    "U&'\\0061'",
    "b'1'",
    "n'x'",
    "'\\'",
    '"',
    '""',
    '"a"',
    'U&"d"',
    '"risky"',
  ],
  ...['$$', '$a$', '$a', '$1', '$', 'a$b$', '--', '-- x\n', '/*', '*/', '/* /* */ */', '\n', '\r', '\t', '\v', ' '],
  ...[
    ';',
    '; ',
    '(',
    ')',
    ',',
    '.',
    '1',
    '1.',
    '1e5',
    'as ',
    'risky(1)',
    'tainted',
    'into n ',
    'for update',
    'é',
    '\0',
  ],
  ...[
    'with x as (',
    'explain ',
    'analyze ',
    'values (1)',
    'union all ',
    'create function f() returns int begin atomic ',
  ],
  ...['case when true then 1 end', ' end', '::text', '- ', '+', '*', 'a ', '\u00a0', 'show work_mem'],
];
const sql = fc.array(fc.constantFrom(...FRAGMENTS), { maxLength: 12 }).map((parts) => Buffer.from(parts.join('')));

const whole = (bytes: Buffer) => [bytes, 0, bytes.length] as const;

/**
 * Returns undefined if the text has a syntax error, which PostgreSQL would also report, or if the parser itself fails.
 */
function parsed(bytes: Buffer): RawStatement[] | undefined {
  try {
    return parseBytes(bytes, 'utf8');
  } catch (error) {
    if (error instanceof GrammarFailure) return undefined;
    throw error;
  }
}

function mayWrite({ name, node }: RawStatement): boolean {
  if (!isOneOf(name, ['SelectStmt', 'VariableShowStmt', 'ExplainStmt'])) return true;
  if (contains(node, 'InsertStmt', 'UpdateStmt', 'DeleteStmt', 'MergeStmt', 'LockingClause')) return true;
  if (JSON.stringify(node).includes('"intoClause":')) return true;
  const called = [...descendants(node, 'FuncCall')].flatMap((call) => call.funcname ?? []);
  return [...called].some((one) => JSON.stringify(one).includes('"risky"')) || namesTainted(node);
}

const namesTainted = (node: RawStatement['node']): boolean =>
  [...descendants(node, 'RangeVar')].some((relation) => relation.relname === 'tainted');

describe('the text of a Query', () => {
  it('is classified as a read only if it is one', async () => {
    await holds(fc.oneof(sql, damaged(sql)), (bytes) => {
      if (examine(...whole(bytes), NAMES) !== 'read') return;
      expect(parsed(bytes)?.filter(mayWrite) ?? []).toEqual([]);
    });
  });

  it('is classified as one statement only if it is one', async () => {
    await holds(fc.oneof(sql, damaged(sql)), (bytes) => {
      const verdict = examine(...whole(bytes), NAMES);
      if (verdict !== 'plain' && verdict !== 'locking') return;
      const count = parsed(bytes)?.length ?? 1;
      // For the parser the text ends at a zero byte. PostgreSQL refuses the whole message.
      expect(bytes.includes(0) ? Math.max(count, 1) : count).toBe(1);
    });
  });

  it('is split into substrings, in order', async () => {
    await holds(fc.oneof(sql, damaged(sql)), (bytes) => {
      let before = 0;
      for (const { start, end } of split(...whole(bytes))) {
        expect(start).toBeGreaterThanOrEqual(before);
        expect(end).toBeGreaterThan(start);
        before = end;
      }
      expect(before).toBeLessThanOrEqual(bytes.length);
    });
  });

  it('is classified the same in pieces as in one', async () => {
    const kinds = (statements: readonly Statement[] | undefined) => statements?.map(({ kind }) => kind.type);
    const statements = fc.array(sql, { maxLength: 4 }).map((all) => Buffer.from(all.join(';')));
    await holds(statements, (bytes) => {
      const reading = { encoding: 'UTF8', standardStrings: true };
      const long = refusedProperly(() => classifyLong(bytes, reading, { hashes: NAMES, hidden: undefined }));
      const all = refusedProperly(() => classify(bytes));
      // `classifyLong` merges consecutive plain statements into one write, so compare only results without writes.
      if (long !== undefined && long.every(({ kind }) => kind.type !== 'write'))
        expect(kinds(long)).toEqual(kinds(all));
      // A text with a syntax error is sent to PostgreSQL in one piece, and refused there.
      if (all === undefined) expect(kinds(long)?.every((kind) => kind === 'write') ?? true).toBe(true);
    });
  });
});
