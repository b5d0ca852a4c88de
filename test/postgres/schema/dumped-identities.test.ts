import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';
import { BOTH_VERSIONS, testedBin } from '../../support/postgres.ts';

const WITH_DUMP = BOTH_VERSIONS.map(({ name, postgresBin = testedBin }) => ({ name, postgresBin })).filter(
  ({ postgresBin }) => existsSync(join(postgresBin, 'pg_dump')),
);

describe.each(WITH_DUMP)('the replica identity in a dump through a proxy on $name', ({ postgresBin }) => {
  const c = useCluster({ asSuperuser: true, postgresBin });

  beforeAll(() => c.run('CREATE ROLE reader LOGIN IN ROLE pg_read_all_data'));

  async function dumped(node: number, table: string): Promise<string[]> {
    const uri = new URL(c.cluster.node(node).uri);
    if (node === 3) uri.username = 'reader';
    const { stdout } = await promisify(execFile)(join(postgresBin, 'pg_dump'), ['-s', '-t', table, uri.href]);
    expect(stdout).toContain(`CREATE TABLE public.${table} `);
    return [...stdout.matchAll(/REPLICA IDENTITY (.*);/g)].map(([, identity]) => identity);
  }

  it.each([
    ['keyless', [], []],
    ['declared', ['ALTER TABLE declared REPLICA /* ; */ IDENTITY FULL'], ['FULL']],
    ['nested', [`DO 'BEGIN ALTER TABLE "nested" REPLICA IDENTITY FULL; END'`], ['FULL']],
    ['kept', ['ALTER TABLE kept REPLICA IDENTITY FULL', 'ALTER TABLE kept ADD PRIMARY KEY (n)'], ['FULL']],
    ['reset', ['ALTER TABLE reset REPLICA IDENTITY FULL', 'ALTER TABLE reset REPLICA IDENTITY DEFAULT'], []],
    ['nothing', ['ALTER TABLE nothing REPLICA IDENTITY NOTHING'], ['NOTHING']],
    ['unkeyed', ['ALTER TABLE unkeyed ADD PRIMARY KEY (n)', 'ALTER TABLE unkeyed DROP CONSTRAINT unkeyed_pkey'], []],
    [
      'indexed',
      ['CREATE UNIQUE INDEX i ON indexed (n); ALTER TABLE indexed REPLICA IDENTITY USING INDEX i'],
      ['USING INDEX i'],
    ],
    ['a', [`DO $$ BEGIN EXECUTE 'ALTER TABLE a ADD m int; ALTER TABLE declared REPLICA IDENTITY FULL'; END $$`], []],
  ])('is the one that was declared for table %s', async (table, statements, expected) => {
    await c.each(`CREATE TABLE ${table} (n int NOT NULL)`, ...statements);
    for (const node of [1, 2, 3]) expect(await dumped(node, table)).toEqual(expected);
    await c.each(`INSERT INTO ${table} VALUES (1)`, `UPDATE ${table} SET n = 2`);
    expect(await c.rows(`SELECT n FROM ${table}`)).toEqual([['2']]);
  });

  it('is not the index that the proxy has chosen for a table with a virtual column', async ({ skip }) => {
    skip(Number((await c.rows('SHOW server_version_num'))[0][0]) < 180000);
    await c.run('CREATE TABLE virtual (n int NOT NULL UNIQUE, v int GENERATED ALWAYS AS (n) VIRTUAL)');
    expect(await c.rows(`SELECT relreplident FROM pg_class WHERE relname = 'virtual'`)).toEqual([['i']]);
    expect(await dumped(2, 'virtual')).toEqual([]);
  });
});
