-- ON COMMIT DROP and DELETE ROWS for the tables of tables.sql. A table depends on the function that carries
-- out its clause, so the clause is stored in the catalog and ends with the table.

-- @install

CREATE OR REPLACE FUNCTION multimaster.drop_at_commit() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  ended regclass;
BEGIN
  FOREACH ended IN ARRAY {{on_commit_tables(drop)}} LOOP
    -- It may have gone with one before.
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
  -- ON COMMIT fires no TRUNCATE trigger, and here one would run as a superuser.
  SELECT string_agg(format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', t.tgrelid::regclass, t.tgname), '; '),
    string_agg(format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I', t.tgrelid::regclass,
      CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, t.tgname), '; ')
  INTO disable, enable FROM pg_trigger t WHERE t.tgrelid = ANY (emptied::oid[]) AND t.tgtype & 32 <> 0
    AND t.tgenabled <> 'D';
  IF disable IS NOT NULL THEN PERFORM multimaster.execute_quietly(disable); END IF;
  -- CASCADE reaches only tables that are to be emptied too. Heirs have a clause of their own. PostgreSQL rebuilds the
  -- indexes as the owner, whose functions must not run while triggers are off.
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

-- Deferred triggers come first. If some may be pending, a cursor uses a table, or the transaction is read-only, this
-- only checks the clauses and returns false: the session then calls it again after the commit.
CREATE OR REPLACE FUNCTION multimaster.apply_on_commit(triggers_have_run boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $function$
DECLARE
  dropped regclass[] := {{on_commit_tables(drop)}};
  emptied regclass[] := {{on_commit_tables(empty)}};
  reference record;
BEGIN
  IF cardinality(dropped || emptied) = 0 THEN RETURN true; END IF;
  -- By the triggers of foreign keys, as pg_constraint has no index on what they refer to.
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
-- The session's tables that depend on the function.
ARRAY(
  SELECT c.oid::regclass FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
  WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = 'multimaster.{{action}}_at_commit'::regproc
    AND d.classid = 'pg_class'::regclass AND c.relnamespace = pg_my_temp_schema() ORDER BY c.oid)
