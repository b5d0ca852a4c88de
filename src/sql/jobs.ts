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
import { scan } from './parser.ts';
import { quote } from '../runtime/sql-text.ts';
import { objectName, quotedName, stringOf, stringsOf, unwrap, unwrapAll } from './tree.ts';

/**
 * What PostgreSQL runs in no transaction block, or commits on its way, and what rewrites tables: no such statement can
 * be prepared, so each node runs it for itself (src/jobs). The names stand in tables of schema multimaster: they may be
 * added to, not changed.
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
  /** VACUUM FULL, CLUSTER, REINDEX: under locks that nobody else can write beside. */
  | 'rewrite'
  | 'create-database'
  | 'drop-database'
  /** ALTER DATABASE … RENAME TO, SET TABLESPACE: nobody may be connected to it meanwhile. */
  | 'change-database'
  | 'create-tablespace'
  | 'drop-tablespace';

/** Whole tables, one after the other, of the database or of one schema. */
export interface Sweep {
  readonly over: 'tables' | 'clustered' | 'catalogs';
  readonly schema?: string;
  /** Where the statement names it, which must be the session's. */
  readonly database?: string;
}

/**
 * What a statement does to a database or a tablespace as a whole. It stands in tables of schema multimaster, as a part
 * of JobStatement: it may be added to, not changed.
 */
export interface SharedObject {
  /** As the catalogs have it, not quoted. */
  readonly name: string;
  /** Of RENAME. */
  readonly newName?: string;
  /** That CREATE DATABASE copies; template1 where the statement does not say. */
  readonly template?: string;
  /** IF EXISTS. */
  readonly ifExists?: boolean;
  /** WITH (FORCE). */
  readonly force?: boolean;
  /**
   * What the cluster calls the new database for as long as it exists, whatever its name is by then; see
   * replication/databases/known-databases.ts.
   */
  readonly key?: string;
  /** Of CREATE TABLESPACE. */
  readonly location?: string;
}

/**
 * A statement that starts a subscription, or needs its publisher: the client's proxy does that part
 * (src/subscriptions).
 */
export interface SubscriptionStatement {
  readonly verb: 'create' | 'enable' | 'refresh' | 'drop';
  readonly name: string;
  /** The rest, which PostgreSQL does without the publisher. */
  readonly sql: string;
  readonly copiesData?: boolean;
  readonly createsSlot?: boolean;
  readonly hasFailover?: boolean;
  readonly enables?: boolean;
}

export interface JobStatement {
  /**
   * Two reach no queue: a statement about a subscription, which its client's node does for all, and VACUUM (PARALLEL).
   */
  readonly action: JobAction | 'subscription' | 'parallel-vacuum';
  /** Of CommandComplete. */
  readonly tag: string;
  /**
   * What it names, quoted and with its schema where it has one: the table, or the index of DROP INDEX; of DETACH the
   * parent.
   */
  readonly target?: string;
  /** The index that is made, where the text gives it a name; of DETACH the partition. */
  readonly name?: string;
  /** A rewrite of several tables: what to run for each, followed by its name. */
  readonly each?: string;
  readonly targets?: readonly string[];
  readonly sweep?: Sweep;
  /** Where it concerns a database or a tablespace as a whole. */
  readonly shared?: SharedObject;
  readonly subscription?: SubscriptionStatement;
  /** In a transaction block PostgreSQL runs it like any other schema statement. */
  readonly inBlocks: boolean;
  /** What the session runs before it there. */
  readonly prelude?: string;
}

/** True if PostgreSQL always runs the statement in several transactions, unless it names a temporary table. */
export const commitsOnItsWay = ({ action, tag, sweep }: JobStatement): boolean =>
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

/** Whether an option of VACUUM and the like is on: there without a value, or with one that says so. */
function isOn(options: readonly DefElem[], name: string): boolean {
  const option = options.findLast(({ defname }) => defname === name);
  if (option === undefined) return false;
  const integer = unwrap(option.arg, 'Integer');
  if (integer !== undefined) return (integer.ival ?? 0) !== 0;
  return !['off', 'false', 'no', '0'].includes(stringOf(option.arg).toLowerCase());
}

/** Options as they are written, but those that are left out. */
function written(options: readonly DefElem[], without: readonly string[] = []): string {
  const parts = options.flatMap(({ defname = '', arg }) => {
    if (without.includes(defname)) return [];
    const [integer, word] = [unwrap(arg, 'Integer'), stringOf(arg)];
    if (integer !== undefined) return `${defname} ${integer.ival ?? 0}`;
    return word === '' ? defname : `${defname} ${quote(word)}`;
  });
  return parts.length === 0 ? '' : ` (${parts.join(', ')})`;
}

/** Undefined for ANALYZE, and for VACUUM without FULL: both concern one server only. But see `parallel-vacuum.ts`. */
export function vacuumJob(node: VacuumStmt): JobStatement | undefined {
  const options = unwrapAll(node.options, 'DefElem');
  const isFull = isOn(options, 'full');
  if (!node.is_vacuumcmd || !(isFull || isOn(options, 'parallel'))) return undefined;
  const each = `VACUUM${written(options)}`;
  const targets = unwrapAll(node.rels, 'VacuumRelation').map((target) => {
    const columns = stringsOf(target.va_cols).map(quote);
    return `${quotedName(target.relation)}${columns.length === 0 ? '' : ` (${columns.join(', ')})`}`;
  });
  const base = { action: 'rewrite', tag: 'VACUUM', each, inBlocks: false } as const;
  if (!isFull) return targets.length === 0 ? undefined : { ...base, action: 'parallel-vacuum', targets };
  return targets.length === 0 ? { ...base, sweep: { over: 'tables' } } : { ...base, targets };
}

export function clusterJob(node: ClusterStmt): JobStatement {
  const each = `CLUSTER${written(unwrapAll(node.params, 'DefElem'))}`;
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
  const each = `REINDEX${written(options, ['concurrently'])} ${kind}`;
  const base = { action: 'rewrite', tag, each } as const;
  if (relation !== undefined) return { ...base, targets: [relation], inBlocks: true };
  const name = node.name ?? '';
  const place = node.kind === 'REINDEX_OBJECT_SCHEMA' ? { schema: name } : name === '' ? {} : { database: name };
  const over = node.kind === 'REINDEX_OBJECT_SYSTEM' ? 'catalogs' : 'tables';
  return { ...base, sweep: { over, ...place }, inBlocks: false };
}

/** CREATE INDEX, DROP INDEX or REINDEX. Where it is no option in parentheses, the rest keeps its place. */
export function withoutConcurrently(sql: string): string {
  const tokens = scan(sql);
  const close = tokens.at(1)?.text === '(' ? tokens.find((token) => token.text === ')') : undefined;
  const word = tokens.find(({ text, start }) => text.toLowerCase() === 'concurrently' && start > (close?.start ?? 0));
  const plain =
    word === undefined ? sql : `${sql.slice(0, word.start)}${' '.repeat(word.end - word.start)}${sql.slice(word.end)}`;
  // Of two options of one name the last counts.
  return close === undefined ? plain : `${plain.slice(0, close.start)}, CONCURRENTLY false${plain.slice(close.start)}`;
}

/** CREATE INDEX CONCURRENTLY ON …, with a name for the index. */
export function withIndexName(sql: string, name: string): string {
  const { end } = concurrentlyIn(sql);
  return `${sql.slice(0, end)} ${quote(name)}${sql.slice(end)}`;
}

/** The same index on another table, and not CONCURRENTLY: what PostgreSQL calls it there, it would call it here. */
export function onOtherTable(sql: string, table: string): string {
  const { start, end } = concurrentlyIn(sql);
  return withTable(`${sql.slice(0, start)}${sql.slice(end)}`, table);
}

/** CREATE INDEX, with another name for its table. */
export function withTable(sql: string, table: string): string {
  const tokens = scan(sql);
  const word = (index: number) => tokens.at(index)?.text.toLowerCase();
  const on = tokens.findIndex((_, index) => word(index) === 'on');
  const first = on + (word(on + 1) === 'only' ? (word(on + 2) === '(' ? 3 : 2) : 1);
  let last = first;
  while (word(last + 1) === '.') last += 2;
  return `${sql.slice(0, tokens[first].start)}${table}${sql.slice(tokens[last].end)}`;
}

function concurrentlyIn(sql: string): { start: number; end: number } {
  const found = scan(sql).find(({ text }) => text.toLowerCase() === 'concurrently');
  if (found === undefined) throw new Error('CREATE INDEX without CONCURRENTLY');
  return found;
}
