-- Verifies that replayed schema changes have the same result on every node. At COMMIT, the origin finds the objects
-- whose catalog rows the transaction has written, through SQL or from C, and sends a digest of each object's
-- description. A node on which an object is missing or different after the replay votes against the commit.
--
-- The descriptions in this file are the ones that all releases and all PostgreSQL versions can compare, and must not
-- change. Equal servers also compare every written row (row-descriptions.sql).

-- @install

-- Describes an object's owner and privileges. MAINTAIN is omitted, because servers before PostgreSQL 17 lack it.
CREATE OR REPLACE FUNCTION multimaster.describe_privileges(owner oid, privileges aclitem[], kind "char") RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  RETURN concat('owner ', owner::regrole, ': ', (
    SELECT string_agg(DISTINCT
      concat_ws(' ', x.privilege_type, x.grantee::regrole, CASE WHEN x.is_grantable THEN '*' END) COLLATE "C", ', ')
    FROM aclexplode(CASE WHEN privileges IS NULL THEN acldefault(kind, owner) ELSE nullif(privileges, '{}') END) x
    WHERE x.privilege_type <> 'MAINTAIN'));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.describe_relation(relation oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  RETURN (
    SELECT concat_ws('; ', c.relkind, c.relrowsecurity, (
      SELECT string_agg(concat_ws(' ', a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, a.atthasdef,
        a.attidentity, a.attgenerated, nullif(a.attcollation, 0)::regcollation), ', ' ORDER BY a.attnum)
      FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
        AND c.relkind NOT IN ('i', 'I')
    ), (
      SELECT string_agg(p.part, ', ' ORDER BY p.part COLLATE "C") FROM (
        SELECT concat_ws(' ', 'index on', i.indrelid::regclass, i.indnatts, i.indisunique) FROM pg_index i
          WHERE i.indexrelid = c.oid
        UNION ALL SELECT concat('child of ', i.inhparent::regclass) FROM pg_inherits i WHERE i.inhrelid = c.oid
        UNION ALL SELECT concat_ws(' ', 'constraint', k.conname, k.contype, nullif(k.confrelid, 0)::regclass)
        FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype IN ('c', 'f', 'p', 'u', 'x') AND k.conparentid = 0
        UNION ALL SELECT concat_ws(' ', 'trigger', t.tgname, t.tgfoid::regprocedure, t.tgtype)
        FROM pg_trigger t WHERE t.tgrelid = c.oid AND NOT t.tgisinternal
        UNION ALL SELECT concat_ws(' ', 'policy', p.polname, p.polcmd) FROM pg_policy p WHERE p.polrelid = c.oid
        UNION ALL SELECT concat('rule ', r.rulename) FROM pg_rewrite r WHERE r.ev_class = c.oid
      ) p (part)
    )) FROM pg_class c WHERE c.oid = relation);
END
$function$;

-- Lists the objects that a relation's defaults, checks, policies and rules refer to. PostgreSQL versions record
-- dependencies differently, so the list is compared only between servers of the same version.
CREATE OR REPLACE FUNCTION multimaster.describe_dependencies(relation oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  RETURN concat((
    SELECT string_agg(DISTINCT (pg_identify_object(d.refclassid, d.refobjid, 0)).identity COLLATE "C", ', ') FROM (
      SELECT x.tableoid, x.oid FROM pg_attrdef x WHERE x.adrelid = relation
      UNION ALL SELECT x.tableoid, x.oid FROM pg_constraint x WHERE x.conrelid = relation AND x.contype = 'c'
      UNION ALL SELECT x.tableoid, x.oid FROM pg_policy x WHERE x.polrelid = relation
      UNION ALL SELECT x.tableoid, x.oid FROM pg_rewrite x WHERE x.ev_class = relation
    ) p (catalog, object), LATERAL (
      SELECT x.* FROM pg_depend x WHERE x.classid = p.catalog AND x.objid = p.object AND x.deptype = 'n' OFFSET 0
    ) d));
END
$function$;

-- Returns the description from which an object's digest is computed, or null if the object does not exist.
CREATE OR REPLACE FUNCTION multimaster.describe_object(kind text, name text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  CASE kind
    WHEN 'relation' THEN RETURN multimaster.describe_relation(to_regclass(name));
    WHEN 'dependencies of' THEN RETURN multimaster.describe_dependencies(to_regclass(name));
    WHEN 'privileges on' THEN RETURN (
      SELECT multimaster.describe_privileges(c.relowner, c.relacl, CASE c.relkind WHEN 'S' THEN 's'
        ELSE 'r' END::"char")
      FROM pg_class c WHERE c.oid = to_regclass(name));
    WHEN 'function' THEN RETURN (
      SELECT concat_ws('; ', p.prorettype::regtype, p.prokind, p.provolatile, p.prosecdef, md5(p.prosrc),
        multimaster.describe_privileges(p.proowner, p.proacl, 'f'))
      FROM pg_proc p WHERE p.oid = to_regprocedure(name));
    WHEN 'type' THEN RETURN (
      SELECT concat_ws('; ', t.typtype, format_type(t.typbasetype, t.typtypmod), t.typnotnull,
        multimaster.describe_privileges(t.typowner, t.typacl, 'T'))
      FROM pg_type t WHERE t.oid = to_regtype(name));
    WHEN 'schema' THEN RETURN (
      SELECT multimaster.describe_privileges(n.nspowner, n.nspacl, 'n') FROM pg_namespace n
        WHERE n.oid = to_regnamespace(name));
  END CASE;
END
$function$;

-- Returns the objects whose catalog rows this transaction has written. Generic plans are forced, because planning would
-- take longer than execution. Each OFFSET 0 keeps the planner from turning a subquery into a join that scans a whole
-- catalog.
CREATE OR REPLACE FUNCTION multimaster.changed_objects() RETURNS TABLE (kind text, name text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off SET jit = off
{{plan_once}} AS $function$
DECLARE
  -- In this case ask_latest() may miss columns or constraints that other transactions have added since the snapshot.
  sees_all boolean := NOT ({{keeps_snapshot}} AND current_setting('transaction_read_only') = 'on');
  locked oid[];
  redefined oid[];
  targets oid[];
  classes oid[];
  types oid[];
  functions oid[];
  schemas oid[];
  swapped regclass;
BEGIN
  SELECT array_agg(l.relation) FILTER (WHERE l.relation >= 16384),
    -- Each of these modes conflicts with itself, so no other transaction can be changing the relation's definition.
    array_agg(DISTINCT l.relation) FILTER (WHERE l.relation >= 16384
      AND l.mode = ANY ('{ShareUpdateExclusiveLock,ShareRowExclusiveLock,ExclusiveLock,AccessExclusiveLock}')),
    array_agg(l.relation) FILTER (WHERE l.mode = 'RowExclusiveLock')
  INTO locked, redefined, targets FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation IS NOT NULL;
  SELECT * INTO classes, types, functions, schemas FROM multimaster.written_objects(locked, targets);
  -- Detect two relations whose files were swapped, which pg_repack does but no SQL statement can. The sign is that one
  -- relation's relfilenode is the other's OID. After OID wraparound that can be a coincidence, so the two must also
  -- have the same relkind and number of columns.
  SELECT c.oid INTO swapped FROM {{relations_of(classes)}}
  WHERE CASE WHEN c.relfilenode <> c.oid AND c.relfilenode IN (SELECT unnest(classes)) THEN EXISTS (
    SELECT FROM pg_class o WHERE o.oid = c.relfilenode AND (o.relkind, o.relnatts) = (c.relkind, c.relnatts)
      AND (SELECT count(DISTINCT i.indrelid) FROM pg_index i WHERE i.indexrelid IN (o.oid, c.oid)) < 2 OFFSET 0) END;
  IF FOUND THEN
    RAISE feature_not_supported USING
      MESSAGE = format('this change of the files of relation %s cannot be repeated on the other nodes', swapped),
      HINT = 'Use VACUUM FULL, CLUSTER or REINDEX CONCURRENTLY.';
  END IF;
  IF redefined <> '{}' THEN
    redefined := ARRAY(SELECT c.oid FROM {{relations_of(redefined)}} WHERE CASE
      WHEN c.relkind = 'S' THEN false
      WHEN NOT sees_all THEN EXISTS (
        SELECT FROM pg_attribute x WHERE x.attrelid = c.oid AND x.attnum = -1 AND {{is_own_row(x)}})
      ELSE {{is_own_row(c)}} OR {{has_changed_part(pg_attribute, attrelid)}}
      OR {{has_changed_part(pg_attrdef, adrelid)}}
      OR {{has_changed_part(pg_constraint, conrelid)}}
      OR {{has_changed_part(pg_policy, polrelid)}}
      OR {{has_changed_part(pg_rewrite, ev_class)}}
      OR {{has_changed_part(pg_trigger, tgrelid)}}
      OR {{has_changed_part(pg_inherits, inhrelid)}} END);
  END IF;
  RETURN QUERY SELECT o.kind, o.name FROM (
    SELECT 'privileges on', c.oid::regclass::text, c.tableoid, c.oid, c.relnamespace
    FROM {{relations_of(classes)}} WHERE c.relkind NOT IN ('i', 'I')
    UNION ALL
    SELECT unnest('{relation,dependencies of}'::text[]), c.oid::regclass::text, c.tableoid, c.oid, c.relnamespace
    FROM {{relations_of(redefined)}}
    UNION ALL
    SELECT 'function', p.oid::regprocedure::text, p.tableoid, p.oid, p.pronamespace FROM pg_proc p
    WHERE p.oid = ANY (functions) AND p.oid NOT IN (SELECT t.function FROM multimaster.passing_functions() t)
      -- Skip functions with an argument of a shell type, because they cannot be looked up by signature.
      AND NOT EXISTS (SELECT FROM pg_type t WHERE t.oid = ANY (p.proargtypes) AND NOT t.typisdefined OFFSET 0)
    UNION ALL
    SELECT 'type', t.oid::regtype::text, t.tableoid, t.oid, t.typnamespace FROM pg_type t
    WHERE t.oid = ANY (types) AND t.typtype <> 'c' AND t.typelem = 0 AND t.typisdefined
    UNION ALL
    SELECT 'schema', n.oid::regnamespace::text, n.tableoid, n.oid, n.oid FROM pg_namespace n
    WHERE n.oid = ANY (schemas)
    OFFSET 0
  ) o (kind, name, catalog, object, schema)
  WHERE o.object >= 16384 AND o.schema::regnamespace::text !~ '^("?pg_|multimaster$)'
    AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = o.catalog AND d.objid = o.object AND d.deptype = 'e'
      OFFSET 0);
END
$function$;

-- Sends the digests of the changed objects. If a transaction sends several such messages, only the last is checked.
CREATE OR REPLACE FUNCTION multimaster.tell_digest() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off
{{plan_once}} AS $function$
DECLARE
  changes_roles boolean := {{ROLE_AND_DATABASE_ROWS}} > 0 OR current_setting('track_counts') <> 'on';
  objects json;
  written json;
BEGIN
  PERFORM multimaster.share_added_labels();
  -- Flush the statistics after this transaction, so that its counts of changed rows do not carry over to the next.
  PERFORM pg_stat_force_next_flush();
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  -- Send no digests after a change of an extension. Each node runs its own copy of the script, whose version may
  -- differ.
  IF {{changedRows('pg_extension'::regclass)}} = 0 THEN
    SELECT json_agg(json_build_array(o.kind, o.name)) INTO objects FROM multimaster.changed_objects() o;
    written := multimaster.digest_written_rows(objects);
  END IF;
  IF objects IS NULL AND written IS NULL AND NOT changes_roles THEN RETURN; END IF;
  IF objects IS NOT NULL THEN
    objects := multimaster.ask_latest(format($query$
      SELECT json_agg(json_build_array(o ->> 0, o ->> 1, md5(multimaster.describe_object(o ->> 0, o ->> 1))))
      FROM json_array_elements(%L) o$query$, objects));
  END IF;
  IF changes_roles THEN PERFORM multimaster.record_role_change(); END IF;
  {{mark_message}};
  PERFORM pg_logical_emit_message(true, '{{DIGEST_PREFIX}}', multimaster.to_utf8(json_build_object(
    'version', current_setting('server_version_num'), 'objects', coalesce(objects, '[]'),
    'format', {{DESCRIPTION_FORMAT}}, 'rows', written, 'changesRoles', changes_roles)::text));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.compare_digest(message bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
DECLARE
  digest json := multimaster.from_utf8(message);
  is_same_version boolean := digest ->> 'version' = current_setting('server_version_num');
  one record;
  here text;
BEGIN
  FOR one IN SELECT o ->> 0 AS kind, o ->> 1 AS name, o ->> 2 AS hash
    FROM json_array_elements(digest -> 'objects') o LOOP
    CONTINUE WHEN one.kind = 'dependencies of' AND NOT is_same_version;
    here := multimaster.describe_object(one.kind, one.name);
    CONTINUE WHEN md5(here) IS NOT DISTINCT FROM one.hash;
    RAISE data_corrupted USING
      MESSAGE = format('could not replay a schema change: %s %s would differ between the nodes', one.kind, one.name),
      DETAIL = CASE WHEN here IS NULL THEN 'The replaying node does not have the object.'
        ELSE concat('The replaying node has another definition', CASE one.kind WHEN 'relation' THEN (
          SELECT ', with columns (' || string_agg(format('%I %s', a.attname, format_type(a.atttypid, a.atttypmod)),
            ', ' ORDER BY a.attnum) || ')'
          FROM pg_attribute a WHERE a.attrelid = to_regclass(one.name) AND a.attnum > 0 AND NOT a.attisdropped
        ) END, '.') END,
      HINT = 'Either a function has changed the system catalogs without a schema statement, or a name meant a '
        'temporary object, or the nodes were different before. "pgmm verify" compares them.';
  END LOOP;
  PERFORM multimaster.compare_written_rows(digest);
  IF digest ->> 'changesRoles' = 'true' THEN PERFORM multimaster.record_role_change(); END IF;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.tell_digest() TO PUBLIC;

-- @define has_changed_part(catalog, column)
-- Whether the transaction wrote a row of `catalog` that belongs to relation `c`. `column` names the catalog's column
-- that contains the relation's OID.
EXISTS (SELECT FROM {{catalog}} x WHERE x.{{column}} = c.oid AND {{is_own_row(x)}} OFFSET 0)

-- @define relations_of(oids)
-- A FROM item that yields the pg_class row of each OID in an array, under the alias `c`.
unnest({{oids}}) u (oid), LATERAL (SELECT tableoid, ctid, xmin, x.* FROM pg_class x WHERE x.oid = u.oid OFFSET 0) c
