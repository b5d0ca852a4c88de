import { readFileSync, writeFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { parseDocument, type YAMLSeq } from 'yaml';
import type { StatusAnswer } from '../../src/admin/status.ts';
import { Inserters } from '../support/inserters.ts';
import { Machine, startAll } from '../support/machine.ts';
import { waitFor } from '../support/wait-for.ts';

const statusOf = async ({ admin }: Machine): Promise<StatusAnswer> =>
  (await (await fetch(`${admin}/status`)).json()) as StatusAnswer;

describe('files whose nodes differ from the voters of the log', () => {
  let all: Machine[];
  let one: Machine, two: Machine, three: Machine;
  const acknowledged: number[] = [];

  /** Writes the machine's file with these nodes. No process answers for a node above 3. */
  function list(machine: Machine, ...ids: number[]): void {
    machine.configure(all);
    const file = parseDocument(readFileSync(machine.config, 'utf8'));
    const entries = (file.get('nodes') as YAMLSeq).toJSON() as object[];
    const nodes = ids.map((id) => entries[id - 1] ?? { id, peer: { host: '127.0.0.1', port: id } });
    file.set('nodes', nodes);
    writeFileSync(machine.config, String(file));
  }

  async function write(...machines: Machine[]): Promise<void> {
    for (const machine of machines) await machine.ready();
    const load = new Inserters(machines);
    await load.advance(3);
    await load.stop();
    acknowledged.push(...load.ids);
  }

  async function expectRefusal(machine: Machine, message: string): Promise<void> {
    machine.log = '';
    machine.spawnProxy();
    await waitFor('the proxy ends', () => !machine.isProxyRunning && machine.log.includes('could not start'));
    expect(machine.log).toContain(message);
    await expect(machine.pgmm('status')).rejects.toThrow(new RegExp(message.replaceAll(' ', '\\s+')));
  }

  const expectVoters = (machine: Machine, ...voters: number[]) =>
    expect.poll(async () => (await statusOf(machine)).voters).toEqual(voters);
  const findingsOf = async (machine: Machine) => (await statusOf(machine)).findings.map(({ code }) => code);

  beforeAll(async () => {
    all = [one, two, three] = await Promise.all([1, 2, 3].map(() => Machine.create()));
    await Promise.all(all.map((machine) => machine.install()));
    for (const machine of all) machine.configure(all);
    await startAll(all);
    await one.values('CREATE TABLE t (id serial PRIMARY KEY)');
  });
  afterAll(() => Promise.all(all.map((machine) => machine.remove())));

  it('keep a proxy from starting if they lack a voter, or add two nodes', async () => {
    for (const machine of all) await expectVoters(machine, 1, 2, 3);
    await one.stopProxy('SIGKILL');
    list(one, 1);
    await expectRefusal(one, 'lacks nodes 2, 3');
    list(one, 1, 2, 4);
    await expectRefusal(one, 'lacks node 3');
    list(one, 1, 2, 3, 4, 5);
    await expectRefusal(one, 'has nodes 4, 5');
    await write(two, three);
  });

  it('add no voter at a start, and are a finding', async () => {
    list(one, 1, 2, 3, 4);
    await startAll([one]);
    await write(one, two, three);
    await expect.poll(() => findingsOf(two)).toContain('nodes-differ');
    await expectVoters(one, 1, 2, 3);
    expect(await one.pgmm('nodes', 'remove', '4')).toContain('continues with nodes 1, 2, 3');
    await expect.poll(() => findingsOf(two)).not.toContain('nodes-differ');
  });

  it('do not bring a removed node back', async () => {
    await three.stopProxy();
    await one.pgmm('nodes', 'remove', '3');
    expect((await statusOf(one)).voters).toEqual([1, 2]);
    await three.startProxy();
    await expect.poll(() => findingsOf(two)).toContain('nodes-differ');
    await write(one, two);
    expect((await statusOf(three)).writable).toBe(false);
    await three.stopProxy('SIGKILL');
    list(three, 3);
    await expectRefusal(three, 'lacks nodes 1, 2');
    await expectVoters(two, 1, 2);
    await two.pgmm('nodes', 'remove', '3');
  });

  it('let one of two continue alone only by the command', async () => {
    await two.stopProxy('SIGKILL');
    list(one, 1);
    await expect.poll(() => one.pgmm('reload').catch(String)).toContain('run "pgmm nodes remove 2"');
    await one.pgmm('nodes', 'remove', '2');
    await write(one);
    await one.stopProxy('SIGKILL');
    await startAll([one]);
    await expectVoters(one, 1);
    list(two, 2);
    await expectRefusal(two, 'lacks node 1');
    expect(await one.values('SELECT id FROM t ORDER BY 1')).toEqual(acknowledged.toSorted((a, b) => a - b));
  });
});
