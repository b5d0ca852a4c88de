import { copyIn } from '../reclone/logical-copy/copy-stream.ts';
import { BulkChanges } from '../../replication/apply/bulk/bulk-changes.ts';
import { IdentityColumns, sendRow } from '../../replication/apply/rows/identity-columns.ts';
import { StatementPipeline } from '../../replication/apply/pipeline.ts';
import type { TableSink } from '../../replication/apply/roles/role-batch.ts';
import { RolePipeline } from '../../replication/apply/roles/role-pipeline.ts';
import { tableName, TableStatements } from '../../replication/apply/rows/statements.ts';
import { needsOwner } from '../../replication/apply/roles/table-access.ts';
import { loadTableInfo } from '../../replication/apply/rows/table-info.ts';
import { truncate } from '../../replication/apply/rows/truncate.ts';
import type { Relation } from '../../replication/pgoutput/messages.ts';
import { readRowChange, type RowChange } from '../../replication/pgoutput/tuples.ts';
import type { ServerConnection } from '../../postgres/connection.ts';
import { PgError } from '../../runtime/errors.ts';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';

const STATEMENT_CACHE = 200;

/** Returns a query for the columns of a table's replica identity index, or else of its primary key. */
const keySql = (table: string): string => `
SELECT a.attname FROM (
  SELECT * FROM pg_catalog.pg_index
  WHERE indrelid = ${plainLiteral(table)}::pg_catalog.regclass AND indimmediate AND (indisreplident OR indisprimary)
  ORDER BY indisreplident DESC LIMIT 1
) i JOIN pg_catalog.pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])`;

/** Writes a publisher's changes to the tables of the same names. */
export class SubscribedRows {
  /** The number of rows that an UPDATE or DELETE did not find. PostgreSQL's apply worker skips such changes too. */
  missing = 0;
  readonly #connection: ServerConnection;
  readonly #pipeline: RolePipeline;
  readonly #inserts: BulkChanges;
  readonly #identity: IdentityColumns;
  readonly #tables = new WeakMap<Relation, TableStatements>();
  readonly #keyed = new WeakSet<Relation>();
  #lookups = 0;

  constructor(connection: ServerConnection) {
    this.#connection = connection;
    this.#pipeline = new RolePipeline(new StatementPipeline(connection, STATEMENT_CACHE));
    this.#identity = new IdentityColumns(this.#pipeline);
    this.#inserts = new BulkChanges(
      {
        one: (table, change) => this.#send(table, change),
        many: (table, statement) => this.#sinkFor(table).prepared(statement),
        copy: (table, data) => this.#sinkFor(table).copy(table, data),
      },
      'none',
    );
  }

  async change(relation: Relation, message: Buffer): Promise<void> {
    const table = await this.#table(relation);
    if (!this.#inserts.add(table, message)) this.#send(table, readRowChange(message));
    await this.#awaitCapacity();
  }

  async #awaitCapacity(): Promise<void> {
    await this.#pipeline.room();
    if (this.#pipeline.error !== undefined) throw this.#pipeline.error;
  }

  /** Inserts the output of COPY TO, which comes in chunks of whole rows. Returns the number of rows. */
  async copy(relation: Relation, chunks: AsyncIterable<Buffer>): Promise<number> {
    const table = await this.#table(relation);
    if (needsOwner(table.info.access)) return await this.#copyAsOwner(table, chunks);
    this.#sinkFor(table);
    await this.settle();
    const columns = relation.columns.map(({ name }) => quote(name)).join();
    const copy = copyIn(this.#connection, `COPY ${table.name} ${columns === '' ? '' : `(${columns})`} FROM STDIN`);
    for await (const chunk of chunks) await copy.write(chunk);
    return await copy.finish();
  }

  async #copyAsOwner(table: TableStatements, chunks: AsyncIterable<Buffer>): Promise<number> {
    const generated = table.relation.columns.find((_, at) => !table.writtenColumns.includes(at));
    if (generated !== undefined) throw new PgError('42P10', `column "${generated.name}" is a generated column`);
    let rows = 0;
    for await (const chunk of chunks) {
      for (let at = chunk.indexOf('\n'); at >= 0; at = chunk.indexOf('\n', at + 1)) rows += 1;
      this.#sinkFor(table).copy(table, chunk);
      await this.#awaitCapacity();
    }
    return rows;
  }

  /**
   * Truncates tables without CASCADE. The publisher lists every table that it has truncated, and other local tables
   * must not be affected.
   */
  async truncate(relations: readonly Relation[], restartIdentity: boolean): Promise<void> {
    const tables: TableStatements[] = [];
    for (const relation of relations) tables.push(await this.#table(relation));
    await this.settle();
    await this.#connection.query(`SET CONSTRAINTS ALL IMMEDIATE;
      ${truncate(tables, { restartIdentity, cascade: false, ignoresReferences: false })};
      SET CONSTRAINTS ALL DEFERRED`);
  }

  /** Waits until all changes are written. Also discards the prepared statements, because column types may change. */
  async settle(): Promise<void> {
    this.#inserts.flush();
    this.#identity.close();
    this.#pipeline.forget();
    const error = await this.#pipeline.settle();
    this.#pipeline.begin();
    if (error !== undefined) throw error;
  }

  async #table(relation: Relation): Promise<TableStatements> {
    const known = this.#tables.get(relation);
    if (known !== undefined) return known;
    await this.settle();
    const info = await loadTableInfo(
      this.#connection,
      relation,
      relation.columns.map(({ name }) => name),
    );
    const table = new TableStatements(
      await this.#withLocalKey(relation),
      { ...info, foreignKeys: [] },
      String(++this.#lookups),
    );
    this.#tables.set(relation, table);
    return table;
  }

  /**
   * Chooses the columns by which UPDATE and DELETE find rows, as PostgreSQL's apply worker does. If the publisher's
   * replica identity includes all columns of the local table's key, returns a copy of `relation` with only those
   * columns marked as its key. Otherwise returns `relation` itself.
   */
  async #withLocalKey(relation: Relation): Promise<Relation> {
    const key = (await this.#connection.query(keySql(tableName(relation)))).map(([name]) => name);
    const isSent = (name: string | null): boolean => relation.columns.some((one) => one.key && one.name === name);
    if (key.length === 0 || !key.every(isSent)) return relation;
    const columns = relation.columns.map((column) => ({ ...column, key: key.includes(column.name) }));
    const keyed = { ...relation, columns };
    this.#keyed.add(keyed);
    return keyed;
  }

  #sinkFor({ info }: TableStatements): TableSink {
    return this.#pipeline.forTable(info.access, 'ROW EXCLUSIVE');
  }

  #send(table: TableStatements, change: RowChange): void {
    const oldIsKey = change.oldIsKey || this.#keyed.has(table.relation);
    const statement = table.build({ ...change, oldIsKey }, true);
    if (statement.identity !== undefined) this.#identity.open(table);
    sendRow(this.#sinkFor(table), statement, (rows) => {
      if (rows === 0) this.missing += 1;
    });
  }
}
