import { afterAll, beforeAll, expect, it } from 'vitest';
import type { DueCommit } from '../../../src/commit/core/commit-queue.ts';
import { ApplyPool } from '../../../src/replication/apply/apply-pool.ts';
import { UnpreparedTransactions } from '../../../src/replication/commit/unprepared-transactions.ts';
import { OriginCommitConnection, type CommitHelpers } from '../../../src/replication/commit/commit-connection.ts';
import { CommitStatements } from '../../../src/replication/commit/commit-statements.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { holdOrigin } from '../../../src/replication/commit/origins.ts';
import { logIndex, type Gid } from '../../../src/runtime/ids.ts';
import { ServerConnection, type ConnectionOptions } from '../../../src/postgres/connection.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';

const ORIGIN = 'pgmm_commit_1_0';
const members = ['a', 'b', 'c'] as Gid[];
let postgres: TestPostgres;
let control: ControlClient;
let connection: ServerConnection;
let options: ConnectionOptions;
let committer: OriginCommitConnection;
let helpers: CommitHelpers = () => [];

beforeAll(async () => {
  postgres = await startPostgres({ settings: { track_commit_timestamp: 'on' } });
  const { host, port } = postgres;
  options = { host, port, user: 'postgres', database: 'postgres', applicationName: 'pgmm test' };
  control = new ControlClient(options);
  await control.connect();
  connection = await ServerConnection.connect(options);
  await holdOrigin(connection, control, ORIGIN);
  committer = new OriginCommitConnection({
    connection,
    origin: ORIGIN,
    unprepared: new UnpreparedTransactions(),
    originLost: () => expect.unreachable(),
    helpers: () => helpers(),
  });
  await control.ask('CREATE TABLE public.t (name text)');
});

afterAll(async () => {
  connection.end();
  await control.end();
  await postgres.stop();
});

async function prepare(name: Gid): Promise<void> {
  await control.ask(`BEGIN; INSERT INTO public.t VALUES ('${name}'); PREPARE TRANSACTION '${name}'`);
}

const entry = (index: number, names: readonly Gid[], time = 1000): DueCommit => ({
  index: logIndex(index),
  gid: 'group' as Gid,
  members,
  names,
  database: 'postgres',
  time,
  dependsOn: logIndex(0),
  notify: false,
});

const position = async (): Promise<unknown> =>
  (await control.ask(`SELECT pg_replication_origin_progress('${ORIGIN}', true)::text AS position`)).rows[0];

it('a group counts as committed only after its last transaction, whatever a crash leaves of it', async () => {
  const done: number[] = [];
  const single: string[] = [];
  const report = [(index: number) => done.push(index), (gid: string) => single.push(gid)] as const;
  for (const name of members.slice(0, 2)) await prepare(name);
  // The last member is not prepared, so the commit stops there, as if the server had crashed.
  await expect(committer.commit([entry(7, members)], ...report)).rejects.toThrow(/"c"/);
  expect((await control.ask('SELECT name FROM public.t ORDER BY name')).rows).toEqual([{ name: 'a' }, { name: 'b' }]);
  expect(done).toEqual([]);
  expect(single).toEqual(['a', 'b']);
  expect(await position()).toEqual({ position: null });

  await prepare(members[2]);
  await committer.commit([entry(7, [members[2]])], ...report);
  expect(done).toEqual([7]);
  expect(single).toEqual(['a', 'b']);
  expect(await position()).toEqual({ position: expect.stringMatching(/^0\/0*7$/) as string });
});

it("a group's transactions are committed by idle apply sessions, all at the time of the decision", async () => {
  const unused = () => {
    throw new Error('nothing is replayed');
  };
  const pool = await ApplyPool.connect({
    connection: options,
    sessions: 2,
    statementCache: 1,
    standIns: { has: () => false, take: () => undefined, forget: () => undefined },
    roomForStandIns: () => Promise.resolve(0),
    originPrefix: 'pgmm_apply_1_',
    holdOrigin: (session, origin) => holdOrigin(session, control, origin),
    statements: { ddl: unused, nestedDdl: unused, sequences: unused },
    notifications: { addReplayed: unused },
    events: { progress: unused },
    onDdl: unused,
    onRoles: unused,
    applied: unused,
    cancelBackend: unused,
    onGrowthFailed: unused,
    closed: () => undefined,
  });
  helpers = () => pool.helpers();
  const single: string[] = [];
  for (const [index, time] of [
    [8, 5000],
    [9, 7000],
  ] as const) {
    const names = ['x', 'y', 'z'].map((name) => `${name}${index}` as Gid);
    for (const name of names) await prepare(name);
    await committer.commit(
      [entry(index, names, time)],
      () => undefined,
      (gid) => single.push(gid),
    );
    expect(single.splice(0).sort()).toEqual(names.slice(0, 2));
    const { rows } = await control.ask(
      `SELECT name, extract(epoch FROM pg_xact_commit_timestamp(xmin))::int * 1000 AS time FROM public.t WHERE name LIKE '%${index}' ORDER BY 1`,
    );
    expect(rows).toEqual(names.map((name) => ({ name, time })));
  }
  pool.end();
});

it('a session resets commit_delay and commit_siblings after a group commit', async () => {
  const session = await ServerConnection.connect({ ...options, settings: { commit_siblings: '3' } });
  await holdOrigin(session, control, 'pgmm_apply_1_9');
  const statements = new CommitStatements(session);
  const settings = () => session.query(`SELECT current_setting('commit_delay'), current_setting('commit_siblings')`);
  const done: Gid[] = [];
  const commit = (names: Gid[]) =>
    statements.commitMembers({ names, time: 0, delay: 700, done: (gid) => done.push(gid) });
  for (const name of members) await prepare(name);
  await commit(members);
  expect([done, await settings()]).toEqual([members, [['0', '3']]]);
  // A failed commit skips the reset of the settings, which reveals their values during a commit.
  await expect(commit(members)).rejects.toThrow(/"a"/);
  expect(await settings()).toEqual([['700', '0']]);
  session.end();
});
