import { beforeAll, describe, expect, it } from 'vitest';
import { classify } from '../../../../src/sql/classify.ts';
import { loadParser } from '../../../../src/sql/text/parser.ts';

beforeAll(loadParser);

describe('DROP … IF EXISTS', () => {
  const kindOf = (sql: string) => classify(sql)?.[0]?.kind;

  it.each([
    ['drop table if exists "multimaster"."guard" cascade', 'DROP TABLE'],
    ['drop table if exists multimaster.guard, multimaster.job', 'DROP TABLE'],
    ['drop schema if exists "multimaster"', 'DROP SCHEMA'],
  ])("of the proxy's objects is skipped: %s", (sql, tag) => {
    expect(kindOf(sql)).toMatchObject({ type: 'write', instead: { tag } });
  });

  it.each([
    'drop table multimaster.guard',
    'drop schema multimaster cascade',
    'drop table if exists multimaster.guard, t',
    'drop table if exists multimaster',
    'drop table if exists s.multimaster',
    'drop schema if exists multimaster, s',
    'drop function if exists multimaster.is_active()',
    'drop view if exists multimaster.v',
  ])('is left to PostgreSQL: %s', (sql) => {
    expect(kindOf(sql)).toMatchObject({ type: 'ddl' });
  });
});
