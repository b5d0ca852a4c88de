import { describe, expect, it } from 'vitest';
import { replayFactsOf } from '../../../src/sql/schema/replay-facts.ts';
import { DdlMessages, replayStatements, unverifiedOrdinal } from '../../../src/catalog/ddl-message.ts';

const messages = new DdlMessages('0123456789abcdef');
const ddl = {
  statement: `CREATE TABLE "a b" (v text DEFAULT 'é{"ordinal":7}')`,
  role: 'app',
  sessionRole: 'login',
  settings: { search_path: 'x' },
};
const gid = 'pgmm:dev:1:2:3:abc';

describe('the message of a schema statement', () => {
  it('is valid only at its own position in its own transaction', () => {
    const content = Buffer.from(messages.encode(gid, 4, ddl));
    expect(messages.decode(content, gid, 4)).toMatchObject(ddl);
    expect(messages.decode(content, gid, 5)).toBeUndefined();
    expect(messages.decode(content, 'pgmm:dev:1:2:4:abc', 4)).toBeUndefined();
    expect(new DdlMessages('another secret ..').decode(content, gid, 4)).toBeUndefined();
  });

  it('is invalid if any byte is changed', () => {
    const content = Buffer.from(messages.encode(gid, 0, ddl));
    for (let at = 0; at < content.length; at++) {
      const changed = Buffer.from(content);
      changed[at] ^= 1;
      expect(messages.decode(changed, gid, 0)).toBeUndefined();
    }
    for (const text of ['', ' ', '{}', 'x {}']) expect(messages.decode(Buffer.from(text), gid, 0)).toBeUndefined();
  });

  it('has an ordinal that its content cannot forge', () => {
    expect(unverifiedOrdinal(Buffer.from(messages.encode(gid, 12, ddl)))).toBe(12);
    for (const text of ['', 'CREATE TABLE t ()', 'x {"ordinal":3}'])
      expect(unverifiedOrdinal(Buffer.from(text))).toBeUndefined();
  });
});

describe('replay of a schema statement', () => {
  it('runs it as its role with its settings, and then resets both', () => {
    expect(
      replayStatements(
        {
          statement: 'DROP TABLE t',
          role: `a"b`,
          sessionRole: 'c',
          settings: { check_function_bodies: 'on', search_path: 'x, y', DateStyle: `SQL, '\\` },
        },
        replayFactsOf('DROP TABLE t'),
      ),
    ).toEqual([
      `SELECT pg_catalog.set_config('multimaster.sequences', 'steps', true), multimaster.begin_effects(NULL, NULL, NULL)`,
      expect.stringContaining(`('DateStyle', E'SQL, ''\\\\')) v (name, setting)`),
      expect.stringMatching(/run_as\('a"b', ARRAY\['DROP TABLE t'\],[^]* session_role => 'c',\s+path => 'x, y'/),
      'SELECT pg_catalog.pg_advisory_unlock_all()',
      expect.stringMatching(/set_config\(v\.name, NULL, true\)\s.*,DateStyle\}/),
      `SELECT pg_catalog.set_config('multimaster.sequences', '', true)`,
    ]);
  });
});
