import * as z from 'zod';
import type { Migration } from './migration.ts';

/** Adds the WAL samples of a history slot, which releases up to protocol version 11 do not write. */
export const WAL_SAMPLES: Migration = {
  files: /^history-\d+\.json$/,
  upgrade: z
    .looseObject({ from: z.number() })
    .refine((stored) => !('samples' in stored))
    .transform((stored) => ({ ...stored, samples: [] })),
};
