import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdtemp, readdir, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { z } from 'zod';
import { IdentityFile } from '../../cluster/identity/identity.ts';
import { nodeNames } from '../../cluster/messages.ts';
import { sync } from '../../reclone/files.ts';
import type { Config } from '../../config/schema.ts';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { readNoted } from '../../runtime/noted.ts';
import type { Restoration } from './recovery.ts';

/** One file in `data_dir`, which is renamed at the end. */
const UNFINISHED = 'restore-unfinished.json';
const FINISHED = 'restore.json';
const NOTED = z.object({ former: z.string(), cluster: z.string() });

/** What the proxy keeps in `data_dir` about its log and its data. Anything else there may be the operator's. */
const OF_THE_LOG =
  /^(raft|spool|reclone-request|(identity|history-\d+|bypasses|sequences|logical-copy|referee)\.json)$/;

const SUFFIX = /-r[0-9a-f]{8}$/;

/** The part of a cluster's name that stays through restores. With the suffix it has 32 characters at most. */
export const familyOf = (cluster: string): string => cluster.replace(SUFFIX, '').slice(0, 22);

/** Whether a restore of this cluster can have given that name. */
export const isRestoredFrom = (name: string, cluster: string): boolean =>
  SUFFIX.test(name) && familyOf(name) === familyOf(cluster);

/** Gives the directory that the log is in now. */
export async function putLogAside(dataDir: string): Promise<string> {
  const aside = await mkdtemp(join(dataDir, 'before-restore-'));
  const names = (await readdir(dataDir)).filter((name) => OF_THE_LOG.test(name));
  // The identity goes last: after an interruption it tells whose log the rest is.
  names.sort((a, b) => Number(a === 'identity.json') - Number(b === 'identity.json'));
  for (const name of names) await rename(join(dataDir, name), join(aside, name));
  for (const directory of [aside, dataDir]) await sync(directory);
  return aside;
}

/** Throws while a restore is half done: log and data do not belong together then. */
export function refuseUnfinishedRestore(dataDir: string): void {
  const path = join(dataDir, UNFINISHED);
  if (existsSync(path)) throw new Error(`"pgmm restore" has not finished (${path}): run it again`);
}

/**
 * What `data_dir` remembers of a restore. The restored nodes begin a new decision log under a new cluster name, which
 * follows from backup and target. So a node that was restored otherwise, or not at all, is refused by the others.
 */
export class RestoreNote {
  readonly cluster: string;
  /** This very restore is complete, and no proxy has run since. */
  readonly isDone: boolean;
  readonly #former: string;
  readonly #directory: string;

  constructor({ dataDir, cluster, nodes }: Config, { backup, plan }: Restoration) {
    const unfinished = readNoted(join(dataDir, UNFINISHED), NOTED);
    const hasRun = new IdentityFile(dataDir).current !== undefined;
    const finished = hasRun ? undefined : readNoted(join(dataDir, FINISHED), NOTED);
    // A second attempt on one node must come to the same name as the first attempt on another.
    this.#former = (unfinished ?? finished)?.former ?? cluster.name;
    const ids = nodeNames(nodes.map(({ id }) => id));
    const facts = [this.#former, ids, backup.systemIdentifier, backup.takenAt, plan.target, ...plan.toCommit];
    const digest = createHash('sha256').update(facts.join('\n')).digest('hex');
    this.cluster = `${familyOf(cluster.name)}-r${digest.slice(0, 8)}`;
    this.isDone = unfinished === undefined && finished?.cluster === this.cluster && cluster.name === this.cluster;
    this.#directory = dataDir;
  }

  async begin(): Promise<void> {
    const noted: z.infer<typeof NOTED> = { former: this.#former, cluster: this.cluster };
    await replaceDurably(join(this.#directory, UNFINISHED), JSON.stringify(noted));
  }

  async finish(): Promise<void> {
    await rename(join(this.#directory, UNFINISHED), join(this.#directory, FINISHED));
    await sync(this.#directory);
  }
}
