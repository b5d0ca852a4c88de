import { literal } from '../../../runtime/sql-text.ts';
import type { StatementSink } from '../pipeline.ts';

/**
 * Lets a replay write the rows of materialized views. PostgreSQL fills such a view only from its query, so the replay
 * temporarily turns it into a table in pg_class, which no other transaction sees. The new rows can then also be decoded
 * from this node's WAL, for nodes that catch up from it.
 */
export class FilledViews {
  readonly #sink: StatementSink;
  readonly #open = new Set<string>();

  constructor(sink: StatementSink) {
    this.#sink = sink;
  }

  has(name: string): boolean {
    return this.#open.has(name);
  }

  /** Turns a view into a table. Call this before writing its rows. `name` is qualified and quoted. */
  open(name: string): void {
    if (this.#open.has(name)) return;
    this.#open.add(name);
    this.#sink.once(`UPDATE pg_catalog.pg_class SET relkind = 'r', relhasrules = false,
          relreplident = CASE relreplident WHEN 'i' THEN 'i' ELSE 'f' END::"char"
      WHERE oid = ${literal(name)}::pg_catalog.regclass AND relkind = 'm'`);
    this.#sink.once(`SELECT multimaster.set_view_corrections(${literal(name)}, true)`);
  }

  /** Turns the tables back into materialized views. Call this before any statement that depends on their real kind. */
  close(): void {
    for (const name of this.#open) {
      this.#sink.once(`SELECT multimaster.set_view_corrections(${literal(name)}, false)`);
      this.#sink.once(`UPDATE pg_catalog.pg_class SET relkind = 'm', relhasrules = true, relispopulated = true,
          relreplident = CASE relreplident WHEN 'i' THEN 'i' ELSE 'd' END::"char"
        WHERE oid = ${literal(name)}::pg_catalog.regclass AND relkind = 'r'`);
    }
    this.#open.clear();
  }
}
