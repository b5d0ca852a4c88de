import { describe, expect, it } from 'vitest';
import { useDatabase } from '../support/fixture.ts';

describe('the limits of sizes', () => {
  const c = useDatabase();

  const unions = (count: number): string => `SELECT 1 a${' UNION ALL SELECT 1'.repeat(count)}`;
  const PLACES = {
    'a DO block': (sql: string) => [`DO $do$ BEGIN ${sql}; END $do$`],
    'an SQL function': (sql: string) => [
      `CREATE OR REPLACE FUNCTION migrate() RETURNS void LANGUAGE sql AS $sql$${sql}$sql$`,
      'SELECT migrate()',
    ],
  };

  describe.each(Object.entries(PLACES))('for a schema statement inside %s', (_, statementsFor) => {
    it.each([
      ['54000', '250000 tokens', `SELECT 1 IN (0${',1'.repeat(125_000)})`],
      ['54001', '5000 levels of nesting', unions(5001)],
    ])('fail with %s beyond %s', async (code, limit, query) => {
      const error = await c.refusal(1, ...statementsFor(`CREATE VIEW refused AS ${query}`));
      expect(error?.code).toBe(code);
      expect(error?.message).toContain(`exceeds the limit of ${limit}`);
      expect(await c.rows(`SELECT to_regclass('refused')`)).toEqual([[null]]);
    });

    it('allow the deepest nesting', async () => {
      await c.each(...statementsFor(`CREATE VIEW deepest AS ${unions(5000)}`));
      expect(await c.rows(`SELECT to_regclass('deepest')`)).toEqual([['deepest']]);
      await c.each('DROP VIEW deepest');
    });
  });

  it('refuse a computed schema statement of over 16 MB where it runs', async () => {
    const comment = `EXECUTE format('COMMENT ON SCHEMA long IS %L', repeat('x', 16 << 20))`;
    const error = await c.refusal(1, 'CREATE SCHEMA long', `DO $$ BEGIN ${comment}; RAISE 'accepted'; END $$`);
    expect(error).toMatchObject({ code: '54000', message: 'schema statement exceeds the limit of 16 MB' });
  });
});
