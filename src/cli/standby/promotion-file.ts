import { existsSync } from 'node:fs';
import { join } from 'node:path';
import * as z from 'zod';
import { commandText } from '../../runtime/command-text.ts';
import { count } from '../../runtime/state-file.ts';

/** The file in `data_dir` that exists from the comparison of the WAL positions until the node has adopted the data. */
export const PROMOTION_FILE = 'promotion.json';
export const PROMOTION = z.object({ primary: count, slot: z.string().nullable() });
export type Promotion = z.infer<typeof PROMOTION>;

export const isPromoting = (dataDir: string): boolean => existsSync(join(dataDir, PROMOTION_FILE));

export function refuseUnfinishedPromotion(dataDir: string): void {
  if (isPromoting(dataDir)) throw new Error(`"${commandText('join')}" has not finished: run it again`);
}
