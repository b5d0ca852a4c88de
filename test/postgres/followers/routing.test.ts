// How the router and HAProxy send readers to a follower. Node 1 is the member, and node 2 the follower.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { loadConfig } from '../../../src/config/load.ts';
import { MAINTENANCE_FILE } from '../../../src/proxy/operations/maintenance.ts';
import { formatAddress } from '../../../src/router/core/members.ts';
import type { RouterOptions } from '../../../src/router/router.ts';
import { openClient } from '../../support/clients.ts';
import { program } from '../../support/cluster.ts';
import { useCluster } from '../../support/fixture.ts';
import { catchUp, isFollowing } from '../../support/followers.ts';
import { freePort } from '../../support/free-ports.ts';
import { startHaproxy } from '../../support/haproxy.ts';
import { has } from '../../support/programs.ts';
import { queryOnce } from '../../support/query-once.ts';
import { addressOf, startRouter, type TestRouter } from '../../support/router/router.ts';
import { Tap } from '../../support/router/tap.ts';
import { waitFor } from '../../support/wait-for.ts';

const [MEMBER, FOLLOWER] = [1, 2];
const c = useCluster({
  nodes: 1,
  followers: 1,
  asSuperuser: true,
  relays: false,
  settings: {
    session: { drain_delay: '0s', drain_timeout: '10min' },
    reads: { wait_timeout: '5min' },
    follower: { max_lag: '1h', max_replay_delay: '1h' },
  },
});
type Client = Awaited<ReturnType<TestRouter['connect']>>;

const followerIsReady = () => waitFor('the follower is ready', () => isFollowing(c, FOLLOWER));

beforeAll(async () => {
  await followerIsReady();
  await c.on(MEMBER, 'CREATE TABLE t (n int); CREATE TABLE gate (n int)');
});

beforeEach(async () => {
  await followerIsReady();
  const client = await c.connect(FOLLOWER);
  await catchUp(c, client);
  await client.query('TABLE t');
});

const nodeAt = (port: unknown) => [MEMBER, FOLLOWER].find((id) => c.cluster.node(id).postgresPort === Number(port));
const nodeOf = async (client: Client) => nodeAt(await client.value('SHOW port'));
const nodeBehind = async (uri: string) => nodeAt((await queryOnce(uri, 'SHOW port'))[0]['port']);
const reaches = (client: Client, node: number) =>
  waitFor(`the session is on node ${node}`, async () => (await nodeOf(client)) === node);

async function start(options: Partial<RouterOptions>): Promise<TestRouter> {
  const router = await startRouter(c.cluster, options);
  onTestFinished(() => router.stop());
  return router;
}

/** Starts a router with a relay before each node. */
async function startTapped(options: Partial<RouterOptions>) {
  const [member, follower] = [MEMBER, FOLLOWER].map((node) => new Tap(addressOf(c.cluster, node).port));
  onTestFinished(() => [member, follower].forEach((tap) => tap.close()));
  const router = await start({ ...options, seeds: [await member.listen(), await follower.listen()] });
  await waitFor('both nodes have reported', () => member.statuses > 1 && follower.statuses > 1);
  return { router, member, follower };
}

/** Puts the follower into maintenance, and returns a function that ends it. */
function drainFollower(): () => void {
  const { dataDir } = loadConfig(new PlaygroundDirectory(c.cluster.dir).node(FOLLOWER).config);
  const end = (): void => rmSync(join(dataDir, MAINTENANCE_FILE), { force: true });
  writeFileSync(join(dataDir, MAINTENANCE_FILE), '');
  onTestFinished(end);
  return end;
}

it('a router without --read-only gives no session to a follower, even if it has no other node', async () => {
  const { router, member, follower } = await startTapped({ timeout: 3000 });
  const client = await router.connect();
  expect(await nodeOf(client)).toBe(MEMBER);
  member.lose();
  const detail = expect.stringContaining('it is a follower') as string;
  await expect(router.connect()).rejects.toMatchObject({ code: '57P03', detail });
  expect([await client.ended, follower.sessions]).toMatchObject([{ code: '57P01', detail }, 0]);
});

describe('a router with --read-only', () => {
  it('is given a member on its command line, and finds the follower', async () => {
    const port = await freePort();
    const words = ['router', '--read-only', `--listen=${port}`, formatAddress(addressOf(c.cluster, MEMBER))];
    const child = spawn(process.execPath, [...program(false), ...words], { stdio: 'ignore' });
    onTestFinished(async () => {
      if (child.kill('SIGKILL')) await once(child, 'exit');
    });
    const uri = `postgresql://${c.cluster.role}@127.0.0.1:${port}/${c.cluster.database}`;
    expect(await waitFor('a session is on the follower', async () => (await nodeBehind(uri)) === FOLLOWER)).toBe(true);
  });

  it('finishes a transaction on a follower that drains, uses the member meanwhile, and never writes', async () => {
    const router = await start({ isReadOnly: true, seeds: [addressOf(c.cluster, MEMBER)] });
    await router.hasNodes(2);
    const client = await router.connect();
    const named = { name: 'named', text: `SELECT current_setting('a.b') AS v` };
    const worksOn = async (node: number) => {
      await reaches(client, node);
      expect((await client.query(named)).rows).toEqual([{ v: 'kept' }]);
      await expect(client.query('INSERT INTO t VALUES (0)')).rejects.toMatchObject({ code: '25006' });
    };
    await client.query('SET a.b = kept');
    await worksOn(FOLLOWER);
    await client.query('BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t');
    const endDrain = drainFollower();
    await reaches(await router.connect(), MEMBER);
    expect(await nodeOf(client)).toBe(FOLLOWER);
    await client.query('COMMIT');
    await worksOn(MEMBER);
    await client.query('RESET default_transaction_read_only');
    await worksOn(MEMBER);
    endDrain();
    await worksOn(FOLLOWER);
  });

  it('repeats a block on the member when the follower is lost', async () => {
    const { router, follower } = await startTapped({ isReadOnly: true });
    const client = await router.connect();
    await client.query('BEGIN; SET LOCAL a.b = kept; TABLE t');
    expect(follower.sessions).toBe(1);
    follower.lose();
    expect([await client.value('SHOW a.b'), await nodeOf(client)]).toEqual(['kept', MEMBER]);
  });

  it('shows a session no older data on a follower that is behind', async () => {
    const { router, member, follower } = await startTapped({ isReadOnly: true });
    follower.isDraining = true;
    const client = await router.connect({ application_name: 'moved' });
    await reaches(client, MEMBER);
    const blocker = await c.direct(FOLLOWER);
    await blocker.query('BEGIN; LOCK gate');
    await c.on(MEMBER, 'INSERT INTO gate VALUES (1)');
    await c.on(MEMBER, 'INSERT INTO t VALUES (1)');
    const COUNT = 'SELECT count(*)::int AS n FROM t WHERE n = 1';
    expect(await client.value(COUNT)).toBe(1);
    await router.allCanMove();
    member.lose();
    await follower.restore();
    const count = client.value(COUNT);
    const { postgresUri } = c.cluster.node(FOLLOWER);
    const waits = `SELECT FROM pg_stat_activity
      WHERE application_name = 'moved' AND state LIKE 'idle%' AND state_change < now() - '0.5s'::interval`;
    await Promise.race([count, waitFor('the session waits', async () => (await queryOnce(postgresUri, waits)).length)]);
    expect(await queryOnce(postgresUri, COUNT)).toEqual([{ n: 0 }]);
    await blocker.query('ROLLBACK');
    expect([await count, await nodeOf(client)]).toEqual([1, FOLLOWER]);
  });

  it('keeps a session on the member for as long as it has overridden the setting', async () => {
    const { router, member, follower } = await startTapped({ isReadOnly: true });
    follower.isDraining = true;
    const [writer, reader] = [await router.connect(), await router.connect()];
    for (const client of [writer, reader]) await reaches(client, MEMBER);
    await writer.query('SET default_transaction_read_only = off');
    await follower.restore();
    await reaches(reader, FOLLOWER);
    member.cut = (message) => message.includes('INSERT 0 1');
    const restored = waitFor('the connection is lost', () => member.sessions === 0).then(() => member.restore());
    await Promise.all([writer.query('INSERT INTO t VALUES (2)'), restored]);
    expect([await router.metrics('outcomes_total{outcome="committed"}'), await nodeOf(writer)]).toEqual([[1], MEMBER]);
    await writer.query('RESET default_transaction_read_only');
    await reaches(writer, FOLLOWER);
    expect(await writer.value('SELECT count(*)::int FROM t WHERE n = 2')).toBe(1);
  });

  it('does not bring back a session that was terminated on the follower', async () => {
    const { router } = await startTapped({ isReadOnly: true });
    const [terminated, other] = [await router.connect(), await router.connect()];
    expect(await nodeOf(terminated)).toBe(FOLLOWER);
    await other.query('SELECT pg_terminate_backend($1)', [await terminated.value('SELECT pg_backend_pid()')]);
    expect(await terminated.ended).toMatchObject({ message: 'terminating connection due to administrator command' });
  });
});

it.runIf(has('haproxy'))(
  "the manual's HAProxy sends readers to a follower, and to members while it drains",
  async () => {
    const haproxy = await startHaproxy(c.cluster, ['postgres', 'readers'], { 1: MEMBER, 4: FOLLOWER });
    onTestFinished(haproxy.stop);
    const [writers, readers] = haproxy.uris;
    const sendsTo = (node: number) =>
      waitFor(`readers reach ${node}`, async () => (await nodeBehind(readers)) === node);
    expect([await nodeBehind(writers), await nodeBehind(readers)]).toEqual([MEMBER, FOLLOWER]);
    const report = await openClient(readers, { mayBeLost: true });
    await report.query('BEGIN; TABLE t');
    const endDrain = drainFollower();
    await sendsTo(MEMBER);
    expect((await report.query('COMMIT')).command).toBe('COMMIT');
    endDrain();
    await sendsTo(FOLLOWER);
  },
);
