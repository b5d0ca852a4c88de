import { describe, expect, it } from 'vitest';
import { beside } from '../../differential/interleaved/pair.ts';
import { ROUND, searchPairs } from '../../differential/interleaved/search.ts';
import { SWAP_SCHEMAS } from '../../differential/interleaved/subjects.ts';
import { describeOutcome, Testbed } from '../../differential/interleaved/testbed.ts';
import { numberFrom, RUN_SEED } from '../../support/seed.ts';

/** Two rounds, so that a node is away in one. */
const PAIRS = numberFrom('PGMM_PAIRS', 2 * ROUND);

const SEARCHED = `CREATE TEXT SEARCH DICTIONARY d (TEMPLATE = simple);
  CREATE TEXT SEARCH CONFIGURATION c (PARSER = default);
  ALTER TEXT SEARCH CONFIGURATION c ADD MAPPING FOR asciiword WITH d;
  CREATE TABLE u (s text, words tsvector GENERATED ALWAYS AS (to_tsvector('c', s)) STORED)`;
const SWAP_ROLES = 'ALTER ROLE @r RENAME TO @x; ALTER ROLE @q RENAME TO @r; ALTER ROLE @x RENAME TO @q';

const CASES = [
  beside(`INSERT INTO u VALUES ('word')`, 'ALTER TEXT SEARCH CONFIGURATION c DROP MAPPING FOR asciiword', SEARCHED),
  beside(`INSERT INTO u VALUES ('the')`, 'ALTER TEXT SEARCH DICTIONARY d (stopwords = english)', SEARCHED),
  beside(
    'INSERT INTO t VALUES (3, 3)',
    'CREATE OR REPLACE FUNCTION f(i int) RETURNS bool IMMUTABLE RETURN i < 3',
    'CREATE FUNCTION f(i int) RETURNS bool IMMUTABLE RETURN true; ALTER TABLE t ADD CHECK (f(v))',
  ),
  beside(`DO $$BEGIN ${SWAP_ROLES}; END$$`, 'DELETE FROM t', 'GRANT ALL ON t TO @r'),
  beside('INSERT INTO t VALUES (3, 3)', SWAP_SCHEMAS),
  beside('DROP TABLE IF EXISTS x; DELETE FROM t', 'CREATE TABLE x (k int); INSERT INTO x VALUES (1)'),
  beside('GRANT SELECT ON ALL TABLES IN SCHEMA @s TO @r', 'CREATE TABLE x (k int)'),
  beside('GRANT @r TO @q; DELETE FROM t', 'REVOKE @r FROM @q', 'GRANT @r TO @q'),
  beside(
    `INSERT INTO u VALUES ('a')`,
    `ALTER TYPE e RENAME VALUE 'a' TO 'b'`,
    `CREATE TYPE e AS ENUM ('a'); CREATE TABLE u (v e)`,
  ),
];

describe.each([
  { name: 'three nodes', witness: false, firstSeed: RUN_SEED },
  { name: 'two nodes and a witness', witness: true, firstSeed: RUN_SEED + PAIRS },
])(
  'schema statements beside open transactions on $name',
  { timeout: 300_000 + PAIRS * 5000 },
  ({ witness, firstSeed }) => {
    it('give a result that one server could give where no lock of PostgreSQL orders them', async () => {
      const testbed = await Testbed.start({ witness, databases: 1 });
      try {
        for (const away of [undefined, 2]) {
          const outcomes = await testbed.round(CASES.values(), away);
          expect(outcomes.filter(({ difference }) => difference !== undefined).map(describeOutcome)).toEqual([]);
        }
      } finally {
        await testbed.stop();
      }
    });

    it(`give a result that one server could give, from seed ${firstSeed} on`, async () => {
      const findings: string[] = [];
      const report = (one: string): number => findings.push(one);
      await searchPairs(
        { witness, databases: 3 },
        { firstSeed, continues: (done) => done < PAIRS, without: [], shown: 3, report },
      );
      expect(findings).toEqual([]);
    });
  },
);
