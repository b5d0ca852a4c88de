import { randomUUID } from 'node:crypto';
import type pg from 'pg';
import { acceptedValue } from '../../catalog/statement-settings.ts';
import type { AnnouncedDdl } from '../../ports/schema.ts';
import { asPgError } from '../../postgres/errors.ts';
import { NO_TIMEOUTS, OWN_SEARCH_PATH } from '../../postgres/own-session.ts';
import { SEQUENCES } from '../../upgrade/readers/sequence-scheme.ts';
import { PgError } from '../../runtime/errors.ts';
import { plainLiteral, quote } from '../../runtime/sql-text.ts';
import { analyze } from '../../sql/analyses.ts';

/** Runs a statement with the proxy's role and settings. */
export type Run = <Row extends pg.QueryResultRow>(sql: string, values?: unknown[]) => Promise<Row[]>;
export type JobClient = Pick<AnnouncedDdl, 'role' | 'sessionRole' | 'settings'>;

export interface Relation {
  readonly schema: string;
  readonly name: string;
}

export const qualify = ({ schema, name }: Relation): string => `${quote(schema)}.${quote(name)}`;

export const noSuchRelation = (name: string): PgError =>
  new PgError('42P01', `relation "${name.replaceAll('"', '')}" does not exist`);

/**
 * Whether the client's role or session user is a superuser. The jobs of such a client need no protection against
 * privilege escalation: its statements can run any function as a superuser on a standalone server too.
 */
export async function isSuperuser(run: Run, { role, sessionRole }: JobClient): Promise<boolean> {
  return (await run('SELECT FROM pg_roles WHERE rolsuper AND rolname IN ($1, $2)', [role, sessionRole])).length > 0;
}

/**
 * Whether `runRestricted` applies a client's setting with set_config(). It applies all except:
 *
 * - search_path, which it passes as a separate argument;
 * - the timeouts;
 * - the proxy's own setting for sequences;
 * - the `allow_` settings, which only a superuser may change.
 */
const isSetInside = (name: string): boolean =>
  !(name in NO_TIMEOUTS) && !name.startsWith('allow_') && name !== 'search_path' && name !== SEQUENCES;

/** Runs a statement in a security-restricted operation, with the client's roles and settings. */
export async function runRestricted(run: Run, client: JobClient, statement: string): Promise<void> {
  const { search_path: path = OWN_SEARCH_PATH } = client.settings;
  const settings = Object.entries(client.settings)
    .filter(([name]) => isSetInside(name))
    .map((setting) => setting.map(plainLiteral))
    .map(([name, value]) => `pg_catalog.set_config(${name}, ${acceptedValue(name, value)}, true)`);
  try {
    await run('SELECT FROM multimaster.run_as($1, $2, session_role => $3, path => $4)', [
      client.role,
      [`SELECT ${settings.join(', ')}`, statement],
      client.sessionRole,
      path,
    ]);
  } catch (error) {
    // Drop the error's CONTEXT field (W), which would show the proxy's functions.
    const { sqlstate, message, detail, hint, fields } = asPgError(error);
    const others = Object.entries(fields).filter(([code]) => code !== 'W');
    throw new PgError(sqlstate, message, { detail, hint, fields: Object.fromEntries(others) });
  }
}

export interface TriedIndex {
  readonly name: string;
  /** The output of pg_get_indexdef(). The table that it names is the empty copy on which the index was tried. */
  readonly definition: string;
  /** Empty for the database's default. */
  readonly tablespace: string;
}

const TRIED = `
SELECT c.relname AS name, pg_get_indexdef(c.oid) AS definition,
  coalesce((SELECT s.spcname FROM pg_tablespace s WHERE s.oid = c.reltablespace), '') AS tablespace
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid WHERE i.indrelid = to_regclass($1)`;

/**
 * Tries out a CREATE INDEX CONCURRENTLY on an empty copy of its table, and rolls it back. The statement runs as the
 * client, in a security-restricted operation. The result must not be trusted, because the client's functions can run
 * during the trial.
 */
export async function tryIndex(run: Run, client: JobClient, table: Relation, statement: string): Promise<TriedIndex> {
  const schema = `pgmm trial ${randomUUID()}`;
  const copy = qualify({ schema, name: table.name });
  const role = quote(client.role);
  await run('BEGIN; SET LOCAL session_replication_role = replica');
  try {
    await run('SELECT multimaster.require_owner($1, $2)', [qualify(table), client.role]);
    await run('SELECT multimaster.execute_quietly($1)', [
      `CREATE SCHEMA ${quote(schema)} AUTHORIZATION ${role};
       CREATE TABLE ${copy} (LIKE ${qualify(table)}); ALTER TABLE ${copy} OWNER TO ${role}`,
    ]);
    await runRestricted(run, client, await analyze('onOtherTable', [statement, copy]));
    const tried = (await run<TriedIndex>(TRIED, [copy])).at(0);
    // The statement succeeded without creating an index. That happens if it gives the index the table's own name, and
    // IF NOT EXISTS suppresses the error.
    if (tried === undefined) throw new PgError('42P07', `relation "${table.name}" already exists`);
    return tried;
  } finally {
    await run('ROLLBACK');
  }
}
