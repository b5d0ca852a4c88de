import { createHash, randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdtemp, readdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import type * as z from 'zod';
import { IdentityFile } from '../../cluster/identity/identity.ts';
import { formatNodeIds } from '../../cluster/core/node-list.ts';
import { RESTORE_FILE, RESTORE_SCHEMA } from '../../features/backup/restore-file.ts';
import type { Config } from '../../config/schema.ts';
import { replaceDurably, sync } from '../../runtime/durable-file.ts';
import { readStateFile } from '../../runtime/state-file.ts';
import type { Restoration } from './recovery.ts';

/** The state file in `data_dir` while a restore is in progress. It is renamed to `RESTORE_FILE` at the end. */
const UNFINISHED = 'restore-unfinished.json';

/**
 * Matches the files in `data_dir` that a restore moves aside: the decision log, and the proxy's state that depends on
 * the log or on the data. Other files stay, because they may be the operator's.
 */
const LOG_FILES = new RegExp(
  '^(raft|spool|reclone-request|' +
    String.raw`(identity|history-\d+|bypasses|early-writes|sequences|logical-copy|referee|former-outcomes)\.json)$`,
);

const ASIDE = 'before-restore-';
const SUFFIX = /-r[0-9a-f]{8}$/;

/**
 * Returns the cluster name without the suffix that a restore adds, such as `-r1a2b3c4d`. The result is truncated to
 * leave room for a new suffix within the limit of 32 characters.
 */
export const baseClusterName = (cluster: string): string => cluster.replace(SUFFIX, '').slice(0, 22);

/** Returns a new name for a cluster that continues with the data of `cluster`. */
export const successorName = (cluster: string): string =>
  `${baseClusterName(cluster)}-r${randomBytes(4).toString('hex')}`;

/** Whether a restore of `cluster` could have produced the cluster name `name`. */
export const isRestoredFrom = (name: string, cluster: string): boolean =>
  SUFFIX.test(name) && baseClusterName(name) === baseClusterName(cluster);

/** Moves the decision log and its related files into a new subdirectory of `dataDir`, and returns that directory. */
export async function putLogAside(dataDir: string): Promise<string> {
  const aside = await mkdtemp(join(dataDir, ASIDE));
  const names = (await readdir(dataDir)).filter((name) => LOG_FILES.test(name));
  // Move identity.json last, so that after an interruption it still identifies the cluster of the remaining files.
  names.sort((a, b) => Number(a === 'identity.json') - Number(b === 'identity.json'));
  for (const name of names) await rename(join(dataDir, name), join(aside, name));
  for (const directory of [aside, dataDir]) await sync(directory);
  return aside;
}

/** Returns `dataDir`, followed by the directories into which `putLogAside` has moved former logs. */
export async function logDirectories(dataDir: string): Promise<string[]> {
  const names = existsSync(dataDir) ? await readdir(dataDir) : [];
  return [dataDir, ...names.filter((name) => name.startsWith(ASIDE)).map((name) => join(dataDir, name))];
}

/** Throws if a restore is unfinished, because the decision log and the data do not match until it finishes. */
export function refuseUnfinishedRestore(dataDir: string): void {
  const path = join(dataDir, UNFINISHED);
  if (existsSync(path)) throw new Error(`"pgmm restore" has not finished (${path}): run it again`);
}

/**
 * The state of a restore, persisted in `data_dir`. The restored nodes begin a new decision log under a new cluster
 * name, which is derived from the backup and the recovery target. A node that was restored differently, or not at all,
 * has another cluster name, so the restored nodes refuse it.
 */
export class RestoreState {
  readonly cluster: string;
  /** Whether a restore with this backup and target is already complete, and no proxy has run since. */
  readonly isDone: boolean;
  readonly #former: string;
  readonly #systemIdentifier: string;
  readonly #directory: string;

  constructor({ dataDir, cluster, nodes }: Config, { backup, plan }: Restoration) {
    const unfinished = readStateFile(join(dataDir, UNFINISHED), RESTORE_SCHEMA);
    const hasRun = new IdentityFile(dataDir).current !== undefined;
    const finished = hasRun ? undefined : readStateFile(join(dataDir, RESTORE_FILE), RESTORE_SCHEMA);
    // An earlier attempt may already have renamed the cluster in this node's configuration. Use the original name, so
    // that this node derives the same new name as the other nodes.
    this.#former = (unfinished ?? finished)?.former ?? cluster.name;
    const ids = formatNodeIds(nodes.map(({ id }) => id));
    const facts = [this.#former, ids, backup.systemIdentifier, backup.takenAt, plan.target, ...plan.toCommit];
    const digest = createHash('sha256').update(facts.join('\n')).digest('hex');
    this.cluster = `${baseClusterName(cluster.name)}-r${digest.slice(0, 8)}`;
    this.isDone = unfinished === undefined && finished?.cluster === this.cluster && cluster.name === this.cluster;
    this.#directory = dataDir;
    this.#systemIdentifier = backup.systemIdentifier;
  }

  async begin(): Promise<void> {
    const state: z.infer<typeof RESTORE_SCHEMA> = {
      former: this.#former,
      cluster: this.cluster,
      systemIdentifier: this.#systemIdentifier,
    };
    await replaceDurably(join(this.#directory, UNFINISHED), JSON.stringify(state));
  }

  async finish(): Promise<void> {
    await rename(join(this.#directory, UNFINISHED), join(this.#directory, RESTORE_FILE));
    await sync(this.#directory);
  }
}
