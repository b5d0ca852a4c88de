import type pg from 'pg';

/** Runs one statement in a transaction of its own. */
type Query = <Row extends pg.QueryResultRow>(sql: string, values?: unknown[]) => Promise<pg.QueryResult<Row>>;

/**
 * Turns the database's guard on, or off if `proxy` is undefined. `proxy` is the address that refused clients are told
 * to use. The change applies at once to tables that have the guard's trigger; `fixGuard` adds or drops the triggers.
 */
export async function switchGuard(query: Query, proxy: string | undefined): Promise<void> {
  if (proxy === undefined) {
    await query('DELETE FROM multimaster.guard');
    return;
  }
  await query(
    `INSERT INTO multimaster.guard AS g (proxy) VALUES ($1)
     ON CONFLICT (only_row) DO UPDATE SET proxy = excluded.proxy WHERE g.proxy <> excluded.proxy`,
    [proxy],
  );
}

/**
 * Adds or drops the guard's trigger on every table that needs it, one table at a time. Skips tables that another
 * transaction has locked, such as a transaction in doubt. Returns the number of skipped tables, which must be retried.
 */
async function fixGuard(query: Query): Promise<number> {
  const { rows } = await query<{ oid: number }>('SELECT u::pg_catalog.oid AS oid FROM multimaster.unguarded() u');
  let remaining = 0;
  for (const { oid } of rows) {
    // A table that was dropped after the query above counts as done.
    const done = await query<{ done: boolean }>('SELECT multimaster.fix_guard($1::pg_catalog.oid) AS done', [oid]);
    if (!done.rows[0].done) remaining += 1;
  }
  return remaining;
}

/**
 * Counts of the rows that any session has written to catalogs that no trigger can guard. They stay the same if
 * track_counts is off.
 */
export interface UnguardedWrites {
  /** Roles and the other objects that all databases share. This count is the whole server's. */
  readonly roles: string;
  /** Objects that got another owner, as by REASSIGN OWNED, but also those that were dropped. Likewise the server's. */
  readonly owners: string;
  readonly largeObjects: string;
}

const SHARED_CATALOGS = [
  ...['pg_authid', 'pg_auth_members', 'pg_db_role_setting', 'pg_database'],
  ...['pg_tablespace', 'pg_parameter_acl', 'pg_shdescription', 'pg_shseclabel'],
];

const writesTo = (catalogs: readonly string[], kinds = ['inserted', 'updated', 'deleted']): string =>
  catalogs
    .flatMap((name) =>
      kinds.map((kind) => `pg_catalog.pg_stat_get_tuples_${kind}('pg_catalog.${name}'::pg_catalog.regclass)`),
    )
    .join(' + ');

/**
 * Reads UnguardedWrites, and a number that changes when a relation is created or altered, or a trigger is dropped. That
 * number is null if track_counts is off.
 */
const CATALOG_CHANGES = `SELECT CASE WHEN pg_catalog.current_setting('track_counts') = 'on' THEN
  pg_catalog.pg_stat_get_tuples_inserted('pg_catalog.pg_class'::pg_catalog.regclass)
    + pg_catalog.pg_stat_get_tuples_updated('pg_catalog.pg_class'::pg_catalog.regclass)
    + pg_catalog.pg_stat_get_tuples_deleted('pg_catalog.pg_trigger'::pg_catalog.regclass) END AS changes,
  ${writesTo(SHARED_CATALOGS)} AS roles,
  ${writesTo(['pg_shdepend'], ['updated', 'deleted'])} AS owners,
  ${writesTo(['pg_largeobject', 'pg_largeobject_metadata'])} AS "largeObjects"`;

/**
 * Maintains the guard's triggers in one database. Event triggers do that for new tables, and a search for other tables
 * reads all of pg_class. So the search is repeated only while tables are left to retry, or after a catalog change.
 */
export class GuardKeeper {
  readonly #query: Query;
  /** The value of CATALOG_CHANGES before the last search that left no table to retry. */
  #changes: string | null = null;
  #unguardedWrites: UnguardedWrites | undefined;

  constructor(query: Query) {
    this.#query = query;
  }

  /** The counts as of the last call of `fix`. */
  get unguardedWrites(): UnguardedWrites | undefined {
    return this.#unguardedWrites;
  }

  /** Adds or drops triggers as needed, and returns the number of tables that are in use. Call it periodically. */
  async fix(): Promise<number> {
    const { rows } = await this.#query<UnguardedWrites & { changes: string | null }>(CATALOG_CHANGES);
    const [{ changes, ...writes }] = rows;
    this.#unguardedWrites = writes;
    if (changes !== null && changes === this.#changes) return 0;
    const remaining = await fixGuard(this.#query);
    if (remaining === 0) this.#changes = changes;
    return remaining;
  }
}
