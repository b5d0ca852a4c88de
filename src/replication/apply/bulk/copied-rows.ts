import type { Statement, TableStatements } from '../rows/statements.ts';
import { ArrayText } from './array-text.ts';
import { insertMany } from './many-rows.ts';

const BACKSLASH = 0x5c;
const TAB = 0x09;
const NEWLINE = 0x0a;
const LETTER_N = 0x4e;

/** The bytes that COPY TO writes as a backslash and b, f, n, r, t or v. */
const ESCAPED: Readonly<Partial<Record<number, number>>> = { 0x62: 8, 0x66: 12, 0x6e: 10, 0x72: 13, 0x74: 9, 0x76: 11 };

function unescaped(data: Buffer, start: number, end: number): Buffer {
  const value = Buffer.allocUnsafe(end - start);
  let length = 0;
  for (let at = start; at < end; at++)
    value[length++] = data[at] === BACKSLASH ? (ESCAPED[data[++at]] ?? data[at]) : data[at];
  return value.subarray(0, length);
}

/** Converts complete rows in COPY's text format into one INSERT statement. */
export function insertCopied(table: TableStatements, data: Buffer): Statement {
  const arrays = table.writtenColumns.map(() => new ArrayText());
  let column = 0;
  let start = 0;
  let hasEscape = false;
  for (let at = 0; at < data.length; at++) {
    const byte = data[at];
    if (byte === BACKSLASH) hasEscape = true;
    if (byte !== TAB && byte !== NEWLINE) continue;
    const array = arrays[column];
    if (!hasEscape) array.range(data, start, at);
    else if (at - start === 2 && data[start] === BACKSLASH && data[start + 1] === LETTER_N) array.null();
    else array.value(unescaped(data, start, at));
    column = byte === TAB ? column + 1 : 0;
    start = at + 1;
    hasEscape = false;
  }
  const sql = insertMany(table);
  return { key: sql, sql, parameters: arrays.map((array) => array.take()) };
}
