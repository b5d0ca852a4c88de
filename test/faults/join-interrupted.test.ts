import { existsSync, mkdirSync, readFileSync, rmdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { joinToken } from '../../src/features/join/welcome.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import { loadConfig } from '../../src/config/load.ts';
import { editedConfig } from '../../src/proxy/operations/config-file.ts';
import { Inserters } from '../support/inserters.ts';
import { Machine, startAll } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';
import { CONNECTION_LOST } from '../support/clients.ts';

const DIRECT = { direct: true };
const IS_MEMBER = 'is a member, and accepts writes';

/** The donor of a logical copy needs pg_dump, which the PostgreSQL build from npm lacks. */
describe.skipIf(installedBin === undefined)('a cluster that adds nodes during failures', () => {
  let all: Machine[];
  let one: Machine, two: Machine, three: Machine, four: Machine, spare: Machine;
  let dead: Machine;
  /** The ids whose commit was acknowledged. */
  const written: number[] = [];

  const enter = (machine: Machine, words = ['join'], member = one): Promise<string> =>
    machine.pgmm(...words, '--member', member.admin, '--secret-file', join(one.dir, 'secret'), ...machine.options);
  const nodesOf = ({ config }: Machine): number[] => loadConfig(config).nodes.map(({ id }) => id);

  /** Limits the rate of the copies that these donors begin from now on. */
  async function limitCopies(donors: readonly Machine[], rate: string): Promise<void> {
    for (const donor of donors) {
      writeFileSync(
        donor.config,
        editedConfig(donor.config, (file) => file.setIn(['reclone', 'max_rate'], rate)),
      );
      await donor.pgmm('reload');
    }
  }

  /**
   * Starts the proxy, waits until a throttled copy is in progress, and returns the donor and the leader. Later copies
   * are fast again.
   */
  async function midCopy(machine: Machine, donors: readonly Machine[]): Promise<{ donor: Machine; leader: Machine }> {
    await limitCopies(donors, '1MB');
    await machine.startProxy();
    const { reclone, leader } = await waitFor(
      'a part of the data has come',
      () => askStatus(machine.admin).then((status) => status.reclone?.state === 'copying' && status),
      { timeoutMs: 60_000, describe: () => machine.log.slice(-3000) },
    );
    await limitCopies(donors, '100MB');
    return { donor: donors[reclone!.donor! - 1], leader: donors[leader! - 1] };
  }

  async function expectSame(machines: readonly Machine[], load: Inserters): Promise<void> {
    await load.advance(5);
    await load.stop();
    written.push(...load.ids);
    expect(await machines[0].pgmm('verify')).toContain('the same on');
    for (const machine of machines) {
      expect(await machine.values('SELECT id FROM t')).toEqual(expect.arrayContaining(written));
      expect(await machine.values("SELECT datname FROM pg_database WHERE datname ~ 'pgmm_copy'")).toEqual([]);
    }
  }

  beforeAll(async () => {
    all = await Promise.all([1, 2, 3, 4, 5].map(() => Machine.create()));
    [one, two, three, four, spare] = all;
    await Promise.all(all.map((machine) => machine.install(installedBin)));
    await one.values('CREATE TABLE t (id serial PRIMARY KEY)', DIRECT);
    await one.values("CREATE TABLE ballast AS SELECT n, repeat('x', 1000) FROM generate_series(1, 12000) n", DIRECT);
    await one.pgmm('init', ...one.options);
    writeFileSync(join(one.dir, 'secret'), loadConfig(one.config).cluster.secret);
    await startAll([one]);
  });
  afterAll(() => Promise.all(all.map((machine) => machine.remove())));

  it('admits one of two machines that join at the same time', async () => {
    const answers = await Promise.allSettled([enter(two), enter(three)]);
    expect(answers.map(({ status }) => status).sort()).toEqual(['fulfilled', 'rejected']);
    if (answers[0].status === 'rejected') [two, three] = [three, two];
    expect(loadConfig(one.config).nodes.map(({ peer }) => peer.port)).toEqual([one.port + 1, two.port + 1]);
    expect(existsSync(three.config)).toBe(false);
  });

  it('continues with its file if the member is down, but not if it refuses the token', async () => {
    const again = ({ admin }: Machine): Promise<string> =>
      two.pgmm('join', '--member', admin, '--token', joinToken('the secret of another cluster'));
    await expect(again(one)).rejects.toThrow('wrong or has expired');
    expect(await again(spare)).toMatch(/^continuing with .* does not answer[^]*start the proxy/);
  });

  it('refuses a machine whose list of nodes is outdated', async () => {
    const outdated = editedConfig(two.config, (file) => {
      for (const path of [['node'], ['nodes', 1, 'id']]) file.setIn(path, 7);
      file.set('data_dir', spare.dataDir);
    });
    writeFileSync(spare.config, outdated);
    await expect(enter(spare)).rejects.toThrow('node 1 now has nodes 1 2, not 1: with the proxy stopped, remove');
    rmSync(spare.config);
  });

  it('keeps clients and commits off a node that has no data yet, and stays writable when it is killed', async () => {
    await midCopy(two, [one]);
    // Nothing has been written yet, so the decision log alone would suggest that the empty database is up to date.
    expect((await askStatus(two.admin)).writable).toBe(false);
    await expect(two.values('SELECT 1')).rejects.toMatchObject({ code: '57P03' });
    const load = new Inserters([one]);
    await load.advance(5);
    await two.stopProxy('SIGKILL');
    await load.advance(5);
    await load.stop();
    written.push(...load.ids);
  });

  it('restarts the copy, also when its only member is killed', async () => {
    expect(await enter(two)).toContain('start the proxy');
    await midCopy(two, [one]);
    await one.stopProxy('SIGKILL');
    await waitFor('the copy fails', () => two.log.includes('could not copy the data'));
    await one.startProxy();
    expect(await enter(two)).toContain(IS_MEMBER);
    await expectSame([one, two], new Inserters([one, two]));
  });

  it('names a member that cannot write its file, and asks it again later', async () => {
    const before = readFileSync(two.config, 'utf8');
    // A directory at the temporary file's path makes the write fail. File permissions would not stop root.
    mkdirSync(`${two.config}.new`);
    const load = new Inserters([one, two]);
    const output = /node 2 must be configured manually: .*cannot write[^]*on node 2:\s+pgmm nodes add/;
    expect(await enter(three)).toMatch(output);
    expect(readFileSync(two.config, 'utf8')).toBe(before);
    await three.startProxy();
    await load.advance(5);
    rmdirSync(`${two.config}.new`);
    expect(await enter(three)).toContain(IS_MEMBER);
    expect(nodesOf(two)).toEqual([1, 2, 3]);
    await expectSame([one, two, three], load);
  });

  it('switches donors when the first is killed, and survives a leader that dies while it writes', async () => {
    const members = [one, two, three];
    expect(await enter(four, ['join', '--dry-run'])).toMatch(/configuration of node 1, 2, 3\n.*would take a copy/);
    expect([existsSync(four.config), nodesOf(one)]).toEqual([false, [1, 2, 3]]);
    await enter(four);
    const { donor, leader } = await midCopy(four, members);
    const third = members.find((machine) => machine !== donor && machine !== leader)!;
    const load = new Inserters([third]);
    await limitCopies([third, leader], '1MB');
    await donor.stopProxy('SIGKILL');
    await waitFor('the copy fails', () => four.log.includes('could not copy the data'));
    // On a busy machine, the next copy can be complete before the first donor is back.
    await Promise.all([
      waitFor('the next copy is in progress', async () => (await askStatus(four.admin)).reclone?.state === 'copying', {
        describe: () => four.log.slice(-3000),
      }),
      load.advance(5).then(() => startAll([donor])),
    ]);
    await limitCopies([third], '100MB');
    const own = new Inserters([leader, leader, leader]);
    await own.advance(5);
    dead = leader;
    await dead.stopProxy('SIGKILL');
    await expect(own.stop()).rejects.toThrow(CONNECTION_LOST);
    await load.advance(5);
    expect(await enter(four)).toContain(IS_MEMBER);
    await load.stop();
    written.push(...load.ids, ...own.ids);
  });

  it('replaces that leader by a server that crashes before its copy is in place', async () => {
    const members = [one, two, three, four].filter((machine) => machine !== dead);
    const id = loadConfig(dead.config).node;
    const load = new Inserters(members);
    const output = await enter(spare, ['replace', '--node', String(id)], members[0]);
    const [, entry] = /nodes add --replace --config \S+ '(.+)'/.exec(output)!;
    for (const member of members) await member.pgmm('nodes', 'add', '--replace', entry);
    const postmaster = Number.parseInt(readFileSync(join(spare.postgresData, 'postmaster.pid'), 'utf8'));
    writeFileSync(join(spare.directory('faults'), String(id)), `copy.noted ${postmaster}`);
    vi.stubEnv('PGMM_FAULT_DIR', spare.directory('faults'));
    await spare.startProxy();
    vi.unstubAllEnvs();
    await waitFor('the copy is left waiting', () => spare.log.includes('could not install the copy'), {
      timeoutMs: 60_000,
    });
    await waitFor('PostgreSQL starts again', () => spare.startPostgres().then(() => true));
    expect(await spare.pgmm('replace')).toContain(IS_MEMBER);
    const [beforeCopy] = spare.log.split('continues with a copy');
    expect(beforeCopy.includes('connected to the local PostgreSQL'), 'the empty server was used').toBe(false);
    await spare.values('INSERT INTO t DEFAULT VALUES');
    await expectSame([...members, spare], load);
    expect(await members[0].values('TABLE pg_prepared_xacts', DIRECT)).toEqual([]);
  });
});
