import * as z from 'zod';

/** A user-defined tablespace. pg_default and pg_global are excluded, because they are in the data directory. */
export interface Tablespace {
  readonly oid: string;
  readonly name: string;
  /** The absolute path on the server that has the tablespace. */
  readonly location: string;
}

/** Lists the user-defined tablespaces, as the rows that `readTablespaces` expects. */
export const TABLESPACES = `SELECT oid::pg_catalog.text, spcname, pg_catalog.pg_tablespace_location(oid)
FROM pg_catalog.pg_tablespace WHERE spcname NOT IN ('pg_default', 'pg_global') ORDER BY 1`;

const format = z.array(z.tuple([z.string().regex(/^\d+$/), z.string(), z.string()]));

export function readTablespaces(rows: unknown): readonly Tablespace[] {
  return format.parse(rows).map(([oid, name, location]) => ({ oid, name, location }));
}
