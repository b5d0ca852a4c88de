import type pg from 'pg';
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { WITH_WORKERS } from '../../support/cluster.ts';
import { useCluster } from '../../support/fixture.ts';
import { withoutCommits } from '../../support/stopped-backends.ts';
import { waitFor } from '../../support/wait-for.ts';
import { describe as transcript, RawClient, send } from '../session/session-raw.ts';

const NODES = [1, 2, 3];
const has = async (client: pg.Client, id: number): Promise<boolean> =>
  (await client.query(`SELECT FROM t WHERE id = ${id}`)).rowCount === 1;

/** Each returns whether it has found the row. */
const STATEMENTS: readonly (readonly [string, (client: pg.Client, id: number) => Promise<boolean>])[] = [
  ['SELECT', has],
  ['a parameter', async (client, id) => (await client.query('SELECT FROM t WHERE id = $1', [id])).rowCount === 1],
  ['a function', async (client, id) => (await client.query(`SELECT WHERE has(${id})`)).rowCount === 1],
  ['a view', async (client, id) => (await client.query(`SELECT FROM v WHERE id = ${id}`)).rowCount === 1],
  ['UPDATE', async (client, id) => (await client.query(`UPDATE t SET n = 1 WHERE id = ${id}`)).rowCount === 1],
  ['a foreign key', async (client, id) => (await client.query(`INSERT INTO child VALUES (${id})`)).rowCount === 1],
];

describe.each([
  ['one process', { env: { PGMM_AUTO_WORKERS: '0' } }],
  ['workers', WITH_WORKERS],
])('with default settings and %s', (_, options) => {
  const c = useCluster({ ...options, asSuperuser: true });
  let last = 0;

  beforeAll(() =>
    c.run(
      'CREATE TABLE t (id int PRIMARY KEY, n int)',
      'CREATE TABLE child (id int REFERENCES t)',
      'CREATE TABLE other (n int)',
      'CREATE VIEW v AS TABLE t',
      'CREATE FUNCTION has(int) RETURNS bool STABLE LANGUAGE sql AS $$ SELECT EXISTS (SELECT FROM t WHERE id = $1) $$',
    ),
  );

  /** A request that is sent later and passes the same proxy ensures that the earlier ones have arrived. */
  const roundTrip = async (node: number): Promise<unknown> => await (await c.connect(node)).query('BEGIN; COMMIT');

  /** Opens a session whose transaction block has failed. The result sends a request, and returns the reply. */
  async function inFailedBlock(node: number): Promise<(...messages: Buffer[]) => Promise<string[]>> {
    const client = await RawClient.connect(Number(new URL(c.cluster.node(node).uri).port));
    onTestFinished(() => client.destroy());
    const ask = async (...messages: Buffer[]): Promise<string[]> => {
      client.send(...messages);
      return transcript(await client.ready());
    };
    await ask(send.query('BEGIN; SAVEPOINT s; SELECT 1 / 0'));
    return ask;
  }

  it.each([
    ['a peer', 3],
    ['the origin', 1],
  ])('a row that was seen is found on %s, which commits late', async (_, late) => {
    const [id, writer, inBlock] = [++last, await c.connect(1), await c.connect(late)];
    const clients = await Promise.all(STATEMENTS.map(() => c.connect(late)));
    await inBlock.query('BEGIN; SELECT FROM t');
    const answers: Promise<unknown>[] = [];
    await withoutCommits(c.cluster, late, async () => {
      answers.push(writer.query(`INSERT INTO t VALUES (${id})`).then(() => true));
      await waitFor('node 2 shows the row', () => has(c.client(2), id));
      answers.push(...STATEMENTS.map(([, find], i) => find(clients[i], id)), has(inBlock, id));
      await roundTrip(late);
    });
    expect(await Promise.all(answers)).toEqual(answers.map(() => true));
  });

  it.each(['ROLLBACK', 'ROLLBACK TO s', 'COMMIT', 'ROLLBACK AND CHAIN'])(
    'a row that was seen is found by the request that leaves a failed block with %s',
    async (command) => {
      const [id, writer] = [++last, await c.connect(1)];
      const statements = [command, `SELECT 'found' FROM t WHERE id = ${id}`];
      const requests = [
        [send.query(statements.join('; '))],
        [...statements.map((sql) => send.run(sql)), send.sync()],
        [send.run(command), send.query(statements[1])],
      ];
      const clients = await Promise.all(requests.map(() => inFailedBlock(3)));
      let written: Promise<unknown> | undefined;
      const answers: Promise<string[]>[] = [];
      await withoutCommits(c.cluster, 3, async () => {
        written = writer.query(`INSERT INTO t VALUES (${id})`);
        await waitFor('node 2 shows the row', () => has(c.client(2), id));
        answers.push(...requests.map(async (request, i) => await clients[i](...request)));
        for (let i = 0; i < 10; i++) await roundTrip(3);
      });
      await written;
      expect((await Promise.all(answers)).map((lines) => lines.includes('D |found'))).toEqual([true, true, true]);
    },
  );

  it.each(['ROLLBACK', 'ROLLBACK TO s'])(
    'the request that leaves a failed block with %s gets a new token',
    async (command) => {
      const statements = [command, `SELECT split_part(multimaster.token(), ':', 2)`];
      for (const request of [
        [send.query(statements.join('; '))],
        [...statements.map((sql) => send.run(sql)), send.sync()],
      ]) {
        const ask = await inFailedBlock(1);
        await c.on(1, `INSERT INTO t VALUES (${++last})`);
        const [least] = Object.values((await c.on(1, statements[1])).rows[0]);
        const row = (await ask(...request)).find((line) => line.startsWith('D |'));
        expect(Number(row?.slice(3))).toBeGreaterThanOrEqual(Number(least));
      }
    },
  );

  it('a commit delays only the statements that can read its tables', async () => {
    await c.run('CREATE TABLE parted (id int) PARTITION BY HASH (id)');
    await c.run('CREATE TABLE part PARTITION OF parted FOR VALUES WITH (MODULUS 1, REMAINDER 0)');
    const [writer, other, temporary] = [await c.connect(1), await c.connect(3), await c.connect(3)];
    await temporary.query('CREATE TEMPORARY VIEW mine AS TABLE part');
    await writer.query('SET synchronous_commit = off');
    let count = 0;
    // Until the proxy has analyzed the new schema, every statement waits.
    await waitFor('statements about another table do not wait', async () => {
      const answers: Promise<pg.QueryResult>[] = [];
      let [unrelated, passes] = [Promise.resolve(), false];
      await withoutCommits(c.cluster, 3, async () => {
        await writer.query(`INSERT INTO parted VALUES (${++count})`);
        answers.push(c.client(3).query('TABLE parted'), temporary.query('TABLE mine'));
        let isAnswered = false;
        unrelated = (async () => {
          await other.query('SELECT FROM other WHERE n = $1', [1]);
          for (const sql of ['BEGIN', 'INSERT INTO other VALUES (1)', 'TABLE t', 'ROLLBACK']) await other.query(sql);
          await other.query('SELECT pg_blocking_pids(pid) FROM pg_stat_activity JOIN pg_locks USING (pid)');
          await other.query('TABLE multimaster.nodes');
          isAnswered = true;
        })();
        for (let i = 0; i < 10; i++) await roundTrip(3);
        passes = isAnswered;
      });
      await unrelated;
      expect((await Promise.all(answers)).map(({ rowCount }) => rowCount)).toEqual([count, count]);
      return passes;
    });
  });

  it('a row that was acknowledged with synchronous_commit = off is found', async () => {
    const [id, writer] = [++last, await c.connect(1)];
    let found: Promise<boolean> | undefined;
    await withoutCommits(c.cluster, 3, async () => {
      await writer.query(`SET synchronous_commit = off; INSERT INTO t VALUES (${id})`);
      found = has(c.client(3), id);
      await roundTrip(3);
    });
    expect(await found).toBe(true);
  });

  it('a client-prepared transaction delays no read, and is found after its commit on another node', async () => {
    const id = ++last;
    await (await c.connect(1)).query(`BEGIN; INSERT INTO t VALUES (${id}); PREPARE TRANSACTION 'p'`);
    for (const node of NODES) expect(await has(c.client(node), id)).toBe(false);
    const answers: Promise<unknown>[] = [];
    await withoutCommits(c.cluster, 1, async () => {
      answers.push((await c.connect(2)).query(`COMMIT PREPARED 'p'`).then(() => true));
      await waitFor('node 3 shows the row', () => has(c.client(3), id));
      answers.push(has(c.client(1), id));
      await roundTrip(1);
    });
    expect(await Promise.all(answers)).toEqual([true, true]);
  });

  it('a vote that is missing delays no read', async () => {
    const [id, blocker, second] = [++last, await c.direct(3), await c.direct(2)];
    await blocker.query(`SET multimaster.guard = off; BEGIN; INSERT INTO t VALUES (${id}); PREPARE TRANSACTION 'b'`);
    const written = (await c.connect(1)).query(`INSERT INTO t VALUES (${id})`);
    await waitFor('node 2 votes', async () => (await second.query('TABLE pg_prepared_xacts')).rowCount === 1);
    expect(await has(c.client(2), id)).toBe(false);
    await blocker.query(`ROLLBACK PREPARED 'b'`);
    await written;
  });

  it('no row that was seen is missing on the next node', async () => {
    const writer = await c.connect(1);
    let missing = 0;
    for (let round = 0; round < 60; round++) {
      const id = ++last;
      const written = writer.query(`INSERT INTO t VALUES (${id})`);
      while (!(await has(c.client(NODES[round % 3]), id)));
      if (!(await has(c.client(NODES[(round + 1) % 3]), id))) missing++;
      await written;
    }
    expect(missing).toBe(0);
  });
});
