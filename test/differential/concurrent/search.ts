import { inDatabase } from '../../support/query-once.ts';
import { runTrials, type Search, type SearchResult, type Trial } from '../search.ts';
import { inSession, OWNER, type Target } from '../target.ts';
import { compare, DEFAULT_PACE } from './compare.ts';
import { generate } from './generate.ts';
import { describeStep, type Step } from './schedule.ts';
import { CALLER } from './schemas.ts';

/** The reference server and the tested target, with a database that runs one schedule at a time. */
export type Pair = readonly Target[];

/** Creates `count` databases on both targets. Schedules mostly wait, so several can run at a time. */
export async function prepareDatabases(targets: readonly Target[], count: number): Promise<Pair[]> {
  const names = Array.from({ length: count }, (_, at) => `schedules_${at}`);
  for (const { superuser } of targets) {
    await inSession(superuser, async (session) => {
      await session.rows(`CREATE ROLE ${CALLER} LOGIN`);
      for (const name of names) await session.rows(`CREATE DATABASE ${name} OWNER ${OWNER}`);
    });
  }
  return names.map((name) =>
    targets.map(({ uri, servers, superuser }) => ({
      uri: (node: number) => inDatabase(uri(node), name),
      servers: servers.map((server) => inDatabase(server, name)),
      superuser: inDatabase(superuser, name),
    })),
  );
}

/** Runs the schedules of consecutive seeds. */
export function searchSchedules(pairs: readonly Pair[], options: Search, pace = DEFAULT_PACE): Promise<SearchResult> {
  const runners = pairs.map((pair) => (seed: number): Trial<Step> => {
    const { schema, schedule } = generate(seed, options.without);
    return {
      program: schedule,
      check: (steps) => compare(pair, schema, steps, pace),
      describe: (steps) => [`schema: ${schema.name}`, ...steps.map(describeStep)],
    };
  });
  return runTrials(runners, options);
}
