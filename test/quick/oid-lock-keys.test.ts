import { beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

const REFUSED = { code: '0A000', hint: expect.stringContaining('TG_TABLE_NAME') as string };

describe('the key of an advisory lock in a trigger', () => {
  const c = useDatabase();

  const define = (body: string): string => `CREATE OR REPLACE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS $$
    DECLARE key bigint; label text; relation regclass := tg_relid; BEGIN ${body}; RETURN new; END $$`;
  const INSERT = 'INSERT INTO t VALUES (1) RETURNING got';

  beforeAll(async () => {
    await c.each(
      'CREATE TABLE t (k int, got bool); CREATE TABLE other (k int)',
      `CREATE FUNCTION take(name text) RETURNS void LANGUAGE plpgsql AS
        'BEGIN PERFORM pg_advisory_xact_lock(hashtext(name)); END'`,
      `CREATE FUNCTION take_named(relation regclass) RETURNS void LANGUAGE plpgsql AS
        'BEGIN PERFORM pg_advisory_xact_lock(hashtext(relation::text)); END'`,
      `CREATE FUNCTION inlined(oid) RETURNS bool LANGUAGE sql AS 'SELECT pg_try_advisory_xact_lock($1::int8 << 32)'`,
      define('NULL'),
      'CREATE TRIGGER guard BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION guard()',
    );
  });

  it.each([
    'new.got := pg_try_advisory_xact_lock(hashtext(TG_RELID::text || new.k))',
    'key := (tg_relid::bigint << 32) + new.k; PERFORM pg_advisory_xact_lock_shared(key)',
    'IF pg_try_advisory_xact_lock(relation::int + 1000000, new.k) THEN NULL; END IF',
    `SELECT c.relname, -c.oid::int INTO STRICT label, key FROM pg_class c WHERE relname = 't';
      PERFORM pg_advisory_xact_lock(key)`,
    `PERFORM take(format('%s/%s', tg_relid, new.k))`,
    'PERFORM inlined(relation)',
  ])('is refused if it is computed from an OID: %s', async (body) => {
    expect(await c.refusal(1, define(body), INSERT)).toMatchObject(REFUSED);
    await c.on(1, define(body));
    expect(await c.refusal(2, INSERT)).toMatchObject(REFUSED);
    expect(await c.refusal(3, 'SELECT 1', INSERT)).toMatchObject(REFUSED);
    await c.on(2, `SELECT take('elsewhere')`);
  });

  it.each([
    'PERFORM pg_advisory_xact_lock(hashtext(tg_relid::regclass::text || new.k))',
    `PERFORM pg_advisory_xact_lock(hashtext(format('%s/%s', relation, new.k)))`,
    'SELECT relname INTO label FROM pg_class WHERE oid = tg_relid; PERFORM take(label)',
    'PERFORM take_named(tg_relid)',
    'key := tg_relid::int; key := new.k; PERFORM pg_advisory_xact_lock(key)',
  ])('is accepted if the OID only finds a name: %s', async (body) => {
    await c.on(1, define(body));
    expect((await c.on(2, INSERT)).rowCount).toBe(1);
  });

  it('excludes other nodes when it follows the hint', async () => {
    await c.on(1, define('new.got := pg_try_advisory_xact_lock(hashtext(tg_table_name || new.k))'));
    const holder = await c.connect(1);
    await holder.query('BEGIN');
    expect((await holder.query(INSERT)).rows).toEqual([{ got: true }]);
    expect((await c.on(2, INSERT)).rows).toEqual([{ got: false }]);
    await holder.query('COMMIT');
  });

  it('is refused in a DO block too', async () => {
    const block = `DO $$ BEGIN PERFORM pg_advisory_xact_lock(hashtext('t'::regclass::oid::text)); END $$`;
    expect(await c.refusal(1, block)).toMatchObject(REFUSED);
  });
});
