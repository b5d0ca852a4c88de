import * as z from 'zod';
import { UNKNOWN_OID, UNKNOWN_TABLES } from '../replication/decode/undecodable.ts';
import { parseLsn } from '../runtime/ids.ts';
import { count } from '../runtime/state-file.ts';

const LSN = z.string().regex(/^[0-9A-F]+\/[0-9A-F]+$/i);

/**
 * The last bypass of one table. The database's key and the table's OID identify the table, because another table or
 * database can take over its name. `lsn` is the end of the commit record. A null stands for an unknown value.
 */
export const BYPASSED_TABLE = z.object({
  key: z.string().nullable(),
  oid: count,
  database: z.string().nullable(),
  table: z.string(),
  xid: count,
  at: z.string(),
  lsn: LSN.nullable(),
});
export type BypassedTable = z.infer<typeof BYPASSED_TABLE>;

/**
 * The proof that a table was equal on all nodes in some snapshot. A null `oid` stands for all tables of the database.
 * The snapshot showed every commit up to `lsn`, except those of the transactions in `running`.
 */
export const PROOF = z.object({
  key: z.string(),
  oid: count.nullable(),
  lsn: LSN,
  running: z.array(count),
  /** Any node's data contains the repair if it has committed a log entry after this index. */
  index: count,
});
export type Proof = z.infer<typeof PROOF>;

/** The maximum number of tables that are listed by name. It bounds the file's size, and how often it is flushed. */
const MAX_TABLES = 100;

const isSameTable = (a: BypassedTable, b: BypassedTable): boolean =>
  a.key === b.key && a.oid === b.oid && a.table === b.table;

/** Returns the list with `added` at its end, in place of any earlier bypass of the same table. */
export function withTable(tables: readonly BypassedTable[], added: BypassedTable): BypassedTable[] {
  const hasRoom = tables.length < MAX_TABLES || tables.some((one) => isSameTable(one, added));
  const entry = hasRoom ? added : { ...added, oid: UNKNOWN_OID, table: UNKNOWN_TABLES };
  return [...tables.filter((one) => !isSameTable(one, entry)), entry];
}

/** Whether a comparison has seen the bypass, and has found its table equal on all nodes. */
export const isProven = ({ key, oid, xid, lsn }: BypassedTable, proofs: readonly Proof[]): boolean =>
  proofs.some(
    (proof) =>
      proof.key === key &&
      (proof.oid ?? oid) === oid &&
      (lsn === null || parseLsn(lsn) <= parseLsn(proof.lsn)) &&
      !proof.running.includes(xid),
  );
