import { expect, it, onTestFinished } from 'vitest';
import { IdentityFile } from '../../src/cluster/identity/identity.ts';
import { askStatus } from '../../src/cli/status/ask.ts';
import { copyDirectory } from '../support/data-copy.ts';
import { joinNodeAndWitness, Machine, startAll } from '../support/machine.ts';
import { installedBin } from '../support/postgres.ts';
import { waitFor } from '../support/wait-for.ts';

const isLogLost = ({ code }: { code: string }): boolean => code === 'log-lost';

/** A logical copy needs pg_dump, which the PostgreSQL build from npm lacks. */
it.skipIf(installedBin === undefined)(
  'a machine that is restored to the time before the others joined does not continue as a cluster of one',
  async () => {
    const all = await Promise.all([1, 2, 3].map(() => Machine.create()));
    const [one, two, witness] = all;
    onTestFinished(async () => {
      await Promise.all(all.map((machine) => machine.remove()));
    });
    await Promise.all([one, two].map((machine) => machine.install(installedBin)));
    await one.pgmm('init', ...one.options);
    await startAll([one]);
    await one.values('CREATE TABLE t (seat int PRIMARY KEY)');
    const paths = [one.config, one.dataDir, one.postgresData];
    const whileOff = async (copy: (path: string) => Promise<void>): Promise<void> => {
      await one.stopProxy();
      await one.stopPostgres();
      await Promise.all(paths.map(copy));
      await one.startPostgres();
      one.log = '';
      await one.startProxy();
    };
    await whileOff((path) => copyDirectory(path, `${path}.first`));
    await one.ready();

    await joinNodeAndWitness(one, two, witness);
    await expect.poll(async () => (await askStatus(two.admin)).voters).toEqual([1, 2, 3]);
    await waitFor('node 2 has recorded the log of node 1', () => new IdentityFile(two.dataDir).current?.peers?.[1]);

    await whileOff((path) => copyDirectory(`${path}.first`, path));
    await waitFor('node 1 gives up its log', () => one.log.includes('this node does not vote'), {
      describe: () => one.log.slice(-3000),
    });
    await waitFor('node 1 listens again', async () => (await askStatus(one.admin)).findings.some(isLogLost));
    await expect(one.values('INSERT INTO t VALUES (1)')).rejects.toMatchObject({ code: '57P03' });
    await two.ready();
    expect(await two.values('INSERT INTO t VALUES (1) RETURNING seat')).toEqual([1]);

    await one.stopProxy();
    await expect(one.pgmm('adopt', '--lost-log')).rejects.toThrow('copy "nodes" from a running node first');
  },
);
