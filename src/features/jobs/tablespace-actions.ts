import { literal, quote } from '../../runtime/sql-text.ts';
import { analyze } from '../../sql/analyses.ts';
import type { Action } from './action.ts';
import { sharedOf } from './database-actions.ts';
import type { WorkSession } from './work-session.ts';

interface Tablespace {
  readonly location: string;
  readonly owner: string;
  readonly options: string | null;
  readonly acl: string | null;
}

async function find(session: WorkSession, name: string): Promise<Tablespace | undefined> {
  const rows = await session.run<Tablespace>(
    `SELECT pg_catalog.pg_tablespace_location(oid) AS location, pg_catalog.pg_get_userbyid(spcowner) AS owner,
       pg_catalog.array_to_string(spcoptions, ', ') AS options, spcacl::pg_catalog.text AS acl
     FROM pg_catalog.pg_tablespace WHERE spcname = $1`,
    [name],
  );
  return rows.at(0);
}

export const createTablespace: Action = {
  note: async (session, command) => ({ existed: (await find(session, sharedOf(command).name)) !== undefined }),
  async run(session, command, note, isRetry) {
    const { name } = sharedOf(command);
    if (isRetry) await createTablespace.undo(session, command, note, []);
    const location = session.server.locationOf(name);
    await session.runAsClient(
      location === undefined ? command.statement : await analyze('withLocation', [command.statement, location]),
    );
  },
  async undo(session, command, note) {
    if (note['existed'] !== true) await session.run(`DROP TABLESPACE IF EXISTS ${quote(sharedOf(command).name)}`);
  },
};

export const dropTablespace: Action = {
  async note(session, command) {
    const found = await find(session, sharedOf(command).name);
    return { found: found === undefined ? null : JSON.stringify(found) };
  },
  async run(session, command, note, isRetry) {
    const isDone = isRetry && note['found'] !== null && (await find(session, sharedOf(command).name)) === undefined;
    if (!isDone) await session.runAsClient(command.statement);
  },
  /** Creates the tablespace again. No data is lost, because PostgreSQL drops only empty tablespaces. */
  async undo(session, command, note) {
    const { name } = sharedOf(command);
    if (typeof note['found'] !== 'string' || (await find(session, name)) !== undefined) return;
    const { location, owner, options, acl } = JSON.parse(note['found']) as Tablespace;
    const settings = options === null || options === '' ? '' : ` WITH (${options})`;
    await session.run(
      `CREATE TABLESPACE ${quote(name)} OWNER ${quote(owner)} LOCATION ${literal(location)}${settings}`,
    );
    // Restore an empty ACL with REVOKE. Assigning '{}' would store a zero-dimensional array, which is not a valid ACL.
    if (acl === '{}') {
      await session.run(`REVOKE ALL ON TABLESPACE ${quote(name)} FROM ${quote(owner)}`);
      return;
    }
    await session.run('UPDATE pg_catalog.pg_tablespace SET spcacl = $2::pg_catalog.aclitem[] WHERE spcname = $1', [
      name,
      acl,
    ]);
  },
};
