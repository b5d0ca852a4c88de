import type {
  AlterDatabaseStmt,
  CreatedbStmt,
  CreateTableSpaceStmt,
  DefElem,
  DropdbStmt,
  DropTableSpaceStmt,
  Node,
  RenameStmt,
} from '@pgsql/types';
import type { JobStatement } from './jobs.ts';
import { stringOf, unwrapAll } from '../text/tree.ts';

/** Whether a job concerns a database or tablespace as a whole, and so belongs to no single database. */
export const isServerWide = ({ shared }: JobStatement): boolean => shared !== undefined;

const optionIn = (options: readonly Node[] | undefined, name: string): DefElem | undefined =>
  unwrapAll(options, 'DefElem').findLast(({ defname }) => defname === name);

export function createDatabaseJob({ dbname = '', options }: CreatedbStmt): JobStatement {
  // TEMPLATE DEFAULT has no argument, and means the same as no TEMPLATE option.
  const named = stringOf(optionIn(options, 'template')?.arg);
  return {
    action: 'create-database',
    tag: 'CREATE DATABASE',
    inBlocks: false,
    shared: { name: dbname, template: named === '' ? 'template1' : named },
  };
}

export function dropDatabaseJob({ dbname = '', missing_ok: ifExists = false, options }: DropdbStmt): JobStatement {
  return {
    action: 'drop-database',
    tag: 'DROP DATABASE',
    inBlocks: false,
    shared: {
      name: dbname,
      ifExists,
      force: optionIn(options, 'force') !== undefined,
    },
  };
}

/**
 * Returns the job for ALTER DATABASE … RENAME. In a transaction block the statement goes to PostgreSQL, which refuses
 * it because the proxy is connected to that database.
 */
export function renameDatabaseJob({ subname = '', newname = '' }: RenameStmt): JobStatement {
  return {
    action: 'change-database',
    tag: 'ALTER DATABASE',
    inBlocks: true,
    shared: { name: subname, newName: newname },
  };
}

/** Returns the job for ALTER DATABASE … SET TABLESPACE. Other options need no job: they can run in a transaction. */
export function moveDatabaseJob({ dbname = '', options }: AlterDatabaseStmt): JobStatement | undefined {
  if (optionIn(options, 'tablespace') === undefined) return undefined;
  return {
    action: 'change-database',
    tag: 'ALTER DATABASE',
    inBlocks: false,
    shared: { name: dbname },
  };
}

export function createTablespaceJob({ tablespacename = '', location = '' }: CreateTableSpaceStmt): JobStatement {
  return {
    action: 'create-tablespace',
    tag: 'CREATE TABLESPACE',
    inBlocks: false,
    shared: { name: tablespacename, location },
  };
}

export function dropTablespaceJob({
  tablespacename = '',
  missing_ok: ifExists = false,
}: DropTableSpaceStmt): JobStatement {
  return {
    action: 'drop-tablespace',
    tag: 'DROP TABLESPACE',
    inBlocks: false,
    shared: { name: tablespacename, ifExists },
  };
}
