import { matchesVerifier } from '../../../postgres/verifier.ts';
import { Multimap } from '../../../runtime/multimap.ts';
import { identifiersIn, literal, quote, unquote } from '../../../runtime/sql-text.ts';

/** A role of the donor. `password` is the stored hash, never the plain text. */
export interface CopiedRole {
  readonly name: string;
  /** Whether initdb created the role. Every server has its own such role, whose attributes are not copied. */
  readonly isBootstrap: boolean;
  readonly attributes: string;
  readonly password: string | null;
  readonly validUntil: string | null;
  readonly comment: string | null;
}

/** A role membership with its options. `inherit` and `set` are null before PostgreSQL 16, which added them. */
export interface Membership {
  readonly role: string;
  readonly member: string;
  readonly admin: boolean;
  readonly inherit: boolean | null;
  readonly set: boolean | null;
  /** Null for the bootstrap superuser. Absent before PostgreSQL 16, where the grantor has no effect. */
  readonly grantor?: string | null;
}

/** The privileges on a configuration parameter. */
export interface ParameterAcl {
  readonly name: string;
  readonly acl: Acl;
}

/** One setting from pg_db_role_setting. A null `role` means all roles, and a null `database` means all databases. */
export interface RoleSetting {
  readonly role: string | null;
  readonly database: string | null;
  readonly name: string;
  readonly value: string;
}

/** The roles that exist on the receiving server. */
export interface FoundRoles {
  readonly roles: readonly { readonly name: string; readonly isBootstrap: boolean }[];
  readonly memberships: readonly Pick<Membership, 'role' | 'member' | 'grantor'>[];
  readonly major: number;
  /** The role that the proxy connects as. `alignRoles` changes neither its attributes nor an existing password. */
  readonly own: string;
}

/** The privileges on an object; null if it has the default privileges. A null grantee means PUBLIC. */
export type Acl =
  readonly { readonly grantee: string | null; readonly privilege: string; readonly grantable: boolean }[] | null;

/** Returns statements that give an object exactly these privileges. */
export function grantStatements(object: string, owner: string, acl: Acl): string[] {
  if (acl === null) return [];
  return [
    `REVOKE ALL ON ${object} FROM PUBLIC, ${quote(owner)};`,
    ...acl.map(({ grantee, privilege, grantable }) => {
      const option = grantable ? ' WITH GRANT OPTION' : '';
      return `GRANT ${privilege} ON ${object} TO ${grantee === null ? 'PUBLIC' : quote(grantee)}${option};`;
    }),
  ];
}

/**
 * Settings whose value is a list of names (GUC_LIST_QUOTE in PostgreSQL's source). ALTER ROLE needs each name as a
 * separate literal.
 */
const NAME_LISTS = new Set([
  ...['search_path', 'temp_tablespaces', 'local_preload_libraries', 'session_preload_libraries'],
  ...['shared_preload_libraries', 'unix_socket_directories'],
]);

/** The COMMENT on a role that was created for a copy in progress. Discarding the copy drops the roles that have it. */
export const UNFINISHED = 'pgmm: made for a copy that is not complete';

/**
 * Returns statements that create the donor's roles that this server lacks, so that they can own the copied objects. The
 * roles get no login, privileges or role memberships yet.
 */
export function missingRoles(wanted: readonly CopiedRole[], found: FoundRoles): string[] {
  const known = new Set(found.roles.map(({ name }) => name));
  return wanted
    .filter(({ name }) => !known.has(name))
    .flatMap(({ name }) => [
      `CREATE ROLE ${quote(name)} NOLOGIN`,
      `COMMENT ON ROLE ${quote(name)} IS ${literal(UNFINISHED)}`,
    ]);
}

/** Returns statements that give the roles the donor's attributes, memberships and settings. All roles must exist. */
export function alignRoles(
  roles: readonly CopiedRole[],
  memberships: readonly Membership[],
  settings: readonly RoleSetting[],
  found: FoundRoles,
): string[] {
  const bootstrap = new Set(found.roles.filter(({ isBootstrap }) => isBootstrap).map(({ name }) => name));
  const isKept = ({ name, isBootstrap }: CopiedRole) => bootstrap.has(name) || (isBootstrap && name === found.own);
  const own = (name: string) => name === found.own;
  return [
    ...roles.flatMap((role) => (isKept(role) || own(role.name) ? addPassword(role) : alterRole(role))),
    'ALTER ROLE ALL RESET ALL',
    ...roles.map(({ name }) => `ALTER ROLE ${quote(name)} RESET ALL`),
    ...alignMemberships(memberships, found),
    ...settings.map((setting) => alterSetting(setting)),
  ];
}

/**
 * Returns a statement that gives the proxy's role the donor's password, if that is the configured one. The node may
 * have missed the ALTER ROLE, and its server would otherwise accept the old password forever.
 */
export async function alignOwnPassword(
  roles: readonly CopiedRole[],
  own: string,
  configured: string | undefined,
): Promise<string[]> {
  const verifier = roles.find(({ name }) => name === own)?.password ?? null;
  if (verifier === null || configured === undefined || !(await matchesVerifier(verifier, own, configured))) return [];
  return [`UPDATE pg_catalog.pg_authid SET rolpassword = ${literal(verifier)} WHERE rolname = ${literal(own)}`];
}

/** Gives a role the donor's password only if it has none, because the proxy may depend on an existing password. */
function addPassword({ name, password }: CopiedRole): string[] {
  if (password === null) return [];
  const role = `rolname = ${literal(name)} AND rolpassword IS NULL`;
  return [`UPDATE pg_catalog.pg_authid SET rolpassword = ${literal(password)} WHERE ${role}`];
}

function alterRole({ name, attributes, password, validUntil, comment }: CopiedRole): string[] {
  const secret = password === null ? 'NULL' : literal(password);
  return [
    `ALTER ROLE ${quote(name)} WITH ${attributes} PASSWORD ${secret}`,
    // ALTER ROLE cannot reset VALID UNTIL to null, so update the catalog.
    validUntil === null
      ? `UPDATE pg_catalog.pg_authid SET rolvaliduntil = NULL
         WHERE rolname = ${literal(name)} AND rolvaliduntil IS NOT NULL`
      : `ALTER ROLE ${quote(name)} VALID UNTIL ${literal(validUntil)}`,
    `COMMENT ON ROLE ${quote(name)} IS ${comment === null ? 'NULL' : literal(comment)}`,
  ];
}

function alignMemberships(wanted: readonly Membership[], found: FoundRoles): string[] {
  const key = ({ role, member, grantor }: FoundRoles['memberships'][number]) => JSON.stringify([role, member, grantor]);
  const kept = new Set(wanted.map(key));
  return [
    ...found.memberships
      .filter((one) => !kept.has(key(one)))
      .map(({ role, member, grantor }) => {
        const words = `REVOKE ${quote(role)} FROM ${quote(member)}`;
        return grantor === undefined ? words : `${words}${grantedBy(grantor)} CASCADE`;
      }),
    ...inOrderOfGrantors(wanted).map((one) => grant(one, found.major) + grantedBy(one.grantor)),
  ];
}

const grantedBy = (grantor: Membership['grantor']): string =>
  typeof grantor === 'string' ? ` GRANTED BY ${quote(grantor)}` : '';

/** Puts each membership after one that gives its grantor the ADMIN option. One without such a grantor loses it. */
function inOrderOfGrantors(memberships: readonly Membership[]): Membership[] {
  const byGrantor = new Multimap<string, Membership>();
  const ordered = new Set(memberships.filter(({ grantor }) => typeof grantor !== 'string'));
  for (const one of memberships) byGrantor.add(JSON.stringify([one.role, one.grantor]), one);
  for (const { role, member, admin } of ordered)
    if (admin) for (const next of byGrantor.get(JSON.stringify([role, member]))) ordered.add(next);
  return [...ordered, ...memberships.filter((one) => !ordered.has(one)).map((one) => ({ ...one, grantor: null }))];
}

/** Returns statements that replace the privileges on parameters. Their owner is always the bootstrap superuser. */
export function alignParameters(wanted: readonly ParameterAcl[], found: readonly ParameterAcl[]): string[] {
  const each = (parameters: readonly ParameterAcl[]) =>
    parameters.flatMap(({ name, acl }) =>
      (acl ?? []).map(({ privilege, grantee, grantable }) => ({
        what: `${privilege} ON PARAMETER ${name.split('.').map(quote).join('.')}`,
        whom: grantee === null ? 'PUBLIC' : quote(grantee),
        option: grantable ? ' WITH GRANT OPTION' : '',
      })),
    );
  return [
    ...each(found).map(({ what, whom }) => `REVOKE ${what} FROM ${whom} CASCADE`),
    ...each(wanted).map(({ what, whom, option }) => `GRANT ${what} TO ${whom}${option}`),
  ];
}

function grant({ role, member, admin, inherit, set }: Membership, major: number): string {
  const words = `GRANT ${quote(role)} TO ${quote(member)}`;
  if (major < 16) return admin ? `${words} WITH ADMIN OPTION` : words;
  const options = [
    `ADMIN ${admin}`,
    ...(inherit === null ? [] : [`INHERIT ${inherit}`]),
    ...(set === null ? [] : [`SET ${set}`]),
  ];
  return `${words} WITH ${options.join(', ')}`;
}

/** Returns the statement that applies a setting. `database` must be the database's current name. */
export function alterSetting({ role, database, name, value }: RoleSetting): string {
  const inDatabase = database === null ? '' : `IN DATABASE ${quote(database)}`;
  const whose =
    role === null && database !== null
      ? `DATABASE ${quote(database)}`
      : `ROLE ${role === null ? 'ALL' : quote(role)} ${inDatabase}`;
  const values = NAME_LISTS.has(name) ? splitNames(value).map(literal).join(', ') : literal(value);
  // An extension's setting has a dotted name, whose parts are quoted separately.
  const setting = name.split('.').map(quote).join('.');
  return `ALTER ${whose} SET ${setting} TO ${values}`;
}

/**
 * Splits a list as PostgreSQL stores it: separated by commas, and quoted where necessary. An empty list yields one
 * empty name.
 */
export function splitNames(list: string): string[] {
  const names = identifiersIn(list).map(unquote);
  return names.length === 0 ? [''] : names;
}

/** Returns the local roles to drop because the donor lacks them. The proxy's role and the bootstrap role stay. */
export function surplusRoles(wanted: readonly CopiedRole[], found: FoundRoles): string[] {
  const names = new Set(wanted.map(({ name }) => name));
  return found.roles
    .filter(({ name, isBootstrap }) => !isBootstrap && name !== found.own && !names.has(name))
    .map(({ name }) => name);
}
