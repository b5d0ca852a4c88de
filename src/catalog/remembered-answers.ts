import type { ClientBase, QueryResultRow } from 'pg';

/** Differs whenever one of these rows is added, changed or removed. */
const stateOf = (rows: readonly string[]): string =>
  `(SELECT pg_catalog.concat(pg_catalog.count(*), ' ', pg_catalog.sum(pg_catalog.hashtidextended(ctid, xmin::pg_catalog.text::pg_catalog.int8)))
    FROM (${rows.map((which) => `SELECT ctid, xmin FROM pg_catalog.${which}`).join(' UNION ALL ')}) r)`;

const OF_USERS = 'WHERE oid >= 16384';
const STATES = `SELECT
  ${stateOf([`pg_proc ${OF_USERS}`])} AS functions,
  ${stateOf([`pg_rewrite ${OF_USERS}`, 'pg_policy', 'pg_constraint WHERE contypid > 0', `pg_cast ${OF_USERS}`, `pg_operator ${OF_USERS}`])} AS callers`;

/** Functions; and views, rules, policies, constraints of domains, casts and operators, which call them. */
type Catalogs = 'functions' | 'callers';

/**
 * Answers about functions and views, kept for as long as their catalogs stay the same. Most schema statements change
 * neither, and reading all of them anew costs every node many times what such a statement does.
 */
export class RememberedAnswers {
  readonly #client: ClientBase;
  readonly #answers = new Map<string, { readonly state: string; readonly rows: QueryResultRow[] }>();
  #states: Readonly<Record<Catalogs, string>> = { functions: '', callers: '' };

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
}
