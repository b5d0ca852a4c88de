import { assert } from '../../runtime/assert.ts';
import { LARGE_OBJECT_RECORD } from '../decode/transaction-records.ts';
import { Message, readRelation, readRelationId, readTruncate } from '../pgoutput/messages.ts';
import { noRows, type Operation, type RowCounts } from './row-counts.ts';

/** A summary of the records that the other nodes receive for a transaction. Tables are identified by OID. */
export interface SentChanges {
  readonly tables: Map<number, { readonly name: string; readonly rows: RowCounts }>;
  readonly truncated: Set<number>;
  hasLargeObjects: boolean;
}

const ROW_CHANGES: ReadonlyMap<number, Operation> = new Map([
  [Message.insert, 'INSERT'],
  [Message.update, 'UPDATE'],
  [Message.delete, 'DELETE'],
]);

/** The bytes of a row change up to the end of its relation's OID. */
const ROW_HEAD = 5;

/** Summarizes length-prefixed records, which may be split anywhere. It does not assemble the rows. */
export class SentChangesReader {
  readonly #sent: SentChanges = { tables: new Map(), truncated: new Set(), hasLargeObjects: false };
  /** The beginning of a record that cannot be read yet. */
  #rest: Buffer = Buffer.alloc(0);
  /** The bytes of a row that are still to be skipped. */
  #skipped = 0;

  push(chunk: Buffer): void {
    const bytes = this.#rest.length === 0 ? chunk : Buffer.concat([this.#rest, chunk]);
    let at = this.#skipped;
    while (at + 4 < bytes.length) {
      const [length, start] = [bytes.readUInt32BE(at), at + 4];
      const isReadWhole = bytes[start] === Message.relation || bytes[start] === Message.truncate;
      if (start + (isReadWhole ? length : Math.min(length, ROW_HEAD)) > bytes.length) break;
      at = start + length;
      addRecord(this.#sent, bytes, start, at);
    }
    this.#rest = bytes.subarray(at);
    this.#skipped = Math.max(at - bytes.length, 0);
  }

  finish(): SentChanges {
    assert(this.#rest.length === 0 && this.#skipped === 0, 'the audited changes end inside a record');
    return this.#sent;
  }
}

function addRecord(sent: SentChanges, bytes: Buffer, start: number, end: number): void {
  const operation = ROW_CHANGES.get(bytes[start]);
  if (operation !== undefined) {
    const table = sent.tables.get(readRelationId(bytes, start));
    if (table !== undefined) table.rows[operation] += 1;
  } else if (bytes[start] === Message.relation) {
    const { id, schema, name } = readRelation(bytes.subarray(start, end));
    if (!sent.tables.has(id)) sent.tables.set(id, { name: `${schema}.${name}`, rows: noRows() });
  } else if (bytes[start] === Message.truncate) {
    for (const id of readTruncate(bytes.subarray(start, end)).relations) sent.truncated.add(id);
  } else if (bytes[start] === LARGE_OBJECT_RECORD) sent.hasLargeObjects = true;
}
