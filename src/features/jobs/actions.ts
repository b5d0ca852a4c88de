import { PgError } from '../../runtime/errors.ts';
import { quote, textOf as asText } from '../../runtime/sql-text.ts';
import type { JobAction } from '../../sql/jobs/jobs.ts';
import type { Action } from './action.ts';
import { changeDatabase, createDatabase, dropDatabase } from './database-actions.ts';
import { detach } from './detach.ts';
import { buildIndex, endAnnouncement } from './index-build.ts';
import { runRestricted, type Relation } from './index-trial.ts';
import { invalidateAgain, invalidIndexes, invalidIndexNote } from './invalid-indexes.ts';
import { listIn, type JobCommand, type JobNote } from './job.ts';
import { rewrite } from './rewrite.ts';
import { createTablespace, dropTablespace } from './tablespace-actions.ts';
import type { WorkSession } from './work-session.ts';

interface QuotedRelation {
  readonly schema: string;
  readonly name: string;
}

/** Resolves a relation name. The query runs under the client's search_path, so it schema-qualifies its operators. */
async function find(session: WorkSession, name: string): Promise<QuotedRelation | undefined> {
  const rows = await session.runAsClient<QuotedRelation>(
    `SELECT pg_catalog.quote_ident(n.nspname) AS schema, pg_catalog.quote_ident(c.relname) AS name
     FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) c.relnamespace
     WHERE c.oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass(${asText(name)})`,
  );
  return rows.at(0);
}

const qualifiedName = (found: QuotedRelation | undefined): string | null =>
  found === undefined ? null : `${found.schema}.${found.name}`;
const textOf = (note: JobNote, key: string): string | undefined => {
  const value = note[key];
  return typeof value === 'string' ? value : undefined;
};

async function isValid(session: WorkSession, index: string): Promise<boolean> {
  const rows = await session.run(
    'SELECT FROM pg_catalog.pg_index WHERE indexrelid = pg_catalog.to_regclass($1) AND indisvalid',
    [index],
  );
  return rows.length === 1;
}

/**
 * Distinguishes a job's index from one of the same name that a client has created after cancelling the job. A plain
 * CREATE INDEX writes its rows in pg_class and pg_index in one transaction, and a concurrent build does not.
 */
async function isBuiltConcurrently(session: WorkSession, index: string): Promise<boolean> {
  const sql = `SELECT t.oid::pg_catalog.regclass::pg_catalog.text AS table, t.relkind = 'r' AS "isTable"
    FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
    JOIN pg_catalog.pg_class t ON t.oid = i.indrelid
    WHERE i.indexrelid = pg_catalog.to_regclass($1) AND NOT (i.indisvalid AND i.xmin = c.xmin)`;
  const found = (await session.run<{ table: string; isTable: boolean }>(sql, [index])).at(0);
  if (found?.isTable !== true) return found !== undefined;
  // Wait for any transaction that is replacing the index. LOCK needs the implicit block of a second statement.
  await session.run(`LOCK TABLE ONLY ${found.table} IN SHARE UPDATE EXCLUSIVE MODE; SELECT`);
  return (await session.run(sql, [index])).length > 0;
}

const createIndex: Action = {
  async note(session, { job }) {
    const table = await find(session, job.target ?? '');
    if (table === undefined) return { table: null, index: null };
    const index = `${table.schema}.${quote(job.name ?? '')}`;
    // A relation that already has the index's name does not belong to this job, so `undo` must never drop it.
    return { table: qualifiedName(table), index: (await session.hasRelation(index)) ? null : index };
  },
  async run(session, command, note, isRetry) {
    const index = textOf(note, 'index');
    if (isRetry) await endAnnouncement(session);
    if (isRetry && index !== undefined) {
      if (await isValid(session, index)) return;
      await dropIndexIfExists(session, index);
    }
    const tables = await session.run<Relation>(
      'SELECT (pg_catalog.parse_ident($1))[1] AS schema, (pg_catalog.parse_ident($1))[2] AS name WHERE $1 IS NOT NULL',
      [textOf(note, 'table') ?? null],
    );
    await buildIndex(session, command, tables.at(0));
  },
  async undo(session, _command, note, kept) {
    await endAnnouncement(session);
    const index = await canonicalName(session, textOf(note, 'index'));
    if (index !== undefined && !kept.includes(index) && (await isBuiltConcurrently(session, index)))
      await dropIndexIfExists(session, index);
  },
  async invalidIndexesLeft(session, note) {
    const index = await canonicalName(session, textOf(note, 'index'));
    return (await invalidIndexes(session)).filter(({ name }) => name === index);
  },
  tableToLock: (note) => textOf(note, 'table'),
};

/**
 * Returns a relation's qualified name, quoted only where necessary so that names can be compared. Returns undefined if
 * the relation does not exist.
 */
async function canonicalName(session: WorkSession, relation: string | undefined): Promise<string | undefined> {
  const rows = await session.run<{ name: string }>(
    `SELECT pg_catalog.format('%I.%I', n.nspname, c.relname) AS name
     FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
     WHERE c.oid = pg_catalog.to_regclass($1)`,
    [relation ?? null],
  );
  return rows.at(0)?.name;
}

async function dropIndexIfExists(session: WorkSession, index: string): Promise<void> {
  if (await session.hasRelation(index)) await session.run(`DROP INDEX CONCURRENTLY IF EXISTS ${index}`);
}

const dropIndex: Action = {
  async note(session, { job }) {
    const index = qualifiedName(await find(session, job.target ?? ''));
    const [row] = await session.run<{ table: string }>(
      `SELECT pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname) AS table
       FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indrelid
       JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
       WHERE i.indexrelid = pg_catalog.to_regclass($1)`,
      [index],
    );
    return { index, table: (row as { table: string } | undefined)?.table ?? null };
  },
  async run(session, { statement }, note, isRetry) {
    const index = textOf(note, 'index');
    if (isRetry && index !== undefined && !(await session.hasRelation(index))) return;
    await session.runAsClient(statement);
  },
  undo: () => Promise.resolve(),
  tableToLock: (note) => textOf(note, 'table'),
};

const detachPartition: Action = {
  async note(session, { job }) {
    const partition = qualifiedName(await find(session, job.name ?? ''));
    return { table: qualifiedName(await find(session, job.target ?? '')), partition };
  },
  async run(session, command, note, isRetry) {
    const [table, partition] = [textOf(note, 'table'), textOf(note, 'partition')];
    if (isRetry && table !== undefined && partition !== undefined) {
      const [place] = await session.run<{ pending: boolean }>(
        `SELECT inhdetachpending AS pending FROM pg_catalog.pg_inherits
         WHERE inhrelid = pg_catalog.to_regclass($1) AND inhparent = pg_catalog.to_regclass($2)`,
        [partition, table],
      );
      const found = place as { pending: boolean } | undefined;
      if (found === undefined && (await session.hasRelation(partition))) return;
      if (found?.pending === true) {
        await runRestricted(session.run, command, `ALTER TABLE ${table} DETACH PARTITION ${partition} FINALIZE`);
        return;
      }
    }
    await detach(session, command, table, partition);
  },
  undo: () => Promise.resolve(),
  tableToLock: (note) => textOf(note, 'table'),
};

/** Finds the invalid indexes that an interrupted REINDEX CONCURRENTLY leaves behind. */
const LEFTOVERS = `
SELECT i.indexrelid::pg_catalog.text AS oid,
  pg_catalog.quote_ident(n.nspname) || '.' || pg_catalog.quote_ident(c.relname) AS name
FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class c ON c.oid = i.indexrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
WHERE NOT i.indisvalid AND c.relname ~ '_cc(new|old)[0-9]*$' AND c.relkind = 'i'`;

/** Returns the names of the invalid indexes that this job's REINDEX CONCURRENTLY has left behind. */
async function leftovers(session: WorkSession, note: JobNote): Promise<string[]> {
  const rows = await session.run<{ oid: string; name: string }>(LEFTOVERS);
  return rows.filter(({ oid }) => !listIn(note, 'before').includes(oid)).map(({ name }) => name);
}

const reindex: Action = {
  async note(session, command) {
    const rows = await session.run<{ oid: string }>(LEFTOVERS);
    return { before: rows.map(({ oid }) => oid), ...(await invalidIndexNote(session, command)) };
  },
  async run(session, command, note, isRetry) {
    if (isRetry) await reindex.undo(session, command, note, []);
    await session.runAsClient(command.statement, session.limits);
  },
  async undo(session, _command, note, kept) {
    for (const name of await leftovers(session, note)) {
      // Leftover indexes of TOAST tables are dropped by name like any other index.
      if (!kept.includes(name)) await session.run(`DROP INDEX CONCURRENTLY IF EXISTS ${name}`);
    }
    await invalidateAgain(session, note);
  },
  async invalidIndexesLeft(session, note) {
    const made = await leftovers(session, note);
    return (await invalidIndexes(session)).filter(({ name }) => made.includes(name));
  },
};

const ACTIONS: Readonly<Record<JobAction, Action>> = {
  'create-index': createIndex,
  'drop-index': dropIndex,
  'detach-partition': detachPartition,
  reindex,
  rewrite,
  'create-database': createDatabase,
  'drop-database': dropDatabase,
  'change-database': changeDatabase,
  'create-tablespace': createTablespace,
  'drop-tablespace': dropTablespace,
};

export function actionOf({ job }: JobCommand): Action {
  const action = (ACTIONS as Partial<Record<string, Action>>)[job.action];
  if (action === undefined) throw new PgError('0A000', `this node does not support jobs of type "${job.action}" yet`);
  return action;
}
