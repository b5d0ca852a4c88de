import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { SqlLibrary } from '../../../src/catalog/module.ts';
import type { Values } from '../../../src/catalog/module.ts';
import { readSqlFiles } from '../../../src/catalog/sql-files.ts';
import { makeTempDir, removeTempDir } from '../../support/temp-dir.ts';

describe('the format of SQL files', () => {
  const load = (text: string, values: Values = {}): SqlLibrary => new SqlLibrary(new Map([['a.sql', text]]), values);

  it.each(['\n', '\r\n'])('has sections whose descriptions are left out (%j)', (newline) => {
    const lines = ['-- Header', '-- @install', '', '-- Kept', 'A;', '-- @grants', '-- Left out', 'B;'];
    expect(load(lines.join(newline)).modules).toEqual({ 'a.sql': { install: '-- Kept\nA;', grants: 'B;' } });
  });

  it('replaces nested placeholders', () => {
    const text = `-- @install\n{{sum(f(1, ',)'), {{sum({{N}}, {{twice($&)}})}})}}\n-- @define sum(a, b)\n{{a}} + {{b}}`;
    const { modules } = load(text, { N: 2, twice: (one) => one + one });
    expect(modules['a.sql'].install).toBe(`f(1, ',)') + 2 + $&$&`);
  });

  it('gives TypeScript only exported fragments, and does not interpret its arguments', () => {
    const library = load('-- @export outer(a)\n{{inner({{a}})}}\n-- @define inner(b)\n<{{b}}>');
    expect(library.fragment('outer', [`"{{a}}, ')"`])).toBe(`<"{{a}}, ')">`);
    expect(() => library.fragment('inner', ['1'])).toThrow('no SQL file exports inner');
  });

  it.each([
    ['', 'the first marker is missing'],
    ['A;\n-- @grants\nB;', 'the first marker is missing'],
    ['-- @grant\nA;', 'unrecognized marker "-- @grant"'],
    ['-- @install\n', 'section "-- @install" is empty'],
    ['-- @install\nA;\n-- @install\nB;', '"install" is defined twice'],
    ['-- @export a\n1\n-- @define a\n2', '"a" is defined twice'],
    ['-- @export a\n{{b}}', '"b" is not defined'],
    ['-- @install\n{{a(1}}', 'placeholder "a" is not closed'],
    ['-- @install\n{{a(1, 2)}}\n-- @define a(b)\n{{b}}', 'wrong number of arguments for "a"'],
    ['-- @export a(b)\n1', 'parameter "b" is not used'],
  ])('refuses %j', (text, problem) => {
    expect(() => load(text)).toThrow(`invalid SQL file "a.sql": ${problem}`);
  });

  it('refuses unused values and fragments', () => {
    expect(() => load('-- @define a\n1', { B: 2 })).toThrow('no SQL file uses B, a');
  });
});

describe('the SQL files of a build', () => {
  const script = fileURLToPath(new URL('../../../packaging/copy-sql.mjs', import.meta.url));
  let root: string;
  const source = (file: string): string => `${root}/src/catalog/sql/${file}`;
  const built = (file: string): string => `${root}/dist/catalog/sql/${file}`;
  const build = (): Buffer => execFileSync(process.execPath, [script], { cwd: root });
  const read = (): Map<string, string> => readSqlFiles(pathToFileURL(built('')), ['one/a.sql'], { isBuilt: true });

  beforeEach(() => {
    root = makeTempDir('sql-files');
    for (const folder of [source('one'), `${root}/src/upgrade/postgres`]) mkdirSync(folder, { recursive: true });
    writeFileSync(source('one/a.sql'), 'A; B;');
    build();
  });
  afterEach(() => removeTempDir(root));

  it('follow their sources', () => {
    for (const path of [source('one/a.sql'), source('one/b.ts')]) writeFileSync(path, 'C;');
    for (const file of ['b.js', 'stale.js', 'stale.sql']) writeFileSync(built(`one/${file}`), '');
    build();
    expect(read().get('one/a.sql')).toBe('C;');
    expect(readdirSync(built('one')).sort()).toEqual(['a.sql', 'b.js']);
  });

  it('are refused if one is truncated', () => {
    writeFileSync(built('one/a.sql'), 'A;');
    expect(read).toThrow(`file "${built('one/a.sql')}" does not match its checksum: install or build pgmm again`);
  });

  it.each(['one/a.sql', 'SHA256SUMS'])('are refused without %s', (file) => {
    rmSync(built(file));
    expect(read).toThrow(`could not read file "${built(file)}" (ENOENT)`);
  });
});
