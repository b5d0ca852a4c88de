/** `npm run regress`: PostgreSQL's own tests through a proxy, compared with the list of expected differences. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { Command, Option } from 'commander';
import { parse } from 'yaml';
import { AUDIT_ALL, FEW_CLIENTS, program, startCluster, type TestCluster } from '../support/cluster.ts';
import { DEBIAN_BIN } from '../support/programs.ts';
import { inDatabase, queryOnce } from '../support/query-once.ts';
import type { ClusterNode } from '../support/running-cluster.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { countDifferences, forVersion, surprises, type Listed } from './differences.ts';
import { pgConfig, prepareSuites, runSuite, scheduledTests, SUITES, type Suite } from './suites.ts';

const command = new Command('regress')
  .argument('<tree>', "PostgreSQL's source, of the same minor version as the programs")
  .argument('[tests...]', 'the tests to run, with those that they depend on (default: all)')
  .option('--postgres-bin <dir>', "PostgreSQL's programs", DEBIAN_BIN)
  .addOption(new Option('--suite <names...>').choices(Object.keys(SUITES)).default(Object.keys(SUITES)))
  .parse();
const [tree, ...named] = command.args;
const { postgresBin: bin, suite: suites } = command.opts<{ postgresBin: string; suite: Suite[] }>();

if (!existsSync(`${tree}/src/test/regress`)) command.error(`error: ${tree} has no folder src/test/regress`);
const scheduled = new Map(suites.map((suite) => [suite, scheduledTests(tree, suite)]));
const unknown = named.filter((name) => ![...scheduled.values()].flat().includes(name));
if (unknown.length > 0) command.error(`error: no schedule has the test ${unknown.join(', ')}`);

const major = /\d+/.exec(pgConfig(bin, '--version'))![0];
const list = 'test/regress/expected.yaml';
const listed = parse(readFileSync(list, 'utf8')) as Record<Suite, Record<string, Listed>>;
const expected = { regress: forVersion(listed.regress, major), isolation: forVersion(listed.isolation, major) };

/** Returns the differences between the nodes that `pgmm verify` finds, if any. */
function verify({ dir }: TestCluster): string[] {
  const { status, stdout, stderr } = spawnSync(process.execPath, [...program(false), 'verify', '--dir', dir], {
    encoding: 'utf8',
  });
  return status === 0 ? [] : [`pgmm verify has failed:\n${stdout}${stderr.slice(-500)}`];
}

/** The test "temp" expects a PREPARE TRANSACTION to fail, and does not end the transaction if it succeeds. */
async function rollBackPrepared({ uri }: ClusterNode): Promise<void> {
  const prepared = await queryOnce<{ database: string; gid: string }>(
    uri,
    'SELECT database, quote_literal(gid) AS gid FROM pg_prepared_xacts',
  );
  for (const { database, gid } of prepared) await queryOnce(inDatabase(uri, database), `ROLLBACK PREPARED ${gid}`);
}

async function check(suite: Suite, tests: readonly string[], directory: string): Promise<string[]> {
  const options = { ...FEW_CLIENTS, postgresBin: bin, asSuperuser: true, relays: false, env: AUDIT_ALL };
  const cluster = await startCluster(options);
  try {
    await cluster.ready();
    const diffs = await runSuite({ suite, tests, bin, directory, uri: cluster.node(1).uri });
    writeFileSync(`test-logs/${suite}-${major}.diffs`, diffs);
    const counts = countDifferences(diffs, expected[suite]);
    console.log(
      `${suite}: ${tests.length - counts.size} of ${tests.length} pass; see test-logs/${suite}-${major}.diffs`,
    );
    await rollBackPrepared(cluster.node(1));
    return [...surprises(tests, counts, expected[suite]), ...verify(cluster)];
  } finally {
    await cluster.stop();
  }
}

const directory = makeTempDir('regress');
try {
  mkdirSync('test-logs', { recursive: true });
  prepareSuites(tree, bin, directory);
  for (const [suite, all] of scheduled) {
    const omitted = Object.entries(expected[suite]).flatMap(([name, { lines }]) => (lines === undefined ? name : []));
    const tests = all.filter((name) => (named.length === 0 ? !omitted.includes(name) : named.includes(name)));
    if (named.length === 0 && omitted.length > 0) console.log(`${suite}: omitting ${omitted.join(', ')}`);
    if (tests.length === 0) continue;
    const problems = await check(suite, tests, directory);
    const verdict = problems.length === 0 ? 'all differences are in' : 'not as in';
    console.log([`${suite}: ${verdict} ${list}`, ...problems].join('\n  '));
    if (problems.length > 0) process.exitCode = 1;
  }
} finally {
  removeTempDir(directory);
}
