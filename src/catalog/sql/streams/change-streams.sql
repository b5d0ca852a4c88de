-- Hides the proxy's own changes from consumers of logical decoding (docs/how-to/change-streams.md). plan_stream()
-- chooses the options of the output plugin, both for the replication protocol and for the wrappers of the
-- pg_logical_slot_*_changes() functions. filter_change() filters the output of those functions, as
-- session/features/change-stream/ does for the protocol.

-- @install

-- Adjusts the options that a consumer passes to the output plugin. "options" has the form {name, value, name, value,
-- ...}. The result "wants" lists the optional output that the consumer has requested: 'messages', 'empty' for empty
-- transactions, and 'subscribed' for the changes that subscriptions have applied.
CREATE OR REPLACE FUNCTION multimaster.plan_stream(slot name, INOUT options text[], OUT plugin name, OUT wants text[])
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  asked jsonb := (
    SELECT coalesce(jsonb_object_agg(options[i], coalesce(options[i + 1], 'on')), '{}')
      FROM generate_series(1, cardinality(options), 2) i);
  -- Whether the consumer wants only changes without a replication origin. The plugin would then send nothing, because
  -- the proxy commits every transaction under a replication origin. So the plugin's option is turned off, and the proxy
  -- drops the changes that subscriptions have applied.
  is_local boolean := coalesce(lower(asked ->> 'origin') = 'none'
    AND current_setting('server_version_num')::int >= 160000
    OR asked ->> 'only-local' ~* {{true_pattern}}, false);
  replaced jsonb;
BEGIN
  plugin := (SELECT s.plugin FROM pg_replication_slots s WHERE s.slot_name = slot);
  -- If there is no such logical slot, PostgreSQL reports the error when the slot is read.
  IF plugin IS NULL THEN RETURN; END IF;
  CASE plugin
    WHEN 'pgoutput' THEN replaced := CASE WHEN is_local
      THEN '{"origin": "any", "messages": "on", "streaming": "off"}' END;
    WHEN 'test_decoding' THEN replaced := CASE WHEN is_local THEN '{"only-local": "off", "stream-changes": "off"}' END;
    WHEN 'wal2json' THEN replaced := jsonb_build_object('filter-tables', concat_ws(',', asked ->> 'filter-tables',
      'multimaster.*'),
      'filter-msg-prefixes', concat_ws(',', asked ->> 'filter-msg-prefixes', '{{ALL_PREFIXES}}'));
    ELSE RAISE feature_not_supported USING
      MESSAGE = format('output plugin "%s" is not supported in a coordinated database', plugin),
      DETAIL = 'The proxy cannot remove its own changes from the output.',
      HINT = 'Use pgoutput, wal2json or test_decoding.';
  END CASE;
  wants := array_remove(ARRAY[
    CASE WHEN plugin <> 'pgoutput' OR asked ->> 'messages' ~* {{true_pattern}} THEN 'messages' END,
    CASE WHEN plugin <> 'pgoutput' AND (asked ->> 'skip-empty-xacts' ~* {{true_pattern}}) IS NOT TRUE THEN 'empty' END,
    CASE WHEN NOT is_local THEN 'subscribed' END], NULL);
  IF replaced IS NULL THEN RETURN; END IF;
  options := ARRAY(SELECT unnest(options[i:i + 1]) FROM generate_series(1, cardinality(options), 2) i
    WHERE NOT replaced ? options[i])
    || ARRAY(SELECT unnest(ARRAY[r.key, r.value]) FROM jsonb_each_text(replaced) r);
END
$function$;

-- Classifies one record of a plugin's output. "step" is 'keep', 'drop', 'begin' or 'commit'; the last two let the
-- caller omit an empty transaction. The other results are the state for the next call.
CREATE OR REPLACE FUNCTION multimaster.filter_change(plugin name, wants text[], data bytea,
  OUT step text, INOUT own_relations bytea[], INOUT is_streamed boolean, INOUT is_subscribed boolean)
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  head text := encode(substr(data, 1, 80), 'escape');
  kind text := left(head, 1);
  body bytea := substr(data, CASE WHEN is_streamed THEN 6 ELSE 2 END, 40);
  prefix text;
  is_own boolean := false;
BEGIN
  IF plugin = 'test_decoding' THEN
    prefix := substring(head FROM '^(?:streaming )?message: transactional: . prefix: ([^,]*)');
    kind := CASE WHEN head ~ '^BEGIN( [0-9]+)?$' THEN 'B' WHEN head ~ '^COMMIT(?! PREPARED)' THEN 'C'
      WHEN prefix IS NOT NULL THEN 'M' WHEN starts_with(head, 'table ') THEN 'I' END;
    is_own := starts_with(head, 'table multimaster.');
  ELSIF plugin <> 'pgoutput' THEN
    kind := NULL;
  ELSIF kind IN ('S', 'E') THEN
    is_streamed := kind = 'S';
  ELSIF kind = 'M' THEN
    prefix := split_part(encode(substr(body, 10), 'escape'), chr(92) || '000', 1);
  ELSIF kind = 'O' THEN
    is_own := substr(data, 10, 5) = 'pgmm_';
  ELSIF kind IN ('R', 'I', 'U', 'D', 'T') THEN
    IF kind = 'R' AND substr(body, 5, 12) = 'multimaster'::bytea || decode('00', 'hex') THEN
      own_relations := own_relations || substr(body, 1, 4);
    END IF;
    is_own := substr(body, CASE kind WHEN 'T' THEN 6 ELSE 1 END, 4) = ANY (own_relations);
  END IF;
  IF prefix IN ('{{SUBSCRIBED_PREFIX}}', '{{UNCHECKED_PREFIX}}') OR kind = 'B'
    THEN is_subscribed := prefix = '{{SUBSCRIBED_PREFIX}}'; END IF;
  step := CASE WHEN is_own OR starts_with(prefix, '{{RESERVED_PREFIX}}') OR kind = 'M' AND 'messages' <> ALL (wants)
    OR kind IN ('I', 'U', 'D', 'T') AND is_subscribed AND 'subscribed' <> ALL (wants) THEN 'drop'
    WHEN kind = 'B' AND 'empty' <> ALL (wants) THEN 'begin' WHEN kind = 'C' THEN 'commit' ELSE 'keep' END;
END
$function$;

{{wrap_slot_function(pg_logical_slot_get_changes, text,
  pg_catalog.convert_to(change.data, pg_catalog.getdatabaseencoding()))}}

{{wrap_slot_function(pg_logical_slot_get_binary_changes, bytea, change.data)}}

{{wrap_slot_function(pg_logical_slot_peek_changes, text,
  pg_catalog.convert_to(change.data, pg_catalog.getdatabaseencoding()))}}

{{wrap_slot_function(pg_logical_slot_peek_binary_changes, bytea, change.data)}}

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.plan_stream(name, text[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.filter_change(name, text[], bytea, bytea[], boolean, boolean) TO PUBLIC;

-- @uninstall

{{restore_built_in(pg_logical_slot_get_changes, (name, pg_lsn, integer, text[]))}}

{{restore_built_in(pg_logical_slot_get_binary_changes, (name, pg_lsn, integer, text[]))}}

{{restore_built_in(pg_logical_slot_peek_changes, (name, pg_lsn, integer, text[]))}}

{{restore_built_in(pg_logical_slot_peek_binary_changes, (name, pg_lsn, integer, text[]))}}

-- @define wrap_slot_function(name, type, bytes)
-- Wraps a function that reads a slot, so that its output is filtered. The wrapper is not SECURITY DEFINER, because the
-- built-in function must check the caller's REPLICATION attribute.
{{rename_built_in({{name}}, (name, pg_lsn, integer, text[]))}}

CREATE OR REPLACE FUNCTION pg_catalog.{{name}}(slot_name name, upto_lsn pg_lsn, upto_nchanges integer,
  VARIADIC options text[] DEFAULT '{}', OUT lsn pg_lsn, OUT xid xid, OUT data {{type}}) RETURNS SETOF record
LANGUAGE plpgsql AS $function$
DECLARE
  plan record;
  state record;
  change record;
  -- The BEGIN record, which is buffered until a change of its transaction passes the filter.
  opening record;
  is_empty boolean := false;
BEGIN
  IF pg_catalog.current_setting('multimaster.proxy', true) OPERATOR(pg_catalog.=) 'on' THEN
    plan := multimaster.plan_stream(slot_name, options);
    state := multimaster.filter_change('', '{}', '', '{}', false, false);
    FOR change IN SELECT * FROM pg_catalog.{{name}}_here(slot_name, upto_lsn, upto_nchanges, VARIADIC plan.options) LOOP
      state := multimaster.filter_change(plan.plugin, plan.wants,
        {{bytes}},
        state.own_relations, state.is_streamed, state.is_subscribed);
      IF state.step OPERATOR(pg_catalog.=) 'begin' THEN
        opening := change;
        is_empty := true;
      ELSIF state.step OPERATOR(pg_catalog.=) 'commit' AND is_empty THEN
        is_empty := false;
      ELSIF state.step OPERATOR(pg_catalog.<>) 'drop' THEN
        IF is_empty THEN RETURN QUERY SELECT opening.lsn, opening.xid, opening.data; END IF;
        is_empty := false;
        lsn := change.lsn;
        xid := change.xid;
        data := change.data;
        RETURN NEXT;
      END IF;
    END LOOP;
  ELSE
    RETURN QUERY SELECT * FROM pg_catalog.{{name}}_here(slot_name, upto_lsn, upto_nchanges, VARIADIC options);
  END IF;
END
$function$;

-- @define true_pattern
'^(t|true|on|y|yes|1)$'
