import { beforeAll, describe, expect, it } from 'vitest';
import { classify } from '../../../../src/sql/classify.ts';
import { loadParser } from '../../../../src/sql/text/parser.ts';
import { partsOfBody } from '../../../../src/sql/text/plpgsql.ts';
import { ProcedureText } from '../../../../src/sql/text/procedure-text.ts';
import { Budget } from '../../../../src/sql/scopes/budget.ts';
import { parseBody } from '../../../../src/sql/scopes/routines.ts';

beforeAll(loadParser);

const split = (body: string): string[] =>
  partsOfBody(body).map(({ type, start, end }) => `${type}: ${body.slice(start, end)}`);

describe('the PL/pgSQL splitter', () => {
  it.each([
    [
      '#variable_conflict error <<b>> DECLARE a int := 1; BEGIN a = 2; END b',
      [
        'option: #variable_conflict error',
        'label: <<b>>',
        'section: DECLARE',
        'declaration: a int := 1',
        'section: BEGIN',
        'assignment: a = 2',
        'statement: END b',
      ],
    ],
    [
      'IF (CASE WHEN a THEN b END) THEN ELSIF c THEN ELSE NULL;',
      ['control: IF (CASE WHEN a THEN b END)', 'control: ELSIF c', 'section: ELSE', 'statement: NULL'],
    ],
    ['CASE a WHEN 1, 2 THEN COMMIT;', ['control: CASE a', 'control: WHEN 1, 2', 'statement: COMMIT']],
    ['FOR i IN 1..2 LOOP LOOP EXIT WHEN a;', ['control: FOR i IN 1..2', 'section: LOOP', 'statement: EXIT WHEN a']],
    ['EXCEPTION WHEN others THEN RAISE;', ['section: EXCEPTION', 'control: WHEN others', 'statement: RAISE']],
    ['DECLARE BEGIN NULL;', ['section: DECLARE', 'section: BEGIN', 'statement: NULL']],
    ['DECLARE exception int; BEGIN', ['section: DECLARE', 'declaration: exception int', 'section: BEGIN']],
    ['elsif := 1; commit[1] = 2;', ['assignment: elsif := 1', 'assignment: commit[1] = 2']],
    ['; /* a; */ NULL -- b;\n;;', ['statement: NULL']],
    ['<<', ['label: <<']],
    ["BEGIN RAISE 'unterminated; END", []],
  ])('splits %j', (body, parts) => {
    expect(split(body)).toEqual(parts);
  });

  it.each([
    `SELECT 'é;😀', $a$ BEGIN; $a$, "b;"`,
    'SELECT CASE WHEN a THEN commit ELSE call END',
    'MERGE INTO t USING u ON true WHEN MATCHED THEN DO NOTHING',
    'CREATE RULE r AS ON INSERT TO t DO (NOTIFY a; NOTIFY b)',
    'DECLARE c CURSOR FOR SELECT t.begin FROM t',
  ])('keeps %s in one part', (sql) => {
    expect(split(`${sql}; NOTIFY c`)).toEqual([`statement: ${sql}`, 'statement: NOTIFY c']);
  });
});

describe('the callers of the splitter', () => {
  it('do not take a declaration for a statement', () => {
    const body = 'DECLARE a int; call numeric(5); lock t; BEGIN CALL p(); END';
    expect(new ProcedureText(body).calls).toEqual(['p']);
    expect(classify(`DO $$ ${body} $$`)?.map(({ kind }) => kind.tables)).toEqual([undefined]);
  });

  it('derive no scopes from a body in which variables hide columns', () => {
    const parsed = (option: string): unknown =>
      parseBody('plpgsql', `#variable_conflict ${option} BEGIN DELETE FROM t WHERE id = 1; END`, new Budget());
    expect(parsed('use_column')).toBeDefined();
    expect(parsed('use_variable')).toBeUndefined();
  });
});
