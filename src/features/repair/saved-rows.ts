import { randomBytes } from 'node:crypto';
import { mkdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Codec } from '../../postgres/encoding/codec.ts';
import { replaceDurably, sync } from '../../runtime/durable-file.ts';
import { pages, type TableChange } from './protocol.ts';

const ESCAPES: Readonly<Record<string, string>> = { '\\': '\\\\', '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/** Returns a new path in `data_dir` for the rows that a repair deletes from a table. */
export function savedRowsPath(dataDir: string, database: string, table: string): string {
  const time = new Date().toISOString().replaceAll(/[-:]|\.\d+/g, '');
  const name = `${database}.${table}`.replaceAll(/[^\w.]/g, '_');
  return join(dataDir, 'repairs', `${time}-${name}-${randomBytes(4).toString('hex')}.copy`);
}

/**
 * Durably writes the rows to be deleted, as COPY TO with HEADER would: in text format, in the database's encoding, and
 * without generated columns.
 */
export async function saveRows(path: string, { table, deleted }: TableChange, codec: Codec | undefined): Promise<void> {
  const line = (fields: readonly (string | null)[]): string =>
    fields
      .filter((_, at) => !table.columns[at].isGenerated)
      .map((field) => field?.replaceAll(/[\\\n\r\t]/g, (found) => ESCAPES[found]) ?? '\\N')
      .join('\t') + '\n';
  const encode = (text: string): Buffer => codec?.fromUtf8(Buffer.from(text)) ?? Buffer.from(text);
  function* content(): Generator<Buffer> {
    yield encode(line(table.columns.map(({ name }) => name)));
    for (const page of pages(deleted)) yield encode(page.map(({ fields }) => line(fields)).join(''));
  }
  await mkdir(join(path, '..'), { recursive: true, mode: 0o700 });
  await sync(join(path, '../..'));
  // A partly written file must not keep the disk of the decision log full.
  await replaceDurably(path, content()).finally(() => rm(`${path}.new`, { force: true }));
}
