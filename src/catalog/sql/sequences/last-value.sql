-- The position of a sequence in the whole cluster. The session redirects a query's reads of sequences to these objects
-- (sql/sequences/last-value.ts). Only a sequence with blocks needs that, as beside a proxy before SINCE_0_11.

-- @install

-- Returns what this server knows of the highest position that any node has taken. "node" is null if "last" is the best
-- answer. Otherwise "last" is an upper bound, and that node has a better one, which is at least "low". All results are
-- null unless the sequence is divided into blocks.
CREATE OR REPLACE FUNCTION multimaster.known_position(
  relation regclass, OUT last numeric, OUT called boolean, OUT node integer, OUT low numeric
) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  top record;
BEGIN
  SELECT b.node, b.used, r AS block, k.first INTO top
  FROM multimaster.sequence_block b JOIN multimaster.sequence_run k USING (sequence), unnest(b.held) r
  WHERE b.sequence = relation AND (b.node = multimaster.front_of(relation) OR b.node = 0)
    AND NOT EXISTS (SELECT FROM pg_sequence s WHERE s.seqrelid = relation AND s.seqcycle)
  ORDER BY upper(r) DESC LIMIT 1;
  IF NOT FOUND THEN RETURN; END IF;
  IF top.node = multimaster.own_node() AND top.block @> top.first AND now.next >= top.first
    AND (top.block @> (now.next - now.step) OR top.block @> now.next OR {{is_using_sequence}})
    OR now.next > top.first AND top.first >= upper(top.block) AND {{is_using_sequence}}
  THEN
    SELECT now.next - CASE WHEN now.called THEN now.step ELSE 0 END, now.called INTO last, called;
    RETURN;
  END IF;
  last := CASE WHEN top.node = multimaster.own_node() THEN multimaster.resume_position(relation) END;
  IF top.block @> last THEN
    SELECT last - now.step, true INTO last, called;
    RETURN;
  END IF;
  last := CASE WHEN top.used
    THEN multimaster.next_in_class(least(upper(top.block), now.high + 1), now.next, now.step) - now.step
    ELSE lower(top.block) END;
  SELECT top.used, nullif(top.node, 0), lower(top.block) - now.step INTO called, node, low;
END
$function$;

-- Answers another node's question about the named sequences (features/activity/local-activity.ts).
CREATE OR REPLACE FUNCTION multimaster.known_positions(names text[]) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '500ms' AS $function$
  SELECT coalesce(jsonb_object_agg(name, to_jsonb(p)), '{}')::text
  FROM (SELECT name, s.seqrelid FROM unnest(names) name, pg_sequence s WHERE s.seqrelid = to_regclass(name) OFFSET 0) s,
    multimaster.known_position(s.seqrelid) p
$function$;

-- Returns the result of known_position() on a node, or null if that node does not answer.
--
-- A statement that asks repeatedly, as for pg_sequences, gets the sequences with nearby OIDs along with the answer.
-- They are kept in a parameter until the statement ends, so they must include nothing that the caller may not read.
CREATE OR REPLACE FUNCTION multimaster.position_on(target integer, relation regclass, caller name, is_retry boolean)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  page bigint := relation::oid::bigint / {{oids_per_request}};
  parameter text := format('multimaster.positions_%s_%s', target, page % 64);
  stamp text := extract(epoch FROM statement_timestamp());
  kept text := current_setting(parameter, true);
  prefix text := format('%s %s ', stamp, page);
  names text[] := ARRAY[relation::text];
  reply jsonb;
  answer text;
BEGIN
  IF current_setting('multimaster.positions_failed_' || target, true) = stamp THEN RETURN NULL; END IF;
  IF NOT is_retry AND starts_with(kept, prefix) THEN RETURN substr(kept, length(prefix) + 1)::jsonb -> names[1]; END IF;
  IF NOT is_retry AND current_setting('multimaster.positions_asked', true) = stamp THEN
    names := names || ARRAY(
      SELECT s.seqrelid::regclass::text FROM pg_sequence s
      WHERE s.seqrelid BETWEEN (page * {{oids_per_request}})::oid AND ((page + 1) * {{oids_per_request}} - 1)::oid
        AND multimaster.front_of(s.seqrelid) = target AND {{may_read_position(s.seqrelid)}});
  END IF;
  reply := multimaster.send_activity_request(jsonb_build_object('action', 'positions', 'node', target,
    'sequences', names, 'pid', 0, 'role', caller, 'isSuperuser', false)) -> 0;
  answer := reply ->> 'rows';
  IF reply ? 'error' THEN
    RAISE NOTICE 'could not read the positions of sequences on node %', target
      USING DETAIL = 'last_value is the end of that node''s block of values.';
  END IF;
  PERFORM set_config('multimaster.positions_asked', stamp, true);
  IF answer IS NULL THEN PERFORM set_config('multimaster.positions_failed_' || target, stamp, true);
  ELSIF cardinality(names) > 1 THEN PERFORM set_config(parameter, prefix || answer, true);
  END IF;
  RETURN answer::jsonb -> names[1];
END
$function$;

-- Replaces the local state of a sequence with the cluster's. It is STABLE so that a query that does not use the result
-- does not call it.
CREATE OR REPLACE FUNCTION multimaster.cluster_position(relation oid, INOUT last_value bigint, INOUT is_called boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
  known record;
  target integer;
  answer jsonb;
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation) THEN
    -- PostgreSQL shows no position for a temporary sequence of another session.
    IF pg_is_other_temp_schema((SELECT c.relnamespace FROM pg_class c WHERE c.oid = relation)) THEN
      SELECT NULL, NULL INTO last_value, is_called;
    END IF;
    -- A statement through a proxy has the turn. Any other gets an upper bound, as for a dump of a standby.
    IF current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' AND {{may_read_position(relation)}} THEN
      SELECT k.direction * floor(r.position / 2.0) AS last, mod(r.position, 2) <> 0 AS called INTO known
      FROM multimaster.sequence_key k, multimaster.reservation_of(relation) r
      WHERE k.sequence = relation AND r.position > coalesce(2::numeric * k.direction * last_value, r.position - 1);
      IF FOUND THEN SELECT known.last, known.called INTO last_value, is_called; END IF;
    END IF;
    RETURN;
  END IF;
  IF {{was_set(relation)}} OR {{may_read_position(relation)}} IS NOT TRUE THEN RETURN; END IF;
  -- TRUNCATE with RESTART IDENTITY replaces the blocks only at COMMIT.
  IF EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation
    AND k.filenode <> pg_relation_filenode(relation)
    AND currtid2('multimaster.sequence_run', k.ctid) = k.ctid)
  THEN RETURN; END IF;
  known := multimaster.known_position(relation);
  IF known.last IS NULL THEN RETURN; END IF;
  target := known.node;
  -- The node that is asked may just have handed its block to another.
  FOR attempt IN 1..5 LOOP
    EXIT WHEN target IS NULL OR current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on';
    answer := multimaster.position_on(target, relation, caller, attempt > 1);
    EXIT WHEN ((answer ->> 'last')::numeric >= known.low) IS NOT TRUE;
    target := answer ->> 'node';
    IF target IS NULL THEN SELECT answer ->> 'last', answer ->> 'called' INTO known.last, known.called; END IF;
  END LOOP;
  last_value := known.last * (multimaster.sequence_range(relation)).sign;
  is_called := known.called;
END
$function$;

-- The name under which earlier manuals describe cluster_position().
CREATE OR REPLACE FUNCTION multimaster.dumped_position(relation oid, INOUT last_value bigint, INOUT is_called boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT * FROM multimaster.cluster_position($1, $2, $3)
$function$;

CREATE OR REPLACE FUNCTION multimaster.pg_sequence_last_value(regclass) RETURNS bigint
LANGUAGE sql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
  SELECT p.last_value FROM pg_sequence_last_value($1) here, multimaster.cluster_position($1, here, here IS NOT NULL) p
  WHERE p.is_called
$function$;

-- pg_dump calls the built-in function of this name, which exists since PostgreSQL 18. Version 19 adds a column.
DO $do$
DECLARE
  has_lsn boolean := current_setting('server_version_num')::integer >= 190000;
BEGIN
  EXECUTE format($create$
CREATE OR REPLACE FUNCTION multimaster.pg_get_sequence_data(
  sequence_oid regclass, OUT last_value bigint, OUT is_called boolean%s
) LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  SELECT p.*%s INTO last_value, is_called%s
  FROM pg_get_sequence_data(sequence_oid) here,
    multimaster.cluster_position(sequence_oid, here.last_value, here.is_called) p
  WHERE here.last_value IS NOT NULL;
END
$function$
    $create$, VARIADIC CASE WHEN has_lsn THEN ARRAY[', OUT page_lsn pg_lsn', ', here.page_lsn', ', page_lsn']
      ELSE ARRAY['', '', ''] END);
END
$do$;

SELECT multimaster.define_view('multimaster.pg_sequences', $view$
  SELECT n.nspname AS schemaname, c.relname AS sequencename, pg_catalog.pg_get_userbyid(c.relowner) AS sequenceowner,
    s.seqtypid::pg_catalog.regtype AS data_type, s.seqstart AS start_value, s.seqmin AS min_value,
    s.seqmax AS max_value, s.seqincrement AS increment_by, s.seqcycle AS cycle, s.seqcache AS cache_size,
    CASE WHEN pg_catalog.has_sequence_privilege(s.seqrelid, 'SELECT, USAGE')
      THEN multimaster.pg_sequence_last_value(s.seqrelid) END AS last_value
  FROM pg_catalog.pg_sequence s JOIN pg_catalog.pg_class c ON c.oid = s.seqrelid
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE NOT pg_catalog.pg_is_other_temp_schema(n.oid)
    AND pg_catalog.has_table_privilege('pg_catalog.pg_sequences', 'SELECT')
$view$);
SELECT multimaster.set_comment('multimaster.pg_sequences', NULL, 'pg_sequences with the last_value of the cluster');

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.cluster_position(oid, bigint, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.pg_sequence_last_value(regclass) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.pg_get_sequence_data(regclass) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.dumped_position(oid, bigint, boolean) TO PUBLIC;
GRANT SELECT ON multimaster.pg_sequences TO PUBLIC;

-- @define is_using_sequence
-- Whether the calling transaction has written, and so may have taken values that it has yet to allocate.
pg_current_xact_id_if_assigned() IS NOT NULL

-- @define may_read_position(sequence)
has_sequence_privilege(caller, {{sequence}}, 'SELECT, USAGE')

-- @define oids_per_request
512
