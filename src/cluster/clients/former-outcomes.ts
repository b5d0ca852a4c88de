import { join } from 'node:path';
import * as z from 'zod';
import { replaceDurably } from '../../runtime/durable-file.ts';
import { readStateFile } from '../../runtime/state-file.ts';
import type { TransactionOutcome } from '../messages.ts';

const FILE = 'former-outcomes.json';

/** The gids of a superseded cluster's last transactions, by whether the survivor's data contains them. */
export const FORMER_OUTCOMES = z.object({ committed: z.array(z.string()), aborted: z.array(z.string()) });
export type FormerOutcomes = z.infer<typeof FORMER_OUTCOMES>;

export const recordFormerOutcomes = (dataDir: string, outcomes: FormerOutcomes): Promise<void> =>
  replaceDurably(join(dataDir, FILE), `${JSON.stringify(outcomes)}\n`);

/** Returns a lookup in the outcomes that `pgmm force-quorum` has recorded. Its first call reads the file. */
export function formerOutcomesIn(dataDir: string): (gid: string) => TransactionOutcome {
  let known: FormerOutcomes | undefined;
  return (gid) => {
    known ??= readStateFile(join(dataDir, FILE), FORMER_OUTCOMES) ?? { committed: [], aborted: [] };
    if (known.committed.includes(gid)) return 'committed';
    return known.aborted.includes(gid) ? 'aborted' : 'unknown';
  };
}
