-- Creates and drops temporary functions in such a way that the transaction can still be prepared. PostgreSQL refuses to
-- prepare a transaction that has created a function under the alias pg_temp, or has dropped a temporary function
-- directly. It does not refuse if CREATE uses the schema's real name, or if the function is dropped as a dependent of
-- another object.
--
-- create_temporary_function() and drop_temporary_function() run with the client's privileges and search path.

-- @install

CREATE OR REPLACE FUNCTION multimaster.create_temporary_function(before text, definition text) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  -- As in PostgreSQL, a client may not PREPARE a transaction that created a temporary function
  -- (transactions/two-phase.sql). The locks of the transaction do not reveal the function, so this setting records it.
  PERFORM pg_catalog.set_config('multimaster.temporary_function', 'on', true);
  EXECUTE pg_catalog.concat(before, ' ', coalesce(
    (SELECT pg_catalog.quote_ident(n.nspname) FROM pg_catalog.pg_namespace n
      WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema()), 'pg_temp'
  ), definition);
END
$function$;

-- Drops a temporary function. If the function does not exist or the client may not drop it, the client's original
-- statement runs instead, so that PostgreSQL reports the problem.
CREATE OR REPLACE FUNCTION multimaster.drop_temporary_function(signature text, statement text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  found_function oid := CASE WHEN pg_catalog.right(signature, 1) OPERATOR(pg_catalog.=) ')'
    THEN pg_catalog.to_regprocedure(signature)::oid ELSE pg_catalog.to_regproc(signature)::oid END;
BEGIN
  IF EXISTS (
    SELECT FROM pg_catalog.pg_proc p
    WHERE p.oid OPERATOR(pg_catalog.=) found_function AND pg_catalog.pg_has_role(p.proowner, 'USAGE')
  ) THEN
    PERFORM multimaster.remove_temporary_function(found_function);
  ELSE
    EXECUTE statement;
  END IF;
END
$function$;

-- Drops a temporary function indirectly, by making it depend on a shell type and dropping that type. The type's name
-- contains the process ID, so that backends do not wait for each other.
CREATE OR REPLACE FUNCTION multimaster.remove_temporary_function(removed oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  support text := 'multimaster.support_' || pg_backend_pid();
BEGIN
  PERFORM pg_catalog.set_config('multimaster.temporary_function', 'on', true);
  PERFORM multimaster.execute_quietly('CREATE TYPE ' || support);
  INSERT INTO pg_depend (classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype)
  SELECT 'pg_proc'::regclass, p.oid, 0, 'pg_type'::regclass, t.oid, 0, 'a' FROM pg_proc p, pg_type t
  WHERE p.oid = removed AND p.pronamespace = pg_my_temp_schema()
    AND t.typnamespace = 'multimaster'::regnamespace AND t.typname = 'support_' || pg_backend_pid();
  PERFORM multimaster.explain_locks('{pg_depend}');
  PERFORM multimaster.execute_quietly('DROP TYPE ' || support);
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.create_temporary_function(text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.drop_temporary_function(text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.remove_temporary_function(oid) TO PUBLIC;
