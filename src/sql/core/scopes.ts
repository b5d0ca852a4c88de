/** The modes of row locks, from the weakest to the strongest. */
const ROW_MODES = ['key share', 'share', 'no key update', 'update'] as const;

/**
 * `key`: new entries of a unique or exclusion index. `any`: everything in the database. `use`: only the table locks of
 * ordinary queries, which every other scope includes.
 */
export const SCOPE_MODES = [...ROW_MODES, 'key', 'any', 'use'] as const;

export type ScopeMode = (typeof SCOPE_MODES)[number];

/** A column has one of these values. Two values are equal exactly if their strings are. */
export type Equality = readonly [column: string, values: readonly string[]];

/** Rows or keys that a statement may lock (docs/internals/lease.md). */
export interface Scope {
  /** The name, without the schema, of the root of the table's inheritance tree. Empty for `any` and `use`. */
  readonly table: string;
  readonly mode: ScopeMode;
  /** Tells the indexes of a table apart, in the same way on all nodes. Without it, a `key` may be in any of them. */
  readonly index?: string;
  /** Without equalities, the scope is the whole table or index. */
  readonly equalities: readonly Equality[];
  /** True if the equalities name whole unique keys, or are the statement's only conditions. */
  readonly isExact: boolean;
  /** What the one row that the equalities name had in its other unique keys, if its session has looked that up. */
  readonly otherKeys?: readonly Equality[];
  /** What the statement does about a locked row, instead of waiting. */
  readonly policy?: 'nowait' | 'skip locked';
  /** A `key` that the statement neither inserts nor locks if it exists, as with ON CONFLICT DO NOTHING. */
  readonly isOptional?: boolean;
  /** True if the session user may lack the privilege for these locks. Nobody waits long for such a scope. */
  readonly isWeak?: boolean;
  /** True if the lock may be taken after the statement: by FETCH, or by a deferred trigger or constraint. */
  readonly isDeferred?: boolean;
}

export const WHOLE_DATABASE: Scope = { table: '', mode: 'any', equalities: [], isExact: false };
export const TABLE_USE: Scope = { table: '', mode: 'use', equalities: [], isExact: false };

/** A transaction's scopes become wider beyond so many. */
const MOST_SCOPES = 64;

/** How two scopes meet, in rising order. `weak`: one of them is weak, or is the whole database. */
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
  // Other keys may have changed since they were read, so they count only where the equalities leave it open.
  if (!isNested && (contradicts(wanted.otherKeys, held) || contradicts(held.otherKeys, wanted))) return Overlap.none;
  if (wanted.isExact && held.isExact && (isNested || bindsAllOf(wanted.otherKeys, held))) return Overlap.certain;
  // Otherwise every DELETE would delay every INSERT. Such an INSERT finds the old row, as if it had come first.
  if (wanted.mode === 'key' && held.mode !== 'key') return Overlap.none;
  return wanted.isWeak === true || held.isWeak === true ? Overlap.weak : Overlap.possible;
}

function modesConflict(wanted: Scope, held: Scope): boolean {
  // The table "Conflicting Row-Level Locks" of PostgreSQL's manual.
  if (wanted.mode !== 'key') return rank(wanted) + rank(held) >= ROW_MODES.length - 1;
  if (held.mode !== 'key') return held.mode === 'update' && held.equalities.length > 0;
  return wanted.index === undefined || held.index === undefined || wanted.index === held.index;
}

/** The highest overlap of any two. */
export function overlapOfAll(wanted: readonly Scope[], held: readonly Scope[]): Overlap {
  let highest: Overlap = Overlap.none;
  for (const one of wanted) for (const other of held) highest = Math.max(highest, overlap(one, other)) as Overlap;
  return highest;
}

/** True if a transaction with `held` need not ask for `wanted`. Keys outlast the scope of the whole database. */
export function covers(held: Scope, wanted: Scope): boolean {
  if (wanted.mode === 'use') return true;
  if (held.mode === 'any') return wanted.mode !== 'key';
  if (held.table !== wanted.table || held.mode === 'use' || (held.mode === 'key') !== (wanted.mode === 'key'))
    return false;
  if (rank(held) < rank(wanted) || (held.index !== undefined && held.index !== wanted.index)) return false;
  return held.equalities.every(([column, values]) => valuesOf(wanted, column)?.every((one) => values.includes(one)));
}

/** Returns what a transaction with `held` has to ask for, widened as far as the limit on its scopes requires. */
export function missingScopes(held: readonly Scope[], wanted: readonly Scope[]): readonly Scope[] {
  const missing = wanted.filter((scope) => !held.some((one) => covers(one, scope)));
  if (missing.length === 0 || held.length + missing.length <= MOST_SCOPES) return missing;
  const tables = withScopes([], missing.map(wholeTable));
  if (withScopes(held, tables).length <= 2 * MOST_SCOPES) return tables;
  return held.some(({ mode }) => mode === 'any') ? [] : [WHOLE_DATABASE];
}

const wholeTable = (scope: Scope): Scope => ({ ...scope, equalities: [], isExact: false });

/** The union of both, without the scopes that another one covers. */
export function withScopes(held: readonly Scope[], added: readonly Scope[]): readonly Scope[] {
  let all = held;
  for (const scope of added)
    if (!all.some((one) => replaces(one, scope))) all = [...all.filter((one) => !replaces(scope, one)), scope];
  return all;
}

/** An exact scope is waited for longer, so it stays beside a wider one. */
const replaces = (wider: Scope, scope: Scope): boolean => covers(wider, scope) && (wider.isExact || !scope.isExact);
