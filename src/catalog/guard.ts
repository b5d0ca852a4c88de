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
export async function fixGuard(query: Query): Promise<number> {
  const { rows } = await query<{ oid: number }>('SELECT u::pg_catalog.oid AS oid FROM multimaster.unguarded() u');
  let remaining = 0;
  for (const { oid } of rows) {
    // A table that was dropped after the query above counts as done.
    const done = await query<{ done: boolean }>('SELECT multimaster.fix_guard($1::pg_catalog.oid) AS done', [oid]);
    if (!done.rows[0].done) remaining += 1;
  }
  return remaining;
}
