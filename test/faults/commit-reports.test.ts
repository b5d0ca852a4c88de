import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { startCluster, type TestCluster } from '../support/cluster.ts';
import { TestCollector } from '../support/collector.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';
import { openClient } from '../support/clients.ts';

const TOKEN = 'Bearer token-of-the-collector';

describe("a node's commit reporting", () => {
  const folder = makeTempDir('reports');
  const collector = new TestCollector();
  let cluster: TestCluster;
  let client: pg.Client;

  beforeAll(async () => {
    collector.authorization = TOKEN;
    writeFileSync(join(folder, 'token'), `${TOKEN}\n`);
    const telemetry = { endpoint: await collector.start(), authorization_file: join(folder, 'token'), sample_every: 1 };
    cluster = await startCluster({
      defaultTimers: true,
      relays: false,
      settings: { telemetry, log: { level: 'debug', slow_commit: '200ms' } },
    });
    await cluster.ready();
    client = await openClient(cluster.node(1).uri);
    await client.query('SET LOCAL synchronous_commit = remote_apply; CREATE TABLE t (v text)');
    const direct = await openClient(cluster.node(3).postgresUri);
    await direct.query(`SET session_replication_role = replica; ALTER TABLE t ADD CHECK (v <> 'private row')`);
    await direct.end();
  });
  afterAll(async () => {
    await client.end();
    await cluster.stop();
    collector.stop();
    removeTempDir(folder);
  });

  /** Inserts a row in a transaction that stays open, and returns the gid. */
  async function write(value: string): Promise<string> {
    await client.query(`BEGIN; INSERT INTO t VALUES ('${value}')`);
    return (await client.query<{ gid: string }>('SELECT multimaster.current_gid() AS gid')).rows[0].gid;
  }

  async function logged(...words: string[]): Promise<{ readonly traceId?: string }> {
    const find = (): string | undefined =>
      cluster
        .log(1, 'proxy')
        .split('\n')
        .find((line) => words.every((word) => line.includes(word)));
    return JSON.parse(await waitFor(`a line with ${words.join(', ')}`, find)) as object;
  }

  const traced = (gid: string): Promise<TestCollector['spans'][number]> =>
    waitFor('the trace', () => collector.spans.find(({ attributes }) => JSON.stringify(attributes).includes(gid)));

  it('sends a trace with a span for each phase and an event for each vote', async () => {
    const gid = await write('a');
    await client.query('COMMIT');
    const root = await traced(gid);
    const phases = collector.spans.filter(({ parentSpanId }) => parentSpanId === root.spanId);
    expect(phases.map(({ name }) => name)).toEqual(['prepare', 'decode', 'vote', 'precommit', 'commit']);
    expect(new Set(root.events.map((event) => /"intValue":(\d)/.exec(JSON.stringify(event))?.[1]))).toEqual(
      new Set('23'),
    );
    expect(root.attributes).toContainEqual({ key: 'db.namespace', value: { stringValue: 'postgres' } });
    // The span's times come from the wall clock, not from the monotonic clock of the process.
    expect(Number(root.startTimeUnixNano) / 1e6).toBeGreaterThan(performance.timeOrigin);
  });

  it('names the node that refused a commit, and quotes no row', async () => {
    const gid = await write('private row');
    await expect(client.query('COMMIT')).rejects.toMatchObject({ code: '23514', constraint: 't_v_check' });
    const line = await logged('commit aborted', gid);
    expect(line).toMatchObject({ phase: 'vote', nodes: [3], sqlstate: '23514' });
    expect(await traced(gid)).toMatchObject({ traceId: line.traceId, status: { code: 2, message: '23514 in vote' } });
    expect(JSON.stringify([line, collector.spans])).not.toContain('private row');
  });

  it('commits while the collector refuses traces, and logs that', async () => {
    collector.authorization = 'another';
    await client.query(`INSERT INTO t VALUES ('b')`);
    await logged('telemetry.endpoint: traces are dropped');
    collector.authorization = TOKEN;
    await client.query(`INSERT INTO t VALUES ('c')`);
    await logged('the collector accepts traces again');
    expect(cluster.log(1, 'proxy')).not.toContain(TOKEN);
  });

  it('names the node that a slow commit waited for until it was excluded', async () => {
    const gid = await write('d');
    await cluster.dev('pause', '2', 'proxy');
    await client.query('COMMIT');
    await cluster.dev('resume', '2', 'proxy');
    expect(await logged('slow commit', gid)).toMatchObject({ phase: 'vote', nodes: [2] });
  });
});
