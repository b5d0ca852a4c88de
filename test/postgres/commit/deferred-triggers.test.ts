import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { useCluster } from '../../support/fixture.ts';

/** Creates table `later`, whose deferred trigger executes the SQL of each inserted row at COMMIT. */
const LATER = `CREATE TABLE later (sql text);
  CREATE FUNCTION run_later() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE new.sql; RETURN NULL; END';
  CREATE CONSTRAINT TRIGGER later AFTER INSERT ON later INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run_later()`;

const later = (sql: string): string => `INSERT INTO later VALUES ('${sql.replaceAll("'", "''")}')`;
const UNPREPARED = `DO $$ BEGIN EXECUTE 'CREATE ' || 'TEMP TABLE own () ON COMMIT DROP'; END $$`;
const RELABEL = 'SELECT relabel()';

describe.each(BOTH_VERSIONS)('what a deferred trigger does, on $name', ({ postgresBin }) => {
  const c = useCluster({ asSuperuser: true, postgresBin, nodes: 2 });

  beforeAll(async () => {
    await c.run(`CREATE TYPE state AS ENUM ('a');
      CREATE FUNCTION relabel() RETURNS void LANGUAGE sql AS $$ UPDATE pg_enum SET enumlabel = 'z' $$;
      CREATE FUNCTION chance(int) RETURNS float IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 * random(); END';
      CREATE FUNCTION as_text(timestamptz) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1::text'`);
  });

  it('is refused where it writes to a catalog', async () => {
    const refusal = async (...sql: string[]): Promise<unknown> => (await c.refusal(c.next(), ...sql))?.message;
    const refused = /of system catalog "pg_enum"/;
    expect(await refusal(`DO $$ BEGIN ${LATER}; ${later(RELABEL)}; END $$`)).toMatch(refused);
    await c.run(LATER);
    expect(await refusal(later(RELABEL))).toMatch(refused);
    expect(await refusal(later(later(later(RELABEL))))).toMatch(refused);
    expect(await refusal('SET CONSTRAINTS ALL IMMEDIATE', 'SET CONSTRAINTS later DEFERRED', later(RELABEL))).toMatch(
      refused,
    );
    expect(await refusal(later(RELABEL), 'SET LOCAL session_replication_role = replica')).toMatch(refused);
    expect(await refusal(UNPREPARED, later(RELABEL))).toMatch(refused);
    expect(await refusal(later('CREATE ROLE unseen'))).toMatch(/by a deferred trigger/);
    await c.run(UNPREPARED, later(later('SELECT 1')));
    expect(await c.rows('SELECT enum_range(NULL::state)')).toEqual([['{a}']]);
  });

  it('can rely on constraints staying deferred, for any role', async () => {
    await c.run(`CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int REFERENCES parent INITIALLY DEFERRED);
      CREATE ROLE app; GRANT ALL ON later, parent, child TO app`);
    await c.run('SET LOCAL ROLE app', later('INSERT INTO child VALUES (1); INSERT INTO parent VALUES (1)'));
    expect(await c.rows('TABLE child')).toEqual([['1']]);
  });

  it.each(['xact_lock(7)', 'lock(-7)', 'lock_shared(-7, 7)'])('is refused if it hides the call %s', async (call) => {
    const hidden = later(`SELECT pg_advisory_${call} FROM generate_series(1, 2)`);
    for (const statements of [[hidden], [later(hidden)], [UNPREPARED, hidden]]) {
      const error = await c.refusal(1, ...statements);
      expect(error?.code).toBe('0A000');
      expect(error?.hint).toMatch(/before COMMIT/);
    }
    await c.on(1, `SELECT pg_advisory_${call}`, hidden);
    await c.on(1, 'SELECT pg_advisory_unlock_all()');
  });

  it('is refused if it hides an advisory lock at the COMMIT of a procedure', async () => {
    await c.run(`CREATE TABLE calls AS SELECT 'SELECT pg_advisory_xact_lock(8)' AS sql`);
    const call = 'DO $$BEGIN INSERT INTO later TABLE calls; COMMIT; END$$';
    // Until the proxy has analyzed the new table, it follows the call and claims the lock.
    await expect.poll(async () => (await c.refusal(1, call))?.code, { timeout: 10_000 }).toBe('0A000');
  });

  it('is refused if a trigger that it causes would miss its later writes', async () => {
    await c.run('CREATE TABLE steps (n bigint)');
    const causing = later(`${later('INSERT INTO steps SELECT count(*) FROM steps')}; INSERT INTO steps VALUES (-1)`);
    expect(await c.refusal(1, UNPREPARED, causing)).toMatchObject({ code: '0A000', constraint: 'later' });
    await c.on(1, UNPREPARED, causing, 'SET CONSTRAINTS ALL IMMEDIATE');
    expect(await c.rows('TABLE steps ORDER BY 1')).toEqual([['-1'], ['0']]);
  });

  it.each([
    ['INSERT ON caused DEFERRABLE FOR EACH ROW', 'INSERT INTO caused VALUES (1)', '0A000'],
    ['UPDATE ON caused INITIALLY DEFERRED FOR EACH ROW WHEN (new.n > 0)', 'UPDATE caused SET n = 1', '0A000'],
    ['UPDATE OF n ON caused INITIALLY DEFERRED FOR EACH ROW', 'UPDATE caused SET n = 1', '0A000'],
    ['UPDATE OF other ON caused INITIALLY DEFERRED FOR EACH ROW', 'UPDATE caused SET n = 1', undefined],
  ])('never causes a trigger after %s to fire early', async (definition, write, code) => {
    await c.run(`CREATE TABLE cause (); CREATE TABLE caused (n int, other int); CREATE TABLE done ();
      INSERT INTO caused VALUES (0);
      CREATE FUNCTION cause() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN ${write}; INSERT INTO done DEFAULT VALUES; RETURN NULL; END';
      CREATE FUNCTION caused() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
      CREATE CONSTRAINT TRIGGER cause AFTER INSERT ON cause INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION cause();
      CREATE CONSTRAINT TRIGGER caused AFTER ${definition} EXECUTE FUNCTION caused()`);
    onTestFinished(() => c.each('DROP TABLE cause, caused, done; DROP FUNCTION cause, caused'));
    const work = [UNPREPARED, 'SET CONSTRAINTS ALL DEFERRED', 'DELETE FROM caused WHERE false'];
    const causing = [...work, 'INSERT INTO cause DEFAULT VALUES'];
    expect((await c.refusal(1, ...causing))?.code).toBe(code);
    expect((await c.refusal(1, 'SET LOCAL track_counts = off', ...causing))?.code).toBe('0A000');
    await c.on(1, ...causing, 'SET CONSTRAINTS ALL IMMEDIATE');
  });

  describe('if it updates its own table', () => {
    const NUMBER = 'UPDATE outbox SET n = (SELECT count(n) FROM outbox) WHERE id = new.id AND n IS NULL';
    const COUNT = `IF tg_op = 'UPDATE' THEN INSERT INTO seen SELECT count(n) FROM outbox; END IF`;
    const TWO_ROWS = 'INSERT INTO outbox VALUES (1), (2)';

    async function define(events: string, condition: string, body: string, more = ''): Promise<void> {
      await c.run(`CREATE TABLE outbox (id int PRIMARY KEY, n int, "Kind" varchar); CREATE TABLE seen (n bigint);
        CREATE FUNCTION number() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ${body}; RETURN NULL; END$$;
        CREATE CONSTRAINT TRIGGER number AFTER ${events} ON outbox INITIALLY DEFERRED
        FOR EACH ROW ${condition && `WHEN (${condition})`} EXECUTE FUNCTION number(); ${more}`);
      onTestFinished(() => c.each('DROP TABLE outbox, seen CASCADE; DROP FUNCTION IF EXISTS number, other'));
    }

    it.each([
      ['is unprepared', [UNPREPARED, TWO_ROWS], ''],
      ['takes an advisory lock', [TWO_ROWS], 'PERFORM pg_advisory_xact_lock(9);'],
    ])('is refused rather than fired again too early in a transaction that %s', async (_, statements, lock) => {
      await define('INSERT OR UPDATE', '', `${lock} ${COUNT}; ${NUMBER}`);
      expect(await c.refusal(1, ...statements)).toMatchObject({ code: '0A000', constraint: 'number' });
      expect(await c.rows('TABLE seen')).toEqual([]);
    });

    it.each([TWO_ROWS, `DO $$BEGIN ${TWO_ROWS}; COMMIT; END$$`])('fires again in its turn after %s', async (sql) => {
      await define('INSERT OR UPDATE', '', `${COUNT}; ${NUMBER}`);
      await c.run(sql);
      expect(await c.rows('TABLE seen')).toEqual([['2'], ['2']]);
    });

    it.each([
      ['INSERT', ''],
      ['INSERT OR UPDATE OF id', ''],
      ['INSERT OR UPDATE', 'pg_trigger_depth() = 0'],
      ['INSERT OR UPDATE', '(new.id > 0 OR new.n > 0) AND pg_trigger_depth() < 1'],
    ])('may number its rows after %s %s', async (events, condition) => {
      await define(events, condition, NUMBER);
      await c.run(UNPREPARED, TWO_ROWS);
      expect(await c.rows('SELECT n FROM outbox ORDER BY id')).toEqual([['0'], ['1']]);
    });

    it('may fire again for the only row that it changes', async () => {
      await define('INSERT OR UPDATE', '', NUMBER);
      await c.run(UNPREPARED, 'INSERT INTO outbox VALUES (1)');
      expect(await c.rows('SELECT n FROM outbox')).toEqual([['0']]);
    });

    const other = (when: string, body: string): string =>
      `CREATE FUNCTION other() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN ${body}; RETURN new; END$$;
      CREATE TRIGGER other ${when} FOR EACH ROW EXECUTE FUNCTION other()`;
    const RENAME = `UPDATE outbox SET "Kind" = 'b' WHERE id = new.id AND "Kind" = 'a'`;
    const CHANGED = 'old."Kind" IS DISTINCT FROM new."Kind"';

    it.each([
      [undefined, 'UPDATE OF "Kind"', '', `${NUMBER} AND "Kind" = 'a'`, ''],
      [undefined, 'UPDATE', `${CHANGED} OR new.id <> old.id`, NUMBER, ''],
      [undefined, 'UPDATE', `new.id > 0 AND ${CHANGED}`, NUMBER, ''],
      ['0A000', 'UPDATE', `new.id > 0 OR ${CHANGED}`, NUMBER, ''],
      ['0A000', 'UPDATE', 'NOT (pg_trigger_depth() = 0) OR new.n IS NULL', NUMBER, ''],
      ['0A000', 'UPDATE', CHANGED, RENAME, ''],
      ['0A000', 'UPDATE', CHANGED, NUMBER, other('BEFORE UPDATE OF n ON outbox', `new."Kind" := 'b'`)],
      ['0A000', 'UPDATE OF "Kind"', '', RENAME.replace('SET', 'SET n = 1, -- also\n'), ''],
      ['0A000', 'UPDATE OF "Kind"', '', RENAME.replace(`"Kind" = 'b'`, `(n, "Kind") = (1, 'b')`), ''],
      [
        '0A000',
        'UPDATE OF "Kind"',
        '',
        'INSERT INTO seen VALUES (new.id)',
        other('AFTER INSERT ON seen', RENAME.replace('new.id', 'new.n')),
      ],
      [
        '0A000',
        'UPDATE OF "Kind"',
        '',
        `UPDATE shown SET sort = 'b' WHERE id = new.id AND sort = 'a'`,
        'CREATE VIEW shown AS SELECT id, "Kind" AS sort FROM outbox',
      ],
    ])('gets error %s after %s %s with %s %s', async (code, events, condition, body, more) => {
      await define(events, condition, body, more);
      await c.run(TWO_ROWS);
      expect((await c.refusal(1, UNPREPARED, `UPDATE outbox SET "Kind" = 'a'`))?.code).toBe(code);
    });
  });

  it("fails a batch at its Sync, after its statement's CommandComplete", async () => {
    const client = await c.connect(1);
    const received: string[] = [];
    for (const name of ['commandComplete', 'errorMessage']) client.connection.on(name, () => received.push(name));
    await expect(client.query('INSERT INTO child VALUES ($1)', [404])).rejects.toMatchObject({ code: '23503' });
    await client.end();
    expect(received).toEqual(['commandComplete', 'errorMessage']);
  });

  it('causes no conflict between unrelated SERIALIZABLE transactions', async () => {
    const clients = [c.client(1), await c.connect(1)];
    for (const [i, client] of clients.entries())
      await client.query(`BEGIN ISOLATION LEVEL SERIALIZABLE; ${later(`INSERT INTO parent VALUES (${10 + i})`)}`);
    await Promise.all(clients.map((client) => client.query('COMMIT')));
    await clients[1].end();
  });

  it('reaches all nodes where it changes large objects or the schema', async () => {
    await c.run(`SELECT lo_from_bytea(7001, 'first')`, later(`SELECT lo_put(7001, 5, '!'), lo_from_bytea(7002, 'x')`));
    await c.run(later('CREATE TABLE made AS SELECT 1 AS n'));
    expect(await c.rows(`SELECT encode(lo_get(7001) || lo_get(7002), 'escape'), n FROM made`)).toEqual([
      ['first!x', '1'],
    ]);
  });

  it('takes values of a sequence that no other node hands out', async () => {
    await c.on(1, 'CREATE TABLE audit (id serial)');
    const client = await c.connect(2);
    await client.query(later('INSERT INTO audit DEFAULT VALUES'));
    await client.end();
    const reserved = `SELECT position > defined AS reserved FROM multimaster.reservation_of('audit_id_seq')`;
    await expect.poll(async () => (await c.on(1, reserved)).rows).toEqual([{ reserved: true }]);
    expect((await c.on(1, 'INSERT INTO audit DEFAULT VALUES RETURNING id')).rows).toEqual([{ id: 2 }]);
  });

  it('has its generated columns computed alike, or is refused', async () => {
    await c.run(`CREATE TABLE drawn (n int, g float GENERATED ALWAYS AS (chance(n)) STORED);
      CREATE TABLE stamped (at timestamptz, written text GENERATED ALWAYS AS (as_text(at)) STORED)`);
    expect((await c.refusal(1, later('INSERT INTO drawn VALUES (1)')))?.code).toBe('42P17');
    await c.run(`SET LOCAL timezone = 'Asia/Tokyo'`, later(`INSERT INTO stamped VALUES ('2024-07-01 12:00+00')`));
    expect(await c.rows('SELECT written FROM stamped')).toEqual([['2024-07-01 21:00:00+09']]);
    await c.expectSame();
  });
});
