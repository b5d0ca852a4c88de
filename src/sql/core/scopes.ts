/** The modes of row locks, from the weakest to the strongest. */
const ROW_MODES = ['key share', 'share', 'no key update', 'update'] as const;

/**
 * The row lock modes and three more. `key` covers new entries of a unique or exclusion index. `any` covers the whole
 * database. `use` covers only the table locks of ordinary queries, and every other scope includes it.
 */
export const SCOPE_MODES = [...ROW_MODES, 'key', 'any', 'use'] as const;

export type ScopeMode = (typeof SCOPE_MODES)[number];

/** The condition that a column has one of these values. Values are canonical, so they can be compared as strings. */
export type Equality = readonly [column: string, values: readonly string[]];

/** Rows or keys that a statement may lock (docs/internals/lease.md). */
export interface Scope {
  /** The name, without the schema, of the root of the table's inheritance tree. Empty for `any` and `use`. */
  readonly table: string;
  readonly mode: ScopeMode;
  /** Identifies an index of the table, equally on all nodes. If absent, a `key` scope applies to every index. */
  readonly index?: string;
  /** Without equalities, the scope is the whole table or index. */
  readonly equalities: readonly Equality[];
  /** True if the equalities name whole unique keys, or are the statement's only conditions. */
  readonly isExact: boolean;
  /** The values of the row's other unique keys, if the equalities select one row and the session has read them. */
  readonly otherKeys?: readonly Equality[];
  /** Set if the statement does not wait for a locked row, but fails or skips the row. */
  readonly policy?: 'nowait' | 'skip locked';
  /** True for a `key` that the statement skips if it already exists, as with ON CONFLICT DO NOTHING. */
  readonly isOptional?: boolean;
  /** True if the session user may lack the privilege for these locks. Waits for such a scope are kept short. */
  readonly isWeak?: boolean;
  /** True if the lock may be taken after the statement: by FETCH, or by a deferred trigger or constraint. */
  readonly isDeferred?: boolean;
}

export const WHOLE_DATABASE: Scope = { table: '', mode: 'any', equalities: [], isExact: false };
export const TABLE_USE: Scope = { table: '', mode: 'use', equalities: [], isExact: false };

/** The number of scopes per transaction beyond which new scopes are widened to whole tables. */
const MAX_SCOPES = 64;

/** The degrees of overlap between two scopes, ascending. `weak` means that a scope is weak or is the whole database. */
export const Overlap = { none: 0, weak: 1, possible: 2, certain: 3 } as const;
export type Overlap = (typeof Overlap)[keyof typeof Overlap];

const rank = ({ mode }: Scope): number => (ROW_MODES as readonly ScopeMode[]).indexOf(mode);

const valuesOf = ({ equalities }: Scope, column: string): readonly string[] | undefined =>
  equalities.find(([name]) => name === column)?.[1];

type Equalities = readonly Equality[] | undefined;

const contradicts = (equalities: Equalities, scope: Scope): boolean =>
  equalities?.some(([name, values]) => valuesOf(scope, name)?.some((one) => values.includes(one)) === false) === true;

const bindsAllOf = (equalities: Equalities, scope: Scope): boolean =>
  scope.equalities.every(([column]) => equalities?.some(([name]) => name === column));

/** Whether a statement with the scope `wanted` would wait for a transaction with the scope `held` on one server. */
export function overlap(wanted: Scope, held: Scope): Overlap {
  if (wanted.mode === 'any' || held.mode === 'any') return Overlap.weak;
  if (wanted.table !== held.table || !modesConflict(wanted, held)) return Overlap.none;
  if (contradicts(wanted.equalities, held)) return Overlap.none;
  const isNested = bindsAllOf(wanted.equalities, held) || bindsAllOf(held.equalities, wanted);
  // `otherKeys` may be stale, so they are used only if the equalities do not decide the overlap.
  if (!isNested && (contradicts(wanted.otherKeys, held) || contradicts(held.otherKeys, wanted))) return Overlap.none;
  if (wanted.isExact && held.isExact && (isNested || bindsAllOf(wanted.otherKeys, held))) return Overlap.certain;
  // A new key does not wait for a row lock that only possibly overlaps, or every DELETE would delay every INSERT. At
  // worst the INSERT finds the old row, as if it had run first.
  if (wanted.mode === 'key' && held.mode !== 'key') return Overlap.none;
  return wanted.isWeak === true || held.isWeak === true ? Overlap.weak : Overlap.possible;
}

function modesConflict(wanted: Scope, held: Scope): boolean {
  // The sum of ranks reproduces the table "Conflicting Row-Level Locks" in PostgreSQL's manual.
  if (wanted.mode !== 'key') return rank(wanted) + rank(held) >= ROW_MODES.length - 1;
  if (held.mode !== 'key') return held.mode === 'update' && held.equalities.length > 0;
  return wanted.index === undefined || held.index === undefined || wanted.index === held.index;
}

/** Returns the highest overlap between any wanted scope and any held scope. */
export function overlapOfAll(wanted: readonly Scope[], held: readonly Scope[]): Overlap {
  let highest: Overlap = Overlap.none;
  for (const one of wanted) for (const other of held) highest = Math.max(highest, overlap(one, other)) as Overlap;
  return highest;
}

/**
 * Whether a transaction with `held` need not request `wanted`. The whole-database scope does not cover keys, because
 * key scopes are kept longer.
 */
export function covers(held: Scope, wanted: Scope): boolean {
  if (wanted.mode === 'use') return true;
  if (held.mode === 'any') return wanted.mode !== 'key';
  if (held.table !== wanted.table || held.mode === 'use' || (held.mode === 'key') !== (wanted.mode === 'key'))
    return false;
  if (rank(held) < rank(wanted) || (held.index !== undefined && held.index !== wanted.index)) return false;
  return held.equalities.every(([column, values]) => valuesOf(wanted, column)?.every((one) => values.includes(one)));
}

/**
 * Returns the scopes that a transaction must request in addition to `held`. They are widened if the transaction would
 * otherwise exceed the limit on its number of scopes.
 */
export function missingScopes(held: readonly Scope[], wanted: readonly Scope[]): readonly Scope[] {
  const missing = wanted.filter((scope) => !held.some((one) => covers(one, scope)));
  if (missing.length === 0 || held.length + missing.length <= MAX_SCOPES) return missing;
  const tables = withScopes([], missing.map(wholeTable));
  if (withScopes(held, tables).length <= 2 * MAX_SCOPES) return tables;
  return held.some(({ mode }) => mode === 'any') ? [] : [WHOLE_DATABASE];
}

const wholeTable = (scope: Scope): Scope => ({ ...scope, equalities: [], isExact: false });

/** Returns the union of two lists, without scopes that a wider scope makes redundant. */
export function withScopes(held: readonly Scope[], added: readonly Scope[]): readonly Scope[] {
  let all = held;
  for (const scope of added)
    if (!all.some((one) => replaces(one, scope))) all = [...all.filter((one) => !replaces(scope, one)), scope];
  return all;
}

/**
 * Whether `wider` makes `scope` redundant. An inexact scope never replaces an exact one, which others wait longer for.
 */
const replaces = (wider: Scope, scope: Scope): boolean => covers(wider, scope) && (wider.isExact || !scope.isExact);
