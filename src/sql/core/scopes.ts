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
  /** What the statement does about a locked row, instead of waiting. */
  readonly policy?: 'nowait' | 'skip locked';
  /** A `key` that the statement neither inserts nor locks if it exists, as with ON CONFLICT DO NOTHING. */
  readonly isOptional?: boolean;
  /** True if the lock may be taken after the statement: by FETCH, or by a deferred trigger or constraint. */
  readonly isDeferred?: boolean;
}

export const WHOLE_DATABASE: Scope = { table: '', mode: 'any', equalities: [], isExact: false };
export const TABLE_USE: Scope = { table: '', mode: 'use', equalities: [], isExact: false };

/** A transaction's scopes become wider beyond so many. */
const MOST_SCOPES = 64;

/** How two scopes meet, in rising order. `database`: one of them is the whole database. */
export const Overlap = { none: 0, database: 1, possible: 2, certain: 3 } as const;
export type Overlap = (typeof Overlap)[keyof typeof Overlap];

const rank = ({ mode }: Scope): number => (ROW_MODES as readonly ScopeMode[]).indexOf(mode);

const valuesOf = ({ equalities }: Scope, column: string): readonly string[] | undefined =>
  equalities.find(([name]) => name === column)?.[1];

const bindsAllOf = (scope: Scope, other: Scope): boolean =>
  other.equalities.every(([column]) => valuesOf(scope, column) !== undefined);

/** Whether a statement with the scope `wanted` would wait for a transaction with the scope `held` on one server. */
export function overlap(wanted: Scope, held: Scope): Overlap {
  if (wanted.mode === 'any' || held.mode === 'any') return Overlap.database;
  if (wanted.table !== held.table || !modesConflict(wanted, held)) return Overlap.none;
  for (const [column, values] of wanted.equalities)
    if (valuesOf(held, column)?.some((value) => values.includes(value)) === false) return Overlap.none;
  if (wanted.isExact && held.isExact && (bindsAllOf(wanted, held) || bindsAllOf(held, wanted))) return Overlap.certain;
  // Otherwise every DELETE would delay every INSERT. Such an INSERT finds the old row, as if it had come first.
  return wanted.mode === 'key' && held.mode !== 'key' ? Overlap.none : Overlap.possible;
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
