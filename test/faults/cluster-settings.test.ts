/** Files that differ in the cluster's settings, by a slip or during a change. */
import { readFileSync, writeFileSync } from 'node:fs';
import { beforeAll, describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import { TYPE_TRIGGER } from '../../src/catalog/sql/triggers/event-triggers.ts';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { reloadCommand } from '../../src/cli/reload.ts';
import { openClient } from '../support/clients.ts';
import { WITH_WORKERS } from '../support/cluster.ts';
import { findingCodes, waitForFinding } from '../support/findings.ts';
import { useCluster } from '../support/fixture.ts';
import { queryOnce } from '../support/query-once.ts';
import { isReady } from '../support/ready.ts';
import { waitFor } from '../support/wait-for.ts';

const PATIENCE = { timeout: 60_000 };
const TYPE_TRIGGERS = `SELECT FROM pg_event_trigger WHERE evtname = '${TYPE_TRIGGER}'`;

describe.each([
  ['one process', {}],
  ['workers', WITH_WORKERS],
])("the cluster's settings, with sessions in %s,", (_, options) => {
  const c = useCluster({ ...options, nodes: 2, witness: true, asSuperuser: true, withTemplate: true });
  const LAX = { advisory_locks: 'local', type_oids: 'local', databases: ['postgres'], heartbeat: { timeout: '8s' } };
  const uriOf = (node: number, database: string): string => c.cluster.node(node).uri.replace(/[^/]*$/, database);
  let original: object;

  const fileOf = (node: number): string => new PlaygroundDirectory(c.cluster.dir).node(node).config;
  const read = (node: number): Record<string, unknown> => parse(readFileSync(fileOf(node), 'utf8')) as never;

  async function restart(node: number, settings: object): Promise<void> {
    await c.cluster.dev('kill', String(node), 'proxy');
    writeFileSync(fileOf(node), stringify({ ...read(node), ...settings }));
    await c.cluster.dev('start', String(node), 'proxy');
    await waitFor(`node ${node} is back`, () => isReady(c.cluster, node), { timeoutMs: 60_000 });
  }

  async function bothGetLock(): Promise<boolean> {
    const clients = [await c.connect(1), await c.connect(2)];
    const got: boolean[] = [];
    for (const client of clients)
      got.push((await client.query<{ got: boolean }>('SELECT pg_try_advisory_lock(1) AS got')).rows[0].got);
    for (const client of clients) await client.query('SELECT pg_advisory_unlock_all()');
    await Promise.all(clients.map((client) => client.end()));
    expect(got[0]).toBe(true);
    return got[1];
  }

  const hasTypeTrigger = async (node: number): Promise<boolean> =>
    (await (await c.direct(node)).query(TYPE_TRIGGERS)).rowCount === 1;

  beforeAll(() => {
    original = Object.fromEntries(Object.keys(LAX).map((name) => [name, read(1)[name]]));
  });

  it('apply on a node whose file differs, and a finding names the difference', async () => {
    await c.on(1, 'CREATE TABLE t (n int)');
    await restart(2, LAX);
    expect(await bothGetLock()).toBe(false);
    expect(await hasTypeTrigger(2)).toBe(true);
    await queryOnce(uriOf(1, 'template1'), 'CREATE TABLE kept ()');
    await queryOnce(uriOf(2, 'template1'), 'DROP TABLE kept');
    await waitForFinding(c.cluster, 1, 'settings-differ');
    await expect
      .poll(() => c.cluster.log(1, 'proxy'), PATIENCE)
      .toMatch(/Node 2 has a different advisory_locks than the cluster. The files have cluster on node 1; local on/);
  });

  it('change when the last file does, without a further restart', async () => {
    const writers = await c.writers([2], (client, n) => client.query(`INSERT INTO t VALUES (${n})`));
    const before = await c.connect(2);
    await before.query('SELECT pg_advisory_xact_lock(2)');
    await restart(1, LAX);
    await expect.poll(bothGetLock, PATIENCE).toBe(true);
    await before.query('SELECT pg_advisory_xact_lock(2)');
    for (const node of [1, 2]) {
      await expect.poll(() => hasTypeTrigger(node), PATIENCE).toBe(false);
      await expect.poll(() => c.cluster.log(node, 'proxy'), PATIENCE).toContain('no longer replicating a database');
      await expect(openClient(uriOf(node, 'template1'))).rejects.toThrow(/not coordinated/);
    }
    await (await c.connect(1)).query("CREATE TYPE mood AS ENUM ('calm')");
    await writers.advance(10);
    await writers.stop();
    await c.expectSame();
  });

  it('change back', async () => {
    // The servers have chosen this type's OIDs, which would raise a finding of its own.
    await queryOnce(uriOf(1, 'postgres'), 'DROP TYPE mood');
    for (const node of [2, 1]) await restart(node, { ...original, databases: LAX.databases });
    expect(await bothGetLock()).toBe(false);
    expect(await hasTypeTrigger(2)).toBe(true);
    await expect.poll(() => findingCodes(c.cluster, 1), PATIENCE).toEqual([]);
  });

  it('are named by a reload, which does not change them by itself', async () => {
    const member = { ...(read(1)['member'] as object), slow_threshold: '7s' };
    writeFileSync(fileOf(1), stringify({ ...read(1), member }));
    const lines: string[] = [];
    await reloadCommand((line) => lines.push(line)).parseAsync(['--config', fileOf(1)], { from: 'user' });
    expect(lines).toContain('the cluster takes the new value only when all data nodes have it: member.slow_threshold');
    await waitForFinding(c.cluster, 1, 'settings-differ');
  });
});
