import type pg from 'pg';
import { beforeAll, describe, expect, it } from 'vitest';
import { useCluster } from '../support/fixture.ts';
import { catchUp, isFollowing } from '../support/followers.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';
import type { Write } from '../support/writers.ts';

const FOLLOWER = 4;
const ACCOUNTS = 10;

/** Moves money, and counts the transfer. The counter's row puts all transfers into one order. */
const transfer: Write = (client, count) =>
  client.query(
    `WITH n AS (UPDATE counter SET n = n + 1 RETURNING n), l AS (INSERT INTO ledger SELECT n FROM n)
     UPDATE account SET balance = balance + CASE id WHEN $1 THEN -1 ELSE 1 END WHERE id IN ($1, $2)`,
    [count % ACCOUNTS, (count + 3) % ACCOUNTS],
  );

/** Checks that the client sees a state that has existed, and returns the number of transfers in it. */
async function readState(client: pg.Client): Promise<number> {
  const { rows } = await client.query<{ n: number }>(
    `SELECT n, (SELECT sum(balance)::int FROM account) AS total, (SELECT count(*)::int FROM ledger) AS entries
     FROM counter`,
  );
  expect(rows).toEqual([{ n: rows[0].n, total: 0, entries: rows[0].n }]);
  return rows[0].n;
}

describe('a follower', () => {
  const fixture = useCluster({
    followers: 1,
    relays: true,
    settings: { follower: { max_lag: '5s' }, retention: { wal: '32MB' }, session: { readmission_timeout: '0s' } },
  });
  const follows = () => waitFor('the follower serves reads', () => isFollowing(fixture, FOLLOWER));

  async function expectAllTransfers(): Promise<void> {
    await follows();
    const reader = await fixture.connect(FOLLOWER);
    await catchUp(fixture, reader);
    expect(await readState(reader)).toBe(await readState(fixture.client(1)));
  }

  /** Returns the members whose history the follower is reading. */
  async function donors(): Promise<number[]> {
    const sql = `SELECT FROM pg_replication_slots WHERE starts_with(slot_name, 'pgmm_reader_${FOLLOWER}_')`;
    const slots = await Promise.all([1, 2, 3].map((id) => queryOnce(fixture.cluster.node(id).postgresUri, sql)));
    return [1, 2, 3].filter((id) => slots[id - 1].length > 0);
  }

  beforeAll(async () => {
    await fixture.on(
      1,
      `CREATE TABLE account AS SELECT id, 0 AS balance FROM generate_series(0, ${ACCOUNTS - 1}) id`,
      'ALTER TABLE account ADD PRIMARY KEY (id)',
      'CREATE TABLE counter (id int PRIMARY KEY, n int)',
      'INSERT INTO counter VALUES (1, 0)',
      'CREATE TABLE ledger (n int PRIMARY KEY)',
    );
  });

  it('shows only states that have existed, also from 100 ms away', async () => {
    await fixture.cluster.dev('delay', String(FOLLOWER), '50');
    const reader = await fixture.connect(FOLLOWER);
    await catchUp(fixture, reader);
    const writers = await fixture.writers([1, 2, 3], transfer);
    let seen = 0;
    while (seen < 60) {
      const now = await readState(reader);
      expect(now).toBeGreaterThanOrEqual(seen);
      seen = now;
      await writers.advance(1);
    }
    await writers.stop();
    await fixture.cluster.dev('heal');
    await expectAllTransfers();
  });

  it('refuses reads when it is cut off for longer than follower.max_lag', async () => {
    const reader = await fixture.connect(FOLLOWER);
    await fixture.cluster.dev('partition', '1,2,3', String(FOLLOWER));
    await waitFor('the follower is not ready', async () => !(await isFollowing(fixture, FOLLOWER)));
    await expect(readState(reader)).rejects.toMatchObject({ code: '57P03' });
    await transfer(fixture.client(2), 0);
    await fixture.cluster.dev('heal');
    await expectAllTransfers();
  });

  it('delays no commit, lock or migration while it is suspended, and retains WAL only up to the limit', async () => {
    const { cluster } = fixture;
    expect(await donors()).not.toEqual([]);
    await cluster.dev('pause', String(FOLLOWER), 'proxy');
    await fixture.each(
      'CREATE TABLE filler (t text)',
      'ALTER TABLE account ADD COLUMN note text',
      'CREATE INDEX CONCURRENTLY ON account (note)',
      'SELECT pg_advisory_xact_lock(1)',
      'ANALYZE account',
    );
    const hasGivenUp = (): boolean =>
      [1, 2, 3].every((id) => cluster.log(id, 'proxy').includes('retention is exceeded'));
    const fill = async (): Promise<boolean> => {
      await fixture.run('INSERT INTO filler SELECT repeat(md5(i::text), 50) FROM generate_series(1, 2000) i');
      return hasGivenUp();
    };
    await waitFor('the members discard the history', fill, { everyMs: 500 });
    await fixture.run('DROP TABLE filler');
    await waitFor("the slot of the follower's reader is gone", async () => (await donors()).length === 0);
    await transfer(fixture.client(3), 0);
    await cluster.dev('resume', String(FOLLOWER), 'proxy');
    await waitFor('the follower takes a copy', () => cluster.log(FOLLOWER, 'proxy').split('with a copy').length > 2);
    await expectAllTransfers();
  });

  it('goes on when its donor dies', async () => {
    const { cluster } = fixture;
    await transfer(fixture.client(1), 0);
    const donor = await waitFor('the follower has one donor', () => donors().then((ids) => ids.length === 1 && ids[0]));
    const writer = (donor % 3) + 1;
    const reader = await fixture.connect(FOLLOWER);
    const writers = await fixture.writers([writer], transfer, { allowed: ['40001'] });
    await writers.advance();
    await cluster.dev('kill', String(donor));
    await writers.advance();
    await writers.stop();
    const last = await readState(await fixture.connect(writer));
    await waitFor('the follower has the last transfer', async () => (await readState(reader)) === last);
    await cluster.dev('start', String(donor));
    await waitFor('the donor is a member again', () => isReady(cluster, donor));
    await fixture.expectSame();
  });
});
