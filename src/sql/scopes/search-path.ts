import type { FuncCall } from '@pgsql/types';
import { stringOf, unwrap, type StatementNode } from '../text/tree.ts';
import type { Role, Routine } from './schema.ts';
import type { Table } from './tables.ts';
import { identifiersIn, readName } from '../../runtime/sql-text.ts';

/** The settings that decide what an unqualified name means. An absent field is unknown. */
export interface SearchPath {
  /** The value of search_path. */
  readonly setting?: string;
  /** The name or OID of the current user, which replaces "$user" and needs USAGE on a schema. */
  readonly role?: string | number;
}

/** The analyzer's access to a session's search path. */
export interface PathSource {
  /** True after a `get` without a result, if the caller will read the path and then repeat the analysis. */
  readonly isWanted: boolean;
  /** Called only if the scopes of the statement depend on the path. Returns undefined if the path is unknown. */
  get(): SearchPath | undefined;
  /** Called if the statement cannot change the path. */
  keep(): void;
}

const PUBLIC = 0;
/** PostgreSQL truncates a name after this many bytes. */
const LONGEST_NAME = 63;
const PATH_SETTINGS = /^(?:search_path|role|session_authorization)$/i;

/** Whether a statement may change the search path, also by a rollback or by running deferred functions. */
export function changesPath({ name, node }: StatementNode): boolean {
  if (name === 'VariableSetStmt') return node.name === undefined || PATH_SETTINGS.test(node.name);
  return name === 'TransactionStmt' || name === 'ConstraintsSetStmt' || name === 'FetchStmt';
}

/** Whether a call is a set_config() that may change the search path. A shape does not show the setting's name. */
export function setsPath({ funcname, args }: FuncCall, isShape: boolean): boolean {
  if (stringOf(funcname?.at(-1)) !== 'set_config') return false;
  const name = unwrap(args?.at(0), 'A_Const')?.sval?.sval;
  return isShape || name === undefined || PATH_SETTINGS.test(name);
}

/** Returns the search path in the body of a routine that is called under `outer`. */
export const pathInside = ({ searchPath, runsAs }: Routine, outer: SearchPath | undefined): SearchPath => ({
  setting: searchPath ?? outer?.setting,
  role: runsAs === 'unknown' ? undefined : (runsAs ?? outer?.role),
});

/** Chooses among the objects of one name in different schemas. If in doubt, it keeps them all. */
export class NameResolver {
  readonly #roles = new Map<SearchPath['role'], Role>();

  constructor(roles: readonly Role[]) {
    for (const role of roles) this.#roles.set(role.oid, role).set(role.name, role);
  }

  tables(candidates: Table[], path: SearchPath = {}): Table[] {
    const bySchema = new Map(candidates.map((table) => [table.relation.schema, table]));
    const found = this.#schemasOf(path).flatMap((schema) => bySchema.get(schema) ?? []);
    // PostgreSQL skips the schemas on which the user lacks USAGE.
    const first = found.findIndex(({ relation }) => this.#hasPrivilegesOf(path, relation.schemaUsers));
    if (first >= 0) return found.slice(0, first + 1);
    return found.length > 0 ? found : candidates;
  }

  /** Keeps the routines of every schema in the path, because the argument types also take part in the choice. */
  routines(candidates: Routine[], path: SearchPath = {}): Routine[] {
    const schemas = new Set(this.#schemasOf(path));
    if (!candidates.some(({ schema }) => schemas.has(schema))) return candidates;
    return candidates.filter(({ schema }) => schemas.has(schema) || schema === 'pg_catalog');
  }

  /** Returns the schemas of a path in order, or none if any of them is unknown. */
  #schemasOf({ setting = '', role }: SearchPath): string[] {
    const schemas = new Set<string>();
    for (const word of identifiersIn(setting)) {
      const name = readName(word);
      const schema = name === '$user' ? this.#roles.get(role)?.name : name;
      if (schema === undefined || Buffer.byteLength(schema) > LONGEST_NAME) return [];
      // How PostgreSQL folds and separates other characters depends on the encoding and the version.
      if (!word.startsWith('"') && /[^!-~]/.test(word)) return [];
      schemas.add(schema);
    }
    return [...schemas];
  }

  #hasPrivilegesOf({ role }: SearchPath, grantees: readonly number[]): boolean {
    const own = this.#roles.get(role);
    const oids = new Set([PUBLIC, own?.oid ?? PUBLIC]);
    for (const oid of oids) for (const group of this.#roles.get(oid)?.inheritsFrom ?? []) oids.add(group);
    return own?.isSuperuser === true || grantees.some((oid) => oids.has(oid));
  }
}
