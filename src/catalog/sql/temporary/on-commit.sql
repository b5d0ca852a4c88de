-- ON COMMIT DROP and ON COMMIT DELETE ROWS for emulated temporary tables (tables.sql). The clause is stored in
-- pg_depend, as a dependency of the table on drop_at_commit() or empty_at_commit(). It is thus dropped with the table.

-- @install

CREATE OR REPLACE FUNCTION multimaster.drop_at_commit() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  statement text := 'DROP TABLE ' || nullif(array_to_string({{on_commit_tables(drop)}}, ', '), '') || ' CASCADE';
  has_reassigned boolean := multimaster.owners_changed();
BEGIN
  IF statement IS NULL THEN RETURN; END IF;
  -- The trigger on_drop() need not fire, because it ignores temporary objects.
  PERFORM multimaster.execute_keeping_plans(statement);
  -- DROP deletes rows of pg_shdepend, which the probe would take for a REASSIGN OWNED.
  IF NOT has_reassigned THEN PERFORM multimaster.note_owners(); END IF;
END
$function$;

-- Runs TRUNCATE with the default planner settings, because rebuilding an index can call the owner's functions.
CREATE OR REPLACE FUNCTION multimaster.truncate_at_commit(tables text, cascades boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_default}} AS $function$
BEGIN
  EXECUTE concat('TRUNCATE ', tables, CASE WHEN cascades THEN ' CASCADE' END);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.empty_at_commit(emptied regclass[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  filled text;
  disable text;
  enable text;
BEGIN
  SELECT string_agg('ONLY ' || t::text, ', ') INTO filled FROM unnest(emptied) t WHERE pg_relation_size(t) > 0;
  IF filled IS NULL THEN RETURN; END IF;
  -- Disable TRUNCATE triggers around the TRUNCATE below. PostgreSQL's own ON COMMIT DELETE ROWS does not fire them, and
  -- here they would run as a superuser.
  SELECT string_agg(format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', t.tgrelid::regclass, t.tgname), '; '),
    string_agg(format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I', t.tgrelid::regclass,
      CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, t.tgname), '; ')
  INTO disable, enable FROM pg_trigger t WHERE t.tgrelid = ANY (emptied::oid[]) AND t.tgtype & 32 <> 0
    AND t.tgenabled <> 'D' AND t.tgfoid <> 'multimaster.on_private_write'::regproc;
  IF disable IS NOT NULL THEN PERFORM multimaster.execute_quietly(disable); END IF;
  PERFORM multimaster.refuse_catalog_writes();
  -- CASCADE affects only tables that must be emptied anyway. ONLY spares child tables, which have their own ON COMMIT
  -- clause. execute_quietly() is not used, because rebuilding the indexes can call the owner's functions, which must
  -- not run with all triggers disabled.
  --
  -- CASCADE scans pg_constraint, and is needless for tables without the triggers of a foreign key.
  PERFORM multimaster.truncate_at_commit(filled,
    EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = ANY (emptied::oid[]) AND t.tgconstrrelid <> 0));
  PERFORM multimaster.note_catalog_locks();
  IF enable IS NOT NULL THEN PERFORM multimaster.execute_quietly(enable); END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.set_on_commit(relation regclass, action text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  INSERT INTO pg_depend (classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype)
  SELECT c.tableoid, c.oid, 0, 'pg_proc'::regclass,
    CASE action WHEN 'drop' THEN 'multimaster.drop_at_commit' ELSE 'multimaster.empty_at_commit' END::regproc, 0, 'a'
  FROM pg_class c WHERE c.oid = relation AND c.relnamespace = pg_my_temp_schema() AND c.relkind = 'r';
  {{count_own_write}}
  PERFORM multimaster.explain_locks('{pg_depend}');
END
$function$;

-- Performs ON COMMIT DROP and ON COMMIT DELETE ROWS. Returns false, after only validating the clauses, if:
--
-- - deferred triggers may be pending, which must fire first,
-- - a cursor uses one of the tables, or
-- - the transaction is read-only.
--
-- The session then calls the function again after the commit.
CREATE OR REPLACE FUNCTION multimaster.apply_on_commit(triggers_have_run boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = warning
{{plan_once}} AS $function$
DECLARE
  dropped regclass[] := {{on_commit_tables(drop)}};
  emptied regclass[] := {{on_commit_tables(empty)}};
  reference record;
BEGIN
  IF cardinality(dropped || emptied) = 0 THEN RETURN true; END IF;
  -- Foreign keys are found through their triggers, because pg_constraint has no index on the referenced table.
  SELECT c.relname AS child, p.relname AS parent INTO reference
  FROM pg_trigger t
    JOIN LATERAL (SELECT x.* FROM pg_constraint x WHERE x.oid = t.tgconstraint OFFSET 0) k ON k.confrelid = t.tgrelid
    JOIN pg_class c ON c.oid = k.conrelid JOIN pg_class p ON p.oid = k.confrelid
  WHERE t.tgrelid = ANY (emptied::oid[]) AND k.conrelid <> ALL ((dropped || emptied)::oid[]);
  IF FOUND THEN
    RAISE feature_not_supported USING MESSAGE = 'unsupported ON COMMIT and foreign key combination',
      DETAIL = format('Table "%s" references "%s", but they do not have the same ON COMMIT setting.',
        reference.child, reference.parent);
  END IF;
  IF NOT triggers_have_run AND multimaster.has_pending_triggers() THEN RETURN false; END IF;
  BEGIN
    IF cardinality(dropped) > 0 THEN PERFORM multimaster.drop_at_commit(); END IF;
    -- List the tables again, because the DROP may have cascaded to some of them.
    IF cardinality(emptied) > 0 THEN PERFORM multimaster.empty_at_commit({{on_commit_tables(empty)}}); END IF;
  EXCEPTION WHEN object_in_use OR read_only_sql_transaction THEN
    IF triggers_have_run THEN RAISE; END IF;
    RETURN false;
  END;
  RETURN true;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.set_on_commit(regclass, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.apply_on_commit(boolean) TO PUBLIC;

-- @define on_commit_tables(action)
-- An array of the session's tables with this ON COMMIT action, which is `drop` or `empty`.
-- The search begins at the session's schema, because the function has dependencies of all sessions, most of them dead.
ARRAY(
  SELECT c.oid::regclass FROM {{temporary_relations}} WHERE EXISTS (
    SELECT FROM (SELECT x.* FROM pg_depend x WHERE x.classid = 'pg_class'::regclass AND x.objid = c.oid OFFSET 0) a
    WHERE a.refclassid = 'pg_proc'::regclass AND a.refobjid = 'multimaster.{{action}}_at_commit'::regproc)
  ORDER BY c.oid)
