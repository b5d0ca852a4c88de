-- Fires deferred triggers before the commit. This is needed if the transaction cannot be prepared, or if PREPARE
-- TRANSACTION would fire them too late, as when they take advisory locks.
--
-- SET CONSTRAINTS ALL IMMEDIATE alone would also check deferred foreign and unique keys as soon as a trigger writes a
-- row. So only the triggers are set to IMMEDIATE, by name, and the keys remain deferred.
--
-- These triggers then stay immediate. If one of them changes rows that activate another, the second trigger fires too
-- early, so the transaction is refused.

-- @install

-- Returns the deferrable triggers and keys of the tables that the transaction has changed, as lists of names for SET
-- CONSTRAINTS.
CREATE OR REPLACE FUNCTION multimaster.deferrable_constraints(OUT triggers text, OUT keys text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  SELECT string_agg(c.name, ', ' ORDER BY c.name) FILTER (WHERE c.is_trigger),
    string_agg(c.name, ', ') FILTER (WHERE NOT c.is_trigger) INTO triggers, keys
  FROM (
    SELECT format('%s.%I', k.connamespace::regnamespace, k.conname) AS name, bool_or(k.contype = 't') AS is_trigger,
      bool_and(has_schema_privilege(k.connamespace, 'USAGE')) AS can_be_named
    FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
    WHERE t.tgdeferrable AND k.connamespace <> 'multimaster'::regnamespace AND t.tgrelid = ANY (ARRAY(
      SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock'))
    GROUP BY 1
  ) c
  -- Return nulls if the role lacks access to the schema of any constraint, and so cannot name it in SET CONSTRAINTS.
  -- Listing only the others would change the firing order.
  HAVING bool_and(c.can_be_named);
END
$function$;

-- For each deferrable trigger in `list`, counts the row changes that can activate it. The counts come from the
-- transaction's table statistics, which cannot show whether an UPDATE met a trigger's condition. Updates are counted
-- unless:
--
-- - the trigger has a column list, and no trigger's function names one of those columns or runs dynamic SQL;
-- - only the trigger's own function updates its table. That must contain a condition, or it would recurse forever.
CREATE OR REPLACE FUNCTION multimaster.deferred_events(list text) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  candidates oid[];
BEGIN
  IF list <> 'ALL' THEN
    candidates := ARRAY(
      SELECT k.oid FROM pg_constraint k WHERE k.conname = ANY (ARRAY(
        SELECT (parse_ident(m[1]))[1]::name FROM regexp_matches(list, '"(?:[^"]|"")*"|[^ ,.]+', 'g') m)));
  ELSIF {{may_have_deferred_events}} THEN
    -- A pending trigger can write to any table, and so activate any other trigger.
    candidates := ARRAY(SELECT k.oid FROM pg_constraint k WHERE k.contype = 't');
  ELSE
    RETURN NULL;
  END IF;
  RETURN (
    WITH listed AS MATERIALIZED (
      SELECT t.oid, t.tgtype, t.tgrelid, t.tgattr, t.tgfoid
      FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
      WHERE t.tgconstraint = ANY (candidates) AND t.tgdeferrable AND t.tgenabled IN ('O', 'A') AND k.contype = 't'
        AND k.connamespace <> 'multimaster'::regnamespace
        AND (list = 'ALL' OR strpos(' ' || list || ',', format(' %s.%I,', k.connamespace::regnamespace, k.conname)) > 0)
    ), updating AS MATERIALIZED (
      SELECT p.oid, source FROM pg_proc p, lower(multimaster.reached_source(p.proname)) source
      WHERE p.oid = ANY (ARRAY(SELECT tgfoid FROM listed)) AND source ~ '[[:<:]](update|execute)[[:>:]]'
    )
    SELECT jsonb_object_agg(t.oid,
      -- Bits of pg_trigger.tgtype: 4 is INSERT, 8 is DELETE, and 16 is UPDATE.
      (t.tgtype & 4 <> 0)::int * pg_stat_get_xact_tuples_inserted(t.tgrelid)
      + (t.tgtype & 8 <> 0)::int * pg_stat_get_xact_tuples_deleted(t.tgrelid)
      + CASE
        WHEN t.tgtype & 16 = 0 OR pg_stat_get_xact_tuples_updated(t.tgrelid) = 0 THEN 0
        WHEN cardinality(t.tgattr::int2[]) > 0 AND NOT EXISTS (
          SELECT FROM updating u, pg_attribute a WHERE a.attrelid = t.tgrelid AND a.attnum = ANY (t.tgattr)
            AND (strpos(u.source, lower(a.attname)) > 0 OR u.source ~ 'execute' OR a.attgenerated <> '')) THEN 0
        WHEN (
          SELECT bool_and(u.oid = t.tgfoid) FROM updating u, pg_class c
          WHERE c.oid = coalesce(pg_partition_root(t.tgrelid), t.tgrelid)
            AND (strpos(u.source, lower(c.relname)) > 0 OR u.source ~ 'tg_(table_name|relid)')) THEN 0
        ELSE pg_stat_get_xact_tuples_updated(t.tgrelid) END)
    FROM listed t);
END
$function$;

-- A count that grows with each row that the transaction changes in a user's table.
CREATE OR REPLACE FUNCTION multimaster.changed_user_rows() RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN (
    SELECT coalesce(sum({{changedRows(c.oid)}}), 0) FROM pg_class c
    WHERE c.relkind = 'r' AND c.relnamespace <> 'multimaster'::regnamespace AND c.oid = ANY (ARRAY(
      SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')));
END
$function$;

-- Runs after the deferred triggers in `list` were set to IMMEDIATE. Raises an error if their writes activated a trigger
-- in `list`, which then fired at once although it should have been deferred. `events` and `changed` are the results of
-- deferred_events() and changed_user_rows() from before the triggers fired.
CREATE OR REPLACE FUNCTION multimaster.refuse_caused(list text, events jsonb, changed numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  caused pg_trigger;
BEGIN
  IF NOT current_setting('track_counts')::boolean THEN
    RAISE feature_not_supported USING MESSAGE = 'cannot check deferred triggers while "track_counts" is off',
      DETAIL = {{why_early}}, HINT = 'Set "track_counts" to on.';
  END IF;
  SELECT t.* INTO caused FROM jsonb_each(multimaster.deferred_events(list)) e JOIN pg_trigger t ON t.oid = e.key::oid
  WHERE e.value > events -> e.key ORDER BY t.tgname LIMIT 1;
  -- If the triggers changed only one row in total, firing at once was harmless: the activated trigger saw the same data
  -- as if it had been deferred.
  IF NOT FOUND OR multimaster.changed_user_rows() = changed + 1 THEN RETURN; END IF;
  RAISE EXCEPTION 'trigger "%" on table % cannot be deferred for rows that a deferred trigger changes',
    caused.tgname, caused.tgrelid::regclass USING ERRCODE = 'feature_not_supported', CONSTRAINT = caused.tgname,
    DETAIL = {{why_early}},
    HINT = 'If the trigger may fire at once, run SET CONSTRAINTS ALL IMMEDIATE before COMMIT.';
END
$function$;

-- Fires the deferred triggers in `list`. Like fire_deferred(), it runs with the client's role and search_path.
CREATE OR REPLACE FUNCTION multimaster.fire_listed(list text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  events pg_catalog.jsonb := multimaster.deferred_events(list);
  changed pg_catalog.numeric := CASE WHEN events IS NOT NULL THEN multimaster.changed_user_rows() END;
BEGIN
  EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', list);
  IF events IS NOT NULL THEN PERFORM multimaster.refuse_caused(list, events, changed); END IF;
END
$function$;

-- Fires all deferred triggers, and then checks the deferred keys.
CREATE OR REPLACE FUNCTION multimaster.fire_deferred() RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  pending record := multimaster.deferrable_constraints();
  fired pg_catalog.text := '';
BEGIN
  WHILE pending.triggers OPERATOR(pg_catalog.<>) fired LOOP
    IF pending.keys IS NOT NULL THEN
      -- Check the keys in a subtransaction. Rolling it back makes them deferred again.
      BEGIN
        EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', pending.keys);
        RAISE SQLSTATE 'MM000';
      EXCEPTION
        WHEN SQLSTATE 'MM000' THEN NULL;
        -- A key is violated, but a trigger that fires before the key's check might repair it. Leave the loop, and fire
        -- all triggers and checks in their original order.
        WHEN integrity_constraint_violation THEN EXIT;
      END;
    END IF;
    fired := pending.triggers;
    PERFORM multimaster.fire_listed(fired);
    pending := multimaster.deferrable_constraints();
  END LOOP;
  IF pending.triggers OPERATOR(pg_catalog.=) fired THEN SET CONSTRAINTS ALL IMMEDIATE;
  ELSE PERFORM multimaster.fire_listed('ALL');
  END IF;
END
$function$;

-- Whether a table that the transaction has changed has a deferrable trigger that may take an advisory lock. `functions`
-- lists the functions that are known to take such locks.
CREATE OR REPLACE FUNCTION multimaster.defers_locks(functions name[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN pg_current_xact_id_if_assigned() IS NOT NULL AND EXISTS (
    SELECT FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid
    WHERE t.tgdeferrable AND NOT t.tgisinternal AND (p.proname = ANY (functions)
      -- Search the source too, because the proxy may not have analyzed a new function yet.
      OR p.prosrc ~* 'pg_(try_)?advisory_' OR regexp_split_to_array(lower(p.prosrc), '\W+')::name[] && functions)
      AND t.tgrelid = ANY (ARRAY(
        SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')));
END
$function$;

-- Fires the deferred triggers before the probe if any of them may take an advisory lock, because the lock must be
-- acquired from the cluster before PREPARE TRANSACTION. Runs with the client's role and search_path.
CREATE OR REPLACE FUNCTION multimaster.fire_locking_triggers(functions name[]) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  IF multimaster.defers_locks(functions) THEN PERFORM multimaster.fire_deferred(); END IF;
END
$function$;

-- @define why_early
'The proxy fires deferred triggers before COMMIT if they may take advisory locks, '
'or if PostgreSQL cannot prepare the transaction.'

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.deferrable_constraints() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.deferred_events(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changed_user_rows() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_caused(text, jsonb, numeric) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_listed(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_deferred() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.defers_locks(name[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_locking_triggers(name[]) TO PUBLIC;
