import type { ClientBase, QueryConfig, QueryResultRow } from 'pg';
import type { SessionDependence } from '../sql/names.ts';
import { EXPRESSIONS, sessionDependence } from './sql/fragments.ts';

/** Differs whenever one of these rows is added, changed or removed. */
const stateOf = (rows: readonly string[]): string =>
  `(SELECT pg_catalog.concat(pg_catalog.count(*), ' ', pg_catalog.sum(pg_catalog.hashtidextended(ctid, xmin::pg_catalog.text::pg_catalog.int8)))
    FROM (${rows.map((which) => `SELECT ctid, xmin FROM pg_catalog.${which}`).join(' UNION ALL ')}) r)`;

const OF_USERS = 'WHERE oid >= 16384';
const STATES = `SELECT
  ${stateOf([`pg_proc ${OF_USERS}`])} AS functions,
  ${stateOf([`pg_rewrite ${OF_USERS}`, 'pg_policy', 'pg_constraint WHERE contypid > 0', `pg_cast ${OF_USERS}`, `pg_operator ${OF_USERS}`])} AS callers`;

const VERSIONS = { name: 'expressions', text: `SELECT ARRAY(SELECT e.version FROM (${EXPRESSIONS}) e) AS versions` };
const OF_ALL = { name: 'session dependence', text: sessionDependence() };
const OF_SOME = { name: 'session dependence of some', text: sessionDependence('e.version = ANY ($1)') };
/** So many expressions are looked for one by one. */
const SOME = 100;

/** Functions; and views, rules, policies, constraints of domains, casts and operators, which call them. */
type Catalogs = 'functions' | 'callers';

/**
 * Answers about functions, views and expressions, kept for as long as their catalogs stay the same. Most schema
 * statements change none of them, and reading all of them anew costs every node many times what such a statement does.
 */
export class RememberedAnswers {
  readonly #client: ClientBase;
  readonly #answers = new Map<string, { readonly state: string; readonly rows: QueryResultRow[] }>();
  #states: Readonly<Record<Catalogs, string>> = { functions: '', callers: '' };
  /** What the expressions of these versions depend on, with functions in this state. */
  #dependence: { functions: string; versions: ReadonlySet<string>; found: SessionDependence | undefined } | undefined;

  constructor(client: ClientBase) {
    this.#client = client;
  }

  /** To be called before the questions: what changes behind it is noticed by the next call. */
  async refresh(): Promise<void> {
    [this.#states] = (
      await this.#client.query<Record<Catalogs, string>>({ name: 'catalog states', text: STATES })
    ).rows;
  }

  async ask<Row extends QueryResultRow>(sql: string, ...reads: readonly Catalogs[]): Promise<Row[]> {
    const state = reads.map((catalogs) => this.#states[catalogs]).join();
    const known = this.#answers.get(sql);
    if (known?.state === state) return known.rows as Row[];
    const { rows } = await this.#client.query<Row>(sql);
    this.#answers.set(sql, { state, rows });
    return rows;
  }

  /** Where expressions were only added, only those are read: all of a large schema take a tenth of a second. */
  async sessionDependence(): Promise<SessionDependence | undefined> {
    const { functions } = this.#states;
    const [{ versions }] = (await this.#client.query<{ versions: string[] }>(VERSIONS)).rows;
    const before = this.#dependence;
    const added = versions.filter((version) => before?.versions.has(version) !== true);
    const holds = before?.functions === functions && before.versions.size + added.length === versions.length;
    let found = before?.found;
    if (!holds || added.length > SOME) found = await this.#askDependence(OF_ALL);
    else if (added.length > 0) found = together(found, await this.#askDependence({ ...OF_SOME, values: [added] }));
    this.#dependence = { functions, versions: new Set(versions), found };
    return found;
  }

  async #askDependence(query: QueryConfig): Promise<SessionDependence | undefined> {
    const { rows } = await this.#client.query<{ names: string[] | null; of_user: boolean }>(query);
    const [{ names, of_user: ofUser }] = rows;
    return names === null ? undefined : { names, ofUser };
  }
}

function together(a: SessionDependence | undefined, b: SessionDependence | undefined): SessionDependence | undefined {
  if (a === undefined || b === undefined) return a ?? b;
  return { names: [...new Set([...a.names, ...b.names])].sort(), ofUser: a.ofUser || b.ofUser };
}
