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

  it.each(['utf8', 'latin1'])('keeps values whose usual text is lossy or unreadable, in %s', async (encoding) => {
    const [name, least] = [`lossy_${encoding}`, `interval '-9223372036854775808 us'`];
    await copy(
      name,
      encoding,
      `CREATE TABLE documents AS SELECT ARRAY['<?xml version="1.0"?><a/>'::xml], 'a & (b & c)'::tsquery, ${least};
      CREATE TYPE span AS (t interval); CREATE TABLE spans AS SELECT ROW(${least})::span AS s;
      CREATE MATERIALIZED VIEW shown AS TABLE documents; CREATE ROLE ${name}; ALTER TABLE shown OWNER TO ${name}`,
    );
    const copied = await postgres.connect({ database: copyName(name) });
    const { rows } = await copied.query(`
      SELECT d.array[1]::text AS doc, d.tsquery = 'a & (b & c)' AND d.interval = ${least} AND (s).t = ${least} AS same
      FROM (TABLE documents UNION ALL TABLE shown) d, spans`);
    expect(rows).toEqual(Array(2).fill({ doc: '<?xml version="1.0"?><a/>', same: true }));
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
