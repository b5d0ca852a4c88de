import { describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

describe('replay beside triggers', () => {
  const c = useDatabase({ asSuperuser: true });

  const rows = async (sql: string): Promise<string[]> => (await c.rows(sql)).map((row) => row.join('|'));

  it('fires triggers that are ENABLE ALWAYS or REPLICA for a client in that role, and for no replay', async () => {
    const when = `WHEN (new.a > 0 AND new.b <> ') EXECUTE FUNCTION ''x')`;
    await c.each(
      'CREATE TABLE fired (what text)',
      `CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.fired VALUES (tg_name); RETURN NULL; END'`,
      'CREATE TABLE firing (a int, b text) PARTITION BY LIST (a)',
      'CREATE TABLE firing_first (b text, a int)',
      'ALTER TABLE firing ATTACH PARTITION firing_first FOR VALUES IN (0, 1)',
      `CREATE TRIGGER always AFTER INSERT ON firing FOR EACH ROW ${when} EXECUTE FUNCTION fire()`,
      'CREATE CONSTRAINT TRIGGER replica AFTER INSERT ON firing INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fire()',
      'CREATE TRIGGER whole BEFORE TRUNCATE ON firing_first EXECUTE FUNCTION fire()',
    );
    const definitions = `SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgrelid::regclass::text ~ '^firing' ORDER BY 1`;
    const before = await rows(definitions);
    const fired = async (...statements: string[]): Promise<string[]> => {
      await c.run('DELETE FROM fired');
      await c.run(...statements);
      return await rows('SELECT what FROM fired ORDER BY 1');
    };
    const [insert, asReplica] = [
      `INSERT INTO firing VALUES (0, ''), (1, '')`,
      'SET LOCAL session_replication_role = replica',
    ];
    await c.each(
      'ALTER TABLE firing ENABLE ALWAYS TRIGGER always, ENABLE REPLICA TRIGGER replica',
      'ALTER TABLE firing_first ENABLE ALWAYS TRIGGER whole',
      'CREATE TABLE firing_later PARTITION OF firing DEFAULT',
    );
    expect(await fired(insert, `INSERT INTO firing VALUES (2, '')`)).toEqual(['always', 'always']);
    expect(await fired(asReplica, insert, 'TRUNCATE firing_later')).toEqual(['always', 'replica', 'replica']);
    expect(await fired(asReplica, 'TRUNCATE firing')).toEqual(['whole']);
    await c.expectSame();
    await c.each(
      'DROP TABLE firing_later',
      'ALTER TABLE firing ENABLE TRIGGER ALL',
      'ALTER TABLE firing_first DISABLE TRIGGER whole',
    );
    expect(await rows(definitions)).toEqual(before);
    expect(await fired(asReplica, insert)).toEqual([]);
  });
});
