/** `npm run differential`: runs generated programs on one plain server and on a cluster, and prints what differs. */
import { parseArgs } from 'node:util';
import { startCluster } from '../support/cluster.ts';
import { startPostgres } from '../support/postgres.ts';
import { compare } from './compare.ts';
import { generate } from './generate.ts';
import { describeProgram, type Program } from './program.ts';
import { shrink } from './shrink.ts';
import { prepareTargets } from './target.ts';

const { values } = parseArgs({
  options: {
    seed: { type: 'string', default: '1' },
    programs: { type: 'string', default: '100' },
    without: { type: 'string', multiple: true, default: [] },
    /** How many findings of each kind are shrunk and printed. */
    shown: { type: 'string', default: '3' },
  },
});

const [plain, cluster] = await Promise.all([startPostgres(), startCluster({ asSuperuser: true, relays: false })]);
try {
  const targets = await prepareTargets(plain, await cluster.ready());
  const check = (program: Program) => compare(targets, program);
  const seeds = new Map<string, number[]>();
  for (let seed = Number(values.seed); seed < Number(values.seed) + Number(values.programs); seed++) {
    const program = generate(seed, values.without);
    const difference = await check(program);
    if (difference === undefined) continue;
    const known = [...(seeds.get(difference.kind) ?? []), seed];
    seeds.set(difference.kind, known);
    if (known.length > Number(values.shown)) continue;
    const least = await shrink({ program, difference }, check);
    const lines = [...describeProgram(least.program), ...least.difference.lines.map((line) => `=> ${line}`)];
    console.log([`seed ${seed}: ${difference.kind}`, ...lines].join('\n  '));
  }
  for (const [kind, all] of seeds) console.log(`${kind}: seeds ${all.join(', ')}`);
  console.log(`${[...seeds.values()].flat().length} of ${values.programs} programs differ`);
  process.exitCode = seeds.size === 0 ? 0 : 1;
} finally {
  await Promise.all([plain.stop(), cluster.stop()]);
}
