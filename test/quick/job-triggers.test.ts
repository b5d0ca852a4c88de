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

describe('REFRESH MATERIALIZED VIEW CONCURRENTLY', () => {
  const c = useDatabase({ asSuperuser: true });
  const REFRESH = 'REFRESH MATERIALIZED VIEW CONCURRENTLY "V"';

  it('fires event triggers once, and leaves the same rows on all nodes', async () => {
    await c.run(
      'CREATE TABLE log (what text)',
      'CREATE MATERIALIZED VIEW "V" AS SELECT 1 AS id, random() AS r',
      'CREATE UNIQUE INDEX ON "V" (id)',
      `CREATE FUNCTION e() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN
        IF tg_event = 'ddl_command_start' THEN INSERT INTO public.log VALUES ('start');
        ELSE INSERT INTO public.log SELECT object_identity FROM pg_event_trigger_ddl_commands(); END IF; END$$`,
      ...['start', 'end'].map(
        (at) => `CREATE EVENT TRIGGER e_${at} ON ddl_command_${at} WHEN TAG IN ('REFRESH MATERIALIZED VIEW')
          EXECUTE FUNCTION e()`,
      ),
    );
    const client = await c.connect(2);
    const prepared = { name: 'refresh', text: REFRESH };
    for (const query of [REFRESH, prepared, `BEGIN; ${REFRESH}; COMMIT`, `BEGIN; ${REFRESH}; ROLLBACK`]) {
      const before = await c.rows('TABLE "V"');
      await client.query(query);
      const after = await c.rows('TABLE "V"');
      expect(after[0][1] === before[0][1]).toBe(typeof query === 'string' && query.endsWith('ROLLBACK'));
    }
    const counts = 'SELECT what, count(*) FROM log GROUP BY 1 ORDER BY 1';
    const fired = [
      ['public."V"', '3'],
      ['start', '3'],
    ];
    expect(await c.rows(counts)).toEqual(fired);

    await c.run('ALTER EVENT TRIGGER e_start DISABLE', 'ALTER EVENT TRIGGER e_end DISABLE');
    expect((await client.query(prepared)).command).toBe('REFRESH');
    expect(await c.rows(counts)).toEqual(fired);
  });
});
