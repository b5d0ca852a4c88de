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
import { stringOf, unwrapAll } from './tree.ts';

/** Whether a statement concerns the whole server, so that its job is the cluster's and no single database's. */
export const isOfServer = ({ shared }: JobStatement): boolean => shared !== undefined;

const optionIn = (options: readonly Node[] | undefined, name: string): DefElem | undefined =>
  unwrapAll(options, 'DefElem').findLast(({ defname }) => defname === name);

export function createDatabaseJob({ dbname = '', options }: CreatedbStmt): JobStatement {
  // DEFAULT has no value.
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

/** In a block it meets the proxy's own sessions, and PostgreSQL refuses it. */
export function renameDatabaseJob({ subname = '', newname = '' }: RenameStmt): JobStatement {
  return {
    action: 'change-database',
    tag: 'ALTER DATABASE',
    inBlocks: true,
    shared: { name: subname, newName: newname },
  };
}

/** Undefined for all but SET TABLESPACE: those run in a transaction like other schema statements. */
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
