import { beforeAll, describe, expect, it } from 'vitest';
import { loadParser } from '../../../../src/sql/text/parser.ts';
import { withoutPassword } from '../../../../src/sql/schema/role-password.ts';

beforeAll(loadParser);

function redact(sql: string, encoding = 'UTF8', standardStrings = true): unknown {
  const found = withoutPassword(Buffer.from(sql, 'latin1'), { encoding, standardStrings });
  return found && [Buffer.from(found.bytes).toString('latin1').trim(), found.role];
}

describe('a role statement without its password', () => {
  it.each([
    [`''`],
    [`'a''b'`],
    [`'a'\n'b'`],
    [`E'a'\n'\\'b'`],
    [`/* c */$p$'$$ $p$`],
    [`U&'\\0061'`],
    [`u&'!0061' UESCAPE '!'`],
    [`E'\\xe4'`, 'LATIN1'],
    [`E'a'\n'\\xe4'`, 'LATIN1'],
    [`'\xe4'`, 'LATIN1'],
    [`'\xe4'`, 'SQL_ASCII'],
    [`E'\x95\x5c'`, 'SJIS'],
    [`'a\\'b'`, 'UTF8', false],
    [`'a\\'b'`, 'UTF8', true],
  ])('has NULL in place of %j', (constant: string, encoding?: string, standardStrings?: boolean) => {
    const sql = `ALTER USER a PASSWORD ${constant} LOGIN`;
    expect(redact(sql, encoding, standardStrings)).toEqual(['ALTER USER a PASSWORD NULL LOGIN', 'a']);
  });

  it.each([
    ['Password', 'password'],
    ['encrypted', 'encrypted'],
    ['"A b"', 'A b'],
    ['system_user', 'system_user'],
    ['CURRENT_USER', null],
    ['U&"\\0061"', null],
    ['\xc3\xa4', null],
  ])('keeps the role %s', (name, role) => {
    expect(redact(`ALTER ROLE ${name} PASSWORD'x'`)).toEqual([`ALTER ROLE ${name} PASSWORD NULL`, role]);
  });

  it.each([
    'ALTER ROLE a PASSWORD NULL',
    `CREATE USER MAPPING FOR a SERVER s OPTIONS (password 'x')`,
    `CREATE VIEW role AS SELECT password 'x'`,
  ])('does not apply to %s', (sql) => expect(redact(sql)).toBeUndefined());
});
