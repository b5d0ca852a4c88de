import type { ControlClient } from '../../../postgres/control-client.ts';
import type { FoundRoles, Membership } from './roles.ts';

/** Selects a `Membership` for each grantor. 10 is the OID of the bootstrap superuser. */
export const GRANTS = `
SELECT pg_catalog.pg_get_userbyid(m.roleid) AS role, pg_catalog.pg_get_userbyid(m.member) AS member,
  m.admin_option AS admin, (pg_catalog.to_jsonb(m) ->> 'inherit_option')::pg_catalog.bool AS inherit,
  (pg_catalog.to_jsonb(m) ->> 'set_option')::pg_catalog.bool AS set,
  CASE WHEN m.grantor <> 10 THEN pg_catalog.pg_get_userbyid(m.grantor) END AS grantor
FROM pg_catalog.pg_auth_members m WHERE m.member >= 16384 OR m.roleid >= 16384`;

/** Selects a `ParameterAcl` for each parameter, without the privileges of the bootstrap superuser. */
export const PARAMETER_ACLS = `
SELECT p.parname AS name, (
  SELECT pg_catalog.json_agg(pg_catalog.json_build_object(
    'grantee', CASE WHEN x.grantee <> 0 THEN pg_catalog.pg_get_userbyid(x.grantee) END,
    'privilege', x.privilege_type, 'grantable', x.is_grantable))
  FROM pg_catalog.aclexplode(p.paracl) x WHERE x.grantee <> 10) AS acl
FROM pg_catalog.pg_parameter_acl p`;

/** The roles of the server that the client is connected to. */
export async function findRoles(client: ControlClient): Promise<FoundRoles> {
  const { rows: roles } = await client.ask<{ name: string; isBootstrap: boolean }>(
    `SELECT rolname AS name, oid < 16384 AS "isBootstrap" FROM pg_catalog.pg_roles WHERE rolname !~ '^pg_'`,
  );
  const { rows: grants } = await client.ask<Membership>(GRANTS);
  const { rows } = await client.ask<{ major: number; own: string }>(
    `SELECT pg_catalog.current_setting('server_version_num')::pg_catalog.int4 / 10000 AS major, session_user AS own`,
  );
  const memberships = rows[0].major >= 16 ? grants : grants.map(({ role, member }) => ({ role, member }));
  return { roles, memberships, ...rows[0] };
}
