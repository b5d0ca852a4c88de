import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { PlaygroundDirectory } from '../../src/cli/dev/directory.ts';
import { maintenanceCommand } from '../../src/cli/maintenance.ts';
import type { ClusterOptions } from '../support/cluster.ts';
import { waitForFinding } from '../support/findings.ts';
import { has } from '../support/programs.ts';
import { queryOnce } from '../support/query-once.ts';
import { waitFor } from '../support/wait-for.ts';
import { ImpairedCluster, PATIENCE } from './impaired/cluster.ts';

/** No exclusion in this file can come from a late vote. */
const LONG_VOTES = { member: { vote_timeout: '10min' }, commit: { decision_timeout: '10min' } };
/** These inserts take longer than the first probation. */
const ROWS = 60;

describe.runIf(has('gcc'))('one impaired node of three', () => {
  let f: ImpairedCluster;

  beforeAll(async () => {
    f = await ImpairedCluster.start({ settings: LONG_VOTES });
  });
  afterEach(() => f.heal());
  afterAll(() => f.stop());

  async function roles(): Promise<{ leader: number; followers: number[] }> {
    const leader = await waitFor('there is a leader', async () => (await f.status(1)).leader ?? undefined);
    return { leader, followers: f.ids.filter((node) => node !== leader) };
  }

  /** Checks that only the victim leaves, and that it is not admitted while the fault lasts. */
  async function expectExclusion(victim: number, writer: number, fault: () => unknown): Promise<void> {
    const before = await f.epochs(writer);
    await f.underWrites(writer, async () => {
      await fault();
      await waitFor('the node is excluded', async () => (await f.epochs(writer)).includes(0), PATIENCE);
      await f.advance(ROWS);
    });
    expect(await f.epochs(writer)).toEqual(before.with(victim - 1, 0));
    const { nodes, leader } = await f.status(writer);
    expect(nodes[victim - 1].epoch).toBe(before[victim - 1]);
    expect(leader).not.toBe(victim);
  }

  const files = (node: number) => new PlaygroundDirectory(f.cluster.dir).node(node);

  it.each<[string, 'leader' | 'follower', (node: number) => unknown]>([
    ['wal', 'follower', (node) => f.disk.set(500, files(node).postgresData)],
    ['data_dir', 'leader', (node) => f.disk.set(500, files(node).proxyData)],
    ['network', 'leader', (node) => f.cluster.dev('delay', String(node), '150')],
    ['processor', 'follower', (node) => f.cluster.dev('slow', String(node), '3')],
  ])('is excluded and named while the %s of the %s is slow', async (resource, role, fault) => {
    const { leader, followers } = await roles();
    const [victim, writer] = [role === 'leader' ? leader : followers[1], followers[0]];
    await expectExclusion(victim, writer, () => fault(victim));
    const finding = await waitForFinding(f.cluster, writer, 'node-slow');
    expect(finding.nodes).toEqual([victim]);
    expect(finding.explanation).toMatch(/took \d+ ms, and \d+ ms on the other nodes/);
    await expect
      .poll(async () => (await fetch(f.cluster.node(writer).metrics)).text())
      .toContain(`pgmm_node_impaired{node="${victim}",resource="${resource}"} 1`);
  });

  it('is excluded when its PostgreSQL is frozen while it holds the lease', async () => {
    const [victim, writer] = (await roles()).followers;
    const uri = f.cluster.node(victim).uri;
    await queryOnce(uri, 'CREATE TABLE leased (n int)');
    await queryOnce(uri, 'BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO leased VALUES (1); COMMIT');
    expect((await f.status(writer)).lease?.holder).toBe(victim);
    await expectExclusion(victim, writer, () => f.cluster.dev('pause', String(victim), 'postgres'));
    expect(await queryOnce(f.cluster.node(writer).uri, 'UPDATE leased SET n = 2 RETURNING n')).toEqual([{ n: 2 }]);
    const { headline } = await waitForFinding(f.cluster, writer, 'node-slow');
    await f.cluster.dev('resume', String(victim), 'postgres');
    // The server may have been suspended during the check of its WAL.
    expect(headline).toMatch(new RegExp(`^The (PostgreSQL server|WAL disk) of node ${victim} is slow`));
  });

  it.each([[[]], [['--one-way']], [['--reset']]])(
    'is excluded while it has no link to the other follower %j',
    async (how) => {
      const [writer, victim] = (await roles()).followers;
      await expectExclusion(victim, writer, () => f.cluster.dev('partition', String(writer), String(victim), ...how));
      for (const node of f.ids)
        expect((await waitForFinding(f.cluster, node, 'link-down')).nodes).toEqual([victim, writer]);
      await expect(queryOnce(f.cluster.node(victim).uri, 'INSERT INTO t DEFAULT VALUES')).rejects.toMatchObject({
        code: '57P03',
      });
    },
  );

  it("stays excluded at an operator's request, also after a restart, and keeps catching up", async () => {
    const { leader: victim, followers } = await roles();
    const maintenance = (...words: string[]) =>
      maintenanceCommand(() => undefined).parseAsync([...words, '--config', files(victim).config], { from: 'user' });
    await expectExclusion(victim, followers[0], async () => {
      await maintenance('on', '--exclude');
      await f.cluster.dev('kill', String(victim), 'proxy');
      await f.cluster.dev('start', String(victim), 'proxy');
    });
    await expect.poll(async () => (await f.status(followers[0])).nodes[victim - 1].lag).toBe(0);
    await maintenance('off');
    expect((await f.status(victim)).writable).toBe(true);
  });
});

describe.runIf(has('gcc'))('a slow node that cannot be excluded', () => {
  it.each<[string, ClusterOptions]>([
    ['it has the only other copy of the data', { nodes: 2, witness: true, settings: LONG_VOTES }],
    ['member.exclude_impaired is off', { settings: { member: { exclude_impaired: false } } }],
  ])('is named, and remains a member if %s', async (_, options) => {
    const f = await ImpairedCluster.start(options);
    onTestFinished(() => f.stop());
    const before = await f.epochs();
    f.disk.set(300, f.path(2));
    await f.underWrites(1, async () => {
      expect((await waitForFinding(f.cluster, 1, 'node-slow')).explanation).toContain('Commits wait for node 2');
      await f.advance(5);
    });
    expect(await f.epochs()).toEqual(before);
  });
});
