import type {
  AlterTableCmd,
  AlterTableStmt,
  AlterTableType,
  CreateStmt,
  DropStmt,
  Node,
  ObjectType,
  RangeVar,
  TruncateStmt,
} from '@pgsql/types';
import { STRONG_MODES } from './lock-modes.ts';
import type { ForeseenLocks, NamedLock, Routine, StrongMode } from './lock-modes.ts';
import { parse } from '../text/parser.ts';
import type { RawStatement } from '../text/parser.ts';
import { partsOfBody } from '../text/plpgsql.ts';
import { maintainedTables } from '../temporary/temporary-scopes.ts';
import {
  applyRule,
  bodyIn,
  descendants,
  fieldsOf,
  isOneOf,
  objectName,
  stringOf,
  stringsOf,
  unwrap,
  unwrapAll,
  type StatementNode,
  type StatementRules,
  type StatementType,
} from '../text/tree.ts';

const SUMMARY_LENGTH = 200;
/**
 * The maximum number of table locks predicted for a statement. The limit keeps the catalog lookup of those tables
 * short. A long lookup would delay the detection of blocked replays, which uses the same connection.
 */
const MAX_LOCKS = 500;

/**
 * Predicts from a statement's text which of its table locks will block writers. When in doubt, a lock is omitted. That
 * is the safer mistake: the other nodes still take an omitted lock at COMMIT, whereas a wrongly predicted lock would
 * block a table needlessly.
 */
export function foreseeLocks(
  statement: RawStatement,
  sql: () => string,
  routines: readonly Routine[],
): ForeseenLocks | undefined {
  const { locks, when } = CALLING.has(statement.name) ? locksOfCalls(statement, sql, routines) : locksOf(statement);
  if (locks.length === 0) return undefined;
  const summary = sql()
    .slice(0, SUMMARY_LENGTH)
    .replace(/[^\w"'$(),.;]+/g, ' ');
  const mayBeLocal = locks.length <= MAX_LOCKS && maintainedTables(statement) !== undefined;
  return { locks: locks.slice(0, MAX_LOCKS), when, noWait: fieldsOf(statement).nowait ?? false, mayBeLocal, summary };
}

type Found = Pick<ForeseenLocks, 'locks' | 'when'>;

function locksOf(statement: StatementNode): Found {
  const { name, node } = statement;
  const mayDoNothing =
    (name === 'CreateStmt' && node.if_not_exists) ||
    (name === 'DropStmt' && node.missing_ok && isOneOf(node.removeType, PARTS));
  return { locks: applyRule(RULES, statement) ?? [], when: mayDoNothing ? 'perhaps' : 'first' };
}

const RELATIONS: readonly ObjectType[] = ['OBJECT_TABLE', 'OBJECT_VIEW', 'OBJECT_MATVIEW', 'OBJECT_FOREIGN_TABLE'];
/** The object types that belong to a table. Their qualified name is the table's name followed by their own. */
const PARTS: readonly ObjectType[] = ['OBJECT_TRIGGER', 'OBJECT_POLICY', 'OBJECT_RULE'];

/** ShareLock in lockdefs.h; the stronger modes follow it. */
const SHARE_LOCK = 5;

/** The locks of each statement type, following "Table-Level Locks" in PostgreSQL's manual. */
const RULES: Partial<StatementRules<NamedLock[]>> = {
  AlterEnumStmt: ({ typeName, oldVal }) => {
    const [relname, schemaname] = stringsOf(typeName).reverse();
    return oldVal === undefined ? [] : storing({ relname, schemaname });
  },
  AlterTableStmt: (node) => {
    if (isOneOf(node.objtype, RELATIONS)) return alterTable(node);
    return node.objtype === 'OBJECT_TYPE' ? storing(node.relation) : [];
  },
  AlterObjectSchemaStmt: (node) => only(node.relation),
  AlterPolicyStmt: (node) => only(node.table),
  CreatePolicyStmt: (node) => only(node.table),
  CreateStmt: (node) => [
    ...(node.partbound ? unwrapAll(node.inhRelations, 'RangeVar') : []).flatMap((parent) => only(parent)),
    ...referenced(node),
  ],
  CreateTrigStmt: (node) => only(node.relation, 'SHARE ROW EXCLUSIVE'),
  DropStmt: (node) => (node.objects ?? []).flatMap((object) => dropped(node, object)),
  IndexStmt: (node) => withChildren(node.relation, 'SHARE'),
  LockStmt: ({ mode = 0, relations }) => {
    const rank = mode - SHARE_LOCK;
    return rank < 0 ? [] : unwrapAll(relations, 'RangeVar').flatMap((table) => withChildren(table, STRONG_MODES[rank]));
  },
  RefreshMatViewStmt: (node) => (node.concurrent ? [] : only(node.relation)),
  RenameStmt: ({ renameType, relation, subname }) =>
    renameType === 'OBJECT_SCHEMA'
      ? only({ schemaname: subname, relname: '' }, 'EXCLUSIVE')
      : (renameType === 'OBJECT_COLUMN' ? withChildren : only)(relation),
  RuleStmt: (node) => only(node.relation),
  TruncateStmt: (node) => {
    const locks = unwrapAll(node.relations, 'RangeVar').flatMap((table) => withChildren(table));
    return cascades(node) ? locks.map((lock) => ({ ...lock, related: 'referencing' })) : locks;
  },
  ViewStmt: (node) => (node.replace ? only(node.view) : []),
};

const cascades = ({ behavior }: DropStmt | TruncateStmt): boolean => behavior === 'DROP_CASCADE';

function only(relation: RangeVar | undefined, mode: StrongMode = 'ACCESS EXCLUSIVE'): NamedLock[] {
  const { schemaname: schema = '', relname: name } = relation ?? {};
  return name === undefined ? [] : [{ schema, name, mode, recurses: false }];
}

const withChildren = (relation: RangeVar | undefined, mode?: StrongMode): NamedLock[] =>
  only(relation, mode).map((lock) => ({ ...lock, recurses: relation?.inh ?? false }));

const storing = (type: RangeVar | undefined): NamedLock[] =>
  only(type, 'EXCLUSIVE').map((lock) => ({ ...lock, related: 'type' }));

/** Returns the locks on the tables that a statement's new foreign keys reference. */
const referenced = (node: CreateStmt | AlterTableStmt): NamedLock[] =>
  [...descendants(node, 'Constraint')].flatMap(({ pktable }) => withChildren(pktable, 'SHARE ROW EXCLUSIVE'));

function dropped(statement: DropStmt, object: Node): NamedLock[] {
  const type = statement.removeType;
  const names = objectName(object).slice(0, isOneOf(type, PARTS) ? -1 : undefined);
  const lock = { schema: names.at(-2) ?? '', name: names.at(-1) ?? '', mode: 'ACCESS EXCLUSIVE' } as const;
  if (isOneOf(type, PARTS)) return [{ ...lock, recurses: false }];
  if (isOneOf(type, RELATIONS)) return [{ ...lock, recurses: true, related: 'dropped' }];
  if (type === 'OBJECT_INDEX') return [{ ...lock, recurses: true, related: 'indexed' }];
  if (type !== 'OBJECT_SCHEMA' || !cascades(statement)) return [];
  return [{ ...lock, schema: stringOf(object), recurses: false }];
}

/** The subcommands that need only SHARE UPDATE EXCLUSIVE on the altered table. */
const LETS_WRITE: readonly AlterTableType[] = [
  'AT_SetStatistics',
  'AT_SetOptions',
  'AT_ResetOptions',
  'AT_SetRelOptions',
  'AT_ResetRelOptions',
  'AT_ClusterOn',
  'AT_DropCluster',
  'AT_ValidateConstraint',
  'AT_AttachPartition',
  'AT_DetachPartitionFinalize',
];

/** The subcommands that need only SHARE ROW EXCLUSIVE, as does adding a foreign key. */
const LETS_READ: readonly AlterTableType[] = [
  'AT_EnableTrig',
  'AT_EnableAlwaysTrig',
  'AT_EnableReplicaTrig',
  'AT_EnableTrigAll',
  'AT_EnableTrigUser',
  'AT_DisableTrig',
  'AT_DisableTrigAll',
  'AT_DisableTrigUser',
];

/** The subcommands that also lock partitions and child tables. */
const RECURSES: readonly AlterTableType[] = [
  'AT_AddColumn',
  'AT_DropColumn',
  'AT_ColumnDefault',
  'AT_AlterColumnType',
  'AT_AlterColumnGenericOptions',
  'AT_SetNotNull',
  'AT_DropNotNull',
  'AT_AddConstraint',
  'AT_AlterConstraint',
  'AT_DropConstraint',
  'AT_SetExpression',
  'AT_DropExpression',
  'AT_SetStorage',
];

/** ALTER TABLE takes the strongest mode that any of its subcommands needs. */
function alterTable(node: AlterTableStmt): NamedLock[] {
  const blocking = unwrapAll(node.cmds, 'AlterTableCmd').filter(({ subtype }) => !isOneOf(subtype, LETS_WRITE));
  const mode = blocking.every(letsRead) ? 'SHARE ROW EXCLUSIVE' : 'ACCESS EXCLUSIVE';
  const own = blocking.flatMap(({ subtype, name }): NamedLock[] => {
    const locks = (isOneOf(subtype, RECURSES) ? withChildren : only)(node.relation, mode);
    if (isOneOf(subtype, ['AT_AddColumn', 'AT_DropColumn']))
      return locks.map((lock) => ({ ...lock, related: 'row type' }));
    if (subtype !== 'AT_DropConstraint') return locks;
    return locks.map((lock) => ({ ...lock, related: 'constraint', constraint: name }));
  });
  const partitions = [...descendants(node, 'PartitionCmd')].flatMap(({ name }) => withChildren(name));
  return [...own, ...partitions, ...referenced(node)];
}

const letsRead = ({ subtype, def }: AlterTableCmd): boolean =>
  isOneOf(subtype, LETS_READ) || unwrap(def, 'Constraint')?.contype === 'CONSTR_FOREIGN';

// ---- DO and functions

const CALLING = new Set<StatementType>(['DoStmt', 'CallStmt', 'SelectStmt']);
const MAY_LOCK = /\b(?:alter|create|drop|lock|refresh|truncate)\b/i;
/**
 * Matches the PL/pgSQL statements that make a body's predicted locks uncertain. Control flow can skip a locking
 * statement, and SET can change how long that statement waits for its lock.
 */
const DIVERTS = /^(?:if|case|for|foreach|while|loop|exit|return|exception|set|<<)/i;
const BUILDS_EXCLUSIVE = /\b(?:(?:alter|drop)\s+table|truncate)\s/i;
const BUILDS_LOCK = /['$]\s*lock\s/i;

function locksOfCalls({ name, node }: RawStatement, sql: () => string, routines: readonly Routine[]): Found {
  const words = new Set(
    routines.length === 0
      ? []
      : sql()
          .match(/\w+(?="?\s*\()/g)
          ?.flatMap((word) => [word, word.toLowerCase()]),
  );
  const bodies = routines.filter((routine) => words.has(routine.name)).map(({ body }) => body);
  const { body = '', language } = name === 'DoStmt' ? bodyIn(node) : {};
  const isConditional = bodies.length > 1 || (bodies.length > 0 && /\b(?:from|where|case|if|loop)\b/i.test(sql()));
  if (language === 'plpgsql') bodies.push(body);
  const found = bodies.filter((one) => MAY_LOCK.test(one)).map((one) => locksOfBody(one, sql()));
  const isCertain = !isConditional && found.every(({ when }) => when === 'later');
  return { locks: found.flatMap(({ locks }) => locks), when: isCertain ? 'later' : 'perhaps' };
}

/** Returns the locks that the body of a routine or DO block takes. `call` is the text of the client's statement. */
function locksOfBody(body: string, call: string): Found {
  const statements = partsOfBody(body)
    .filter(({ type }) => type !== 'declaration')
    .map(({ start, end }) => body.slice(start, end));
  const found = statements.flatMap((sql) => (MAY_LOCK.exec(sql)?.index === 0 ? (parse(sql) ?? []).map(locksOf) : []));
  const executes = (words: RegExp): boolean => statements.some((sql) => /^execute\b/i.test(sql) && words.test(sql));
  if (executes(BUILDS_EXCLUSIVE)) found.push(anyTableIn(`${call} ${body}`, 'ACCESS EXCLUSIVE'));
  else if (executes(BUILDS_LOCK)) found.push(anyTableIn(`${call} ${body}`, 'SHARE'));
  const isCertain =
    found.every(({ when }) => when === 'first') &&
    !statements.some((sql) => DIVERTS.test(sql)) &&
    !/\b(?:nowait|set_config)\b/i.test(body);
  return { locks: found.flatMap(({ locks }) => locks), when: isCertain ? 'later' : 'perhaps' };
}

/** Returns a possible lock for every word of a text, because dynamic SQL may use any of them as a table name. */
function anyTableIn(body: string, mode: StrongMode): Found {
  const words = new Set([body.toLowerCase(), body].flatMap((one) => one.match(/\w+(?:\.\w+)?/g) ?? []));
  const names = [...words].map((word) => word.split('.').reverse());
  return { locks: names.flatMap(([relname, schemaname]) => only({ relname, schemaname }, mode)), when: 'perhaps' };
}
