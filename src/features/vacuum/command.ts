import * as z from 'zod';
import { quote } from '../../runtime/sql-text.ts';

const TARGET = z.object({ schema: z.string(), name: z.string(), isOnly: z.boolean(), columns: z.array(z.string()) });

/** An ANALYZE or VACUUM, as its origin sends it to the other members. */
export const VACUUM_COMMAND = z.object({
  /** Identifies the run, because the origin repeats its request until the run has ended. */
  id: z.string(),
  /** The log index up to which the receiver must have committed first. */
  dependsOn: z.number(),
  /** The statement with its options, but without tables. */
  each: z.string(),
  /** Undefined for the whole database. */
  targets: z.array(TARGET).optional(),
  role: z.string(),
  sessionRole: z.string(),
  settings: z.record(z.string(), z.string()),
  isCancelled: z.boolean(),
});

export type VacuumCommand = z.infer<typeof VACUUM_COMMAND>;

/** The answer to a command. A run that has failed is answered with its error instead. */
export const VACUUM_PROGRESS = z.object({
  isDone: z.boolean(),
  /** The warnings about tables that SKIP_LOCKED has skipped. Other messages would only repeat those of the origin. */
  skipped: z.array(z.string()),
});

export type VacuumProgress = z.infer<typeof VACUUM_PROGRESS>;

export function formatTarget({ schema, name, isOnly, columns }: z.infer<typeof TARGET>): string {
  const list = columns.length === 0 ? '' : ` (${columns.map(quote).join(', ')})`;
  return `${isOnly ? 'ONLY ' : ''}${quote(schema)}.${quote(name)}${list}`;
}
