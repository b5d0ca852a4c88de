/** `npm run soak`: see docs/internals/testing.md. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { inspect } from 'node:util';
import { Command, InvalidArgumentError, Option } from 'commander';
import { canAge } from '../support/lived-in/age.ts';
import { LivedInCluster } from '../support/lived-in/cluster.ts';
import { DEBIAN_BIN } from '../support/programs.ts';
import { queryOnce } from '../support/query-once.ts';
import { SHORTEST_JUDGED_MINUTES } from './growth.ts';
import { plotSoak } from './plot.ts';
import { Soak } from './soak.ts';

const LONGEST_STEP_MINUTES = 6;
/** The decision log reaches these limits during the warm-up. With the defaults it would grow for hours. */
const SMALL_LOG = { segment_size: '256kB', retain_entries: 3000 };

const integerFrom =
  (least: number) =>
  (value: string): number => {
    if (!/^\d+$/.test(value) || Number(value) < least)
      throw new InvalidArgumentError(`It must be an integer of at least ${least}.`);
    return Number(value);
  };

const command = new Command('npm run soak --')
  .option('--minutes <n>', 'duration', integerFrom(1), 45)
  .option('--seed <n>', 'chooses the transactions and the faults', integerFrom(0), 1)
  .option('--workers <n>', 'value of session.workers', integerFrom(0), 0)
  .option('--postgres-bin <dir>', 'programs of PostgreSQL', process.env['PGMM_TEST_POSTGRES_BIN'] ?? DEBIAN_BIN)
  .option('--plot <file>', 'SVG file, which is written after each round', 'test-logs/soak.svg')
  .option('--main <file>', 'dist/main.js of another build')
  .addOption(new Option('--stage <defect>', 'add a defect that the run must report').choices(['leak', 'conflicts']))
  .parse();
const { minutes, seed, workers, postgresBin, plot, main, stage } = command.opts<{
  minutes: number;
  seed: number;
  workers: number;
  postgresBin: string;
  plot: string;
  main?: string;
  stage?: 'leak' | 'conflicts';
}>();
if (!canAge(postgresBin)) command.error(`error: there is no pg_resetwal in "${postgresBin}": specify --postgres-bin`);
mkdirSync(dirname(plot), { recursive: true });

async function unlessStuck<Result>(step: Promise<Result>): Promise<Result> {
  const limit = sleep(LONGEST_STEP_MINUTES * 60_000).then(() => {
    throw new Error(`a round has not ended within ${LONGEST_STEP_MINUTES} minutes`);
  });
  return await Promise.race([step, limit]);
}

const servers = await LivedInCluster.start({
  postgresBin,
  main,
  defaultTimers: true,
  settings: { raft: SMALL_LOG, session: { workers }, lease: { enabled: stage !== 'conflicts' } },
  env: { PGMM_TEST_PRELOAD: new URL('report-heap.mjs', import.meta.url).href, PGMM_SOAK_STAGE: stage },
});
const { cluster } = servers;
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void cluster.stop().then(() => process.exit(1)));
const [{ version }] = await queryOnce<{ version: string }>(
  cluster.node(1).postgresUri,
  `SELECT split_part(current_setting('server_version'), ' ', 1) AS version`,
);
const soak = await Soak.start(servers, seed);
const { problems, faultMinutes, measures } = soak;
const caption = (): string =>
  `PostgreSQL ${version}, seed ${seed}: ${soak.transactions} transactions ` +
  `and ${faultMinutes.length} faults in ${soak.minute.toFixed(0)} minutes`;
const draw = (): void =>
  writeFileSync(plot, plotSoak({ caption: caption(), minutes: soak.minute, faultMinutes, series: measures.series }));

console.log(`The cluster runs in ${cluster.dir}. The plot is ${plot}.`);
try {
  for (let round = 1; measures.lastMinute < minutes && problems.length === 0; round++) {
    const progress = await unlessStuck(soak.round(round));
    console.log(`minute ${soak.minute.toFixed(1)}: ${progress}`);
    draw();
  }
  await unlessStuck(soak.finish());
  console.log(`Counters that wrapped around: ${(await servers.wrappedCounters()).join(', ') || 'none'}.`);
} catch (error) {
  problems.push(inspect(error));
}
draw();
console.log([caption(), soak.conflicts.text, ...problems].join('\n'));
if (problems.length > 0) {
  await cluster.end();
  console.log(`FAILED. The data and the logs remain in ${cluster.dir}.`);
} else {
  await servers.stop();
  const growth =
    measures.lastMinute < SHORTEST_JUDGED_MINUTES
      ? `Growth is judged only in runs of ${SHORTEST_JUDGED_MINUTES} minutes or more.`
      : 'Nothing grows steadily.';
  console.log(`Passed. All nodes have each acknowledged write. ${growth}`);
}
// After a failure, clients may still be trying to connect.
process.exit(problems.length === 0 ? 0 : 1);
