-- Records the _effects_ of a schema statement: which objects PostgreSQL has defined, dropped or granted. The same text
-- can have other effects in a replay, because no lock covers an absent object, the contents of a schema, or the search
-- path. The same functions therefore run on both sides. The origin sends its result after the statement, and the
-- replaying proxy compares the two (replication/apply/schema/statement-effects.ts, which also describes the format).
--
-- The state is in these settings:
--
-- - multimaster.announced (sealed): the ordinal of the announced statement, and what was measured before it.
-- - multimaster.effects_so_far (sealed): the facts and drops of each statement in progress. Statements can nest, so the
--   key is the length of the call stack.
-- - multimaster.effects: the effects of the statement that ended last. In a replay, that is the outermost one.
-- - multimaster.no_effect: whether the last announced statement, and any code that it ran, has changed nothing.

-- @install

-- Returns the objects that the current statement has dropped. It omits the parts that PostgreSQL drops with their
-- object, because these differ between versions. The same applies to the members of an extension. An index can also be
-- the unfinished work of a job, and a statistics object can belong to a temporary table.
--
-- PostgreSQL follows dependencies in the order of OIDs, which differs between nodes. That order decides whether a part
-- of a dropped relation is listed, and whether a constraint of a partition counts as `normal`.
CREATE OR REPLACE FUNCTION multimaster.dropped_effects(tag text) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  has_extension boolean := EXISTS (SELECT FROM pg_event_trigger_dropped_objects() d WHERE d.object_type = 'extension');
  relations jsonb := (
    SELECT coalesce(jsonb_object_agg(d.address_names::text, true), '{}') FROM pg_event_trigger_dropped_objects() d
    WHERE d.classid = 'pg_class'::regclass AND d.objsubid = 0 AND d.address_names IS NOT NULL);
BEGIN
  RETURN to_jsonb(ARRAY(
    SELECT DISTINCT jsonb_build_array('drop', d.object_type, CASE
      -- The generated names of constraints depend on the version that created them.
      WHEN d.object_type = 'table constraint' THEN format('on %I.%I', d.address_names[1], d.address_names[2])
      WHEN d.object_type = 'domain constraint' THEN 'on ' || d.address_names[1]
      ELSE d.object_identity END)
    FROM pg_event_trigger_dropped_objects() d
    WHERE NOT d.is_temporary AND {{is_on_all_nodes(d.object_type, d.object_identity)}} AND CASE
      WHEN cardinality(d.address_names) = 3 AND relations ? d.address_names[1:2]::text THEN false
      WHEN d.object_type = 'index' THEN d.original AND tag = 'DROP INDEX'
      WHEN d.object_type = 'statistics object' THEN tag = 'DROP STATISTICS'
      WHEN d.object_type IN ('rule', 'trigger') AND d.address_names[3] ~ '^(_RETURN$|RI_Constraint|.?multimaster_)'
        THEN false
      WHEN has_extension THEN d.object_type IN ('extension', 'schema', 'table column')
        OR d.object_type = 'table' AND tag <> 'DROP EXTENSION'
      ELSE d.original OR d.normal OR d.object_type IN ('table', 'foreign table', 'table constraint') END));
END
$function$;

-- Returns the objects that the current statement has created or altered. A new index or statistics object is identified
-- by its table, because it gets the origin's name only later (chosen-names.sql).
CREATE OR REPLACE FUNCTION multimaster.defined_effects(tag text) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN to_jsonb(ARRAY(
    SELECT DISTINCT jsonb_build_array('define', c.object_type, i.identity)
    FROM pg_event_trigger_ddl_commands() c, LATERAL (SELECT CASE tag
      WHEN 'CREATE INDEX' THEN (SELECT 'on ' || x.indrelid::regclass FROM pg_index x WHERE x.indexrelid = c.objid)
      WHEN 'CREATE STATISTICS' THEN (SELECT 'on ' || x.stxrelid::regclass FROM pg_statistic_ext x WHERE x.oid = c.objid)
      ELSE c.object_identity END OFFSET 0) i (identity)
    WHERE c.command_tag = tag AND NOT c.in_extension AND {{is_on_all_nodes(c.object_type, i.identity)}}));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.send_effects(effects jsonb) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM pg_logical_emit_message(true, '{{EFFECTS_PREFIX}}', multimaster.to_utf8(effects::text));
END
$function$;

-- The proxy calls this before an announced or replayed statement. `subject` and `statement` are null unless the
-- statement fires no event trigger (unreported-effects.sql).
CREATE OR REPLACE FUNCTION multimaster.begin_effects(ordinal bigint, subject text, statement text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  {{require_proxy(begin_effects)}}
  PERFORM set_config('multimaster.effects', '', true),
    multimaster.set_sealed('announced', transaction_timestamp(), jsonb_strip_nulls(jsonb_build_object(
      'ordinal', ordinal, 'writes', CASE WHEN ordinal IS NOT NULL THEN {{catalog_writes}} END,
      'taken', multimaster.take_facts(subject, multimaster.possible_names(statement))))::text);
END
$function$;

-- Completes the effects of an announced or replayed statement. Only the first call returns them.
CREATE OR REPLACE FUNCTION multimaster.finish_effects(effects jsonb) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  announced jsonb := nullif(multimaster.get_sealed('announced', transaction_timestamp()), '');
  wrote_nothing boolean;
  has_no_effect boolean := false;
BEGIN
  IF announced IS NULL THEN RETURN NULL; END IF;
  IF announced ? 'writes' THEN wrote_nothing := (announced -> 'writes')::numeric = {{catalog_writes}}; END IF;
  IF wrote_nothing THEN has_no_effect := NOT {{may_have_written_rows}}; END IF;
  PERFORM multimaster.set_sealed('announced', transaction_timestamp(), ''),
    set_config('multimaster.no_effect', has_no_effect::text, true);
  RETURN coalesce(effects, '{}') || jsonb_strip_nulls(jsonb_build_object(
    'version', {{major_version}}, 'ordinal', announced -> 'ordinal', 'wroteNothing', wrote_nothing,
    'unreported', multimaster.unreported_effects(announced -> 'taken')));
END
$function$;

-- The proxy calls this after an announced statement. It sends the effects unless an event trigger has done so.
CREATE OR REPLACE FUNCTION multimaster.end_effects() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  {{require_proxy(end_effects)}}
  PERFORM multimaster.send_effects(multimaster.finish_effects(NULL));
END
$function$;

-- An event trigger calls this directly, at the start of a statement, after its drops, and at its end.
CREATE OR REPLACE FUNCTION multimaster.track_effects(event text, tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' {{plan_once}} AS $function$
DECLARE
  called text;
  source text;
  is_long boolean;
  depth text;
  so_far jsonb;
  own jsonb;
  effects jsonb;
BEGIN
  {{return_if_unobserved}}
  IF NOT multimaster.is_origin() AND current_setting('multimaster.quiet', true) = 'on' THEN RETURN; END IF;
  -- Skip the statements of an extension's script. Before PostgreSQL 18, they would appear to be at top level.
  IF current_setting('multimaster.ddl_stack', true) ~ (CASE event WHEN 'ddl_command_start' THEN 'e$' ELSE 'ee$' END)
    AND multimaster.get_sealed('ddl_stack', statement_timestamp_here()) <> ''
  THEN RETURN; END IF;
  GET DIAGNOSTICS called = PG_CONTEXT;
  -- Remove the frames of this function and of its call.
  called := substr(called, strpos(called, E'"\n') + 2);
  IF NOT ({{is_client}} AND {{is_nested}}) AND coalesce(current_setting('multimaster.announced', true), '') = '' THEN
    PERFORM set_config('multimaster.effects', '', true);
    RETURN;
  END IF;
  depth := cardinality(string_to_array(called, E'\n'));
  so_far := coalesce(nullif(multimaster.get_sealed('effects_so_far', statement_timestamp_here()), ''), '{}');
  own := coalesce(so_far -> depth, '{}');
  IF event = 'ddl_command_start' THEN
    -- The stack lacks the text of an SQL function.
    source := CASE WHEN NOT {{is_nested}} THEN current_query_here()
      WHEN called ~ '^[^\n]*\nSQL statement "' THEN called END;
    is_long := {{is_nested}} AND length(source) >= 20000
      AND ({{is_client}} OR current_query_here() ~* '(create|alter)\s+extension');
    -- A long script would be searched for each of its statements. That is needless if GRANT names all its objects,
    -- because COMMIT compares the rows that it has written.
    own := multimaster.take_facts(CASE WHEN tag = 'DROP OWNED' THEN 'ownership'
        WHEN is_long IS NOT TRUE OR source ~* '\min(\s*(/\*|--)|\s+schema\M)' THEN 'privileges' END,
      multimaster.possible_names(CASE WHEN NOT is_long THEN source END));
  ELSIF event = 'sql_drop' THEN
    own := own || jsonb_build_object('dropped', multimaster.dropped_effects(tag));
  ELSE
    effects := jsonb_strip_nulls(jsonb_build_object('version', {{major_version}},
      'reported', coalesce(own -> 'dropped', '[]') || multimaster.defined_effects(tag),
      'unreported', CASE WHEN own ? 'facts' THEN multimaster.unreported_effects(own) END));
    own := NULL;
    IF {{is_client}} AND NOT {{is_nested}} THEN
      PERFORM multimaster.send_effects(multimaster.finish_effects(effects));
      effects := NULL;
    END IF;
    PERFORM set_config('multimaster.effects', concat(effects), true);
  END IF;
  so_far := CASE WHEN own IS NULL THEN so_far - depth ELSE so_far || jsonb_build_object(depth, own) END;
  PERFORM multimaster.set_sealed('effects_so_far', statement_timestamp_here(), concat(nullif(so_far, '{}')));
END
$function$;

-- @grants

-- Every session calls these around a schema statement.
GRANT EXECUTE ON FUNCTION multimaster.begin_effects(bigint, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.end_effects() TO PUBLIC;

-- @define track_effects
-- PL/pgSQL for the event triggers that fire on the origin and in a replay.
IF ({{is_client}} OR current_setting('multimaster.announced', true) <> '')
  AND (tg_event <> 'ddl_command_start' OR tg_tag IN ('GRANT', 'REVOKE', 'DROP OWNED'))
THEN
  PERFORM multimaster.track_effects(tg_event, tg_tag);
END IF;

-- @export last_effects
nullif(current_setting('multimaster.effects', true), '')::jsonb

-- @define is_on_all_nodes(type, identity)
-- Whether every node has the object when it replays the statement. Large objects are sent only at COMMIT, and the
-- memberships of roles are objects only from PostgreSQL 16 on.
({{identity}} !~ '\m(pg_(toast_)?temp(_\d+)?|pgmm_views_\d+|multimaster)(\.|$)'
  AND {{type}} NOT IN ('large object', 'role membership', 'subscription'))

-- @define catalog_writes
-- PostgreSQL's count of the rows that the backend has changed in catalogs, or null if it does not count.
(SELECT sum({{changedRows(c)}}) FROM unnest({{PROBED_CATALOGS}}) c WHERE current_setting('track_counts') = 'on')

-- @define may_have_written_rows
-- Whether a function has changed a table or sequence, or sent a notification.
EXISTS (SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND (l.relation >= 16384 AND l.mode = 'RowExclusiveLock'
  OR l.relation = '{{message_mark}}'::regclass AND l.mode = '{{notification_mode}}'))

-- @define major_version
current_setting('server_version_num')::integer / 10000
