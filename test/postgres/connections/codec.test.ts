/** The proxy's conversion to UTF-8 is reversible, and is PostgreSQL's own wherever that is reversible. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { MODULES } from '../../../src/catalog/sql/library.ts';
import { ServerConnection, type ConnectionOptions } from '../../../src/postgres/connection.ts';
import { ControlClient } from '../../../src/postgres/control-client.ts';
import { copyIn } from '../../../src/features/reclone/logical-copy/copy-stream.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';

let postgres: TestPostgres;
beforeAll(async () => void (postgres = await startPostgres()));
afterAll(() => postgres.stop());

const range = (first: number, last: number): string[] =>
  Array.from({ length: last - first + 1 }, (_, i) => (first + i).toString(16));
const SINGLE = range(0x80, 0xff).join('');
const plane = (prefix: string): string =>
  range(0xa1, 0xfe)
    .flatMap((a) => range(0xa1, 0xfe).map((b) => prefix + a + b))
    .join('');

describe.each([
  ['WIN1252', SINGLE],
  ['ISO_8859_8', SINGLE],
  ['EUC_JP', `${plane('')}8eb1${plane('8f')}`],
  // PostgreSQL converts these pairs of characters back to one character each.
  ['EUC_JIS_2004', `${plane('')}a9dcabdc20abe4abe0`],
  ['EUC_KR', plane('')],
  ['EUC_TW', `8ea1c4a1c4a1${plane('8ea2')}`],
  ['MULE_INTERNAL', '81e94192c6fc'],
])('a database in %s', (encoding, hex) => {
  const bytes = Buffer.from(hex, 'hex');
  const options = (database: string): ConnectionOptions => ({
    host: '127.0.0.1',
    port: postgres.port,
    user: 'postgres',
    database,
    applicationName: 'test',
  });
  let client: ControlClient;
  let text: string;
  const value = async <Value>(sql: string, ...values: unknown[]): Promise<Value> =>
    (await client.ask<{ value: Value }>(`SELECT ${sql} AS value`, values)).rows[0].value;

  beforeAll(async () => {
    const admin = await postgres.connect();
    await admin.query(`CREATE DATABASE "${encoding}" TEMPLATE template0 ENCODING '${encoding}' LOCALE 'C'`);
    await admin.end();
    client = new ControlClient(options(encoding));
    await client.connect();
    await client.ask(
      `CREATE SCHEMA multimaster; CREATE TABLE public.t (v text); ${MODULES['base/encodings.sql'].install!}`,
    );
    text = await value('convert_from($1, $2)', bytes, encoding);
  });
  afterAll(() => client.end());

  it('gets back each character that it has sent', async () => {
    expect(await value('convert_to($1, $2) = $3', text, encoding, bytes)).toBe(true);
  });

  if (encoding === 'EUC_JP') {
    it('accepts a code point that PostgreSQL converts in one direction only', async () => {
      expect(await value(`$1 = convert_from($2, 'UTF8')`, '¦', Buffer.from('¦'))).toBe(true);
    });
  }

  it('converts in SQL as the proxy does', async () => {
    expect((await value<Buffer>('multimaster.to_utf8($1)', text)).equals(Buffer.from(text))).toBe(true);
    expect(await value('multimaster.from_utf8($1) = $2', Buffer.from(text), text)).toBe(true);
  });

  it('refuses a character that it does not have, and continues', async () => {
    const refused = { sqlstate: encoding === 'MULE_INTERNAL' ? '0A000' : '22P05' };
    await expect(value('$1::text', '😀')).rejects.toMatchObject(refused);
    await expect(value(`'😀'`)).rejects.toMatchObject(refused);
    expect(await value('1')).toBe(1);
  });

  it('reports an error about such text with its own SQLSTATE', async () => {
    const message = `invalid input syntax for type integer: "${text}"`;
    await expect(value('$1::int', text)).rejects.toMatchObject({ sqlstate: '22P02', message });
  });

  it('accepts COPY data that is split inside a character', async () => {
    const connection = await ServerConnection.connect(options(encoding));
    const copy = copyIn(connection, 'COPY public.t FROM STDIN');
    await copy.write(Buffer.from(text).subarray(0, 1));
    await copy.write(Buffer.from(text).subarray(1));
    await copy.finish().finally(() => connection.end());
    expect(await value('(SELECT v = $1 FROM public.t)', text)).toBe(true);
  });
});
