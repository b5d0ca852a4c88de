import { readFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { CASES } from '../../differential/cases.ts';
import { compare } from '../../differential/compare.ts';
import { describeProgram, type Program, type Request } from '../../differential/program.ts';
import { REFUSALS } from '../../differential/refusals.ts';
import { search } from '../../differential/search.ts';
import { shrink } from '../../differential/shrink.ts';
import { prepareTargets, type Target } from '../../differential/target.ts';
import { CALLERS } from '../../differential/ways.ts';
import { startPostgres, type TestPostgres } from '../../support/postgres.ts';
import { AUDIT_ALL, startCluster, WITH_WORKERS, type TestCluster, FEW_CLIENTS } from '../../support/cluster.ts';
import { createExtensions } from '../../support/extensions.ts';
import { queryOnce } from '../../support/query-once.ts';

/** Writes with an exception handler that would hide the error if the proxy wrongly ran them in read-only mode. */
const SILENT_WRITE = `BEGIN PERFORM pg_notify('c', 'x'); PERFORM lo_from_bytea(700001, 'x');
  BEGIN INSERT INTO t VALUES (9, 9); EXCEPTION WHEN others THEN NULL; END;`;

const inSession = (requests: readonly (string | Request)[]): Program =>
  requests.map((one) => ({ session: 1, requests: [typeof one === 'string' ? { query: one } : one] }));

describe('a cluster and one server', () => {
  let plain: TestPostgres;
  let cluster: TestCluster;
  let targets: readonly Target[];

  beforeAll(async () => {
    const options = { ...WITH_WORKERS, ...FEW_CLIENTS, asSuperuser: true, env: { ...WITH_WORKERS.env, ...AUDIT_ALL } };
    [plain, cluster] = await Promise.all([startPostgres(), startCluster(options)]);
    targets = await prepareTargets(plain, await cluster.ready());
    // Each program drops the schema public.
    for (const { superuser } of targets)
      await queryOnce(superuser, `CREATE SCHEMA contrib; ${createExtensions('contrib')}`);
  });
  afterAll(() => Promise.all([plain.stop(), cluster.stop()]));

  it('are distinguished by the tester, which finds the statement', async () => {
    const port = 'SELECT inet_server_port()';
    const program = inSession(['TABLE t', 'DELETE FROM t', port, 'TABLE t']);
    const difference = await compare(targets, program);
    const least = await shrink({ program, difference: difference! }, (smaller) => compare(targets, smaller));
    expect(describeProgram(least.program)).toEqual([`1: ${port}`]);
  });

  it.each(CALLERS)('agree on a write that is reached by: $name', async ({ make }) => {
    const { define = [], own = [], redefine = [], calls } = make(11, SILENT_WRITE);
    expect(await compare(targets, inSession([...define, ...own, ...redefine, ...calls]))).toBeUndefined();
  });

  it('agree on other reads right after a schema change', async () => {
    const reads = ['', '-- ping', 'SHOW app.missing', 'SET app.a = 1; SHOW app.a', 'COPY t TO STDOUT', 'SELECT 1 / 0'];
    const program = inSession(reads.flatMap((sql, n) => [`CREATE VIEW v${n} AS TABLE t`, sql]));
    expect(await compare(targets, program)).toBeUndefined();
  });

  it.each(Object.entries(CASES))('agree on %s', async (_name, requests) => {
    expect(await compare(targets, inSession(requests))).toBeUndefined();
  });

  it('may differ only by refusals that the manual lists', () => {
    for (const { page, words } of REFUSALS)
      expect(readFileSync(`docs/reference/${page}`, 'utf8').replaceAll(/\s+/g, ' ')).toContain(words);
  });

  it('agree on the programs of the first seeds', async () => {
    const findings: string[] = [];
    await search(targets, {
      firstSeed: 1,
      continues: (done) => done < 12,
      shown: 1,
      report: (one) => findings.push(one),
    });
    expect(findings).toEqual([]);
  });
});
