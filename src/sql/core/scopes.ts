/** The modes of row locks, from the weakest to the strongest. */
const ROW_MODES = ['key share', 'share', 'no key update', 'update'] as const;

/**
 * The modes of a scope: the row lock modes, and three more.
 *
 * - `key`: new entries of a unique or exclusion index.
 * - `any`: the whole database.
 * - `use`: only the table locks that ordinary queries take. Every other mode includes `use`.
 */
export const SCOPE_MODES = [...ROW_MODES, 'key', 'any', 'use'] as const;

export type ScopeMode = (typeof SCOPE_MODES)[number];

/** The condition `column IN (values)`. Each value has one canonical spelling, so values can be compared as strings. */
export type Equality = readonly [column: string, values: readonly string[]];

/** Rows or keys that a statement may lock (docs/internals/lease.md). */
export interface Scope {
  /** The table's unqualified name; for a partition or child table, its root's. Empty if no table is named. */
  readonly table: string;
  readonly mode: ScopeMode;
  /** The index of a `key` scope, identified by its columns. If absent, the scope applies to all the table's indexes. */
  readonly index?: string;
  /** The conditions that select the rows or keys. If there are none, the scope is the whole table or index. */
  readonly equalities: readonly Equality[];
  /**
   * Whether the statement locks every row that matches `equalities`. That is assumed if they cover all columns of a
   * unique key, or if the statement has no other filter.
   */
  readonly isExact: boolean;
  /** For a scope of one row: its other unique keys, such as the email of a row selected by ID, once looked up. */
  readonly otherKeys?: readonly Equality[];
  /** Set if the statement does not wait for a locked row, but fails or skips the row. */
  readonly policy?: 'nowait' | 'skip locked';
  /** True for a `key` that the statement skips if it already exists, as with ON CONFLICT DO NOTHING. */
  readonly isOptional?: boolean;
  /**
   * Makes the arbiter refuse the request, and name the table, if another node's open transaction may have deleted such
   * a row or changed its key (session/features/lease/removed-keys.ts).
   *
   * - `before grant`: checked when the request could be granted.
   * - `after wait`: the same, but the request is never granted. Without a removal, the refusal names no table.
   * - `at once`: like `after wait`, but checked on arrival.
   */
  readonly removalCheck?: 'before grant' | 'after wait' | 'at once';
  /** True if the session user may lack the privilege for these locks. Waits for such a scope are kept short. */
  readonly isWeak?: boolean;
  /** True if the lock may be taken after the statement: by FETCH, or by a deferred trigger or constraint. */
  readonly isDeferred?: boolean;
}

export const WHOLE_DATABASE: Scope = { table: '', mode: 'any', equalities: [], isExact: false };
export const TABLE_USE: Scope = { table: '', mode: 'use', equalities: [], isExact: false };

// The next three scopes lock an imaginary table without a name, so they overlap only each other and the whole database.

/** A statement that creates an object, or fills a materialized view. Only one node at a time runs these. */
export const FILL: Scope = { table: '', mode: 'no key update', equalities: [], isExact: false, isWeak: true };
/** REFRESH MATERIALIZED VIEW without CONCURRENTLY, which also blocks the readers of the view. */
export const VIEW_REPLACE: Scope = { ...FILL, mode: 'update' };
/** A statement that may read a materialized view. */
export const VIEW_READ: Scope = { table: '', mode: 'key share', equalities: [], isExact: false };

/** Whether a statement with this scope may create an object or change its catalog rows. */
export const mayChangeSchema = (scope: Scope): boolean => covers(scope, FILL);

/** Returns the tables of the scopes with NOWAIT or SKIP LOCKED, and of those whose statement may hide these options. */
export const impatientTables = (scopes: readonly Scope[]): string[] =>
  scopes.flatMap(({ table, mode, policy }) => (policy !== undefined || mode === 'any' ? table : []));

/** The number of scopes per transaction beyond which new scopes are widened to whole tables. */
const MAX_SCOPES = 64;
/** A list of more values than this is long. Only an INSERT of many rows has such lists. */
export const LONG_LIST = 100;
/** The most values in a transaction's long lists. Old arbiters compare them in quadratic time. */
const MAX_LONG_VALUES = 4000;

/**
 * How likely two scopes are to conflict, in ascending order. The degree is `weak` if either scope is the whole
 * database, or belongs to a user who may lack the privilege to lock the table.
 */
export const Overlap = { none: 0, weak: 1, possible: 2, certain: 3 } as const;
export type Overlap = (typeof Overlap)[keyof typeof Overlap];

const rank = ({ mode }: Scope): number => (ROW_MODES as readonly ScopeMode[]).indexOf(mode);

const valuesOf = ({ equalities }: Scope, column: string): readonly string[] | undefined =>
  equalities.find(([name]) => name === column)?.[1];

type Equalities = readonly Equality[] | undefined;

const SETS = new WeakMap<readonly string[], ReadonlySet<string>>();

function includes(values: readonly string[], value: string): boolean {
  if (values.length <= LONG_LIST) return values.includes(value);
  if (!SETS.has(values)) SETS.set(values, new Set(values));
  return SETS.get(values)!.has(value);
}

const contradicts = (equalities: Equalities, scope: Scope): boolean =>
  equalities?.some(([name, values]) => valuesOf(scope, name)?.some((one) => includes(values, one)) === false) === true;

const bindsAllOf = (equalities: Equalities, scope: Scope): boolean =>
  scope.equalities.every(([column]) => equalities?.some(([name]) => name === column));

/** Returns how likely it is that, on a single server, a statement with scope `wanted` would wait for scope `held`. */
export function overlap(wanted: Scope, held: Scope): Overlap {
  if (wanted.mode === 'any' || held.mode === 'any') return Overlap.weak;
  if (wanted.table !== held.table || !modesConflict(wanted, held)) return Overlap.none;
  if (contradicts(wanted.equalities, held)) return Overlap.none;
  const isNested = bindsAllOf(wanted.equalities, held) || bindsAllOf(held.equalities, wanted);
  // `otherKeys` has the row's other unique keys, which may have changed since they were looked up. So rely on them to
  // rule out an overlap only if the scopes select by different columns, such as one by ID and one by email.
  if (!isNested && (contradicts(wanted.otherKeys, held) || contradicts(held.otherKeys, wanted))) return Overlap.none;
  if (wanted.isExact && held.isExact && (isNested || bindsAllOf(wanted.otherKeys, held))) return Overlap.certain;
  // An INSERT of a key waits for another transaction's row lock only if the overlap is certain, which is handled above.
  // Otherwise every DELETE would delay every INSERT. `removalCheck` covers the other cases.
  if (wanted.mode === 'key' && held.mode !== 'key') return Overlap.none;
  return wanted.isWeak === true || held.isWeak === true ? Overlap.weak : Overlap.possible;
}

function modesConflict(wanted: Scope, held: Scope): boolean {
  // The sum of ranks reproduces the table "Conflicting Row-Level Locks" in PostgreSQL's manual.
  if (wanted.mode !== 'key') return rank(wanted) + rank(held) >= ROW_MODES.length - 1;
  if (held.mode !== 'key') return held.mode === 'update' && held.equalities.length > 0;
  return wanted.index === undefined || held.index === undefined || wanted.index === held.index;
}

/** Whether the scope names new keys by their values, and PostgreSQL checks them during the statement. */
export const isKnownKey = ({ mode, equalities, isDeferred }: Scope): boolean =>
  mode === 'key' && isDeferred !== true && equalities.some(([column]) => column !== '');

/** Returns the scope of the existing rows with these keys, in the mode that conflicts only with their removal. */
export const rowsWithKey = ({ table, equalities, isExact }: Scope): Scope => ({
  table,
  mode: 'key share',
  equalities,
  isExact,
});

/** Returns the highest overlap between any wanted scope and any held scope. */
export function overlapOfAll(wanted: readonly Scope[], held: readonly Scope[]): Overlap {
  let highest: Overlap = Overlap.none;
  for (const one of wanted) for (const other of held) highest = Math.max(highest, overlap(one, other)) as Overlap;
  return highest;
}

/**
 * Whether `held` includes `wanted`, so that a transaction need not request `wanted`. The whole-database scope does not
 * include `key` scopes. A long transaction gives up the whole-database scope once stand-ins hold its locks. Stand-ins
 * cannot protect new keys, so those need scopes of their own.
 */
export function covers(held: Scope, wanted: Scope): boolean {
  if (wanted.mode === 'use') return true;
  if (held.mode === 'any') return wanted.mode !== 'key';
  if (wanted.mode === 'any') return false;
  if (held.table !== wanted.table || held.mode === 'use' || (held.mode === 'key') !== (wanted.mode === 'key'))
    return false;
  if (rank(held) < rank(wanted) || (held.index !== undefined && held.index !== wanted.index)) return false;
  return held.equalities.every(([column, values]) => valuesOf(wanted, column)?.every((one) => includes(values, one)));
}

/**
 * Returns the scopes that a transaction must request in addition to `held`. If the transaction would have too many
 * scopes, the result is widened to whole tables, or even to the whole database.
 */
export function missingScopes(held: readonly Scope[], wanted: readonly Scope[]): readonly Scope[] {
  const uncovered = wanted.filter((scope) => !held.some((one) => covers(one, scope)));
  const isTooLong = uncovered.some(hasLongList) && longValuesIn([...held, ...uncovered]) > MAX_LONG_VALUES;
  const missing = isTooLong ? uncovered.map(withoutLongLists) : uncovered;
  if (missing.length === 0 || held.length + missing.length <= MAX_SCOPES) return missing;
  const tables = withScopes([], missing.map(wholeTable));
  if (withScopes(held, tables).length <= 2 * MAX_SCOPES) return tables;
  return held.some(({ mode }) => mode === 'any') ? [] : [WHOLE_DATABASE];
}

const isLong = ([, values]: Equality): boolean => values.length > LONG_LIST;
const hasLongList = ({ equalities }: Scope): boolean => equalities.some(isLong);

const longValuesIn = (scopes: readonly Scope[]): number =>
  scopes.flatMap(({ equalities }) => equalities.filter(isLong)).reduce((sum, [, values]) => sum + values.length, 0);

const withoutLongLists = (scope: Scope): Scope =>
  hasLongList(scope) ? { ...scope, equalities: scope.equalities.filter((one) => !isLong(one)), isExact: false } : scope;

const wholeTable = (scope: Scope): Scope => ({ ...scope, equalities: [], isExact: false });

/** Returns the union of two lists, without scopes that a wider scope makes redundant. */
export function withScopes(held: readonly Scope[], added: readonly Scope[]): readonly Scope[] {
  let all = held;
  for (const scope of added)
    if (!all.some((one) => replaces(one, scope))) all = [...all.filter((one) => !replaces(scope, one)), scope];
  return all;
}

/**
 * Whether `wider` makes `scope` redundant. An exact scope, whose rows are certainly locked, is never replaced by an
 * inexact scope, because other transactions wait only a limited time for inexact scopes.
 */
const replaces = (wider: Scope, scope: Scope): boolean => covers(wider, scope) && (wider.isExact || !scope.isExact);
