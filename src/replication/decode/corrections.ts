import { LEAST_TIME, READABLE_LEAST_TIME } from '../../catalog/sql/constants.ts';
import type { DataType, Relation } from '../pgoutput/messages.ts';
import { readRowChange, writeRowChange, type Tuple, type Value } from '../pgoutput/tuples.ts';

/** The OIDs of interval and interval[]. */
const INTERVAL_TYPES: ReadonlySet<number> = new Set([1186, 1187]);
const LEAST_TIME_BYTES = Buffer.from(LEAST_TIME);

/** What the corrections must know about a relation. */
export interface CorrectedColumns {
  readonly names: readonly string[];
  /** The positions of the columns that hold intervals. */
  readonly intervals: readonly number[];
}

/**
 * Replaces the texts in a row change from which PostgreSQL would not restore the values.
 *
 * A trigger writes the exact texts of lossy types before the row (catalog/sql/replay/corrections.sql). Its message
 * consists of fields that end with a zero byte. The first is the table's OID. Pairs of a key and a text follow. A key
 * is a column's name after a letter: `o` for the old value, `n` for the new one, and `u` for an unchanged one.
 *
 * Intervals need no trigger, because their text loses nothing. PostgreSQL only fails to parse the least time.
 */
export class Corrections {
  /** The last message for each table, until the table's next change. */
  readonly #pending = new Map<number, ReadonlyMap<string, Buffer>>();
  readonly #intervalTypes = new Set(INTERVAL_TYPES);

  /** Takes a TYPE message. That of a domain has the name of its base type. */
  onType({ oid, schema, name }: DataType): void {
    if (schema === 'pg_catalog' && /^_?interval$/.test(name)) this.#intervalTypes.add(oid);
  }

  describe({ columns }: Relation): CorrectedColumns {
    return {
      names: columns.map(({ name }) => name),
      intervals: columns.flatMap(({ typeOid }, i) => (this.#intervalTypes.has(typeOid) ? [i] : [])),
    };
  }

  /** Takes the content of the trigger's message, and copies it. */
  onMessage(content: Buffer): void {
    const bytes = Buffer.from(content);
    const fields: Buffer[] = [];
    for (let at = 0, end; (end = bytes.indexOf(0, at)) >= 0; at = end + 1) fields.push(bytes.subarray(at, end));
    const texts = new Map<string, Buffer>();
    for (let i = 1; i + 1 < fields.length; i += 2) texts.set(fields[i].toString(), fields[i + 1]);
    const relation = Number(fields.at(0)?.toString());
    if (texts.size === 0) this.#pending.delete(relation);
    else this.#pending.set(relation, texts);
  }

  /** Forgets the messages for rows that were not stored. Call this when the tables may lose their triggers. */
  clear(): void {
    if (this.#pending.size > 0) this.#pending.clear();
  }

  /** Returns the corrected form of an INSERT, UPDATE or DELETE message, or undefined if it needs no correction. */
  apply(id: number, columns: CorrectedColumns, bytes: Buffer, at: number, end: number): Buffer | undefined {
    const texts = this.#pending.size === 0 ? undefined : this.#pending.get(id);
    if (texts !== undefined) this.#pending.delete(id);
    else if (columns.intervals.length === 0 || !bytes.subarray(at, end).includes(LEAST_TIME_BYTES)) return undefined;
    const correct = (tuple: Tuple | undefined, kind: 'o' | 'n'): Tuple | undefined =>
      tuple?.map((value, i): Value => {
        if (!Buffer.isBuffer(value)) return value;
        if (columns.intervals.includes(i))
          return Buffer.from(value.toString('latin1').replaceAll(LEAST_TIME, READABLE_LEAST_TIME), 'latin1');
        const name = columns.names[i];
        return kind === 'n' && texts?.has(`u${name}`) === true ? undefined : (texts?.get(kind + name) ?? value);
      });
    const change = readRowChange(bytes.subarray(at, end));
    return writeRowChange({ ...change, old: correct(change.old, 'o'), row: correct(change.row, 'n') });
  }
}
