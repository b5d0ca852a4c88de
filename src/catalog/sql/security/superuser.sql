-- Fragments that recognize a superuser.

-- @export is_superuser(role)
-- Whether a role is currently a superuser, regardless of the snapshot. Only a superuser has the TRUNCATE privilege on a
-- system catalog (pg_class_aclmask_ext in aclchk.c), and PostgreSQL checks that in its catalog cache.
pg_catalog.has_table_privilege({{role}}, 'pg_catalog.pg_authid'::pg_catalog.regclass, 'TRUNCATE')

-- @define outer_role
-- The role of SET ROLE, or else the session user. Unlike current_user, it is not changed by SECURITY DEFINER.
coalesce(nullif(current_setting('role'), 'none')::name, session_user)

-- @define is_superuser_session
-- Whether the role of SET ROLE, or else the session user, is a superuser.
--
-- The setting `is_superuser` does not follow ALTER ROLE, so the role is looked up by name. After SET ROLE, that name
-- comes from the setting `role`, and may belong to a different role after a rename. In that case `is_superuser` must
-- therefore be on as well. session_user needs no such check, because it always returns the current name.
({{is_superuser(to_regrole(quote_ident({{outer_role}})))}}
  AND (current_setting('role') = 'none' OR current_setting('is_superuser') = 'on')) IS TRUE
