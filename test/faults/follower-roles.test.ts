import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { parse, type Document } from 'yaml';
import { RemoteNode } from '../../src/cli/restart/remote-node.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import { loadConfig } from '../../src/config/load.ts';
import { NODES_SERVICE } from '../../src/features/join/nodes-service.ts';
import { joinToken } from '../../src/features/join/welcome.ts';
import { editedConfig } from '../../src/proxy/operations/config-file.ts';
import { Inserters } from '../support/inserters.ts';
import { joinOptions, Machine, SECRET, startAll } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';
import { blocksOf } from '../unit/docs/pages.ts';

const PAGE = 'docs/how-to/followers.md';
const DIRECT = { direct: true };
const IS_FOLLOWER = 'is a follower, and serves reads';
const IS_MEMBER = 'is a member, and accepts writes';

/** The page's commands that have yet to run. */
const unused = new Set(blocksOf(PAGE, 'sh'));

/** The words of the page's command that contains `text`. These machines have no systemd for --start. */
function command(text: string): string[] {
  const block = blocksOf(PAGE, 'sh').find((one) => one.includes(text))!;
  unused.delete(block);
  return block.replaceAll(/^sudo pgmm | --start|\n/g, '').split(' ');
}

/** A logical copy needs pg_dump, which the PostgreSQL build from npm lacks. */
describe.skipIf(installedBin === undefined)('followers that join, change their role and leave', () => {
  let all: Machine[];
  let one: Machine, two: Machine, witness: Machine, four: Machine;
  /** The ids whose commit was acknowledged. */
  const written: number[] = [];

  const followersIn = ({ config }: Machine): number[] => loadConfig(config).followers.map(({ id }) => id);
  const votersIn = ({ config }: Machine): number[] => loadConfig(config).nodes.map(({ id }) => id);
  const expectVoters = ({ admin }: Machine, ...voters: number[]) =>
    expect.poll(async () => (await askStatus(admin)).voters, { timeout: 60_000 }).toEqual(voters);

  function edit({ config }: Machine, change: (file: Document) => void): void {
    writeFileSync(config, editedConfig(config, change));
  }

  async function setJoin(machine: Machine, mode: string): Promise<void> {
    edit(machine, (file) => file.setIn(['admin', 'join'], mode));
    await machine.pgmm('reload');
  }

  /** Runs the first command that `output` has printed for another node. */
  function runPrinted(machine: Machine, output: string): Promise<string> {
    const [, words, entry] = /^ +pgmm (nodes [\w -]+?)(?: --config \S+)?(?: '(.+)')?$/m.exec(output)!;
    return machine.pgmm(...words.split(' '), ...[entry].filter(Boolean));
  }

  /** Any error of a writer fails the test. */
  async function whileWriting(machines: readonly Machine[], work: () => Promise<void>): Promise<void> {
    const load = new Inserters(machines);
    try {
      await load.advance(3);
      await work();
      await load.advance(3);
    } finally {
      await load.stop();
      written.push(...load.ids);
    }
  }

  async function expectAllRows(...machines: Machine[]): Promise<void> {
    const sorted = written.toSorted((a, b) => a - b);
    for (const machine of machines)
      await expect.poll(() => machine.values('SELECT id FROM t ORDER BY 1'), { timeout: 60_000 }).toEqual(sorted);
  }

  beforeAll(async () => {
    all = [one, two, witness, four] = await Promise.all([1, 2, 3, 4].map(() => Machine.create()));
    await Promise.all([one, two].map((machine) => machine.install(installedBin)));
    one.configure([one], { session: { drain_delay: '0s', max_connections: 20 } });
    await startAll([one]);
    await one.values('CREATE TABLE t (id serial PRIMARY KEY)');
  });
  afterAll(() => Promise.all(all.map((machine) => machine.remove())));

  it('refuses to demote the only member', async () => {
    await expectVoters(one, 1);
    await expect(one.pgmm('nodes', 'demote')).rejects.toThrow('node 1 is the only member\nnothing was changed');
  });

  it('adds a follower to a single node under load', async () => {
    const values: Record<string, string> = { 'http://10.0.0.1:6434': one.admin, TOKEN: joinToken(SECRET) };
    await whileWriting([one], async () => {
      await two.pgmm(...command('join').map((word) => values[word] ?? word), ...two.options);
      await two.startProxy();
      expect(await two.pgmm('join')).toContain(`node 2 ${IS_FOLLOWER}`);
    });
    await expectAllRows(two);
    await expect(two.values('INSERT INTO t VALUES (-1)')).rejects.toMatchObject({ code: '25006' });
    expect([votersIn(one), followersIn(one)]).toEqual([[1], [2]]);
  });

  it('applies the settings of a reporting node and a distant copy', async () => {
    for (const block of blocksOf(PAGE, 'yaml'))
      edit(two, (file) => {
        for (const [name, value] of Object.entries(parse(block) as object)) file.set(name, value);
      });
    expect((await two.pgmm(...command('reload'))).split('\n')).toEqual([
      'applied: follower.max_lag',
      'applied: follower.max_replay_delay',
      'applied: reads.outside_cluster',
    ]);
  });

  it('promotes it without a copy, after the operator has changed a manual node', async () => {
    const path = await two.values("SELECT pg_relation_filepath('t')", DIRECT);
    await setJoin(one, 'manual');
    await whileWriting([one], async () => {
      expect(await two.pgmm('nodes', 'promote', '--dry-run')).toContain('would continue with nodes 1, 2');
      const output = await two.pgmm('nodes', 'promote');
      expect([followersIn(one), followersIn(two)]).toEqual([[2], [2]]);
      await runPrinted(one, output);
      expect(await two.pgmm(...command('promote'))).toContain(`node 2 ${IS_MEMBER}`);
    });
    await setJoin(one, 'automatic');
    await whileWriting([one, two], () => expectVoters(one, 1, 2));
    expect(await two.values("SELECT pg_relation_filepath('t')", DIRECT)).toEqual(path);
  });

  it('takes the vote of a running leader, and returns it if the command ends before the restart', async () => {
    const { leader } = await askStatus(one.admin);
    const [leaving, staying] = leader === 1 ? [one, two] : [two, one];
    const config = loadConfig(leaving.config);
    const [restart, nodes] = [new RemoteNode(config, config.node), new RemoteNode(config, config.node, NODES_SERVICE)];
    await whileWriting([staying], async () => {
      await expect(nodes.call('resign')).rejects.toThrow('its drain has ended');
      await restart.call('drain');
      await expect(staying.pgmm('nodes', 'demote')).rejects.toThrow('is being promoted or demoted');
      await waitFor('the node has resigned', async () => (await nodes.call('resign')) === null);
      await expectVoters(staying, 3 - config.node);
      await Promise.all([restart.close(), nodes.close()]);
      await expectVoters(staying, 1, 2);
      await leaving.ready();
    });
  });

  it('demotes one of two members', async () => {
    await whileWriting([two], async () => {
      expect(await one.pgmm(...command('demote'))).toContain(`node 1 ${IS_FOLLOWER}`);
      expect(await one.pgmm('nodes', 'demote')).not.toContain('restarting');
    });
    await expectVoters(two, 2);
    expect([followersIn(one), followersIn(two)]).toEqual([[1], [1]]);
    await expectAllRows(one, two);
  });

  it('adds a witness while the follower is down, which cannot be promoted before it knows the witness', async () => {
    await one.stopProxy();
    const output = await witness.pgmm('join', '--witness', ...joinOptions(two), ...witness.options);
    expect(output).toContain('on follower 1, as soon as its proxy is running');
    expect([loadConfig(witness.config).node, followersIn(witness)]).toEqual([3, [1]]);
    await Promise.all([witness.startProxy(), one.startProxy()]);
    await expectVoters(two, 2, 3);
    await one.pgmm('join');
    await expect(one.pgmm('nodes', 'promote', '--wait', '0')).rejects.toThrow('differs from that of node 2');
    expect(await runPrinted(one, output)).toContain('continues with nodes 2, 3 and follower 1');
  });

  it('makes the former member a member again', async () => {
    await whileWriting([two], async () => {
      expect(await one.pgmm('nodes', 'promote')).toContain(`node 1 ${IS_MEMBER}`);
    });
    await whileWriting([one, two], () => expectVoters(witness, 1, 2, 3));
    expect(await one.pgmm('verify')).toContain('the same on');
  });

  it('makes a standby a follower', async () => {
    await four.follow(two, 'four');
    const join = () => four.pgmm('join', '--follower', ...joinOptions(two), ...four.options, '--alter-system');
    await whileWriting([one], async () => {
      expect(await join()).toContain('the standby is promoted');
      await four.startProxy();
      expect(await four.pgmm('join')).toContain(`node 4 ${IS_FOLLOWER}`);
    });
    await expectAllRows(four);
    for (const machine of all) expect(followersIn(machine)).toEqual([4]);
  });

  it('replaces a follower', async () => {
    await four.stopProxy();
    for (const path of [four.dataDir, four.config]) rmSync(path, { recursive: true });
    await four.install(installedBin);
    await four.pgmm('replace', '--node', '4', ...joinOptions(one), ...four.options);
    await four.startProxy();
    expect(await four.pgmm('replace')).toContain(`node 4 ${IS_FOLLOWER}`);
    await expectAllRows(four);
  });

  it("tells the follower of a demotion, and of a witness's removal", async () => {
    await whileWriting([one], async () => {
      expect(await two.pgmm('nodes', 'demote')).toContain('warning: two nodes accept writes only while both');
    });
    expect(followersIn(four).toSorted()).toEqual([2, 4]);
    await witness.stopProxy();
    await one.pgmm('nodes', 'remove', '3');
    for (const machine of [one, two, four]) expect(votersIn(machine)).toEqual([1]);
    await one.ready();
    await whileWriting([one], () => expectVoters(four, 1));
    await expectAllRows(one, two, four);
  });

  it('removes a follower while another is down', async () => {
    await Promise.all([two.stopProxy(), four.stopProxy()]);
    const output = await one.pgmm(...command('remove'));
    expect(output).toMatch(/continues with nodes 1 and follower 2.*on follower 2.*nodes remove 4/s);
    expect([...unused]).toEqual([]);
  });

  it('refuses a follower for which a member has no walsender', async () => {
    const entry = (id: number): string => `{ id: ${id}, peer: { host: 127.0.0.1, port: ${four.port + id - 4} } }`;
    await one.values('ALTER SYSTEM SET max_wal_senders = 4', DIRECT);
    await one.stopPostgres();
    await one.startPostgres();
    expect(await one.pgmm('nodes', 'add', entry(5), '--follower')).toContain('followers 2, 5');
    const before = readFileSync(one.config, 'utf8');
    const refusal = 'has max_wal_senders = 4: raise max_wal_senders to at least 5';
    await expect(one.pgmm('nodes', 'add', entry(6), '--follower', '--wait', '0')).rejects.toThrow(refusal);
    expect(readFileSync(one.config, 'utf8')).toBe(before);
    edit(one, (file) => file.addIn(['nodes'], { ...(parse(entry(6)) as object), follower: true }));
    await expect(one.pgmm('reload')).rejects.toThrow(refusal);
  });
});
