// A transaction sends its changes of roles before each schema statement. A later change can undo what was sent.
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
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
  ['GRANT SET ON PARAMETER app.x TO setup', 'REVOKE SET ON PARAMETER app.x FROM setup', 'SELECT FROM pg_parameter_acl'],
  [
    'GRANT CREATE ON DATABASE postgres TO setup',
    'REVOKE CREATE ON DATABASE postgres FROM setup',
    `SELECT WHERE has_database_privilege('setup', 'postgres', 'CREATE')`,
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

describe('an installer', () => {
  const AGAIN = ['DROP ROLE setup', 'CREATE ROLE setup CREATEDB'];
  const GRANT = 'GRANT USAGE ON SCHEMA public TO setup';
  const ROLES = `SELECT rolname, rolcreatedb FROM pg_roles WHERE rolname ~ '^(setup|tenant|pgmm_)' ORDER BY 1`;
  const PARAMETERS = `SELECT parname, x.privilege_type, x.is_grantable FROM pg_parameter_acl, aclexplode(paracl) x
    WHERE x.grantee <> 10 ORDER BY 1, 2`;

  afterEach(async () => {
    await c.expectSame();
    await c.on(1, 'DROP OWNED BY tenant, setup');
  });

  it.each([
    ['in one block', [inBlock(...AGAIN, GRANT)]],
    ['twice', [inBlock(...AGAIN, DDL, ...AGAIN, GRANT, DDL, 'ALTER ROLE tenant NOLOGIN')]],
    ['in the first of two blocks', [inBlock(...AGAIN), GRANT, inBlock('ALTER ROLE tenant NOLOGIN')]],
    ['before a block', [...AGAIN, GRANT, inBlock('ALTER ROLE tenant NOLOGIN', DDL)]],
    ['partly in a block', [...AGAIN, inBlock(...AGAIN, GRANT)]],
    ['under an old snapshot', ['SET TRANSACTION ISOLATION LEVEL REPEATABLE READ', inBlock(...AGAIN, GRANT)]],
    ['without statistics', ['SET LOCAL track_counts = off', inBlock(...AGAIN, GRANT)]],
    [
      'after a rollback',
      [
        inBlock(
          `BEGIN ${AGAIN.join(';')}; ${DDL}; RAISE 'x'; EXCEPTION WHEN raise_exception THEN END`,
          ...AGAIN,
          GRANT,
        ),
      ],
    ],
    [
      'by a rename',
      [
        inBlock(
          'DROP ROLE setup',
          'ALTER ROLE tenant RENAME TO setup',
          GRANT,
          'CREATE ROLE tenant',
          'ALTER ROLE setup CREATEDB',
        ),
      ],
    ],
    [
      'by a rename before a block',
      [
        'DROP ROLE setup',
        'ALTER ROLE tenant RENAME TO setup',
        inBlock(GRANT, 'CREATE ROLE tenant', 'ALTER ROLE setup CREATEDB'),
      ],
    ],
  ])('can replace a role and grant it a privilege %s', async (_, statements) => {
    await c.on(1, ...statements);
    expect(await c.rows(ROLES)).toEqual([
      ['setup', 't'],
      ['tenant', 'f'],
    ]);
    const granted = `SELECT x.privilege_type FROM pg_namespace, aclexplode(nspacl) x
      WHERE x.grantee = 'setup'::regrole`;
    expect(await c.rows(granted)).toEqual([['USAGE']]);
  });

  it('can use a privilege on the database at once', async () => {
    await c.on(
      1,
      inBlock('GRANT CREATE ON DATABASE postgres TO setup', 'SET LOCAL ROLE setup', 'CREATE SCHEMA own', 'RESET ROLE'),
    );
    expect(await c.rows(`SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'own'`)).toEqual([['setup']]);
  });

  it('can grant and revoke privileges on parameters', async () => {
    await c.on(
      1,
      inBlock(
        ...AGAIN,
        'GRANT SET ON PARAMETER log_temp_files TO setup WITH GRANT OPTION',
        'GRANT ALL ON PARAMETER app.mode TO setup',
      ),
    );
    expect(await c.rows(PARAMETERS)).toEqual([
      ['app.mode', 'ALTER SYSTEM', 'f'],
      ['app.mode', 'SET', 'f'],
      ['log_temp_files', 'SET', 't'],
    ]);
    await c.on(2, inBlock('REVOKE ALL ON PARAMETER app.mode FROM setup'));
    expect(await c.rows(PARAMETERS)).toEqual([['log_temp_files', 'SET', 't']]);
    await c.on(1, inBlock('DROP OWNED BY setup', ...AGAIN));
    expect(await c.rows(PARAMETERS)).toEqual([]);
  });

  it('can drop a role after it has taken away its privileges and objects', async () => {
    await c.on(1, 'GRANT ALL ON DATABASE postgres TO setup', 'GRANT SET ON PARAMETER work_mem TO setup');
    await c.on(1, 'CREATE TABLE owned ()', 'ALTER TABLE owned OWNER TO setup');
    await c.on(
      2,
      inBlock(
        'REVOKE ALL ON DATABASE postgres FROM setup',
        'REVOKE ALL ON PARAMETER work_mem FROM setup',
        'CREATE ROLE heir',
        'REASSIGN OWNED BY setup TO heir',
        'DROP ROLE setup',
        'ALTER ROLE heir RENAME TO setup',
        DDL,
      ),
    );
    expect(await c.rows(`SELECT tableowner FROM pg_tables WHERE tablename = 'owned'`)).toEqual([['setup']]);
    expect(await c.rows(PARAMETERS)).toEqual([]);
  });
});
