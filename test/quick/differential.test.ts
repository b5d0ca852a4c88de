import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { compare } from '../differential/compare.ts';
import { generate } from '../differential/generate.ts';
import { describeProgram, type Program, type Request } from '../differential/program.ts';
import { shrink } from '../differential/shrink.ts';
import { prepareTargets, type Target } from '../differential/target.ts';
import { CALLERS } from '../differential/ways.ts';
import { startPostgres, type TestPostgres } from '../support/postgres.ts';
import { SharedCluster } from '../support/shared-cluster.ts';

/** These still differ from one server; see known-problems.md and advisory-locks.md in docs/reference. */
const KNOWN_PROBLEMS = [
  'advisory locks',
  'cursor',
  'cursors',
  'temporary tables',
  'deferred trigger of a temporary table',
];
/** Seeds 5 and 7 meet two more known problems: DISCARD TEMP before PREPARE TRANSACTION, and CALL in a pipeline. */
const SEEDS = [1, 2, 3, 4, 6, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20];

/** A write that was run read-only would fail, and the handler would hide that. */
const SILENT_WRITE = `BEGIN PERFORM pg_notify('c', 'x'); PERFORM lo_from_bytea(700001, 'x');
  BEGIN INSERT INTO t VALUES (9, 9); EXCEPTION WHEN others THEN NULL; END;`;

const inSession = (requests: readonly (string | Request)[]): Program =>
  requests.map((one) => ({ session: 1, requests: [typeof one === 'string' ? { query: one } : one] }));

describe('a cluster and one server', () => {
  let plain: TestPostgres;
  let cluster: SharedCluster;
  let targets: readonly Target[];

  beforeAll(async () => {
    [plain, cluster] = await Promise.all([startPostgres(), SharedCluster.createDatabase({ asSuperuser: true })]);
    targets = await prepareTargets(plain, cluster);
  });
  afterAll(() => Promise.all([plain.stop(), cluster.stop()]));

  it('are told apart by the tester, which finds the statement', async () => {
    const port = 'SELECT inet_server_port()';
    const program = inSession(['TABLE t', 'DELETE FROM t', port, 'TABLE t']);
    const difference = await compare(targets, program);
    const least = await shrink({ program, difference: difference! }, (smaller) => compare(targets, smaller));
    expect(describeProgram(least.program)).toEqual([`1: ${port}`]);
  });

  it.each(CALLERS.filter(({ name }) => !KNOWN_PROBLEMS.includes(name)))(
    'agree on a write that is reached by: $name',
    async ({ make }) => {
      const { define = [], own = [], redefine = [], calls } = make(11, SILENT_WRITE);
      expect(await compare(targets, inSession([...define, ...own, ...redefine, ...calls]))).toBeUndefined();
    },
  );

  it('agree on other reads right after a schema change', async () => {
    const reads = ['', '-- ping', 'SHOW app.missing', 'SET app.a = 1; SHOW app.a', 'COPY t TO STDOUT', 'SELECT 1 / 0'];
    const program = inSession(reads.flatMap((sql, n) => [`CREATE VIEW v${n} AS TABLE t`, sql]));
    expect(await compare(targets, program)).toBeUndefined();
  });

  it.each(SEEDS)('agree on the program of seed %i', async (seed) => {
    const program = generate(seed, KNOWN_PROBLEMS);
    expect(await compare(targets, program), describeProgram(program).join('\n')).toBeUndefined();
  });
});
