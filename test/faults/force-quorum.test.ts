import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { loadConfig } from '../../src/config/load.ts';
import { Machine, startAll } from '../support/machine.ts';
import { DEBIAN_BIN, has } from '../support/programs.ts';
import { waitFor } from '../support/wait-for.ts';

describe.runIf(has('postgresql-15'))('the survivor of a lost majority', () => {
  let one: Machine;
  let two: Machine;
  let three: Machine;
  let earlier: string;
  const [kept, member, dropped, unseen] = ['a', 'b', 'c', 'd'].map((sequence) => `pgmm:test:2:5:${sequence}:1`);

  beforeAll(async () => {
    [one, two, three] = [await Machine.create(), await Machine.create(), await Machine.create()];
    await Promise.all([one, two, three].map((machine) => machine.install(DEBIAN_BIN)));
    for (const machine of [one, two]) machine.configure([one, two], { admin: { port: machine.port + 2 } });
    await startAll([one, two]);
    const client = await two.connect();
    await client.query('CREATE TABLE payment (id int PRIMARY KEY, note text)');
    await client.query(`BEGIN; INSERT INTO payment VALUES (1, 'first'), (2, 'second')`);
    earlier = (await client.query<{ gid: string }>('SELECT multimaster.current_gid() AS gid')).rows[0].gid;
    await client.query('COMMIT');
    await client.end();
    await Promise.all([one, two].map((machine) => machine.stopProxy('SIGKILL')));
    // Two replays from node 2 whose decisions have not arrived. The first is a group.
    const direct = await one.connect({ direct: true });
    await direct.query('SET session_replication_role = replica');
    await direct.query(`BEGIN; UPDATE payment SET note = E'two\\nlines' WHERE id = 1; DELETE FROM payment WHERE id = 2;
      SELECT pg_logical_emit_message(true, 'pgmm:gid', '${kept} ${member}'); PREPARE TRANSACTION '${kept}'`);
    await direct.query(`BEGIN; INSERT INTO payment SELECT generate_series(10, 34); PREPARE TRANSACTION '${dropped}'`);
    await direct.end();
  });
  afterAll(() => Promise.all([one, two, three].map((machine) => machine.remove())));

  const outcome = async (machine: Machine, gid: string): Promise<unknown> =>
    (await machine.values(`SELECT multimaster.outcome('${gid}')`))[0];

  it('lists the rows of the transactions in doubt', async () => {
    const plan = await one.pgmm('force-quorum', '--dry-run');
    expect(plan).toContain(`a group of ${member}`);
    expect(plan).toContain('UPDATE public.payment (id=1, note="two\\nlines")');
    expect(plan).toContain('DELETE public.payment (id=2)');
    expect(plan).toMatch(new RegExp(`${dropped}: IN DOUBT.*\n +INSERT public.payment \\(id=10, note=NULL\\)`));
    expect(plan).toContain('and 5 more changes');
  });

  it('reports the outcomes of the former cluster, also through a node that joins later', async () => {
    const output = await one.pgmm('force-quorum', '--confirm', 'test', '--commit', kept);
    await startAll([one]);
    const line = output.slice(output.lastIndexOf('pgmm join')).trim().split(' ').slice(1);
    const words = [...line.filter((word) => word !== '--start'), ...three.options];
    expect(await three.pgmm(...words)).toContain('node 1 knows this node');
    await startAll([three]);
    for (const machine of [one, three]) {
      const outcomes = await Promise.all([earlier, kept, member, dropped, unseen].map((gid) => outcome(machine, gid)));
      expect(outcomes).toEqual(['committed', 'committed', 'committed', 'aborted', 'unknown']);
    }
    await expect(outcome(one, 'pgmm:other:1:5:a:1')).rejects.toMatchObject({ code: '22023' });
  });

  it('continues as the only node of a cluster after its log is damaged', async () => {
    await Promise.all([one, three].map((machine) => machine.stopProxy('SIGKILL')));
    await two.pgmm('force-quorum', '--confirm', 'test');
    await startAll([two]);
    await two.values('INSERT INTO payment VALUES (3)');
    await expect(two.pgmm('force-quorum', '--dry-run')).rejects.toThrow('the quorum is not lost');
    await two.stopProxy('SIGKILL');
    const replay = `pgmm:${loadConfig(two.config).cluster.name}:1:5:z:1`;
    const direct = await two.connect({ direct: true });
    await direct.query(`BEGIN; PREPARE TRANSACTION '${replay}'`);
    await direct.end();
    writeFileSync(join(two.dataDir, 'raft', 'log-0000000001'), 'damaged');
    expect(await two.pgmm('adopt', '--lost-log')).toContain('pgmm force-quorum');
    await two.pgmm('force-quorum', '--confirm', loadConfig(two.config).cluster.name);
    await startAll([two]);
    await two.values('INSERT INTO payment VALUES (4)');
    expect(await two.values('SELECT id FROM payment ORDER BY 1')).toEqual([1, 2, 3, 4]);
    // The replay may have been a duplicate of a commit in the lost log.
    expect(await outcome(two, replay)).toBe('unknown');
  });
});

describe.runIf(has('postgresql-15'))('a lost node that joins again', () => {
  let machines: Machine[];
  beforeAll(async () => {
    machines = [await Machine.create(), await Machine.create()];
    await Promise.all(machines.map((machine) => machine.install(DEBIAN_BIN)));
  });
  afterAll(() => Promise.all(machines.map((machine) => machine.remove())));

  it('does not keep a database that the survivor has dropped', async () => {
    const [survivor, lost] = machines;
    for (const machine of machines) machine.configure(machines, { admin: { port: machine.port + 2 } });
    await startAll(machines);
    await survivor.values('CREATE DATABASE gone');
    await waitFor('both nodes use it', () => lost.values('CREATE TABLE t ()', { database: 'gone' }));
    await Promise.all(machines.map((machine) => machine.stopProxy('SIGKILL')));
    const output = await survivor.pgmm('force-quorum', '--confirm', 'test');
    await startAll([survivor]);
    await survivor.values('DROP DATABASE gone');
    const line = output.slice(output.lastIndexOf('pgmm join')).trim().split(' ').slice(1);
    await lost.pgmm(...line.filter((word) => word !== '--start'), ...lost.options);
    await startAll([lost]);
    expect(await lost.values(`SELECT datname FROM pg_database WHERE datname = 'gone'`, { direct: true })).toEqual([]);
    await survivor.values('CREATE DATABASE gone');
  });
});
