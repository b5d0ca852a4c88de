-- Schema statements are replicated as text, and the other nodes lack the session's temporary objects. So a permanent
-- object must not depend on a temporary one. A schema statement may still read a temporary object. The other nodes then
-- receive either a description of what the statement created, or the statement's text with a list of the temporary
-- objects that it names.

-- @install

-- Fails if the transaction has made a permanent object depend on a temporary one. A function that depends on a
-- temporary relation is allowed, but is not replicated; see passing_functions().
CREATE OR REPLACE FUNCTION multimaster.refuse_temporary_use() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  use record;
BEGIN
  SELECT pg_describe_object(d.classid, d.objid, d.objsubid) AS object,
    pg_describe_object(d.refclassid, d.refobjid, 0) AS used INTO use
  FROM pg_depend s, LATERAL (
    SELECT s.classid, s.objid
    UNION ALL SELECT 'pg_type'::regclass, unnest(ARRAY[t.oid, t.typarray]) FROM pg_class c
      JOIN pg_type t ON t.oid = c.reltype
    WHERE s.classid = 'pg_class'::regclass AND c.oid = s.objid
  ) o (catalog, object), LATERAL (
    SELECT x.* FROM pg_depend x
    WHERE x.refclassid = o.catalog AND x.refobjid = o.object AND x.deptype = 'n' AND {{is_own_row(x)}}
    OFFSET 0
  ) d
  WHERE s.refclassid = 'pg_namespace'::regclass AND s.refobjid = pg_my_temp_schema()
    AND NOT multimaster.is_temporary(d.classid, d.objid, (pg_identify_object(d.classid, d.objid, 0)).schema);
  IF FOUND THEN
    RAISE feature_not_supported USING
      MESSAGE = 'a permanent object cannot depend on a temporary one in a coordinated database',
      DETAIL = format('%s would depend on %s, which the other nodes do not have.', use.object, use.used),
      HINT = 'Create both as permanent objects, or both as temporary ones.';
  END IF;
END
$function$;

-- Fails if a statement has made a view or routine temporary, unless that is one of `allowed`. It is called if the other
-- nodes have the object, or have received the statement.
CREATE OR REPLACE FUNCTION multimaster.refuse_turning_temporary(allowed oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  object text := (SELECT pg_describe_object(c.classid, c.objid, 0) FROM pg_event_trigger_ddl_commands() c
    WHERE c.objid <> ALL (allowed) AND multimaster.is_temporary(c.classid, c.objid, c.schema_name) LIMIT 1);
BEGIN
  IF object IS NULL THEN RETURN; END IF;
  RAISE feature_not_supported USING
    MESSAGE = 'a permanent object cannot depend on a temporary one in a coordinated database',
    DETAIL = format('%s would depend on an object that the other nodes do not have.', object),
    HINT = 'Create both as permanent objects, or both as temporary ones.';
END
$function$;

-- The names of the session's temporary relations that occur in a text; null if there are none.
CREATE OR REPLACE FUNCTION multimaster.temporary_names(source text) RETURNS name[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT array_agg(c.relname) FROM {{temporary_relations}}
  WHERE strpos(lower(source), lower(replace(c.relname, '"', '""'))) > 0
$function$;

-- Whether a statement's text has a LIKE clause that copies the columns of a temporary table.
CREATE OR REPLACE FUNCTION multimaster.copies_temporary(source text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM unnest(multimaster.temporary_names(source)) t (name),
      regexp_matches(source, '[(,]\s*like\s+(?:pg_temp\w*\.)?({{name_pattern}})(?=[\s,)])', 'gi') m
    WHERE lower(m[1]) = t.name OR m[1] = '"' || replace(t.name, '"', '""') || '"')
$function$;

-- @define name_pattern
-- A regular expression that matches a quoted or unquoted identifier.
(?:"(?:[^"]|"")*"|[^\s."(),;]+)
