-- Fragments that recognize a superuser.

-- @export is_superuser(role)
-- Whether a role is a superuser now, whatever the snapshot. Only a superuser has this privilege on a system
-- catalog (pg_class_aclmask_ext in aclchk.c), and PostgreSQL answers from its cache of roles.
pg_catalog.has_table_privilege({{role}}, 'pg_catalog.pg_authid'::pg_catalog.regclass, 'TRUNCATE')

-- @define outer_role
-- The role that the session has logged in as or has set, whichever function is running.
coalesce(nullif(current_setting('role'), 'none')::name, session_user)

-- @define is_superuser_session
-- The setting `is_superuser` alone would keep its value after ALTER ROLE. The name of a role that was set is not enough
-- either, because it can pass to another role; a session user's name is always current.
({{is_superuser(to_regrole(quote_ident({{outer_role}})))}}
  AND (current_setting('role') = 'none' OR current_setting('is_superuser') = 'on')) IS TRUE
