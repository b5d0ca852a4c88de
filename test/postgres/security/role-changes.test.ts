import type pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { DDL_PREFIX } from '../../../src/postgres/message-prefixes.ts';
import { loadParser } from '../../../src/sql/text/parser.ts';
import { BOTH_VERSIONS } from '../../support/postgres.ts';
import { ReplicationPair } from '../replication/replication-pair.ts';

describe.each(BOTH_VERSIONS)('a role that is changed from another database, on $name', ({ postgresBin: bin }) => {
  let pair: ReplicationPair;
  let elsewhere: pg.Client;

  beforeAll(async () => {
    await loadParser();
    pair = await ReplicationPair.start({ originBin: bin, targetBin: bin });
    elsewhere = await pair.target.connect({ database: 'template1' });
    await pair.both(`GRANT CREATE ON SCHEMA public TO PUBLIC;
      CREATE FUNCTION who(int) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN current_user; END'`);
  });
  afterEach(() => pair.clear());
  afterAll(async () => {
    await elsewhere.end();
    await pair.stop();
  });

  /** Creates a role and its table of the same name, and replays a row so that the apply session remembers both. */
  async function create(name: string, attributes: string, more = ''): Promise<void> {
    await pair.both(`CREATE ROLE ${name} ${attributes}; SET ROLE ${name};
      CREATE TABLE ${name} (id int PRIMARY KEY, writer text GENERATED ALWAYS AS (who(id)) STORED);
      RESET ROLE; ${more}`);
    await pair.run(`INSERT INTO ${name} VALUES (1)`);
  }

  async function nextWriter(table: string): Promise<string> {
    await pair.run(`INSERT INTO ${table} VALUES (2)`);
    return (await pair.b.query<{ writer: string }>(`SELECT writer FROM ${table} WHERE id = 2`)).rows[0].writer;
  }

  it("has its table's code run under its own rights after NOSUPERUSER", async () => {
    await create('demoted', 'SUPERUSER');
    await elsewhere.query('ALTER ROLE demoted NOSUPERUSER');
    expect(await nextWriter('demoted')).toBe('demoted');
  });

  it("is no longer trusted with a domain in another role's table after NOSUPERUSER", async () => {
    await pair.both(`CREATE ROLE author SUPERUSER; CREATE DOMAIN amount AS int; ALTER DOMAIN amount OWNER TO author;
      CREATE ROLE clerk; CREATE TABLE book (n amount); ALTER TABLE book OWNER TO clerk`);
    await pair.run('INSERT INTO book VALUES (1)');
    await elsewhere.query('ALTER ROLE author NOSUPERUSER');
    await pair.b.query(`ALTER DOMAIN amount ADD CHECK (public.who(VALUE) = 'clerk') NOT VALID`);
    expect(await pair.run('INSERT INTO book VALUES (2)')).toBe(1);
  });

  it('is not mistaken for the role that gets its name', async () => {
    await create('former', '');
    await elsewhere.query('ALTER ROLE former RENAME TO latter; CREATE ROLE former SUPERUSER');
    expect(await nextWriter('former')).toBe('latter');
  });

  it('has its table replayed after NOBYPASSRLS', async () => {
    await create('exempt', 'BYPASSRLS', 'ALTER TABLE exempt ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY');
    await elsewhere.query('ALTER ROLE exempt NOBYPASSRLS');
    // Use a DELETE, because PostgreSQL would reuse the cached plan for another INSERT.
    expect(await pair.run('DELETE FROM exempt')).toBe(1);
  });

  it('has its table replayed after it has lost a membership', async () => {
    await create('helper', 'IN ROLE pg_read_all_data, pg_write_all_data', 'REVOKE ALL ON helper FROM helper');
    await elsewhere.query('REVOKE pg_write_all_data FROM helper');
    expect(await nextWriter('helper')).toBe('helper');
  });

  it.each(['SESSION AUTHORIZATION', 'ROLE'])("loses the proxy's functions in a session after SET %s", async (what) => {
    await elsewhere.query('DROP ROLE IF EXISTS chief; CREATE ROLE chief SUPERUSER');
    const session = await pair.target.connect();
    const call = `SELECT multimaster.emit_message('${DDL_PREFIX}', '')`;
    await session.query(`SET ${what} chief; ${call}`);
    await elsewhere.query('ALTER ROLE chief NOSUPERUSER');
    await expect(session.query(call).finally(() => session.end())).rejects.toMatchObject({
      code: '42501',
      detail: 'Only the proxy can call it.',
    });
  });
});
