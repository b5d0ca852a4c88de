import { STRONG_MODES } from './lock-modes.ts';
import type { ForeseenLocks, NamedLock, Routine, StrongMode } from './lock-modes.ts';
import { BEFORE_STATEMENT, bodyIn, tokensOfBody } from './notify.ts';
import { child, descendants, flag, list, parse, text } from './parser.ts';
import type { Node, RawStatement } from './parser.ts';
import { namesIn } from './temporary-tables.ts';

const SUMMARY_LENGTH = 200;
/** The connection that resolves the names also finds the conflicts of replays, so it must not be kept busy. */
const MOST_LOCKS = 500;

/**
 * Returns the table locks that block writers, as far as the text of a statement shows them. A lock that is missing here
 * is waited for at COMMIT. One that is listed in error is taken needlessly, so a doubtful case is left out.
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
  return { locks: locks.slice(0, MOST_LOCKS), when, noWait: flag(statement.node, 'nowait'), summary };
}

type Found = Pick<ForeseenLocks, 'locks' | 'when'>;

function locksOf({ name, node }: RawStatement): Found {
  const mayDoNothing =
    (name === 'CreateStmt' && flag(node, 'if_not_exists')) ||
    (flag(node, 'missing_ok') && PARTS.has(text(node, 'removeType')));
  return { locks: RULES[name]?.(node) ?? [], when: mayDoNothing ? 'perhaps' : 'first' };
}

const objects = (names: string): ReadonlySet<string> => new Set(names.split(' ').map((name) => `OBJECT_${name}`));
const RELATIONS = objects('TABLE VIEW MATVIEW FOREIGN_TABLE');
/** Their names follow that of their table. */
const PARTS = objects('TRIGGER POLICY RULE');

/** ShareLock in lockdefs.h; the stronger modes follow it. */
const SHARE_LOCK = 5;

/** The modes are those of "Table-Level Locks" in PostgreSQL's manual. */
const RULES: Readonly<Partial<Record<string, (node: Node) => NamedLock[]>>> = {
  AlterTableStmt: (node) => (RELATIONS.has(text(node, 'objtype')) ? alterTable(node) : []),
  AlterObjectSchemaStmt: (node) => only(child(node, 'relation')),
  AlterPolicyStmt: (node) => only(child(node, 'table')),
  CreatePolicyStmt: (node) => only(child(node, 'table')),
  CreateStmt: (node) => [
    ...('partbound' in node ? listed(node, 'inhRelations') : []).flatMap((parent) => only(parent)),
    ...referenced(node),
  ],
  CreateTrigStmt: (node) => only(child(node, 'relation'), 'SHARE ROW EXCLUSIVE'),
  DropStmt: (node) => list(node, 'objects').flatMap((object) => dropped(node, object)),
  IndexStmt: (node) => withChildren(child(node, 'relation'), 'SHARE'),
  LockStmt: (node) => {
    const rank = Number(node['mode']) - SHARE_LOCK;
    return rank < 0 ? [] : listed(node, 'relations').flatMap((table) => withChildren(table, STRONG_MODES[rank]));
  },
  RefreshMatViewStmt: (node) => (flag(node, 'concurrent') ? [] : only(child(node, 'relation'))),
  RenameStmt: (node) => (text(node, 'renameType') === 'OBJECT_COLUMN' ? withChildren : only)(child(node, 'relation')),
  RuleStmt: (node) => only(child(node, 'relation')),
  TruncateStmt: (node) => {
    const locks = listed(node, 'relations').flatMap((table) => withChildren(table));
    return cascades(node) ? locks.map((lock) => ({ ...lock, related: 'referencing' })) : locks;
  },
  ViewStmt: (node) => (flag(node, 'replace') ? only(child(node, 'view')) : []),
};

const listed = (node: Node, key: string): Node[] => list(node, key).map((wrapped) => child(wrapped, 'RangeVar'));
const cascades = (node: Node): boolean => text(node, 'behavior') === 'DROP_CASCADE';

function only(relation: Node, mode: StrongMode = 'ACCESS EXCLUSIVE'): NamedLock[] {
  const name = text(relation, 'relname');
  return name === '' ? [] : [{ schema: text(relation, 'schemaname'), name, mode, recurses: false }];
}

const withChildren = (relation: Node, mode?: StrongMode): NamedLock[] =>
  only(relation, mode).map((lock) => ({ ...lock, recurses: flag(relation, 'inh') }));

/** The tables to which a statement adds foreign keys. */
const referenced = (node: Node): NamedLock[] =>
  [...descendants(node, 'pktable')].flatMap((table) => withChildren(table, 'SHARE ROW EXCLUSIVE'));

function dropped(statement: Node, object: Node): NamedLock[] {
  const type = text(statement, 'removeType');
  const names = namesIn(object).slice(0, PARTS.has(type) ? -1 : undefined);
  const lock = { schema: names.at(-2) ?? '', name: names.at(-1) ?? '', mode: 'ACCESS EXCLUSIVE' } as const;
  if (PARTS.has(type)) return [{ ...lock, recurses: false }];
  if (RELATIONS.has(type)) return [{ ...lock, recurses: true, related: 'dropped' }];
  if (type === 'OBJECT_INDEX') return [{ ...lock, recurses: true, related: 'indexed' }];
  if (type !== 'OBJECT_SCHEMA' || !cascades(statement)) return [];
  return [{ ...lock, schema: text(child(object, 'String'), 'sval'), recurses: false }];
}

/** The subcommands that can do with SHARE UPDATE EXCLUSIVE on the altered table. */
const LETS_WRITE = /Statistics|(Set|Reset)(Rel)?Options|Cluster|ValidateConstraint|AttachPartition|Finalize/;
const RECURSES = /Column|NotNull|Constraint|Expression|Storage/;

/** ALTER TABLE takes the strongest mode that any of its subcommands needs. */
function alterTable(node: Node): NamedLock[] {
  const commands = list(node, 'cmds').map((wrapped) => child(wrapped, 'AlterTableCmd'));
  const blocking = commands.filter((command) => !LETS_WRITE.test(text(command, 'subtype')));
  const mode = blocking.every(letsRead) ? 'SHARE ROW EXCLUSIVE' : 'ACCESS EXCLUSIVE';
  const own = blocking.flatMap((command): NamedLock[] => {
    const subtype = text(command, 'subtype');
    const locks = (RECURSES.test(subtype) ? withChildren : only)(child(node, 'relation'), mode);
    if (subtype !== 'AT_DropConstraint') return locks;
    return locks.map((lock) => ({ ...lock, related: 'constraint', constraint: text(command, 'name') }));
  });
  const partitions = [...descendants(node, 'PartitionCmd')].flatMap((command) => withChildren(child(command, 'name')));
  return [...own, ...partitions, ...referenced(node)];
}

const letsRead = (command: Node): boolean =>
  text(command, 'subtype').includes('Trig') ||
  text(child(child(command, 'def'), 'Constraint'), 'contype') === 'CONSTR_FOREIGN';

// ---- DO and functions

const CALLING: ReadonlySet<string> = new Set(['DoStmt', 'CallStmt', 'SelectStmt']);
const MAY_LOCK = /\b(?:alter|create|drop|lock|refresh|truncate)\b/i;
/** The first words of a statement after which the next one may not run, or may have another timeout. */
const DIVERTS = /^(?:if|case|for|foreach|while|loop|exit|return|exception|set|<<)/i;
const BUILDS_EXCLUSIVE = /\b(?:(?:alter|drop)\s+table|truncate)\s/i;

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

/** `call` is the client's statement. */
function locksOfBody(body: string, call: string): Found {
  const statements = [...statementsOf(`${body}\n;`)];
  const found = statements.flatMap((sql) => (MAY_LOCK.exec(sql)?.index === 0 ? (parse(sql) ?? []).map(locksOf) : []));
  if (statements.some((sql) => /^execute\b/i.test(sql) && BUILDS_EXCLUSIVE.test(sql)))
    found.push(anyTableIn(`${call} ${body}`));
  const isCertain =
    found.every(({ when }) => when === 'first') &&
    !statements.some((sql) => DIVERTS.test(sql)) &&
    !/\b(?:nowait|set_config)\b/i.test(body);
  return { locks: found.flatMap(({ locks }) => locks), when: isCertain ? 'later' : 'perhaps' };
}

/** Each statement of a PL/pgSQL body, up to the next semicolon. */
function* statementsOf(body: string): Iterable<string> {
  let starts: number[] = [];
  let previous = ';';
  for (const token of tokensOfBody(body)) {
    if (BEFORE_STATEMENT.has(previous)) starts.push(token.start);
    previous = token.text.toLowerCase();
    if (previous !== ';') continue;
    for (const start of starts) yield body.slice(start, token.start);
    starts = [];
  }
}

/** A statement that EXECUTE builds may name any table that the call or the body mentions. */
function anyTableIn(body: string): Found {
  const words = new Set([body.toLowerCase(), body].flatMap((one) => one.match(/\w+(?:\.\w+)?/g) ?? []));
  const names = [...words].map((word) => word.split('.').reverse());
  return { locks: names.flatMap(([relname, schemaname]) => only({ relname, schemaname })), when: 'perhaps' };
}
