/** `npm run differential`: runs generated programs on one plain server and on a cluster, and prints what differs. */
import { parseArgs } from 'node:util';
import { PATIENT, startCluster } from '../support/cluster.ts';
import { LivedInCluster } from '../support/lived-in/cluster.ts';
import { startPostgres, testedBin } from '../support/postgres.ts';
import { prepareDatabases, searchSchedules } from './concurrent/search.ts';
import { LIVED_IN_ACTIONS, prepareLivedInTargets } from './lived-in.ts';
import { search, type Search } from './search.ts';
import { prepareTargets } from './target.ts';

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
    /** Runs schedules of concurrent sessions instead of programs. */
    concurrent: { type: 'boolean', default: false },
    /** The number of schedules that run at a time, each in its own database. */
    databases: { type: 'string', default: '4' },
  },
});

const settings = { ...(values.concurrent && PATIENT), session: { workers: Number(values.workers) } };
const options = { asSuperuser: true, relays: false, settings, main: values.main, postgresBin: testedBin };
const [plain, cluster] = await Promise.all([
  startPostgres({ settings: { fsync: 'off' } }),
  values['lived-in'] ? LivedInCluster.start(options) : startCluster(options),
]);
try {
  const targets =
    cluster instanceof LivedInCluster
      ? await prepareLivedInTargets(plain, cluster)
      : await prepareTargets(plain, await cluster.ready());
  const pairs = values.concurrent ? await prepareDatabases(targets, Number(values.databases)) : undefined;
  const end = performance.now() + 60_000 * Number(values.minutes);
  const wanted: Search = {
    firstSeed: Number(values.seed),
    continues: (done) => (values.minutes === undefined ? done < Number(values.programs) : performance.now() < end),
    without: values.without,
    also: values['lived-in'] ? LIVED_IN_ACTIONS : [],
    shown: Number(values.shown),
    report: console.log,
  };
  const { programs, seeds } = await (pairs === undefined ? search(targets, wanted) : searchSchedules(pairs, wanted));
  for (const [kind, all] of seeds) console.log(`${kind}: seeds ${all.join(', ')}`);
  console.log(`${[...seeds.values()].flat().length} of ${programs} programs differ`);
  process.exitCode = seeds.size === 0 ? 0 : 1;
} finally {
  await Promise.all([plain.stop(), cluster.stop()]);
}
