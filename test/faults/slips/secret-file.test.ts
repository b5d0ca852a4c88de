import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { buildCommit } from '../../support/builds.ts';
import { Machine, SECRET, startAll } from '../../support/machine.ts';
import { binBefore19 } from '../../support/postgres.ts';
import { has } from '../../support/programs.ts';

/** Release 0.10.0, for which a byte order mark and a last space were part of the secret. */
const RELEASE = '463dbff8';

it.runIf(has('all releases in git'))(
  'nodes whose secret files have a byte order mark are upgraded in turn',
  async () => {
    const all = await Promise.all([1, 2].map(() => Machine.create()));
    onTestFinished(async () => {
      await Promise.all(all.map((machine) => machine.remove()));
    });
    const main = await buildCommit(RELEASE, all[0].directory('release'));
    for (const machine of all) {
      machine.main = main;
      await machine.install(await binBefore19());
      writeFileSync(join(machine.dir, 'secret'), `\uFEFF${SECRET} \r\n`);
      machine.configure(all, { cluster: { name: 'test', secret_file: 'secret' } });
    }
    await startAll(all);
    await all[0].values('CREATE TABLE t (n int)');
    const token = await all[0].pgmm('token');
    for (const [at, machine] of all.entries()) {
      await machine.stopProxy();
      machine.main = undefined;
      await machine.startProxy();
      for (const one of all) await one.ready();
      await machine.values(`INSERT INTO t VALUES (${at})`);
      expect(await machine.pgmm('token')).toBe(token);
    }
    for (const machine of all) expect(await machine.values('TABLE t ORDER BY n')).toEqual([0, 1]);
  },
);
