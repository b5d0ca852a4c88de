import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { buildExposing } from './builds.ts';
import type { ClusterOptions } from './cluster.ts';
import { makeTempDir } from './temp-dir.ts';

let built: Promise<string> | undefined;

/** The options of a cluster that behaves as during the upgrade from the last release, until `finishUpgrade`. */
export async function duringUpgrade(): Promise<Pick<ClusterOptions, 'main' | 'env'>> {
  built ??= buildExposing(['cluster/core/leader-duties.ts', 'commit/core/protocol-version.ts'], makeTempDir('build'));
  return { main: await built, env: { PGMM_TEST_PRELOAD: new URL('held-version.mjs', import.meta.url).href } };
}

export const finishUpgrade = ({ dir }: { readonly dir: string }): void => writeFileSync(join(dir, 'upgraded'), '');
