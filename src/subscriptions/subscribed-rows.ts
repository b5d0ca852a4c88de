import { BulkChanges } from '../replication/apply/bulk/bulk-changes.ts';
import { StatementPipeline } from '../replication/apply/pipeline.ts';
import { TableStatements } from '../replication/apply/statements.ts';
import { loadTableInfo } from '../replication/apply/table-info.ts';
import type { Relation } from '../replication/pgoutput/messages.ts';
import { readRowChange, type RowChange } from '../replication/pgoutput/tuples.ts';
import type { ServerConnection } from '../postgres/connection.ts';

const STATEMENT_CACHE = 200;

/** Writes a publisher's changes to the tables of the same names. */
export class SubscribedRows {
  /** Rows to update or delete that were not here. PostgreSQL's own subscriptions pass over them too. */
  missing = 0;
  readonly #connection: ServerConnection;
  readonly #pipeline: StatementPipeline;
  readonly #inserts: BulkChanges;
  readonly #tables = new WeakMap<Relation, TableStatements>();
  #lookups = 0;

  constructor(connection: ServerConnection) {
    this.#connection = connection;
    this.#pipeline = new StatementPipeline(connection, STATEMENT_CACHE);
    this.#inserts = new BulkChanges(
      {
        one: (table, change) => this.#send(table, change),
        many: (_table, statement) => this.#pipeline.prepared(statement),
        copy: (table, data) => this.#pipeline.copy(table.copySql, data),
      },
      'none',
    );
  }

  async change(relation: Relation, message: Buffer): Promise<void> {
    const table = await this.#table(relation);
    if (!this.#inserts.add(table, message)) this.#send(table, readRowChange(message));
    await this.#pipeline.room();
    if (this.#pipeline.error !== undefined) throw this.#pipeline.error;
  }

  /** Never with CASCADE: the publisher names all that it has emptied, and other tables are not its business. */
  async truncate(relations: readonly Relation[], restartsIdentity: boolean): Promise<void> {
    const names: string[] = [];
    for (const relation of relations) names.push((await this.#table(relation)).only);
    await this.settle();
    await this.#connection.query(`SET CONSTRAINTS ALL IMMEDIATE;
      TRUNCATE ${names.join(', ')} ${restartsIdentity ? 'RESTART IDENTITY' : ''}; SET CONSTRAINTS ALL DEFERRED`);
  }

  /** Waits until all is written. Statements are prepared anew afterwards, as the types of columns may change. */
  async settle(): Promise<void> {
    this.#inserts.flush();
    this.#pipeline.forget();
    const error = await this.#pipeline.settle();
    if (error !== undefined) throw error;
  }

  async #table(relation: Relation): Promise<TableStatements> {
    const known = this.#tables.get(relation);
    if (known !== undefined) return known;
    await this.settle();
    const info = await loadTableInfo(this.#connection, relation.schema, relation.name);
    const table = new TableStatements(relation, { ...info, foreignKeys: [] }, String(++this.#lookups));
    this.#tables.set(relation, table);
    return table;
  }

  #send(table: TableStatements, change: RowChange): void {
    this.#pipeline.prepared(table.build(change, true), (rows) => {
      if (rows === 0) this.missing += 1;
    });
  }
}
