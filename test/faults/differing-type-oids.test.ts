import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { CheckResult } from '../../src/cli/check.ts';
import { checkTypeOids } from '../../src/cli/check/type-oids.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import { targetsOfConfig, verify } from '../../src/cli/verify.ts';
import { loadConfig } from '../../src/config/load.ts';
import { freePort } from '../support/free-ports.ts';
import { Machine, startAll } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { makeTempDir, ON_DISK, removeTempDir } from '../support/temp-dir.ts';

const DIRECT = { direct: true };
const PATIENCE = { timeout: 60_000, interval: 500 };

describe.skipIf(installedBin === undefined)('a cluster whose servers created their types separately', () => {
  let all: Machine[];
  let dataDir: string;

  beforeAll(async () => {
    dataDir = makeTempDir('types', ON_DISK);
    all = await Promise.all([1, 2, 3].map(() => Machine.create()));
    await Promise.all(all.map((machine) => machine.install(installedBin)));
    for (const [at, machine] of all.entries()) {
      const client = await machine.connect(DIRECT);
      await client.query(`CREATE TYPE equal AS ENUM (); ${'CREATE TABLE x (); DROP TABLE x;'.repeat(at)}
        CREATE TYPE mood AS ENUM ('ok'); CREATE EXTENSION citext; CREATE TABLE t AS SELECT '{ok}'::mood[] AS m`);
      await client.end();
    }
    // A cluster does not begin with such types unless its nodes choose their own OIDs.
    for (const types of [{ type_oids: 'local' }, {}]) {
      await Promise.all(all.map((machine) => machine.stopProxy()));
      all[0].configure(all, { ...types, data_dir: dataDir, session: { max_connections: 20 } });
      all[1].configure(all, { ...types, reclone: { ...all[1].control, method: 'physical' } });
      all[2].configure(all, { ...types, reclone: { method: 'logical' } });
      await startAll(all);
    }
  });
  afterAll(async () => {
    await Promise.all(all.map((machine) => machine.remove()));
    removeTempDir(dataDir);
  });

  /** Like every call of `pgmm`, this rejects unless the exit status is 0. */
  const check = async (): Promise<CheckResult | undefined> =>
    (JSON.parse(await all[0].pgmm('check', '--json')) as CheckResult[]).find(({ name }) => name === 'type OIDs');

  const reclonesIn = (text = ''): string[][] =>
    [...text.matchAll(/on node (\d) run "pgmm (.*?) --config/g)].map(([, node, words]) => [node, ...words.split(' ')]);

  const oidFindings = async (machine: Machine) =>
    (await askStatus(machine.admin)).findings.filter(({ code }) => code.endsWith('type-oids-differ'));

  it('says so in the status and the log of every node', async () => {
    for (const machine of all) {
      await expect.poll(() => oidFindings(machine), PATIENCE).toMatchObject([{ code: 'type-oids-differ' }]);
      const [{ explanation, commands }] = await oidFindings(machine);
      expect(explanation).toContain('concerns public.citext of database postgres, public.mood of database postgres.');
      expect(commands[0].line).toContain('pgmm verify');
      await expect.poll(() => machine.log).toContain('Some types have other OIDs');
    }
  });

  it('gets no suggested donor while the nodes have other differences', async () => {
    await all[2].values('CREATE ROLE extra', { ...DIRECT, database: 'template1' });
    const { warnings, cures } = await verify(targetsOfConfig(all[0].config), { waitMs: 0 });
    await all[2].values('DROP ROLE extra', { ...DIRECT, database: 'template1' });
    expect(warnings.map(({ object }) => object)).toEqual(['public.citext', 'public.mood']);
    expect(cures.join()).not.toContain('type OIDs');
  });

  it.each([
    [1, 'ok'],
    [2, 'warning'],
  ])('is checked as far as possible without its proxy, with the addresses of %i servers', async (known, status) => {
    const config = loadConfig(all[0].config);
    const nodes = config.nodes.map((node) => (node.id <= known ? node : { ...node, postgres: undefined }));
    const [throughProxy] = await checkTypeOids({ ...config, nodes }, all[0].config);
    expect(throughProxy.cure).toContain('reclone');
    const peerListen = { ...config.peerListen, port: await freePort() };
    const [checked] = await checkTypeOids({ ...config, nodes, peerListen }, all[0].config);
    expect(checked.status).toBe(status);
    expect(checked.cure ?? '').not.toContain('reclone');
  });

  it('gets warnings from check and verify, until it has run the reclones that they print', async () => {
    const [checked, verified] = [await check(), await all[0].pgmm('verify')];
    expect(checked?.status).toBe('warning');
    expect(checked?.found).toContain('for public.citext in postgres, public.mood in postgres:');
    expect(verified).toMatch(/^WARNING {2}postgres: type OID: public.mood\n {2}node 1: \d+, array \d+$/m);
    for (const advice of [checked?.cure, verified]) expect(advice).toMatch(/unlogged tables.*unreplicated databases/);
    expect(reclonesIn(checked?.cure)).toEqual(reclonesIn(verified));
    for (const [node, ...words] of reclonesIn(verified)) await all[Number(node) - 1].pgmm(...words);
    expect(await all[0].pgmm('verify')).not.toMatch(/WARNING|cure/);
    expect(await check()).toMatchObject({ status: 'ok' });
    const binary = await Promise.all(all.map((machine) => machine.values('SELECT array_send(m)::text FROM t')));
    expect(new Set(binary.flat()).size).toBe(1);
    for (const machine of all) await expect.poll(() => oidFindings(machine), PATIENCE).toEqual([]);
  });

  it('passes check without a warning while another server is down', async () => {
    await all[2].stopPostgres();
    const checked = await check();
    expect(checked?.status).toBe('ok');
    expect(checked?.found).toMatch(/^not compared: node 3, /);
  });
});
