import { renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { findBinaries } from '../../src/cli/dev/binaries.ts';
import { runUser } from '../../src/cli/dev/run-user.ts';
import type { ClusterOptions } from './cluster.ts';
import { copyDataDirectory } from './initdb.ts';
import { testedBin } from './postgres.ts';
import { DEBIAN_BIN } from './programs.ts';

/**
 * Returns the options for a cluster in which one node has PostgreSQL 15. A playground accepts only one version, so
 * `dir` gets a script that chooses the server, and restores that node's PG_VERSION after the playground's check.
 */
export async function withOlderNode(dir: string, olderNode: number): Promise<ClusterOptions> {
  const { postgres, initdb, major } = await findBinaries({ bin: testedBin, user: runUser(), print: console.log });
  const script = (name: string, ...lines: string[]): void =>
    writeFileSync(join(dir, name), ['#!/bin/sh', ...lines, ''].join('\n'), { mode: 0o755 });
  script('initdb', `exec '${initdb}' "$@"`);
  script(
    'postgres',
    `[ -e "$2/older" ] || exec '${postgres}' "$@"`,
    'sed -i /max_active_replication_origins/d "$2/pgmm-dev.conf"',
    'cp -f "$2/older" "$2/PG_VERSION"',
    `exec '${DEBIAN_BIN}/postgres' "$@"`,
  );
  async function prepare(dataDir: string, node: number): Promise<void> {
    if (node !== olderNode) return;
    rmSync(dataDir, { recursive: true });
    await copyDataDirectory(DEBIAN_BIN, dataDir);
    renameSync(join(dataDir, 'PG_VERSION'), join(dataDir, 'older'));
    writeFileSync(join(dataDir, 'PG_VERSION'), `${major}\n`);
  }
  return { postgresBin: dir, asSuperuser: true, prepare };
}
