-- Keeps the code of ordinary roles from running while a logical copy is restored. These objects exist only during the
-- restore; features/reclone/logical-copy/restore-guard.ts explains them.

-- @define unblock_functions(condition)
UPDATE pg_proc p SET proconfig = nullif(trim_array(p.proconfig, 1), '{}')
WHERE p.oid >= 16384 AND starts_with(p.proconfig[cardinality(p.proconfig)], 'statement_timeout={{COPY_BLOCKED}}')
  AND {{condition}}

-- @export install_restore_guard(trusts_roles)
-- Creates the functions and event triggers that protect the restore. They block each function that an ordinary role
-- owns, by giving it an invalid SET clause that makes every call fail. The owner is known only at ALTER FUNCTION ...
-- OWNER TO, which follows CREATE FUNCTION in a dump, so the function is blocked then. If `trusts_roles` is true, no
-- function is blocked.
CREATE FUNCTION multimaster.copy_block(function oid DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF {{trusts_roles}} THEN RETURN; END IF;
  UPDATE pg_proc p SET proconfig = p.proconfig || ('statement_timeout={{COPY_BLOCKED}}' || p.oid::regprocedure::text)
  WHERE p.oid BETWEEN coalesce(function, 16384) AND coalesce(function, 4294967295) AND p.prokind = 'f' AND NOT EXISTS (
      SELECT FROM unnest(p.proconfig) c WHERE starts_with(c, 'statement_timeout={{COPY_BLOCKED}}'))
    AND p.prolang NOT IN (SELECT l.oid FROM pg_language l WHERE l.lanname IN ('c', 'internal'))
    AND NOT (SELECT r.rolsuper FROM pg_roles r WHERE r.oid = p.proowner);
END
$function$;
-- Makes the functions of ordinary roles callable again. The canonical functions of range types stay blocked, because
-- merely parsing a range constant runs them.
CREATE FUNCTION multimaster.copy_unblock() RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  {{unblock_functions(p.oid NOT IN (SELECT r.rngcanonical::oid FROM pg_range r))}}
$function$;
CREATE FUNCTION multimaster.on_copy_statement() RETURNS event_trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- A dump runs GRANT under SET SESSION AUTHORIZATION if the grantor is not the owner. An index's function cannot
  -- change session_user.
  IF tg_tag = 'GRANT' AND current_user = session_user THEN RETURN; END IF;
  IF NOT (SELECT r.rolsuper FROM pg_roles r WHERE r.rolname = current_user) THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('a function of role %I cannot run %s during a logical copy', current_user, tg_tag);
  END IF;
  IF tg_event = 'ddl_command_start' THEN RETURN; END IF;
  IF tg_tag = 'ALTER FUNCTION' THEN
    PERFORM multimaster.copy_block(c.objid) FROM pg_event_trigger_ddl_commands() c;
  ELSIF tg_tag IN ('CREATE DOMAIN', 'ALTER DOMAIN') THEN
    -- This is waive_domain_checks() for one domain, so that the cost does not grow with the number of domains.
    UPDATE pg_constraint k SET contype = 't'
    WHERE k.contypid = ANY (ARRAY(SELECT c.objid FROM pg_event_trigger_ddl_commands() c))
      AND k.contype = 'c' AND {{may_be_violated}};
  END IF;
END
$function$;
CREATE EVENT TRIGGER pgmm_copy_start ON ddl_command_start EXECUTE FUNCTION multimaster.on_copy_statement();
CREATE EVENT TRIGGER pgmm_copy_end ON ddl_command_end EXECUTE FUNCTION multimaster.on_copy_statement();
ALTER EVENT TRIGGER pgmm_copy_start ENABLE ALWAYS;
ALTER EVENT TRIGGER pgmm_copy_end ENABLE ALWAYS

-- @export remove_restore_guard
{{unblock_functions(true)}};
SELECT multimaster.restore_domain_checks();
DROP EVENT TRIGGER pgmm_copy_start;
DROP EVENT TRIGGER pgmm_copy_end;
DROP FUNCTION multimaster.on_copy_statement, multimaster.copy_block, multimaster.copy_unblock
