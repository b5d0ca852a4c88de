-- ON COMMIT DROP and ON COMMIT DELETE ROWS for emulated temporary tables (tables.sql). The clause is stored in
-- pg_depend, as a dependency of the table on drop_at_commit() or empty_at_commit(). It is thus dropped with the table.

-- @install

CREATE OR REPLACE FUNCTION multimaster.drop_at_commit() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  ended regclass;
BEGIN
  FOREACH ended IN ARRAY {{on_commit_tables(drop)}} LOOP
    -- The CASCADE of an earlier iteration may have dropped this table.
    CONTINUE WHEN pg_table_is_visible(ended) IS NULL;
    PERFORM multimaster.execute_quietly(format('DROP TABLE %s CASCADE', ended));
  END LOOP;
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
    AND t.tgenabled <> 'D';
  IF disable IS NOT NULL THEN PERFORM multimaster.execute_quietly(disable); END IF;
  -- CASCADE affects only tables that must be emptied anyway. ONLY spares child tables, which have their own ON COMMIT
  -- clause. execute_quietly() is not used, because rebuilding the indexes can call the owner's functions, which must
  -- not run with all triggers disabled.
  EXECUTE format('TRUNCATE %s CASCADE', filled);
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
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $function$
DECLARE
  dropped regclass[] := {{on_commit_tables(drop)}};
  emptied regclass[] := {{on_commit_tables(empty)}};
  reference record;
BEGIN
  IF cardinality(dropped || emptied) = 0 THEN RETURN true; END IF;
  -- Foreign keys are found through their triggers, because pg_constraint has no index on the referenced table.
  SELECT c.relname AS child, p.relname AS parent INTO reference
  FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint AND k.confrelid = t.tgrelid
    JOIN pg_class c ON c.oid = k.conrelid JOIN pg_class p ON p.oid = k.confrelid
  WHERE t.tgrelid = ANY (emptied::oid[]) AND k.conrelid <> ALL ((dropped || emptied)::oid[]);
  IF FOUND THEN
    RAISE feature_not_supported USING MESSAGE = 'unsupported ON COMMIT and foreign key combination',
      DETAIL = format('Table "%s" references "%s", but they do not have the same ON COMMIT setting.',
        reference.child, reference.parent);
  END IF;
  IF NOT triggers_have_run AND multimaster.has_pending_triggers() THEN RETURN false; END IF;
  BEGIN
    PERFORM multimaster.drop_at_commit();
    PERFORM multimaster.empty_at_commit({{on_commit_tables(empty)}});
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
ARRAY(
  SELECT c.oid::regclass FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
  WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = 'multimaster.{{action}}_at_commit'::regproc
    AND d.classid = 'pg_class'::regclass AND c.relnamespace = pg_my_temp_schema() ORDER BY c.oid)
