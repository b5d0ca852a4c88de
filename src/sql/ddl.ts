import type {
  AlterTableMoveAllStmt,
  AlterTableStmt,
  CreateSchemaStmt,
  CreateStmt,
  IntoClause,
  Node,
  ObjectType,
  RangeVar,
  RefreshMatViewStmt,
} from '@pgsql/types';
import { plainLiteral } from '../runtime/sql-text.ts';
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
import { perform } from './perform.ts';
import { alterSubscription, createSubscription, dropSubscription } from './subscriptions.ts';
import { callsTemporary } from './temporary-tables.ts';
import {
  applyRule,
  contains,
  quotedName,
  statementIn,
  tagged,
  unwrap,
  unwrapAll,
  type StatementRules,
} from './tree.ts';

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
 * Classifies a statement that can name many types of object. A statement about a large object is not replayed: the
 * other nodes receive those changes at the end of the transaction (catalog/sql/large-objects.ts).
 */
const byObject = (type: ObjectType | undefined): StatementKind => (type === 'OBJECT_LARGEOBJECT' ? WRITE : DDL);

/** A schema statement that the event triggers describe. The client may have set what says that it was announced. */
const UNANNOUNCED: StatementKind = {
  type: 'write',
  certain: true,
  copyIn: false,
  prelude: `SET LOCAL multimaster.ddl = ''`,
};

/**
 * What becomes of a schema statement, by the name of its node in PostgreSQL's grammar. One that is not here and nowhere
 * else in this folder either is refused: a new kind of statement must be thought about first.
 */
export const DDL_RULES = {
  CreateStmt: createTable,
  AlterTableStmt: alterTable,
  DropStmt: (node) => (node.concurrent ? asJob(dropIndexJob(node)) : (dropOfOwn(node) ?? byObject(node.removeType))),
  RenameStmt: (node) =>
    node.renameType === 'OBJECT_DATABASE' ? asJob(renameDatabaseJob(node)) : byObject(node.renameType),
  AlterObjectSchemaStmt: (node) => byObject(node.objectType),
  AlterOwnerStmt: (node) => byObject(node.objectType),
  AlterObjectDependsStmt: (node) => byObject(node.objectType),
  CommentStmt: (node) => byObject(node.objtype),
  SecLabelStmt: (node) => (node.objtype === 'OBJECT_LARGEOBJECT' ? LABEL : DDL),
  GrantStmt: (node) => byObject(node.objtype),
  IndexStmt: (node) => (node.concurrent ? asJob(createIndexJob(node)) : DDL),
  ViewStmt: (node) => (isTemporary(node.view) ? TEMPORARY : DDL),
  CreateTableAsStmt: (node) => fillTable(node.into, node.query),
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

  CreateSeqStmt: (node) => (isTemporary(node.sequence) ? TEMPORARY : DDL),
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
  CreateEventTrigStmt: (node) => (node.eventname === 'login' ? LOGIN_TRIGGER : DDL),
  AlterEventTrigStmt: alterEventTrigger,
  CreatePublicationStmt: DDL,
  AlterPublicationStmt: DDL,
  CreateSubscriptionStmt: createSubscription,
  AlterSubscriptionStmt: alterSubscription,
  DropSubscriptionStmt: dropSubscription,
  CreateAmStmt: DDL,
  CreateForeignTableStmt: (node) => createTable(node.base),
  CreateForeignServerStmt: DDL,
  AlterForeignServerStmt: DDL,
  CreateFdwStmt: DDL,
  AlterFdwStmt: DDL,
  CreateUserMappingStmt: DDL,
  AlterUserMappingStmt: DDL,
  DropUserMappingStmt: DDL,
  /** Not announced: see catalog/sql/ddl/imported-tables.sql. */
  ImportForeignSchemaStmt: UNANNOUNCED,
} satisfies Partial<StatementRules<StatementKind>>;

/** See catalog/sql/refresh.ts. */
function refresh(node: RefreshMatViewStmt): StatementKind {
  if (!node.concurrent || node.skipData) return DDL;
  // By way of text, so that a prepared statement looks the name up whenever it runs.
  const relation = `${plainLiteral(quotedName(node.relation))}::pg_catalog.text::pg_catalog.regclass`;
  const sql = perform(`multimaster.refresh_concurrently(${relation}, pg_catalog.current_setting('search_path'))`);
  return { ...TRUNCATE, instead: { sql, tag: 'REFRESH MATERIALIZED VIEW' } };
}

const MOVED: Readonly<Partial<Record<ObjectType, string>>> = {
  OBJECT_TABLE: 'ALTER TABLE',
  OBJECT_INDEX: 'ALTER INDEX',
  OBJECT_MATVIEW: 'ALTER MATERIALIZED VIEW',
};

/**
 * See catalog/sql/ddl/move-all.sql. Where NOWAIT is given, it waits no longer than for any other lock that is about to
 * be free.
 */
function moveAll(node: AlterTableMoveAllStmt): StatementKind {
  const command = (node.objtype && MOVED[node.objtype]) ?? 'ALTER TABLE';
  const names = [node.orig_tablespacename, node.new_tablespacename].map((name = '') => plainLiteral(name));
  const owners = unwrapAll(node.roles, 'RoleSpec').map(({ roletype, rolename = '' }) => {
    if (roletype === 'ROLESPEC_CSTRING') return plainLiteral(rolename);
    return roletype === 'ROLESPEC_SESSION_USER' ? 'session_user' : 'current_user';
  });
  const of = owners.length === 0 ? 'NULL' : `ARRAY[${owners.join(', ')}]::pg_catalog.text[]`;
  const sql = perform(
    `multimaster.move_all(${plainLiteral(command)}, ${names.join(', ')}, ${of}, ${node.nowait ?? false})`,
  );
  return { ...TRUNCATE, instead: { sql, tag: command } };
}

const isTemporary = ({ relpersistence, schemaname }: RangeVar = {}): boolean =>
  relpersistence === 't' || schemaname === 'pg_temp';

function createTable({ relation }: CreateStmt = {}): StatementKind {
  return isTemporary(relation) ? TEMPORARY : DDL;
}

function createSchema({ schemaElts = [] }: CreateSchemaStmt): StatementKind {
  for (const element of schemaElts) {
    const kind = applyRule<StatementKind>(DDL_RULES, statementIn(element)) ?? DDL;
    // PostgreSQL's own error is the answer.
    if (kind === TEMPORARY) return WRITE;
    if (kind.type !== 'ddl') return kind;
  }
  return DDL;
}

/**
 * CREATE TABLE … AS and SELECT … INTO: the rows travel as rows; see without-rows.ts. The other nodes lack the
 * client's parameters, prepared statements and temporary functions: what is made with those is not announced, so the
 * event triggers describe it to them.
 */
export function fillTable(into: IntoClause | undefined, query: Node | undefined): StatementKind {
  if (isTemporary(into?.rel)) return TEMPORARY;
  const isOfClient = tagged(query).name === 'ExecuteStmt' || contains(query, 'ParamRef');
  return isOfClient || callsTemporary(query) ? UNANNOUNCED : DDL;
}

function alterTable(node: AlterTableStmt): StatementKind {
  for (const { subtype, def } of unwrapAll(node.cmds, 'AlterTableCmd')) {
    const partition = unwrap(def, 'PartitionCmd');
    if (subtype === 'AT_DetachPartition' && partition?.concurrent) return asJob(detachJob(node, partition));
  }
  return DDL;
}
