/** `npm run test:matrix [-- 16/22 …]`: runs MATRIX_FILES on pairs of versions of PostgreSQL and Node.js. */
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { TESTED_MAJORS } from '../../src/runtime/postgres-versions.ts';
import { makeTempDir, removeTempDir } from '../support/temp-dir.ts';
import { usesServers, MATRIX_FILES } from './files.ts';
import { hasPassed, type StepResult } from './results.ts';
import { runStep, vitestStep } from './step.ts';
import { finish } from './summary.ts';

const NODE_MAJORS = [20, 22, 24];
/** Each supported version occurs in at least one pair. */
const DEFAULT_PAIRS = TESTED_MAJORS.map((major, at) => `${major}/${NODE_MAJORS.at(at) ?? NODE_MAJORS.at(-1)}`);

function refuse(message: string): never {
  console.error(message);
  process.exit(2);
}

const pairs = process.argv.length > 2 ? process.argv.slice(2) : DEFAULT_PAIRS;
for (const pair of pairs)
  if (!/^[\d.]+\/[\d.]+$/.test(pair)) refuse(`"${pair}" is not a pair of versions, such as ${DEFAULT_PAIRS[0]}`);
if (spawnSync('micromamba', ['--version']).status !== 0) refuse('the matrix needs micromamba to install its programs');

const directory = makeTempDir('matrix');

/** Installs a package from conda-forge, and returns the directory of its programs. */
function install(name: string, version: string): string {
  const prefix = join(directory, name + version);
  const words = ['create', '-y', '-q', '-p', prefix, '--override-channels', '-c', 'conda-forge', `${name}=${version}`];
  if (!existsSync(prefix)) execFileSync('micromamba', words, { stdio: 'inherit' });
  return join(prefix, 'bin');
}

const versionOf = (program: string): string => /[\d.]+/.exec(String(execFileSync(program, ['--version'])))![0];

const results: StepResult[] = [];
const testedNodes = new Set<string>();
try {
  for (const [postgres, node] of pairs.map((pair) => pair.split('/'))) {
    const [postgresBin, nodeBin] = [install('postgresql', postgres), install('nodejs', node)];
    const name = `PostgreSQL ${versionOf(join(postgresBin, 'postgres'))}, Node.js ${versionOf(join(nodeBin, 'node'))}`;
    const files = MATRIX_FILES.filter((file) => usesServers(file) || !testedNodes.has(node));
    const env = {
      PGMM_TEST_POSTGRES_BIN: postgresBin,
      PATH: [nodeBin, postgresBin, process.env['PATH']].join(delimiter),
    };
    testedNodes.add(node);
    console.log(name);
    const result = await runStep(vitestStep(name, files, env));
    results.push(hasPassed(result) ? result : { ...result, name: `${name}: FAILED` });
  }
} finally {
  removeTempDir(directory);
}
finish(results, 'PGMM_TEST_POSTGRES_BIN=DIRECTORY npx vitest run');
