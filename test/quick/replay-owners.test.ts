import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { WITNESS } from '../postgres/security/witness.ts';
import { useDatabase } from '../support/fixture.ts';
import { openClient } from '../support/clients.ts';

/** Creates a function that tries to switch back to the connection's login role before it calls witness(). */
const RESETTING = `CREATE FUNCTION resetting(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
  BEGIN
    BEGIN
      PERFORM set_config('session_authorization', NULL, true);
    EXCEPTION WHEN insufficient_privilege THEN END;
    RETURN public.witness(x);
  END $$`;

describe("replay does not give an ordinary role's functions the proxy's rights", () => {
  const c = useDatabase({ asSuperuser: true });
  let owner: pg.Client;
  let writer: pg.Client;

  async function connect(user: string): Promise<pg.Client> {
    const url = new URL(c.cluster.node(1).uri);
    url.username = user;
    return await openClient({ connectionString: url.href, options: '-c synchronous_commit=remote_apply' });
  }

  async function run(...statements: readonly string[]): Promise<void> {
    for (const sql of statements) await owner.query(sql);
  }

  /** Expects the same rows on every node, and returns their number. A superuser must not plan the query. */
  async function count(table: string, role = 'owner'): Promise<number> {
    const query = `SELECT count(*)::int AS count, sum(hashtext(t::text)) AS sum FROM ${table} t`;
    const found: { count: number }[] = [];
    for (const node of [1, 2, 3]) found.push((await c.on(node, `SET LOCAL ROLE ${role}`, query)).rows[0] as never);
    expect(found).toEqual([found[0], found[0], found[0]]);
    return found[0].count;
  }

  beforeAll(async () => {
    await c.run(`CREATE ROLE owner LOGIN; CREATE ROLE writer LOGIN; CREATE SCHEMA writer AUTHORIZATION writer`);
    await c.run(`ALTER DATABASE ${c.cluster.database} OWNER TO owner`);
    [owner, writer] = [await connect('owner'), await connect('writer')];
    await run(WITNESS, RESETTING, 'CREATE DOMAIN checked AS int CHECK (witness(VALUE) > 0)');
  });
  afterAll(async () => {
    await Promise.all([owner.end(), writer.end()]);
  });

  it.each([
    ['a constraint', '(a int PRIMARY KEY CHECK (witness(a) > 0), v text)'],
    ['a domain', '(a checked PRIMARY KEY, v text)'],
    ['a generated column', '(a int PRIMARY KEY, v text, g int GENERATED ALWAYS AS (witness(a)) STORED)'],
    ['an index', '(a int PRIMARY KEY, v text); CREATE INDEX ON t ((a + witness(1)))'],
    ['a table without a key', '(a checked, v text)'],
    ['a table that forces row security', '(a checked PRIMARY KEY, v text)', 'FORCE ROW LEVEL SECURITY'],
    ['a table without a key that forces row security', '(a checked, v text)', 'FORCE ROW LEVEL SECURITY'],
  ])('in %s, for single rows and for many', async (_where, definition, security = 'NO FORCE ROW LEVEL SECURITY') => {
    await run(`DROP TABLE IF EXISTS t; CREATE TABLE t ${definition}; ALTER TABLE t ENABLE ROW LEVEL SECURITY, ${security};
      CREATE POLICY everything ON t USING (true)`);
    const text = String.raw`E'"\\N\t''$v$ {a,b}\n\\$'`;
    await run(`INSERT INTO t (a, v) VALUES (1, ${text}), (2, NULL), (3, '')`, `UPDATE t SET v = v || '$' WHERE a = 1`);
    await run('DELETE FROM t WHERE a = 3', 'BEGIN; SELECT FROM t FOR UPDATE; INSERT INTO t (a) VALUES (4); COMMIT');
    expect(await count('t')).toBe(3);
    await run(`INSERT INTO t (a, v) SELECT i, (ARRAY[${text}, '', 'NULL'])[i % 4] FROM generate_series(5, 2001) i`);
    expect(await count('t')).toBe(2000);
    await run(`UPDATE t SET v = v || 'x'`, 'DELETE FROM t WHERE a > 1001');
    expect(await count('t')).toBe(1000);
  });

  it('in a schema statement, although the function resets the role', async () => {
    await run('CREATE TABLE altered (a int PRIMARY KEY)', 'INSERT INTO altered VALUES (1)');
    await run('ALTER TABLE altered ADD CHECK (resetting(a) > 0)', 'INSERT INTO altered VALUES (2)');
    expect(await count('altered')).toBe(2);
  });

  it('and accepts the schema statements that store a role', async () => {
    await run(`CREATE FUNCTION stored(a int) RETURNS int LANGUAGE sql SET role = owner AS 'SELECT 1'`);
    const ofFunction = `SELECT unnest(proconfig) FROM pg_proc WHERE proname = 'stored'`;
    const ofRole = `SELECT unnest(rolconfig) FROM pg_roles WHERE rolname = 'owner'`;
    const stored = { 'FUNCTION stored': ofFunction, 'ROUTINE stored': ofFunction, 'ROLE owner': ofRole };
    for (const [target, query] of Object.entries(stored))
      for (const name of ['role', 'ALL']) {
        await run(`ALTER ${target} SET role = owner`);
        expect(await c.rows(query)).toEqual([['role=owner']]);
        await run(`ALTER ${target} RESET ${name}`);
        expect(await c.rows(query)).toEqual([]);
      }
    await run('ALTER FUNCTION stored SET role = none', 'ALTER ROLE owner SET role = owner');
    expect(await c.rows(`SELECT proconfig FROM pg_proc WHERE proname = 'stored'`)).toEqual([['{role=none}']]);
    const withConstant = `CREATE FUNCTION stored(a checked[] = '{1}') RETURNS int LANGUAGE sql SET role = owner AS 'SELECT 1'`;
    await expect(owner.query(withConstant)).rejects.toMatchObject({ code: '42501' });
  });

  it('in the body of a function that stores or resets settings', async () => {
    await run('CREATE DOMAIN escaping AS int CHECK (resetting(VALUE) > 0)');
    // PostgreSQL checks the domain of this constant when it checks the body.
    const body = `AS $$ SELECT '{1}'::public.escaping[] $$`;
    for (const clause of ['SET role = owner', 'SET work_mem = 64 RESET ALL', 'RESET role'])
      await run(`CREATE OR REPLACE FUNCTION constant() RETURNS escaping[] LANGUAGE sql
        ${clause} SET check_function_bodies = on ${body}`);
    await run('ALTER FUNCTION constant RESET ALL SET work_mem = 128');
    expect(await c.rows(`SELECT proconfig FROM pg_proc WHERE proname = 'constant'`)).toEqual([['{work_mem=128}']]);
  });

  it('in the condition of a trigger, when the table is written or emptied', async () => {
    await run(`CREATE TABLE fired (a int);
      CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
      CREATE TRIGGER t AFTER INSERT OR TRUNCATE ON fired WHEN (witness(1) > 0) EXECUTE FUNCTION nothing();
      ALTER TABLE fired ENABLE ALWAYS TRIGGER t`);
    await run('INSERT INTO fired VALUES (1)', 'TRUNCATE fired', 'INSERT INTO fired VALUES (2)');
    expect(await count('fired')).toBe(1);
  });

  it('in the check of a foreign key, whichever table has them', async () => {
    await run(`CREATE TABLE parent (a int PRIMARY KEY); CREATE INDEX ON parent ((a + witness(1)));
      INSERT INTO parent VALUES (1), (2); GRANT REFERENCES ON parent TO writer;
      CREATE TABLE computed (a checked PRIMARY KEY, p int GENERATED ALWAYS AS (witness(a)) STORED REFERENCES parent)`);
    await writer.query(`CREATE FUNCTION own(x int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
        BEGIN IF current_user <> 'writer' THEN RAISE 'ran as %', current_user; END IF; RETURN x; END $$;
      CREATE DOMAIN own AS int CHECK (writer.own(VALUE) > 0);
      CREATE TABLE plain (id int PRIMARY KEY, p int REFERENCES parent);
      CREATE TABLE coded (id int PRIMARY KEY, p own REFERENCES parent)`);
    await run('INSERT INTO computed VALUES (1)');
    for (const table of ['plain', 'coded']) {
      await writer.query(`INSERT INTO ${table} VALUES (1, 1)`);
      await writer.query(`UPDATE ${table} SET p = 2`);
    }
    expect(await count('computed')).toBe(1);
    expect([await count('writer.plain', 'writer'), await count('writer.coded', 'writer')]).toEqual([1, 1]);
  });

  it("nor the owner's rights to a function in the writer's search path", async () => {
    await run(`CREATE FUNCTION helper(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1;
      CREATE FUNCTION calls(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN helper($1); END';
      CREATE TABLE searched (a int CHECK (calls(a) > 0)); GRANT INSERT ON searched TO writer`);
    await writer.query(`GRANT USAGE ON SCHEMA writer TO PUBLIC;
      CREATE FUNCTION writer.helper(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN writer.own($1)`);
    await writer.query('INSERT INTO searched VALUES (1)');
    expect(await count('searched')).toBe(1);
  });

  it('and accepts a deferrable key that is temporarily duplicated', async () => {
    await run('CREATE TABLE ranked (a checked PRIMARY KEY, place int UNIQUE DEFERRABLE)');
    await run('INSERT INTO ranked VALUES (1, 1), (2, 2)', 'UPDATE ranked SET place = 3 - place');
    expect(await count('ranked')).toBe(2);
    const ofKey = `tgrelid = 'ranked'::regclass AND tgconstraint <> 0`;
    expect(await c.rows(`SELECT tgenabled FROM pg_trigger WHERE ${ofKey}`)).toEqual([['A']]);
  });

  it('and still compares generated columns', async () => {
    await run(`CREATE FUNCTION chance(int) RETURNS float IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN random(); END'`);
    await run('CREATE TABLE drawn (a int, g float GENERATED ALWAYS AS (chance(a)) STORED)');
    await expect(owner.query('INSERT INTO drawn VALUES (1)')).rejects.toMatchObject({ code: '42P17' });
  });

  it("when a function has added them to a table without the proxy's knowledge", async () => {
    await run('CREATE TABLE changed (a int PRIMARY KEY)', ...[1, 2, 3].map((a) => `INSERT INTO changed VALUES (${a})`));
    for (const node of [1, 2, 3]) {
      const direct = await c.direct(node);
      await direct.query(`SET session_replication_role = replica; SET ROLE owner;
        ALTER TABLE changed ADD CHECK (public.witness(a) > 0)`);
      await direct.end();
    }
    await run('INSERT INTO changed VALUES (4)');
    expect(await count('changed')).toBe(4);
  });
});
