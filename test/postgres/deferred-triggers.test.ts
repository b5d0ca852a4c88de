import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { BOTH_VERSIONS } from '../support/postgres.ts';
import { ReplayCluster } from '../support/replay-cluster.ts';

/** A row of `later` has its statements run at COMMIT. */
const LATER = `CREATE TABLE later (sql text);
  CREATE FUNCTION run_later() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE new.sql; RETURN NULL; END';
  CREATE CONSTRAINT TRIGGER later AFTER INSERT ON later INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run_later()`;

const later = (sql: string): string => `INSERT INTO later VALUES ('${sql.replaceAll("'", "''")}')`;
const RELABEL = 'SELECT relabel()';

describe.each(BOTH_VERSIONS)('what a deferred trigger does, on $name', ({ postgresBin }) => {
  let c: ReplayCluster;

  beforeAll(async () => {
    c = await ReplayCluster.start({ asSuperuser: true, postgresBin, nodes: 2 });
    await c.run(`CREATE TYPE state AS ENUM ('a');
      CREATE FUNCTION relabel() RETURNS void LANGUAGE sql AS $$ UPDATE pg_enum SET enumlabel = 'z' $$;
      CREATE FUNCTION chance(int) RETURNS float IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 * random(); END';
      CREATE FUNCTION as_text(timestamptz) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT $1::text'`);
  });
  afterAll(() => c.stop());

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
    const held = `DO $$ BEGIN EXECUTE 'CREATE ' || 'TEMP TABLE own () ON COMMIT DROP'; END $$`;
    expect(await refusal(held, later(RELABEL))).toMatch(refused);
    expect(await refusal(later('CREATE ROLE unseen'))).toMatch(/by a deferred trigger/);
    await c.run(held, later(later('SELECT 1')));
    expect(await c.rows('SELECT enum_range(NULL::state)')).toEqual([['{a}']]);
  });

  it('may count on constraints being put off, for any role', async () => {
    await c.run(`CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (id int REFERENCES parent INITIALLY DEFERRED);
      CREATE ROLE app; GRANT ALL ON later, parent, child TO app`);
    await c.run('SET LOCAL ROLE app', later('INSERT INTO child VALUES (1); INSERT INTO parent VALUES (1)'));
    expect(await c.rows('TABLE child')).toEqual([['1']]);
  });

  it('fails a batch at its Sync, behind the completion of its statement', async () => {
    const client = await c.connect(1);
    const heard: string[] = [];
    for (const name of ['commandComplete', 'errorMessage']) client.connection.on(name, () => heard.push(name));
    await expect(client.query('INSERT INTO child VALUES ($1)', [404])).rejects.toMatchObject({ code: '23503' });
    await client.end();
    expect(heard).toEqual(['commandComplete', 'errorMessage']);
  });

  it('makes no SERIALIZABLE transactions conflict that have nothing in common', async () => {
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
    const used = 'SELECT used FROM multimaster.sequence_block WHERE node = 2';
    await expect.poll(async () => (await c.on(1, used)).rows).toEqual([{ used: true }]);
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
