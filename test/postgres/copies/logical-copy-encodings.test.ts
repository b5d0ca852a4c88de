import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { installCatalog } from '../../../src/catalog/install.ts';
import { copyName } from '../../../src/features/reclone/logical-copy/names.ts';
import { literal } from '../../../src/runtime/sql-text.ts';
import { loadCopy } from '../../support/logical-copy.ts';
import { installedBin, startPostgres, type TestPostgres } from '../../support/postgres.ts';

describe.skipIf(installedBin === undefined)('encodings in a logical copy', () => {
  let postgres: TestPostgres;

  beforeAll(async () => {
    postgres = await startPostgres({ bin: installedBin });
  });
  afterAll(() => postgres.stop());

  /** Creates a database and copies it. Each `%` in `contents` stands for the byte 0xfc. */
  async function copy(database: string, encoding: string, contents: string): Promise<void> {
    const admin = await postgres.connect();
    await admin.query(`CREATE DATABASE ${database} TEMPLATE template0 ENCODING ${encoding} LOCALE 'C'`);
    const source = await postgres.connect({ database });
    await source.query(`DO $$ BEGIN EXECUTE replace(${literal(contents)}, '%', chr(252)); END $$`);
    await installCatalog(source, { nodeId: 1, stride: 16 });
    await (await loadCopy(postgres, postgres, database)).finish();
  }

  it.each(['sql_ascii', 'latin1'])('keeps the names and rows of %s', async (name) => {
    await copy(name, name, `CREATE DOMAIN "ö" AS text; CREATE TABLE "ä" AS SELECT '%'::"ö" AS "é"`);
    const copied = await postgres.connect({ database: copyName(name) });
    expect((await copied.query('SELECT ascii("é") FROM "ä"')).rows).toEqual([{ ascii: 252 }]);
  });

  it.each([
    ['tables', 'CREATE TABLE "t%" ()', 'public."t\ufffd"'],
    ['types', 'CREATE TYPE "e%" AS ENUM ()', 'e\ufffd in database "types"'],
    ['bodies', `CREATE FUNCTION f() RETURNS text RETURN '%'`, 'f() in database "bodies"'],
    ['objects', `SELECT lo_create(7); COMMENT ON LARGE OBJECT 7 IS '%'`, '7'],
  ])('refuses %s that are not valid UTF-8', async (name, contents, object) => {
    await expect(copy(name, 'sql_ascii', contents)).rejects.toThrow(`a logical copy cannot include object ${object}, `);
  });
});
