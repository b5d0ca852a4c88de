// The step of the build that records the Git commit for src/cluster/build.ts.
import { spawnSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';

/** `git archive` replaces this text with the commit; see .gitattributes. */
const ARCHIVED = '$Format:%H$';

function findCommit() {
  if (process.env.PGMM_COMMIT) return process.env.PGMM_COMMIT;
  if (!ARCHIVED.startsWith('$')) return ARCHIVED;
  // Without this check, git would describe another project's repository in a parent directory.
  if (!existsSync('.git')) return 'unknown';
  const words = ['describe', '--always', '--exclude=*', '--abbrev=40', '--dirty=-modified'];
  const { status, stdout, stderr, error } = spawnSync('git', words, { encoding: 'utf8' });
  if (status === 0) return stdout.trim();
  console.warn(`could not determine the commit: ${error?.message ?? stderr}`);
  return 'unknown';
}

writeFileSync('dist/commit.txt', `${findCommit().replace(/^([\da-f]{8})[\da-f]{32}/, '$1')}\n`);
