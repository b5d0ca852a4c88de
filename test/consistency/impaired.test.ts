import { describe, expect, it, onTestFinished } from 'vitest';
import { targetsOfPlayground, verify } from '../../src/cli/verify.ts';
import { ImpairedCluster, PATIENCE } from '../faults/impaired/cluster.ts';
import { Nemesis, type Fault } from '../faults/nemesis.ts';
import { Rng } from '../sim/rng.ts';
import { has } from '../support/programs.ts';
import { seedFrom } from '../support/seed.ts';
import { waitFor } from '../support/wait-for.ts';
import { runWorkloads } from './run.ts';
import { listAppend } from './workloads/list-append.ts';
import { monotonic } from './workloads/monotonic.ts';
import { bank, uniqueRace, writeSkew } from './workloads/small.ts';

const SEED = seedFrom('PGMM_CONSISTENCY_SEED');
const KINDS = [listAppend('strict'), bank, writeSkew(true), monotonic, uniqueRace];

describe.runIf(has('gcc'))(`consistency with impaired nodes, seed ${SEED}`, () => {
  it.each([
    [3, 'SERIALIZABLE'],
    [5, 'READ COMMITTED'],
  ] as const)('%i nodes in %s', async (nodes, level) => {
    const f = await ImpairedCluster.start({ nodes });
    onTestFinished(() => f.stop());
    const { cluster, ids } = f;
    const slowDisk: Fault = {
      kind: 'slow disk',
      nodes: [1],
      begin: () => Promise.resolve().then(() => f.disk.set(1000, f.path(1))),
      end: () => f.heal(),
    };
    const during = async (): Promise<void> => {
      for (const fault of [slowDisk, ...new Nemesis(cluster, new Rng(SEED)).impairments()]) {
        const healthy = ids.find((node) => !fault.nodes.includes(node))!;
        await fault.begin();
        await waitFor(`"${fault.kind}" excludes a node`, async () => (await f.epochs(healthy)).includes(0), PATIENCE);
        const goal = (await f.status(healthy)).log.committed + 20;
        await waitFor('the others commit', async () => (await f.status(healthy)).log.committed > goal, PATIENCE);
        await fault.end();
        await f.heal();
      }
    };
    const uris = () => ids.map((node) => cluster.node(node).uri);
    const results = await runWorkloads({ name: 'cluster', uris, reportsOutcomes: true, order: 'strict' }, KINDS, {
      level,
      seed: SEED,
      seconds: 0,
      sessions: nodes,
      during,
    });
    expect(results.flatMap(({ forbidden }) => forbidden)).toEqual([]);
    expect(results.filter(({ transactions }) => transactions === 0)).toEqual([]);
    expect(await verify(targetsOfPlayground(cluster.dir), { waitMs: 60_000 })).toMatchObject({ same: true });
  });
});
