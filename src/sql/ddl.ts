import { plainLiteral, quote } from '../runtime/sql-text.ts';
import type { StatementKind } from './kinds.ts';
import {
  createDatabaseJob,
  createTablespaceJob,
  dropDatabaseJob,
  dropTablespaceJob,
  moveDatabaseJob,
  renameDatabaseJob,
} from './databases.ts';
import { alterEventTrigger } from './event-triggers.ts';
import { createIndexJob, detachJob, dropIndexJob } from './jobs.ts';
import { asJob, DDL, LOCAL_COMMIT, TRUNCATE, unsupported, WRITE } from './kinds.ts';
import { dropOfOwn } from './own-objects.ts';
import { child, descendants, firstEntry, flag, list, text } from './parser.ts';
import type { Node } from './parser.ts';
import { perform } from './perform.ts';
import { alterSubscription, createSubscription, dropSubscription } from './subscriptions.ts';
import { callsTemporary } from './temporary-tables.ts';

/** Marks what temporary-tables.ts makes. As a refusal it is left under EXPLAIN, of which no event trigger hears. */
export const TEMPORARY = unsupported(
  'EXPLAIN ANALYZE cannot create a temporary table in a coordinated database',
  'Explain its query, and create the table in a separate statement.',
);
const LOGIN_TRIGGER = unsupported(
  'event triggers on login are not supported',
  'Their writes would reach only one node. Let the application write instead, or read the log of each server.',
);
const LABEL = unsupported(
  'security labels of large objects are not replicated',
  'Large objects have their owner, privileges and comment on all nodes.',
);

/**
 * What ALTER, GRANT and COMMENT may name and the other nodes are not given as a statement: they hear of large objects
 * at the end of the transaction (catalog/sql/large-objects/capture.sql).
 */
const OBJECTS: Readonly<Partial<Record<string, StatementKind>>> = {
  OBJECT_LARGEOBJECT: WRITE,
};

const byObject =
  (key: string) =>
  (node: Node): StatementKind =>
    OBJECTS[text(node, key)] ?? DDL;

/** A schema statement that the event triggers describe. The client may have set what says that it was announced. */
const UNANNOUNCED: StatementKind = {
  type: 'write',
  certain: true,
  copyIn: false,
  prelude: `SET LOCAL multimaster.ddl = ''`,
};

type Rule = StatementKind | ((node: Node) => StatementKind);

/**
 * What becomes of a schema statement, by the name of its node in PostgreSQL's grammar. One that is not here and nowhere
 * else in this folder either is refused: a new kind of statement must be thought about first.
 */
export const DDL_RULES: Readonly<Partial<Record<string, Rule>>> = {
  CreateStmt: createTable,
  AlterTableStmt: alterTable,
  DropStmt: (node) =>
    flag(node, 'concurrent') ? asJob(dropIndexJob(node)) : (dropOfOwn(node) ?? byObject('removeType')(node)),
  RenameStmt: (node) =>
    text(node, 'renameType') === 'OBJECT_DATABASE' ? asJob(renameDatabaseJob(node)) : byObject('renameType')(node),
  AlterObjectSchemaStmt: byObject('objectType'),
  AlterOwnerStmt: byObject('objectType'),
  AlterObjectDependsStmt: byObject('objectType'),
  CommentStmt: byObject('objtype'),
  SecLabelStmt: (node) => (text(node, 'objtype') === 'OBJECT_LARGEOBJECT' ? LABEL : DDL),
  GrantStmt: byObject('objtype'),
  IndexStmt: (node) => (flag(node, 'concurrent') ? asJob(createIndexJob(node)) : DDL),
  ViewStmt: (node) => (isTemporary(child(node, 'view')) ? TEMPORARY : DDL),
  CreateTableAsStmt: createFromQuery,
  CreateSchemaStmt: createSchema,
  RefreshMatViewStmt: refresh,

  CreateFunctionStmt: DDL,
  AlterFunctionStmt: DDL,
  CreateTrigStmt: DDL,
  CreatePolicyStmt: DDL,
  AlterPolicyStmt: DDL,
  RuleStmt: DDL,
  CreateEnumStmt: DDL,
  AlterEnumStmt: DDL,
  CompositeTypeStmt: DDL,
  CreateRangeStmt: DDL,
  AlterTypeStmt: DDL,
  CreateDomainStmt: DDL,
  AlterDomainStmt: DDL,
  /** CREATE AGGREGATE, OPERATOR, TYPE, COLLATION, TEXT SEARCH. */
  DefineStmt: DDL,
  AlterOperatorStmt: DDL,
  CreateOpClassStmt: DDL,
  CreateOpFamilyStmt: DDL,
  AlterOpFamilyStmt: DDL,
  CreateCastStmt: DDL,
  CreateConversionStmt: DDL,
  CreateTransformStmt: DDL,
  AlterCollationStmt: DDL,
  CreateStatsStmt: DDL,
  AlterStatsStmt: DDL,
  AlterTSDictionaryStmt: DDL,
  AlterTSConfigurationStmt: DDL,
  CreateExtensionStmt: DDL,
  AlterExtensionStmt: DDL,
  AlterExtensionContentsStmt: DDL,
  CreatePLangStmt: DDL,
  AlterDefaultPrivilegesStmt: DDL,
  CreateRoleStmt: DDL,
  AlterRoleStmt: DDL,
  AlterRoleSetStmt: DDL,
  DropRoleStmt: DDL,
  GrantRoleStmt: DDL,
  ReassignOwnedStmt: DDL,
  DropOwnedStmt: DDL,

  CreateSeqStmt: (node) => (isTemporary(child(node, 'sequence')) ? TEMPORARY : DDL),
  AlterSeqStmt: DDL,
  CreateTableSpaceStmt: (node) => asJob(createTablespaceJob(node)),
  DropTableSpaceStmt: (node) => asJob(dropTablespaceJob(node)),
  AlterTableSpaceOptionsStmt: DDL,
  AlterTableMoveAllStmt: moveAll,
  CreatedbStmt: (node) => asJob(createDatabaseJob(node)),
  DropdbStmt: (node) => asJob(dropDatabaseJob(node)),
  AlterDatabaseStmt: (node) => {
    const job = moveDatabaseJob(node);
    return job === undefined ? DDL : asJob(job);
  },
  AlterDatabaseSetStmt: DDL,
  /** To what each machine has. */
  AlterDatabaseRefreshCollStmt: DDL,
  /** Each server has a configuration of its own, as it has a machine of its own. */
  AlterSystemStmt: LOCAL_COMMIT,
  CreateEventTrigStmt: (node) => (text(node, 'eventname') === 'login' ? LOGIN_TRIGGER : DDL),
  AlterEventTrigStmt: alterEventTrigger,
  CreatePublicationStmt: DDL,
  AlterPublicationStmt: DDL,
  CreateSubscriptionStmt: createSubscription,
  AlterSubscriptionStmt: alterSubscription,
  DropSubscriptionStmt: dropSubscription,
  CreateAmStmt: DDL,
  CreateForeignTableStmt: (node) => createTable(child(node, 'base')),
  CreateForeignServerStmt: DDL,
  AlterForeignServerStmt: DDL,
  CreateFdwStmt: DDL,
  AlterFdwStmt: DDL,
  CreateUserMappingStmt: DDL,
  AlterUserMappingStmt: DDL,
  DropUserMappingStmt: DDL,
  /** Not announced: see catalog/sql/ddl/imported-tables.sql. */
  ImportForeignSchemaStmt: UNANNOUNCED,
};

/** See catalog/sql/ddl/refresh.sql. */
function refresh(node: Node): StatementKind {
  if (!flag(node, 'concurrent') || flag(node, 'skipData')) return DDL;
  const [schema, name] = ['schemaname', 'relname'].map((key) => text(child(node, 'relation'), key));
  const view = schema === '' ? quote(name) : `${quote(schema)}.${quote(name)}`;
  // By way of text, so that a prepared statement looks the name up whenever it runs.
  const relation = `${plainLiteral(view)}::pg_catalog.text::pg_catalog.regclass`;
  const sql = perform(`multimaster.refresh_concurrently(${relation}, pg_catalog.current_setting('search_path'))`);
  return { ...TRUNCATE, instead: { sql, tag: 'REFRESH MATERIALIZED VIEW' } };
}

const MOVED: Readonly<Partial<Record<string, string>>> = {
  OBJECT_TABLE: 'ALTER TABLE',
  OBJECT_INDEX: 'ALTER INDEX',
  OBJECT_MATVIEW: 'ALTER MATERIALIZED VIEW',
};

/**
 * See catalog/sql/ddl/move-all.sql. Where NOWAIT is given, it waits no longer than for any other lock that is about to
 * be free.
 */
function moveAll(node: Node): StatementKind {
  const command = MOVED[text(node, 'objtype')] ?? 'ALTER TABLE';
  const names = ['orig_tablespacename', 'new_tablespacename'].map((key) => plainLiteral(text(node, key)));
  const owners = list(node, 'roles').map((wrapped) => {
    const role = child(wrapped, 'RoleSpec');
    if (text(role, 'roletype') === 'ROLESPEC_CSTRING') return plainLiteral(text(role, 'rolename'));
    return text(role, 'roletype') === 'ROLESPEC_SESSION_USER' ? 'session_user' : 'current_user';
  });
  const of = owners.length === 0 ? 'NULL' : `ARRAY[${owners.join(', ')}]::pg_catalog.text[]`;
  const sql = perform(
    `multimaster.move_all(${plainLiteral(command)}, ${names.join(', ')}, ${of}, ${flag(node, 'nowait')})`,
  );
  return { ...TRUNCATE, instead: { sql, tag: command } };
}

const isTemporary = (relation: Node): boolean =>
  text(relation, 'relpersistence') === 't' || text(relation, 'schemaname') === 'pg_temp';

function createTable(node: Node): StatementKind {
  return isTemporary(child(node, 'relation')) ? TEMPORARY : DDL;
}

function createSchema(node: Node): StatementKind {
  for (const element of list(node, 'schemaElts')) {
    const [name, body] = firstEntry(element);
    const rule = DDL_RULES[name] ?? DDL;
    const kind = typeof rule === 'function' ? rule(body) : rule;
    // PostgreSQL's own error is the answer.
    if (kind === TEMPORARY) return WRITE;
    if (kind.type !== 'ddl') return kind;
  }
  return DDL;
}

function createFromQuery(node: Node): StatementKind {
  return fillTable(child(node, 'into'), child(node, 'query'));
}

/**
 * CREATE TABLE … AS and SELECT … INTO: the rows travel as rows; see without-rows.ts. The other nodes lack the
 * client's parameters, prepared statements and temporary functions: what is made with those is not announced, so the
 * event triggers describe it to them.
 */
export function fillTable(into: Node, query: Node): StatementKind {
  if (isTemporary(child(into, 'rel'))) return TEMPORARY;
  const isOfClient = 'ExecuteStmt' in query || descendants(query, 'ParamRef').next().done !== true;
  return isOfClient || callsTemporary(query) ? UNANNOUNCED : DDL;
}

function alterTable(node: Node): StatementKind {
  const object = OBJECTS[text(node, 'objtype')];
  if (object !== undefined) return object;
  for (const wrapped of list(node, 'cmds')) {
    const kind = alterCommand(child(wrapped, 'AlterTableCmd'), node);
    if (kind !== undefined) return kind;
  }
  return DDL;
}

function alterCommand(command: Node, table: Node): StatementKind | undefined {
  switch (text(command, 'subtype')) {
    case 'AT_DetachPartition': {
      const partition = child(child(command, 'def'), 'PartitionCmd');
      return flag(partition, 'concurrent') ? asJob(detachJob(table, partition)) : undefined;
    }
    default:
      return undefined;
  }
}
