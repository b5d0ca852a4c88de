import * as z from 'zod';

/** The file in `data_dir` that describes the last finished `pgmm restore`. */
export const RESTORE_FILE = 'restore.json';

/** `cluster` is derived from the backup and the target. Older versions did not write `systemIdentifier`. */
export const RESTORE_SCHEMA = z.object({
  former: z.string(),
  cluster: z.string(),
  systemIdentifier: z.string().optional(),
});
