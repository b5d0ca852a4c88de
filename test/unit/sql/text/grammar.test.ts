import { beforeAll, describe, expect, it } from 'vitest';
import { Grammar, GrammarFailure } from '../../../../src/sql/text/grammar.ts';

describe('the grammar', () => {
  const grammar = new Grammar();
  beforeAll(() => grammar.load());

  const kindOf = (sql: string): unknown => {
    const [only] = grammar.parse(Buffer.from(sql), 'utf8')?.stmts ?? [];
    return Object.keys(only.stmt ?? {}).at(0);
  };
  const deep = `SELECT ${Array(60_000).fill("'a'").join('||')}`;

  it('continues with a fresh parser where one has run out of stack, however often', async () => {
    for (let i = 0; i < 20; i++) {
      expect(() => kindOf(deep)).toThrow(GrammarFailure);
      // The next parse must work immediately, before another parser instance can be loaded.
      expect(kindOf('ROLLBACK')).toBe('TransactionStmt');
      await grammar.load();
    }
  });

  it('throws GrammarFailure instead of a syntax error while no parser is loaded', async () => {
    expect(() => kindOf(deep)).toThrow(GrammarFailure);
    expect(() => kindOf(deep)).toThrow(GrammarFailure);
    expect(() => kindOf('ROLLBACK')).toThrow(GrammarFailure);
    await grammar.load();
    expect(kindOf('ROLLBACK')).toBe('TransactionStmt');
  });

  it('refuses what PostgreSQL refuses', () => {
    for (const sql of ['SELEC 1', "SELECT 'a", `SELECT ${'('.repeat(20_000)}`, 'SELECT 1 LIMIT 1, 2'])
      expect(grammar.parse(Buffer.from(sql), 'utf8')).toBeUndefined();
  });
});
