import type {
  AlterTableStmt,
  ClusterStmt,
  DefElem,
  DropStmt,
  IndexStmt,
  PartitionCmd,
  ReindexStmt,
  VacuumStmt,
} from '@pgsql/types';
import { quote } from '../../runtime/sql-text.ts';
import { objectName, quotedName, stringOf, stringsOf, unwrap, unwrapAll } from '../text/tree.ts';

/**
 * The kinds of job. A job is a statement that each node runs separately (src/features/jobs). It cannot be replicated in
 * a prepared transaction, because it is not allowed in a transaction block, commits internally, or rewrites tables.
 * These names are stored in tables of schema multimaster, so existing names must not change.
 */
export type JobAction =
  /** CREATE INDEX CONCURRENTLY. */
  | 'create-index'
  /** DROP INDEX CONCURRENTLY. */
  | 'drop-index'
  /** ALTER TABLE … DETACH PARTITION … CONCURRENTLY. */
  | 'detach-partition'
  /** REINDEX … CONCURRENTLY. */
  | 'reindex'
  /** VACUUM FULL, CLUSTER and plain REINDEX, whose locks block all writers. */
  | 'rewrite'
  | 'create-database'
  | 'drop-database'
  /** ALTER DATABASE … RENAME TO or SET TABLESPACE, during which no session may be connected to the database. */
  | 'change-database'
  | 'create-tablespace'
  | 'drop-tablespace';

/** The tables that a job processes one by one when its statement applies to a whole database or schema. */
export interface Sweep {
  readonly over: 'tables' | 'clustered' | 'catalogs';
  readonly schema?: string;
  /** The database that the statement names, if any. It must be the session's database. */
  readonly database?: string;
  /** Set for VACUUM (FULL, ANALYZE). */
  readonly analyzes?: true;
}

/**
 * The database or tablespace that a job acts on, with the statement's options. This object is stored in tables of
 * schema multimaster, so existing fields must not change.
 */
export interface SharedObject {
  /** The unquoted name, as the catalogs store it. */
  readonly name: string;
  /** The name after RENAME TO. */
  readonly newName?: string;
  /** The database that CREATE DATABASE copies; template1 by default. */
  readonly template?: string;
  readonly ifExists?: boolean;
  /** Whether DROP DATABASE has the option FORCE. */
  readonly force?: boolean;
  /**
   * The cluster's permanent identifier for a new database, which survives renaming
   * (replication/databases/known-databases.ts).
   */
  readonly key?: string;
  /** The directory in CREATE TABLESPACE. */
  readonly location?: string;
}

/**
 * A statement that starts a subscription or contacts its publisher. The client's proxy does that work instead of
 * PostgreSQL (src/features/subscriptions).
 */
export interface SubscriptionStatement {
  readonly verb: 'create' | 'enable' | 'refresh' | 'drop';
  readonly name: string;
  /** The rewritten statement that PostgreSQL runs. It does not contact the publisher. */
  readonly sql: string;
  readonly copiesData?: boolean;
  readonly createsSlot?: boolean;
  readonly hasFailover?: boolean;
  readonly enables?: boolean;
}

/** A table that ANALYZE or VACUUM names. The session adds its schema and name, as the server has resolved them. */
export interface VacuumTarget {
  readonly isOnly: boolean;
  readonly columns: readonly string[];
  readonly schema?: string;
  readonly name?: string;
}

/** ANALYZE, or VACUUM without FULL (session/features/jobs/vacuum.ts). */
export interface Vacuum {
  readonly analyzes: boolean;
  readonly isParallel: boolean;
  /** Undefined for the whole database. */
  readonly targets: readonly VacuumTarget[] | undefined;
}

/** ALTER SYSTEM SET, or RESET if `values` is null. The name is in lower case. */
export interface SettingChange {
  readonly name: string;
  readonly values: readonly string[] | null;
}

export interface JobStatement {
  /** The kind of job. The client's node runs those that are no `JobAction`, outside the job queue. */
  readonly action: JobAction | 'subscription' | 'vacuum' | 'alter-system';
  /** The command tag for CommandComplete. */
  readonly tag: string;
  /** The quoted, possibly qualified name of the table. For DROP INDEX it names the index, and for DETACH the parent. */
  readonly target?: string;
  /** The name of the new index, if the statement gives one. For DETACH, the name of the partition. */
  readonly name?: string;
  /** For VACUUM, CLUSTER and REINDEX: the command to run on each table, to which the table's name is appended. */
  readonly each?: string;
  readonly targets?: readonly string[];
  readonly sweep?: Sweep;
  /** Set if the job concerns a database or a tablespace as a whole. */
  readonly shared?: SharedObject;
  readonly subscription?: SubscriptionStatement;
  readonly vacuum?: Vacuum;
  /** For ALTER SYSTEM, except RESET ALL. */
  readonly setting?: SettingChange;
  /** Whether the statement may appear in a transaction block, where it runs as an ordinary schema statement. */
  readonly inBlocks: boolean;
  /** SQL that the session runs before the statement in a transaction block. */
  readonly prelude?: string;
}

/** Whether PostgreSQL always splits the statement into several transactions, assuming that no table is temporary. */
export const commitsInternally = ({ action, tag, sweep }: JobStatement): boolean =>
  ['create-index', 'reindex', 'detach-partition'].includes(action) || tag === 'VACUUM' || sweep !== undefined;

export function createIndexJob(node: IndexStmt): JobStatement {
  const name = node.idxname ?? '';
  const target = quotedName(node.relation);
  return { action: 'create-index', tag: 'CREATE INDEX', target, ...(name !== '' && { name }), inBlocks: false };
}

export function dropIndexJob({ objects }: DropStmt): JobStatement {
  const target = objectName(objects?.at(0)).map(quote).join('.');
  return { action: 'drop-index', tag: 'DROP INDEX', target, inBlocks: false };
}

export function detachJob(table: AlterTableStmt, command: PartitionCmd): JobStatement {
  const target = quotedName(table.relation);
  const name = quotedName(command.name);
  return { action: 'detach-partition', tag: 'ALTER TABLE', target, name, inBlocks: false };
}

/** Whether a Boolean option of VACUUM or REINDEX is on. An option without a value is on. */
function isOn(options: readonly DefElem[], name: string): boolean {
  const option = options.findLast(({ defname }) => defname === name);
  if (option === undefined) return false;
  const integer = unwrap(option.arg, 'Integer');
  if (integer !== undefined) return (integer.ival ?? 0) !== 0;
  return !['off', 'false', 'no', '0'].includes(stringOf(option.arg).toLowerCase());
}

/** Formats options as a parenthesized SQL list, omitting the options named in `without`. */
function formatOptions(options: readonly DefElem[], without: readonly string[] = []): string {
  const parts = options.flatMap(({ defname = '', arg }) => {
    if (without.includes(defname)) return [];
    const [integer, word] = [unwrap(arg, 'Integer'), stringOf(arg)];
    // The grammar accepts any identifier as an option's name.
    const name = /^[a-z_]+$/.test(defname) ? defname : quote(defname);
    if (integer !== undefined) return `${name} ${integer.ival ?? 0}`;
    return word === '' ? name : `${name} ${quote(word)}`;
  });
  return parts.length === 0 ? '' : ` (${parts.join(', ')})`;
}

export function vacuumJob(node: VacuumStmt): JobStatement {
  const options = unwrapAll(node.options, 'DefElem');
  const tag = node.is_vacuumcmd === true ? 'VACUUM' : 'ANALYZE';
  const tables = unwrapAll(node.rels, 'VacuumRelation').map(({ relation, va_cols: columns }) => ({
    name: quotedName(relation),
    isOnly: relation?.inh !== true,
    columns: stringsOf(columns),
  }));
  const targets = tables.map(({ name, columns }) =>
    columns.length === 0 ? name : `${name} (${columns.map(quote).join(', ')})`,
  );
  const isNamed = tables.length > 0;
  const base = { tag, each: `${tag}${formatOptions(options)}`, inBlocks: false, ...(isNamed && { targets }) };
  const analyzes = tag === 'ANALYZE' || isOn(options, 'analyze');
  const sweep: Sweep = { over: 'tables', ...(analyzes && { analyzes }) };
  if (tag === 'VACUUM' && isOn(options, 'full')) return { ...base, action: 'rewrite', ...(!isNamed && { sweep }) };
  const vacuum = {
    analyzes,
    isParallel: tag === 'VACUUM' && isOn(options, 'parallel'),
    targets: isNamed ? tables.map(({ isOnly, columns }) => ({ isOnly, columns })) : undefined,
  };
  return { ...base, action: 'vacuum', vacuum };
}

export function clusterJob(node: ClusterStmt): JobStatement {
  const each = `CLUSTER${formatOptions(unwrapAll(node.params, 'DefElem'))}`;
  const base = { action: 'rewrite', tag: 'CLUSTER', each } as const;
  if (node.relation === undefined) return { ...base, sweep: { over: 'clustered' }, inBlocks: false };
  const index = node.indexname ?? '';
  const target = `${quotedName(node.relation)}${index === '' ? '' : ` USING ${quote(index)}`}`;
  return { ...base, targets: [target], inBlocks: true };
}

export function reindexJob(node: ReindexStmt): JobStatement {
  const options = unwrapAll(node.params, 'DefElem');
  const kind = node.kind === 'REINDEX_OBJECT_INDEX' ? 'INDEX' : 'TABLE';
  const relation = node.relation && quotedName(node.relation);
  const tag = 'REINDEX';
  if (isOn(options, 'concurrently'))
    return { action: 'reindex', tag, ...(relation !== undefined && { target: relation }), inBlocks: false };
  const each = `REINDEX${formatOptions(options, ['concurrently'])} ${kind}`;
  const base = { action: 'rewrite', tag, each } as const;
  if (relation !== undefined) return { ...base, targets: [relation], inBlocks: true };
  const name = node.name ?? '';
  const place = node.kind === 'REINDEX_OBJECT_SCHEMA' ? { schema: name } : name === '' ? {} : { database: name };
  const over = node.kind === 'REINDEX_OBJECT_SYSTEM' ? 'catalogs' : 'tables';
  return { ...base, sweep: { over, ...place }, inBlocks: false };
}
