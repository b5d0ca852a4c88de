import { setTimeout as sleep } from 'node:timers/promises';
import { OWN_SEARCH_PATH, PINNED_SETTINGS } from '../../postgres/own-session.ts';
import { PgError } from '../../runtime/errors.ts';
import { analyze } from '../../sql/analyses.ts';
import type { IndexStatement } from '../../sql/jobs/index-statement.ts';
import { isSuperuser, noSuchRelation, qualify, tryIndex, type Relation } from './index-trial.ts';
import type { JobCommand } from './job.ts';
import type { WorkSession } from './work-session.ts';

/**
 * Runs CREATE INDEX CONCURRENTLY without giving a user's function the proxy's privileges.
 *
 * PostgreSQL builds the index in a security-restricted operation, which is safe. Parsing the statement has no such
 * protection. It can call a user's function in only one case: converting a string constant to a type that contains a
 * domain runs the domain's constraints.
 *
 * A statement with string constants is therefore replaced by the output of pg_get_indexdef(), which names the type of
 * each constant. An event trigger then checks those types (catalog/sql/jobs/job-guard.sql).
 */

const POLL_INTERVAL = 20;

/** The settings that determine how the constants in an index definition are parsed. */
const CONSTANT_SETTINGS = Object.fromEntries(
  (['standard_conforming_strings', 'array_nulls', 'IntervalStyle', 'lc_monetary', 'xmloption'] as const).map((name) => [
    name,
    PINNED_SETTINGS[name],
  ]),
);

const UNTYPED = new PgError('0A000', 'CREATE INDEX CONCURRENTLY is not supported with a constant of unknown type', {
  hint: 'Cast the constant to a type, or omit CONCURRENTLY.',
});

/** Runs a client's CREATE INDEX CONCURRENTLY. `table` is the indexed relation, or undefined if it does not exist. */
export async function buildIndex(
  session: WorkSession,
  command: JobCommand,
  table: Relation | undefined,
): Promise<void> {
  const { statement, settings } = command;
  const isMisread = settings['standard_conforming_strings'] === 'off' && statement.includes('\\');
  const index = isMisread ? undefined : await analyze('indexStatement', [statement]);
  const isTrusted = await isSuperuser(session.run, command);
  if (index?.hasExpressions === false || (isTrusted && !(await hasOrdinaryOwner(session, table)))) {
    await session.runAsClient(statement, session.limits);
    return;
  }
  if (table === undefined) throw noSuchRelation(command.job.target ?? '');
  const name = qualify(table);
  if (isTrusted || index?.hasStrings === false) {
    const qualified = await analyze('withTable', [statement, name]);
    await withAnnouncement(session, { table: name, types: [] }, () =>
      session.runAsClient(qualified, session.limits).catch((error: unknown) => {
        throw shiftErrorPosition(error, Array.from(statement).length - Array.from(qualified).length);
      }),
    );
    return;
  }
  const { definition, tablespace } = await tryIndex(session.run, command, table, statement);
  const words = index?.ifNotExists === true ? 'INDEX CONCURRENTLY IF NOT EXISTS' : 'INDEX CONCURRENTLY';
  const canonical = (await analyze('withTable', [definition, name])).replace('INDEX', words);
  await withAnnouncement(session, await guardOf(canonical), () =>
    session.runAsClient(canonical, session.limits, {
      ...CONSTANT_SETTINGS,
      default_tablespace: tablespace,
      // Include the client's search_path: before PostgreSQL 17, the functions that an index calls use it to resolve
      // names.
      search_path: ['pg_catalog', settings['search_path'] ?? OWN_SEARCH_PATH].filter((part) => part.trim()).join(', '),
    }),
  );
}

/** Builds an index under the proxy's role, from the definition that another node has reported. */
export async function buildDefinition(session: WorkSession, definition: string): Promise<void> {
  const statement = definition.replace('INDEX', 'INDEX CONCURRENTLY');
  await withAnnouncement(session, await guardOf(statement), () => session.run(statement));
}

interface IndexGuard {
  readonly table: string;
  readonly types: NonNullable<IndexStatement['types']>;
}

async function guardOf(definition: string): Promise<IndexGuard> {
  const index = await analyze('indexStatement', [definition]);
  if (index?.types === undefined) throw UNTYPED;
  return { table: qualify({ schema: index.schema, name: index.table }), types: index.types };
}

async function hasOrdinaryOwner(session: WorkSession, table: Relation | undefined): Promise<boolean> {
  if (table === undefined) return false;
  const rows = await session.run(
    'SELECT FROM pg_class c JOIN pg_roles r ON r.oid = c.relowner WHERE c.oid = to_regclass($1) AND NOT r.rolsuper',
    [qualify(table)],
  );
  return rows.length > 0;
}

/**
 * Marks the table as having user code, waits for the table's current writers, and then runs `build`.
 *
 * The proxy writes to a table as a superuser if the table has no user code, such as functions in its indexes. A
 * transaction that found no such code before the mark was set would evaluate the new index's expressions as a
 * superuser, so it must end before the build begins.
 */
async function withAnnouncement(session: WorkSession, guard: IndexGuard, build: () => Promise<unknown>): Promise<void> {
  try {
    await session.run(`SELECT set_config('lock_timeout', $1, false)`, [session.limits.lock]);
    const [{ relation }] = await session.run<{ relation: number }>(
      'SELECT multimaster.announce_index($1, $2) AS relation',
      [guard.table, session.role],
    );
    await waitForLockers(session, relation);
    await session.guarded(guard, build);
  } finally {
    await session.restore('SET lock_timeout = 0');
    await endAnnouncement(session);
  }
}

/**
 * Removes the row in multimaster.index_build that marks a table as having user code during an index build. The mark is
 * no longer needed, because the catalogs now show whether the index has such code. The DELETE needs no condition,
 * because a database runs one job at a time.
 */
export async function endAnnouncement(session: WorkSession): Promise<void> {
  await session.run('DELETE FROM multimaster.index_build');
}

/**
 * Finds the transactions that write or lock rows of table $1, optionally only among $2. Prepared transactions are
 * ignored, because they run no more statements. Stronger lock modes are ignored, because multimaster.announce_index()
 * has already waited for them.
 */
const LOCKERS = `
SELECT DISTINCT l.virtualtransaction AS id FROM pg_locks l
WHERE l.relation = $1 AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
  AND l.mode IN ('RowShareLock', 'RowExclusiveLock') AND l.granted AND l.pid IS NOT NULL
  AND ($2::text[] IS NULL OR l.virtualtransaction = ANY ($2))`;

/** Waits for the table's current writers to end. It polls, because a queued lock request would block new writers. */
async function waitForLockers(session: WorkSession, relation: number): Promise<void> {
  const began = performance.now();
  const limit = await session.lockTimeout();
  let lockers: string[] | null = null;
  for (;;) {
    const rows: { id: string }[] = await session.run(LOCKERS, [relation, lockers]);
    if (rows.length === 0) return;
    lockers = rows.map(({ id }) => id);
    if (session.isStopped) throw new PgError('57014', 'canceling statement due to user request');
    if (limit > 0 && performance.now() - began >= limit)
      throw new PgError('55P03', 'canceling statement due to lock timeout');
    await sleep(POLL_INTERVAL);
  }
}

/**
 * Maps an error's position from the executed statement back to the client's text. The two differ only in how the
 * table's name is written. Errors point at text after that name, so a constant offset is enough.
 */
function shiftErrorPosition(error: unknown, by: number): unknown {
  if (!(error instanceof PgError) || error.position === undefined) return error;
  const { sqlstate, message, detail, hint, position, fields } = error;
  return new PgError(sqlstate, message, { detail, hint, position: position + by, fields: { ...fields } });
}
