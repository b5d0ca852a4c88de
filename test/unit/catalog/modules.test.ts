import { readdirSync, readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { MODULES } from '../../../src/catalog/install.ts';
import { SCHEMA_FILE, SCHEMA_TEXT } from './schema-file.ts';

const FOLDER = new URL('sql/', SCHEMA_FILE);

describe('the catalog modules', () => {
  it('are in schema.sql as they are installed (run "npm run catalog:schema" after a change)', () => {
    expect(readFileSync(SCHEMA_FILE, 'utf8').split('\n')).toEqual(SCHEMA_TEXT.split('\n'));
  });

  it('are all listed in install.ts, each under the name of its file', () => {
    const files = readdirSync(FOLDER).filter((file) =>
      readFileSync(new URL(file, FOLDER), 'utf8').includes(': CatalogModule = '),
    );
    const listed = Object.keys(MODULES).map((name) => `${name.toLowerCase().replaceAll('_', '-')}.ts`);
    expect(listed.sort()).toEqual(files.sort());
  });

  it('grant privileges only in `grants`, on their own objects, one to a line', () => {
    for (const [name, { install, grants = '' }] of Object.entries(MODULES)) {
      expect(install.match(/^GRANT .*/gm), name).toBeNull();
      const created = [...install.matchAll(/\bCREATE [A-Z ]+ (multimaster[.\w]*)/g)].map(([, object]) => object);
      for (const line of grants.match(/^GRANT .*/gm) ?? []) {
        const object = /^GRANT [A-Z ]+ (multimaster[.\w]*)(?:\([^()]*\))? TO \w+;$/.exec(line)?.[1];
        expect(created, `${name}: ${line}`).toContain(object);
      }
    }
  });
});
