import { expect, it, onTestFinished } from 'vitest';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { waitFor } from '../../support/wait-for.ts';
import { ReplicationPair } from '../replication/replication-pair.ts';

it.each(BOTH_VERSIONS)(
  'a walsender of $name is replaced after many relations, without a loss',
  async ({ postgresBin }) => {
    const pair = await ReplicationPair.start({ originBin: postgresBin, targetBin: postgresBin });
    onTestFinished(() => pair.stop());
    const walsender = async (): Promise<number | null> =>
      (await pair.a.query<{ pid: number | null }>('SELECT active_pid AS pid FROM pg_replication_slots')).rows[0].pid;
    pair.decoder.stop();
    await waitFor('the slot is free', async () => (await walsender()) === null);
    await pair.startDecoder(2);
    await pair.both('CREATE TABLE kept (id serial PRIMARY KEY)');
    const insert = 'INSERT INTO kept DEFAULT VALUES';
    const other = await pair.origin.connect();

    for (let round = 0; round < 3; round++) {
      const undecided = await pair.replay(insert);
      const former = await walsender();
      await pair.both('CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY)');
      await other.query(`BEGIN; ${insert}`);
      await pair.run('INSERT INTO a VALUES (1)', 'INSERT INTO b VALUES (1)');
      await pair.run(insert);
      await waitFor('the walsender is replaced', async () => (await walsender()) !== former);
      const spanning = await pair.prepare([insert], other);
      expect(await pair.session.apply(spanning, await pair.decoded(spanning))).toMatchObject({ rows: 2 });
      for (const gid of [undecided.gid, spanning]) await pair.commit(gid);
      await pair.both('DROP TABLE a, b');
    }

    const [written, replayed] = await pair.tables('kept');
    expect(replayed).toEqual(written);
    expect(written).toHaveLength(12);
    expect(pair.bypasses).toEqual([]);
  },
);
