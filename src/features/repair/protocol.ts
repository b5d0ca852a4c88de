import * as z from 'zod';

/** The error code of an attempt that changed nothing, and that may succeed with new snapshots. */
export const RETRY = 'retry';

/** The limits for one node's differing rows. Its proxy keeps them in memory, and writes them in one transaction. */
export const MAX_ROWS = 1_000_000;
export const MAX_BYTES = 256 * 2 ** 20;
export const TOO_LARGE =
  `more than ${MAX_ROWS} rows or ${MAX_BYTES / 2 ** 20} MB differ: ` +
  'repair fewer tables or partitions at a time, or reclone the node (docs/how-to/reclone.md)';

export interface Table {
  /** The name with its schema, quoted for SQL. */
  readonly name: string;
  /** The OID on the node that has described the table. */
  readonly oid: number;
  /** A description that is equal on nodes with the same definition. */
  readonly definition: string;
  /** Changes when the table is replaced, truncated or rewritten on this node. */
  readonly storage: string;
  /** Whether a trigger or rule was enabled directly on PostgreSQL, so that it would fire for the proxy's writes. */
  readonly firesOnReplay: boolean;
  /** A deferrable key that PostgreSQL would not check for the proxy's writes. */
  readonly uncheckedKey: string | null;
  readonly columns: readonly {
    readonly name: string;
    readonly isGenerated: boolean;
    /** Whether the column is part of the key by which replay finds a row. */
    readonly isKey: boolean;
    readonly sequence: string | null;
  }[];
}

export const TID = z.string().regex(/^\(\d+,\d+\)$/);

/** One version of a row. `tid` and `version` are its ctid and xmin, and `fields` has the text of each column. */
export const ROW = z.object({
  tid: TID,
  version: z.string().regex(/^\d+$/),
  hash: z.string(),
  fields: z.array(z.string().nullable()),
});
export type Row = z.infer<typeof ROW>;

export const sizeOf = ({ fields }: Row): number => fields.reduce((sum, field) => sum + (field?.length ?? 0) + 8, 0);

/** The rows that one node must delete from a table and insert into it. A changed row is in both lists. */
export interface TableChange {
  readonly table: Table;
  readonly deleted: Row[];
  readonly inserted: Row[];
}

/** The number of rows that a repair has deleted from a table and inserted into it, and the file of the former. */
export interface Applied {
  readonly table: string;
  readonly deleted: number;
  readonly inserted: number;
  readonly file: string | undefined;
}

/** The approximate size of the rows in one message or statement, and their maximum number. */
export const PAGE_BYTES = 2 ** 20;
export const PAGE_ROWS = 2000;

/** Divides rows into pages for one statement each. */
export function* pages(rows: readonly Row[]): Generator<Row[]> {
  for (let start = 0, end = 0; start < rows.length; start = end) {
    for (let size = 0; end < rows.length && end - start < PAGE_ROWS && size < PAGE_BYTES; end++)
      size += sizeOf(rows[end]);
    yield rows.slice(start, end);
  }
}
