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

describe('the key of an advisory lock that reaches it through other code', () => {
  const c = useDatabase();
  const BY_OID = { code: '0A000', message: expect.stringContaining('OID') as string };
  const block = (body: string): string =>
    `DO $do$ DECLARE k bigint; r record; rel regclass := 't'; BEGIN ${body}; END $do$`;
  /** The OID of table `t` on node 1, which is also the ID of its only row. */
  let id: number;

  beforeAll(async () => {
    const plpgsql = (head: string, body: string): string =>
      `CREATE FUNCTION ${head} LANGUAGE plpgsql AS $$ BEGIN ${body}; END $$`;
    await c.each(
      'CREATE TABLE t (id int); CREATE TABLE watched (relation regclass); CREATE TABLE guarded (id int)',
      `INSERT INTO watched VALUES ('t')`,
      `CREATE FUNCTION key_of(text) RETURNS bigint LANGUAGE sql AS 'SELECT $1::regclass::oid::bigint'`,
      `CREATE FUNCTION inlined(r regclass) RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_xact_lock(r::int + 7)'`,
      `CREATE FUNCTION outer_one() RETURNS void LANGUAGE sql AS $$ SELECT inlined('t') $$`,
      `CREATE FUNCTION take(k bigint) RETURNS void RETURN pg_advisory_xact_lock(k)`,
      `CREATE FUNCTION atomic(name text) RETURNS void
        BEGIN ATOMIC SELECT pg_advisory_xact_lock(hashoid(to_regclass(name))); END`,
      plpgsql('hash_of(r regclass) RETURNS int', 'RETURN hashtext(r::oid::text)'),
      plpgsql('found(name text, OUT k int)', 'SELECT oid INTO k FROM pg_class WHERE relname = name'),
      plpgsql('name_of(r oid) RETURNS text', 'RETURN r::regclass::text'),
      plpgsql(
        'guard() RETURNS trigger',
        `PERFORM pg_advisory_xact_lock(hashtext(name_of(tg_relid)), new.id), take(new.id);
         EXECUTE format('SELECT pg_advisory_xact_lock_shared(%s) FROM pg_class WHERE oid = %s', new.id, tg_relid);
         RETURN new`,
      ),
      'CREATE TRIGGER guard BEFORE INSERT ON guarded FOR EACH ROW EXECUTE FUNCTION guard()',
      `CREATE VIEW keys AS SELECT 't'::regclass::int AS k`,
      `CREATE VIEW locking AS SELECT pg_try_advisory_xact_lock('t'::regclass::int + 7)`,
    );
    [{ id }] = (await c.on(1, `SELECT 't'::regclass::int AS id`)).rows as { id: number }[];
    await c.on(1, `INSERT INTO t VALUES (${id}); CREATE TABLE orders AS SELECT ${id} AS oid`);
  });

  it.each([
    `SELECT pg_advisory_lock_shared(key_of('t')::int, 0)`,
    `SELECT pg_try_advisory_xact_lock(1, hash_of('t'))`,
    `SELECT pg_advisory_xact_lock(found('t'))`,
    `SELECT pg_advisory_xact_lock(k + 7) FROM key_of('t') k`,
    `SELECT inlined('t')`,
    'SELECT outer_one()',
    `SELECT take(k => key_of('t') + 7)`,
    `SELECT atomic('t')`,
    'SELECT pg_advisory_xact_lock(k + 7) FROM keys',
    'TABLE locking',
    `SELECT true UNION ALL SELECT pg_try_advisory_xact_lock(k + 7) FROM (SELECT oid::int FROM pg_class LIMIT 1) s (k)`,
    'SELECT pg_advisory_xact_lock(relation::int + 7) FROM watched',
    'SELECT pg_advisory_xact_lock(greatest(relation::bigint, 0) << 32) FROM watched',
    'SELECT pg_advisory_xact_lock(k) FROM (SELECT * FROM keys) s',
    'WITH x (k) AS (SELECT tableoid::int FROM t) SELECT pg_try_advisory_lock(x.k + 7) FROM x',
    `SELECT pg_advisory_xact_lock(relid::int) FROM pg_stat_user_tables`,
    `SELECT pg_advisory_xact_lock(attrelid::int, attnum) FROM pg_attribute WHERE attrelid = 't'::regclass`,
    ...[
      `EXECUTE format('SELECT pg_advisory_xact_lock(%s + 7)', rel::oid)`,
      `EXECUTE 'SELECT pg_advisory_xact_lock(hashtext(''' || rel::oid || '''))'`,
      `EXECUTE 'SELECT pg_try_advisory_xact_lock($1 + 7)' INTO r USING rel::int`,
      `EXECUTE format('SELECT pg_advisory_xact_lock(%L::regclass::int + 7)', 't')`,
      `EXECUTE format('SELECT %L::regclass::int + 7', 't') INTO k; PERFORM take(k)`,
      `FOR r IN SELECT tableoid::int AS n FROM t LOOP PERFORM take(r.n); END LOOP`,
      `FOREACH k IN ARRAY ARRAY[rel::int] LOOP PERFORM take(k); END LOOP`,
      `IF true THEN k := rel::int; ELSE k := 1; END IF; PERFORM take(k)`,
      `PERFORM take(CASE WHEN true THEN rel::int END)`,
    ].map(block),
  ])('is refused if it comes from an OID: %s', async (sql) => {
    expect(await c.refusal(1, sql)).toMatchObject(BY_OID);
    const client = await c.connect(2);
    await client.query('BEGIN');
    await expect(client.query({ text: sql, name: 'extended' })).rejects.toMatchObject(BY_OID);
    await client.query('ROLLBACK');
    const held = await client.query(`SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`);
    expect(held.rowCount).toBe(0);
  });

  it.each([
    ['SELECT pg_advisory_xact_lock(#)', '#'],
    [`SELECT pg_advisory_xact_lock('pg_class'::regclass::oid::int, #)`, '1259, #'],
    [`SELECT pg_advisory_xact_lock('pg_class'::regclass::int, id) FROM t`, '1259, #'],
    [`SELECT pg_advisory_xact_lock(id), tableoid FROM t WHERE tableoid = 't'::regclass`, '#'],
    [`SELECT take(id), key_of('t') FROM t`, '#'],
    ['SELECT pg_advisory_xact_lock(hashtext(relation::text), id) FROM watched, t', `hashtext('t'), #`],
    ['SELECT take(k) FROM (SELECT oid AS k FROM orders) s', '#'],
    ['INSERT INTO guarded VALUES (#)', `hashtext('guarded'), #`],
    [block('FOR r IN SELECT tableoid, id FROM t LOOP PERFORM take(r.id); END LOOP'), '#'],
    [block(`EXECUTE format('SELECT pg_advisory_xact_lock(id) FROM %s', rel)`), '#'],
  ])('holds on all nodes if it only equals an OID: %s', async (template, key) => {
    const [sql, probe] = [template, `SELECT pg_try_advisory_xact_lock(${key}) AS got`].map((text) =>
      text.replace('#', String(id)),
    );
    const holder = await c.connect(1);
    for (const one of [sql, 'BEGIN', sql]) await holder.query(one);
    expect((await c.on(2, probe)).rows).toEqual([{ got: false }]);
    await holder.query('COMMIT');
  });
});
