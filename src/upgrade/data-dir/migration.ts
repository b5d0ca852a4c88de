import type * as z from 'zod';

/** Rewrites one kind of JSON file in `data_dir`. */
export interface Migration {
  /** Matches the names of the files. */
  readonly files: RegExp;
  /** Accepts only the old form, and yields the present one. It must not import the schemas of the present form. */
  readonly upgrade: z.ZodType<object>;
}
