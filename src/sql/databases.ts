import type { JobStatement } from './jobs.ts';
import { child, flag, list, text } from './parser.ts';
import type { Node } from './parser.ts';

/** Whether a statement concerns the whole server, so that its job is the cluster's and no single database's. */
export const isOfServer = ({ shared }: JobStatement): boolean => shared !== undefined;

const options = (node: Node): readonly Node[] => list(node, 'options').map((one) => child(one, 'DefElem'));

export function createDatabaseJob(node: Node): JobStatement {
  const template = options(node).findLast((option) => text(option, 'defname') === 'template');
  // DEFAULT has no value.
  const named = template === undefined ? '' : text(child(child(template, 'arg'), 'String'), 'sval');
  return {
    action: 'create-database',
    tag: 'CREATE DATABASE',
    inBlocks: false,
    shared: { name: text(node, 'dbname'), template: named === '' ? 'template1' : named },
  };
}

export function dropDatabaseJob(node: Node): JobStatement {
  return {
    action: 'drop-database',
    tag: 'DROP DATABASE',
    inBlocks: false,
    shared: {
      name: text(node, 'dbname'),
      ifExists: flag(node, 'missing_ok'),
      force: options(node).some((option) => text(option, 'defname') === 'force'),
    },
  };
}

/** In a block it meets the proxy's own sessions, and PostgreSQL refuses it. */
export function renameDatabaseJob(node: Node): JobStatement {
  return {
    action: 'change-database',
    tag: 'ALTER DATABASE',
    inBlocks: true,
    shared: { name: text(node, 'subname'), newName: text(node, 'newname') },
  };
}

/** Undefined for all but SET TABLESPACE: those run in a transaction like other schema statements. */
export function moveDatabaseJob(node: Node): JobStatement | undefined {
  if (!options(node).some((option) => text(option, 'defname') === 'tablespace')) return undefined;
  return {
    action: 'change-database',
    tag: 'ALTER DATABASE',
    inBlocks: false,
    shared: { name: text(node, 'dbname') },
  };
}

export function createTablespaceJob(node: Node): JobStatement {
  return {
    action: 'create-tablespace',
    tag: 'CREATE TABLESPACE',
    inBlocks: false,
    shared: { name: text(node, 'tablespacename'), location: text(node, 'location') },
  };
}

export function dropTablespaceJob(node: Node): JobStatement {
  return {
    action: 'drop-tablespace',
    tag: 'DROP TABLESPACE',
    inBlocks: false,
    shared: { name: text(node, 'tablespacename'), ifExists: flag(node, 'missing_ok') },
  };
}
