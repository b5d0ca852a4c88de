import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { ClusterStatus } from '../../src/admin/status.ts';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { formatReport } from '../../src/cli/verify/report.ts';
import { Rng } from '../sim/rng.ts';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { installedBin } from '../support/postgres.ts';
import { isReady } from '../support/ready.ts';
import { seedFrom } from '../support/seed.ts';
import { waitFor } from '../support/wait-for.ts';
import { contradictions, type Marks } from '../faults/checks.ts';
import { FaultClient, FaultReader } from '../faults/clients.ts';
import * as applications from '../faults/day/applications.ts';
import { Worker, type Duty } from '../faults/day/duty.ts';
import * as operators from '../faults/day/operators.ts';
import { later } from '../faults/nemesis.ts';
import { MARKS, SCHEMA } from '../faults/operations.ts';
import { openClient } from '../support/clients.ts';

/** The length of the simulated day. PGMM_DAY_SEED selects a different random workload. */
const SECONDS = Number(process.env['PGMM_DAY_SECONDS'] ?? 20);
const SEED = seedFrom('PGMM_DAY_SEED');
/** How long an operation that is in progress at the end may take on a slow machine before it counts as hung. */
const PATIENCE = { timeoutMs: 400_000 };
const NODES = [1, 2, 3];

describe(`a day's traffic, seed ${SEED}`, () => {
  let cluster: TestCluster;
  let ids = 0;

  beforeAll(async () => {
    // The operators change server settings, create databases, and terminate the proxy's own backends.
    const options = { asSuperuser: true, relays: false, postgresBin: installedBin };
    cluster = await (await startCluster(options)).ready();
    await waitFor('all nodes take writes', allReady, PATIENCE);
    const client = await openClient(cluster.node(1).uri);
    for (const sql of [...SCHEMA, ...applications.SCHEMA, ...operators.SCHEMA]) await client.query(sql);
    await client.end();
  });
  afterAll(() => cluster.stop());

  it(
    'keeps every node, hangs nowhere, loses nothing, and ends the same everywhere',
    { timeout: SECONDS * 1000 + 600_000 },
    async () => {
      const uri = (node: number) => cluster.node(node).uri;
      const before = await epochs();
      const clients = NODES.map(
        (node) => new FaultClient({ node, uri: () => uri(node) }, new Rng(++ids + SEED), () => ++ids),
      );
      const readers = NODES.map((node) => new FaultReader({ node, uri: () => uri(node) }));
      const unheard: string[] = [];
      const duties: Duty[] = [
        ...[applications.visitor, applications.documents, applications.reports, applications.locks],
        applications.messages((what) => unheard.push(what)),
        ...[operators.migrations(), operators.bulk, operators.housekeeping, operators.terminations],
        operators.settings(cluster),
      ];
      if (operators.canDump(await serverMajor())) duties.push(operators.dumps(uri));
      else console.log('without dumps, as pg_dump is missing or older than the servers');
      const workers = duties.map((duty, i) => new Worker(duty, { rng: new Rng(SEED * 100 + i), nodes: 3, uri }));

      const all = [...clients, ...readers, ...workers];
      for (const one of all) one.start();
      await later(SECONDS * 1000);
      for (const worker of workers) if (worker.duty === operators.terminations) await worker.stop({ once: false });
      const left = new Set(all);
      for (const one of all) void one.stop({ once: true }).then(() => left.delete(one));
      await waitFor('all clients finish their work', () => left.size === 0, {
        ...PATIENCE,
        describe: () =>
          workers.filter((one) => left.has(one)).map(({ duty, busyFor, failures }) => [duty.name, busyFor, failures]),
      });

      const operations = clients.flatMap((one) => one.operations);
      const committed = operations.filter(({ answer }) => answer === 'committed').length;
      console.log(`${operations.length} operations, ${committed} committed; rounds, failures, longest round in ms:`);
      for (const { duty, rounds, failures, longest } of workers)
        console.log(
          `  ${duty.name}: ${rounds}, ${JSON.stringify(Object.fromEntries(failures))}, ${Math.round(longest)}`,
        );

      expect(workers.flatMap(({ wrong }) => [...wrong])).toEqual([]);
      expect([...unheard, ...readers.flatMap(({ wrong }) => wrong)]).toEqual([]);
      // Unchanged epochs prove that no node was excluded, because a node rejoins with a new epoch.
      expect(await epochs()).toEqual(before);
      const report = await verify(targetsOfPlayground(cluster.dir), { waitMs: 60_000 });
      expect(report.same ? [] : formatReport(report)).toEqual([]);
      for (const node of NODES) expect(contradictions(operations, await marks(node))).toEqual([]);
    },
  );

  const allReady = async (): Promise<boolean> =>
    (await Promise.all(NODES.map((node) => isReady(cluster, node)))).every(Boolean);

  async function epochs(): Promise<unknown> {
    const response = await fetch(new URL('/status', cluster.node(1).metrics));
    return ((await response.json()) as ClusterStatus).nodes.map(({ id, state, epoch }) => ({ id, state, epoch }));
  }

  async function serverMajor(): Promise<number> {
    return Math.floor(Number(await one<string>(1, 'SHOW server_version_num')) / 10_000);
  }

  async function one<T>(node: number, sql: string): Promise<T> {
    return (await column<T>(node, sql))[0];
  }

  async function column<T>(node: number, sql: string): Promise<T[]> {
    const client = await openClient(cluster.node(node).postgresUri);
    const { rows } = await client.query<[T]>({ text: sql, rowMode: 'array' });
    await client.end();
    return rows.map(([value]) => value);
  }

  async function marks(node: number): Promise<Marks> {
    return {
      transfer: await column<number>(node, MARKS.transfer),
      append: await column<number>(node, MARKS.append),
      insert: await column<number>(node, MARKS.insert),
    };
  }
});
