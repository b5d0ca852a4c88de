import { IDENTITY_VALUES } from '../../../catalog/sql/constants.ts';
import type { RowCheck, StatementSink } from '../pipeline.ts';
import type { TableSink } from '../roles/role-batch.ts';
import type { RowStatement, TableStatements } from './statements.ts';

const SET_VALUES = { key: IDENTITY_VALUES, sql: `SELECT pg_catalog.set_config('${IDENTITY_VALUES}', $1, true)` };

/**
 * Lets a replayed UPDATE set columns that are GENERATED ALWAYS AS IDENTITY, by adding a temporary trigger to the table
 * (catalog/sql/replay/identity-columns.sql).
 */
export class IdentityColumns {
  readonly #asProxy: StatementSink;
  /**
   * The tables that have the temporary trigger. They are tracked by OID, because a user's function could rename a
   * table.
   */
  readonly #open = new Set<string>();
  /** Whether a partitioned table was opened, whose triggers are on its partitions. */
  #hasPartitioned = false;

  constructor(asProxy: StatementSink) {
    this.#asProxy = asProxy;
  }

  /**
   * Adds the trigger that sets identity columns. For a statement with `identity` values, call this before obtaining the
   * TableSink that will run it.
   */
  open({ info: { oid, isPartitioned, isThroughAncestor } }: TableStatements): void {
    this.#hasPartitioned ||= isPartitioned === true && isThroughAncestor !== true;
    if (this.#open.has(oid)) return;
    this.#open.add(oid);
    this.#asProxy.once('SELECT multimaster.open_identity($1)', [Buffer.from(oid)]);
  }

  /** Removes the triggers that `open` added. Call this before a schema statement, TRUNCATE or PREPARE. */
  close(): void {
    if (this.#open.size === 0) return;
    if (this.#hasPartitioned) this.#asProxy.once('SELECT multimaster.close_identity()');
    else this.#asProxy.once('SELECT multimaster.close_identity_of($1)', [Buffer.from(`{${[...this.#open].join()}}`)]);
    this.#hasPartitioned = false;
    this.#open.clear();
  }
}

/** Sends the statement with the values of its identity columns, if it has any. */
export function sendRow(sink: TableSink, statement: RowStatement, check?: RowCheck): void {
  if (statement.identity === undefined) return sink.prepared(statement, check);
  sink.prepared({ ...SET_VALUES, parameters: [statement.identity] });
  sink.prepared(statement, check);
  sink.prepared({ ...SET_VALUES, parameters: [Buffer.alloc(0)] });
}
