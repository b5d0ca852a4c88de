import { beforeAll, describe, expect, it } from 'vitest';
import { classify } from '../../../../src/sql/classify.ts';
import { onOtherTable, withIndexName } from '../../../../src/sql/jobs/job-texts.ts';
import { loadParser } from '../../../../src/sql/text/parser.ts';

beforeAll(loadParser);

const kindOf = (sql: string) => classify(sql)?.[0].kind;

describe('statements that every node runs for itself', () => {
  it.each([
    ['create index concurrently i on s.t (a)', { action: 'create-index', target: '"s"."t"', name: 'i' }],
    ['drop index concurrently s.i', { action: 'drop-index', target: '"s"."i"' }],
    ['alter table p detach partition c concurrently', { action: 'detach-partition', target: '"p"', name: '"c"' }],
    ['reindex (concurrently) table t', { action: 'reindex', target: '"t"' }],
    ['reindex index i', { action: 'rewrite', each: 'REINDEX INDEX', targets: ['"i"'], inBlocks: true }],
    ['cluster t using i', { action: 'rewrite', each: 'CLUSTER', targets: ['"t" USING "i"'], inBlocks: true }],
    ['vacuum (full, analyze) t (a), u', { each: 'VACUUM (full, analyze)', targets: ['"t" ("a")', '"u"'] }],
    ['vacuum full', { action: 'rewrite', sweep: { over: 'tables' }, inBlocks: false }],
  ])('%s', (sql, job) => {
    expect(kindOf(sql)).toMatchObject({ type: 'job', job });
  });

  it.each([
    ['vacuum', 'VACUUM', { analyzes: false, targets: undefined }],
    ['vacuum (full false, analyze) t', 'VACUUM (full "false", analyze)', { analyzes: true }],
    ['vacuum (full 0, parallel 2) t', 'VACUUM (full 0, parallel 2)', { isParallel: true }],
    ['analyze only t (a)', 'ANALYZE', { analyzes: true, targets: [{ isOnly: true, columns: ['a'] }] }],
  ])('%s, outside the job queue', (sql, each, vacuum) => {
    expect(kindOf(sql)).toMatchObject({ type: 'job', job: { action: 'vacuum', each, vacuum } });
  });

  it.each(['analyze', 'cluster'])('keeps the name of an option of %s a name', (command) => {
    const each = `${command.toUpperCase()} ("verbose) t; --")`;
    expect(kindOf(`${command} ("verbose) t; --") t`)).toMatchObject({ job: { each } });
  });

  it('finds the place for a name, and the table, whatever surrounds them', () => {
    const sql = 'create index /* concurrently on x */ concurrently on only "é"."on" (a)';
    expect(withIndexName(sql, 'n')).toBe('create index /* concurrently on x */ concurrently "n" on only "é"."on" (a)');
    expect(onOtherTable(sql, 'pg_temp."on"')).toBe('create index /* concurrently on x */  on only pg_temp."on" (a)');
    expect(onOtherTable('create index concurrently "on" on only (s.t) (a)', 'u')).toBe(
      'create index  "on" on only (u) (a)',
    );
  });
});

it.each([
  ['create database d', { name: 'd', template: 'template1' }],
  ['create database "D é" with owner x template default', { name: 'D é', template: 'template1' }],
  ['create database d strategy file_copy template = t', { name: 'd', template: 't' }],
  ['drop database d', { name: 'd', ifExists: false, force: false }],
  ['drop database if exists d with (force)', { name: 'd', ifExists: true, force: true }],
  ['alter database d rename to e', { name: 'd', newName: 'e' }],
  ['alter database d set tablespace t', { name: 'd' }],
  ["create tablespace t location '/t'", { name: 't', location: '/t' }],
  ['drop tablespace if exists t', { name: 't', ifExists: true }],
])('%s concerns the whole server', (sql, shared) => {
  expect(kindOf(sql)).toMatchObject({ type: 'job', job: { shared } });
});
