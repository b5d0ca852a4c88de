import { loadModule, parseSync } from 'libpg-query';
import { describe, expect, it } from 'vitest';
import type { CatalogModule } from '../../../src/catalog/module.ts';
import { SCHEMA_NAMES, TYPE_NAMES } from '../../../src/catalog/sql/constants.ts';
import { MODULES } from '../../../src/catalog/sql/library.ts';
import { POSTGRES_MIGRATIONS, SEQUENCE_BLOCKS } from '../../../src/upgrade/postgres/migrations.ts';
import { filesIn, read } from '../docs/pages.ts';

const FILES = filesIn('src', '.sql');
const SOURCE = FILES.map(read).join('\n');
const TEXTS = Object.entries(MODULES).map(([file, { migrate, install, grants, uninstall }]) => ({
  file,
  sql: [migrate, install, grants, uninstall].join('\n'),
}));

const namesIn = (text: string, pattern: RegExp): string[] =>
  [...new Set([...text.matchAll(pattern)].map(([, name]) => name))].sort();

/**
 * Returns the statements outside function bodies that drop or reshape an object in schema multimaster. The table
 * "model" lives only during the installation.
 */
const upgradeSteps = (sql: string): string[] | null =>
  sql
    .replaceAll(/\$function\$[^]*?\$function\$|--.*/g, '')
    .match(/\bDROP\s[^;]*\bmultimaster\.(?!model\b)|\bALTER\s[^;]*\bmultimaster\.[^;]*\s(ADD|ALTER|DROP|RENAME)\s/gi);

describe('the catalog modules', () => {
  it('are all listed in library.ts', () => {
    const forUpgrade = [...POSTGRES_MIGRATIONS, ...SEQUENCE_BLOCKS];
    const folderOf = (file: string) => (forUpgrade.includes(file) ? 'upgrade/postgres' : 'catalog/sql');
    expect(TEXTS.map(({ file }) => `src/${folderOf(file)}/${file}`).sort()).toEqual(FILES.toSorted());
  });

  it('do not rely on the results of statement_timestamp() and current_query(), which a client can influence', () => {
    const callers = FILES.filter((file) =>
      /\b(?:statement_timestamp|current_query)\(\)/.test(read(file).replaceAll(/--.*/g, '')),
    );
    // These use the functions only for a cache or a decision about the caller's own objects, or copy their privileges.
    const harmless = /\/(?:client-request|two-phase|built-in-privileges)\.sql$|sequences/;
    expect(callers.filter((file) => !harmless.test(file))).toEqual([]);
  });

  it('leave every step of an upgrade to the migrations', () => {
    const isStep = ({ migrate, install = '' }: CatalogModule) =>
      migrate !== undefined || upgradeSteps(install) !== null;
    const files = Object.keys(MODULES).filter((file) => isStep(MODULES[file]));
    expect(files.filter((file) => !POSTGRES_MIGRATIONS.includes(file))).toEqual([]);
    for (const { migrate } of Object.values(MODULES))
      if (migrate !== undefined) expect(upgradeSteps(migrate), migrate).not.toBeNull();
  });

  it('run the migrations in the order of their numbers', () => {
    const numbers = POSTGRES_MIGRATIONS.map((file) => /^(\d{3})-/.exec(file)?.[1]).map(Number);
    expect(numbers).toEqual(numbers.map((_, at) => at + 1));
    expect(Object.keys(MODULES).filter((file) => POSTGRES_MIGRATIONS.includes(file))).toEqual(POSTGRES_MIGRATIONS);
  });

  it('are valid SQL in ASCII, which every server encoding accepts', async () => {
    await loadModule();
    for (const { file, sql } of TEXTS) {
      expect(() => parseSync(`${sql};`), file).not.toThrow();
      expect(sql.match(/\P{ASCII}/gu), file).toBeNull();
    }
  });

  it('have no line of more than 120 columns', () => {
    expect(SOURCE.match(/^.{121,}/gm)).toBeNull();
  });

  it('export exactly the fragments that TypeScript uses', () => {
    const program = filesIn('src', '.ts').map(read).join('\n');
    expect(namesIn(SOURCE, /^-- @export (\w+)/gm)).toEqual(namesIn(program, /\bfragment\(\s*'(\w+)'/g));
  });

  it.each([SCHEMA_NAMES, TYPE_NAMES])('create table %s, which the proxy locks', (table) => {
    expect(namesIn(SOURCE, /CREATE TABLE (?:IF NOT EXISTS )?([\w.]+)/g)).toContain(table);
  });

  it('read and write each sealed setting with one lifetime', () => {
    const text = SOURCE.replaceAll(/\s/g, '');
    const written = namesIn(text, /set_sealed\(('\w+',\w+)/g);
    expect(written.length).toBeGreaterThan(5);
    expect(namesIn(text, /get_sealed\(('\w+',\w+)/g)).toEqual(written);
    expect(namesIn(text, /set_sealed\('(\w+)'/g)).toHaveLength(written.length);
  });

  it('grant privileges only in `grants`, on their own objects, one to a line', () => {
    for (const [name, { install = '', grants = '' }] of Object.entries(MODULES)) {
      expect(install.match(/^GRANT .*/gm), name).toBeNull();
      const created = namesIn(install, /\b(?:CREATE [A-Z ]+ |define_view\(')(multimaster[.\w]*)/g);
      for (const line of grants.match(/^GRANT .*/gm) ?? []) {
        const object = /^GRANT [A-Z ]+ (multimaster[.\w]*)(?:\([^()]*\))? TO \w+;$/.exec(line)?.[1];
        expect(created, `${name}: ${line}`).toContain(object);
      }
    }
  });
});
