-- New bounds for a sequence in blocks (blocks.sql). PostgreSQL refuses bounds that a sequence has gone beyond
-- already. A node that has used no value stands at the beginning of its block, far ahead of all that was handed out,
-- and must not be in the way: for the statement it stands where the sequence starts. Afterwards what lies beyond the
-- bounds is nobody's, and who has lost its block gets another one, with the same transaction where there is room.

-- @install

-- Before the statement, on every node. "owner" is a column, for the sequence of its identity.
CREATE OR REPLACE FUNCTION multimaster.ready_for_bounds(relation regclass, owner text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
  run multimaster.sequence_run;
  s pg_sequence;
BEGIN
  -- A replay calls it together with the statement, as the client's role.
  IF multimaster.is_origin() THEN
    {{require_proxy(ready_for_bounds)}}
  END IF;
  IF owner <> '' THEN
    relation := (
      SELECT d.objid FROM pg_depend d JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
      WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = relation AND a.attname = owner
        AND d.classid = 'pg_class'::regclass AND d.deptype = 'i'
    );
  END IF;
  SELECT * INTO run FROM multimaster.sequence_run k
  WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation);
  IF run.first IS NULL OR NOT pg_has_role(caller, (SELECT c.relowner FROM pg_class c WHERE c.oid = relation), 'USAGE')
    OR EXISTS (SELECT FROM multimaster.sequence_block b
      WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used)
  THEN RETURN; END IF;
  SELECT * INTO STRICT s FROM pg_sequence WHERE seqrelid = relation;
  -- Changes nothing, and waits for all transactions that have used it.
  PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s CACHE %s', relation, s.seqcache));
  IF (multimaster.sequence_now(relation)).next <> run.first THEN RETURN; END IF;
  PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s RESTART WITH %s', relation, s.seqstart));
  -- A sequence that is not called counts as restarted. The position keeps the remainder that setval() may have given.
  PERFORM multimaster.set_position(relation, greatest(s.seqmin, least(s.seqmax, multimaster.next_in_class(
      s.seqstart, run.first * sign(s.seqincrement::numeric), s.seqincrement)))::bigint, true),
    multimaster.set_sealed('ready_for_bounds', transaction_timestamp(),
      concat(multimaster.get_sealed('ready_for_bounds', transaction_timestamp()), ' ', relation::oid));
END
$function$;

-- True if the schema statement in progress has restarted the sequence, which rewrites it and leaves it not called.
CREATE OR REPLACE FUNCTION multimaster.was_restarted(run multimaster.sequence_run) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(run.sequence);
  stack text;
BEGIN
  IF now.called OR run.filenode = pg_relation_filenode(run.sequence) THEN RETURN false; END IF;
  IF now.next <> run.first OR num_nulls(run.quiet_low, run.quiet_high) = 0 THEN RETURN true; END IF;
  -- This node has not used the sequence, so a restart would have changed nothing here. Only the statement tells.
  GET DIAGNOSTICS stack = PG_CONTEXT;
  RETURN concat_ws(' ', current_query(), stack, (
    SELECT string_agg(p.prosrc, ' ') FROM pg_proc p WHERE p.proname = substring(stack FROM 'SQL function "([^"]*)"')
  )) ~* '[[:<:]]restart[[:>:]]';
END
$function$;

-- After a schema statement about a sequence, on every node. A restarted sequence gets new blocks at its next use.
CREATE OR REPLACE FUNCTION multimaster.sequence_defined(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  bounds nummultirange := nummultirange(numrange(now.low, now.high + 1));
  ready text[] := string_to_array(multimaster.get_sealed('ready_for_bounds', transaction_timestamp()), ' ');
  is_ready boolean := relation::oid::text = ANY (ready);
  run multimaster.sequence_run;
BEGIN
  IF is_ready THEN
    PERFORM multimaster.set_sealed('ready_for_bounds', transaction_timestamp(),
      array_to_string(array_remove(ready, relation::oid::text), ' '));
  END IF;
  SELECT * INTO run FROM multimaster.sequence_run k WHERE k.sequence = relation;
  IF run.ascending IS DISTINCT FROM (now.sign > 0) OR multimaster.was_restarted(run) THEN
    DELETE FROM multimaster.sequence_run k WHERE k.sequence = relation;
    RETURN;
  END IF;
  UPDATE multimaster.sequence_block b SET held = b.held * bounds
  WHERE b.sequence = relation AND b.node <> 0 AND NOT b.held <@ bounds;
  IF is_ready THEN PERFORM multimaster.put_sequence_to(relation, multimaster.own_place(relation));
  ELSE PERFORM multimaster.note_run(relation, run.first);
  END IF;
  -- Whoever uses it next looks whether all nodes have values.
  IF EXISTS (SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND NOT b.used AND isempty(b.held))
  THEN
    UPDATE multimaster.sequence_run k SET (quiet_low, quiet_high) = (NULL, NULL) WHERE k.sequence = relation;
  END IF;
END
$function$;

-- Where nodes have no values and others can be given to them: what the other nodes have to be told. Else null. To be
-- asked by a node that has a run.
CREATE OR REPLACE FUNCTION multimaster.share_anew(relation regclass, first numeric, nodes integer[]) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own multimaster.sequence_block;
  now record;
  room numrange;
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node = ANY (nodes) AND NOT b.used AND isempty(b.held))
  THEN RETURN NULL; END IF;
  now := multimaster.sequence_now(relation);
  SELECT * INTO own FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node();
  IF isempty(own.held) THEN
    room := multimaster.free_values(relation, multimaster.block_length(relation, 0));
    IF room IS NULL THEN
      -- Half of what one of the others has, which looks whether it has come that far (divide_values).
      UPDATE multimaster.sequence_block b SET held = b.held - nummultirange(
        numrange(ceil((lower(b.held) + upper(b.held)) / 2), NULL))
      WHERE b.sequence = relation AND b.node = (
        SELECT o.node FROM multimaster.sequence_block o
        WHERE o.sequence = relation AND o.node <> 0 AND NOT isempty(o.held)
        ORDER BY upper(o.held) - lower(o.held) DESC LIMIT 1
      );
      room := multimaster.free_values(relation, multimaster.block_length(relation, 0));
    END IF;
    IF room IS NULL THEN RETURN NULL; END IF;
    PERFORM multimaster.put_sequence_to(relation, lower(room));
    PERFORM multimaster.take_values(relation, room, false, nodes, false);
  ELSE
    room := multimaster.room_after(relation, first, now.next);
    -- It has no more than it needs itself.
    IF own.held <@ nummultirange(numrange(NULL, upper(room))) THEN RETURN NULL; END IF;
    UPDATE multimaster.sequence_block b SET held = b.held - nummultirange(numrange(upper(room), NULL))
    WHERE b.sequence = relation AND b.node = own.node;
    PERFORM multimaster.take_values(relation, room, now.next > first, nodes, false);
    PERFORM multimaster.note_run(relation, first);
  END IF;
  RETURN multimaster.told_values(relation, 0 || nodes, false);
END
$function$;

-- Replay: this node must not have returned the values that another node takes from it. Values beyond its block were
-- never its own, and the transactions that have them fail at COMMIT.
DROP FUNCTION IF EXISTS multimaster.keep_used(regclass, nummultirange);
CREATE OR REPLACE FUNCTION multimaster.keep_used(relation regclass, before nummultirange, held nummultirange)
RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  run multimaster.sequence_run;
BEGIN
  SELECT * INTO run FROM multimaster.sequence_run k WHERE k.sequence = relation;
  IF now.next > run.first AND (before - held) && numrange(run.first, now.next) THEN
    RAISE EXCEPTION 'too few values of sequence % are left for all nodes', relation
      USING ERRCODE = 'object_not_in_prerequisite_state',
      HINT = 'Run the statement on the node that has used most of them.';
  END IF;
  -- One that counts in steps still has no run where this server's data are a copy, and what its own node has said of it
  -- comes back.
  PERFORM multimaster.note_run(relation, coalesce(run.first, lower(held)));
END
$function$;

-- @grants

-- A client's session calls this before a schema statement.
GRANT EXECUTE ON FUNCTION multimaster.ready_for_bounds(regclass, text) TO PUBLIC;
