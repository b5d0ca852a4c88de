import { beforeAll, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { isReady } from '../../support/ready.ts';
import { useCluster } from '../../support/fixture.ts';
import { waitFor } from '../../support/wait-for.ts';

const FUNCTIONS = [
  `CREATE FUNCTION as_text(timestamptz) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1::text'`,
  `CREATE FUNCTION inner_one(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END'`,
  `CREATE FUNCTION outer_one(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN inner_one($1); END'`,
  `CREATE FUNCTION chance(int) RETURNS float IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 * random(); END'`,
  `CREATE FUNCTION tenant() RETURNS int STABLE LANGUAGE sql AS $$ SELECT current_setting('app.of_function')::int $$`,
];

describe.each(BOTH_VERSIONS)('a value that is computed for a row, on $name', ({ postgresBin }) => {
  const c = useCluster({ asSuperuser: true, postgresBin });

  beforeAll(async () => {
    await c.each(...FUNCTIONS);
  });

  it('is compared in the transaction that creates the first such table', async () => {
    const table = 'CREATE TABLE first (n int, g float GENERATED ALWAYS AS (chance(n)) STORED)';
    // Try several times, because right after a schema change a session sends its settings regardless of the tables.
    for (let i = 0; i < 3; i++) expect((await c.refusal(1, table, 'INSERT INTO first VALUES (1)'))?.code).toBe('42P17');
  });

  it('is computed with the settings of the client', async () => {
    await c.run(`CREATE TABLE stamped (id int PRIMARY KEY, at timestamptz, day date, span interval, bytes bytea, price money,
      written text GENERATED ALWAYS AS (as_text(at)) STORED)`);
    const row = `'2024-07-01 12:00+00', date '2024-02-03', interval '-1 day -2:03', '\\x00ff', 12.5::money`;
    await c.on(
      1,
      `SET LOCAL timezone = 'America/Los_Angeles'`,
      `SET LOCAL datestyle = 'German'`,
      `SET LOCAL intervalstyle = 'sql_standard'`,
      `SET LOCAL bytea_output = 'escape'`,
      `INSERT INTO stamped VALUES (1, ${row})`,
    );
    await c.on(
      2,
      `SET LOCAL timezone = 'Asia/Tokyo'`,
      `SET LOCAL datestyle = 'SQL, DMY'`,
      `INSERT INTO stamped VALUES (2, ${row})`,
    );
    await c.on(
      3,
      `SET LOCAL datestyle = 'German'`,
      `SET LOCAL timezone = 'UTC'`,
      `UPDATE stamped SET at = at, day = day + 1 WHERE id = 2`,
    );
    expect(await c.rows('SELECT id, written, day, span FROM stamped ORDER BY id')).toEqual([
      ['1', '01.07.2024 05:00:00 PDT', '2024-02-03', '-1 days -02:03:00'],
      ['2', '01.07.2024 12:00:00 UTC', '2024-02-04', '-1 days -02:03:00'],
    ]);
    await c.expectSame();
  });

  it("may read the application's settings", async () => {
    await c.each(
      `CREATE TABLE rented (id int PRIMARY KEY, tenant int CHECK (tenant = current_setting('app.tenant')::int))`,
      'CREATE TABLE hidden (id int PRIMARY KEY, tenant int CHECK (tenant = tenant()))',
    );
    await c.on(1, 'SET LOCAL app.tenant = 7', 'INSERT INTO rented VALUES (1, 7)');
    await c.on(2, `SELECT set_config('app.of_function', '8', true)`, 'INSERT INTO hidden VALUES (1, 8)');
    expect((await c.refusal(1, 'SET LOCAL app.tenant = 7', 'INSERT INTO rented VALUES (2, 8)'))?.code).toBe('23514');
    expect(await c.rows('SELECT * FROM rented, hidden')).toEqual([['1', '7', '1', '8']]);
  });

  it('may depend on the current user', async () => {
    await c.each(
      'CREATE ROLE bob',
      'CREATE ROLE carl',
      'CREATE TABLE owned (id int PRIMARY KEY, owner name CHECK (owner = current_user), v int)',
      'GRANT SELECT, INSERT, UPDATE, DELETE ON owned TO bob',
      'GRANT INSERT ON owned TO carl',
    );
    await c.on(1, 'SET LOCAL ROLE bob', `INSERT INTO owned VALUES (1, 'bob')`);
    await c.on(2, 'SET LOCAL ROLE carl', `INSERT INTO owned VALUES (2, 'carl')`);
    await c.on(3, 'SET LOCAL ROLE bob', 'UPDATE owned SET v = 1 WHERE id = 1');
    await c.run(`INSERT INTO owned VALUES (3, 'postgres')`);
    // This function writes with its owner's privileges, which the client lacks.
    await c.run(
      `CREATE FUNCTION write_owned() RETURNS void SECURITY DEFINER LANGUAGE sql AS $$ INSERT INTO owned VALUES (4, 'postgres') $$`,
    );
    await c.on(1, 'SET LOCAL ROLE bob', 'SELECT write_owned()');
    expect(await c.rows('SELECT * FROM owned ORDER BY id')).toEqual([
      ['1', 'bob', '1'],
      ['2', 'carl', null],
      ['3', 'postgres', null],
      ['4', 'postgres', null],
    ]);
  });

  it('finds functions by the search_path of the client', async () => {
    await c.each(
      'CREATE DOMAIN positive AS int CHECK (outer_one(VALUE) > 0)',
      'CREATE TABLE found (id int PRIMARY KEY CHECK (outer_one(id) > 0), d positive, g int GENERATED ALWAYS AS (outer_one(id)) STORED)',
      'CREATE INDEX ON found (outer_one(id)) WHERE outer_one(id) > 0',
      'INSERT INTO found VALUES (1, 1)',
      'UPDATE found SET d = 2',
      // These row counts are large enough for batched replay, and for a transaction that is fetched in pieces.
      'INSERT INTO found SELECT i, i FROM generate_series(2, 1000) i',
      'INSERT INTO found SELECT i, i FROM generate_series(1001, 60000) i',
      'INSERT INTO found SELECT i, i FROM generate_series(60001, 100000) i',
    );
    expect(await c.rows('SELECT count(*), sum(g), sum(d) FROM found')).toEqual([
      ['100000', '5000050000', '5000050001'],
    ]);
    await c.expectSame();
  });

  it('follows settings that change within a transaction', async () => {
    await c.run(
      'CREATE TABLE changing (id int PRIMARY KEY, at timestamptz, written text GENERATED ALWAYS AS (as_text(at)) STORED)',
    );
    const insert = (id: number) => `INSERT INTO changing VALUES (${id}, '2024-07-01 12:00+00')`;
    const zone = (name: string) => `SET LOCAL timezone = '${name}'`;
    await c.on(
      1,
      zone('Asia/Tokyo'),
      insert(1),
      'SAVEPOINT s',
      zone('UTC'),
      insert(2),
      'ROLLBACK TO s',
      insert(3),
      zone('Asia/Kolkata'),
      insert(4),
    );
    const client = c.client(2);
    await client.query('BEGIN');
    await client.query({ text: `SELECT set_config('timezone', $1, true)`, values: ['Asia/Tokyo'] });
    await client.query(insert(5));
    await client.query({ text: `SELECT set_config('timezone', $1, true)`, values: ['UTC'] });
    await client.query(insert(6));
    await client.query('COMMIT');
    await c.batch(3, zone('Asia/Tokyo'), insert(7), zone('UTC'), insert(8));
    expect(await c.rows('SELECT id, written FROM changing ORDER BY id')).toEqual([
      ['1', '2024-07-01 21:00:00+09'],
      ['3', '2024-07-01 21:00:00+09'],
      ['4', '2024-07-01 17:30:00+05:30'],
      ['5', '2024-07-01 21:00:00+09'],
      ['6', '2024-07-01 12:00:00+00'],
      ['7', '2024-07-01 21:00:00+09'],
      ['8', '2024-07-01 12:00:00+00'],
    ]);
  });

  it('does not prevent SET TRANSACTION ISOLATION LEVEL, or take the snapshot early', async () => {
    await c.run(
      'CREATE TABLE levels (id int PRIMARY KEY, at timestamptz, written text GENERATED ALWAYS AS (as_text(at)) STORED)',
    );
    const client = c.client(1);
    const insert = (id: number) => `INSERT INTO levels VALUES (${id}, '2024-07-01 12:00+00')`;
    for (const name of [undefined, 'by the extended protocol']) {
      await client.query('BEGIN');
      await client.query({ text: `SET LOCAL timezone = 'Asia/Tokyo'`, name });
      await client.query({
        text: 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ',
        name: name === undefined ? undefined : 'level',
      });
      await client.query(`SET LOCAL timezone = 'Asia/Kolkata'`);
      const id = name === undefined ? 1 : 3;
      await c.on(2, insert(id));
      expect((await client.query('SELECT id FROM levels WHERE id = $1', [id])).rows).toEqual([{ id }]);
      await client.query(insert(id + 1));
      await client.query('COMMIT');
    }
    expect(await c.rows('SELECT id, written FROM levels WHERE id IN (2, 4) ORDER BY id')).toEqual([
      ['2', '2024-07-01 17:30:00+05:30'],
      ['4', '2024-07-01 17:30:00+05:30'],
    ]);
  });

  it('ignores session settings in messages that no proxy emitted', async () => {
    await c.each(
      'CREATE TABLE told (id int, v int)',
      'INSERT INTO told VALUES (0, 0)',
      'CREATE SCHEMA other',
      `CREATE FUNCTION other.fail(int, int) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RAISE 'called'; END $$`,
      'CREATE OPERATOR other.= (LEFTARG = int, RIGHTARG = int, FUNCTION = other.fail)',
    );
    const session = { settings: {}, path: 'public' };
    const messages = [
      'no JSON',
      'null',
      '{}',
      JSON.stringify({ ...session, settings: { timezone: {} } }),
      JSON.stringify({ ...session, role: { name: 'postgres' } }),
      JSON.stringify({ ...session, path: 'other, pg_catalog' }),
    ];
    for (const message of messages) {
      const emit = `SELECT pg_logical_emit_message(true, 'pgmm:session', '${message}')`;
      await c.on(1, 'UPDATE told SET v = v + 1 WHERE id = 0', emit);
    }
    expect(await c.rows('SELECT * FROM told')).toEqual([['0', String(messages.length)]]);
    await c.expectSame();
  });

  it('accepts rows that have passed their CHECK at the origin, and would not pass it again', async () => {
    await c.each(
      'CREATE TABLE known (id int PRIMARY KEY)',
      `CREATE FUNCTION is_known(int) RETURNS bool STABLE LANGUAGE sql AS 'SELECT EXISTS (SELECT FROM known WHERE id = $1)'`,
      'CREATE DOMAIN grown AS int',
      'CREATE TABLE judged (id int PRIMARY KEY, k int CHECK (is_known(k)), g grown, pad text)',
      `INSERT INTO known VALUES (1); INSERT INTO judged SELECT i, 1, 1, repeat('x', 300) FROM generate_series(1, 3000) i`,
      'ALTER DOMAIN grown ADD CHECK (VALUE > 5) NOT VALID',
      `UPDATE judged SET pad = ''`,
      'ALTER TABLE judged DROP g, ADD CHECK (id > 10) NOT VALID, ADD FOREIGN KEY (id) REFERENCES known NOT VALID',
      'ALTER TABLE judged ADD token uuid DEFAULT gen_random_uuid(); ALTER TABLE judged RENAME TO rewritten',
    );
    await c.expectSame();
  });

  it('is the same on all nodes, or is refused, where a function only claims to be IMMUTABLE', async () => {
    await c.each(
      `CREATE TABLE drawn (n int, zero float GENERATED ALWAYS AS (chance(n)) STORED, v int);
        INSERT INTO drawn SELECT 0 FROM generate_series(1, 300); UPDATE drawn SET v = 1; UPDATE drawn SET v = 2`,
      'ALTER TABLE drawn DISABLE TRIGGER ALL',
    );
    for (const sql of [
      'INSERT INTO drawn VALUES (1)',
      'UPDATE drawn SET n = 1',
      'CREATE TABLE heir () INHERITS (drawn); INSERT INTO heir VALUES (1)',
      'ALTER TABLE drawn ADD other float GENERATED ALWAYS AS (chance(v)) STORED',
    ])
      expect([sql, (await c.refusal(c.next(), sql))?.code]).toEqual([sql, '42P17']);
    await c.run('ALTER TABLE drawn ADD other int GENERATED ALWAYS AS (inner_one(v)) STORED');
    // The origin does not recompute the generated column, because the UPDATE leaves its input unchanged.
    await c.on(1, `SET LOCAL timezone = 'Asia/Tokyo'`, 'UPDATE stamped SET day = day + 1');
    await c.expectSame();
  });

  it('is still compared when an ordinary owner has switched off all triggers', async () => {
    await c.run('CREATE ROLE keeper; CREATE SCHEMA kept AUTHORIZATION keeper');
    const asOwner = (sql: string) =>
      c.refusal(c.next(), 'SET LOCAL SESSION AUTHORIZATION keeper', 'SET LOCAL search_path = kept, public', sql);
    for (const sql of [
      'CREATE TABLE "A t" (n int, g float GENERATED ALWAYS AS (chance(n)) STORED)',
      'ALTER TABLE ONLY kept."A t" DISABLE TRIGGER ALL; INSERT INTO "A t" VALUES (0); ALTER TABLE "A t" ENABLE TRIGGER ALL',
      `DO $$ BEGIN EXECUTE format('ALTER TABLE %I DISABLE TRIGGER ALL', 'A t'); END $$`,
    ])
      expect([sql, await asOwner(sql)]).toEqual([sql, undefined]);
    expect((await asOwner('INSERT INTO "A t" VALUES (1)'))?.code).toBe('42P17');
    const comparing = `tgrelid = 'kept."A t"'::regclass AND tgname <> 'multimaster_guard'`;
    expect(await c.rows(`SELECT tgisinternal FROM pg_trigger WHERE ${comparing}`)).toEqual([['t']]);
  });

  it('may write in a CHECK constraint, with one effect, and is refused if it writes elsewhere', async () => {
    await c.each(
      'CREATE TABLE seen (n int)',
      `CREATE FUNCTION see(int) RETURNS bool LANGUAGE sql AS 'INSERT INTO public.seen VALUES ($1) RETURNING true'`,
      `CREATE FUNCTION looks(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.see($1); END'`,
      'CREATE DOMAIN watched AS int CHECK (see(VALUE))',
      'CREATE TABLE checked (n int CHECK (looks(n))); CREATE TABLE of_domain (n watched[])',
      'INSERT INTO checked VALUES (1), (2)',
      'ALTER TABLE checked ADD CHECK (see(-n)) NOT VALID',
      'UPDATE checked SET n = 3 WHERE n = 2',
    );
    for (const sql of [
      'ALTER TABLE checked ADD CHECK (see(0))',
      'CREATE INDEX ON checked (looks(n))',
      'ALTER DOMAIN watched ADD CHECK (looks(VALUE))',
      `INSERT INTO of_domain VALUES ('{1}')`,
    ])
      expect([sql, (await c.refusal(c.next(), sql))?.code]).toEqual([sql, '0A000']);
    expect(await c.rows('SELECT array_agg(n ORDER BY n) FROM seen')).toEqual([['{-3,1,2,3}']]);
  });

  it('does not keep a node from catching up on such rows', async () => {
    await c.run('CREATE TABLE offer (id int CHECK (id > 0), expires timestamptz CHECK (expires >= now()))');
    await c.run(`CREATE DOMAIN future AS timestamptz CHECK (VALUE >= now());
      CREATE TABLE booking (at future PRIMARY KEY, more future[], before future REFERENCES booking)`);
    await c.client(3).end();
    await c.cluster.dev('kill', '3', 'proxy');
    await Promise.all([1, 2].map((node) => c.on(node, 'INSERT INTO offer VALUES (1, now())')));
    // Use both nodes as origins, so that either donor has to supply one statement that it has replayed itself.
    for (const node of [1, 2]) await c.on(node, `ALTER TABLE rewritten ADD r${node} float DEFAULT random()`);
    const soon = `now() + interval '2 s'`;
    for (const node of [1, 2, 1]) await c.on(node, `INSERT INTO booking VALUES (${soon}, ARRAY[${soon}], ${soon})`);
    const past = 'SELECT FROM booking HAVING max(at) < now()';
    await waitFor('the bookings are past', async () => (await c.on(1, past)).rowCount === 1);
    await c.cluster.dev('start', '3');
    await waitFor('node 3 is back', () => isReady(c.cluster, 3), { timeoutMs: 120_000 });
    expect((await c.refusal(2, `INSERT INTO offer VALUES (1, '2000-01-01')`))?.code).toBe('23514');
    await c.expectSame();
  });
});
