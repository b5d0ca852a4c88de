import { describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

describe('a job', () => {
  const c = useDatabase({ asSuperuser: true });

  it('changes what every node knows of the schema', async () => {
    await c.run(
      'CREATE TABLE t (v text)',
      `CREATE FUNCTION f(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)'`,
      `CREATE FUNCTION g(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN f($1); END'`,
    );
    await c.run('CREATE INDEX CONCURRENTLY i ON t (public.g(v))');
    await c.each(...Array.from({ length: 3 }, () => `INSERT INTO t VALUES ('A')`), 'DROP INDEX CONCURRENTLY i');
    expect(await c.rows('SELECT count(*) FROM t')).toEqual([['3']]);
  });

  it('runs in a transaction if an event trigger must see it', async () => {
    await c.run(
      'CREATE TABLE log (what text)',
      `CREATE FUNCTION e() RETURNS event_trigger LANGUAGE plpgsql AS
        $$BEGIN INSERT INTO log SELECT command_tag FROM pg_event_trigger_ddl_commands() WHERE NOT in_extension; END$$`,
      `CREATE EVENT TRIGGER e ON ddl_command_end WHEN TAG IN ('CREATE INDEX') EXECUTE FUNCTION e()`,
    );
    await c.on(2, 'CREATE TEMP TABLE x (i int)');
    for (const table of ['t (v)', 'x (i)']) await c.on(2, `CREATE INDEX CONCURRENTLY ON ${table}`);
    expect(await c.rows('TABLE log')).toEqual([['CREATE INDEX'], ['CREATE INDEX']]);
  });

  it('is refused instead if that would block the writers of a large table', async () => {
    await c.run(`CREATE TABLE big (i int, v text) WITH (fillfactor = 10)`);
    await c.run(`INSERT INTO big SELECT g, repeat('x', 500) FROM generate_series(1, 2200) g`);
    expect(await c.refusal(1, 'CREATE INDEX CONCURRENTLY ON big (i)')).toMatchObject({ code: '0A000' });
  });
});
