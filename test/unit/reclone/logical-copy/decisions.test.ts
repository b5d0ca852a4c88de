import { describe, expect, it } from 'vitest';
import { databaseOptions, type SourceTable } from '../../../../src/features/reclone/logical-copy/contents.ts';
import { lockStatements } from '../../../../src/features/reclone/logical-copy/cut.ts';
import {
  encodeData,
  encodeFrame,
  FrameSplitter,
  type CopyHeader,
} from '../../../../src/features/reclone/logical-copy/frames.ts';
import { validateHeader } from '../../../../src/features/reclone/logical-copy/validate-header.ts';
import { copyName, maintenanceDatabase, oldName, timeOf } from '../../../../src/features/reclone/logical-copy/names.ts';
import { wantedEntries, withoutRestriction } from '../../../../src/features/reclone/logical-copy/schema-dump.ts';
import { chooseTools, toolPaths } from '../../../../src/features/reclone/logical-copy/tools.ts';
import { logIndex } from '../../../../src/runtime/ids.ts';

describe('the tools for a dump', () => {
  const at = (place: string, major: number | undefined) => ({ tools: { dump: place, restore: place }, major });

  it("are no older than the donor's server, and no newer than the receiver's", () => {
    expect(chooseTools([at('/a', 15), at('/b', 17), at('/c', 18)], 16, 18).dump).toBe('/b');
    expect(() => chooseTools([at('/a', 15), at('/b', undefined), at('/c', 18)], 16, 17)).toThrow(
      'a logical copy needs a pg_dump of version 16 to 17, set reclone.tools_directory: /a has version 15, /b does not exist, /c has version 18',
    );
  });

  it("are searched for in the configured directory, or beside the server's binaries", () => {
    expect(toolPaths('/tools', '/bin').map(({ dump }) => dump)).toEqual(['/tools/pg_dump']);
    expect(toolPaths(undefined, '/bin').map(({ dump }) => dump)).toEqual(['/bin/pg_dump', 'pg_dump']);
    expect(toolPaths(undefined, null).map(({ restore }) => restore)).toEqual(['pg_restore']);
  });
});

describe('the script of a dump', () => {
  it('omits node-local objects', () => {
    const list = [
      '; Archive created at some time',
      '215; 1259 16387 TABLE public t postgres',
      '3; 3466 16390 EVENT TRIGGER - multimaster_10_start postgres',
      '4; 0 0 COMMENT - EVENT TRIGGER multimaster_10_start postgres',
      '5; 3466 16391 EVENT TRIGGER - audit postgres',
      '6; 6104 16392 PUBLICATION - pgmm postgres',
      '7; 6104 16393 PUBLICATION - pgmm_reports postgres',
      '8; 2620 16394 TRIGGER public leaf PK_ConstraintTrigger_16412 postgres',
      '9; 2620 16395 TRIGGER public t shout postgres',
    ];
    const left = wantedEntries(list.join('\n')).split('\n');
    expect(left.map((line) => line.split(';')[0])).toEqual(['', '215', '5', '7', '9']);
  });

  it('contains no psql meta-commands', () => {
    const script = '-- dump\n\\restrict aB3\n\nCREATE TABLE t ();\n-- done\n\\unrestrict aB3\n';
    expect(withoutRestriction(script)).toBe('-- dump\n\nCREATE TABLE t ();\n-- done\n');
    const body = "CREATE FUNCTION f() RETURNS text LANGUAGE sql AS '\n\\unrestrict aB3\n';\n";
    expect(withoutRestriction(body)).toBe(body);
  });
});

describe('frames', () => {
  it('are read back unchanged, wherever the bytes are split', () => {
    const bytes = Buffer.concat([
      encodeFrame({ type: 'sql', sql: 'SELECT 1' }),
      encodeData(Buffer.from('a\tb\n')),
      encodeData(Buffer.alloc(0)),
      encodeFrame({ type: 'table-end', rows: 1 }),
    ]);
    for (let size = 1; size <= bytes.length; size++) {
      const splitter = new FrameSplitter();
      const frames = [];
      for (let at = 0; at < bytes.length; at += size) frames.push(...splitter.push(bytes.subarray(at, at + size)));
      expect(frames).toEqual([
        { type: 'sql', sql: 'SELECT 1' },
        { type: 'data', bytes: Buffer.from('a\tb\n') },
        { type: 'data', bytes: Buffer.alloc(0) },
        { type: 'table-end', rows: 1 },
      ]);
      expect(splitter.isEmpty).toBe(true);
    }
  });

  it('of another format are refused', () => {
    expect(() => new FrameSplitter().push(Buffer.from('\0\0\0\x05nbase.tar\0'))).toThrow('did not send a logical copy');
  });
});

describe('whether a copy can be loaded', () => {
  const header: CopyHeader = {
    format: 1,
    node: 1,
    major: 15,
    index: logIndex(7),
    databases: ['app'],
    keys: ['app'],
    former: [],
    parameters: [],
    extensions: [{ name: 'hstore', version: '1.8' }],
    roles: [],
    memberships: [],
    settings: [],
  };
  const here = { major: 15, databases: ['app'], extensions: new Set(['hstore']) };

  it('is reported beforehand', () => {
    expect(validateHeader(header, here)).toBeUndefined();
    expect(validateHeader(header, { ...here, major: 18 })).toBeUndefined();
    expect(validateHeader({ ...header, major: 16 }, here)).toContain('PostgreSQL 16');
    expect(validateHeader(header, { ...here, databases: ['app', 'other'] })).toContain('database other');
    expect(validateHeader(header, { ...here, extensions: new Set() })).toContain('extension hstore');
    expect(validateHeader({ ...header, format: 2 as 1 }, here)).toContain('format 2');
  });
});

describe('names', () => {
  it("of copies and former databases add a suffix to the database's name, if it fits", () => {
    expect(copyName('app')).toBe('app_pgmm_copy');
    expect(oldName('app', timeOf(new Date('2026-01-02T03:04:05.678Z')))).toBe('app_pgmm_old_20260102T030405Z');
    expect(() => copyName('ü'.repeat(27))).toThrow('leaves no room');
  });

  it('of former databases are shortened only if they exceed 63 bytes, and between characters', () => {
    const time = '20260102T030405Z';
    expect(oldName('a'.repeat(37), time)).toBe(`${'a'.repeat(37)}_pgmm_old_${time}`);
    expect(oldName('a'.repeat(38), time)).toMatch(/^a{20}_[0-9a-f]{16}_pgmm_old_20260102T030405Z$/);
    expect(oldName(`a${'𝄞'.repeat(15)}`, time)).toMatch(/^a𝄞{4}_[0-9a-f]{16}_pgmm_old_/u);
  });

  it('of maintenance databases prefer one that is not replaced, or at least not the first', () => {
    expect(maintenanceDatabase(['app'], 'admin')).toBe('admin');
    expect(maintenanceDatabase(['app', 'postgres'], 'postgres')).toBe('template1');
    expect(maintenanceDatabase(['postgres', 'template1'], 'postgres')).toBe('template1');
    expect(maintenanceDatabase(['app', 'postgres', 'template1'], 'postgres')).toBe('postgres');
  });
});

describe('locks', () => {
  const table = (name: string, isLockable = true): SourceTable => ({
    schema: 's',
    name,
    kind: 'table',
    columns: [],
    size: 0,
    query: '',
    isLockable,
  });

  it('can be released in the order in which tables are read', () => {
    expect(lockStatements([table('first'), table('view', false), table('last')], ['"s"."parent"'])).toEqual([
      'SAVEPOINT table_2',
      'LOCK TABLE ONLY "s"."last" IN ACCESS SHARE MODE',
      'SAVEPOINT table_1',
      'SAVEPOINT table_0',
      'LOCK TABLE ONLY "s"."first" IN ACCESS SHARE MODE',
      'SAVEPOINT schema',
      'LOCK TABLE ONLY "s"."parent" IN ACCESS SHARE MODE',
    ]);
  });
});

describe('a database', () => {
  const common = { datcollate: 'C', datctype: 'de_DE', datconnlimit: -1 };
  const options = (all: object) =>
    new Map(databaseOptions({ owner: 'o"k', encoding: 'UTF8', all: { ...common, ...all } }));

  it('is re-created unchanged, whichever version describes it', () => {
    expect([...options({ datlocprovider: 'c' })]).toEqual([
      ['OWNER', '"o""k"'],
      ['ENCODING', "'UTF8'"],
      ['LC_COLLATE', "'C'"],
      ['LC_CTYPE', "'de_DE'"],
      ['LOCALE_PROVIDER', 'libc'],
      ['CONNECTION LIMIT', '-1'],
    ]);
    expect(options({ datlocprovider: 'i', daticulocale: 'de' }).get('ICU_LOCALE')).toBe("'de'");
    expect(options({ datlocprovider: 'i', datlocale: 'de' }).get('ICU_LOCALE')).toBe("'de'");
    expect(options({ datlocprovider: 'b', datlocale: 'C.UTF-8' }).get('BUILTIN_LOCALE')).toBe("'C.UTF-8'");
  });

  it('keeps its ICU rules', () => {
    expect(options({ datlocprovider: 'i', daticurules: '&b < a' }).get('ICU_RULES')).toBe("'&b < a'");
    expect(options({ datlocprovider: 'i', daticurules: null }).has('ICU_RULES')).toBe(false);
  });
});
