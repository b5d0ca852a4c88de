-- Fires deferred triggers before the commit. This is needed if the transaction cannot be prepared, or if PREPARE
-- TRANSACTION would fire them too late, as when they take advisory locks.
--
-- SET CONSTRAINTS ALL IMMEDIATE alone would also check deferred foreign and unique keys as soon as a trigger writes a
-- row. So only the triggers are set to IMMEDIATE, by name, and the keys remain deferred.
--
-- These triggers then stay immediate. If one of them changes rows that activate itself or another, that trigger fires
-- too early, so the transaction is refused.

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
    WHERE t.tgdeferrable AND k.connamespace <> 'multimaster'::regnamespace AND t.tgrelid = ANY ({{write_locked}})
    GROUP BY 1
  ) c
  -- Return nulls if the role lacks access to the schema of any constraint, and so cannot name it in SET CONSTRAINTS.
  -- Listing only the others would change the firing order.
  HAVING bool_and(c.can_be_named);
END
$function$;

-- For each deferrable trigger in `list`, counts the row changes of its kind: inserts and deletes together, and then
-- updates. The counts come from the transaction's table statistics.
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
    SELECT jsonb_object_agg(t.oid, ARRAY[
      -- Bits of pg_trigger.tgtype: 4 is INSERT, 8 is DELETE, and 16 is UPDATE.
      (t.tgtype & 4 <> 0)::int * pg_stat_get_xact_tuples_inserted(t.tgrelid)
      + (t.tgtype & 8 <> 0)::int * pg_stat_get_xact_tuples_deleted(t.tgrelid),
      (t.tgtype & 16 <> 0)::int * pg_stat_get_xact_tuples_updated(t.tgrelid)])
    FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
    WHERE t.tgconstraint = ANY (candidates) AND t.tgdeferrable AND t.tgenabled IN ('O', 'A') AND k.contype = 't'
      AND k.connamespace <> 'multimaster'::regnamespace
      AND (list = 'ALL' OR strpos(' ' || list || ',', format(' %s.%I,', k.connamespace::regnamespace, k.conname)) > 0));
END
$function$;

-- A count that grows with each row that the transaction changes in a user's table.
CREATE OR REPLACE FUNCTION multimaster.changed_user_rows() RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN (
    SELECT coalesce(sum({{changedRows(c.oid)}}), 0) FROM pg_class c
    WHERE c.relkind = 'r' AND c.relnamespace <> 'multimaster'::regnamespace AND c.oid = ANY ({{write_locked}}));
END
$function$;

-- Returns the columns of a table that no trigger of the transaction can have named as the target of an UPDATE. Returns
-- none if the sources of the triggers do not show all targets.
CREATE OR REPLACE FUNCTION multimaster.unassigned_columns(relation oid) RETURNS smallint[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  written oid[] := {{write_locked}};
  -- What can precede a target or a list of targets, and the space and comments between two tokens.
  gap constant text := '(?:\s|--[^\n]*|/\*.*\*/)*';
  opening constant text := '(?:\mset|,)' || gap;
  sources text;
  is_opaque boolean;
BEGIN
  SELECT string_agg(source, ';'), bool_or(
    -- Other triggers often use EXECUTE only to insert into a log. Bit 2 of tgtype is BEFORE.
    source ~ '\mexecute\M' AND (t.tgdeferrable OR source ~ '\mset\M') OR l.lanname <> 'plpgsql' AND t.tgtype & 2 = 0)
  INTO sources, is_opaque
  FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid JOIN pg_language l ON l.oid = p.prolang,
    lower(multimaster.reached_source(p.proname)) source
  WHERE t.tgrelid = ANY (written) AND NOT t.tgisinternal AND p.pronamespace <> 'multimaster'::regnamespace;
  -- A view or a rule can assign a column under another name.
  IF is_opaque OR EXISTS (SELECT FROM pg_class c WHERE c.oid = ANY (written) AND c.relhasrules) THEN
    RETURN '{}';
  END IF;
  RETURN ARRAY(
    SELECT a.attnum
    FROM pg_attribute a, regexp_replace(lower(replace(a.attname, '"', '""')), '[[:punct:]]', '\\\&', 'g') name
    WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''
      AND sources !~ concat(opening, '"?', name, '"?', gap, '[=.[]')
      AND sources !~ concat(opening, '\([^()]*', name, '[^()]*\)', gap, '=')
      -- The actions CASCADE, SET NULL and SET DEFAULT of a foreign key also update its columns.
      AND NOT EXISTS (
        SELECT FROM pg_constraint k
        WHERE k.conrelid = relation AND k.contype = 'f' AND a.attnum = ANY (k.conkey) AND k.confrelid = ANY (written)
          AND (k.confupdtype IN ('c', 'n', 'd') OR k.confdeltype IN ('n', 'd'))));
END
$function$;

-- Whether a row that a trigger has changed can have activated trigger `id`, as far as its column list and WHEN clause
-- show. `only_updated` is true if no insert or delete concerns it.
CREATE OR REPLACE FUNCTION multimaster.may_be_caused(id oid, only_updated boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  caused pg_trigger := (SELECT t FROM pg_trigger t WHERE t.oid = id);
  unassigned smallint[] := CASE WHEN only_updated THEN multimaster.unassigned_columns(caused.tgrelid) END;
  condition text := substring(pg_get_triggerdef(id) FROM ' FOR EACH ROW WHEN (\(.*\)) EXECUTE FUNCTION ');
  term text;
  previous text;
BEGIN
  IF cardinality(caused.tgattr::int2[]) > 0 AND caused.tgattr::int2[] <@ unassigned THEN RETURN false; END IF;
  IF condition IS NULL THEN RETURN true; END IF;
  -- Replace the terms that cannot hold with FALSE. A BEFORE UPDATE row trigger (tgtype 19) can change any column.
  condition := regexp_replace(condition, '\(pg_trigger_depth\(\) (<?= 0|< 1)\)', 'FALSE', 'g');
  FOR term IN
    SELECT format('(%s %s %s)', format(shape, sides.one, a.attname), operator, format(shape, sides.other, a.attname))
    FROM pg_attribute a, unnest('{%s.%I,(%s.%I)::text}'::text[]) shape,
      unnest('{<>,IS DISTINCT FROM}'::text[]) operator, (VALUES ('old', 'new'), ('new', 'old')) sides (one, other)
    WHERE a.attrelid = caused.tgrelid AND a.attnum = ANY (unassigned) AND NOT EXISTS (
      SELECT FROM pg_trigger t WHERE t.tgrelid = caused.tgrelid AND t.tgtype & 19 = 19 AND NOT t.tgisinternal)
  LOOP
    condition := replace(condition, term, 'FALSE');
  END LOOP;
  -- Reduce the clause from the inside. PostgreSQL prints parentheses around each AND and each OR.
  condition := regexp_replace(condition, $re$'[^']*'|"[^"]*"$re$, 'x', 'g');
  WHILE condition IS DISTINCT FROM previous LOOP
    previous := condition;
    condition := regexp_replace(condition, '\((FALSE( OR FALSE)+|([^()]* AND )?FALSE( AND [^()]*)?)\)', 'FALSE', 'g');
    IF condition = previous THEN condition := regexp_replace(condition, '\([^()]*\)', 'x', 'g'); END IF;
  END LOOP;
  RETURN condition <> 'FALSE';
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
  WHERE CASE WHEN e.value <> events -> e.key
    THEN multimaster.may_be_caused(t.oid, e.value -> 0 = events -> e.key -> 0) END
  ORDER BY t.tgname LIMIT 1;
  -- If the triggers changed only one row in total, firing at once was harmless: the activated trigger saw the same data
  -- as if it had been deferred.
  IF NOT FOUND OR multimaster.changed_user_rows() = changed + 1 THEN RETURN; END IF;
  RAISE EXCEPTION 'trigger "%" on table % cannot be deferred for rows that a deferred trigger changes',
    caused.tgname, caused.tgrelid::regclass USING ERRCODE = 'feature_not_supported', CONSTRAINT = caused.tgname,
    DETAIL = {{why_early}},
    HINT = 'If the trigger may fire at once, run SET CONSTRAINTS ALL IMMEDIATE before COMMIT. If it need not fire '
      'for those rows, give it a column list, or the condition WHEN (pg_trigger_depth() = 0).';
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
      AND t.tgrelid = ANY ({{write_locked}}));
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

-- @define write_locked
-- An array of the relations that the transaction may have written.
ARRAY(SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')

-- @define why_early
'The proxy fires deferred triggers before COMMIT if they may take advisory locks, '
'or if PostgreSQL cannot prepare the transaction.'

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.deferrable_constraints() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.deferred_events(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changed_user_rows() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.unassigned_columns(oid) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.may_be_caused(oid, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_caused(text, jsonb, numeric) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_listed(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_deferred() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.defers_locks(name[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_locking_triggers(name[]) TO PUBLIC;
