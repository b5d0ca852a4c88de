import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { TestCluster } from '../../support/cluster.ts';
import { waitFor } from '../../support/wait-for.ts';
import { NO_LEASE } from '../../support/running-cluster.ts';
import { openClient } from '../../support/clients.ts';

/** A query that describes all large objects of a node. It hashes the stored pages, so holes are compared too. */
const OBJECTS = `
SELECT m.oid::int, pg_get_userbyid(m.lomowner) AS owner, m.lomacl::text AS acl, obj_description(m.oid, 'pg_largeobject') AS comment,
  (SELECT md5(string_agg(o.pageno || ' ' || o.data::text, ',' ORDER BY o.pageno)) FROM pg_largeobject o WHERE o.loid = m.oid) AS pages
FROM pg_largeobject_metadata m ORDER BY m.oid`;

describe('large objects', () => {
  let cluster: TestCluster;
  let nodes: pg.Client[];
  /** Direct connections to PostgreSQL, bypassing the proxies. */
  let servers: pg.Client[];

  const connect = async (uri: string): Promise<pg.Client> => {
    return await openClient(uri, { mayBeLost: true });
  };

  beforeAll(async () => {
    cluster = await TestCluster.start({ asSuperuser: true });
    await cluster.ready();
    nodes = [];
    servers = [];
    for (const i of [1, 2, 3]) {
      nodes.push(await connect(cluster.node(i).uri));
      servers.push(await connect(cluster.node(i).postgresUri));
    }
    // The tests change an object on one node right after creating it on another.
    for (const node of nodes) await node.query('SET synchronous_commit = remote_apply');
    await nodes[0].query(
      'CREATE ROLE reader; CREATE ROLE "Own er"; CREATE TABLE files (id int PRIMARY KEY, content oid)',
    );
  });
  afterAll(async () => {
    for (const client of [...nodes, ...servers]) await client.end();
    await cluster.stop();
  });

  const objects = async (of: pg.Client) => (await of.query<{ oid: number; acl: string | null }>(OBJECTS)).rows;
  const object = async (node: number, oid: number) => (await objects(servers[node])).find((one) => one.oid === oid);
  const sameOnAll = () =>
    waitFor('all nodes to have the same large objects', async () => {
      const [one, ...others] = await Promise.all(servers.map(objects));
      return others.every((other) => JSON.stringify(other) === JSON.stringify(one));
    });
  const content = async (node: number, oid: number): Promise<string> =>
    (await nodes[node].query<{ bytes: Buffer }>(`SELECT lo_get(${oid}) AS bytes`)).rows[0].bytes.toString();

  it('reach all nodes from the first one on, whose row is written without fetching a page', async () => {
    await nodes[1].query('INSERT INTO files VALUES (0)');
    await nodes[1].query('DELETE FROM files');
    // Flush the session's statistics counters, so that they exclude its earlier catalog reads.
    await nodes[1].query('SELECT pg_stat_force_next_flush()');
    await nodes[1].query('SELECT lo_create(999)');
    expect(await object(2, 999)).toMatchObject({ oid: 999 });
    await nodes[2].query('SELECT lo_unlink(999)');
  });

  it('have the same OID and content on all nodes, whatever wrote them', async () => {
    const created = await nodes[0].query<{ oid: number }>(`SELECT lo_from_bytea(0, 'of a function') AS oid`);
    expect(await content(1, created.rows[0].oid)).toBe('of a function');
    await nodes[1].query(
      `BEGIN; SELECT lo_create(1000); SELECT lowrite(lo_open(1000, 131072), 'by a descriptor'); COMMIT`,
    );
    await nodes[2].query(`SELECT lo_put(1000, 3, 'THE')`);
    await nodes[0].query(`DO $$ BEGIN PERFORM lo_put(1000, 100000, 'behind a hole'); END $$`);
    await sameOnAll();
    expect(await content(1, 1000)).toBe(`by THEescriptor${'\0'.repeat(100_000 - 15)}behind a hole`);
  });

  it('are written by triggers, in one transaction with rows', async () => {
    await nodes[0].query(`
      CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.content := lo_from_bytea(0, convert_to('file ' || new.id, 'UTF8')); RETURN new; END $$;
      CREATE TRIGGER keep BEFORE INSERT ON files FOR EACH ROW EXECUTE FUNCTION keep()`);
    await nodes[1].query('INSERT INTO files SELECT generate_series(1, 3)');
    await sameOnAll();
    const { rows } = await nodes[2].query(
      `SELECT convert_from(lo_get(content), 'UTF8') AS text FROM files ORDER BY id`,
    );
    expect(rows).toEqual([{ text: 'file 1' }, { text: 'file 2' }, { text: 'file 3' }]);
  });

  it('are truncated, unlinked and created again, with rollbacks to savepoints', async () => {
    await nodes[0].query(
      `SELECT lo_from_bytea(n, convert_to(repeat('0123456789', 2000), 'UTF8')) FROM generate_series(1100, 1103) n`,
    );
    await nodes[1]
      .query(`BEGIN; SELECT lo_truncate(lo_open(1100, 131072), 5000); SELECT lo_unlink(1101); SELECT lo_unlink(1102);
      SELECT lo_from_bytea(1102, 'anew'); SAVEPOINT s; SELECT lo_unlink(1103); SELECT lo_create(1104); ROLLBACK TO s;
      SELECT lo_create(1105); SELECT lo_unlink(1105); COMMIT`);
    await sameOnAll();
    expect(await content(2, 1100)).toBe('0123456789'.repeat(500));
    expect(await content(2, 1102)).toBe('anew');
    const left = await nodes[2].query(
      'SELECT oid::int FROM pg_largeobject_metadata WHERE oid BETWEEN 1100 AND 1199 ORDER BY 1',
    );
    expect(left.rows).toEqual([{ oid: 1100 }, { oid: 1102 }, { oid: 1103 }]);
  });

  it('have their owner, privileges and comment, also those made in the same transaction', async () => {
    await nodes[0].query(`BEGIN; SELECT lo_create(1200); ALTER LARGE OBJECT 1200 OWNER TO "Own er";
      GRANT SELECT ON LARGE OBJECT 1200 TO reader WITH GRANT OPTION; COMMENT ON LARGE OBJECT 1200 IS 'it''s one'; COMMIT`);
    await sameOnAll();
    const created = await object(2, 1200);
    expect(created).toMatchObject({ owner: 'Own er', comment: "it's one" });
    expect(created?.acl?.replaceAll(/[\\"]/g, '')).toBe('{Own er=rw/Own er,reader=r*/Own er}');
    await nodes[1].query('REVOKE ALL ON LARGE OBJECT 1200 FROM reader; COMMENT ON LARGE OBJECT 1200 IS NULL');
    await nodes[2].query('DO $$ BEGIN GRANT UPDATE ON LARGE OBJECT 1200 TO PUBLIC; END $$');
    await sameOnAll();
    expect(await object(0, 1200)).toMatchObject({ comment: null, acl: expect.stringMatching(/"=w\//) as string });
    // DROP ROLE would fail if the unlinked object left a dependency on these roles.
    await nodes[0].query('SELECT lo_unlink(1200)');
    await nodes[0].query('DROP ROLE reader, "Own er"');
  });

  it('created with the same OID on two nodes at once make one transaction retry', async () => {
    await nodes[0].query('BEGIN; SELECT lo_create(1300)');
    await nodes[1].query('BEGIN; SELECT lo_create(1300)');
    const ends = await Promise.allSettled([nodes[0].query('COMMIT'), nodes[1].query('COMMIT')]);
    const lost = ends.flatMap((end) => (end.status === 'rejected' ? [(end.reason as pg.DatabaseError).code] : []));
    expect(lost).toEqual(['40001']);
    await sameOnAll();
  });

  it('stay equal if truncated in REPEATABLE READ while another node writes past their end', async () => {
    await nodes[0].query(`SELECT lo_from_bytea(1350, decode(repeat('ab', 4096), 'hex'))`);
    await sameOnAll();
    await nodes[0].query('BEGIN ISOLATION LEVEL REPEATABLE READ');
    await nodes[0].query(NO_LEASE);
    await nodes[0].query('SELECT lo_truncate(lo_open(1350, 131072), 100)');
    await nodes[1].query(`SELECT lo_put(1350, 4096, 'more')`);
    await waitFor('the other write to be replayed', async () => {
      const pages = 'SELECT FROM pg_largeobject WHERE loid = 1350 AND pageno = 2';
      return (await servers[0].query(pages)).rowCount === 1;
    });
    await expect(nodes[0].query('COMMIT')).rejects.toMatchObject({ code: '40001' });
    await sameOnAll();
  });

  it('send the pages that changed only', async () => {
    await nodes[0].query(`SELECT lo_from_bytea(1400, decode(repeat('0123456789abcdef', 500000), 'hex'))`);
    const position = async (): Promise<string> =>
      (await servers[1].query<{ lsn: string }>('SELECT pg_current_wal_lsn()::text AS lsn')).rows[0].lsn;
    await sameOnAll();
    await servers[1].query('CHECKPOINT');
    const before = await position();
    await nodes[0].query(`SELECT lo_put(1400, 2000000, 'changed')`);
    const { rows } = await servers[1].query<{ bytes: number }>(
      `SELECT ('${await position()}'::pg_lsn - '${before}')::int AS bytes`,
    );
    expect(rows[0].bytes).toBeLessThan(1_000_000);
    await sameOnAll();
  });

  it('of text are compressed on their way through the WAL, as their pages are', async () => {
    const position = 'SELECT pg_current_wal_insert_lsn() AS lsn';
    const [{ lsn }] = (await servers[0].query<{ lsn: string }>(position)).rows;
    const size = 4_000_000;
    await nodes[0].query(`SELECT lo_from_bytea(0, convert_to(repeat('some text ', ${size / 10}), 'UTF8'))`);
    const { rows } = await servers[0].query<{ bytes: string }>(
      'SELECT pg_current_wal_insert_lsn() - $1::pg_lsn AS bytes',
      [lsn],
    );
    expect(Number(rows[0].bytes)).toBeLessThan(size / 2);
  });

  it('are found after their creation, wherever in the catalog their rows were stored', async () => {
    // Hashes make the content incompressible.
    const bytes = `(SELECT string_agg(sha256(i::text::bytea), '') FROM generate_series(1, 200000) i)`;
    await nodes[0].query(`SELECT lo_from_bytea(1450, ${bytes})`);
    await nodes[0].query(`SELECT lo_from_bytea(1451, ${bytes})`);
    await nodes[0].query('SELECT lo_unlink(1450)');
    await sameOnAll();
    await servers[0].query('VACUUM pg_largeobject');
    await servers[0].query(`BEGIN; SELECT lo_from_bytea(1452, 'new')`);
    const { rows } = await servers[0].query<{ 'QUERY PLAN': [{ Plan: Record<string, number> }] }>(
      'EXPLAIN (ANALYZE, BUFFERS, FORMAT json) SELECT multimaster.tell_large_objects()',
    );
    await servers[0].query('ROLLBACK');
    const [{ Plan: plan }] = rows[0]['QUERY PLAN'];
    expect(plan['Shared Hit Blocks'] + plan['Shared Read Blocks']).toBeLessThan(1000);
    await nodes[0].query(`BEGIN; SELECT lo_from_bytea(1452, 'new'), lo_put(1451, 0, 'changed'); COMMIT`);
    await sameOnAll();
    expect((await content(1, 1451)).slice(0, 7)).toBe('changed');
  });

  it.each([
    ['a page of a new object', `lo_from_bytea(1461, 'a'), lo_put(1461, 1, 'b'), lo_put(1461, 2, 'c')`],
    [
      'a page of a recreated object',
      `lo_put(1461, 0, 'x'), lo_unlink(1461), lo_from_bytea(1461, 'a'), lo_put(1461, 1, 'b')`,
    ],
    ['a page of an old object', `lo_from_bytea(0, 'a'), lo_put(1461, 0, 'c'), lo_put(1461, 1, 'd')`],
    ['a page with a new comment', `lo_put(1461, 0, 'e'), lo_put(1461, 1, 'f'); COMMENT ON LARGE OBJECT 1461 IS 'new'`],
  ])('lose no other change when %s is written twice', async (name, calls) => {
    await nodes[0].query(`BEGIN; SELECT lo_put(1100, 0, '${name}'), ${calls}; COMMIT`);
    expect(await objects(servers[1])).toEqual(await objects(servers[0]));
  });

  it('are replayed without reading their earlier pages', async () => {
    const replay = (batch: number) =>
      servers[1].query(
        `SELECT multimaster.replay_large_object(jsonb_build_object('object', 1490, 'pages', jsonb_agg(ARRAY[page, 1])),
          convert_to(repeat('x', 100), 'UTF8')) FROM generate_series(100 * $1, 100 * $1 + 99) page`,
        [batch],
      );
    const read = `SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int AS rows FROM pg_class
      WHERE relname IN ('pg_largeobject', 'pg_largeobject_loid_pn_index')`;
    const rowsRead = async () => (await servers[1].query<{ rows: number }>(read)).rows[0].rows;
    // The planner then expects an object to have one page.
    await nodes[0].query(`SELECT count(lo_from_bytea(0, 'a')) FROM generate_series(1, 1000)`);
    await servers[1].query('ANALYZE pg_largeobject');
    await servers[1].query('BEGIN; SELECT lo_create(1490)');
    const before = await rowsRead();
    for (let batch = 0; batch < 20; batch++) await replay(batch);
    const rows = (await rowsRead()) - before;
    const { rowCount } = await servers[1].query('SELECT FROM pg_largeobject WHERE loid = 1490');
    await servers[1].query('ROLLBACK');
    expect([rowCount, rows]).toEqual([2000, 0]);
  });

  it('reach a node that was absent', async () => {
    await cluster.dev('kill', '3', 'proxy');
    await nodes[0].query(`SELECT lo_from_bytea(1500, 'while it was away')`);
    await nodes[1].query(`SELECT lo_put(1400, 100, 'more'), lo_unlink(1000)`);
    await cluster.dev('start', '3');
    await cluster.ready();
    await sameOnAll();
    nodes[2] = await connect(cluster.node(3).uri);
    expect(await content(2, 1500)).toBe('while it was away');
  });
});
