import { WRITER_DETAIL, WRITER_HINT } from '../../../catalog/sql/constants.ts';
import { PgError } from '../../../runtime/errors.ts';
import { quote } from '../../../runtime/sql-text.ts';
import { readRowChange, type RowChange } from '../../pgoutput/tuples.ts';
import { BulkChanges } from '../bulk/bulk-changes.ts';
import { DelayedDeletes, type TableRecord } from './delayed-deletes.ts';
import { ExtraRows } from './extra-rows.ts';
import type { ForeignKeyChecks } from '../foreign-keys/foreign-key-checks.ts';
import { IdentityColumns, sendRow } from './identity-columns.ts';
import { asUpdate, PartitionMoves } from './partition-moves.ts';
import { USE_GENERIC_PLANS, USE_HASH_JOINS, USE_NESTED_LOOPS, USE_CUSTOM_PLANS } from '../planning.ts';
import type { TableSink } from '../roles/role-batch.ts';
import type { ReplayMode, ReplayContext } from '../replay-context.ts';
import type { TableStatements, Statement } from './statements.ts';

/** Turns the row changes of one replay into statements, and checks the row count of each. */
export class RowChanges {
  readonly #context: ReplayContext;
  readonly checks: ForeignKeyChecks;
  readonly #careful: boolean;
  readonly #isDecided: boolean;
  readonly bulk: BulkChanges | undefined;
  readonly deletes = new DelayedDeletes(
    (change) => this.#write(change),
    (sources, target) => {
      if (!this.#isDecided) this.#moves.lockSources(sources, target);
    },
  );
  readonly #moves: PartitionMoves;
  readonly identity: IdentityColumns;
  readonly extraRows: ExtraRows;
  /** True if several of the origin's row changes were combined into one statement. */
  hasBulk = false;
  /** True if an UPDATE assumed that an identity column is unchanged. If the assumption is wrong, it finds no row. */
  assumesIdentity = false;
  /** Describes the first unexpected row count. The attempt then fails, but the next attempt may succeed. */
  rowCountMismatch: string | undefined;

  constructor(
    context: ReplayContext,
    { careful, batching, isDecided }: ReplayMode,
    checks: ForeignKeyChecks,
    beforeLookup: () => Promise<void>,
  ) {
    this.#context = context;
    this.checks = checks;
    this.#careful = careful;
    this.#isDecided = isDecided;
    this.identity = new IdentityColumns(context.role.asProxy);
    this.extraRows = new ExtraRows(context.role.asProxy);
    this.#moves = new PartitionMoves(context.role, context.cache, beforeLookup);
    if (batching !== undefined) {
      this.bulk = new BulkChanges(
        {
          one: (table, change) => this.#send(table, change),
          many: (table, statement, rows, allRows) => this.#sendMany(table, statement, rows, allRows),
          copy: (table, data) => this.#sendCopy(table, data),
        },
        batching,
      );
    }
  }

  /** Adds a change. If this returns a promise, the caller must await it before adding the next change. */
  add(change: TableRecord): Promise<void> | undefined {
    const deleted = this.deletes.add(change);
    return deleted === undefined ? undefined : this.#move(deleted, change);
  }

  async #move(deleted: TableRecord, inserted: TableRecord): Promise<void> {
    const route = this.#isDecided ? undefined : await this.#moves.route(deleted.table, inserted.table);
    if (route === undefined) {
      this.#write(deleted);
      this.#write(inserted);
    } else {
      this.bulk?.flush();
      const statement = route.build(asUpdate(deleted, inserted), this.#careful);
      if (statement.identity !== undefined) this.identity.open(route);
      const sink = this.#sinkFor(inserted.table, 'update', 2, route);
      // A generic plan would lock all partitions.
      sink.once(USE_CUSTOM_PLANS);
      sendRow(sink, statement, (rows) => this.#onRowResult(rows, deleted.table, 'update'));
      sink.once(USE_GENERIC_PLANS);
    }
  }

  /** Adds a change to a batch if possible, and otherwise sends it as a statement of its own. */
  #write({ table, record }: TableRecord): void {
    if (this.bulk?.add(table, record) === true) return;
    this.bulk?.flush();
    this.#send(table, readRowChange(record));
  }

  /**
   * Prepares `table` for a write of `rows`, and returns the sink for the statement. `named` is the table that the
   * statement names: `table` itself, or its ancestor if a row moves between partitions.
   */
  #sinkFor(table: TableStatements, type: RowChange['type'], rows: number | Buffer, named = table): TableSink {
    const { name, info } = table;
    const { ofCheck = null, other = null } = info.writers ?? {};
    if (other !== null && type !== 'delete') throw writesAgain(name, other);
    this.#context.waived.openDomains();
    this.#context.waived.open(name, ofCheck !== null || (info.evaluatesCode === true && this.#context.waived.mayWrite));
    if (info.evaluatesCode === true) this.extraRows.open();
    this.extraRows.expect(rows);
    if (info.deferrable && named.info.access.hasCode) this.#context.waived.openKeys(name);
    this.assumesIdentity ||= type === 'update' && !this.#careful && named.hasHiddenIdentity;
    const sink = this.#context.role.writeRows(named, type);
    if (type === 'update') this.checks.compareKeys(named, sink);
    return sink;
  }

  #send(table: TableStatements, change: RowChange): void {
    let statement = table.build(change, this.#careful);
    let written = 1;
    if (statement.identity !== undefined) {
      // An UPDATE needs a temporary trigger to set an identity column, and adding that trigger can lock a row of
      // pg_class. During catch-up (`#isDecided`), that lock could block another replay that must commit before this
      // one. So catch-up uses DELETE and INSERT instead.
      if (this.#isDecided) [statement, written] = [table.replace(change, this.#careful), 2];
      else this.identity.open(table);
    }
    const { type } = change;
    const check = type === 'insert' ? undefined : (rows: number) => this.#onRowResult(rows, table, type);
    sendRow(this.#sinkFor(table, type, written), statement, check);
  }

  #onRowResult(rows: number, table: TableStatements, type: RowChange['type']): void {
    if (rows === 0) this.rowCountMismatch ??= `row to ${type} not found in ${describeLookup(table)}`;
    if (rows > 1) this.rowCountMismatch ??= `${rows} rows instead of one to ${type} in ${describeLookup(table)}`;
  }

  #sendMany(table: TableStatements, statement: Statement, rows: number, allRows: boolean): void {
    this.hasBulk = true;
    const check = (found: number) => {
      if (found !== rows)
        this.rowCountMismatch ??= `${found} rows instead of ${rows} to change in ${describeLookup(table)}`;
    };
    const sink = this.#sinkFor(table, 'update', rows);
    sink.once(USE_CUSTOM_PLANS);
    if (allRows) {
      sink.once(USE_HASH_JOINS);
      sink.once(statement.sql, statement.parameters, check);
      sink.once(USE_NESTED_LOOPS);
    } else {
      sink.prepared(statement, check);
    }
    sink.once(USE_GENERIC_PLANS);
  }

  #sendCopy(table: TableStatements, data: Buffer): void {
    this.#sinkFor(table, 'insert', data).copy(table, data);
  }

  flush(): void {
    this.deletes.flush();
    this.bulk?.flush();
    this.extraRows.close();
  }
}

/** Names a table and the columns by which replay finds its rows. The client may have no right to read their values. */
function describeLookup({ name, relation, keyColumns }: TableStatements): string {
  return `table ${name}, by columns (${keyColumns.map((i) => quote(relation.columns[i].name)).join(', ')})`;
}

function writesAgain(table: string, writer: string): PgError {
  const message = `a domain, index or generated column of table ${table} calls function ${writer}, which writes rows`;
  return new PgError('0A000', message, { detail: WRITER_DETAIL, hint: WRITER_HINT });
}
