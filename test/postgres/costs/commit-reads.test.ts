import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { PlaygroundDirectory } from '../../../src/cli/dev/directory.ts';
import { startCluster, type TestCluster } from '../../support/cluster.ts';
import { LOG_ROW_READS, scansDuring, type Scan } from '../../support/row-reads.ts';
import { CASES, CASES_WITH_CODE, SCHEMA, SCHEMA_CHANGES, SCHEMA_WITH_CODE } from './commit-reads-cases.ts';
import { openClient } from '../../support/clients.ts';
import { queryOnce } from '../../support/query-once.ts';

/** An origin and a peer. A second peer would run the same statements as the first. */
const NODES = [1, 2];
const ADDED_TABLES = 400;
/** The permitted growth of the rows read from one relation. A scan grows by at least ADDED_TABLES. */
const TOLERANCE = 350;
const APPLICATION = 'app';

/**
 * Adds rows to most catalogs. Each table has four sequences, because the probe scans pg_sequence as long as that has at
 * most 16 pages. The last statement leaves the proxy no tables to guard in the background.
 */
const ADD_TABLES = Array.from(
  { length: ADDED_TABLES },
  (_, i) => `CREATE TABLE other_${i} (
      a serial PRIMARY KEY, b serial CHECK (b > 0), c serial REFERENCES other_${i}, d serial);
    CREATE FUNCTION other_${i}() RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 1';
    SELECT multimaster.fix_guard('other_${i}')`,
);

const ADD_LARGE_OBJECTS = `SELECT lo_from_bytea(n, 'other') FROM generate_series(2000000, 2003000) n`;

/** Creating a schema discards all cached plans, so the temporary schemas of all possible sessions are created first. */
const CREATE_TEMPORARY_SCHEMAS = `INSERT INTO pg_namespace (oid, nspname, nspowner)
  SELECT pg_nextoid('pg_namespace', 'oid', 'pg_namespace_oid_index'), prefix || n, 10
  FROM generate_series(0, current_setting('max_connections')::int) n,
    unnest('{pg_temp_, pg_toast_temp_}'::text[]) prefix
  WHERE to_regnamespace(prefix || n) IS NULL`;

/** Lets the planner know that the catalogs and the proxy's tables are small, so that it prefers to scan them. */
const ANALYZE_CATALOGS = `DO $$ BEGIN
  EXECUTE (SELECT 'ANALYZE ' || string_agg(oid::regclass::text, ', ') FROM pg_class
    WHERE relkind = 'r' AND relnamespace IN ('pg_catalog'::regnamespace, 'multimaster'::regnamespace));
END $$`;

/** Returns statements that add rows to `plain` and `tables`. */
const addRows = (tables: readonly string[], first: number, last: number): string[] => [
  `INSERT INTO plain SELECT generate_series(${first}, ${last}), 0, repeat('x', 1900)`,
  ...tables.map((table) => `INSERT INTO ${table} SELECT generate_series(${first}, ${last})`),
];

async function connect(uri: string, options = ''): Promise<pg.Client> {
  return await openClient({ connectionString: uri, application_name: APPLICATION, options });
}

async function inNewSession(uri: string, statements: readonly string[]): Promise<void> {
  const client = await connect(uri);
  try {
    for (const sql of statements) await client.query(sql);
  } finally {
    await client.end();
  }
}

const total = (scans: readonly Scan[]): number => scans.reduce((sum, { rows }) => sum + rows, 0);

/** Describes each relation of which a node has read more at the large size, with the queries that read the most. */
function growth(small: readonly Scan[][], large: readonly Scan[][], counts: (scan: Scan) => boolean): string[] {
  return NODES.flatMap((node, i) =>
    [...new Set(large[i].map(({ relation }) => relation))].flatMap((relation) => {
      const [before, after] = [small, large].map((all) =>
        all[i].filter((scan) => scan.relation === relation && counts(scan)),
      );
      if (total(after) <= total(before) + TOLERANCE) return [];
      const most = Math.min(TOLERANCE, Math.max(...after.map(({ rows }) => rows)));
      const queries = after
        .filter(({ rows }) => rows >= most)
        .map(({ application, query }) => `[${application}] ${query.replaceAll(/\s+/g, ' ').slice(0, 160)}`);
      return [...new Set(queries)].map(
        (query) => `node ${node}, ${relation}, ${total(before)} to ${total(after)}: ${query}`,
      );
    }),
  );
}

/** Whether the scan's connection works only for transactions. The proxy's other connections also have periodic work. */
const isForTransaction = ({ application }: Scan): boolean =>
  application === APPLICATION || /^pgmm (apply|committer|lock survey)/.test(application);

/**
 * Whether a scan belongs to the search for tables without the guard (catalog/guard.ts). A timer starts it if pg_class
 * has changed, so on a slow machine it falls into every measurement of a schema change. No commit waits for it.
 */
const isGuardSearch = ({ application, query }: Scan): boolean =>
  application === 'pgmm history keeper' && query.includes('SELECT c.oid::regclass FROM pg_class c WHERE c.relkind');

/**
 * Whether the schema model needs a scan after the given schema change (docs/internals/schema-model.md). The commit
 * waits for none of these statements.
 */
function isNeededByModel({ application, query, relation }: Scan, change: string): boolean {
  if (application !== 'pgmm control') return false;
  switch (/^PREPARE "pgmm (.+?)"/.exec(query)?.[1] ?? '') {
    // No lock shows which of these objects have changed. Their catalogs have no rows for tables.
    case 'fingerprints':
      return ['pg_proc', 'pg_language', 'pg_namespace', 'pg_cast', 'pg_amproc'].includes(relation);
    // A fingerprint does not show which object differs.
    case 'list of schemas':
      return change.includes('CREATE SCHEMA');
    case 'list of functions':
    case 'versions of functions':
      return change.includes('CREATE FUNCTION');
    // The expressions of any table may call a changed function, or use a changed domain.
    case 'session dependence':
      return /CREATE (FUNCTION|DOMAIN)/.test(change);
    // The full comparison, on which the fast path relies. schema-model.test.ts counts the rows of a refresh without it.
    case 'versions of built-in objects':
    case 'list of types':
    case 'list of relations':
    case 'versions of relations':
      return true;
    default:
      return false;
  }
}

describe.each([
  {
    kind: 'plain tables',
    schema: SCHEMA,
    cases: CASES,
    changes: SCHEMA_CHANGES,
    tables: ['child', 'keyless', 'renumbered', 'parted'],
  },
  { kind: "users' code", schema: SCHEMA_WITH_CODE, cases: CASES_WITH_CODE, changes: [], tables: ['computed'] },
])('in a database with $kind, the rows read do not grow with its size', ({ schema, cases, changes, tables }) => {
  let cluster: TestCluster;
  let runs = 1_000_000;
  /** For each case, a session that has cached its plans at the small size, and the scans at that size. */
  const small = new Map<string, { session: pg.Client; scans: Scan[][] }>();

  const throughProxy = (statements: readonly string[]) => inNewSession(cluster.node(1).uri, statements);
  const onServers = (statements: readonly string[]) =>
    Promise.all(NODES.map((node) => inNewSession(cluster.node(node).postgresUri, statements)));
  const configure = (settings: readonly string[]) =>
    onServers([...settings.map((setting) => `ALTER SYSTEM SET ${setting}`), 'SELECT pg_reload_conf()']);

  /** Runs a case in the given session, and then in a new one. */
  function measure(statements: readonly string[], session: pg.Client): Promise<Scan[][]> {
    const numbered = (run: number): string[] => statements.map((sql) => sql.replaceAll('#', String(run)));
    const logs = NODES.map((node) => new PlaygroundDirectory(cluster.dir).node(node).postgresLog);
    return scansDuring(logs, async () => {
      for (const sql of numbered(runs++)) await session.query(sql);
      await throughProxy(numbered(runs++));
    });
  }

  beforeAll(async () => {
    // Autovacuum would discard the cached plans when it analyzes the grown catalogs.
    const serverSettings = ['shared_preload_libraries = auto_explain', 'autovacuum = off'];
    cluster = await startCluster({ nodes: NODES.length, relays: false, serverSettings });
    await cluster.ready();
    await throughProxy([schema, ...addRows(tables, 1, 100)]);
    await onServers([CREATE_TEMPORARY_SCHEMAS, ANALYZE_CATALOGS]);
    await configure(LOG_ROW_READS);
    for (const [name, ...statements] of [...cases, ...changes].reverse()) {
      const session = await connect(cluster.node(1).uri, '-c plan_cache_mode=force_generic_plan');
      small.set(name, { session, scans: await measure(statements, session) });
    }
    await configure(['auto_explain.log_min_duration = -1']);
    await throughProxy(addRows(tables, 101, 1500));
    await onServers([
      'SET session_replication_role = replica',
      'SET synchronous_commit = off',
      ...ADD_TABLES,
      ADD_LARGE_OBJECTS,
    ]);
    // The added sequences get their keys in the background, in transactions that node 2 replays.
    const withoutKey = `SELECT FROM pg_sequence
        WHERE seqrelid NOT IN (SELECT sequence::oid FROM multimaster.sequence_key) LIMIT 1`;
    for (const node of NODES)
      await vi.waitUntil(async () => (await queryOnce(cluster.node(node).postgresUri, withoutKey)).length === 0, {
        timeout: 180_000,
        interval: 500,
      });
    await configure(LOG_ROW_READS);
  });

  afterAll(async () => {
    for (const { session } of small.values()) await session.end();
    await cluster.stop();
  });

  it('unless a statement scans a table', async () => {
    const { session, scans } = small.get('UPDATE by key')!;
    const large = await measure(['UPDATE plain SET n = 0 WHERE id + 0 = 1'], session);
    expect(growth(scans, large, isForTransaction)).toEqual([expect.stringMatching(/^node 1, plain/)]);
    expect(large[1].filter(isForTransaction)).toContainEqual(expect.objectContaining({ relation: 'plain' }));
  });

  async function expectNoGrowth(
    name: string,
    statements: readonly string[],
    isAllowed: (scan: Scan) => boolean,
  ): Promise<void> {
    const { session, scans } = small.get(name)!;
    const large = await measure(statements, session);
    expect(growth(scans, large, isForTransaction)).toEqual([]);
    // A read that the case causes is in every measurement, whereas periodic work is absent from most.
    const isShared = (scan: Scan): boolean => !isForTransaction(scan) && !isAllowed(scan);
    let grown = growth(scans, large, isShared);
    for (let repeats = 0; repeats < 8 && grown.length > 0; repeats++)
      grown = growth(scans, await measure(statements, session), isShared);
    expect(grown).toEqual([]);
  }

  it.each(cases)('%s', (name, ...statements) => expectNoGrowth(name, statements, () => false));

  if (changes.length === 0) return;
  describe('except for the schema model', () => {
    // The models lack the tables that were added directly. A job ends only after every node has loaded them.
    beforeAll(async () => {
      await throughProxy(['CREATE INDEX CONCURRENTLY ON emptied (id)']);
      // Each node also reads the added sequences, in the background. A statement that may use any waits for that.
      for (const node of NODES.toReversed())
        await inNewSession(cluster.node(node).uri, ['ALTER TABLE emptied ALTER id SET STATISTICS -1']);
    });

    it.each(changes)('%s', (name, ...statements) =>
      expectNoGrowth(name, statements, (scan) => isGuardSearch(scan) || isNeededByModel(scan, statements.join())),
    );
  });
});
