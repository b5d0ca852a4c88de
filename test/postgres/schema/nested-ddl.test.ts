import { describe, expect, it } from 'vitest';
import { useCluster } from '../../support/fixture.ts';

/** Tests the schema statements that functions, DO blocks and triggers execute. */
describe('schema statements inside others', () => {
  const c = useCluster({ asSuperuser: true });

  const rows = async (sql: string): Promise<string[]> => (await c.rows(sql)).map((row) => row.join('|'));
  const block = (body: string): string => `DO $do$ BEGIN ${body} END $do$`;

  it('reach every node from a DO block, also one that expects them to fail', async () => {
    const create = block(`CREATE TYPE mood AS ENUM ('a', 'b'); EXCEPTION WHEN duplicate_object THEN null;`);
    for (let node = 1; node <= 3; node++) await c.on(node, create);
    await c.run(
      block(`
      CREATE TABLE t (id int PRIMARY KEY, m mood);
      INSERT INTO t VALUES (1, 'a');
      ALTER TABLE t ADD n int DEFAULT 5;
      INSERT INTO t VALUES (2, 'b', 6);
      BEGIN CREATE TABLE gone (x int); INSERT INTO gone VALUES (1); RAISE 'back'; EXCEPTION WHEN raise_exception THEN NULL; END;
      EXECUTE 'CREATE TABLE u (x int); INSERT INTO u VALUES (7); CREATE INDEX ON u (x); COMMENT ON TABLE u IS $$it''s "u"$$';
    `),
    );
    expect(await rows('SELECT t.*, u.x FROM t, u ORDER BY id')).toEqual(['1|a|5|7', '2|b|6|7']);
    await c.run(block(`CREATE TYPE tone AS ENUM ('low', 'high');`), `ALTER TABLE t ADD tone tone DEFAULT 'low'`);
    await c.run('BEGIN', 'SAVEPOINT s', block('DROP TABLE u;'), 'ROLLBACK TO s', block('ALTER TABLE u ADD y int;'));
    await c.expectSame();
  });

  it('from functions and triggers, as the role and under the settings that they have there', async () => {
    await c.each(
      'CREATE ROLE app LOGIN',
      'CREATE ROLE maker NOLOGIN',
      'CREATE SCHEMA made AUTHORIZATION maker',
      'GRANT USAGE ON SCHEMA made TO app',
      `CREATE FUNCTION made.make(name text) RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = made SET datestyle = 'German' AS $$
       BEGIN
         EXECUTE format('CREATE TABLE %I (d date DEFAULT ''01.02.2020'', u text)', name);
         EXECUTE format('GRANT SELECT ON %I TO SESSION_USER', name);
       END $$`,
      'ALTER FUNCTION made.make OWNER TO maker',
      `CREATE FUNCTION made.plain() RETURNS void LANGUAGE sql AS 'CREATE TABLE public.by_sql (x int); DROP TABLE public.by_sql; CREATE TABLE public.by_sql (y int)'`,
      'CREATE TABLE measures (day int, v int) PARTITION BY LIST (day)',
      `CREATE FUNCTION part() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
         EXECUTE format('CREATE TABLE IF NOT EXISTS measures_%s PARTITION OF measures FOR VALUES IN (%s)', NEW.day, NEW.day);
         RETURN NULL;
       END $$`,
      'CREATE TABLE days (day int PRIMARY KEY)',
      'CREATE TRIGGER part AFTER INSERT ON days FOR EACH ROW EXECUTE FUNCTION part()',
      'SELECT made.plain()',
    );
    await c.run('SET LOCAL SESSION AUTHORIZATION app', `SELECT made.make('it "is"')`);
    await c.run('INSERT INTO days VALUES (1), (2)', 'INSERT INTO measures VALUES (1, 10), (2, 20)');
    expect(
      await rows(`SELECT c.relname, c.relowner::regrole, c.relacl, pg_get_expr(adbin, adrelid) FROM pg_class c
                  JOIN pg_attrdef d ON adrelid = c.oid WHERE relnamespace = 'made'::regnamespace`),
    ).toEqual([`it "is"|maker|{maker=arwdDxtm/maker,app=r/maker}|'2020-02-01'::date`]);
    expect(await rows('SELECT * FROM measures_2')).toEqual(['2|20']);
    await c.expectSame();
  });

  it('with what the other nodes do not have: variables, parameters, prepared statements', async () => {
    await c.run(
      `CREATE FUNCTION copy_of(n int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
         CREATE TABLE by_variable WITH (fillfactor = 70) AS SELECT n AS a, 'x'::varchar(5) COLLATE "C" AS "B b", random() AS r;
         INSERT INTO by_variable VALUES (n + 1, 'y', 0);
       END $$`,
    );
    await c.run('SELECT copy_of(5)');
    await c.client(1).query({ text: 'CREATE TABLE by_parameter AS SELECT $1::int AS a', values: [7] });
    await c.on(2, 'PREPARE p AS SELECT random() AS a', 'CREATE TABLE by_execute AS EXECUTE p');
    await c.run(block(`EXECUTE 'EXPLAIN ANALYZE CREATE TABLE by_explain AS SELECT random() AS a';`));
    await c.run('UPDATE by_explain SET a = 2');
    expect(await rows('SELECT a, "B b" FROM by_variable ORDER BY a')).toEqual(['5|x', '6|y']);
    expect(await rows('SELECT p.a, e.a FROM by_parameter p, by_explain e')).toEqual(['7|2']);
    expect(await rows('SELECT a FROM by_execute')).toHaveLength(1);
    await c.expectSame();
  });

  it('with an empty table that EXPLAIN ANALYZE makes', async () => {
    await c.run(`DO $$ BEGIN EXECUTE 'EXPLAIN ANALYZE CREATE TABLE no_data AS SELECT 1 a WITH NO DATA'; END $$`);
    expect(await rows(`SELECT to_regclass('no_data')`)).toEqual(['no_data']);
    await c.each('INSERT INTO no_data VALUES (1)', 'DROP TABLE no_data');
  });

  it('except those that would lock the proxies out, wherever they appear', async () => {
    await c.run('CREATE ROLE boss SUPERUSER');
    const asBoss = (sql: string) => c.refusal(c.next(), 'SET LOCAL SESSION AUTHORIZATION boss', sql);
    for (const sql of ['ALTER ROLE postgres RENAME TO other', 'ALTER ROLE postgres NOLOGIN'])
      for (const text of [sql, `DO $$ BEGIN ${sql}; END $$`])
        expect([text, (await asBoss(text))?.detail]).toEqual([text, 'The proxy connects as that role.']);
    await c.on(1, 'CREATE DATABASE closed');
    expect((await c.refusal(1, 'ALTER DATABASE closed ALLOW_CONNECTIONS false'))?.code).toBe('0A000');
    await c.each('ALTER DATABASE closed CONNECTION LIMIT 0', 'DROP DATABASE closed', 'DROP ROLE boss');
  });

  it('including those on roles, their settings and ownership, which fire no event trigger', async () => {
    const roles = `SELECT rolname, rolcanlogin, rolpassword IS NOT NULL, s.setconfig, shobj_description(r.oid, 'pg_authid'),
      has_database_privilege(rolname, 'postgres', 'CREATE'), array(SELECT roleid::regrole FROM pg_auth_members WHERE member = r.oid)
      FROM pg_authid r LEFT JOIN pg_db_role_setting s ON setrole = r.oid WHERE rolname LIKE 'hidden%' ORDER BY 1`;
    await c.run(
      block(`
      IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'hidden_1') THEN CREATE ROLE hidden_1 LOGIN PASSWORD 'x'; END IF;
      CREATE SCHEMA hidden AUTHORIZATION hidden_1;
      EXECUTE format('GRANT CREATE ON DATABASE %I TO hidden_1', current_database());
      ALTER ROLE hidden_1 SET search_path = "it's", public;
      COMMENT ON ROLE hidden_1 IS 'it''s';
      CREATE ROLE hidden_2; CREATE ROLE hidden_3; GRANT hidden_1, hidden_2 TO hidden_3;
    `),
    );
    const first = `hidden_1|t|t|{"search_path=\\"it's\\", public"}|it's|t|{}`;
    expect(await rows(roles)).toEqual([first, 'hidden_2|f|f|||f|{}', 'hidden_3|f|f|||t|{hidden_1,hidden_2}']);
    await c.run(
      'CREATE TABLE hidden.t (a int PRIMARY KEY)',
      'ALTER TABLE hidden.t OWNER TO hidden_2',
      block('ALTER ROLE hidden_3 RENAME TO hidden_4; REVOKE hidden_1 FROM hidden_4;'),
      `COMMENT ON TABLE hidden.t IS 'between'`,
      block('REASSIGN OWNED BY hidden_2 TO hidden_4; DROP OWNED BY hidden_2; DROP ROLE hidden_2;'),
    );
    expect(await rows(roles)).toEqual([first, 'hidden_4|f|f|||f|{}']);
    expect(await rows(`SELECT relowner::regrole FROM pg_class WHERE oid = 'hidden.t'::regclass`)).toEqual(['hidden_4']);
    await c.run(block('REASSIGN OWNED BY hidden_4 TO postgres;'));
    expect(await rows(`SELECT relowner::regrole FROM pg_class WHERE oid = 'hidden.t'::regclass`)).toEqual(['postgres']);
    const renamed = block('ALTER ROLE hidden_4 RENAME TO hidden_5; CREATE TABLE between (a int);');
    await c.on(2, renamed);
    expect(await rows(roles)).toEqual([first, 'hidden_5|f|f|||f|{}']);
    const forged = `SELECT multimaster.tell_shared_objects('{"roles": {}}', 'x')`;
    expect((await c.refusal(1, forged))?.code).toBe('42501');
    await c.expectSame();
  });

  it('including the creation and removal of an extension', async () => {
    await c.run(block(`CREATE SCHEMA ext; CREATE EXTENSION hstore SCHEMA ext; CREATE TABLE h (h ext.hstore);`));
    await c.run(`INSERT INTO h VALUES ('a=>1')`);
    await c.run(block('DROP TABLE h; DROP SCHEMA ext CASCADE;'));
    await c.expectSame();
  });

  it('from event triggers, which fire only on the origin', async () => {
    await c.each(
      'CREATE TABLE made_tables (name text)',
      `CREATE FUNCTION protect() RETURNS event_trigger LANGUAGE plpgsql AS $$ DECLARE made record; BEGIN
         FOR made IN SELECT * FROM pg_event_trigger_ddl_commands() WHERE command_tag = 'CREATE TABLE' LOOP
           EXECUTE format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', made.object_identity);
           INSERT INTO made_tables VALUES (made.object_identity);
         END LOOP;
       END $$`,
      `CREATE EVENT TRIGGER a_first ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION protect()`,
      'CREATE TABLE seen (i int)',
      block('CREATE TABLE seen_inside (i int);'),
      'DROP EVENT TRIGGER a_first',
    );
    expect(await rows('SELECT name, relrowsecurity FROM made_tables JOIN pg_class ON oid = name::regclass')).toEqual([
      'public.seen|t',
      'public.seen_inside|t',
    ]);
    await c.expectSame();
  });

  const eventTriggers = (): Promise<string[]> =>
    rows(`SELECT evtname, evtenabled FROM pg_event_trigger WHERE evtname !~ 'multimaster' ORDER BY 1`);

  it('from event triggers that are ENABLE ALWAYS, once, and from none that is ENABLE REPLICA', async () => {
    await c.each(
      'CREATE TABLE fired (tag text, chance float8 DEFAULT random())',
      `CREATE FUNCTION fire() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO fired VALUES (tg_tag); END'`,
      'CREATE EVENT TRIGGER "Always" ON ddl_command_end EXECUTE FUNCTION fire()',
      'CREATE EVENT TRIGGER replica ON ddl_command_end EXECUTE FUNCTION fire()',
    );
    for (const query of [
      { text: 'ALTER EVENT TRIGGER "Always" ENABLE ALWAYS' },
      { text: 'ALTER EVENT TRIGGER replica ENABLE REPLICA', name: 'prepared' },
    ])
      expect((await c.client(1).query(query)).command).toBe('ALTER');
    await c.on(2, 'CREATE TABLE fires (a int)');
    await c.on(3, 'SET LOCAL session_replication_role = replica', 'DROP TABLE fires');
    expect(await rows('SELECT tag FROM fired ORDER BY 1')).toEqual(['CREATE TABLE', 'DROP TABLE']);
    expect(await eventTriggers()).toEqual(['Always|O', 'replica|D']);
    await c.expectSame();
    await c.run('DROP FUNCTION fire() CASCADE');
  });

  it("on event triggers themselves, except the proxy's", async () => {
    const create = (name: string): string =>
      `CREATE EVENT TRIGGER ${name} ON sql_drop WHEN TAG IN ('DROP TABLE', 'DROP VIEW') EXECUTE FUNCTION idle();`;
    await c.run(block(`CREATE FUNCTION idle() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'; ${create('a')}`));
    await c.run(block(`${create('b')} ALTER EVENT TRIGGER a ENABLE REPLICA; ALTER EVENT TRIGGER b ENABLE ALWAYS;`));
    expect(await eventTriggers()).toEqual(['a|D', 'b|O']);
    await c.run(create('passing'), block('DROP EVENT TRIGGER passing, a; ALTER EVENT TRIGGER b RENAME TO c;'));
    expect(await eventTriggers()).toEqual(['c|O']);
    await c.expectSame();
    await c.run(block('DROP EVENT TRIGGER c;'));
    expect(await eventTriggers()).toEqual([]);
    const disable = 'ALTER EVENT TRIGGER multimaster_60_end DISABLE;';
    for (const sql of [disable, block(disable)]) expect((await c.refusal(1, sql))?.code).toBe('42501');
  });

  it('cannot be forged for other nodes to run', async () => {
    await c.run('CREATE ROLE thief LOGIN');
    for (const attempt of [
      `INSERT INTO multimaster.statement VALUES (gen_random_uuid(), '{}')`,
      `SELECT multimaster.tell_statement('ALTER ROLE', E'x\\nSQL statement "ALTER ROLE thief SUPERUSER"', '')`,
    ]) {
      expect((await c.refusal(1, 'SET LOCAL SESSION AUTHORIZATION thief', attempt))?.code).toBe('42501');
    }
    // A forged multimaster.ddl_caller is overwritten before the event trigger reads it.
    const caller = `SELECT set_config('multimaster.ddl_caller', '{"role": "postgres", "sessionRole": "postgres", "settings": {}}', false)`;
    const create = block('CREATE SCHEMA stolen;');
    expect((await c.refusal(1, 'SET LOCAL SESSION AUTHORIZATION thief', caller, create))?.code).toBe('42501');
    await c.run('GRANT CREATE ON DATABASE postgres TO thief');
    await c.run('SET LOCAL SESSION AUTHORIZATION thief', caller, create);
    expect(await rows(`SELECT nspowner::regrole FROM pg_namespace WHERE nspname = 'stolen'`)).toEqual(['thief']);
  });

  it('reach a node that was absent, from any donor', async () => {
    await c.cluster.dev('kill', '3');
    await c.on(1, block('CREATE TABLE away (x int); INSERT INTO away VALUES (1);'));
    await c.on(2, block('ALTER TABLE away ADD y int DEFAULT 2;'), 'UPDATE away SET x = 3');
    await c.cluster.dev('start', '3');
    await c.expectSame(60_000);
  });
});
