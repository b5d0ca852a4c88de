-- Changes the OIDs of types that have just been created; see docs/reference/type-oids.md. PostgreSQL accepts a chosen
-- OID only during pg_upgrade, so the catalogs are updated directly.
--
-- These functions use nothing else in schema multimaster, and only a superuser can call them.

-- @install

-- Returns the types that one statement creates together, in this order: the type, its array type and, for a range, the
-- multirange type and its array type. A shell type has no array type.
CREATE OR REPLACE FUNCTION multimaster.type_family(type oid) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  RETURN (
    SELECT array_remove(array_remove(ARRAY[t.oid, t.typarray, m.oid, m.typarray], NULL), 0)
    FROM pg_type t LEFT JOIN pg_range r ON r.rngtypid = t.oid LEFT JOIN pg_type m ON m.oid = r.rngmultitypid
    WHERE t.oid = type);
END
$function$;

-- Returns a sentence that says why renumber_type() would refuse these arguments, or null.
CREATE OR REPLACE FUNCTION multimaster.renumbering_obstacle(type oid, chosen oid[]) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  family oid[] := multimaster.type_family(type);
  moved oid[] := {{moved_types}};
  functions oid[] := {{dependents_in(pg_proc, moved)}};
  obstacle text;
BEGIN
  IF NOT {{can_renumber_types}} THEN RETURN 'Renumbering has not been tested on this version of PostgreSQL.'; END IF;
  IF cardinality(family) IS DISTINCT FROM cardinality(chosen)
    OR cardinality(family) <> (SELECT count(DISTINCT o) FROM unnest(chosen) o WHERE o >= 16384)
  THEN RETURN 'The chosen OIDs do not match the type.'; END IF;
  SELECT format('OID %s belongs to type %s.', u.new, format_type(u.new, NULL)) INTO obstacle
  FROM unnest(family, chosen) u (old, new) WHERE u.old <> u.new AND {{is_type(u.new)}};
  IF FOUND THEN RETURN obstacle; END IF;
  SELECT format('It is already used by %s.', pg_describe_object(d.classid, d.objid, d.objsubid)) INTO obstacle
  FROM (
    SELECT * FROM pg_depend t WHERE t.refclassid = 'pg_type'::regclass AND t.refobjid = ANY (moved)
    UNION ALL
    -- An expression that calls a function contains the OID of its result type, but depends only on the function.
    SELECT * FROM pg_depend f WHERE f.refclassid = 'pg_proc'::regclass AND f.refobjid = ANY (functions)
  ) d
  WHERE CASE d.classid
    -- A domain has a normal dependency on itself if its default names the domain.
    WHEN 'pg_type'::regclass THEN d.objid = ANY (family) AND (d.deptype = 'i' OR d.refclassid = 'pg_proc'::regclass)
    WHEN 'pg_class'::regclass THEN d.deptype = 'i'
    WHEN 'pg_cast'::regclass THEN d.deptype = 'i'
    -- A domain's constraint has a second, normal dependency if its expression names the domain.
    WHEN 'pg_constraint'::regclass THEN d.deptype = 'a'
    WHEN 'pg_proc'::regclass THEN (
      SELECT l.lanname IN ('c', 'internal') AND p.proargdefaults IS NULL AND p.protrftypes IS NULL
      FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang WHERE p.oid = d.objid)
  END IS NOT TRUE;
  IF FOUND THEN RETURN obstacle; END IF;
  -- A reference to a whole row contains the OID of the row type, but depends at most on the relation.
  SELECT format('It is already used by %s.', pg_describe_object(d.classid, d.objid, 0)) INTO obstacle
  FROM pg_type t, LATERAL (
    SELECT x.classid, x.objid FROM pg_depend x WHERE x.refclassid = 'pg_class'::regclass AND x.refobjid = t.typrelid
    UNION SELECT 'pg_class'::regclass, t.typrelid
  ) d
  WHERE t.oid = type AND t.oid = ANY (moved) AND t.typrelid <> 0 AND strpos(CASE d.classid
    WHEN 'pg_constraint'::regclass THEN (SELECT x.conbin::text FROM pg_constraint x WHERE x.oid = d.objid)
    WHEN 'pg_attrdef'::regclass THEN (SELECT x.adbin::text FROM pg_attrdef x WHERE x.oid = d.objid)
    WHEN 'pg_trigger'::regclass THEN (SELECT x.tgqual::text FROM pg_trigger x WHERE x.oid = d.objid)
    WHEN 'pg_policy'::regclass THEN (SELECT concat(x.polqual, x.polwithcheck) FROM pg_policy x WHERE x.oid = d.objid)
    WHEN 'pg_rewrite'::regclass THEN (SELECT concat(x.ev_qual, x.ev_action) FROM pg_rewrite x WHERE x.oid = d.objid)
    WHEN 'pg_proc'::regclass THEN (SELECT x.prosqlbody::text FROM pg_proc x WHERE x.oid = d.objid)
    WHEN 'pg_statistic_ext'::regclass THEN (SELECT x.stxexprs::text FROM pg_statistic_ext x WHERE x.oid = d.objid)
    WHEN 'pg_publication_rel'::regclass THEN (SELECT x.prqual::text FROM pg_publication_rel x WHERE x.oid = d.objid)
    WHEN 'pg_class'::regclass THEN concat(
      (SELECT x.partexprs FROM pg_partitioned_table x WHERE x.partrelid = d.objid),
      (SELECT string_agg(concat(x.indexprs, x.indpred), '') FROM pg_index x WHERE x.indrelid = d.objid))
  END, format(' %s ', type)) > 0;
  RETURN obstacle;
END
$function$;

-- Replaces the OIDs `family` by `chosen` in the given rows of one catalog.
CREATE OR REPLACE FUNCTION multimaster.replace_type_oids(catalog regclass, places tid[], family oid[], chosen oid[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} SET enable_tidscan = on AS $function$
DECLARE
  updated bigint;
BEGIN
  CASE catalog::text
    WHEN 'pg_type' THEN
      UPDATE pg_type SET {{renumbered(oid)}}, {{renumbered(typarray)}}, {{renumbered(typelem)}}
      WHERE ctid = ANY (places);
    WHEN 'pg_proc' THEN
      UPDATE pg_proc SET {{renumbered(prorettype)}}, {{renumbered(provariadic)}},
        proargtypes = array_to_string(ARRAY(SELECT {{new_oid(a)}} FROM unnest(proargtypes) a), ' ')::oidvector,
        proallargtypes = nullif(ARRAY(SELECT {{new_oid(a)}} FROM unnest(proallargtypes) a), '{}')
      WHERE ctid = ANY (places);
    WHEN 'pg_cast' THEN
      UPDATE pg_cast SET {{renumbered(castsource)}}, {{renumbered(casttarget)}} WHERE ctid = ANY (places);
    WHEN 'pg_range' THEN
      UPDATE pg_range SET {{renumbered(rngtypid)}}, {{renumbered(rngmultitypid)}} WHERE ctid = ANY (places);
    WHEN 'pg_class' THEN UPDATE pg_class SET {{renumbered(reltype)}} WHERE ctid = ANY (places);
    WHEN 'pg_enum' THEN UPDATE pg_enum SET {{renumbered(enumtypid)}} WHERE ctid = ANY (places);
    WHEN 'pg_constraint' THEN UPDATE pg_constraint SET {{renumbered(contypid)}} WHERE ctid = ANY (places);
    WHEN 'pg_description' THEN UPDATE pg_description SET {{renumbered(objoid)}} WHERE ctid = ANY (places);
    WHEN 'pg_seclabel' THEN UPDATE pg_seclabel SET {{renumbered(objoid)}} WHERE ctid = ANY (places);
    WHEN 'pg_init_privs' THEN UPDATE pg_init_privs SET {{renumbered(objoid)}} WHERE ctid = ANY (places);
    WHEN 'pg_shdepend' THEN UPDATE pg_shdepend SET {{renumbered(objid)}} WHERE ctid = ANY (places);
    WHEN 'pg_depend' THEN
      UPDATE pg_depend SET objid = CASE classid WHEN 'pg_type'::regclass THEN {{new_oid(objid)}} ELSE objid END,
        refobjid = CASE refclassid WHEN 'pg_type'::regclass THEN {{new_oid(refobjid)}} ELSE refobjid END
      WHERE ctid = ANY (places);
  END CASE;
  GET DIAGNOSTICS updated = ROW_COUNT;
  IF updated <> cardinality(places) THEN
    RAISE serialization_failure USING MESSAGE = 'could not serialize access due to a concurrent change of a new type';
  END IF;
END
$function$;

-- Gives the types of type_family(type) the OIDs `chosen`, in that order. A type that has its chosen OID is left alone.
-- Raises 55000 if renumbering_obstacle() finds an obstacle. The caller must ensure what the catalogs do not show:
--
-- - The transaction has just created the type, and no code has used it. Arrays, records and ranges contain type OIDs.
-- - No open session has known another type under a chosen OID, because PostgreSQL never clears its whole type cache.
--
-- Call this function from the last ddl_command_end trigger of the type's statement, or as the next statement.
-- Afterwards, pg_event_trigger_ddl_commands() omits the type. Returns the catalogs that were written.
CREATE OR REPLACE FUNCTION multimaster.renumber_type(type oid, chosen oid[]) RETURNS regclass[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  obstacle text := multimaster.renumbering_obstacle(type, chosen);
  family oid[] := multimaster.type_family(type);
  moved oid[] := {{moved_types}};
  written regclass[] := '{}';
  catalog regclass;
  places tid[];
BEGIN
  IF obstacle IS NOT NULL THEN
    RAISE object_not_in_prerequisite_state
      USING MESSAGE = format('cannot change the OID of type %s', type::regtype), DETAIL = obstacle;
  END IF;
  FOR catalog, places IN
    SELECT r.tableoid, array_agg(r.ctid) FROM (
      SELECT tableoid, ctid FROM pg_type WHERE oid = ANY (family) AND ARRAY[oid, typarray, typelem] && moved
      UNION SELECT tableoid, ctid FROM pg_proc WHERE oid = ANY ({{dependents_in(pg_proc, moved)}})
      UNION SELECT tableoid, ctid FROM pg_cast WHERE oid = ANY ({{dependents_in(pg_cast, moved)}})
      UNION SELECT tableoid, ctid FROM pg_class
        WHERE oid = ANY (ARRAY(SELECT t.typrelid FROM pg_type t WHERE t.oid = ANY (moved)))
      UNION SELECT tableoid, ctid FROM pg_enum WHERE enumtypid = ANY (moved)
      UNION SELECT tableoid, ctid FROM pg_constraint WHERE contypid = ANY (moved)
      UNION SELECT tableoid, ctid FROM pg_range WHERE rngtypid = type AND ARRAY[rngtypid, rngmultitypid] && moved
      UNION SELECT tableoid, ctid FROM pg_description WHERE {{is_moved(classoid, objoid)}}
      UNION SELECT tableoid, ctid FROM pg_seclabel WHERE {{is_moved(classoid, objoid)}}
      UNION SELECT tableoid, ctid FROM pg_init_privs WHERE {{is_moved(classoid, objoid)}}
      UNION SELECT tableoid, ctid FROM pg_depend WHERE {{is_moved(classid, objid)}}
      UNION SELECT tableoid, ctid FROM pg_depend WHERE {{is_moved(refclassid, refobjid)}}
      UNION SELECT tableoid, ctid FROM pg_shdepend WHERE {{is_moved(classid, objid)}}
        AND dbid = (SELECT b.oid FROM pg_database b WHERE b.datname = current_database() LIMIT 1)
    ) r GROUP BY 1
  LOOP
    -- Planning an UPDATE locks the catalog's indexes, and those locks are how commit/catalog-writes.sql recognizes a
    -- client's direct write. So the plan is cached first, in a subtransaction whose rollback releases the locks.
    {{begin_rolled_back}}
      PERFORM multimaster.replace_type_oids(catalog, '{}', family, chosen);
    {{end_rolled_back}}
    PERFORM multimaster.replace_type_oids(catalog, places, family, chosen);
    written := written || catalog;
  END LOOP;
  RETURN written;
END
$function$;

-- @define can_renumber_types
-- Whether renumbering has been tested on this major version. Another version may store type OIDs in further places.
(current_setting('server_version_num')::integer / 10000 BETWEEN 15 AND 19)

-- @define dependents_in(catalog, types)
-- An array with the OIDs of a catalog's objects that depend on one of an array of types. The casts keep the planner
-- from searching by classid.
ARRAY(
  SELECT d.objid FROM pg_depend d WHERE d.refclassid = 'pg_type'::regclass AND d.refobjid = ANY ({{types}})
    AND d.classid::bigint = '{{catalog}}'::regclass::bigint)

-- @define is_type(oid)
-- Whether a type has this OID. The catalog cache also finds a type that the snapshot does not show.
(pg_type_is_visible({{oid}}) IS NOT NULL)

-- @define moved_types
-- The members of `family` that do not have their OID from `chosen` yet.
ARRAY(SELECT u.old FROM unnest(family, chosen) u (old, new) WHERE u.old <> u.new)

-- @define is_moved(catalog, object)
{{catalog}} = 'pg_type'::regclass AND {{object}} = ANY (moved)

-- @define new_oid(old)
coalesce(chosen[array_position(family, {{old}})], {{old}})

-- @define renumbered(column)
{{column}} = {{new_oid({{column}})}}
