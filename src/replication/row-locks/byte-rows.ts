import type { ServerConnection } from '../../postgres/connection.ts';
import { readDataRowBytes } from '../../wire/backend-messages.ts';
import { Backend } from '../../wire/codes.ts';

export type ByteRow = (Buffer | null)[];

/** Sends one request, and returns its rows without decoding their values. */
export function byteRows(connection: ServerConnection, request: Buffer, isBinary = false): Promise<ByteRow[]> {
  return new Promise((resolve, reject) => {
    const rows: ByteRow[] = [];
    connection.request(request, {
      isBinary,
      message: (type, bytes, start, end) => {
        if (type === Backend.dataRow) rows.push(readDataRowBytes(bytes.subarray(start, end)));
      },
      done: (error) => (error === undefined ? resolve(rows) : reject(error)),
    });
  });
}
