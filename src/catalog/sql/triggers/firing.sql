-- Keeps triggers and rules that are ENABLE ALWAYS or ENABLE REPLICA from firing during replay, which would repeat their
-- effects.
--
-- A user's trigger gets an additional WHEN condition, not_replayed, and fires for clients as on a single server. Rules
-- and the triggers of foreign keys cannot get such a condition. For them, ENABLE ALWAYS is changed to ENABLE, and
-- ENABLE REPLICA to DISABLE. An extension that sets these modes by other means than ALTER TABLE is refused.

-- @install

-- Splits the WHEN condition of a trigger. "own" is the user's condition, or null if there is none. "is_kept" is true if
-- the proxy has added not_replayed, which keeps the trigger from firing during replay.
CREATE OR REPLACE FUNCTION multimaster.trigger_condition(trigger oid, OUT own text, OUT is_kept boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off
SET standard_conforming_strings = on SET datestyle = ISO SET intervalstyle = postgres
SET extra_float_digits = 1 AS $function$
  SELECT CASE WHEN whole = ours THEN NULL WHEN is_joined THEN substr(left(whole, -1), length(ours) + 7) ELSE whole END,
    coalesce(whole = ours OR is_joined, false)
  FROM (SELECT substring(pg_get_triggerdef(trigger) FROM {{condition_pattern}}), {{not_replayed}}) d (whole, ours),
    starts_with(whole, '(' || ours || ' AND ') is_joined
$function$;

-- Extends a trigger's WHEN condition so that the trigger does not fire during replay, or undoes that if "wanted" is
-- false.
--
-- No SQL statement can change the condition of a partition's trigger or of a constraint trigger. So the function
-- creates a throwaway trigger with the new condition, rolls that back, and copies its expression tree to the real
-- trigger.
CREATE OR REPLACE FUNCTION multimaster.keep_from_replay(trigger oid, wanted boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET standard_conforming_strings = on SET datestyle = ISO SET intervalstyle = postgres AS $function$
DECLARE
  found_one pg_trigger;
  condition record;
  model pg_trigger;
  relation regclass;
  owner name;
BEGIN
  SELECT * INTO condition FROM multimaster.trigger_condition(trigger);
  IF condition.is_kept = wanted THEN RETURN; END IF;
  SELECT * INTO found_one FROM pg_trigger t WHERE t.oid = trigger;
  IF wanted OR condition.own IS NOT NULL THEN
    relation := found_one.tgrelid;
    EXECUTE format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', relation);
    -- Run CREATE TRIGGER as the table's owner if the statement could call a user's code. That happens in two ways:
    -- parsing the constants in the user's condition can run domain constraints, and a partition key can call functions.
    IF condition.own IS NOT NULL OR (multimaster.current_class(relation)).relkind = 'p' THEN
      owner := multimaster.owner_of(relation);
    END IF;
    {{begin_rolled_back}}
    PERFORM multimaster.execute_quietly(format('GRANT TRIGGER ON %s TO %I', t.member, owner))
    FROM (SELECT relation UNION SELECT p.relid FROM pg_partition_tree(relation) p WHERE owner IS NOT NULL) t (member)
    WHERE CASE WHEN NOT has_table_privilege(owner, t.member, 'TRIGGER') THEN multimaster.owner_of(t.member) = owner END;
    PERFORM multimaster.execute_quietly_as(owner, format(
      'CREATE TRIGGER "pgmm: model" AFTER UPDATE ON %s FOR EACH %s WHEN (%s) '
      'EXECUTE FUNCTION suppress_redundant_updates_trigger()',
      relation, CASE found_one.tgtype & 1 WHEN 1 THEN 'ROW' ELSE 'STATEMENT' END,
      concat_ws(' AND ', CASE WHEN wanted THEN {{not_replayed}} END, '(' || condition.own || ')')));
    -- Selecting the row as one value detoasts it. Pointers into the TOAST table would be invalid after the rollback.
    model := (SELECT t FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgname = 'pgmm: model');
    {{end_rolled_back}}
  END IF;
  UPDATE pg_trigger t SET tgqual = model.tgqual WHERE t.oid = trigger;
  -- This update invalidates the table's relcache entry, so that every session reloads its triggers.
  UPDATE pg_class c SET relhastriggers = true WHERE c.oid = found_one.tgrelid;
  PERFORM multimaster.explain_locks('{pg_trigger, pg_class}');
END
$function$;

-- Keeps the triggers and rules of a table from firing during replay.
CREATE OR REPLACE FUNCTION multimaster.fix_firing(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  one record;
BEGIN
  -- The query reads pg_inherits, because pg_partition_tree() would lock tables that the user's statement has not
  -- locked.
  PERFORM multimaster.keep_from_replay(t.oid, {{fires_as_replica}}) FROM {{user_triggers}}
  WHERE ({{fires_as_replica}} OR {{has_replay_condition}}) AND t.tgrelid = ANY (ARRAY(
    WITH RECURSIVE family (member) AS (
      SELECT relation::oid
      UNION SELECT unnest(ARRAY(SELECT i.inhrelid FROM pg_inherits i WHERE i.inhparent = member)) FROM family)
    SELECT member FROM family));
  FOR one IN
    SELECT 'TRIGGER' AS kind, t.tgname AS name, t.tgenabled AS mode FROM pg_trigger t
    WHERE t.tgrelid = relation AND {{fires_as_replica}} AND t.tgisinternal AND NOT {{checks_key}}
    UNION ALL
    SELECT 'RULE', r.rulename, r.ev_enabled FROM pg_rewrite r WHERE r.ev_class = relation AND r.ev_enabled IN ('A', 'R')
  LOOP
    PERFORM multimaster.execute_quietly(format('ALTER TABLE %s %s %s %I', relation,
      CASE one.mode WHEN 'A' THEN 'ENABLE' ELSE 'DISABLE' END, one.kind, one.name));
    RAISE NOTICE '% "%" of "%" does not fire where session_replication_role is "replica"', lower(one.kind),
      one.name, relation
      USING DETAIL = 'It fires on the node of the client, and its changes are replicated as rows.';
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_firing_on_replay(tag text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  found_one text;
BEGIN
  PERFORM multimaster.fix_all_firing();
  SELECT f.what INTO found_one FROM ({{firing_on_replay}}) f LIMIT 1;
  IF NOT FOUND THEN RETURN; END IF;
  RAISE EXCEPTION '% is not supported: % fires on replay', tag, found_one
    USING ERRCODE = '0A000', DETAIL = 'Its effects would be repeated on every other node.';
END
$function$;

-- Gives each user trigger that would fire during replay a WHEN condition that prevents it. Only the tables of those
-- triggers are locked.
CREATE OR REPLACE FUNCTION multimaster.fix_all_firing() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.keep_from_replay(t.oid, true) FROM ({{triggers_to_keep_from_replay}}) t;
END
$function$;

-- @export triggers_to_keep_from_replay
-- The user triggers that would fire during replay. The query locks no user table: it runs at every start of a proxy,
-- when transactions in doubt may hold locks on any table.
SELECT t.oid FROM {{user_triggers}} WHERE {{fires_as_replica}} AND NOT {{has_replay_condition}}

-- @export triggers_kept_from_replay
-- The user triggers whose WHEN condition the proxy has extended.
SELECT t.oid FROM {{user_triggers}} WHERE {{has_replay_condition}}

-- @define fires_as_replica
-- Whether trigger `t` fires under session_replication_role = replica, and is not one of the proxy's checks.
t.tgenabled IN ('A', 'R') AND NOT {{adds_checksums}} AND NOT {{calls_own(on_own_rows)}}

-- @define checks_key
-- Whether trigger `t` checks a deferrable primary key, unique or exclusion constraint.
EXISTS (
  SELECT FROM pg_catalog.pg_constraint k
  WHERE k.oid = t.tgconstraint AND k.conrelid = t.tgrelid AND k.contype IN ('p', 'u', 'x'))

-- @export firing_on_replay
-- A query for the internal triggers, rules and event triggers that would fire during replay (ENABLE ALWAYS or REPLICA),
-- and so repeat changes that the replayed transaction already contains. `what` describes the object, and `cure` is the
-- statement that makes it fire on the origin only.
--
-- The checks of deferrable keys and generated columns must fire, and are left out, as are the proxy's event triggers.
-- Users' table triggers are left out because an added WHEN condition keeps them from firing.
SELECT pg_catalog.format('trigger %I of table %s', t.tgname, c.oid::pg_catalog.regclass) AS what,
  pg_catalog.format('ALTER TABLE %s ENABLE TRIGGER %I', c.oid::pg_catalog.regclass, t.tgname) AS cure
FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_class c ON c.oid = t.tgrelid
WHERE {{fires_as_replica}} AND t.tgisinternal AND c.relpersistence <> 't' AND NOT {{checks_key}}
UNION ALL
SELECT pg_catalog.format('rule %I of table %s', r.rulename, c.oid::pg_catalog.regclass),
  pg_catalog.format('ALTER TABLE %s ENABLE RULE %I', c.oid::pg_catalog.regclass, r.rulename)
FROM pg_catalog.pg_rewrite r JOIN pg_catalog.pg_class c ON c.oid = r.ev_class
WHERE r.ev_enabled IN ('A', 'R') AND c.relpersistence <> 't'
UNION ALL
SELECT pg_catalog.format('event trigger %I', e.evtname), pg_catalog.format('ALTER EVENT TRIGGER %I ENABLE', e.evtname)
FROM pg_catalog.pg_event_trigger e WHERE e.evtenabled IN ('A', 'R') AND e.evtname NOT IN ({{TRIGGER_NAMES}})
  AND NOT {{is_of_any_version}}
ORDER BY 1

-- @define is_of_any_version
-- Whether any version of the proxy has installed event trigger `e`.
(e.evtname ~ '^[_~]?multimaster_' AND EXISTS (
  SELECT FROM pg_catalog.pg_proc p
  WHERE p.oid = e.evtfoid AND p.pronamespace = pg_catalog.to_regnamespace('multimaster')))

-- @export installed_event_triggers
SELECT e.evtname AS name, {{is_extension_trigger}} AS is_member FROM pg_event_trigger e WHERE {{is_of_any_version}}

-- @define not_replayed
-- The text of a WHEN condition that is false for the rows that the proxy itself writes. The proxy writes them under
-- session_replication_role = replica, either on its own connections, or in a client's session with multimaster.quiet
-- on.
--
-- A dump can carry the condition to a server outside the cluster, so it is always true if schema multimaster does not
-- exist. The condition is spelled exactly as pg_get_triggerdef() prints it, so that trigger_condition() can recognize
-- it.
'((current_setting(''session_replication_role''::text) <> ''replica''::text)'
' OR ((current_setting(''multimaster.proxy''::text, true) = ''on''::text)'
' AND (current_setting(''multimaster.quiet''::text, true) IS DISTINCT FROM ''on''::text))'
' OR (to_regnamespace(''multimaster''::text) IS NULL))'

-- @define has_replay_condition
-- Whether trigger `t` has the WHEN condition that keeps it from firing during replay. The test searches the expression
-- tree for the bytes of 'multimaster.quiet', a constant in that condition. pg_get_triggerdef() would show the condition
-- too, but waits for a lock on the table.
coalesce(t.tgqual::pg_catalog.text LIKE '% 109 117 108 116 105 109 97 115 116 101 114 46 113 117 105 101 116 %', false)

-- @define user_triggers
-- A FROM item for the user triggers `t` that may have to be kept from firing during replay. Views and foreign tables
-- are left out, because no rows are replayed into them.
pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid
  AND NOT t.tgisinternal AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't'

-- @define condition_pattern
-- A regular expression that captures the WHEN condition in the output of pg_get_triggerdef(). It skips quoted names and
-- string constants, which can contain any keywords.
E'^(?:[^"'']|"[^"]*"|''[^'']*'')* FOR EACH (?:ROW|STATEMENT) '
'WHEN \\(((?:[^"'']|"[^"]*"|''[^'']*'')*)\\) EXECUTE FUNCTION '
