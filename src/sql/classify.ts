/**
 * Classifies parsed statements: decides for each one how the session must handle it.
 *
 * To add a kind of statement:
 *
 * 1. Give its node type a rule in `RULES` below, or in `DDL_RULES` (sql/schema/ddl.ts) if it changes the schema. The
 *    compiler requires a rule for every statement type of `@pgsql/types`. A type without a rule is refused at run time.
 * 2. Let the rule return a `StatementKind` (kinds.ts). If you add a variant to that type, handle it in the session,
 *    starting at session/query/route.ts. Also review the predicates in kinds.ts and every `default:` branch over kinds,
 *    which the compiler does not flag: `takesSnapshot` and `needsTransaction` silently return false for a new variant.
 * 3. If the statement blocks the writers of a table, add its locks to sql/schema/table-locks.ts.
 * 4. If it fires no event trigger, add it to `UNCAPTURED_STATEMENTS` (schema/captured-statements.ts).
 * 5. If it locks nothing, add it to `LOCKS_NOTHING` (scopes/statements.ts). By default its scope is the whole database.
 * 6. If a READ ONLY transaction allows it and a hot standby does not, add it to `classifyForStandby` (standby.ts).
 * 7. Add an example to test/unit/sql/replicated-statements.txt, or to docs/reference/statements.md if the statement is
 *    not simply replicated. A schema statement also needs an example in test/unit/sql/classify.test.ts.
 *
 * Most queries never get here, because lexer.ts classifies them without parsing. A new form of SELECT, INSERT, UPDATE,
 * DELETE or MERGE that needs special handling must make that lexer return `parse`.
 */
import type { CopyStmt, DeclareCursorStmt, ExplainStmt, VariableShowStmt } from '@pgsql/types';
import { classifyLocks } from './advisory-locks/advisory.ts';
import type { HiddenLocks } from './advisory-locks/advisory.ts';
import { classifyDo, classifyWrite } from './catalog-writes.ts';
import { creationOf } from './schema/creations.ts';
import { lightChangeOf } from './schema/light-changes.ts';
import { DDL_RULES, fillTable, TEMPORARY } from './schema/ddl.ts';
import { withEnabledSubscriptions } from './jobs/enabled-subscriptions.ts';
import type { Rewrite, StatementKind } from './kinds.ts';
import { rowVersionCheck } from './row-versions.ts';
import { clusterJob, reindexJob, vacuumJob } from './jobs/jobs.ts';
import {
  asJob,
  COPY_IN,
  LOCAL,
  POSSIBLE_WRITE,
  TEMPORARY_DDL,
  READ,
  TRUNCATE,
  WRITE,
  mayCall,
  onlyReads,
  unsupported,
} from './kinds.ts';
import { listenLater, unlistenLater } from './notifications/listening.ts';
import type { Routine } from './schema/lock-modes.ts';
import { notify, withoutNotify } from './notifications/notify.ts';
import type { Charset } from './text/grammar.ts';
import { parseBytes } from './text/parser.ts';
import type { RawStatement } from './text/parser.ts';
import { mayEndTransactions } from './text/procedure-text.ts';
import { hasComputedBound, asNestedStatement } from './schema/partition-bounds.ts';
import { MAX_EXPANDED } from './scopes/execute.ts';
import { withClusterFunctions } from './cluster-functions.ts';
import { withDeclaredValues } from './dumped-catalogs.ts';
import { foreseeLocks } from './schema/table-locks.ts';
import { classifyForStandby } from './standby.ts';
import { copyOfPossibleTemporary, temporarySchemaCheck } from './temporary/other-sessions.ts';
import { temporaryFunction } from './temporary/temporary-functions.ts';
import { namesTemporarySchema, temporaryRelation } from './temporary/temporary-tables.ts';
import { classifySet, classifyTransaction } from './transactions.ts';
import {
  applyRule,
  contains,
  hasAnalyze,
  intoClause,
  scalarsIn,
  statementIn,
  unwrap,
  type StatementNode,
  type StatementRules,
  type StatementType,
} from './text/tree.ts';

export interface Statement {
  readonly kind: StatementKind;
  /** Replaces `kind` on a follower. Set only if that cannot be derived from `kind`; see standby.ts. */
  readonly onStandby?: StatementKind;
  /** Whether the statement may take explicit locks, as with FOR UPDATE or LOCK TABLE, judging by its text. */
  readonly locks: boolean;
  /** True for SELECT, INSERT, UPDATE, DELETE and MERGE. A rollback undoes their effects in the database. */
  readonly query: boolean;
  /** The prepared statement that EXECUTE runs. The name is decoded as Latin-1, like names in protocol messages. */
  readonly executes?: string;
  /** Whether the text mentions multimaster.read_level, read_after or write_lease, and so may change that setting. */
  readonly setsReads: boolean;
  /** The number of characters before the statement. Precomputed only for long texts, where counting is slow. */
  readonly before?: number;
  /** Offsets into the text, in bytes. */
  readonly start: number;
  readonly end: number;
}

const QUERIES = new Set<StatementType>(['SelectStmt', 'InsertStmt', 'UpdateStmt', 'DeleteStmt', 'MergeStmt']);

/** The rule for each statement type of PostgreSQL's grammar. */
const RULES: StatementRules<StatementKind> = {
  ...DDL_RULES,
  SelectStmt: (node) => {
    const into = intoClause(node);
    return into === undefined ? POSSIBLE_WRITE : fillTable(into, { SelectStmt: node });
  },
  InsertStmt: classifyWrite,
  UpdateStmt: classifyWrite,
  DeleteStmt: classifyWrite,
  MergeStmt: classifyWrite,
  TruncateStmt: TRUNCATE,
  CopyStmt: classifyCopy,
  CallStmt: POSSIBLE_WRITE,
  DoStmt: classifyDo,
  ExecuteStmt: POSSIBLE_WRITE,
  ExplainStmt: classifyExplain,
  TransactionStmt: classifyTransaction,
  VariableSetStmt: classifySet,
  VariableShowStmt: classifyShow,
  NotifyStmt: notify,

  PrepareStmt: LOCAL,
  DeallocateStmt: ({ isall, name = '' }) => ({
    type: 'local',
    forgets: isall ? { what: 'statements' } : { what: 'statement', name },
  }),
  DiscardStmt: (node) => (node.target === 'DISCARD_ALL' ? { type: 'local', forgets: { what: 'everything' } } : LOCAL),
  DeclareCursorStmt: declareCursor,
  FetchStmt: LOCAL,
  ClosePortalStmt: LOCAL,
  LockStmt: LOCAL,
  ConstraintsSetStmt: LOCAL,
  ListenStmt: listenLater,
  UnlistenStmt: unlistenLater,
  LoadStmt: LOCAL,
  CheckPointStmt: LOCAL,
  VacuumStmt: (node) => asJob(vacuumJob(node)),
  ClusterStmt: (node) => asJob(clusterJob(node)),
  ReindexStmt: (node) => asJob(reindexJob(node)),
};

const READ_SETTINGS = /\bmultimaster\.(?:read_level|read_after|write_lease)\b/i;

/**
 * Parses and classifies the statements of a query string. Returns undefined for a syntax error. `hidden` lists the
 * objects that take advisory locks indirectly, and is undefined if advisory locks are local to each node.
 */
export function classify(
  sql: string | Uint8Array,
  hidden?: HiddenLocks,
  charset: Charset = 'utf8',
  routines: readonly Routine[] = [],
): Statement[] | undefined {
  const bytes = typeof sql === 'string' ? Buffer.from(sql) : Buffer.from(sql.buffer, sql.byteOffset, sql.length);
  const namesReads = READ_SETTINGS.test(bytes.toString('latin1'));
  return parseBytes(bytes, charset)?.map((statement) => ({
    kind: withTables(
      withProtocolName(withCreation(classifyStatement(statement, bytes, charset, hidden), statement), charset),
      () => foreseeLocks(statement, () => textOf(statement, bytes, charset), routines),
    ),
    ...onStandby(statement),
    locks: takesLocks(statement),
    query: QUERIES.has(statement.name),
    ...(statement.name === 'ExecuteStmt' && { executes: toProtocolName(statement.node.name ?? '', charset) }),
    setsReads: namesReads && READ_SETTINGS.test(bytes.toString('latin1', statement.start, statement.end)),
    start: statement.start,
    end: statement.end,
  }));
}

function onStandby(statement: RawStatement): Pick<Statement, 'onStandby'> {
  const kind = classifyForStandby(statement);
  return kind === undefined ? {} : { onStandby: kind };
}

/** Converts a name to one character per byte (Latin-1), which is how the proxy decodes names in protocol messages. */
const toProtocolName = (name: string, charset: Charset): string => Buffer.from(name, charset).toString('latin1');

function withProtocolName(kind: StatementKind, charset: Charset): StatementKind {
  if (kind.type !== 'local' || kind.forgets.what !== 'statement') return kind;
  return { ...kind, forgets: { what: 'statement', name: toProtocolName(kind.forgets.name, charset) } };
}

function withCreation(kind: StatementKind, statement: RawStatement): StatementKind {
  const creation = kind.type === 'ddl' ? creationOf(statement) : undefined;
  if (creation === undefined) return kind;
  const lightChange = lightChangeOf(statement);
  return { ...kind, creation, ...(lightChange && { lightChange }) };
}

function withTables(kind: StatementKind, foresee: () => StatementKind['tables']): StatementKind {
  if (kind.type === 'job' || kind.type === 'unsupported' || 'temporary' in kind) return kind;
  const tables = foresee();
  return tables === undefined ? kind : { ...kind, tables };
}

const textOf = ({ start, end }: RawStatement, sql: Buffer, charset: Charset): string =>
  sql.toString(charset === 'utf8' ? 'utf8' : 'latin1', start, end);

const rewriteSelect = (query: string): Rewrite | undefined => withDeclaredValues(query) ?? withClusterFunctions(query);

function classifyStatement(
  statement: RawStatement,
  sql: Buffer,
  charset: Charset,
  hidden: HiddenLocks | undefined,
): StatementKind {
  const { name } = statement;
  const kind = byRule(statement);
  if (kind === TEMPORARY) return temporaryRelation(textOf(statement, sql, charset)) ?? kind;
  const ofSubscriptions = withEnabledSubscriptions(statement, () => textOf(statement, sql, charset));
  if (ofSubscriptions !== undefined) return ofSubscriptions;
  const isSelect = name === 'SelectStmt' && kind === POSSIBLE_WRITE;
  const instead = isSelect
    ? rewriteSelect(textOf(statement, sql, charset))
    : withoutNotify(statement, () => textOf(statement, sql, charset));
  if (kind.type === 'ddl' && namesTemporarySchema(statement)) {
    const definition = instead?.sql ?? textOf(statement, sql, charset);
    return temporaryFunction(definition) ?? TEMPORARY_DDL;
  }
  if (kind.type === 'ddl' && instead !== undefined) return { ...kind, instead };
  if (kind.type === 'ddl' && hasComputedBound(statement))
    return asNestedStatement(statement, textOf(statement, sql, charset));
  if (!mayCall(kind) || onlyReads(kind)) return kind;
  const calling = (hidden === undefined ? undefined : classifyLocks(statement, sql, charset, hidden)) ?? kind;
  if (statement.name === 'PrepareStmt' && calling === LOCAL && statement.end - statement.start <= MAX_EXPANDED) {
    const command = sql.toString('latin1', statement.start, statement.end);
    const adds = { name: toProtocolName(statement.node.name ?? '', charset), command };
    return { type: 'local', forgets: { what: 'nothing', adds } };
  }
  if (calling.type !== 'write' && calling.type !== 'locking') return calling;
  if (calling.type === 'write' && QUERIES.has(name)) {
    const text = textOf(statement, sql, charset);
    const prelude = temporarySchemaCheck(statement.node, text) ?? rowVersionCheck(statement, text, charset === 'utf8');
    const rewrite = instead === undefined ? asksReadOnly(text) && { asksReadOnly: true as const } : { instead };
    return { ...(prelude !== undefined && { prelude }), ...calling, ...rewrite };
  }
  const mayCommit = name === 'CallStmt' || (name === 'DoStmt' && mayEndTransactions(textOf(statement, sql, charset)));
  return { ...calling, ...(mayCommit && { mayCommit }), ...(instead !== undefined && { instead }) };
}

/**
 * Whether a query may read default_transaction_read_only. The proxy keeps that setting on, and temporarily applies the
 * client's value for such a query. Returns false if the query also has set_config(), which may change the setting. The
 * proxy's own temporary change would then hide the server's report of the client's change.
 */
const asksReadOnly = (sql: string): boolean =>
  /'default_transaction_read_only'|(?<!\bupdate\s{1,9}(?:pg_catalog\.)?)\bpg_settings\b/i.test(sql) &&
  !/set_config/i.test(sql);

function byRule(statement: StatementNode): StatementKind {
  return (
    applyRule(RULES, statement) ??
    unsupported(`${statement.name} is not supported in a coordinated database`, 'Report it if you need this statement.')
  );
}

/** Matches a DO block that may take locks. The pattern also finds the words inside strings for dynamic SQL. */
const LOCKING_BODY = /\bfor\s+(?:update|share|no\s+key|key\s+share)\b|\block\b|\bexecute\b/i;

function takesLocks({ name, node }: RawStatement): boolean {
  switch (name) {
    case 'LockStmt':
    // The text of the prepared statement is unknown here, so assume that it locks.
    case 'ExecuteStmt':
      return true;
    case 'DoStmt':
      return scalarsIn(node).some((part) => LOCKING_BODY.test(part));
    default:
      return namesLocks(node);
  }
}

/** Whether a tree has a locking clause, such as FOR UPDATE. */
const namesLocks = (node: object): boolean => contains(node, 'LockingClause');

/** CURSOR_OPT_HOLD in parsenodes.h. */
const HOLD = 0x20;

const HOLDS_CURSOR: StatementKind = { type: 'local', forgets: { what: 'nothing' }, holdsCursor: true };

function declareCursor({ options = 0 }: DeclareCursorStmt): StatementKind {
  return options & HOLD ? HOLDS_CURSOR : LOCAL;
}

const READ_OF_QUERY: StatementKind = { type: 'read', runsQuery: true };

function classifyCopy(node: CopyStmt): StatementKind {
  if (node.is_from) return (node.filename ?? '') === '' && !node.is_program ? COPY_IN : WRITE;
  if (node.query === undefined) return copyOfPossibleTemporary(node.relation ?? {}) ?? READ_OF_QUERY;
  const select = unwrap(node.query, 'SelectStmt');
  return select !== undefined && select.withClause === undefined && !namesLocks(select)
    ? READ_OF_QUERY
    : POSSIBLE_WRITE;
}

/**
 * EXPLAIN ANALYZE runs its statement, even CREATE TABLE AS, and gets that statement's kind. EXPLAIN alone can call
 * functions while it plans.
 */
function classifyExplain(node: ExplainStmt): StatementKind {
  if (hasAnalyze(node)) return byRule(statementIn(node.query));
  return unwrap(node.query, 'SelectStmt') === undefined ? POSSIBLE_WRITE : READ_OF_QUERY;
}

function classifyShow(node: VariableShowStmt): StatementKind {
  const name = node.name?.toLowerCase();
  return name === 'default_transaction_read_only' || name === 'transaction_read_only'
    ? { type: 'show-read-only', name }
    : READ;
}
