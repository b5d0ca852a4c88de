import * as z from 'zod';
import { count } from '../../runtime/state-file.ts';
import type { Migration } from './migration.ts';

const STORED = z.looseObject({
  count,
  last: z.looseObject({ database: z.string(), xid: count, tables: z.array(z.string()), at: z.string() }).nullable(),
  listed: z.looseObject({ count }).optional(),
});

/** Only the tables of the last bypass are known. One entry for unknown tables stands for all earlier bypasses. */
function tablesOf({ count: bypasses, last }: z.infer<typeof STORED>): object[] {
  if (last === null) return [];
  const common = { key: null, oid: 0, xid: last.xid, at: last.at, lsn: null };
  const earlier = bypasses > 1 ? [{ ...common, database: null, table: '(tables that could not be decoded)' }] : [];
  return [...earlier, ...last.tables.map((table) => ({ ...common, database: last.database, table }))];
}

/**
 * Adds the list of bypassed tables, which releases up to protocol version 11 do not write. After a downgrade, they
 * preserve the list without updating it, and its count then differs from the file's.
 */
export const BYPASSED_TABLES: Migration = {
  files: /^bypasses\.json$/,
  upgrade: STORED.refine((stored) => stored.listed?.count !== stored.count).transform((stored) => ({
    ...stored,
    listed: { count: stored.count, tables: tablesOf(stored), proofs: [] },
  })),
};
