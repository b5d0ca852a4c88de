import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { SharedCluster } from '../support/shared-cluster.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

/** Fast-path transactions skip checks before PREPARE TRANSACTION. No change may escape replication as a result. */
describe('fast-path transactions', () => {
  let cluster: SharedCluster;
  const nodes: pg.Client[] = [];

  beforeAll(async () => {
    cluster = await SharedCluster.createDatabase({ asSuperuser: true });
    for (const node of [1, 2]) {
      const client = await openClient(cluster.node(node).uri);
      await client.query('SET synchronous_commit = remote_apply');
      nodes.push(client);
    }
    await nodes[0].query(`
      CREATE TABLE plain (id int PRIMARY KEY, n bigint); INSERT INTO plain VALUES (1, 0);
      -- With CYCLE each node stays in its own blocks.
      CREATE TABLE counted (id smallserial PRIMARY KEY); ALTER SEQUENCE counted_id_seq CYCLE;
      CREATE TABLE files (id int PRIMARY KEY REFERENCES plain ON DELETE CASCADE, content oid);
      CREATE TABLE blanks (content oid DEFAULT lo_create(0));
      CREATE FUNCTION unlink() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM lo_unlink(OLD.content); RETURN OLD; END';
      CREATE TABLE other (id int PRIMARY KEY, n bigint); INSERT INTO other VALUES (1, 0)`);
    await waitForFastPath(1);
    await waitForFastPath(2);
  });
  afterAll(async () => {
    for (const client of nodes) await client.end();
    await cluster.stop();
  });

  const counted = (node: number, kind: string) => cluster.intercepted(node, kind);

  /**
   * Returns the node's count of fast-path transactions. Workers report their counters periodically, so this provokes a
   * refusal and waits until it is counted. All earlier statements of the session are then counted too.
   */
  async function fastPathCount(node: number): Promise<number> {
    const refused = await counted(node, 'refused');
    const refusal = nodes[node - 1].query('ALTER EVENT TRIGGER multimaster_10_start DISABLE');
    await expect(refusal).rejects.toMatchObject({ code: '42501' });
    await waitFor('the worker reports the refusal', async () => (await counted(node, 'refused')) > refused);
    return await counted(node, 'confined');
  }

  async function fastPathCountDuring(node: number, work: () => Promise<unknown>): Promise<number> {
    const before = await fastPathCount(node);
    await work();
    return (await fastPathCount(node)) - before;
  }

  const waitForFastPath = (node: number) =>
    waitFor('the schema to be known', () =>
      fastPathCountDuring(node, () => nodes[node - 1].query('UPDATE other SET n = 1')),
    );

  const run = async (...statements: string[]): Promise<void> => {
    for (const sql of statements) await nodes[0].query(sql);
  };
  const objectsOnPeer = async (): Promise<number> =>
    (await nodes[1].query('SELECT FROM pg_largeobject_metadata')).rows.length;

  it('include plain row changes, in either protocol, alone and in a block', async () => {
    const update = () => nodes[0].query('UPDATE other SET n = $1', [2]);
    const block = async (): Promise<void> => {
      await run('BEGIN', `SET LOCAL lock_timeout = '1s'`, 'SELECT * FROM other FOR UPDATE');
      await update();
      await run('COMMIT');
    };
    expect([await fastPathCountDuring(1, update), await fastPathCountDuring(1, block)]).toEqual([1, 1]);
  });

  it.each([
    ['savepoints', ['SAVEPOINT files', 'ROLLBACK TO files', 'RELEASE files', 'SAVEPOINT open']],
    ['NOTIFY', [`NOTIFY blanks, 'x'`]],
    ['pg_notify()', [`SELECT pg_notify('c', n::text) FROM other`]],
    ['an advisory lock', [`SELECT pg_advisory_xact_lock(hashtext('x'))`, 'SELECT pg_try_advisory_xact_lock(1, 2)']],
  ])('include blocks with %s, in either protocol and in one Query', async (what, statements) => {
    const block = ['BEGIN', ...statements, 'UPDATE other SET n = 2', 'COMMIT'];
    const work = async (): Promise<void> => {
      await run(...block, block.join('; '));
      for (const [i, text] of block.entries()) await nodes[0].query({ text, name: `${what} ${i}` });
    };
    // The lexer cannot classify two adjacent writes of one Query.
    expect(await fastPathCountDuring(1, work)).toBe(what === 'pg_notify()' ? 2 : 3);
  });

  it.each([
    ['a call after an advisory lock', ['BEGIN', 'SELECT pg_advisory_xact_lock(1), lo_create(0)', 'COMMIT']],
    ['the payload of a notification', [`SELECT pg_notify('c', lo_create(0)::text)`]],
    ['a call after NOTIFY', ['NOTIFY c; SELECT lo_create(0)']],
    ['a call in a savepoint', ['BEGIN', 'SAVEPOINT s', 'SELECT lo_create(0)', 'COMMIT']],
    ['a call', ['UPDATE other SET n = lo_create(0)']],
    ['a default', ['INSERT INTO blanks DEFAULT VALUES']],
    ['one statement of a block', ['BEGIN', 'SELECT lo_create(0)', 'UPDATE other SET n = 3', 'COMMIT']],
    ['a DO block', ['BEGIN', 'UPDATE other SET n = 4', 'DO $$ BEGIN PERFORM lo_create(0); END $$', 'COMMIT']],
  ])('exclude those that create a large object by %s', async (_how, statements) => {
    const before = await objectsOnPeer();
    expect(await fastPathCountDuring(1, () => run(...statements))).toBe(0);
    expect(await objectsOnPeer()).toBe(before + 1);
  });

  it('replicate only the changes that no rollback to a savepoint has undone', async () => {
    const update = (n: number): string => `UPDATE other SET n = n + ${n}`;
    const block = `BEGIN; UPDATE other SET n = 0; SAVEPOINT s; ${update(1)}; ROLLBACK TO s; ${update(2)};
      SAVEPOINT t; ${update(4)}; ROLLBACK TO t; COMMIT`;
    expect(await fastPathCountDuring(1, () => run(block))).toBe(1);
    expect((await nodes[1].query('SELECT n FROM other')).rows).toEqual([{ n: '2' }]);
  });

  it('exclude a savepoint with a hidden cursor WITH HOLD, which could write at COMMIT', async () => {
    const declare = `DO $$ BEGIN EXECUTE 'DECLARE c CURSOR WITH ' || 'HOLD FOR SELECT lo_create(0)'; END $$`;
    await run('BEGIN', 'SAVEPOINT s', declare);
    await expect(run('COMMIT')).rejects.toMatchObject({ code: '0A000' });
  });

  it('exclude a statement that was prepared before a trigger was created', async () => {
    const remove = (id: number) =>
      nodes[0].query({ name: 'remove', text: 'DELETE FROM plain WHERE id = $1', values: [id] });
    await run('INSERT INTO plain VALUES (2, 0)', 'INSERT INTO files VALUES (2, lo_create(0))');
    expect(await fastPathCountDuring(1, () => remove(1))).toBe(1);
    await nodes[1].query('CREATE TRIGGER unlink BEFORE DELETE ON files FOR EACH ROW EXECUTE FUNCTION unlink()');
    await waitForFastPath(1);
    const before = await objectsOnPeer();
    await remove(2);
    expect(await objectsOnPeer()).toBe(before - 1);
  });

  it('take the values of a sequence in turn, on two nodes', async () => {
    await waitForFastPath(2);
    const rows = 200;
    const insert = async (): Promise<void> => {
      for (let i = 0; i < rows; i++)
        for (const client of nodes) await client.query('INSERT INTO counted DEFAULT VALUES');
    };
    expect(await fastPathCountDuring(1, insert)).toBeGreaterThan(rows / 2);
    const counted = 'SELECT count(DISTINCT id)::int AS n, max(id) - min(id) + 1 = count(*) AS gapless FROM counted';
    expect((await nodes[1].query(counted)).rows).toEqual([{ n: nodes.length * rows, gapless: true }]);
  });
});
