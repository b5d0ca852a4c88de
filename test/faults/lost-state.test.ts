import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { diagnose } from '../../src/admin/diagnosis/diagnose.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import { examineFiles } from '../../src/cli/status/proxy-down.ts';
import { readBypasses } from '../../src/cluster/bypass-record.ts';
import { IdentityFile, type Identity } from '../../src/cluster/identity/identity.ts';
import { loadConfig } from '../../src/config/load.ts';
import { adopt } from '../../src/proxy/operations/adopt.ts';
import { logIndex } from '../../src/runtime/ids.ts';
import { Machine, startAll } from '../support/machine.ts';
import { waitFor } from '../support/wait-for.ts';

const identityOf = ({ dataDir }: Machine): Identity => new IdentityFile(dataDir).current!;
const damage = ({ dataDir }: Machine, name: string): void => writeFileSync(join(dataDir, name), 'damaged');
const replaceLog = ({ config }: Machine): Promise<string[]> => adopt(loadConfig(config), true);
const causeOn = async ({ config }: Machine): Promise<string> =>
  diagnose(await examineFiles(loadConfig(config), config))[0].code;

describe('lost state on two nodes and a witness', () => {
  let one: Machine;
  let two: Machine;
  let witness: Machine;

  beforeAll(async () => {
    const all = [await Machine.create(), await Machine.create(), await Machine.create()];
    [one, two, witness] = all;
    await Promise.all([one.install(), two.install()]);
    for (const machine of all) machine.configure(all, {}, witness);
    await Promise.all([witness.startProxy(), startAll([one, two])]);
    await one.values('CREATE TABLE t (id int PRIMARY KEY)');
    await waitFor('all nodes vote', () => all.every((machine) => identityOf(machine).voice.counts));
  });
  afterAll(() => Promise.all([one, two, witness].map((machine) => machine.remove())));

  it("replaces a witness's damaged log", async () => {
    await witness.stopProxy('SIGKILL');
    damage(witness, 'raft/log-0000000001');
    expect(await causeOn(witness)).toBe('log-damaged');
    await witness.pgmm('adopt', '--lost-log');
    await witness.startProxy();
    await waitFor('the witness votes', () => identityOf(witness).voice.counts);
    await expect.poll(async () => (await askStatus(witness.admin)).findings, { timeout: 30_000 }).toEqual([]);
  });

  it('keeps the majority if the records of bypasses are damaged on both nodes', async () => {
    await Promise.all([one, two, witness].map((machine) => machine.stopProxy('SIGKILL')));
    damage(one, 'bypasses.json');
    damage(two, 'early-writes.json');
    for (const machine of [one, two]) {
      expect(await causeOn(machine)).toBe('state-damaged');
      await replaceLog(machine);
      expect(identityOf(machine).voice.counts).toBe(true);
      expect(readBypasses(machine.dataDir).unseen).toHaveLength(1);
    }
    await startAll([one, two]);
    await two.values('INSERT INTO t VALUES (1)');
  });

  it('does not stop a proxy that the quorum needs, even without its lock file', async () => {
    rmSync(join(two.dataDir, 'pgmm.lock'));
    await expect(two.pgmm('adopt', '--lost-log', '--dry-run')).rejects.toThrow('all writes would stop');
  });

  it('neither trusts nor forces a node whose data_dir was deleted', async () => {
    await Promise.all([one, two].map((machine) => machine.stopProxy('SIGKILL')));
    rmSync(two.dataDir, { recursive: true });
    expect((await replaceLog(two)).join()).toContain('pgmm verify');
    expect(readBypasses(two.dataDir).unseen).toMatchObject([{ database: 'postgres' }]);
    await expect(two.pgmm('force-quorum', '--dry-run')).rejects.toThrow('a node whose log is intact');
  });

  it('still detects outdated PostgreSQL data after the log is replaced', async () => {
    const own = identityOf(one);
    await new IdentityFile(one.dataDir).save({ ...own, postgres: { ...own.postgres!, committed: logIndex(1e6) } });
    await replaceLog(one);
    expect(identityOf(one).data).toBe('outdated');
  });

  it('names a damaged file of secrets', async () => {
    damage(one, 'secrets.json');
    expect(await causeOn(one)).toBe('start-failed');
  });
});
