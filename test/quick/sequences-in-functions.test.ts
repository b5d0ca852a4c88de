import { afterEach, describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

const c = useDatabase();
const next = async (node: number, name: string): Promise<number> =>
  Number((await c.on(node, `SELECT nextval('${name}') AS n`)).rows[0]['n']);

afterEach(() => c.on(1, 'DROP SCHEMA s CASCADE'));

describe('RESTART applies only to the sequence that it names', () => {
  const SCHEMA = `CREATE SCHEMA s; CREATE SEQUENCE s.used AS int CACHE 5; CREATE SEQUENCE s.other;
    CREATE SEQUENCE s."a.b(" AS int CACHE 5; CREATE SEQUENCE s.restart AS int CACHE 5;
    CREATE TABLE s.t (a int GENERATED ALWAYS AS IDENTITY (CACHE 5), b int GENERATED ALWAYS AS IDENTITY)`;

  it.each([
    ['s.used', `DO 'BEGIN ALTER SEQUENCE s.used AS bigint; ALTER SEQUENCE s.other RESTART; END'`, false],
    ['s.used', `DO $$BEGIN EXECUTE 'ALTER SEQUENCE s.other RESTART; ALTER SEQUENCE s.used CACHE 6'; END$$`, false],
    ['s."a.b("', `DO 'BEGIN ALTER SEQUENCE s."a.b(" CACHE 6; ALTER SEQUENCE s.other RESTART; END'`, false],
    ['s.restart', 'ALTER SEQUENCE s.restart CACHE 6', false],
    ['s.t_a_seq', 'ALTER TABLE s.t ALTER a SET CACHE 6, ALTER b RESTART', false],
    ['s.used', `DO 'BEGIN ALTER SEQUENCE s.other CACHE 6; ALTER SEQUENCE s.used /* a; b */ RESTART; END'`, true],
    ['s.t_a_seq', 'ALTER TABLE s.t ALTER b SET CACHE 6, ALTER a SET CACHE 6 RESTART', true],
  ])('%s in %s', async (name, statement, restarts) => {
    await c.on(1, SCHEMA);
    const before = await next(2, name);
    await c.on(1, statement);
    if (restarts) expect(await next(1, name)).toBe(1);
    else expect(await next(2, name)).toBeGreaterThan(before);
  });
});

describe('a DO block that goes through the sequences', () => {
  const SCHEMA = 'CREATE SCHEMA s; CREATE TABLE s.t (id serial); INSERT INTO s.t DEFAULT VALUES';
  const advancing = (read: string): string => `DO $$ DECLARE one regclass; at bigint; BEGIN
    FOR one IN SELECT seqrelid FROM pg_sequence LOOP ${read}; IF at < 3 THEN PERFORM setval(one, 3); END IF; END LOOP;
  END $$`;
  const DYNAMIC = `EXECUTE format('SELECT last_value FROM %s', one) INTO at`;

  it.each([DYNAMIC, 'SELECT last_value INTO at FROM pg_sequences'])('reads their positions by %s', async (read) => {
    await c.on(1, SCHEMA);
    await c.on(2, advancing(read));
    expect(await next(1, 's.t_id_seq')).toBe(4);
  });

  it('reads the positions of many', async () => {
    await c.on(1, SCHEMA, ...Array.from({ length: 40 }, (_, n) => `CREATE SEQUENCE s.q${n}`));
    await c.on(3, `SELECT setval('s.q39', 9)`);
    await c.on(2, advancing(DYNAMIC));
    expect([await next(1, 's.q0'), await next(1, 's.q39')]).toEqual([4, 10]);
  });
});
