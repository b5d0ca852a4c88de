import { PgError } from '../../runtime/errors.ts';
import { plainLiteral } from '../../runtime/sql-text.ts';
import { rolesIn } from './database-sessions.ts';
import type { WorkSession } from './work-session.ts';

/**
 * This file repeats PostgreSQL's checks for copying, altering and dropping a database. An invalid statement thus fails
 * before the proxy has closed the database or terminated its sessions.
 */

interface Rights {
  readonly isOwner: boolean;
  readonly mayCreate: boolean;
  readonly isTemplate: boolean;
  readonly subscribes: boolean;
}

const denied = (message: string): PgError => new PgError('42501', message);

async function rightsOn(session: WorkSession, database: string): Promise<Rights> {
  const rows = await session.askAsClient<Rights>(
    `SELECT pg_has_role(d.datdba, 'USAGE') AS "isOwner", d.datistemplate AS "isTemplate",
       (SELECT r.rolcreatedb OR r.rolsuper FROM pg_roles r WHERE r.rolname = current_user) AS "mayCreate",
       EXISTS (SELECT FROM pg_subscription s WHERE s.subdbid = d.oid) AS subscribes
     FROM pg_database d WHERE d.datname = ${plainLiteral(database)}`,
  );
  if (rows.length === 0) throw new PgError('3D000', `database "${database}" does not exist`);
  return rows[0];
}

export async function mayCreateDatabases(session: WorkSession): Promise<boolean> {
  const sql = 'SELECT FROM pg_roles r WHERE r.rolname = current_user AND (r.rolcreatedb OR r.rolsuper)';
  return (await session.askAsClient(sql)).length > 0;
}

export async function checkCopy(session: WorkSession, template: string): Promise<void> {
  const { isOwner, isTemplate, mayCreate } = await rightsOn(session, template);
  if (!mayCreate) throw denied('permission denied to create database');
  if (!isOwner && !isTemplate) throw denied(`permission denied to copy database "${template}"`);
}

export async function checkChange(session: WorkSession, name: string, renames: boolean): Promise<void> {
  const { isOwner, mayCreate } = await rightsOn(session, name);
  if (!isOwner) throw denied(`must be owner of database ${name}`);
  if (renames && !mayCreate) throw denied('permission denied to rename database');
}

/** Refuses to drop a database from whose history an absent node or a follower has yet to get a change of roles. */
export async function checkMissedRoles(session: WorkSession, name: string): Promise<void> {
  const nodes = await session.server.nodesMissingRoles(name);
  if (nodes.length === 0) return;
  throw new PgError('55006', `database "${name}" is needed by an absent node`, {
    detail: `A session in this database has changed roles, and node ${nodes.join(', node ')} may lack that change.`,
    hint: 'Drop the database when "pgmm status" shows that the node has caught up, or when it has been removed.',
  });
}

export async function checkDrop(session: WorkSession, name: string, force: boolean): Promise<void> {
  const { isOwner, isTemplate, subscribes } = await rightsOn(session, name);
  if (!isOwner) throw denied(`must be owner of database ${name}`);
  if (isTemplate) throw new PgError('42809', 'cannot drop a template database');
  if (subscribes) throw new PgError('55006', `database "${name}" is being used by logical replication subscription`);
  if (!force) return;
  const protectedRoles = await session.askAsClient(
    `SELECT FROM pg_roles r WHERE r.oid = ANY ('{${(await rolesIn(session, name)).join(',')}}')
       AND NOT (SELECT c.rolsuper FROM pg_roles c WHERE c.rolname = current_user)
       AND (r.rolsuper OR NOT pg_has_role(r.oid, 'USAGE') AND NOT pg_has_role('pg_signal_backend', 'USAGE'))`,
  );
  if (protectedRoles.length > 0) throw denied('permission denied to terminate process');
}
