import type { Node, TransactionStmt, VariableSetKind, VariableSetStmt } from '@pgsql/types';
import type { Serializes, StatementKind } from './kinds.ts';
import { CHECK_SETTING, POSSIBLE_WRITE, READ_SETTING, SETTING } from './kinds.ts';
import { unwrap } from './text/tree.ts';

/** Classifies BEGIN, COMMIT and the other transaction control statements. */
export function classifyTransaction({ kind, options = [], chain = false, gid = '' }: TransactionStmt): StatementKind {
  switch (kind) {
    case 'TRANS_STMT_BEGIN':
      return begin('BEGIN', options);
    case 'TRANS_STMT_START':
      return begin('START TRANSACTION', options);
    case 'TRANS_STMT_COMMIT':
      return { type: 'commit', chain };
    case 'TRANS_STMT_ROLLBACK':
      return { type: 'rollback', chain };
    case 'TRANS_STMT_SAVEPOINT':
      return { type: 'savepoint', command: 'SAVEPOINT' };
    case 'TRANS_STMT_RELEASE':
      return { type: 'savepoint', command: 'RELEASE SAVEPOINT' };
    case 'TRANS_STMT_ROLLBACK_TO':
      return { type: 'savepoint', command: 'ROLLBACK TO SAVEPOINT' };
    case 'TRANS_STMT_PREPARE':
      return { type: 'prepare-transaction', name: gid };
    case 'TRANS_STMT_COMMIT_PREPARED':
      return { type: 'finish-prepared', name: gid, tag: 'COMMIT PREPARED' };
    default:
      return { type: 'finish-prepared', name: gid, tag: 'ROLLBACK PREPARED' };
  }
}

function begin(verb: string, options: readonly Node[]): StatementKind {
  const modes = transactionModes(options);
  const hasAccessMode = options.some((option) => modeName(option) === 'transaction_read_only');
  const write = (all: readonly string[]): string => [verb, all.join(', ')].join(' ').trim();
  const level = modes.find((mode) => mode.startsWith('ISOLATION LEVEL'));
  const isSerializableLevel = level === undefined ? undefined : level.endsWith('SERIALIZABLE');
  const serializable = modes.includes('READ ONLY') ? false : isSerializableLevel;
  const readWrite = write(hasAccessMode ? modes : [...modes, 'READ WRITE']);
  return { type: 'begin', unchanged: write(modes), readWrite, serializable };
}

const modeName = (option: Node): string => unwrap(option, 'DefElem')?.defname ?? '';

/** Returns the constant value of an option or a SET as text. The parse tree omits an integer value of zero. */
function constant(node: Node | undefined): string {
  const { sval, boolval, ival } = unwrap(node, 'A_Const') ?? {};
  if (boolval !== undefined) return boolval.boolval ? 'on' : 'off';
  if (ival !== undefined) return String(ival.ival ?? 0);
  return sval?.sval ?? '';
}

/** Writes transaction modes back as SQL. */
function transactionModes(options: readonly Node[]): string[] {
  return options.map((option) => {
    const value = constant(unwrap(option, 'DefElem')?.arg);
    switch (modeName(option)) {
      case 'transaction_isolation':
        return `ISOLATION LEVEL ${value.toUpperCase()}`;
      case 'transaction_read_only':
        return value === '0' ? 'READ WRITE' : 'READ ONLY';
      default:
        return value === '0' ? 'NOT DEFERRABLE' : 'DEFERRABLE';
    }
  });
}

/** Parses a Boolean like PostgreSQL's parse_bool, which accepts any unique prefix in either case. */
export function readBoolean(word: string): boolean | undefined {
  const value = word.toLowerCase();
  if (value === '') return undefined;
  if (['on', '1'].includes(value) || 'true'.startsWith(value) || 'yes'.startsWith(value)) return true;
  if (['of', 'off', '0'].includes(value) || 'false'.startsWith(value) || 'no'.startsWith(value)) return false;
  return undefined;
}

/**
 * Classifies SET and RESET. Backends run with default_transaction_read_only on, so that no write can commit on one node
 * alone. The proxy therefore tracks the client's value of that setting itself. A SET that makes the current transaction
 * READ WRITE lifts this protection, so it is classified as a possible write.
 */
export function classifySet(node: VariableSetStmt): StatementKind {
  const [kind, serializes] = [classifySetting(node), serializationEffect(node)];
  const isSet = kind.type === 'local' || kind.type === 'write' || kind.type === 'set-read-only';
  return isSet && serializes !== undefined ? { ...kind, serializes } : kind;
}

const SERIALIZES: Readonly<Partial<Record<string, Serializes>>> = {
  transaction: 'transaction',
  transaction_isolation: 'transaction',
  'session characteristics': 'session',
  default_transaction_isolation: 'session',
};

function serializationEffect({ name = '', kind, args = [] }: VariableSetStmt): Serializes | undefined {
  if (kind === 'VAR_SET_MULTI' && name === 'TRANSACTION SNAPSHOT') return 'snapshot';
  const scope = SERIALIZES[name.toLowerCase()];
  if (scope === undefined) return undefined;
  if (kind !== 'VAR_SET_MULTI') return args.map(constant).join().toLowerCase() === 'serializable' ? scope : undefined;
  const modes = transactionModes(args);
  if (!modes.includes('ISOLATION LEVEL SERIALIZABLE')) return undefined;
  return scope === 'transaction' && modes.includes('READ ONLY') ? 'reader' : scope;
}

/** Whether a SET makes the current transaction SERIALIZABLE. */
export function requestsSerializable(node: VariableSetStmt): boolean {
  const effect = serializationEffect(node);
  return effect === 'transaction' || effect === 'reader';
}

/** Whether a SET or RESET makes the current transaction READ WRITE. PostgreSQL 15 allows that RESET at any time. */
export function requestsReadWrite({ name = '', kind, args = [] }: VariableSetStmt): boolean {
  if (kind === 'VAR_SET_MULTI') return name === 'TRANSACTION' && transactionModes(args).includes('READ WRITE');
  if (name.toLowerCase() !== 'transaction_read_only' || kind === 'VAR_SET_CURRENT') return false;
  return kind !== 'VAR_SET_VALUE' || readBoolean(args.map(constant).join()) === false;
}

function classifySetting(node: VariableSetStmt): StatementKind {
  const name = (node.name ?? '').toLowerCase();
  const { kind, args = [] } = node;
  if (kind === 'VAR_RESET_ALL') return { type: 'set-read-only', value: 'reset', tag: 'RESET', sql: 'RESET ALL' };
  if (kind === 'VAR_SET_MULTI') return classifyModes(name, args);
  if (name === 'transaction_read_only') return POSSIBLE_WRITE;
  if (name === 'session_replication_role') return CHECK_SETTING;
  if (name === 'multimaster.read_after') return READ_SETTING;
  if (name === 'multimaster.write_lease') return classifyWriteLease(kind, args.map(constant).join());
  if (name === 'multimaster.read_level') return classifyReadLevel(kind, args.map(constant).join());
  if (name !== 'default_transaction_read_only' || node.is_local) return SETTING;
  if (kind === 'VAR_RESET') return { type: 'set-read-only', value: 'reset', tag: 'RESET', sql: undefined };
  if (kind === 'VAR_SET_DEFAULT') return { type: 'set-read-only', value: 'reset', tag: 'SET', sql: undefined };
  const value = readBoolean(args.map(constant).join());
  // An invalid Boolean is passed on, so that PostgreSQL reports the error.
  return value === undefined ? SETTING : { type: 'set-read-only', value, tag: 'SET', sql: undefined };
}

function classifyModes(name: string, modes: readonly Node[]): StatementKind {
  const access = modes.filter((mode) => modeName(mode) === 'transaction_read_only');
  if (access.length === 0) return SETTING;
  const readOnly = transactionModes(access).at(-1) === 'READ ONLY';
  if (name !== 'session characteristics') return readOnly ? SETTING : POSSIBLE_WRITE;
  const others = transactionModes(modes.filter((mode) => !access.includes(mode)));
  const sql = others.length === 0 ? undefined : `SET SESSION CHARACTERISTICS AS TRANSACTION ${others.join(', ')}`;
  return { type: 'set-read-only', value: readOnly, tag: 'SET', sql };
}

const READ_LEVELS = ['local', 'session', 'strict'];

/** Validates a read level in the proxy, because PostgreSQL accepts any value for a custom setting. */
function classifyReadLevel(kind: VariableSetKind | undefined, value: string): StatementKind {
  const isValid = kind !== 'VAR_SET_VALUE' || value === '' || READ_LEVELS.includes(value.toLowerCase());
  return isValid ? READ_SETTING : invalidValue('multimaster.read_level', value, READ_LEVELS);
}

function classifyWriteLease(kind: VariableSetKind | undefined, value: string): StatementKind {
  const isValid = kind !== 'VAR_SET_VALUE' || value === '' || readBoolean(value) !== undefined;
  return isValid ? READ_SETTING : invalidValue('multimaster.write_lease', value, ['on', 'off']);
}

const invalidValue = (name: string, value: string, values: readonly string[]): StatementKind => ({
  type: 'unsupported',
  sqlstate: '22023',
  reason: `invalid value for parameter "${name}": "${value}"`,
  hint: `Available values: ${values.join(', ')}.`,
});
