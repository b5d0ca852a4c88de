import { Message, readRelationId } from '../../pgoutput/messages.ts';
import type { StatementSink } from '../pipeline.ts';

const BEGIN = 'SELECT WHERE multimaster.begin_refill($1::pg_catalog.regclass, $2::pg_catalog.bool)';
const END = 'SELECT multimaster.end_refill($1::pg_catalog.regclass)';

/**
 * A refill replaces all rows of a relation, after a table rewrite or a refresh of a materialized view. This class hides
 * those row changes from outside consumers of logical decoding, which would not see them on a single server either
 * (catalog/sql/streams/refill.sql).
 */
export class Refill {
  readonly #sink: StatementSink;
  /** The relation whose rows are being replaced. `id` is the OID of the origin's scratch table with the new rows. */
  #open: { readonly id: number; readonly name: Buffer } | undefined;

  constructor(sink: StatementSink) {
    this.#sink = sink;
  }

  get isOpen(): boolean {
    return this.#open !== undefined;
  }

  /**
   * Queues a statement that empties the relation and hides its changes from logical decoding. The statement does
   * nothing unless a consumer other than pgmm has a replication slot. Once it has completed, `isOpen` shows whether the
   * changes are hidden.
   */
  begin(id: number, table: string, isView: boolean): void {
    const name = Buffer.from(table);
    this.#sink.once(BEGIN, [name, Buffer.from(String(isView))], (rows) => {
      if (rows > 0) this.#open = { id, name };
    });
  }

  /**
   * Whether this record ends the refill. The new rows arrive as inserts into the origin's scratch table, so the first
   * record about anything else marks the end.
   */
  isEndedBy(record: Buffer): boolean {
    if (this.#open === undefined || record[0] === Message.type) return false;
    const isOfTable = record[0] === Message.insert || record[0] === Message.relation;
    return !isOfTable || readRelationId(record, 0) !== this.#open.id;
  }

  end(): void {
    if (this.#open !== undefined) this.#sink.once(END, [this.#open.name]);
    this.#open = undefined;
  }
}
