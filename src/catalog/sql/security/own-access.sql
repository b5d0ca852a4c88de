-- Refuses a transaction that would lock the proxies out of their servers. The lockout would affect all nodes at once,
-- and no node could replay a statement that undoes it. A new password causes only a warning, because the operator can
-- put it into the proxies' configuration.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.own_role (name name PRIMARY KEY, password bytea);
SELECT multimaster.set_comment('multimaster.own_role', NULL, 'The role that the proxy connects as.');
SELECT multimaster.set_comment('multimaster.own_role', 'password',
  'A hash of its entry in pg_authid when the proxy connected; null where the proxy has no password.');

-- Validates the transaction's change of the proxy's role. A removed or expired password is an error. A new password or
-- a future expiry causes a warning.
CREATE OR REPLACE FUNCTION multimaster.judge_own_password() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  role record;
BEGIN
  SELECT o.name, o.password <> {{password_hash}} AS is_new, r.rolvaliduntil AS until INTO role
  FROM multimaster.own_role o JOIN pg_authid r ON r.rolname = o.name
  WHERE CASE WHEN o.password IS NOT NULL THEN {{is_own_row(r)}} END;
  IF NOT FOUND THEN RETURN; END IF;
  IF role.is_new IS NULL OR role.until <= clock_timestamp() THEN
    RAISE EXCEPTION 'role "%" must keep a valid password', role.name
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The proxy connects as that role.',
        HINT = 'First set postgres.user to another superuser on every node, and restart the proxies one by one.';
  END IF;
  -- This function can run several times in one transaction, but should warn only once.
  IF current_setting('multimaster.password_judged', true) = 'on' THEN RETURN; END IF;
  PERFORM set_config('multimaster.password_judged', 'on', true);
  IF role.is_new THEN
    RAISE WARNING 'the proxies connect as role "%", whose password has changed since this proxy connected', role.name
      USING DETAIL = 'A proxy cannot open new connections until it has the new password.',
        HINT = 'Unless you have done so, put it into postgres.password or postgres.password_file on every node now, '
          'and run "pgmm reload" there.';
  END IF;
  IF isfinite(role.until) THEN
    RAISE WARNING 'the proxies connect as role "%", whose password expires at %', role.name, role.until
      USING DETAIL = 'From then on no proxy can make a new connection.', HINT = 'Use VALID UNTIL ''infinity''.';
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_lockout() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked name;
BEGIN
  SELECT o.name INTO locked FROM multimaster.own_role o
  WHERE NOT EXISTS (SELECT FROM pg_authid r WHERE r.rolname = o.name AND r.rolsuper AND r.rolcanlogin);
  IF FOUND THEN
    RAISE EXCEPTION 'role "%" must remain a superuser of that name who may log in', locked
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The proxy connects as that role.',
        HINT = 'First set postgres.user to another superuser on every node, and restart the proxies one by one.';
  END IF;
  PERFORM multimaster.judge_own_password();
  SELECT d.datname INTO locked FROM pg_database d
  WHERE CASE WHEN NOT d.datallowconn THEN {{is_own_row(d)}} END
    AND EXISTS (SELECT FROM pg_replication_slots s WHERE s.slot_name = 'pgmm_live_' || d.oid);
  IF FOUND THEN
    RAISE EXCEPTION 'database "%" must allow connections', locked
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The proxies connect to every database of the cluster.',
        HINT = 'Use CONNECTION LIMIT 0, or DROP DATABASE ... WITH (FORCE).';
  END IF;
END
$function$;

-- @grants

-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.refuse_lockout() TO PUBLIC;

-- @export password_hash
-- A hash of the stored password in `pg_authid` row `r`.
sha256(convert_to(r.rolpassword, getdatabaseencoding()))

-- @export record_own_role(password)
-- Records the role that the proxy connects as, and the hash of its password. This runs at every start of a proxy.
DELETE FROM multimaster.own_role WHERE name <> session_user;
INSERT INTO multimaster.own_role AS o
SELECT r.rolname, {{password}} FROM pg_authid r WHERE r.rolname = session_user
ON CONFLICT (name) DO UPDATE SET password = excluded.password WHERE o.password IS DISTINCT FROM excluded.password
