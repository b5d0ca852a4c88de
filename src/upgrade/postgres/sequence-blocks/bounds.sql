-- Handles changes to the bounds of a sequence that is divided into blocks (blocks.sql).
--
-- PostgreSQL refuses an ALTER SEQUENCE whose bounds exclude the current value. On a node that has not used the sequence
-- yet, the current value is the start of that node's block, far ahead of all values in use. The ALTER could thus fail
-- there. To prevent that, the sequence is moved back to its start value for the duration of the statement. Afterwards
-- all blocks are trimmed to the new bounds. A node that loses its block gets another one, in the same transaction if
-- there is room.

-- @install

-- If this node has not used a sequence, moves it back to its start value. Every node calls this before a statement that
-- changes the bounds. For an identity column's sequence, "relation" is the table and "owner" is the column's name.
CREATE OR REPLACE FUNCTION multimaster.ready_for_bounds(relation regclass, owner text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
  run multimaster.sequence_run;
  s pg_sequence;
BEGIN
  -- Verify that the proxy is the caller, but only on the origin. During replay, this function is called under the
  -- client's role, together with the schema statement.
  IF multimaster.is_origin() THEN
    {{require_proxy(ready_for_bounds)}}
  END IF;
  IF owner <> '' THEN relation := {{identity_sequence(relation, owner)}}; END IF;
  SELECT * INTO run FROM multimaster.sequence_run k
  WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation);
  IF run.first IS NULL
    OR NOT pg_has_role(caller,
      (SELECT c.relowner FROM pg_class c WHERE c.oid = relation {{newest_version(c)}}), 'USAGE')
    OR EXISTS (SELECT FROM multimaster.sequence_block b
      WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used)
  THEN RETURN; END IF;
  SELECT * INTO STRICT s FROM pg_sequence WHERE seqrelid = relation;
  -- This ALTER SEQUENCE changes nothing. It only waits for all transactions that have used the sequence.
  PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s CACHE %s', relation, s.seqcache));
  IF (multimaster.sequence_now(relation)).next <> run.first THEN RETURN; END IF;
  PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s RESTART WITH %s', relation, s.seqstart));
  -- Set is_called, or was_restarted() would mistake the RESTART above for the user's. The new position must equal the
  -- old one modulo the increment. That need not hold for the start value, if the user has called setval().
  PERFORM multimaster.set_position(relation, greatest(s.seqmin, least(s.seqmax, multimaster.next_in_class(
      s.seqstart, run.first * sign(s.seqincrement::numeric), s.seqincrement)))::bigint, true),
    multimaster.set_sealed('ready_for_bounds', transaction_timestamp(),
      concat(multimaster.get_sealed('ready_for_bounds', transaction_timestamp()), ' ', relation::oid));
END
$function$;

-- Whether the current schema statement has restarted the sequence. RESTART gives it a new file and clears is_called.
CREATE OR REPLACE FUNCTION multimaster.was_restarted(run multimaster.sequence_run) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(run.sequence);
  stack text;
  texts text[];
  altered text;
BEGIN
  IF now.called OR run.filenode = pg_relation_filenode(run.sequence) THEN RETURN false; END IF;
  IF now.next <> run.first OR num_nulls(run.quiet_low, run.quiet_high) = 0 THEN RETURN true; END IF;
  -- This node has not used the sequence, so its state is the same with or without a restart. Only the text of the
  -- statement shows the difference.
  GET DIAGNOSTICS stack = PG_CONTEXT;
  texts := ARRAY[stack, (
    SELECT string_agg(p.prosrc, ' ') FROM pg_proc p WHERE p.proname = substring(stack FROM 'SQL function "([^"]*)"')
  ), current_query_here()];
  IF array_to_string(texts, ' ') ~* '\mrestart\s+identity\M' THEN RETURN true; END IF;
  -- A pattern that finds the name of the sequence, or of its identity column, in an ALTER statement.
  SELECT '\malter\s+(?:sequence|table|foreign)\M[^;]*(?<![\w$])(?:'
    || string_agg(regexp_replace(replace(n.name, '"', '""'), '[][\\^$.|?*+(){}]', '\\\&', 'g'), '|') || ')(?![\w$])'
  INTO altered FROM (
    SELECT c.relname FROM pg_class c WHERE c.oid = run.sequence
    UNION SELECT a.attname FROM pg_depend d JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
    WHERE d.classid = 'pg_class'::regclass AND d.objid = run.sequence AND d.refclassid = d.classid AND d.deptype = 'i'
  ) n (name);
  -- The innermost text that alters the sequence decides. The others can contain statements about other sequences.
  RETURN coalesce((
    SELECT t.text ~* (altered || '(?:[^;,]|--[^\n]*|/\*[^*]*\*/)*\mrestart\M')
    FROM unnest(texts) WITH ORDINALITY t (text, place) WHERE t.text ~* altered ORDER BY t.place LIMIT 1
  ), array_to_string(texts, ' ') ~* '\mrestart\M');
END
$function$;

-- Adjusts the blocks to the definition of a sequence. Every node calls this after a schema statement about the
-- sequence. A restarted sequence gets new blocks at its next use.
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
  -- If a node has lost its block, the next transaction that uses the sequence must give it another, by calling
  -- share_anew() at COMMIT. But COMMIT skips a sequence whose value is between quiet_low and quiet_high, so clear that
  -- range.
  IF EXISTS (SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND NOT b.used AND isempty(b.held))
  THEN
    UPDATE multimaster.sequence_run k SET (quiet_low, quiet_high) = (NULL, NULL) WHERE k.sequence = relation;
  END IF;
END
$function$;

-- Gives blocks to the nodes that have no values left, and returns the allocation message. Returns null if no node needs
-- a block, or if no values can be spared. "first" comes from the sequence's row in sequence_run, which must exist.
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
      -- No values are free, so this node takes the upper half of the widest block. When the block's owner replays this,
      -- it verifies that its nextval() has not handed out any of those values (keep_used).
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
    -- This node has no values to spare.
    IF own.held <@ nummultirange(numrange(NULL, upper(room))) THEN RETURN NULL; END IF;
    UPDATE multimaster.sequence_block b SET held = b.held - nummultirange(numrange(upper(room), NULL))
    WHERE b.sequence = relation AND b.node = own.node;
    PERFORM multimaster.take_values(relation, room, now.next > first, nodes, false);
    PERFORM multimaster.note_run(relation, first);
  END IF;
  RETURN multimaster.told_values(relation, 0 || nodes, false);
END
$function$;

-- Called during replay when another node takes part of this node's block. Fails if nextval() has already returned
-- values from that part here. "before" and "held" are this node's old and new ranges. nextval() may also have run past
-- the end of the old block. That is ignored, because the transactions that got those values fail at COMMIT.
CREATE OR REPLACE FUNCTION multimaster.keep_used(relation regclass, before nummultirange, held nummultirange)
RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  run multimaster.sequence_run;
BEGIN
  SELECT * INTO run FROM multimaster.sequence_run k WHERE k.sequence = relation;
  IF now.next > run.first AND (before - held) && numrange(run.first, now.next) OR EXISTS (
    SELECT FROM {{suspension}} AND before @> s.resume_at AND (before - held) && numrange(NULL, s.resume_at)
  ) THEN
    RAISE EXCEPTION 'too few values of sequence % are left for all nodes', relation
      USING ERRCODE = 'object_not_in_prerequisite_state',
      HINT = 'Run the statement on the node that has used most of them.';
  END IF;
  -- run.first can be null while an interleaved sequence is being converted to blocks. That happens if this node's
  -- data were copied from a donor, and the node then replays one of its own earlier allocations.
  PERFORM multimaster.note_run(relation, coalesce(run.first, lower(held)));
END
$function$;

-- @grants

-- A client's session calls this before a schema statement.
GRANT EXECUTE ON FUNCTION multimaster.ready_for_bounds(regclass, text) TO PUBLIC;
