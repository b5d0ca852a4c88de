import { spawn } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { describe, expect, it, onTestFailed, onTestFinished } from 'vitest';
import { program } from '../support/cluster.ts';
import { freePort } from '../support/free-ports.ts';
import { Machine, startAll } from '../support/machine.ts';
import { has } from '../support/programs.ts';
import { queryOnce } from '../support/query-once.ts';
import { slowNames } from '../support/slow-names.ts';
import { waitFor } from '../support/wait-for.ts';

const hasEnded = (pid: number): boolean =>
  !existsSync(`/proc/${pid}`) || readFileSync(`/proc/${pid}/status`, 'utf8').includes('zombie');

/** Starts three nodes, which reach each other and their own PostgreSQL by name. */
async function startByNames(): Promise<Machine[]> {
  const all = await Promise.all([1, 2, 3].map(() => Machine.create()));
  onTestFinished(async () => {
    await Promise.all(all.map((machine) => machine.remove()));
  });
  onTestFailed(() => console.log(all.map(({ log }) => log.slice(-3000)).join('\n')));
  await Promise.all(all.map((machine) => machine.install()));
  for (const machine of all) {
    // Each node has its own names for the others, so that a test can stall the lookups of one node.
    const nodes = all.map(({ port }, i) => ({
      id: i + 1,
      peer: { host: `node${i + 1}.of${all.indexOf(machine) + 1}.test`, port: port + 1 },
    }));
    machine.configure(all, { nodes, postgres: { host: 'postgres.test', port: machine.port + 3 } });
  }
  await startAll(all);
  return all;
}

describe.runIf(has('gcc'))('names whose lookups stall', () => {
  it('harm only the connections to those names, in a proxy and in a router', async () => {
    const names = await slowNames();
    const [one, two, three] = await startByNames();
    await three.values('CREATE TABLE t (id int PRIMARY KEY)');

    const stalled = ['node1.of3.test', 'node2.of3.test'];
    names.stall(...stalled);
    await Promise.all([one.stopProxy('SIGKILL'), three.stopProxy('SIGKILL')]);
    await three.startProxy();
    await waitFor('node 3 looks up both peers', () => stalled.every((name) => names.lookups(name).length > 0));
    names.release(stalled[1]);
    await waitFor('node 3 accepts writes', () => three.values('INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING'));
    expect(await two.values('SELECT id FROM t')).toEqual([1]);
    expect(names.lookups(stalled[0])).toHaveLength(1);

    const seeds = ['a.test', 'b.test', 'c.test'];
    names.stall(...seeds);
    const port = await freePort();
    const addresses = [...seeds, 'live.test'].map((host) => `${host}:${three.port}`);
    const router = spawn(process.execPath, [...program(false), 'router', '--listen', String(port), ...addresses]);
    onTestFinished(() => void router.kill('SIGKILL'));
    const throughRouter = { host: '127.0.0.1', port, user: 'postgres', database: 'postgres' };
    expect(await waitFor('the router answers', () => queryOnce(throughRouter, 'TABLE t'))).toEqual([{ id: 1 }]);

    // The proxy does not wait for the lookup when it stops, and leaves no process behind.
    expect(await three.stopProxy()).toBe(0);
    await waitFor('the lookup has ended', () => names.lookups(stalled[0]).every(hasEnded));
  });
});
