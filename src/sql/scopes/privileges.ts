import type { Scope } from '../core/scopes.ts';
import { SCHEMA_COLUMN } from './effects.ts';
import type { StatementScope } from './plan.ts';
import type { Relation, Role } from './schema.ts';
import type { Tables } from './tables.ts';
import { MAX_VALUES } from './values.ts';

/** The OIDs of PUBLIC and pg_write_all_data, which are the same on every server. */
const [PUBLIC, WRITE_ALL_DATA] = [0, 6182];

const withoutValues = (scope: Scope): Scope => ({ ...scope, equalities: [], isExact: false });

/**
 * Limits scopes to the privileges of the session user. Scopes are requested before the statement runs, and therefore
 * before PostgreSQL checks privileges. A role without privileges on a table must not be able to block that table, or to
 * learn from its own waits which keys other sessions are writing.
 */
export class Privileges {
  readonly #tables: Tables;
  readonly #roles: ReadonlyMap<number, Role>;
  readonly #memberships = new Map<string, ReadonlySet<number> | 'all'>();
  readonly #writers = new WeakMap<Relation, string>();

  constructor(tables: Tables, roles: readonly Role[]) {
    this.#tables = tables;
    this.#roles = new Map(roles.map((role) => [role.oid, role]));
  }

  /**
   * Weakens the scopes on tables that `user` has no privilege to lock. The column values are removed from such a scope,
   * and it is marked `isWeak`, so that other transactions wait for it only briefly. The scope is still needed, because
   * a trigger, function or constraint may take the locks under another role.
   */
  limit(scopes: readonly StatementScope[], user: string): readonly Scope[] {
    const roles = this.#memberships.get(user) ?? this.#rolesOf(user);
    const hasAny = (grantees: readonly number[]): boolean => roles === 'all' || grantees.some((oid) => roles.has(oid));
    return scopes.map(({ isDirect = false, ...scope }): Scope => {
      const [schema = ''] = scope.equalities.find(([column]) => column === SCHEMA_COLUMN)?.[1] ?? [];
      const named = this.#tables.named(schema, scope.table).map(({ relation }) => relation);
      const allowed = named.filter((one) => hasAny(one.lockers) || (scope.mode === 'key' && hasAny(one.inserters)));
      if (allowed.length === named.length) return this.#forAll(scope, allowed);
      if (!isDirect || allowed.length === 0 || allowed.length > MAX_VALUES)
        return { ...withoutValues(scope), isWeak: true };
      // Several schemas have a table of this name. Limit the scope to the schemas in which the user has privileges on
      // that table. If the name resolves to any other schema, PostgreSQL refuses the statement anyway.
      const { equalities } = this.#forAll(scope, allowed);
      return { ...scope, equalities: [[SCHEMA_COLUMN, allowed.map((one) => one.schema)], ...equalities] };
    });
  }

  /** Whether `user` may use a sequence, or write to a table whose default uses it. */
  mayUseSequence(oid: number, user: string): boolean {
    const roles = this.#memberships.get(user) ?? this.#rolesOf(user);
    if (roles === 'all') return true;
    return [this.#tables.get(oid)?.relation, ...this.#tables.usersOf(oid)].some(
      (one) => one !== undefined && [...one.lockers, ...one.inserters].some((role) => roles.has(role)),
    );
  }

  /**
   * Removes the column values from a scope that covers several tables, unless the same roles may write all of those
   * tables. Otherwise a user who may write only one table could try different values and see which make it wait. That
   * would reveal the values being written to another table.
   */
  #forAll(scope: Scope, tables: readonly Relation[]): Scope {
    return tables.every((one) => this.#writersOf(one) === this.#writersOf(tables[0])) ? scope : withoutValues(scope);
  }

  #writersOf(relation: Relation): string {
    const ordinary = (oids: readonly number[]): number[] =>
      [...new Set(oids)].filter((oid) => this.#roles.get(oid)?.isSuperuser !== true).sort((a, b) => a - b);
    const { lockers, inserters } = relation;
    const writers = this.#writers.get(relation) ?? [lockers, [...lockers, ...inserters]].map(ordinary).join(';');
    this.#writers.set(relation, writers);
    return writers;
  }

  /** Returns the roles that a user belongs to, even if only through SET ROLE, or 'all' if it may write every table. */
  #rolesOf(user: string): ReadonlySet<number> | 'all' {
    const own = [...this.#roles.values()].find(({ name }) => name === user);
    const oids = new Set([PUBLIC, own?.oid ?? PUBLIC]);
    for (const oid of oids) for (const group of this.#roles.get(oid)?.memberOf ?? []) oids.add(group);
    const mayAll = oids.has(WRITE_ALL_DATA) || [...oids].some((oid) => this.#roles.get(oid)?.isSuperuser);
    const roles = mayAll ? 'all' : oids;
    this.#memberships.set(user, roles);
    return roles;
  }
}
