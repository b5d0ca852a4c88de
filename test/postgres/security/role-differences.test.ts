import { beforeAll, describe, expect, it } from 'vitest';
import { askStatus } from '../../../src/cli/status/ask.ts';
import { findingCodes, waitForFinding } from '../../support/findings.ts';
import { useCluster } from '../../support/fixture.ts';
import { inDatabase, queryOnce } from '../../support/query-once.ts';
import { waitFor } from '../../support/wait-for.ts';

describe('the roles of the nodes', () => {
  const c = useCluster({ asSuperuser: true, settings: { heartbeat: { timeout: '4s' } } });
  const on = (node: number, sql: string, database = 'postgres') =>
    queryOnce<Record<string, unknown>>(inDatabase(c.cluster.node(node).uri, database), sql);
  const awaitCommit = (node: number) =>
    waitFor(`node ${node} commits`, () => on(node, `COMMENT ON SCHEMA public IS '${node}'`), { everyMs: 250 });

  beforeAll(() => on(1, 'CREATE ROLE admin; CREATE ROLE clerk LOGIN IN ROLE admin'));

  it.each([
    ['role clerk', 'ALTER ROLE clerk CREATEDB', 'ALTER ROLE clerk CONNECTION LIMIT 5', 'ALTER ROLE clerk NOCREATEDB'],
    [
      'settings of role clerk',
      'ALTER ROLE clerk SET work_mem = 99',
      `ALTER ROLE clerk SET search_path = 'a'`,
      'ALTER ROLE clerk RESET ALL',
    ],
    [
      'database',
      'GRANT CREATE ON DATABASE postgres TO clerk',
      'GRANT TEMP ON DATABASE postgres TO admin',
      'REVOKE ALL ON DATABASE postgres FROM clerk',
    ],
  ])('are compared when a commit changes the %s', async (object, directly, statement, correction) => {
    await (await c.direct(3)).query(directly);
    await expect(on(1, statement)).rejects.toThrow(`${object} would differ between the nodes`);
    await on(1, correction);
    await on(1, statement);
  });

  it('lose a chain of grantors that a function drops from its end', async () => {
    const chain = ['g1', 'g2', 'g3', 'g4', 'g5'];
    for (const [at, name] of chain.entries())
      await on(
        1,
        `CREATE ROLE ${name}; GRANT admin TO ${name} WITH ADMIN OPTION GRANTED BY ${chain[at - 1] ?? 'postgres'}`,
      );
    await on(
      1,
      `DO 'BEGIN ${chain
        .toReversed()
        .map((name) => `DROP ROLE ${name};`)
        .join(' ')} END'`,
    );
    expect(await c.rows(`SELECT FROM pg_roles WHERE rolname ~ '^g[0-9]'`)).toEqual([]);
  });

  it('are compared after direct changes of owners, tablespaces, privileges on parameters and comments', async () => {
    await on(1, 'CREATE ROLE giver; CREATE ROLE taker; CREATE ROLE keeper; GRANT CREATE ON SCHEMA public TO keeper');
    await on(1, 'CREATE SCHEMA given AUTHORIZATION giver');
    // These must cause no difference, although the temporary objects exist on one node only.
    await (
      await c.connect(3)
    ).query(`SET ROLE keeper; CREATE TABLE kept (id serial);
      CREATE TYPE span AS RANGE (subtype = int);
      CREATE TEMP TABLE mine (id serial); CREATE TEMP VIEW seen AS TABLE mine;
      CREATE FUNCTION pg_temp.one() RETURNS int RETURN 1`);
    await on(1, `COMMENT ON ROLE keeper IS 'equal'; GRANT SET ON PARAMETER log_statement TO keeper`);
    const direct = await c.direct(3);
    const differing = async () =>
      new Set((await askStatus(c.cluster.node(3).metrics)).comparison?.differences.map(({ object }) => object));

    await direct.query('REASSIGN OWNED BY giver TO taker');
    const owners = ['what role giver owns in database', 'what role taker owns in database'];
    await expect.poll(differing, { interval: 500 }).toEqual(new Set(owners));
    await direct.query(`REASSIGN OWNED BY taker TO giver; SET allow_in_place_tablespaces = on;
      COMMENT ON ROLE giver IS 'here'; GRANT SET ON PARAMETER log_statement TO giver`);
    await direct.query(`CREATE TABLESPACE spare LOCATION ''`);
    const shared = ['comment on role giver', 'privileges on parameter log_statement', 'tablespace spare'];
    await expect.poll(differing, { interval: 500 }).toEqual(new Set(shared));
    await direct.query('COMMENT ON ROLE giver IS NULL; REVOKE SET ON PARAMETER log_statement FROM giver');
    await direct.query('DROP TABLESPACE spare');
    await expect.poll(differing, { interval: 500 }).toEqual(new Set());
  });

  it('stay equal if a database is dropped while a node is away, and are compared at its return', async () => {
    for (const name of ['changed', 'untouched']) await on(1, `CREATE DATABASE ${name}`);
    await c.cluster.dev('kill', '3', 'proxy');
    await awaitCommit(1);
    await on(2, 'REVOKE admin FROM clerk', 'changed');
    await on(2, 'CREATE TABLE app_user (role text); GRANT ALL ON app_user TO clerk', 'untouched');
    await on(1, 'DROP DATABASE untouched');
    await expect(on(1, 'DROP DATABASE changed WITH (FORCE)')).rejects.toMatchObject({
      code: '55006',
      detail: expect.stringContaining('node 3 may lack') as string,
    });

    await (await c.direct(3)).query('GRANT pg_read_all_data TO clerk');
    await c.cluster.dev('start', '3', 'proxy');
    await awaitCommit(3);
    await on(1, 'DROP DATABASE changed');
    expect(await on(3, `SELECT pg_has_role('clerk', 'admin', 'MEMBER') AS is`)).toEqual([{ is: false }]);
    const { explanation } = await waitForFinding(c.cluster, 3, 'roles-differ');
    expect(explanation).toContain('This concerns membership of clerk in pg_read_all_data.');

    await (await c.direct(3)).query('REVOKE pg_read_all_data FROM clerk');
    await expect.poll(() => findingCodes(c.cluster, 3), { interval: 500 }).not.toContain('roles-differ');
  });
});
