import type { ClientBase, QueryConfig, QueryResultRow } from 'pg';
import type { SessionDependence } from '../sql/names.ts';
import { ROW_EXPRESSIONS, sessionDependence } from './sql/fragments.ts';

/** SQL for a fingerprint of catalog rows, which changes whenever one of the rows is inserted, updated or deleted. */
const fingerprintOf = (rows: readonly string[]): string =>
  `(SELECT pg_catalog.concat(pg_catalog.count(*), ' ',
     pg_catalog.sum(pg_catalog.hashtidextended(ctid, xmin::pg_catalog.text::pg_catalog.int8)))
    FROM (${rows.map((which) => `SELECT ctid, xmin FROM pg_catalog.${which}`).join(' UNION ALL ')}) r)`;

const USER_DEFINED = 'WHERE oid >= 16384';
const FINGERPRINTS = `SELECT
  ${fingerprintOf([`pg_proc ${USER_DEFINED}`])} AS functions,
  ${fingerprintOf([
    `pg_rewrite ${USER_DEFINED}`,
    'pg_policy',
    'pg_constraint WHERE contypid > 0',
    `pg_cast ${USER_DEFINED}`,
    `pg_operator ${USER_DEFINED}`,
  ])} AS callers`;

const VERSIONS = {
  name: 'expressions',
  text: `SELECT ARRAY(SELECT e.version FROM (${ROW_EXPRESSIONS}) e) AS versions`,
};
const ANALYZE_ALL = { name: 'session dependence', text: sessionDependence() };
const ANALYZE_LISTED = { name: 'session dependence of some', text: sessionDependence('e.version = ANY ($1)') };
/** If up to this many stored expressions are new, only those are analyzed. Above it, all are analyzed again. */
const MAX_INCREMENTAL = 100;

/**
 * A group of catalogs that a cached result depends on. 'functions' is pg_proc. 'callers' has the objects that call
 * functions: views, rules, policies, domain constraints, casts and operators.
 */
type Catalogs = 'functions' | 'callers';

/**
 * Caches the results of queries about functions, views and expressions until their catalogs change. Most schema
 * statements change none of these catalogs, and repeating the queries would cost every node far more than the
 * statement.
 */
export class CatalogQueryCache {
  readonly #client: ClientBase;
  readonly #results = new Map<string, { readonly state: string; readonly rows: QueryResultRow[] }>();
  #fingerprints: Readonly<Record<Catalogs, string>> = { functions: '', callers: '' };
  /** The last result of `sessionDependence`, with the pg_proc fingerprint and expression versions it is valid for. */
  #dependence: { functions: string; versions: ReadonlySet<string>; found: SessionDependence | undefined } | undefined;

  constructor(client: ClientBase) {
    this.#client = client;
  }

  /**
   * Reads the fingerprints that show whether the catalogs have changed. Call this before `query`, not after it, so that
   * a change made while the query runs is detected by the next refresh.
   */
  async refresh(): Promise<void> {
    [this.#fingerprints] = (
      await this.#client.query<Record<Catalogs, string>>({ name: 'catalog states', text: FINGERPRINTS })
    ).rows;
  }

  async query<Row extends QueryResultRow>(sql: string, ...reads: readonly Catalogs[]): Promise<Row[]> {
    const state = reads.map((catalogs) => this.#fingerprints[catalogs]).join();
    const cached = this.#results.get(sql);
    if (cached?.state === state) return cached.rows as Row[];
    const { rows } = await this.#client.query<Row>(sql);
    this.#results.set(sql, { state, rows });
    return rows;
  }

  /**
   * Returns the session state that stored expressions depend on. If expressions were only added since the last call,
   * only the new expressions are analyzed, because a full analysis of a large schema takes about 100 ms.
   */
  async sessionDependence(): Promise<SessionDependence | undefined> {
    const { functions } = this.#fingerprints;
    const [{ versions }] = (await this.#client.query<{ versions: string[] }>(VERSIONS)).rows;
    const before = this.#dependence;
    const added = versions.filter((version) => before?.versions.has(version) !== true);
    const isCacheValid = before?.functions === functions && before.versions.size + added.length === versions.length;
    let found = before?.found;
    if (!isCacheValid || added.length > MAX_INCREMENTAL) found = await this.#queryDependence(ANALYZE_ALL);
    else if (added.length > 0)
      found = mergeDependence(found, await this.#queryDependence({ ...ANALYZE_LISTED, values: [added] }));
    this.#dependence = { functions, versions: new Set(versions), found };
    return found;
  }

  async #queryDependence(query: QueryConfig): Promise<SessionDependence | undefined> {
    const { rows } = await this.#client.query<{ names: string[] | null; of_user: boolean }>(query);
    const [{ names, of_user: ofUser }] = rows;
    return names === null ? undefined : { names, ofUser };
  }
}

function mergeDependence(
  a: SessionDependence | undefined,
  b: SessionDependence | undefined,
): SessionDependence | undefined {
  if (a === undefined || b === undefined) return a ?? b;
  return { names: [...new Set([...a.names, ...b.names])].sort(), ofUser: a.ofUser || b.ofUser };
}
