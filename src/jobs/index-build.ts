import { OWN_SEARCH_PATH, PINNED_SETTINGS } from '../postgres/own-session.ts';
import { PgError } from '../runtime/errors.ts';
import { readIndexStatement, type IndexStatement } from '../sql/index-statement.ts';
import { withTable } from '../sql/jobs.ts';
import { isSuperuser, noSuchRelation, qualify, tryIndex, type Relation } from './index-trial.ts';
import type { JobCommand } from './job.ts';
import type { WorkSession } from './work-session.ts';

/**
 * CREATE INDEX CONCURRENTLY, without giving a user's function the proxy's rights (catalog/sql/jobs/job-guard.sql).
 *
 * PostgreSQL builds the index in a security-restricted operation. Only parse analysis runs outside, and it runs a
 * user's function only to read a string constant whose type contains a domain. A statement with string constants is
 * therefore replaced by its definition, which names the type of each.
 */

const POLL_INTERVAL = 20;

/** The settings that the constants of a definition depend on. */
const OF_CONSTANTS = Object.fromEntries(
  (['standard_conforming_strings', 'array_nulls', 'IntervalStyle', 'lc_monetary', 'xmloption'] as const).map((name) => [
    name,
    PINNED_SETTINGS[name],
  ]),
);

const UNTYPED = new PgError('0A000', 'CREATE INDEX CONCURRENTLY is not supported with a constant of unknown type', {
  hint: 'Cast the constant to a type, or omit CONCURRENTLY.',
});

/** Runs a client's statement. `table` is the relation that it names, if there is one. */
export async function buildIndex(
  session: WorkSession,
  command: JobCommand,
  table: Relation | undefined,
): Promise<void> {
  const { statement, settings } = command;
  const isMisread = settings['standard_conforming_strings'] === 'off' && statement.includes('\\');
  const index = isMisread ? undefined : readIndexStatement(statement);
  const isTrusted = await isSuperuser(session.run, command);
  if (index?.hasExpressions === false || (isTrusted && !(await hasOrdinaryOwner(session, table)))) {
    await session.runAsClient(statement, session.limits);
    return;
  }
  if (table === undefined) throw noSuchRelation(command.job.target ?? '');
  const name = qualify(table);
  if (isTrusted || index?.hasStrings === false) {
    const qualified = withTable(statement, name);
    await announced(session, { table: name, types: [] }, () =>
      session.runAsClient(qualified, session.limits).catch((error: unknown) => {
        throw shifted(error, Array.from(statement).length - Array.from(qualified).length);
      }),
    );
    return;
  }
  const { definition, tablespace } = await tryIndex(session.run, command, table, statement);
  const words = index?.ifNotExists === true ? 'INDEX CONCURRENTLY IF NOT EXISTS' : 'INDEX CONCURRENTLY';
  const canonical = withTable(definition, name).replace('INDEX', words);
  await announced(session, guardOf(canonical), () =>
    session.runAsClient(canonical, session.limits, {
      ...OF_CONSTANTS,
      default_tablespace: tablespace,
      // Before PostgreSQL 17, the functions of an index run under the client's search_path.
      search_path: ['pg_catalog', settings['search_path'] ?? OWN_SEARCH_PATH].filter((part) => part.trim()).join(', '),
    }),
  );
}

/** Builds an index by the definition that another node has reported, with the proxy's role. */
export async function buildDefinition(session: WorkSession, definition: string): Promise<void> {
  const statement = definition.replace('INDEX', 'INDEX CONCURRENTLY');
  await announced(session, guardOf(statement), () => session.run(statement));
}

interface IndexGuard {
  readonly table: string;
  readonly types: NonNullable<IndexStatement['types']>;
}

function guardOf(definition: string): IndexGuard {
  const index = readIndexStatement(definition);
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
 * A transaction that has found no user code in the table goes on with the proxy's role, and PostgreSQL would show it
 * the new index. So the table counts as having user code first, and the build starts when those have ended.
 */
async function announced(session: WorkSession, guard: IndexGuard, build: () => Promise<unknown>): Promise<void> {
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

/** The jobs of a database run one at a time. An index that was created now counts as user code itself, if it is. */
export async function endAnnouncement(session: WorkSession): Promise<void> {
  await session.run('DELETE FROM multimaster.index_build');
}

/** A prepared transaction runs no more statements, and the stronger locks have conflicted with the announcement. */
const LOCKERS = `
SELECT DISTINCT l.virtualtransaction AS id FROM pg_locks l
WHERE l.relation = $1 AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
  AND l.mode IN ('RowShareLock', 'RowExclusiveLock') AND l.granted AND l.pid IS NOT NULL
  AND ($2::text[] IS NULL OR l.virtualtransaction = ANY ($2))`;

/** Polls, because waiting for a lock would block new writers. */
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
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL));
  }
}

/** The positions of errors lie behind the table's name. */
function shifted(error: unknown, by: number): unknown {
  if (!(error instanceof PgError) || error.position === undefined) return error;
  const { sqlstate, message, detail, hint, position, fields } = error;
  return new PgError(sqlstate, message, { detail, hint, position: position + by, fields: { ...fields } });
}
