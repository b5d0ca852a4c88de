-- Determines which objects are temporary, and therefore not replicated.

-- @install

-- Returns the functions that depend on a temporary relation: by using its row type in their signature, or by naming it
-- in a BEGIN ATOMIC body. Such a function is dropped with the relation, whatever its schema, so it is not replicated.
CREATE OR REPLACE FUNCTION multimaster.passing_functions() RETURNS TABLE (function oid, relation oid)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT d.objid, c.oid FROM pg_depend s JOIN pg_class c ON s.classid = 'pg_class'::regclass AND c.oid = s.objid
    LEFT JOIN pg_type t ON t.oid = c.reltype
    CROSS JOIN LATERAL (VALUES ('pg_type'::regclass, t.oid), ('pg_type', t.typarray), ('pg_class', c.oid))
      used (catalog, object)
    JOIN pg_depend d ON d.refclassid = used.catalog AND d.refobjid = used.object AND d.classid = 'pg_proc'::regclass
  WHERE s.refclassid = 'pg_namespace'::regclass AND s.refobjid = pg_my_temp_schema()
$function$;

-- The staging schema in which the session is creating a temporary view (temporary/tables.sql), or null.
CREATE OR REPLACE FUNCTION multimaster.view_workshop() RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (SELECT n.oid FROM pg_namespace n JOIN pg_authid r ON r.oid = n.nspowner
    WHERE n.nspname = ('pgmm_views_' || pg_backend_pid())::name AND r.rolsuper);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.is_temporary(catalog oid, object oid, schema text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation oid;
BEGIN
  IF schema = 'pg_temp' OR to_regnamespace(quote_ident(schema)) IN (pg_my_temp_schema(), multimaster.view_workshop())
  THEN RETURN true; END IF;
  -- Each catalog has a statement of its own, so that a call neither locks the others nor plans their scans.
  CASE catalog
    WHEN 'pg_trigger'::regclass THEN relation := (SELECT tgrelid FROM pg_trigger WHERE oid = object LIMIT 1);
    WHEN 'pg_rewrite'::regclass THEN relation := (SELECT ev_class FROM pg_rewrite WHERE oid = object LIMIT 1);
    WHEN 'pg_proc'::regclass THEN
      relation := (SELECT min(p.relation) FROM multimaster.passing_functions() p WHERE p.function = object);
    WHEN 'pg_attrdef'::regclass THEN relation := (SELECT adrelid FROM pg_attrdef WHERE oid = object LIMIT 1);
    WHEN 'pg_policy'::regclass THEN relation := (SELECT polrelid FROM pg_policy WHERE oid = object LIMIT 1);
    WHEN 'pg_statistic_ext'::regclass THEN
      relation := (SELECT stxrelid FROM pg_statistic_ext WHERE oid = object LIMIT 1);
    ELSE RETURN false;
  END CASE;
  RETURN coalesce((
    SELECT c.relpersistence = 't' OR c.relnamespace IN (pg_my_temp_schema(), multimaster.view_workshop())
    FROM pg_class c WHERE c.oid = relation LIMIT 1), false);
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.passing_functions() TO PUBLIC;
