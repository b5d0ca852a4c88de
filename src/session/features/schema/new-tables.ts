import { isQualified, type Creation, type Write } from '../../../sql/schema/creations.ts';
import type { Call } from '../../../sql/text/calls.ts';

/** Statements can name one table with and without its schema, so effects are recorded for all tables of a name. */
const nameIn = (key: string): string => key.slice(key.indexOf('\0') + 1);
const ALL_TABLES = '';

/** The tables that a transaction has created, and what a write to them does (docs/internals/scopes.md). */
export class NewTables {
  /** The names that the statements have given the tables. */
  readonly #keys = new Set<string>();
  readonly #calls = new Map<string, Set<readonly Call[]>>();
  readonly #withUnknownEffects = new Set<string>();
  readonly #referenced = new Set<string>();
  readonly #routines = new Set<string>();

  get areKnown(): boolean {
    return this.#keys.size > 0 && !this.#withUnknownEffects.has(ALL_TABLES);
  }

  /** Call this when a statement has created the table. */
  add(key: string): void {
    this.#keys.add(key);
  }

  has(key: string): boolean {
    return this.#keys.has(key);
  }

  /** After a change of search_path, an unqualified name may mean an older table. */
  pathMayChange(): void {
    for (const key of this.#keys) if (!isQualified(key)) this.#keys.delete(key);
  }

  /** Records what a statement adds to later writes. Idempotent. */
  willCreate({ routine, onWrite }: Creation): void {
    if (routine !== undefined) this.#routines.add(routine);
    if (onWrite === undefined) return;
    for (const name of onWrite.tables?.map(nameIn) ?? [ALL_TABLES]) {
      this.#calls.getOrInsertComputed(name, () => new Set()).add(onWrite.calls);
      if (onWrite.isUnknown === true) this.#withUnknownEffects.add(name);
    }
    for (const key of onWrite.parents ?? []) this.#referenced.add(nameIn(key));
  }

  /** Records a statement that may have changed any table, for example by a trigger. */
  mayChangeAny(): void {
    this.#withUnknownEffects.add(ALL_TABLES);
  }

  /** Returns the older functions that a write may call, or undefined if it may reach an older table in another way. */
  callsOf({ tables, calls, onlyInserts }: Write): readonly Call[] | undefined {
    if (!tables.every((key) => this.has(key))) return undefined;
    const names = [ALL_TABLES, ...tables.map(nameIn)];
    if (names.some((name) => this.#withUnknownEffects.has(name))) return undefined;
    if (!onlyInserts && this.#referenced.has(nameIn(tables[0]))) return undefined;
    const all = [calls, ...names.flatMap((name) => [...(this.#calls.get(name) ?? [])])].flat();
    return all.some(([, name]) => this.#routines.has(name)) ? undefined : all;
  }
}
