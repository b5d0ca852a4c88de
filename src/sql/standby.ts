/**
 * Adapts the classification to a follower, whose clients must see a hot standby. Every transaction there is READ ONLY,
 * so PostgreSQL itself refuses most writes. The server is not in recovery, so this file adds the other refusals.
 */
import type { VariableSetStmt } from '@pgsql/types';
import { POSSIBLE_WRITE, unsupported, type StatementKind } from './kinds.ts';
import type { StatementNode } from './text/tree.ts';
import { requestsReadWrite, requestsSerializable } from './transactions.ts';

export const USE_A_MEMBER = 'This node is a follower. Connect to a member of the cluster.';

const READ_WRITE = unsupported('cannot set transaction read-write mode during recovery', USE_A_MEMBER);
export const SERIALIZABLE_ON_STANDBY = unsupported(
  'cannot use serializable mode in a hot standby',
  'You can use REPEATABLE READ instead.',
);
const IN_HOT_STANDBY: StatementKind = { type: 'show-read-only', name: 'in_hot_standby' };
/** RowExclusiveLock in lockdefs.h. */
const STRONGEST_LOCK = 3;

export const duringRecovery = (tag: string): Extract<StatementKind, { type: 'unsupported' }> => ({
  ...unsupported(`cannot execute ${tag} during recovery`, USE_A_MEMBER),
  sqlstate: '25006',
});

/** Returns the kind of a statement that differs between a hot standby and a READ ONLY transaction. */
export function classifyForStandby(statement: StatementNode): StatementKind | undefined {
  switch (statement.name) {
    case 'VacuumStmt':
      return duringRecovery(statement.node.is_vacuumcmd ? 'VACUUM' : 'ANALYZE');
    case 'ClusterStmt':
      return duringRecovery('CLUSTER');
    case 'ReindexStmt':
      return duringRecovery('REINDEX');
    case 'AlterSystemStmt':
      return duringRecovery('ALTER SYSTEM');
    case 'NotifyStmt':
      return duringRecovery('NOTIFY');
    case 'CopyStmt':
      return statement.node.is_from ? duringRecovery('COPY') : undefined;
    case 'LockStmt':
      return (statement.node.mode ?? 0) > STRONGEST_LOCK ? duringRecovery('LOCK TABLE') : undefined;
    case 'VariableSetStmt':
      return refusalOfSet(statement.node);
    case 'VariableShowStmt':
      return statement.node.name?.toLowerCase() === 'in_hot_standby' ? IN_HOT_STANDBY : undefined;
    default:
      return undefined;
  }
}

function refusalOfSet(node: VariableSetStmt): StatementKind | undefined {
  if (requestsSerializable(node)) return SERIALIZABLE_ON_STANDBY;
  return requestsReadWrite(node) ? READ_WRITE : undefined;
}

/**
 * Returns the handling of any other statement on a follower. A write loses all that concerns its replication, and goes
 * to the server unchanged.
 */
export function asReadOnly(kind: StatementKind): StatementKind {
  switch (kind.type) {
    case 'begin': {
      if (kind.unchanged.includes('SERIALIZABLE')) return SERIALIZABLE_ON_STANDBY;
      if (kind.unchanged.includes('READ WRITE')) return READ_WRITE;
      // The mode is spelled out, because a function can change the backend's default.
      const sql = `${kind.unchanged} READ ONLY`;
      return { type: 'begin', unchanged: sql, readWrite: sql, serializable: false };
    }
    case 'finish-prepared':
      return duringRecovery(kind.tag);
    case 'ddl':
    case 'job':
      return POSSIBLE_WRITE;
    case 'unsupported':
      return kind.sqlstate === undefined ? POSSIBLE_WRITE : kind;
    case 'write':
      return kind.certain || kind.temporary !== undefined ? POSSIBLE_WRITE : withoutTables(kind);
    default:
      return withoutTables(kind);
  }
}

const withoutTables = (kind: StatementKind): StatementKind =>
  kind.tables === undefined ? kind : { ...kind, tables: undefined };
