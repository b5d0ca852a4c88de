import { literal } from '../../runtime/sql-text.ts';
import type { StatementSink } from './pipeline.ts';

/**
 * Materialized views whose rows a transaction brings. PostgreSQL writes into none of them but by their query, so within
 * the transaction they are tables, as others never see. Being tables, their new rows are in this node's WAL as well,
 * for those who read its history.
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

  /** Before a row of it is written. `name` as SQL. */
  open(name: string): void {
    if (this.#open.has(name)) return;
    this.#open.add(name);
    this.#sink
      .once(`UPDATE pg_catalog.pg_class SET relkind = 'r', relhasrules = false, relreplident = CASE relreplident WHEN 'i' THEN 'i' ELSE 'f' END::"char"
      WHERE oid = ${literal(name)}::pg_catalog.regclass AND relkind = 'm'`);
  }

  /** Before anything that has to know them for what they are. */
  close(): void {
    for (const name of this.#open) {
      this.#sink.once(`UPDATE pg_catalog.pg_class SET relkind = 'm', relhasrules = true, relispopulated = true,
          relreplident = CASE relreplident WHEN 'i' THEN 'i' ELSE 'd' END::"char"
        WHERE oid = ${literal(name)}::pg_catalog.regclass AND relkind = 'r'`);
    }
    this.#open.clear();
  }
}
