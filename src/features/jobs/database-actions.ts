import { PgError } from '../../runtime/errors.ts';
import { faultPoint } from '../../runtime/fault-points.ts';
import { quote } from '../../runtime/sql-text.ts';
import type { SharedObject } from '../../sql/jobs/jobs.ts';
import type { Action } from './action.ts';
import { checkChange, checkCopy, checkDrop, checkMissedRoles, mayCreateDatabases } from './database-checks.ts';
import { dismissReaders, terminateAllSessions, vacate, waitUntilUnused } from './database-sessions.ts';
import type { JobCommand, JobNote } from './job.ts';
import type { WorkSession } from './work-session.ts';

/**
 * A job that copies, drops, renames or moves a database has two phases, because the database may have clients:
 *
 * - `run`: each node waits until its clients have left, so that the database's last commit is the same on all nodes.
 * - `finish`: each node executes the statement.
 *
 * `ServerObjects.blockClients` makes new clients wait from the first phase until the job ends. A follower skips the
 * first phase, and terminates its sessions in the second.
 */
export const sharedOf = ({ job }: JobCommand): SharedObject => {
  if (job.shared === undefined) throw new Error(`a job of type "${job.action}" does not name its object`);
  return job.shared;
};

async function exists(session: WorkSession, database: string): Promise<boolean> {
  return (await session.run('SELECT FROM pg_catalog.pg_database WHERE datname = $1', [database])).length > 0;
}

/** Drops a database that an earlier attempt has created, completely or in part. */
async function dropIfExists(session: WorkSession, database: string): Promise<void> {
  if (!(await exists(session, database))) return;
  await session.server.disconnectFrom(database);
  await terminateAllSessions(session, database);
  await session.server.forget(database);
  await session.run(`DROP DATABASE IF EXISTS ${quote(database)} WITH (FORCE)`);
}

/**
 * Has a row if the server reuses the IDs of frozen rows, or soon will. The proxy then reads catalogs from their files,
 * so those of a new database must be written; see catalog/sql/base/own-rows.sql.
 */
const REUSES_XIDS = `SELECT WHERE pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot()) > '4200000000'`;

async function createAndRegister(session: WorkSession, command: JobCommand, note: JobNote): Promise<void> {
  const { name, key } = sharedOf(command);
  // A database that existed before the job must stay. CREATE DATABASE then fails with PostgreSQL's own error.
  if (note['existed'] !== true) await dropIfExists(session, name);
  await session.runAsClient(command.statement, session.limits);
  if ((await session.run(REUSES_XIDS)).length > 0) await session.run('CHECKPOINT');
  await session.server.addDatabase(name, key ?? name, () => session.isStopped);
}

const SOURCE_IN_USE = (name: string): string => `source database "${name}" is being accessed by other users`;
const IN_USE = (name: string): string => `database "${name}" is being accessed by other users`;

export const createDatabase: Action = {
  note: async (session, command) => ({ existed: await exists(session, sharedOf(command).name) }),
  async run(session, command, note) {
    const { name, template = '' } = sharedOf(command);
    // PostgreSQL's own errors take precedence.
    if (note['existed'] !== true && (await mayCreateDatabases(session))) await session.server.requireRoomFor(name);
    if (!command.finishes) {
      if (session.readers !== undefined && note['existed'] !== true) {
        await checkCopy(session, template);
        await dismissReaders(session, template);
      }
      await createAndRegister(session, command, note);
      return;
    }
    await checkCopy(session, template);
    await waitUntilUnused(session, template, { message: SOURCE_IN_USE(template), force: false });
  },
  async finish(session, command, note) {
    const { name, template = '', key = name } = sharedOf(command);
    if (await session.server.isIncomplete(template, key))
      throw new PgError('55000', `database "${template}" lacks changes that it had when the other nodes copied it`, {
        detail: 'This node was absent, and the others have dropped the database since.',
        hint: 'Copy another node\'s data with "pgmm reclone".',
      });
    await dismissReaders(session, template);
    await vacate(session, template);
    try {
      await createAndRegister(session, command, note);
    } finally {
      await session.server.reconnectTo(template);
    }
  },
  async undo(session, command, note) {
    if (note['existed'] !== true) await dropIfExists(session, sharedOf(command).name);
  },
};

export const dropDatabase: Action = {
  note: async (session, command) => ({ existed: await exists(session, sharedOf(command).name) }),
  async run(session, command, note) {
    const { name, force = false } = sharedOf(command);
    // Let PostgreSQL report the missing database: as an error, or with IF EXISTS as a notice.
    if (note['existed'] !== true) {
      await session.runAsClient(command.statement);
      return;
    }
    await checkDrop(session, name, force);
    await checkMissedRoles(session, name);
    const hint =
      'The view multimaster.activity shows the sessions of all nodes. DROP DATABASE ... WITH (FORCE) terminates them.';
    await waitUntilUnused(session, name, { message: IN_USE(name), force, hint });
    // The database's last sessions may have changed roles meanwhile.
    await checkMissedRoles(session, name);
  },
  async finish(session, command, note) {
    const { name } = sharedOf(command);
    if (note['existed'] !== true || !(await exists(session, name))) return;
    await vacate(session, name);
    await session.server.forget(name);
    await session.run(`DROP DATABASE ${quote(name)} WITH (FORCE)`);
  },
  undo: () => Promise.resolve(),
};

/**
 * Reconnects the proxy to a database, after registering its new name if it was renamed. An earlier attempt of the job
 * may have disconnected the proxy from the database, and then lost its own connection before it could reconnect.
 */
async function resume(session: WorkSession, formerName: string | undefined, name: string): Promise<void> {
  if (formerName !== undefined) await session.server.renamed(formerName, name);
  await session.server.reconnectTo(name);
}

/** Implements ALTER DATABASE with RENAME TO or SET TABLESPACE. */
export const changeDatabase: Action = {
  async note(session, command) {
    const { name, newName = '' } = sharedOf(command);
    const [found] = await session.run<{ tablespace: string }>(
      `SELECT t.spcname AS tablespace FROM pg_catalog.pg_database d
       JOIN pg_catalog.pg_tablespace t ON t.oid = d.dattablespace WHERE d.datname = $1`,
      [name],
    );
    const tablespace = (found as { tablespace: string } | undefined)?.tablespace ?? null;
    return { tablespace, taken: newName !== '' && (await exists(session, newName)) };
  },
  async run(session, command, note) {
    const { name, newName } = sharedOf(command);
    // The database does not exist. Run the statement to get PostgreSQL's own error.
    if (note['tablespace'] === null) {
      await session.runAsClient(command.statement);
      return;
    }
    await checkChange(session, name, newName !== undefined);
    await waitUntilUnused(session, name, { message: IN_USE(name), force: false });
  },
  async finish(session, command, note) {
    const { name, newName } = sharedOf(command);
    if (note['tablespace'] === null) return;
    if (!(await exists(session, name))) {
      if (newName !== undefined && note['taken'] !== true) await resume(session, name, newName);
      return;
    }
    await dismissReaders(session, name);
    await vacate(session, name);
    try {
      // Store the database's permanent key under its OID, so that the key is found after the rename. Skip this if the
      // new name is taken, because the rename will then fail. A needlessly stored key would make the database part of
      // the cluster, even if the setting `databases` does not list it.
      if (newName !== undefined && !(await exists(session, newName))) await session.server.recordKey(name);
      await session.runAsClient(command.statement);
      faultPoint('job.database-altered');
      if (newName !== undefined) await session.server.renamed(name, newName);
    } finally {
      await session.server.reconnectTo((await exists(session, name)) ? name : (newName ?? name));
    }
  },
  async undo(session, command, note) {
    const { name, newName } = sharedOf(command);
    const { tablespace, taken } = note;
    if (typeof tablespace !== 'string') return;
    const present = newName !== undefined && taken !== true && (await exists(session, newName)) ? newName : name;
    const inOriginalTablespace = await session.run(
      `SELECT FROM pg_catalog.pg_database d JOIN pg_catalog.pg_tablespace t ON t.oid = d.dattablespace
       WHERE d.datname = $1 AND t.spcname = $2`,
      [present, tablespace],
    );
    if (present === name && inOriginalTablespace.length > 0) {
      await resume(session, taken === true ? undefined : newName, name);
      return;
    }
    await vacate(session, present);
    if (present !== name) {
      await session.run(`ALTER DATABASE ${quote(present)} RENAME TO ${quote(name)}`);
      faultPoint('job.rename-undone');
      await session.server.renamed(present, name);
    }
    if (inOriginalTablespace.length === 0)
      await session.run(`ALTER DATABASE ${quote(name)} SET TABLESPACE ${quote(tablespace)}`);
    await session.server.reconnectTo(name);
  },
};
