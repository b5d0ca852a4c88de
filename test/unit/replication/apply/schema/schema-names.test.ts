import { beforeAll, describe, expect, it } from 'vitest';
import { schemaRename } from '../../../../../src/sql/schema/replay-facts.ts';
import { SchemaNames } from '../../../../../src/replication/apply/schema/schema-names.ts';
import { loadParser } from '../../../../../src/sql/text/parser.ts';

beforeAll(loadParser);

describe('schemaRename', () => {
  it('reads the names as the server does', () => {
    expect(schemaRename('/* once */ alter schema "a B" RENAME TO Cde')).toEqual({ from: 'a B', to: 'cde' });
  });

  it.each(['ALTER TABLE a RENAME TO b', 'ALTER SCHEMA a OWNER TO b', 'CREATE SCHEMA a', 'ALTER SCHEMA a RENAME'])(
    'is not %s',
    (statement) => expect(schemaRename(statement)).toBeUndefined(),
  );
});

describe('SchemaNames', () => {
  function namesAfter(...renames: readonly (readonly [string, string])[]): SchemaNames {
    const names = new SchemaNames();
    for (const [from, to] of renames) names.rename({ from, to });
    return names;
  }

  it('keeps the names of other schemas', () => {
    expect(namesAfter(['a', 'b']).currentName('c')).toBe('c');
  });

  it('follows a schema that is renamed again', () => {
    expect(namesAfter(['a', 'b'], ['b', 'c']).currentName('a')).toBe('c');
  });

  it('follows two schemas that swap names', () => {
    const names = namesAfter(['a', 'x'], ['b', 'a'], ['x', 'b']);
    expect([names.currentName('a'), names.currentName('b')]).toEqual(['b', 'a']);
  });

  it('distinguishes a schema that the transaction created from the schema that had its name', () => {
    expect(namesAfter(['a', 'b'], ['a', 'c']).currentName('a')).toBe('b');
  });
});
