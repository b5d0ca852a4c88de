import { beforeAll, describe, expect, it } from 'vitest';
import { classify } from '../../../src/sql/classify.ts';
import type { StatementKind } from '../../../src/sql/kinds.ts';
import { loadParser, parse } from '../../../src/sql/text/parser.ts';
import { blocksOf, read } from '../docs/pages.ts';

beforeAll(loadParser);

/** The page's exceptions: paragraphs of statements, each under a comment with their outcome. */
const EXCEPTIONS = blocksOf('docs/reference/statements.md', 'sql')[0]
  .trim()
  .split('\n\n')
  .flatMap((paragraph) => {
    const [comment, ...statements] = paragraph.split('\n');
    return statements.map((sql) => [sql, comment.replace('-- ', '')] as const);
  });
/** Examples of the rest, which the page says are replicated. */
const REPLICATED = read('test/unit/sql/replicated-statements.txt').trim().split('\n');
const ROWS = [...EXCEPTIONS, ...REPLICATED.map((sql) => [sql, 'replicated'] as const)];

/** Parse node types that never occur as a top-level statement. */
const NO_STATEMENT = new Set(
  'RawStmt PlannedStmt ReplicaIdentityStmt SetOperationStmt ReturnStmt PLAssignStmt CreatePLangStmt'.split(' '),
);

function outcome(kind: StatementKind): string {
  if (['read', 'begin', 'savepoint', 'rollback'].includes(kind.type)) return 'local';
  if (kind.type === 'prepare-transaction' || kind.type === 'finish-prepared') return 'on every node';
  if (kind.type === 'commit') return 'on every node where the transaction wrote';
  if (kind.type === 'write' && (kind.temporary !== undefined || kind.listens === true)) return 'local';
  if (kind.type === 'write' && kind.onlyReads === true) return 'local';
  if (kind.type === 'write' && !kind.certain) return 'replicated where it writes';
  if (kind.type === 'job' && ['subscription', 'alter-system'].includes(kind.job.action))
    return 'replicated; a proxy runs it';
  if (kind.type === 'job' && kind.job.action === 'vacuum') return 'on every member';
  // A write counts as replicated too: the other nodes receive its effects instead of its text.
  if (kind.type === 'ddl' || kind.type === 'write') return 'replicated';
  return kind.type === 'unsupported' ? `refused: ${kind.reason}` : kind.type;
}

describe('docs/reference/statements.md', () => {
  it.each(ROWS)('is right about %s', (sql, said) => {
    const kind = classify(sql)?.at(0)?.kind;
    expect(kind && outcome(kind)).toBe(said);
  });

  it('leaves out no statement of the grammar', () => {
    const nodes = read('node_modules/@pgsql/types/types.d.ts').matchAll(/^export interface (\w+Stmt) /gm);
    const grammar = new Set([...nodes].map(([, name]) => name));
    expect(grammar.size).toBeGreaterThan(100);
    const shown = new Set<string | undefined>(ROWS.map(([sql]) => parse(sql)?.at(0)?.name));
    expect([...grammar].filter((name) => !NO_STATEMENT.has(name) && !shown.has(name))).toEqual([]);
  });
});
