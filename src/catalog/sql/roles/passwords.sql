-- Gives a role the same password verifier on all nodes. Each server would choose its own salt, so only the origin runs
-- the client's statement as written. The other nodes run it with PASSWORD NULL (sql/schema/role-password.ts), and then
-- store the origin's verifier in the same transaction. shared-objects.sql covers the roles that a function changes.

-- @install

-- Sends the verifier of a role that this transaction has changed, or of all such roles if "role" is null. The other
-- nodes write pg_authid directly, because a module that checks passwords may refuse a verifier in ALTER ROLE.
CREATE OR REPLACE FUNCTION multimaster.send_verifiers(role name) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  {{require_proxy(send_verifiers)}}
  PERFORM multimaster.run_on_others(
    format('UPDATE pg_catalog.pg_authid SET rolpassword = %L WHERE rolname = %L', a.rolpassword, a.rolname))
  FROM pg_authid a WHERE (role IS NULL OR a.rolname = role) AND a.rolpassword IS NOT NULL AND {{is_own_row(a)}};
END
$function$;

-- @grants

-- A session calls this after a statement that may have set a password.
GRANT EXECUTE ON FUNCTION multimaster.send_verifiers(name) TO PUBLIC;
