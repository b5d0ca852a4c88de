import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Machine, startAll } from '../support/machine.ts';
import { waitFor } from '../support/wait-for.ts';

const DIRECT = { direct: true };

describe('commands that could drop acknowledged commits', () => {
  let all: Machine[];
  let one: Machine;
  let two: Machine;
  let three: Machine;

  const configure = (machine: Machine): void => machine.configure(all, { reclone: machine.control });
  const restore = (machine: Machine): Promise<string> =>
    machine.pgmm('restore', '--from', join(one.dir, 'backup'), '--dry-run');

  /** Removes the addresses of the other servers, which often accept only local connections. */
  function hideOtherServers(machine: Machine): void {
    const [head, nodes] = readFileSync(machine.config, 'utf8').split('"nodes"');
    writeFileSync(machine.config, `${head}"nodes"${nodes.replaceAll(/,"postgres":\{.*?\}/g, '')}`);
  }

  beforeAll(async () => {
    all = await Promise.all([1, 2, 3].map(() => Machine.create()));
    [one, two, three] = all;
    await Promise.all(all.map((machine) => machine.install()));
    all.forEach(configure);
    await startAll(all);
    await one.values('CREATE TABLE t (n int PRIMARY KEY)');
    await waitFor('node 3 has the table', async () => (await three.values('TABLE t')).length === 0);
    await one.pgmm('backup', '--to', join(one.dir, 'backup'));
    await three.stopProxy('SIGKILL');
    await one.values('INSERT INTO t VALUES (1)');
    for (const machine of [two, one]) await machine.stopProxy();
  });
  afterAll(() => Promise.all(all.map((machine) => machine.remove())));

  it('leave refuses a node whose decision log is behind', async () => {
    await expect(three.pgmm('leave', '--dry-run')).rejects.toThrow(/node 3 is behind: .* and node 1 entry/);
    hideOtherServers(three);
    await expect(three.pgmm('leave', '--removed')).rejects.toThrow('were able to continue without it');
    expect(await three.pgmm('leave', '--force', '--dry-run')).toContain('warning: node 3 may be behind');
  });

  it('leave and restore refuse a node without its decision log', async () => {
    const identity = join(one.dataDir, 'identity.json');
    renameSync(identity, `${identity}.away`);
    await expect(restore(one)).rejects.toThrow('node 1 has committed entry');
    await expect(one.pgmm('leave')).rejects.toThrow('does not contain its decision log');
    renameSync(`${identity}.away`, identity);
  });

  it('leave --removed refuses to roll back prepared transactions of a stopped cluster', async () => {
    const client = await one.connect(DIRECT);
    await client.query(`BEGIN; PREPARE TRANSACTION 'pgmm:test:2:1:1:1'`);
    await expect(one.pgmm('leave', '--removed')).rejects.toThrow('its 1 prepared transactions');
    await client.query(`ROLLBACK PREPARED 'pgmm:test:2:1:1:1'`);
    await client.end();
  });

  it('leave and restore refuse a server that is behind its decision log', async () => {
    await three.stopPostgres();
    await Promise.all([three.startProxy(), startAll([one, two])]);
    const logOf = async ({ admin }: Machine): Promise<number> =>
      ((await (await fetch(`${admin}/status`)).json()) as { log: { committed: number } }).log.committed;
    await waitFor('node 3 has the log', async () => (await logOf(three)) >= (await logOf(one)));
    for (const machine of all) await machine.stopProxy();
    await three.startPostgres();
    await expect(restore(three)).rejects.toThrow('the decision log of node 3 commits entry');
    await expect(three.pgmm('leave')).rejects.toThrow('node 3 is behind: PostgreSQL lacks commits');
  });

  it('reclone warns of writes that bypassed the proxy', async () => {
    await startAll(all);
    await two.values('INSERT INTO t VALUES (2)', DIRECT);
    await waitFor('the write is recorded', () => readFileSync(join(two.dataDir, 'bypasses.json')).length > 0);
    expect(await two.pgmm('reclone', '--dry-run')).toContain('the copy lacks 1 transactions that bypassed the proxy');
  });

  it('leave accepts a node that has caught up', async () => {
    await three.values('INSERT INTO t VALUES (3)');
    await waitFor('node 1 has the row', async () => (await one.values('TABLE t')).includes(3));
    for (const machine of all) await machine.stopProxy();
    expect(await one.pgmm('leave', '--dry-run')).not.toContain('warning');
    expect(await three.pgmm('leave')).toContain('is an ordinary server now');
    expect(await three.values('TABLE t', DIRECT)).toEqual([1, 3]);
  });
});
