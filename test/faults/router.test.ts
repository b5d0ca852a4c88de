import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { freeFirstPort } from '../support/free-ports.ts';
import { setTimeout as sleep } from 'node:timers/promises';
import { createSecureContext } from 'node:tls';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { maintenanceCommand } from '../../src/cli/maintenance.ts';
import type { RouterOptions } from '../../src/router/router.ts';
import { ClientTls } from '../../src/session/frontend/client-tls.ts';
import { NODE_LOST } from '../../src/wire/router-messages.ts';
import { runWorkloads } from '../consistency/run.ts';
import { listAppend } from '../consistency/workloads/list-append.ts';
import { monotonic } from '../consistency/workloads/monotonic.ts';
import { bank, uniqueRace, writeSkew } from '../consistency/workloads/small.ts';
import { TestAuthority, type CertificateFiles } from '../support/certificates.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { addressOf, startRouter } from '../support/router/router.ts';
import { seedFrom } from '../support/seed.ts';
import { makeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';

const SEED = seedFrom('PGMM_CONSISTENCY_SEED');
const folder = makeTempDir('router');
let cluster: TestCluster;
let authority: TestAuthority;
let files: CertificateFiles;
let serial = 0;

beforeAll(async () => {
  authority = await TestAuthority.create(folder);
  files = await authority.issue('127.0.0.1');
  const [firstPort, tls] = [await freeFirstPort(3), { cert_file: files.cert, key_file: files.key }];
  for (const node of [1, 2, 3])
    writeFileSync(
      join(folder, `${node}.json`),
      JSON.stringify({ listen: { host: '127.0.0.1', port: firstPort + node - 1, tls } }),
    );
  const options = { settings: { session: { workers: 1 } }, env: { PGMM_TEST_NODES: folder }, firstPort, router: true };
  cluster = await (await startCluster({ ...options, defaultTimers: true })).ready();
  await queryOnce(cluster.node(1).uri, `CREATE TABLE ledger (n int, tenant text DEFAULT current_setting('a.tenant'))`);
});

const allReady = () =>
  Promise.all([1, 2, 3].map((node) => waitFor(`node ${node} is ready`, () => isReady(cluster, node))));
afterEach(allReady);

afterAll(async () => {
  await cluster.stop();
  rmSync(folder, { recursive: true });
});

const trusting = (file: string) => {
  const context = createSecureContext({ ca: readFileSync(file) });
  return { isRequired: true, verifies: true, context: () => context };
};

async function start(options: Partial<RouterOptions> = {}) {
  const router = await startRouter(cluster, { nodeTimeout: 5000, tls: trusting(authority.file), ...options });
  onTestFinished(() => router.stop());
  return router;
}

const dev = (command: string) => () => cluster.dev(...command.split(' '));
const maintenance =
  (...words: string[]) =>
  () => {
    const file = `${new PlaygroundDirectory(cluster.dir).node(1).config}.changed.yaml`;
    return maintenanceCommand(() => undefined).parseAsync([...words, '--config', file], { from: 'user' });
  };
const shutDown = (what: 'proxy' | 'postgres') => () => {
  process.kill(cluster.node(1).pids[what]!, 'SIGINT');
  return waitFor(`${what} stops`, async () => (await cluster.status()).nodes[0][what] === 'stopped');
};

const FAULTS: [string, () => Promise<unknown>, () => Promise<unknown>][] = [
  ['is killed', dev('kill 1'), dev('start 1')],
  ['is paused', dev('pause 1'), dev('resume 1')],
  ['is cut off', dev('partition 1 2,3'), dev('heal')],
  ['loses its server', dev('kill 1 postgres'), dev('start 1 postgres')],
  ['has a hanging server', dev('pause 1 postgres'), dev('resume 1 postgres')],
  ['shuts its server down', shutDown('postgres'), dev('start 1 postgres')],
  ['shuts its proxy down', shutDown('proxy'), dev('start 1 proxy')],
  ['drains', maintenance('on'), maintenance('off')],
];

describe('a router', () => {
  it.each(FAULTS)('keeps its sessions and their writes when their node %s', async (fault, begin, end) => {
    const routers = await Promise.all([start(), start({ repeats: 'writes' })]);
    const [usual, repeating] = routers;
    await Promise.all(routers.map((router) => router.hasNodes(3)));
    const roles = [
      { router: usual, isBlock: false },
      { router: usual, isBlock: false },
      { router: usual, isBlock: true },
      { router: usual, isBlock: true },
      { router: repeating, isBlock: true },
    ];
    const clients = await Promise.all(roles.map(({ router }) => router.connect()));
    for (const [me, client] of clients.entries()) await client.query(`SET a.tenant = ${me}`);
    await Promise.all(routers.map((router) => router.allCanMove()));
    const [first, written, ports, errors] = [
      serial,
      [] as { n: number; tenant: string }[],
      roles.map(() => 0),
      [] as unknown[],
    ];
    const state = { isOver: false };
    const write = async (client: (typeof clients)[0], me: number) => {
      const { router, isBlock } = roles[me];
      // By default, the loss of a node fails one block that has written. A drain interrupts none.
      let mayFail = router === usual && fault !== 'drains';
      const commit = () =>
        client.query('COMMIT').then(
          () => true,
          (error: unknown) => {
            if (!mayFail) throw error;
            expect(error).toMatchObject({ code: '40001', message: NODE_LOST.message });
            return (mayFail = false);
          },
        );
      while (!state.isOver) {
        const n = ++serial;
        if (isBlock) await client.query('BEGIN');
        await client.query(`INSERT INTO ledger VALUES (${n})`);
        await sleep(10);
        const isCommitted = !isBlock || (await commit());
        if (isCommitted) written.push({ n, tenant: String(me) });
        expect(await client.value(`SELECT count(*)::int FROM ledger WHERE n = ${n}`)).toBe(Number(isCommitted));
        ports[me] = Number(await client.value('SHOW port'));
      }
    };
    const writers = clients.map((client, me) => write(client, me).catch((error: unknown) => errors.push(error)));
    const { postgresPort } = cluster.node(1);
    await waitFor('all write on node 1', () => errors.length > 0 || ports.every((port) => port === postgresPort));
    await begin();
    await waitFor('all write elsewhere', () => errors.length > 0 || !ports.includes(postgresPort)).finally(end);
    state.isOver = true;
    await Promise.all(writers);
    await allReady();
    expect(errors).toEqual([]);
    const { rows } = await clients[0].query(`SELECT * FROM ledger WHERE n > ${first} ORDER BY n`);
    expect(rows).toEqual(written.sort((a, b) => a.n - b.n));
  });

  it.each(['SERIALIZABLE', 'READ COMMITTED'] as const)(`keeps %s valid under faults, seed ${SEED}`, async (level) => {
    const router = await start({ policy: 'spread', tls: undefined });
    const onFirst = async () => (await router.metrics('sessions'))[0];
    const during = async () => {
      for (const [, begin, end] of FAULTS.slice(0, 4)) {
        await waitFor('node 1 has sessions', async () => (await onFirst()) >= 4);
        await begin();
        await waitFor('the sessions leave node 1', async () => (await onFirst()) === 0).finally(end);
        await allReady();
      }
    };
    const target = {
      name: 'router',
      uris: () => [1, 2, 3].map(() => router.uri),
      reportsOutcomes: true,
      order: 'strict' as const,
    };
    const kinds = [listAppend('strict'), bank, writeSkew(true), monotonic, uniqueRace];
    const results = await runWorkloads(target, kinds, { level, seed: SEED, seconds: 0, sessions: 3, during });
    console.log(results.map(({ line }) => line).join('\n'));
    expect(results.flatMap(({ forbidden }) => forbidden)).toEqual([]);
    expect(results.filter(({ transactions }) => transactions === 0)).toEqual([]);
    expect((await router.metrics('moves_total{result="repeated"}'))[0]).toBeGreaterThan(0);
  });

  it('does not run a statement again that was terminated during a drain', async () => {
    const client = await (await start()).connect();
    const { postgresUri } = cluster.node(1);
    const result = client.query(`INSERT INTO ledger SELECT -1, '' FROM pg_sleep(CASE
      WHEN current_setting('port') = '${cluster.node(1).postgresPort}' THEN 1000 ELSE 0 END)`);
    const outcome = result.catch((error: unknown) => error);
    const running = `FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query ~ '^INSERT'`;
    await waitFor('the statement runs', async () => (await queryOnce(postgresUri, `SELECT ${running}`)).length > 0);
    await maintenance('on', '--no-wait')();
    await expect.poll(() => queryOnce(cluster.node(1).uri, 'SELECT').catch(String)).toContain('not accepting');
    await queryOnce(postgresUri, `SELECT pg_terminate_backend(pid) ${running}`);
    expect(await outcome.finally(maintenance('off'))).toMatchObject({ code: '57P01' });
  });

  it('ends a listener whose node is excluded', async () => {
    const router = await start();
    await router.hasNodes(3);
    const client = await router.connect();
    await client.query('LISTEN news');
    await dev('partition 1 2,3')();
    expect(await client.ended.finally(dev('heal'))).toMatchObject({
      detail: expect.stringContaining('listens') as string,
    });
  });

  it('lets a write wait while no node is ready', async () => {
    const router = await start();
    await router.hasNodes(3);
    const client = await router.connect();
    for (const node of [2, 3]) await dev(`pause ${node} proxy`)();
    await waitFor('node 1 refuses writes', async () => !(await isReady(cluster, 1)));
    const written = client.query(`INSERT INTO ledger VALUES (-2, '')`);
    const waits = waitFor('the session has no node', async () => (await router.metrics('sessions'))[0] === 0);
    await Promise.race([written, waits]).finally(() =>
      Promise.all([2, 3].map((node) => dev(`resume ${node} proxy`)())),
    );
    expect((await written).rowCount).toBe(1);
  });

  it('finds the other nodes, and follows the writer', async () => {
    const router = await start({ seeds: [addressOf(cluster, 1)], policy: 'writer' });
    const client = await router.connect();
    for (const node of [2, 3]) {
      const { uri, postgresPort } = cluster.node(node);
      await queryOnce(uri, `BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO ledger VALUES (0, ''); COMMIT`);
      await expect.poll(() => client.value('SHOW port')).toBe(String(postgresPort));
    }
  });

  it('offers TLS to clients, and refuses nodes of another certificate authority', async () => {
    const clientTls = new ClientTls({ cert: readFileSync(files.cert), key: readFileSync(files.key) });
    const client = await (await start({ clientTls })).connect({ ssl: { ca: readFileSync(authority.file) } });
    expect(await client.value('SELECT 1')).toBe(1);
    const suspicious = await start({
      tls: trusting((await TestAuthority.create(folder, 'other')).file),
      timeout: 5000,
    });
    await expect(suspicious.connect()).rejects.toMatchObject({
      code: '57P03',
      detail: expect.stringContaining('certificate') as string,
    });
  });

  it('is part of the playground', async () => {
    const file = readFileSync(new PlaygroundDirectory(cluster.dir).clusterFile, 'utf8');
    const { router } = JSON.parse(file) as { router: { uri: string } };
    expect(await queryOnce(router.uri, 'SELECT 1 AS n')).toEqual([{ n: 1 }]);
  });
});
