import { beforeAll, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

const REFUSED = { code: '0A000', hint: expect.stringContaining('regclass') as string };

describe('the OID of a relation', () => {
  const c = useDatabase();

  beforeAll(async () => {
    await c.on(1, 'CREATE TEMP TABLE shifts_oids ()');
    await c.each(
      `CREATE TABLE audited (n int); CREATE VIEW shown AS TABLE audited; CREATE DOMAIN id AS oid;
        CREATE TYPE entry AS (n int, relation id)`,
      'CREATE TABLE stored (one oid, many oid[], wrapped id, entries entry[], n int)',
    );
  });

  it('is refused in an audit trail, which works with the type that the hint names', async () => {
    await c.run(`CREATE TABLE trail (relation oid);
      CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN INSERT INTO trail VALUES (tg_relid); RETURN NULL; END';
      CREATE TRIGGER note AFTER INSERT ON audited EXECUTE FUNCTION note()`);
    expect(await c.refusal(1, 'INSERT INTO audited VALUES (1)')).toMatchObject(REFUSED);
    await c.run('ALTER TABLE trail ALTER relation TYPE regclass');
    for (const node of [1, 2, 3]) await c.on(node, 'INSERT INTO audited VALUES (1)');
    expect(await c.rows(`SELECT count(*) FROM trail WHERE relation = 'audited'::regclass::oid`)).toEqual([['3']]);
  });

  it.each([
    ['one', `'shown'::regclass`],
    ['many', `ARRAY[NULL, 'audited'::regclass::oid]`],
    ['wrapped', `'audited'::regclass::oid`],
    ['entries', `ARRAY[(1, 'audited'::regclass::oid)::entry]`],
  ])('is refused in column %s', async (column, value) => {
    expect(await c.refusal(2, `INSERT INTO stored (${column}) VALUES (${value})`)).toMatchObject(REFUSED);
    const update = `UPDATE stored SET ${column} = ${value}`;
    expect(await c.refusal(3, 'INSERT INTO stored DEFAULT VALUES', update)).toMatchObject(REFUSED);
  });

  it('is accepted for a system catalog, and if a large object has or had the same OID', async () => {
    await c.on(1, `INSERT INTO stored (one, wrapped) VALUES (lo_create('audited'::regclass), 'pg_class'::regclass)`);
    await c.on(1, 'SELECT lo_unlink(one) FROM stored', 'UPDATE stored SET n = 1');
    expect(await c.rows('SELECT wrapped, n FROM stored')).toEqual([['1259', '1']]);
    await c.expectSame();
  });
});
