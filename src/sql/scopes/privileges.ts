import type { Scope } from '../core/scopes.ts';
import { SCHEMA_COLUMN } from './effects.ts';
import type { Role } from './schema.ts';
import type { Tables } from './tables.ts';

/** Object IDs that are the same on every server. */
const [PUBLIC, WRITE_ALL_DATA] = [0, 6182];

/**
 * Any role can send a statement about any table, and PostgreSQL refuses it only when it runs. Its scopes must not give
 * that role a way to block the table, or to find out which keys others are writing.
 */
export class Privileges {
  readonly #tables: Tables;
  readonly #roles: ReadonlyMap<number, Role>;
  readonly #memberships = new Map<string, ReadonlySet<number> | 'all'>();

  constructor(tables: Tables, roles: readonly Role[]) {
    this.#tables = tables;
    this.#roles = new Map(roles.map((role) => [role.oid, role]));
  }

  /** Weakens the scopes that a session user could lock only through another role's trigger, function or constraint. */
  limit(scopes: readonly Scope[], user: string): readonly Scope[] {
    const roles = this.#memberships.get(user) ?? this.#rolesOf(user);
    if (roles === 'all') return scopes;
    const hasAny = (grantees: readonly number[]): boolean => grantees.some((oid) => roles.has(oid));
    return scopes.map((scope) => {
      const [schema = ''] = scope.equalities.find(([column]) => column === SCHEMA_COLUMN)?.[1] ?? [];
      const allowed = this.#tables
        .named(schema, scope.table)
        .map(({ relation }) => hasAny(relation.lockers) || (scope.mode === 'key' && hasAny(relation.inserters)));
      if (!allowed.includes(false)) return scope;
      return { ...scope, equalities: allowed.includes(true) ? scope.equalities : [], isExact: false, isWeak: true };
    });
  }

  /** Includes those that need SET ROLE. */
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
