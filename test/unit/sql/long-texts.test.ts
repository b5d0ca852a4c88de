import { beforeAll, describe, expect, it } from 'vitest';
import { Classifier } from '../../../src/sql/classifier.ts';
import { classifyLong } from '../../../src/sql/classify-long.ts';
import { hashNames } from '../../../src/sql/names.ts';
import { loadParser, parse, scan } from '../../../src/sql/text/parser.ts';

beforeAll(loadParser);

const NAMES = { volatileNames: new Set<string>(), taintedRelations: new Set<string>() };
const UTF8 = { encoding: 'UTF8', standardStrings: true };

function classifyText(sql: string, reading = UTF8): string[] | undefined {
  const text = Buffer.from(sql);
  const statements = classifyLong(text, reading, { hashes: hashNames(NAMES), hidden: undefined });
  return statements?.map(({ kind, start, end }) => `${kind.type}: ${text.toString('utf8', start, end)}`);
}

describe('a long text', () => {
  it('is split where the grammar would split it', () => {
    expect(classifyText('INSERT INTO t VALUES (1);; SELECT f() -- ;\n; begin; /* ; */ commit;\n')).toEqual([
      'write: INSERT INTO t VALUES (1);; SELECT f() -- ;\n',
      'begin: begin',
      'commit: commit',
    ]);
  });

  it.each([
    'CREATE RULE r AS ON DELETE TO t DO ALSO (DELETE FROM a; DELETE FROM b)',
    'CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; SELECT 2; END',
    'CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1 AS end; SELECT 2; END',
    'CREATE FUNCTION begin() RETURNS int LANGUAGE sql AS $x$ SELECT 1; SELECT 2 $x$',
  ])('keeps %s as one statement', (sql) => {
    expect(classifyText(`${sql}; ROLLBACK`)).toEqual([`ddl: ${sql}`, 'rollback: ROLLBACK']);
  });

  it.each(['NOTIFY a', 'LISTEN a', 'CREATE TEMP TABLE t (a int)'])(
    'keeps %s separate, because it is rewritten',
    (sql) => {
      expect(classifyText(`DELETE FROM t; ${sql}`)).toEqual(['write: DELETE FROM t', `write: ${sql}`]);
    },
  );

  it('is refused as a whole where a part of it has a syntax error', () => {
    expect(classifyText('BEGIN; INSERT INTO t VALUES (1,); COMMIT')).toBeUndefined();
    expect(classifyText('BEGIN; INSERT INTO t VALUES (1); COMMIT; SELEC 1')).toBeUndefined();
  });

  it('knows how many characters precede each statement', () => {
    const text = Buffer.from("SELECT 'é😀'; COMMIT");
    const names = { hashes: hashNames(NAMES), hidden: undefined };
    expect(classifyLong(text, UTF8, names)?.map(({ before }) => before)).toEqual([0, 13]);
  });
});

describe('a text that the server reads in another way', () => {
  const escapes = { encoding: 'UTF8', standardStrings: false };

  it('has backslashes that escape the next character', () => {
    expect(classifyText("BEGIN; SELECT 'it\\'s; COMMIT; --'; ROLLBACK", escapes)).toEqual([
      'begin: BEGIN',
      "write: SELECT 'it\\'s; COMMIT; --'",
      'rollback: ROLLBACK',
    ]);
    // To a server with standard strings the string ends at the second quote.
    expect(classifyText("BEGIN; SELECT 'it\\'; COMMIT; --'")).toHaveLength(3);
  });

  it('has characters whose second byte looks like a quote or a backslash', () => {
    const text = Buffer.concat([Buffer.from("SELECT '"), Buffer.from([0x95, 0x5c]), Buffer.from("'; COMMIT")]);
    const names = { hashes: hashNames(NAMES), hidden: undefined };
    const sjis = { encoding: 'SJIS', standardStrings: false };
    expect(classifyLong(text, sjis, names)?.map(({ kind, before }) => [kind.type, before])).toEqual([
      ['write', 0],
      ['commit', 12],
    ]);
  });

  it('has words that are keywords to newer servers only, and escapes of another encoding', () => {
    expect(classifyText('CREATE TABLE t (system_user text, json_value int)')?.[0]).toMatch(/^ddl/);
    expect(classifyText("SET a.b = 1; SELECT E'\\xe4', json_value(1)")).toHaveLength(2);
  });
});

describe('a schema statement', () => {
  const rows = (count: number): string => `(VALUES (0)${',(1)'.repeat(count)}) v`;
  const kindsOf = (sql: string) =>
    classifyLong(Buffer.from(sql), UTF8, { hashes: hashNames(NAMES), hidden: undefined })?.map(({ kind }) => kind);

  it.each([
    ['CREATE TABLE AS', () => `CREATE TABLE t AS SELECT * FROM ${rows(400_000)}`, '250000 tokens'],
    ['SELECT INTO', () => `SELECT * INTO t FROM ${rows(63_000)}`, '250000 tokens'],
    ['COMMENT', () => `COMMENT ON TABLE t IS '${'x'.repeat(2 ** 24)}'`, '16 MB'],
  ])('is refused beyond its limit: %s', (_, sql, limit) => {
    expect(kindsOf(`BEGIN; ${sql()}; COMMIT`)).toMatchObject([
      { type: 'begin' },
      { sqlstate: '54000', reason: `schema statement exceeds the limit of ${limit}` },
      { type: 'commit' },
    ]);
  });

  const nested = (open: string, count: number, close: string): string => `${open.repeat(count)}1${close.repeat(count)}`;

  // Each case has the most repetitions that the limit allows.
  it.each([
    ['operators', 5000, (n: number) => `SELECT ${nested('', n, '+1')}`],
    ['signs', 5000, (n: number) => `SELECT ${nested('+', n, '')}`],
    ['casts', 5000, (n: number) => `SELECT ${nested('', n, '::int')}`],
    ['NOT', 5000, (n: number) => `SELECT ${nested('NOT ', n, '')}`],
    ['UNION', 5000, (n: number) => `SELECT 1, 2${' UNION SELECT 1, 2'.repeat(n)}`],
    ['JOIN', 5000, (n: number) => `SELECT FROM a${' JOIN a ON b AND c'.repeat(n)}`],
    ['calls', 2500, (n: number) => `SELECT ${nested('f(', n, ')')}`],
    ['subqueries', 1250, (n: number) => `SELECT ${nested('(SELECT ', n, ')')}`],
    ['operators around CASE', 2499, (n: number) => `SELECT CASE WHEN a THEN 1${'+1'.repeat(n)} END${'+1'.repeat(n)}`],
  ])('can be parsed on the main thread up to the limit of nesting: %s', (_, most, query) => {
    const [deepest, tooDeep] = [most, most + 1].map((count) => `CREATE VIEW v AS ${query(count)}`);
    expect(kindsOf(deepest)).toMatchObject([{ type: 'ddl' }]);
    expect(parse(deepest)).toHaveLength(1);
    expect(new Classifier(() => NAMES).classify(Buffer.from(tooDeep))).toEqual({ type: 'later' });
    expect(kindsOf(tooDeep)).toMatchObject([
      { sqlstate: '54001', reason: 'statement exceeds the limit of 5000 levels of nesting' },
    ]);
  });

  it.each([
    ['OR', `SELECT a = 0${' OR a = 1'.repeat(6000)}`],
    ['branches of CASE', `SELECT CASE${' WHEN a = 1 THEN -1'.repeat(6000)} END`],
    ['a list', `SELECT ARRAY[0${', (t.case)::int'.repeat(6000)}]`],
    ['joins in separate queries', `SELECT${' UNION SELECT FROM a JOIN b ON c = d JOIN e ON f'.repeat(3000)}`],
    ['strings and comments', `SELECT '${'('.repeat(6000)}' /* ${'('.repeat(6000)} */`],
  ])('is not nested by %s', (_, query) => {
    expect(kindsOf(`CREATE VIEW v AS ${query}`)).toMatchObject([{ type: 'ddl' }]);
  });

  it('counts the tokens that SET (a, b) repeats, and has no such tree built from a body', () => {
    const update = nested('UPDATE t SET (a, b) = (WITH w AS (', 20, ') SELECT)').replace('1', 'SELECT');
    const rule = `CREATE RULE r AS ON DELETE TO t DO ${update}`;
    expect(kindsOf(rule)).toMatchObject([{ reason: 'schema statement exceeds the limit of 250000 tokens' }]);
    expect(() => parse(rule)).toThrow('the parse tree is too large');
  });

  // With these contents, PostgreSQL's lexer would take about an hour for each comment.
  it.each([nested('/*', 600_000, '*/'), `/*${'/**/'.repeat(600_000)}*/`])(
    'can have nested comments (%#)',
    (comment) => {
      const sql = `CREATE TABLE ${comment} t (a text DEFAULT '/* b */')`;
      expect(kindsOf(sql)).toMatchObject([{ type: 'ddl' }]);
      expect(scan(sql).at(-2)).toMatchObject({ text: `'/* b */'`, end: sql.length - 1 });
    },
  );

  it('can have a long body, and the limit does not apply to rows', () => {
    const body = `CREATE FUNCTION f() RETURNS SETOF int LANGUAGE sql AS 'SELECT * FROM ${rows(100_000)}'`;
    expect(kindsOf(body)).toMatchObject([{ type: 'ddl' }]);
    expect(kindsOf(`INSERT INTO t SELECT * FROM ${rows(100_000)}`)).toMatchObject([{ type: 'write' }]);
  });
});

describe('the thread for long texts', () => {
  const classifier = new Classifier(() => NAMES);
  const classifyTextLater = async (sql: string): Promise<readonly string[] | undefined> => {
    const found = await classifier.classifyLater(Buffer.from(sql), UTF8);
    return found.type === 'statements' ? found.statements.map(({ kind }) => kind.type) : undefined;
  };

  it('classifies text that is nested more deeply than any server accepts', async () => {
    const terms = (count: number, term: string, by: string): string => Array(count).fill(term).join(by);
    expect(await classifyTextLater(`CREATE VIEW v AS ${terms(20_000, 'SELECT 1', ' UNION ALL ')}; ROLLBACK`)).toEqual([
      'unsupported',
      'rollback',
    ]);
    expect(await classifyTextLater(`SET a.b = 1; SELECT ${terms(50_000, "'a'", '||')}`)).toEqual(['local', 'write']);
    expect(await classifyTextLater(`SELECT ${'('.repeat(20_000)}1${')'.repeat(20_000)}; COMMIT`)).toBeUndefined();
    expect(await classifyTextLater('ROLLBACK')).toEqual(['rollback']);
  });

  it('names the limit of nesting if its parser fails', async () => {
    const text = Buffer.from(`EXPLAIN ANALYZE SELECT 1${'+1'.repeat(500_000)}`);
    expect(await classifier.classifyLater(text, UTF8)).toMatchObject({ statements: [{ kind: { sqlstate: '54001' } }] });
  });

  // PostgreSQL's lexer takes quadratic time for these signs: many minutes.
  const endless = Buffer.from(`DECLARE c CURSOR FOR SELECT ${'+-'.repeat(10_000_000)}1`);

  it('serves others beside a text that takes long, and stops for clients that have left', async () => {
    for (let round = 0; round < 9; round++) {
      const client = new AbortController();
      const parsing = classifier.classifyLater(endless, UTF8, client.signal);
      if (round % 8 === 0) expect(await classifyTextLater('ROLLBACK')).toEqual(['rollback']);
      client.abort();
      await expect(parsing).rejects.toThrow('no longer needed');
    }
  });

  it('handles many statements, and a statement of many rows', async () => {
    const inserts = Array(50_000).fill("INSERT INTO t (a, b) VALUES (1, 'x')").join(';\n');
    expect(await classifyTextLater(inserts)).toEqual(['write']);
    const savepoints = Array(1200).fill('SAVEPOINT a').join(';');
    expect(await classifyTextLater(savepoints)).toHaveLength(1200);
  });
});
