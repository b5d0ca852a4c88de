import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { stringify } from 'yaml';
import { afterAll, beforeAll, describe, expect, it, onTestFailed } from 'vitest';
import { askStatus } from '../../src/cli/status/ask.ts';
import { buildCommit } from '../support/builds.ts';
import { patientFor } from '../support/cluster.ts';
import { Inserters } from '../support/inserters.ts';
import { joinNodeAndWitness, Machine, startAll } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { has } from '../support/programs.ts';
import { RELEASES } from '../support/releases.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { waitFor } from '../support/wait-for.ts';

/** A logical copy needs pg_dump, which the PostgreSQL build from npm lacks. */
const CAN_RUN = has('the last release in git') && installedBin !== undefined;

describe.runIf(CAN_RUN)('two nodes and a witness that the last release has set up', () => {
  let dir: string;
  let all: Machine[];
  let one: Machine, two: Machine, witness: Machine;
  /** The file of node 1 as `pgmm init` wrote it. */
  let firstFile: string;
  const acknowledged: number[] = [];

  async function underWrites(machines: readonly Machine[], work: () => Promise<unknown>): Promise<void> {
    const load = new Inserters(machines);
    try {
      await load.advance(5);
      await work();
      await load.advance(5);
    } finally {
      await load.stop();
    }
    acknowledged.push(...load.ids);
  }

  async function expectFirstFileRefused(lacking: string): Promise<void> {
    const right = readFileSync(one.config, 'utf8');
    writeFileSync(one.config, firstFile);
    await expect(one.pgmm('run')).rejects.toThrow(`lacks ${lacking}`);
    writeFileSync(one.config, right);
  }

  beforeAll(async () => {
    dir = makeTempDir('release');
    const main = await buildCommit(RELEASES.at(-1)!.commit, dir);
    all = [one, two, witness] = await Promise.all([1, 2, 3].map(() => Machine.create()));
    for (const machine of all) machine.main = main;
    await Promise.all([one, two].map((machine) => machine.install(installedBin)));
    await one.values('CREATE TABLE t (id serial PRIMARY KEY)', { direct: true });
    await one.pgmm('init', ...one.options);
    appendFileSync(one.config, stringify(patientFor(main)));
    firstFile = readFileSync(one.config, 'utf8');
    await startAll([one]);
    await joinNodeAndWitness(one, two, witness);
    await waitFor('the witness votes', () => [one, two].every(({ log }) => log.includes('node 3 is now a voter')));
  });
  afterAll(async () => {
    await Promise.all(all.map((machine) => machine.remove()));
    removeTempDir(dir);
  });

  it('are upgraded under writes, and end with recorded voters and encrypted links', async () => {
    onTestFailed(() => console.log(all.map(({ log }) => log.slice(-3000)).join('\n')));
    for (const machine of all) {
      const writing = [one, two].filter((other) => other !== machine);
      await underWrites(writing, async () => {
        await machine.stopProxy();
        machine.main = undefined;
        if (machine === one) await expectFirstFileRefused('node 2');
        await (machine === witness ? machine.startProxy() : startAll([machine]));
      });
    }
    const upgraded = { voters: [1, 2, 3], links: [{ encrypted: true }, { encrypted: true }] };
    for (const machine of all) {
      // The release's logical copy has given the table's row type another OID on node 2.
      const findings = machine === witness ? [] : [{ code: 'row-type-oids-differ' }];
      await expect.poll(() => askStatus(machine.admin)).toMatchObject({ ...upgraded, findings });
    }

    await underWrites([two], async () => {
      await one.stopProxy();
      await expectFirstFileRefused('nodes 2, 3');
      await startAll([one]);
    });
    acknowledged.sort((a, b) => a - b);
    for (const machine of [one, two]) expect(await machine.values('SELECT id FROM t ORDER BY 1')).toEqual(acknowledged);
  });
});
