/** `npm run differential`: runs generated programs on one plain server and on a cluster, and prints what differs. */
import { parseArgs } from 'node:util';
import { startCluster, AUDIT_ALL } from '../support/cluster.ts';
import { LivedInCluster } from '../support/lived-in/cluster.ts';
import { startPostgres, testedBin } from '../support/postgres.ts';
import type { RunningCluster } from '../support/running-cluster.ts';
import { prepareDatabases, searchSchedules } from './concurrent/search.ts';
import { searchPairs } from './interleaved/search.ts';
import { LIVED_IN_ACTIONS, prepareLivedInTargets } from './lived-in.ts';
import { throughRouter } from './routed.ts';
import { search, type Search, type SearchResult } from './search.ts';
import { prepareTargets, type Target } from './target.ts';

const { values } = parseArgs({
  options: {
    seed: { type: 'string', default: '1' },
    programs: { type: 'string', default: '100' },
    /** A time limit, which overrides `programs`. */
    minutes: { type: 'string' },
    without: { type: 'string', multiple: true, default: [] },
    shown: { type: 'string', default: '3' },
    workers: { type: 'string', default: '0' },
    /** The dist/main.js of another build. */
    main: { type: 'string' },
    'lived-in': { type: 'boolean', default: false },
    /** Sends the programs through a router, and moves or cuts its sessions. */
    router: { type: 'boolean', default: false },
    /** Gives that router the option of this name. */
    'repeat-writes': { type: 'boolean', default: false },
    /** Runs schedules of concurrent sessions instead of programs. */
    concurrent: { type: 'boolean', default: false },
    /** Runs pairs of overlapping transactions with schema statements instead of programs. */
    interleaved: { type: 'boolean', default: false },
    /** Runs those pairs on two nodes and a witness. */
    witness: { type: 'boolean', default: false },
    /** The number of schedules or pairs that run at a time, each in its own database. */
    databases: { type: 'string', default: '4' },
  },
});

if (values.interleaved ? values.concurrent || values['lived-in'] : values.witness)
  throw new Error('--witness requires --interleaved, which cannot be used with --concurrent or --lived-in');

if (values.router && (values.interleaved || values.concurrent || values['lived-in']))
  throw new Error('--router cannot be used with --interleaved, --concurrent or --lived-in');

if (values['repeat-writes'] && !values.router) throw new Error('--repeat-writes requires --router');

const [workers, databases] = [Number(values.workers), Number(values.databases)];
let end: number | undefined;
const hasTime = (): boolean => performance.now() < (end ??= performance.now() + 60_000 * Number(values.minutes));
const wanted: Search = {
  firstSeed: Number(values.seed),
  continues: (done) => (values.minutes === undefined ? done < Number(values.programs) : hasTime()),
  without: values.without,
  also: values['lived-in'] ? LIVED_IN_ACTIONS : [],
  shown: Number(values.shown),
  report: console.log,
};

async function runPairs(): Promise<SearchResult> {
  const result = await searchPairs({ workers, databases, witness: values.witness, main: values.main }, wanted);
  for (const [kind, all] of result.conflicts) console.log(`accepted ${all.length} of ${kind}: seeds ${all.join(', ')}`);
  return result;
}

async function searchRouted(cluster: RunningCluster, [plain, direct]: readonly Target[]): Promise<SearchResult> {
  const routed = await throughRouter(cluster, direct, values['repeat-writes'] ? 'writes' : 'unlocked');
  try {
    return await search([plain, routed], wanted);
  } finally {
    console.log(`moves that were planned, idle, repeated, failed and ended: ${(await routed.moves()).join(', ')}`);
    await routed.stop();
  }
}

async function runProgramsOrSchedules(): Promise<SearchResult> {
  const settings = { session: { workers } };
  const options = {
    asSuperuser: true,
    relays: false,
    settings,
    env: AUDIT_ALL,
    main: values.main,
    postgresBin: testedBin,
  };
  const [plain, cluster] = await Promise.all([
    startPostgres({ settings: { fsync: 'off' } }),
    values['lived-in'] ? LivedInCluster.start(options) : startCluster(options),
  ]);
  try {
    const targets =
      cluster instanceof LivedInCluster
        ? await prepareLivedInTargets(plain, cluster)
        : await prepareTargets(plain, await cluster.ready());
    if (values.router && !(cluster instanceof LivedInCluster)) return await searchRouted(cluster, targets);
    if (!values.concurrent) return await search(targets, wanted);
    return await searchSchedules(await prepareDatabases(targets, databases), wanted);
  } finally {
    await Promise.all([plain.stop(), cluster.stop()]);
  }
}

const { programs, seeds } = await (values.interleaved ? runPairs() : runProgramsOrSchedules());
for (const [kind, all] of seeds) console.log(`${kind}: seeds ${all.join(', ')}`);
console.log(`${[...seeds.values()].flat().length} of ${programs} programs differ`);
process.exitCode = seeds.size === 0 ? 0 : 1;
