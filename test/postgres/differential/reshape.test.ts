import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { Prng } from '../../../src/consensus/core/random.ts';
import { corruptIndexes } from '../../differential/reshape/observers.ts';
import { ReshapedRun, type Finding, type Reshaping } from '../../differential/reshape/run.ts';
import { SHAPES } from '../../differential/reshape/shapes.ts';
import { statementsOf } from '../../differential/reshape/statements.ts';
import { openClient } from '../../support/clients.ts';
import { cleanUpLater } from '../../support/cleanup.ts';
import { useCluster } from '../../support/fixture.ts';
import { startPostgres } from '../../support/postgres.ts';
import { DEBIAN_BIN, has } from '../../support/programs.ts';

/** In release 0.9.0, these statements leave the nodes different if they are merged and put into a DO block. */
const MIGRATIONS = `
CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
CREATE MATERIALIZED VIEW m AS SELECT * FROM t; CREATE ROLE owners; CREATE ROLE migrator;
RESET ALL;
ALTER TABLE t ADD at timestamptz DEFAULT now(); ALTER TABLE t ADD UNIQUE (id, at);
RESET ALL;
REFRESH MATERIALIZED VIEW m;
RESET ALL;
GRANT owners TO migrator; CREATE TABLE u (n int); REVOKE owners FROM migrator`;

it('merges only adjacent ALTER TABLE statements of one table', () => {
  const group = [
    'ALTER TABLE a ADD x int',
    'alter table a DROP y',
    'ALTER TABLE b ADD x int',
    'ALTER TABLE b RENAME TO c',
  ];
  expect(SHAPES['merged statements'](group)).toEqual(['ALTER TABLE a ADD x int\n, DROP y', ...group.slice(2)]);
});

describe.runIf(has('postgresql-15'))('reshaped SQL', () => {
  const c = useCluster({ asSuperuser: true, postgresBin: DEBIAN_BIN });
  let plainUri: string;
  let runs = 0;

  beforeAll(async () => {
    const plain = await startPostgres({ bin: DEBIAN_BIN });
    cleanUpLater(() => plain.stop());
    plainUri = plain.uri();
  });

  async function findingsOf(script: string, shapes: Reshaping['shapes']): Promise<Finding[]> {
    const findings: Finding[] = [];
    const common = { plainUri, cluster: c.cluster, bin: DEBIAN_BIN, hasAbsence: false, shapes };
    const run = { ...common, database: `d${runs++}`, random: new Prng(1), sizes: [8] };
    const { statements } = await ReshapedRun.run({ ...run, report: (one) => findings.push(one) }, statementsOf(script));
    expect(statements).toBe(statementsOf(script).filter(({ isSetting }) => !isSetting).length);
    return findings;
  }

  it('leaves the nodes equal', async () => {
    expect(await findingsOf(MIGRATIONS, ['merged statements in a DO block'])).toEqual([]);
  });

  it('shows an index that lacks a row, and a check that could not run', async () => {
    const server = await openClient(plainUri);
    onTestFinished(() => server.end());
    const key = (sql: string): string =>
      `CREATE OR REPLACE FUNCTION key(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN ${sql}; END'`;
    await server.query(`${key('n')}; CREATE TABLE keyed AS SELECT 1 AS n; CREATE INDEX i ON keyed (key(n))`);
    expect(await corruptIndexes(server, ['keyed'])).toEqual(['i: schema "amcheck" does not exist']);
    await server.query('CREATE SCHEMA amcheck; CREATE EXTENSION amcheck SCHEMA amcheck');
    expect(await corruptIndexes(server, ['keyed'])).toEqual([]);
    await server.query(key('n + 1'));
    expect(await corruptIndexes(server, ['keyed'])).toEqual([expect.stringContaining('lacks matching index tuple')]);
    await server.query('DROP TABLE keyed');
  });

  it('shows a difference between the dumps', async () => {
    await (await c.direct(2)).query('CREATE ROLE stray');
    expect(await findingsOf('CREATE TABLE t ()', ['a transaction'])).toMatchObject([
      { kind: 'dumps differ', lines: expect.arrayContaining(['CREATE ROLE stray; (times: 0, 1, 0)']) as unknown },
    ]);
  });
});
