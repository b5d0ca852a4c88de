import type { ClientBase, QueryResult, QueryResultRow } from 'pg';
import { quote } from '../../runtime/sql-text.ts';

/** The first OID of objects that are not built in. */
export const FIRST_USER_OID = 16_384;

/** Returns SQL for a query's rows as a JSON array. Cast OIDs to int8 in the query, or they become JSON strings. */
export const jsonRows = (query: string): string => `(SELECT coalesce(pg_catalog.json_agg(r), '[]') FROM (${query}) r)`;

/**
 * Returns SQL for a hash that changes whenever one of some catalog rows is inserted, updated or deleted. Each source is
 * the name of a catalog, with an optional WHERE clause.
 */
export function versionOfRows(...sources: readonly string[]): string {
  const rows = sources.map((source) => `SELECT tableoid, ctid, xmin FROM pg_catalog.${source}`).join(' UNION ALL ');
  return `(SELECT coalesce(pg_catalog.bit_xor(
    pg_catalog.hashtidextended(ctid, (tableoid::int8 << 32) | xmin::text::int8)), 0) FROM (${rows}) r)`;
}

/** Returns an SQL condition that is true unless the schema with the given OID is a temporary schema. */
export const isPermanent = (schema: string): string =>
  `NOT pg_catalog.pg_is_other_temp_schema(${schema}) AND ${schema} <> pg_catalog.pg_my_temp_schema()`;

/** Splits items into pages. A page ends when the weights of its items reach `limit`. */
export function* pages<Item>(
  items: Iterable<Item>,
  limit: number,
  weightOf: (item: Item) => number = () => 1,
): Iterable<Item[]> {
  let page: Item[] = [];
  let weight = 0;
  for (const item of items) {
    page.push(item);
    weight += weightOf(item);
    if (weight < limit) continue;
    yield page;
    [page, weight] = [[], 0];
  }
  if (page.length > 0) yield page;
}

/**
 * Planning a catalog query takes longer than running it, so its plan is reused. The plan must use indexes even if the
 * catalogs are small at first. An unavoidable sequential scan then looks costly enough for JIT compilation.
 * The settings end with the implicit transaction of the Query message.
 */
const PLAN_ONCE = 'SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL enable_seqscan = off; SET LOCAL jit = off';

/** A prepared catalog query whose parameter $1 is an array of OIDs. */
export class OidQuery<Row extends QueryResultRow> {
  readonly #name: string;
  readonly #text: string;
  readonly #prepared = new WeakMap<ClientBase, Promise<unknown>>();

  constructor(name: string, text: string) {
    this.#name = quote(`pgmm ${name}`);
    this.#text = text;
  }

  async run(client: ClientBase, oids: readonly number[]): Promise<Row[]> {
    if (oids.length === 0) return [];
    if (!this.#prepared.has(client)) this.#prepared.set(client, this.#prepare(client));
    await this.#prepared.get(client);
    const results: unknown = await client.query(`${PLAN_ONCE}; EXECUTE ${this.#name} ('{${oids.join()}}')`);
    return (results as QueryResult<Row>[]).flatMap(({ rows }) => rows);
  }

  async #prepare(client: ClientBase): Promise<void> {
    try {
      await client.query(`PREPARE ${this.#name} (pg_catalog.oid[]) AS ${this.#text}`);
    } catch (error) {
      this.#prepared.delete(client);
      throw error;
    }
  }
}
