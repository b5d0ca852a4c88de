import type { Scope } from '../core/scopes.ts';
import type { Routines } from './routines.ts';
import type { Uses, ValueKind } from './schema.ts';
import type { NameResolver, SearchPath } from './search-path.ts';
import type { Tables } from './tables.ts';

/** The tables, routines and types of a database, indexed for computing scopes. */
export interface Database {
  readonly tables: Tables;
  readonly routines: Routines;
  readonly resolver: NameResolver;
  readonly kinds: ReadonlyMap<number, ValueKind>;
  readonly kindOf: (typeName: string) => ValueKind | undefined;
  readonly typeUses: Uses | undefined;
  readonly eventUses?: Uses | undefined;
}

/** The circumstances of an operation on a table. They are passed on to its consequences, such as cascaded deletes. */
export interface Manner {
  /** The operation may not happen, as in a branch of a trigger. Its scopes are then never marked `isExact`. */
  readonly isUncertain?: boolean;
  /** The table's name is unqualified, and several schemas have a table of that name. */
  readonly isAmbiguous?: boolean;
  readonly isDeferred?: boolean;
  readonly path?: SearchPath;
  /**
   * An ambiguous table name is analyzed once for each table that it may mean, and this is the current candidate's OID.
   * Undefined if the name is not ambiguous, or if it appears in a routine's body instead of the client's statement.
   */
  readonly target?: number;
  /** The statement's NOWAIT or SKIP LOCKED option. It applies only to row locks on `table`. */
  readonly waiting?: { readonly table: string; readonly policy: Scope['policy'] };
}
