-- Changes the OIDs of types that have just been created; see docs/reference/type-oids.md. PostgreSQL accepts a chosen
-- OID only during pg_upgrade, so the catalogs are updated directly.
--
-- These functions use nothing else in schema multimaster, and only a superuser can call them.

-- @install

-- Returns the types that one statement creates together, in this order: the type, its array type and, for a range, the
-- multirange type and its array type. A shell type has no array type.
CREATE OR REPLACE FUNCTION multimaster.type_family(type oid) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN (
    SELECT array_remove(array_remove(ARRAY[t.oid, t.typarray, m.oid, m.typarray], NULL), 0)
    FROM pg_type t LEFT JOIN pg_range r ON r.rngtypid = t.oid LEFT JOIN pg_type m ON m.oid = r.rngmultitypid
    WHERE t.oid = type);
END
$function$;

-- Returns a sentence that says why renumber_type() would refuse these arguments, or null.
CREATE OR REPLACE FUNCTION multimaster.renumbering_obstacle(type oid, chosen oid[]) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  family oid[] := multimaster.type_family(type);
  moved oid[] := ARRAY(SELECT u.old FROM unnest(family, chosen) u (old, new) WHERE u.old <> u.new);
  functions oid[] := {{dependents_in(pg_proc, moved)}};
  obstacle text;
BEGIN
  IF NOT {{can_renumber_types}} THEN RETURN 'Renumbering has not been tested on this version of PostgreSQL.'; END IF;
  IF cardinality(family) IS DISTINCT FROM cardinality(chosen)
    OR cardinality(family) <> (SELECT count(DISTINCT o) FROM unnest(chosen) o WHERE o >= 16384)
  THEN RETURN 'The chosen OIDs do not match the type.'; END IF;
  -- format_type() reads the catalog cache, so it also finds a type that the snapshot does not show.
  SELECT format('OID %s belongs to type %s.', u.new, format_type(u.new, NULL)) INTO obstacle
  FROM unnest(family, chosen) u (old, new) WHERE u.old <> u.new AND format_type(u.new, NULL) <> '???';
  IF FOUND THEN RETURN obstacle; END IF;
  SELECT format('It is already used by %s.', pg_describe_object(d.classid, d.objid, d.objsubid)) INTO obstacle
  FROM (
    SELECT * FROM pg_depend t WHERE t.refclassid = 'pg_type'::regclass AND t.refobjid = ANY (moved)
    UNION ALL
    -- An expression that calls a function contains the OID of its result type, but depends only on the function.
    SELECT * FROM pg_depend f WHERE f.refclassid = 'pg_proc'::regclass AND f.refobjid = ANY (functions)
  ) d
  WHERE CASE d.classid
    WHEN 'pg_type'::regclass THEN d.objid = ANY (family)
    WHEN 'pg_class'::regclass THEN d.deptype = 'i'
    WHEN 'pg_cast'::regclass THEN d.deptype = 'i'
    -- A domain's constraint has a second, normal dependency if its expression names the domain.
    WHEN 'pg_constraint'::regclass THEN d.deptype = 'a'
    WHEN 'pg_proc'::regclass THEN (
      SELECT l.lanname IN ('c', 'internal') AND p.proargdefaults IS NULL AND p.protrftypes IS NULL
      FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang WHERE p.oid = d.objid)
  END IS NOT TRUE;
  RETURN obstacle;
END
$function$;

-- Gives the types of type_family(type) the OIDs `chosen`, in that order. A type that has its chosen OID is left alone.
-- Raises 55000 if renumbering_obstacle() finds an obstacle. The caller must ensure what the catalogs do not show:
--
-- - The transaction has just created the type, and no code has used it. Arrays, records and ranges contain type OIDs.
-- - No open session has known another type under a chosen OID, because PostgreSQL never clears its whole type cache.
--
-- Call this function from the last ddl_command_end trigger of CREATE TYPE or CREATE DOMAIN, or as the next statement.
-- Afterwards, pg_event_trigger_ddl_commands() omits the type.
CREATE OR REPLACE FUNCTION multimaster.renumber_type(type oid, chosen oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  obstacle text := multimaster.renumbering_obstacle(type, chosen);
  family oid[] := multimaster.type_family(type);
  old oid;
  new oid;
BEGIN
  IF obstacle IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state
      USING MESSAGE = format('cannot change the OID of type %s', type::regtype), DETAIL = obstacle;
  END IF;
  FOR old, new IN SELECT * FROM unnest(family, chosen) u (a, b) WHERE u.a <> u.b LOOP
    UPDATE pg_proc SET {{renumbered(prorettype)}}, {{renumbered(provariadic)}},
      proargtypes = array_to_string(array_replace(proargtypes::oid[], old, new), ' ')::oidvector,
      proallargtypes = array_replace(proallargtypes, old, new)
    WHERE oid = ANY ({{dependents_in(pg_proc, family || chosen)}})
      AND (old IN (prorettype, provariadic) OR old = ANY (proargtypes) OR old = ANY (proallargtypes));
    UPDATE pg_cast SET {{renumbered(castsource)}}, {{renumbered(casttarget)}}
    WHERE oid = ANY ({{dependents_in(pg_cast, ARRAY[old])}});
    UPDATE pg_class SET reltype = new WHERE oid = (SELECT t.typrelid FROM pg_type t WHERE t.oid = old);
    UPDATE pg_type SET {{renumbered(oid)}}, {{renumbered(typarray)}}, {{renumbered(typelem)}}
    WHERE oid = ANY (family || chosen) AND old IN (oid, typarray, typelem);
    UPDATE pg_enum SET enumtypid = new WHERE enumtypid = old;
    UPDATE pg_constraint SET contypid = new WHERE contypid = old;
    UPDATE pg_range SET rngtypid = new WHERE rngtypid = old;
    UPDATE pg_range SET rngmultitypid = new WHERE rngmultitypid = old;
    UPDATE pg_description SET objoid = new WHERE objoid = old AND classoid = 'pg_type'::regclass;
    UPDATE pg_seclabel SET objoid = new WHERE objoid = old AND classoid = 'pg_type'::regclass;
    UPDATE pg_init_privs SET objoid = new WHERE objoid = old AND classoid = 'pg_type'::regclass;
    UPDATE pg_depend SET objid = new WHERE classid = 'pg_type'::regclass AND objid = old;
    UPDATE pg_depend SET refobjid = new WHERE refclassid = 'pg_type'::regclass AND refobjid = old;
    UPDATE pg_shdepend SET objid = new WHERE classid = 'pg_type'::regclass AND objid = old
      AND dbid = (SELECT b.oid FROM pg_database b WHERE b.datname = current_database());
  END LOOP;
END
$function$;

-- @define can_renumber_types
-- Whether renumbering has been tested on this major version. Another version may store type OIDs in further places.
(current_setting('server_version_num')::integer / 10000 BETWEEN 15 AND 18)

-- @define dependents_in(catalog, types)
-- An array with the OIDs of a catalog's objects that depend on one of an array of types. The casts keep the planner
-- from searching by classid.
ARRAY(
  SELECT d.objid FROM pg_depend d WHERE d.refclassid = 'pg_type'::regclass AND d.refobjid = ANY ({{types}})
    AND d.classid::bigint = '{{catalog}}'::regclass::bigint)

-- @define renumbered(column)
{{column}} = CASE {{column}} WHEN old THEN new ELSE {{column}} END
