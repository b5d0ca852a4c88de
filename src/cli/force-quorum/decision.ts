import { existsSync } from 'node:fs';
import { rename } from 'node:fs/promises';
import { join } from 'node:path';
import * as z from 'zod';
import { FORMER_OUTCOMES } from '../../cluster/clients/former-outcomes.ts';
import { commandText } from '../../runtime/command-text.ts';
import { replaceDurably, sync } from '../../runtime/durable-file.ts';
import { readStateFile } from '../../runtime/state-file.ts';

/**
 * The file in `data_dir` that stores the plan that the operator has confirmed. If `pgmm force-quorum` is interrupted
 * and run again, it follows the same plan.
 */
const FILE = 'force-quorum.json';

const DECISION = z.object({
  former: z.string(),
  cluster: z.string(),
  toCommit: z.array(z.string()).readonly(),
  lines: z.array(z.string()).readonly(),
  // Older versions did not record outcomes.
  outcomes: FORMER_OUTCOMES.optional(),
});

export type Decision = z.infer<typeof DECISION>;

export const readDecision = (dataDir: string): Decision | undefined => readStateFile(join(dataDir, FILE), DECISION);

export const recordDecision = (dataDir: string, decision: Decision): Promise<void> =>
  replaceDurably(join(dataDir, FILE), `${JSON.stringify(decision, null, 2)}\n`);

/** Moves the saved plan (force-quorum.json) into `directory` once it is carried out. Returns the file's new path. */
export async function archiveDecision(dataDir: string, directory: string): Promise<string> {
  await rename(join(dataDir, FILE), join(directory, FILE));
  for (const one of [directory, dataDir]) await sync(one);
  return join(directory, FILE);
}

export function refuseUnfinishedDecision(dataDir: string): void {
  if (existsSync(join(dataDir, FILE)))
    throw new Error(`"${commandText('force-quorum')}" has not finished: run it again`);
}
