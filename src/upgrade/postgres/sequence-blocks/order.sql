-- Keeps the values of a sequence in time order across nodes, by moving the blocks of blocks.sql. Uniqueness does not
-- depend on this file. In names, the "front" is the node with the highest used block, and a "reserve" is an unused
-- block.
--
-- Before a node takes a value, it asks for a handover: it gets the rest of the highest used block, and gives its own
-- unused block in exchange. No value is skipped that way. Without a handover, the node uses its own block. If another
-- node uses a higher block, the node eventually moves to a new block above it. Moving wastes the rest of the old block,
-- so the node first takes enough values from it (docs/internals/sequences.md).
--
-- The proxy calls these functions in transactions of its own (features/sequences/blocks/handovers.ts).

-- @install

-- Returns the node with the highest used block. If no block has been used yet, it is the node with the lowest block.
CREATE OR REPLACE FUNCTION multimaster.front_of(relation regclass) RETURNS integer
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT b.node FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node <> 0 AND NOT isempty(b.held)
    ORDER BY b.used DESC, CASE WHEN b.used THEN -upper(b.held) ELSE lower(b.held) END LIMIT 1);
END
$function$;

-- Returns the name of a sequence as the setting sequences.strict has it.
CREATE OR REPLACE FUNCTION multimaster.plain_name(relation regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT array_to_string(object_names, '.') FROM pg_identify_object_as_address('pg_class'::regclass, relation, 0)
$function$;

-- Describes this node's part in a sequence, if that is kept in order. "is_locked" refers to other transactions.
-- "block" is one of these:
--
-- - unused or used: the run lies in this node's block.
-- - unallocated: values were taken that no commit has allocated yet.
-- - altered: an open transaction has altered or restarted the sequence.
-- - none: the node has no block to continue in.
CREATE OR REPLACE FUNCTION multimaster.order_state(sequence_oid regclass)
RETURNS TABLE (sequence text, front integer, block text, is_suspended boolean, is_locked boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  last numeric;
BEGIN
  IF NOT {{is_ordered(sequence_oid)}} OR multimaster.front_of(sequence_oid) IS NULL THEN RETURN; END IF;
  -- The caller's statement may be in the transaction that has altered the sequence, so this must not wait for it.
  IF EXISTS (SELECT FROM {{other_transaction_locks}} AND l.pid IS NOT NULL AND l.granted
    AND l.mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')
    AND (SELECT a.application_name NOT LIKE 'pgmm%' FROM pg_stat_get_activity(l.pid) a WHERE l.pid IS NOT NULL))
  THEN
    RETURN QUERY SELECT sequence_oid::text, multimaster.front_of(sequence_oid), 'altered', false, true;
    RETURN;
  END IF;
  last := pg_sequence_last_value(sequence_oid);
  is_suspended := multimaster.resume_position(sequence_oid) IS NOT NULL;
  front := multimaster.front_of(sequence_oid);
  RETURN QUERY
  SELECT sequence_oid::text, front, CASE
      WHEN b.used AND (is_suspended OR b.held @> k.first) THEN 'used'
      WHEN CASE WHEN k.ascending THEN last ELSE -last END >= k.first THEN 'unallocated'
      WHEN is_suspended OR b.held @> k.first THEN 'unused'
      ELSE 'none' END,
    is_suspended, EXISTS (SELECT FROM {{other_transaction_locks}})
  FROM multimaster.sequence_run k
    LEFT JOIN multimaster.sequence_block b ON b.sequence = k.sequence AND b.node = multimaster.own_node()
  WHERE k.sequence = sequence_oid AND k.filenode = pg_relation_filenode(sequence_oid);
END
$function$;

-- Returns the values that remain in this node's block. A block can consist of several ranges; the result is null unless
-- the sequence's position is in the highest of them.
--
-- The caller must have locked the sequence. Locking gives the sequence a new filenode, so the caller passes the old one
-- in "file".
CREATE OR REPLACE FUNCTION multimaster.rest_of_block(relation regclass, file oid) RETURNS nummultirange
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multirange(numrange(now.next, upper(b.held)))
  FROM multimaster.sequence_block b JOIN multimaster.sequence_run k USING (sequence),
    multimaster.sequence_now(relation) now
  WHERE b.sequence = relation AND b.node = multimaster.own_node() AND k.filenode = file
    AND CASE WHEN k.first <= now.next AND now.next < upper(b.held) THEN b.held @> numrange(k.first, upper(b.held)) END
$function$;

-- Makes this server's sequence continue at "place". The caller must have either suspended or locked it.
CREATE OR REPLACE FUNCTION multimaster.continue_at(relation regclass, place numeric, is_suspended boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF is_suspended THEN UPDATE multimaster.sequence_suspension s SET resume_at = place WHERE s.sequence = relation;
  ELSE PERFORM multimaster.put_sequence_to(relation, place, true);
  END IF;
END
$function$;

-- Turns the rest of this node's used block into an unused block, which it can exchange in a handover. Returns the
-- allocation messages, or null if the sequence is in use or no handover is possible.
CREATE OR REPLACE FUNCTION multimaster.make_reserve(relation regclass) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  sequence_oid ALIAS FOR relation;
  {{handover_variables}}
BEGIN
  IF NOT is_suspended THEN
    IF NOT multimaster.lock_idle_sequence(sequence_oid) THEN RETURN NULL; END IF;
  END IF;
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node IN (0, own) FOR UPDATE;
  {{read_rest}}
  IF rest IS NULL OR multimaster.front_of(sequence_oid) = own THEN RETURN NULL; END IF;
  UPDATE multimaster.sequence_block b
  SET used = b.node = 0, held = CASE b.node WHEN 0 THEN b.held + (block - rest) ELSE rest END
  WHERE b.sequence = sequence_oid AND b.node IN (0, own);
  PERFORM multimaster.continue_at(sequence_oid, lower(rest), is_suspended);
  RETURN jsonb_build_array(multimaster.told_values(sequence_oid, ARRAY[0, own], false))::text;
END
$function$;

-- Exchanges the rest of this node's block for the recipient's unused block. Returns the allocation messages, or null if
-- this node declines the handover.
CREATE OR REPLACE FUNCTION multimaster.hand_over(sequence_oid regclass, recipient integer) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  {{handover_variables}}
  reserve nummultirange;
  place numeric;
BEGIN
  IF multimaster.front_of(sequence_oid) IS DISTINCT FROM own THEN RETURN NULL; END IF;
  IF NOT is_suspended THEN
    -- Do not wait for the lock if several transactions, or a long-running one, use the sequence. Every nextval() would
    -- queue behind the request.
    IF (SELECT count(*) FILTER (WHERE l.mode <> 'AccessShareLock') > 2 OR bool_or(
        (SELECT a.xact_start FROM pg_stat_get_activity(l.pid) a WHERE l.pid IS NOT NULL)
          < now() - current_setting('lock_timeout')::interval)
      FROM {{other_transaction_locks}})
    THEN RETURN NULL; END IF;
    IF NOT multimaster.try_lock_sequence(sequence_oid) THEN RETURN NULL; END IF;
  END IF;
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node IN (0, own, recipient)
  FOR UPDATE;
  IF multimaster.front_of(sequence_oid) IS DISTINCT FROM own THEN RETURN NULL; END IF;
  {{read_rest}}
  SELECT b.held INTO reserve FROM multimaster.sequence_block b
  WHERE b.sequence = sequence_oid AND b.node = recipient AND NOT b.used AND NOT isempty(b.held);
  IF rest IS NULL OR reserve IS NULL THEN RETURN NULL; END IF;
  UPDATE multimaster.sequence_block b SET used = b.node <> own,
    held = CASE b.node WHEN 0 THEN b.held + (block - rest) WHEN own THEN reserve ELSE rest END
  WHERE b.sequence = sequence_oid AND b.node IN (0, own, recipient);
  place := multimaster.own_place(sequence_oid);
  IF is_suspended AND NOT {{can_resume_at(place)}} THEN RETURN NULL; END IF;
  PERFORM multimaster.continue_at(sequence_oid, place, is_suspended);
  RETURN jsonb_build_array(multimaster.told_values(sequence_oid, ARRAY[0, own, recipient], false)
    || jsonb_build_object('recipient', recipient))::text;
END
$function$;

-- Moves the recipient's sequence into the block that it gets in a handover. Replay calls this before divide_values()
-- stores the blocks. If a client's transaction is in the way, the handover fails instead of waiting, because a blocked
-- replay would get that transaction aborted. "may_refuse" is false if the log has already decided.
CREATE OR REPLACE FUNCTION multimaster.receive_values(
  sequence_oid regclass, recipient integer, blocks jsonb, may_refuse boolean
) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  place numeric := (
    SELECT lower((b ->> 1)::nummultirange) FROM jsonb_array_elements(blocks) b WHERE (b ->> 0)::integer = recipient);
  is_suspended boolean;
  is_possible boolean;
BEGIN
  IF recipient <> multimaster.own_node() THEN RETURN; END IF;
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node = recipient
  FOR UPDATE SKIP LOCKED;
  is_suspended := FOUND AND multimaster.resume_position(sequence_oid) IS NOT NULL AND {{can_resume_at(place)}};
  is_possible := is_suspended OR multimaster.lock_idle_sequence(sequence_oid);
  -- The values of a deferred trigger are allocated only after its commit, so the reserve may be unused only by name.
  IF is_possible AND may_refuse AND NOT is_suspended THEN
    SELECT k.first = (multimaster.sequence_now(sequence_oid)).next INTO is_possible
    FROM multimaster.sequence_run k WHERE k.sequence = sequence_oid;
  END IF;
  IF NOT is_possible THEN
    RAISE EXCEPTION 'could not move sequence % because it is in use', sequence_oid
      USING ERRCODE = 'serialization_failure';
  END IF;
  PERFORM multimaster.continue_at(sequence_oid, place, is_suspended);
END
$function$;

-- Makes this node the front without a handover, by beginning a block above all used ones. Returns the allocation
-- messages, or null if the sequence would have to move but is in use.
CREATE OR REPLACE FUNCTION multimaster.overtake(relation regclass) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  own integer := multimaster.own_node();
BEGIN
  PERFORM pg_sequence_last_value(relation);
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation FOR UPDATE;
  IF NOT {{is_above_used}} THEN PERFORM multimaster.move_ahead(ARRAY[relation::oid]); END IF;
  IF NOT {{is_above_used}} THEN RETURN NULL; END IF;
  UPDATE multimaster.sequence_block b SET used = true WHERE b.sequence = relation AND b.node = own;
  PERFORM multimaster.note_run(relation, k.first) FROM multimaster.sequence_run k WHERE k.sequence = relation;
  RETURN jsonb_build_array(multimaster.told_values(relation, ARRAY[0, own], false))::text;
END
$function$;

-- Returns those of "relations" for which move_ahead() should give this node a new block. That is the case if:
--
-- - the node has no block, or
-- - another node uses a higher block, and this node is very far behind or has taken enough values from its own.
CREATE OR REPLACE FUNCTION multimaster.lagging_sequences(relations oid[]) RETURNS SETOF oid
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
  SELECT k.sequence::oid
  FROM multimaster.sequence_run k JOIN pg_sequence s ON s.seqrelid = k.sequence, multimaster.own_node() own,
  LATERAL (
    SELECT max(upper(b.held)) AS top, count(*) FILTER (WHERE b.node <> 0) AS nodes,
      range_agg(b.held) FILTER (WHERE b.node = own) AS held, bool_or(b.node = own AND b.used) AS used,
      max(upper(b.held)) FILTER (WHERE b.node NOT IN (0, own) AND b.used) AS front
    FROM multimaster.sequence_block b WHERE b.sequence = k.sequence
  ) b, LATERAL (
    SELECT CASE WHEN s.seqincrement > 0 THEN s.seqmax ELSE -s.seqmin::numeric END AS high,
      abs(s.seqincrement::numeric) * multimaster.block_length(k.sequence, 0) AS length
    -- This condition eliminates most sequences before block_length() is called.
    WHERE (b.held @> k.first) IS NOT TRUE OR b.front > upper(b.held)
  ) p
  WHERE k.sequence = ANY (relations) AND CASE
      WHEN (p.high - b.top > 64 * p.length) IS NOT TRUE THEN false
      WHEN (b.held @> k.first) IS NOT TRUE OR b.front - upper(b.held) > {{max_lag}} * b.nodes * p.length THEN true
      -- Do not give this node another block until the sequence has moved into the block that it got last.
      WHEN b.used AND b.held @> numrange(k.first, upper(b.held)) THEN p.length
        <= {{values_per_taken}} * (pg_sequence_last_value(k.sequence) * sign(s.seqincrement::numeric) - k.first)
    END AND k.filenode = pg_relation_filenode(k.sequence) AND {{is_ordered(k.sequence)}}
    AND NOT EXISTS (
      SELECT FROM multimaster.sequence_suspension u WHERE u.sequence = k.sequence AND u.resume_at IS NOT NULL)
$function$;

-- For each sequence, gives this node a new block above all other blocks. Returns the allocation messages.
--
-- - An idle sequence is locked, and moved into the new block in this transaction. The block is marked as unused.
-- - A sequence that is in use cannot be locked, so enter_block() moves it after the commit. The block is marked as
--   used.
CREATE OR REPLACE FUNCTION multimaster.move_ahead(relations oid[]) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $function$
DECLARE
  own integer := multimaster.own_node();
  sequence_oid regclass;
  file oid;
  first numeric;
  now record;
  block nummultirange;
  kept numrange;
  room numrange;
  is_idle boolean;
  reported jsonb;
BEGIN
  FOREACH sequence_oid IN ARRAY relations LOOP
    BEGIN
      file := pg_relation_filenode(sequence_oid);
      is_idle := multimaster.lock_idle_sequence(sequence_oid);
      PERFORM FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node IN (0, own) FOR UPDATE;
      now := multimaster.sequence_now(sequence_oid);
      first := (SELECT k.first FROM multimaster.sequence_run k WHERE k.sequence = sequence_oid AND k.filenode = file);
      block := (SELECT b.held FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node = own);
      kept := (SELECT r FROM unnest(block) r WHERE r @> first AND NOT is_idle);
      room := multimaster.free_values(sequence_oid,
        multimaster.block_length(sequence_oid, CASE WHEN is_idle THEN 0 ELSE div(now.next - first, now.step) END));
      IF first IS NULL OR room IS NULL OR (is_idle OR now.next > first AND {{has_margin(kept, 1)}}) IS NOT TRUE THEN
        RAISE lock_not_available;
      END IF;
      kept := coalesce(kept, 'empty');
      UPDATE multimaster.sequence_block b SET held = b.held + (coalesce(block, '{}') - multirange(kept))
      WHERE b.sequence = sequence_oid AND b.node = 0;
      INSERT INTO multimaster.sequence_block VALUES (sequence_oid, own, nummultirange(kept, room), NOT is_idle)
      ON CONFLICT (sequence, node) DO UPDATE SET (held, used) = (excluded.held, excluded.used);
      IF is_idle THEN PERFORM multimaster.put_sequence_to(sequence_oid, lower(room), true); END IF;
      reported := coalesce(reported, '[]') || multimaster.told_values(sequence_oid, ARRAY[0, own], false);
    -- The sequence is skipped for now. The next call of lagging_sequences() returns it again.
    EXCEPTION WHEN lock_not_available THEN NULL;
    END;
  END LOOP;
  RETURN reported::text;
END
$function$;

-- Moves the sequence into its new block, after move_ahead() has committed. Nothing is sent to the other nodes.
CREATE OR REPLACE FUNCTION multimaster.enter_block(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $function$
DECLARE
  held nummultirange;
  first numeric;
  block numrange;
  place numeric;
BEGIN
  PERFORM pg_sequence_last_value(relation);
  SELECT b.held, k.first INTO held, first
  FROM multimaster.sequence_block b JOIN multimaster.sequence_run k USING (sequence)
  WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used
    AND k.filenode = pg_relation_filenode(relation) FOR UPDATE;
  block := (SELECT r FROM unnest(held) r WHERE r @> first);
  place := (SELECT max(lower(r)) FROM unnest(held) r WHERE r >> block);
  IF multimaster.skip_to(relation, block, place) THEN PERFORM multimaster.note_run(relation, place); END IF;
END
$function$;

-- @define handover_variables
own integer := multimaster.own_node();
file oid := pg_relation_filenode(sequence_oid);
is_suspended boolean := multimaster.resume_position(sequence_oid) IS NOT NULL;
block nummultirange;
rest nummultirange;

-- @define read_rest
-- Reads this node's block and the values that remain in it, after the node's row has been locked.
SELECT b.held, CASE WHEN NOT is_suspended THEN multimaster.rest_of_block(sequence_oid, file)
  WHEN p IS NOT NULL THEN b.held * nummultirange(numrange(p, NULL)) END
INTO block, rest FROM multimaster.sequence_block b, multimaster.resume_position(sequence_oid) p
WHERE b.sequence = sequence_oid AND b.node = own AND {{is_ordered(sequence_oid)}};

-- @define can_resume_at(place)
-- shift_sequence() leaves is_called set, so the value before the position must lie within the bounds.
EXISTS (SELECT FROM multimaster.sequence_range(sequence_oid) r WHERE {{place}} - r.step >= r.low)

-- @define is_above_used
-- Whether this node's run lies in its block, and above the used blocks of all other nodes.
EXISTS (
  SELECT FROM multimaster.sequence_block b JOIN multimaster.sequence_run k USING (sequence)
  WHERE b.sequence = relation AND b.node = own AND b.held @> k.first AND NOT EXISTS (
    SELECT FROM multimaster.sequence_block o
    WHERE o.sequence = relation AND o.node <> own AND o.used AND upper(o.held) > k.first))

-- @define values_per_taken
-- Limits the waste of sequence values: a node may allocate at most this many values for each one that it uses. With 3,
-- a node abandons a block only after it has used a third as many values as an initial block contains.
3

-- @define max_lag
-- How far a node's block may fall behind the highest used block before the node abandons it, even if it is unused. The
-- unit is the size of an initial block times the number of nodes. The abandoned values are few compared with those that
-- the other nodes have allocated meanwhile.
32

-- @define is_ordered(sequence)
-- Whether the sequence is divided into blocks, and would return its values in order on a single server.
EXISTS (
  SELECT FROM pg_sequence o WHERE o.seqrelid = {{sequence}} AND o.seqcache = 1 AND NOT o.seqcycle
    AND NOT {{is_interleaved(o.seqrelid)}})
