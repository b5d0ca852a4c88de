import { Message, readRelationId } from '../pgoutput/messages.ts';
import type { StatementSink } from './pipeline.ts';

const BEGIN = 'SELECT WHERE multimaster.begin_refill($1::pg_catalog.regclass, $2::pg_catalog.bool)';
const END = 'SELECT multimaster.end_refill($1::pg_catalog.regclass)';

/**
 * Hides the replacement of all rows of a relation from the consumers of change streams
 * (catalog/sql/streams/refill.sql).
 */
export class Refill {
  readonly #sink: StatementSink;
  /** The relation that is being refilled. `id` is the OID of the transfer table that carries its new rows. */
  #open: { readonly id: number; readonly name: Buffer } | undefined;

  constructor(sink: StatementSink) {
    this.#sink = sink;
  }

  get isOpen(): boolean {
    return this.#open !== undefined;
  }

  /**
   * Tries to begin a refill, which empties the relation. After the pipeline has settled, `isOpen` shows whether it
   * began.
   */
  begin(id: number, table: string, isView: boolean): void {
    const name = Buffer.from(table);
    this.#sink.once(BEGIN, [name, Buffer.from(String(isView))], (rows) => {
      if (rows > 0) this.#open = { id, name };
    });
  }

  /** Whether this record ends the refill in progress, because it does not belong to the transfer table. */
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
