// A transaction sends its changes of roles before each schema statement. A later change can undo what was sent.
import { beforeEach, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';

const c = useCluster({ nodes: 2, asSuperuser: true });

const inBlock = (...statements: string[]): string => `DO $do$ BEGIN ${statements.join('; ')}; END $do$`;
const DDL = 'CREATE OR REPLACE VIEW v AS SELECT 1';

beforeEach(() => c.on(1, 'DROP ROLE IF EXISTS tenant, setup', 'CREATE ROLE tenant', 'CREATE ROLE setup'));

const CHANGES = [
  ['GRANT tenant TO setup', 'REVOKE tenant FROM setup', `SELECT FROM pg_auth_members WHERE member = 'setup'::regrole`],
  [
    'ALTER ROLE setup SET role = tenant',
    'ALTER ROLE setup RESET role',
    `SELECT FROM pg_db_role_setting WHERE setrole = 'setup'::regrole`,
  ],
  [
    `COMMENT ON ROLE setup IS 'x'`,
    'COMMENT ON ROLE setup IS NULL',
    `SELECT FROM pg_shdescription WHERE description = 'x'`,
  ],
];

for (const [change, undo, rows] of CHANGES)
  it.each([
    ['around a schema statement', [inBlock(change, DDL, undo)]],
    ['around several schema statements', [inBlock(change, DDL, undo, DDL, change, DDL, undo, DDL)]],
    ['after a separate statement', [change, inBlock(undo)]],
    ['in two blocks', [inBlock(change), DDL, inBlock(undo)]],
    ['before RESET ALL', [inBlock(change, DDL, 'RESET ALL', undo)]],
    ['without statistics', ['SET LOCAL track_counts = off', inBlock(change, DDL, undo)]],
  ])(`${undo} reaches all nodes %s`, async (_, statements) => {
    await c.on(1, ...statements);
    expect(await c.rows(rows)).toEqual([]);
  });

it.each(['INHERIT', 'SET', 'ADMIN'])(
  'a DO block can change the option %s of a membership both ways',
  async (option) => {
    for (const value of ['false', 'true', 'false']) {
      await c.on(1, inBlock(`GRANT tenant TO setup WITH ${option} ${value}`));
      const stored = `SELECT ${option}_option::text FROM pg_auth_members WHERE member = 'setup'::regrole`;
      expect(await c.rows(stored)).toEqual([[value]]);
    }
  },
);

it.each([
  ['FUNCTION f()', 'RETURNS int RETURN 1', 'pg_proc', 'proowner'],
  ['COLLATION k', 'FROM "C"', 'pg_collation', 'collowner'],
  ['SCHEMA n', '', 'pg_namespace', 'nspowner'],
  ['TYPE e', 'AS ENUM ()', 'pg_type', 'typowner'],
  ['TEXT SEARCH DICTIONARY d', '(TEMPLATE = simple)', 'pg_ts_dict', 'dictowner'],
])('REASSIGN OWNED in a DO block reaches all nodes if the role has only %s', async (object, rest, catalog, owner) => {
  await c.on(1, `CREATE ${object} ${rest}`, `ALTER ${object} OWNER TO setup`);
  await c.on(2, inBlock('REASSIGN OWNED BY setup TO tenant'));
  expect(await c.rows(`SELECT true FROM ${catalog} WHERE ${owner} = 'tenant'::regrole LIMIT 1`)).toEqual([['t']]);
  await c.on(1, `DROP ${object}`);
});
