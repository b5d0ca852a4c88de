import { loadModule, parseSync } from 'libpg-query';
import { describe, expect, it } from 'vitest';
import { DESCRIPTIONS } from '../../../src/config/descriptions.ts';
import { allSettings } from '../../../src/config/shape.ts';
import { filesIn, PAGES, read } from './pages.ts';
import { generate, GENERATED_PAGES } from './reference.ts';

const source = [...filesIn('src', '.ts'), ...filesIn('src', '.sql')].map(read).join('\n');

/** The names by which the SQL functions raise errors (Appendix A of PostgreSQL's manual). */
const CONDITIONS: Readonly<Partial<Record<string, string>>> = {
  cardinality_violation: '21000',
  dependent_objects_still_exist: '2BP01',
  duplicate_table: '42P07',
  feature_not_supported: '0A000',
  insufficient_privilege: '42501',
  internal_error: 'XX000',
  invalid_parameter_value: '22023',
  invalid_table_definition: '42P16',
  object_not_in_prerequisite_state: '55000',
  program_limit_exceeded: '54000',
  read_only_sql_transaction: '25006',
  serialization_failure: '40001',
  undefined_object: '42704',
  wrong_object_type: '42809',
};

/** The text of a page from a heading that begins with this name in backticks to the next heading. */
const section = (page: string, name: string): string | undefined =>
  read(page)
    .split(/^#+ /m)
    .find((text) => text.startsWith(`\`${name}`));

/** The names of the columns of a query. */
function columnsOf(query: string): string[] {
  interface Target {
    readonly ResTarget: { name?: string; val: { ColumnRef: { fields: { String: { sval: string } }[] } } };
  }
  const { stmts } = parseSync(query) as unknown as { stmts: { stmt: { SelectStmt: { targetList: Target[] } } }[] };
  return stmts[0].stmt.SelectStmt.targetList.map(
    ({ ResTarget: { name, val } }) => name ?? val.ColumnRef.fields.at(-1)!.String.sval,
  );
}

describe('the reference', () => {
  it.each(GENERATED_PAGES)('%s is what "npm run docs:reference" generates', async (page) => {
    expect(read(page)).toBe(await generate(page));
  });

  it('describes every setting, and none that does not exist', () => {
    const subjects = allSettings().map((name) => name.replace(/\.(host|port)$/, ''));
    const groups = subjects.map((name) => name.split(/[.[]/)[0]);
    expect(subjects.filter((name) => !(name in DESCRIPTIONS))).toEqual([]);
    expect(Object.keys(DESCRIPTIONS).filter((name) => ![...subjects, ...groups].includes(name))).toEqual([]);
  });

  it('describes every view with all its columns', async () => {
    await loadModule();
    const views = [...source.matchAll(/define_view\('(multimaster\.\w+)', \$view\$([^$]+)\$/g)];
    expect(views.length).toBeGreaterThan(5);
    const missing = views.flatMap(([, view, query]) =>
      columnsOf(query.replaceAll(/\{\{\w+\}\}/g, 'true'))
        .filter((column) => section('docs/reference/sql.md', `${view}\``)?.includes(`\`${column}\``) !== true)
        .map((column) => `${view}.${column}`),
    );
    expect(missing).toEqual([]);
  });

  it('describes every function for clients, which are those with a comment', () => {
    const functions = [...source.matchAll(/COMMENT ON FUNCTION (multimaster\.\w+\()/g)].map(([, name]) => name);
    expect(functions.length).toBeGreaterThan(3);
    expect(functions.filter((name) => section('docs/reference/sql.md', name) === undefined)).toEqual([]);
  });

  it('lists every SQLSTATE that the program raises', () => {
    const raising =
      /(?:PgError\((?:[^,']*\? )?|fatal\(|super\(|sqlstate: |ERRCODE = )\s*'([0-9A-Z]{5}|[a-z]+_[a-z_]+)'/g;
    const raised = [...source.matchAll(raising)];
    const codes = [...new Set(raised.map(([, code]) => CONDITIONS[code] ?? code))];
    const firstColumn = read('docs/reference/errors.md')
      .match(/^\|[^|]+/gm)!
      .join();
    expect(codes.length).toBeGreaterThan(30);
    expect(codes.filter((code) => !firstColumn.includes(code))).toEqual([]);
  });

  it('lists every code with which a node refuses its data', () => {
    const union = /interface Refusal \{\s+readonly code:([^;]+);/.exec(source)![1];
    const codes = [...union.matchAll(/'([\w-]+)'/g)].map(([, code]) => code);
    const listed = [...read('docs/how-to/reclone.md').matchAll(/^\| `([\w-]+)`/gm)].map(([, code]) => code);
    expect(listed.sort()).toEqual(codes.sort());
  });
});

describe('the manual', () => {
  it('explains log messages that the program writes', () => {
    const table = read('docs/how-to/troubleshooting.md').split('## Log messages')[1].split('\n## ')[0];
    const messages = [...table.matchAll(/^\| `([^`]+)`/gm)].map(([, message]) => message);
    expect(messages.length).toBeGreaterThan(10);
    expect(messages.filter((message) => !source.includes(message))).toEqual([]);
  });

  it('names only SQL objects and parameters that the program has', () => {
    const names = new Set(PAGES.flatMap((page) => read(page).match(/(?<![\w-])multimaster\.\w+/g) ?? []));
    expect(names.size).toBeGreaterThan(10);
    expect([...names].filter((name) => !new RegExp(`${name}\\b`).test(source))).toEqual([]);
  });
});
