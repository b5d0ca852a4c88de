-- Fragments that recognize a superuser.

-- @export is_superuser(role)
-- Whether a role is currently a superuser, regardless of the snapshot. Only a superuser has the TRUNCATE privilege on a
-- system catalog (pg_class_aclmask_ext in aclchk.c), and PostgreSQL checks that in its catalog cache.
pg_catalog.has_table_privilege({{role}}, 'pg_catalog.pg_authid'::pg_catalog.regclass, 'TRUNCATE')

-- @define outer_role
-- The role of SET ROLE, or else the session user. Unlike current_user, it is not changed by SECURITY DEFINER.
coalesce(nullif(current_setting('role'), 'none')::name, session_user)

-- @define is_superuser_session
-- Whether outer_role is a superuser. The setting `is_superuser` alone is not enough, because it keeps its value after
-- ALTER ROLE. After SET ROLE the name alone is not enough either, because a rename can give it to another role. The
-- name that session_user returns is always current.
({{is_superuser(to_regrole(quote_ident({{outer_role}})))}}
  AND (current_setting('role') = 'none' OR current_setting('is_superuser') = 'on')) IS TRUE
