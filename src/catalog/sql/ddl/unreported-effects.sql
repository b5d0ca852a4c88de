-- Finds the effects of a schema statement that no event trigger reports (effects.sql). They are the difference between
-- two lists of _facts_, taken before and after the statement. The statement's _subject_ selects the facts:
--
-- - privileges (GRANT, REVOKE): the catalog rows that the transaction has written, with their positions
-- - ownership (DROP OWNED, REASSIGN OWNED): the dependencies of objects on roles
-- - roles (GRANT and REVOKE of a role, ALTER GROUP, DROP ROLE): roles and their memberships
--
-- To avoid scanning the catalogs, each word of the statement counts as a possible name. A word that is no name adds the
-- same facts to both lists. If the names are not known, they are null, and the catalogs are scanned.

-- @install

-- Returns the possible names in a text, or null if it can denote an object without spelling its name.
CREATE OR REPLACE FUNCTION multimaster.possible_names(statement text) RETURNS name[]
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF statement ~* 'u&"' THEN RETURN NULL; END IF;
  RETURN ARRAY(
    SELECT unnest(ARRAY[lower(w COLLATE "C")::name, lower(w)::name])
    FROM regexp_split_to_table(statement, '[\x01-#%-/:-@[-^`{-~]+') w
    -- A quote can also appear in a comment or a string, so the text on both sides of it counts.
    UNION SELECT w::name FROM string_to_table(statement, '"') w
    UNION SELECT replace(m[1], '""', '"')::name
    FROM regexp_matches(statement, '"((?:[^"]|"")+)(?=")', 'g') m);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.privilege_facts(names name[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  in_schemas oid[] := '{}';
BEGIN
  IF names IS NULL THEN
    RETURN (
      SELECT {{privilege_facts_of(r)}} FROM (
        {{all_rows(pg_class)}} UNION ALL {{all_rows(pg_proc)}}
        UNION ALL {{all_rows(pg_type)}} UNION ALL {{all_rows(pg_namespace)}}
        UNION ALL SELECT 'pg_class'::regclass::oid, a.attrelid, a.tableoid, a.ctid, a.xmin FROM pg_attribute a
        WHERE a.attacl IS NOT NULL OFFSET 0
      ) r (catalog) WHERE {{is_own_row(r)}});
  END IF;
  IF names @> '{all,in,schema}' THEN
    in_schemas := ARRAY(
      SELECT d.objid FROM pg_depend d WHERE d.refclassid = 'pg_namespace'::regclass
        AND d.refobjid = ANY (ARRAY(SELECT n.oid FROM pg_namespace n WHERE n.nspname = ANY (names))));
  END IF;
  RETURN (
    SELECT {{privilege_facts_of(r)}} FROM (
      {{rows_among(pg_class, relname, names)}} UNION ALL {{rows_among(pg_class, oid, in_schemas)}}
      UNION ALL {{rows_among(pg_proc, proname, names)}} UNION ALL {{rows_among(pg_proc, oid, in_schemas)}}
      UNION ALL {{rows_among(pg_type, typname, names)}}
      UNION ALL {{rows_among(pg_namespace, nspname, names)}}
      UNION ALL SELECT c.tableoid, c.oid, a.tableoid, a.ctid, a.xmin FROM (
        SELECT x.tableoid, x.oid FROM pg_class x WHERE x.relname = ANY (names)
      ) c, LATERAL (
        SELECT x.tableoid, x.ctid, x.xmin FROM pg_attribute x WHERE x.attrelid = c.oid AND x.attacl IS NOT NULL OFFSET 0
      ) a OFFSET 0
    ) r (catalog) WHERE {{is_own_row(r)}});
END
$function$;

-- Returns the given roles, or all if the names are not known.
CREATE OR REPLACE FUNCTION multimaster.roles_among(names name[]) RETURNS oid[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF names IS NULL OR names && '{current_user,current_role,session_user}' THEN
    RETURN ARRAY(SELECT r.oid FROM pg_authid r);
  END IF;
  RETURN ARRAY(SELECT r.oid FROM pg_authid r WHERE r.rolname = ANY (names));
END
$function$;

-- Shared objects are omitted, because a server can have databases that the others lack.
CREATE OR REPLACE FUNCTION multimaster.ownership_facts(names name[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  roles oid[] := multimaster.roles_among(names);
BEGIN
  RETURN (
    SELECT coalesce(jsonb_agg(jsonb_build_array(
      CASE d.deptype WHEN 'o' THEN 'reassign' ELSE 'set privileges on' END, d.classid, d.objid, d.refobjid)), '[]')
    FROM pg_shdepend d WHERE d.refclassid = 'pg_authid'::regclass AND d.deptype IN ('o', 'a', 'r')
      AND d.refobjid = ANY (roles)
      AND d.dbid::bigint = (SELECT b.oid::bigint FROM pg_database b WHERE b.datname = current_database()));
END
$function$;

-- From PostgreSQL 16 on, a membership has one row for each grantor, and the creator of a role gets a row that confers
-- neither INHERIT nor SET. Neither is a fact, so that all versions agree.
CREATE OR REPLACE FUNCTION multimaster.role_facts(names name[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  roles oid[] := multimaster.roles_among(names);
BEGIN
  RETURN (
    SELECT coalesce(jsonb_agg(f.fact), '[]') FROM (
      SELECT jsonb_build_array('role', r::regrole) FROM unnest(roles) r
      UNION SELECT jsonb_build_array(k.kind, format('of %s in %s', m.member::regrole, m.roleid::regrole))
      FROM pg_auth_members m, to_jsonb(m) j, LATERAL (
        SELECT 'membership' WHERE NOT j @> '{"inherit_option": false, "set_option": false}'
        UNION ALL SELECT replace(o.key, '_', ' ') FROM jsonb_each(j) o WHERE o.value = 'true'
      ) k (kind)
      WHERE m.roleid = ANY (roles) AND m.member = ANY (roles)
    ) f (fact));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.list_facts(subject text, names name[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN CASE subject WHEN 'privileges' THEN multimaster.privilege_facts(names)
    WHEN 'ownership' THEN multimaster.ownership_facts(names) WHEN 'roles' THEN multimaster.role_facts(names) END;
END
$function$;

-- Returns the facts before a statement, as the argument for unreported_effects().
CREATE OR REPLACE FUNCTION multimaster.take_facts(subject text, names name[]) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF subject IS NULL THEN RETURN NULL; END IF;
  RETURN jsonb_strip_nulls(jsonb_build_object('subject', subject, 'names', names::text, 'facts',
    multimaster.ask_latest(format('SELECT multimaster.list_facts(%L, %L)', subject, names))::jsonb));
END
$function$;

-- Returns the effects since take_facts() returned `taken`, or null if they are unknown.
CREATE OR REPLACE FUNCTION multimaster.unreported_effects(taken jsonb) RETURNS jsonb
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  subject text := taken ->> 'subject';
  earlier jsonb := taken -> 'facts';
  later jsonb := multimaster.take_facts(subject, (taken ->> 'names')::name[]) -> 'facts';
  gained jsonb[];
  lost jsonb[];
BEGIN
  IF earlier IS NULL THEN RETURN NULL; END IF;
  gained := ARRAY(SELECT jsonb_array_elements(later) EXCEPT SELECT jsonb_array_elements(earlier));
  lost := ARRAY(SELECT jsonb_array_elements(earlier) EXCEPT SELECT jsonb_array_elements(later));
  IF subject = 'roles' THEN
    RETURN to_jsonb(ARRAY(SELECT '["add"]' || unnest(gained) UNION ALL SELECT '["drop"]' || unnest(lost)));
  END IF;
  IF subject = 'ownership' THEN gained := lost; END IF;
  RETURN multimaster.ask_latest(format('SELECT multimaster.name_facts(%L)', gained));
END
$function$;

-- Converts facts about objects to effects. It omits dropped objects, and those that depend on the version of PostgreSQL
-- or of an extension.
CREATE OR REPLACE FUNCTION multimaster.name_facts(facts jsonb[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN to_jsonb(ARRAY(
    SELECT DISTINCT jsonb_build_array(f ->> 0, i.type, i.identity)
    FROM unnest(facts) f, CAST(f ->> 1 AS oid) catalog, CAST(f ->> 2 AS oid) object,
      pg_identify_object(catalog, object, 0) i
    WHERE object >= 16384 AND {{is_on_all_nodes(i.type, i.identity)}}
      AND i.type NOT IN ('extension', 'statistics object')
      AND NOT EXISTS (
        SELECT FROM pg_depend d WHERE d.classid = catalog AND d.objid = object AND d.objsubid = 0
          AND (d.deptype = 'e' OR d.deptype = 'i' AND i.type <> 'sequence') OFFSET 0)));
END
$function$;

-- @define privilege_facts_of(row)
coalesce(jsonb_agg(
  jsonb_build_array('set privileges on', {{row}}.catalog, {{row}}.oid, {{row}}.tableoid, {{row}}.ctid)), '[]')

-- @define all_rows(catalog)
SELECT x.tableoid, x.oid, x.tableoid, x.ctid, x.xmin FROM {{catalog}} x

-- @define rows_among(catalog, column, values)
{{all_rows({{catalog}})}} WHERE x.{{column}} = ANY ({{values}})
