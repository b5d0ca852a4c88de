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
import { plainLiteral } from '../../runtime/sql-text.ts';
import type { StatementKind } from '../kinds.ts';
import {
  createDatabaseJob,
  createTablespaceJob,
  dropDatabaseJob,
  dropTablespaceJob,
  moveDatabaseJob,
  renameDatabaseJob,
} from '../jobs/databases.ts';
import { alterSystemJob } from '../jobs/alter-system.ts';
import { alterEventTrigger } from './event-triggers.ts';
import { createIndexJob, detachJob, dropIndexJob } from '../jobs/jobs.ts';
import { asJob, DDL, TRUNCATE, unsupported, WRITE } from '../kinds.ts';
import { skipDropOfOwnObjects } from './own-objects.ts';
import { executeNested, perform } from '../perform.ts';
import { alterSubscription, createSubscription, dropSubscription } from '../jobs/subscriptions.ts';
import { callsTemporary } from '../temporary/temporary-tables.ts';
import {
  applyRule,
  contains,
  quotedName,
  statementIn,
  tagged,
  unwrap,
  unwrapAll,
  type StatementRules,
} from '../text/tree.ts';

/**
 * A marker for statements that create a temporary relation. The classifier normally replaces the marker with a
 * rewritten statement (sql/temporary/temporary-tables.ts). The exception is EXPLAIN ANALYZE, which is not rewritten and
 * fires no event trigger. In that case the marker remains, and the client gets this error.
 */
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
 * Classifies a statement such as COMMENT or GRANT by the type of its object. For a large object it is an ordinary
 * write: the other nodes receive the resulting changes at the end of the transaction, and do not run the statement
 * (catalog/sql/large-objects/capture.sql).
 */
const byObject = (type: ObjectType | undefined): StatementKind => (type === 'OBJECT_LARGEOBJECT' ? WRITE : DDL);

/**
 * A schema statement whose text the session does not send to the other nodes. Instead, event triggers send a
 * description of its result. Those triggers send nothing if the setting multimaster.ddl says that the statement was
 * already sent. A client could have set it, so `prelude` clears it before the statement runs.
 */
const UNANNOUNCED: StatementKind = {
  type: 'write',
  certain: true,
  copyIn: false,
  prelude: `SET LOCAL multimaster.ddl = ''`,
};

const FILLING_DDL: StatementKind = { type: 'ddl', fills: true };

/** The rules for schema statements, by node type. The header of classify.ts explains how to add a statement. */
export const DDL_RULES = {
  CreateStmt: createTable,
  AlterTableStmt: alterTable,
  DropStmt: (node) =>
    node.concurrent ? asJob(dropIndexJob(node)) : (skipDropOfOwnObjects(node) ?? byObject(node.removeType)),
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
  /** Each node records the collation version of its own machine. */
  AlterDatabaseRefreshCollStmt: DDL,
  AlterSystemStmt: (node) => asJob(alterSystemJob(node)),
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
  /** The other nodes receive the imported tables, not the statement; see catalog/sql/ddl/imported-tables.sql. */
  ImportForeignSchemaStmt: UNANNOUNCED,
} satisfies Partial<StatementRules<StatementKind>>;

/**
 * Classifies REFRESH MATERIALIZED VIEW. PostgreSQL implements CONCURRENTLY with a temporary table, which prevents
 * PREPARE TRANSACTION, so that form becomes a call of the proxy's own implementation (catalog/sql/ddl/refresh.sql).
 * That fires no event trigger, so if a user has one, PostgreSQL's own statement runs, as it would in a function.
 */
function refresh(node: RefreshMatViewStmt): StatementKind {
  if (!node.concurrent || node.skipData) return FILLING_DDL;
  const [tag, name] = ['REFRESH MATERIALIZED VIEW', quotedName(node.relation)];
  // The cast through text makes a prepared statement resolve the name at every execution.
  const relation = `${plainLiteral(name)}::pg_catalog.text::pg_catalog.regclass`;
  const sql = perform(
    `CASE WHEN multimaster.event_trigger_for('${tag}') IS NULL ` +
      `THEN multimaster.refresh_concurrently(${relation}, pg_catalog.current_setting('search_path')) ` +
      `ELSE ${executeNested(plainLiteral(`${tag} CONCURRENTLY ${name}`))} END`,
  );
  return { ...TRUNCATE, fills: true, instead: { sql, tag } };
}

const MOVED: Readonly<Partial<Record<ObjectType, string>>> = {
  OBJECT_TABLE: 'ALTER TABLE',
  OBJECT_INDEX: 'ALTER INDEX',
  OBJECT_MATVIEW: 'ALTER MATERIALIZED VIEW',
};

/**
 * Rewrites ALTER … ALL IN TABLESPACE as a function call that moves each relation by a separate, replicated statement
 * (catalog/sql/ddl/move-all.sql). With NOWAIT, the function still waits up to 1 ms for each lock.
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
    // CREATE SCHEMA cannot contain a temporary relation. Pass the statement on for PostgreSQL to report the error.
    if (kind === TEMPORARY) return WRITE;
    if (kind.type !== 'ddl') return kind;
  }
  return DDL;
}

/**
 * Classifies CREATE TABLE AS and SELECT INTO. Normally the other nodes run the statement WITH NO DATA, and then receive
 * the rows. That is impossible if the statement uses the client's parameters, prepared statements or temporary
 * functions. In those cases the event triggers send the new table's definition.
 */
export function fillTable(into: IntoClause | undefined, query: Node | undefined): StatementKind {
  if (isTemporary(into?.rel)) return TEMPORARY;
  const needsClientState = tagged(query).name === 'ExecuteStmt' || contains(query, 'ParamRef');
  return needsClientState || callsTemporary(query) ? UNANNOUNCED : FILLING_DDL;
}

function alterTable(node: AlterTableStmt): StatementKind {
  for (const { subtype, def } of unwrapAll(node.cmds, 'AlterTableCmd')) {
    const partition = unwrap(def, 'PartitionCmd');
    if (subtype === 'AT_DetachPartition' && partition?.concurrent) return asJob(detachJob(node, partition));
  }
  return DDL;
}
