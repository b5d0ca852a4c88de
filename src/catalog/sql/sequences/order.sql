-- Keeps the values of a sequence in time order across nodes, by moving the blocks of blocks.sql. Uniqueness does not
-- depend on this file. In names, the "front" is the node with the highest used block, and a "reserve" is an unused
-- block.
--
-- Before a node takes a value, it asks for a handover: it gets the rest of the highest used block, and gives its own
-- unused block in exchange. No value is skipped that way. Without a handover, the node uses its own block. If another
-- node uses a higher block, the node eventually moves to a new block above it. Moving wastes the rest of the old block,
-- so the node first takes enough values from it (docs/internals/sequences.md).
--
-- The proxy calls these functions in transactions of its own (sequences/sequence-order.ts).

-- @install

-- Returns the node that could hand over its block to node "asker". That is the node with the highest used block. If no
-- block has been used yet, it is the node with the lowest block. Returns null if that node is the asker itself, or if
-- the asker has no block to give in exchange.
CREATE OR REPLACE FUNCTION multimaster.front_for(relation regclass, asker integer) RETURNS integer
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT f.node FROM multimaster.sequence_block a, (
      SELECT b.node, b.held FROM multimaster.sequence_block b
      WHERE b.sequence = relation AND b.node <> 0 AND NOT isempty(b.held)
      ORDER BY b.used DESC, CASE WHEN b.used THEN -upper(b.held) ELSE lower(b.held) END LIMIT 1
    ) f
    WHERE a.sequence = relation AND a.node = asker AND f.node <> asker AND NOT isempty(a.held)
      AND {{is_ordered(relation)}});
END
$function$;

-- Finds the sequences for which this node could request a handover, and returns each with the node to ask. "target" is
-- the name of a sequence, or of a table that uses sequences, as written in a client's statement.
CREATE OR REPLACE FUNCTION multimaster.find_fronts(target text) RETURNS TABLE (sequence text, node integer)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
  parts name[] := parse_ident(target);
  relations oid[] := ARRAY(
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relname = parts[cardinality(parts)] AND c.relpersistence <> 't'
      AND n.nspname = coalesce(parts[cardinality(parts) - 1], n.nspname) LIMIT 4);
  relation regclass;
BEGIN
  -- The client's search_path is not known here, so an unqualified name matches in every schema. With many matches, as
  -- with one schema for each tenant, no handover is attempted.
  IF cardinality(relations) > 3 THEN RETURN; END IF;
  relations := relations || ARRAY(SELECT a.relid::oid FROM unnest(relations) r, pg_partition_ancestors(r) a);
  FOR relation IN
    SELECT unnest(relations)
    UNION SELECT d.objid FROM pg_depend d
    WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = ANY (relations) AND d.deptype = 'i'
      AND d.classid = 'pg_class'::regclass
    UNION SELECT d.refobjid FROM pg_attrdef a, LATERAL (
      SELECT * FROM pg_depend d WHERE d.classid = a.tableoid AND d.objid = a.oid OFFSET 0) d
    WHERE a.adrelid = ANY (relations) AND d.refclassid = 'pg_class'::regclass
  LOOP
    node := multimaster.front_for(relation, multimaster.own_node());
    CONTINUE WHEN node IS NULL;
    sequence := relation::text;
    RETURN NEXT;
  END LOOP;
END
$function$;

-- Whether a deferrable trigger rules out handovers. Sequence values that such a trigger takes are allocated to this
-- node only after the commit. By then, a handover could have given their block to another node.
--
-- "only_temporary" means that no permanent table has such a trigger, so pg_trigger need not be read in full.
CREATE OR REPLACE FUNCTION multimaster.forbids_handovers(only_temporary boolean) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF NOT only_temporary THEN RETURN {{defers_triggers}}; END IF;
  RETURN EXISTS (
    SELECT FROM pg_namespace n,
      LATERAL (SELECT * FROM pg_depend WHERE refclassid = n.tableoid AND refobjid = n.oid OFFSET 0) d,
      LATERAL (SELECT * FROM pg_trigger WHERE tgrelid = d.objid OFFSET 0) t
    WHERE n.nspname ~ '^pg_temp_' AND d.classid = 'pg_class'::regclass AND t.tgdeferrable AND NOT t.tgisinternal);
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

-- Turns the rest of this node's used block into an unused block, which it can exchange in a handover. Returns the
-- allocation messages, or null if the sequence is in use or no handover is possible.
CREATE OR REPLACE FUNCTION multimaster.make_reserve(relation regclass) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  own integer := multimaster.own_node();
  file oid := pg_relation_filenode(relation);
  block nummultirange;
  rest nummultirange;
BEGIN
  IF NOT multimaster.lock_idle_sequence(relation) THEN RETURN NULL; END IF;
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node IN (0, own) FOR UPDATE;
  rest := multimaster.rest_of_block(relation, file);
  IF rest IS NULL OR multimaster.front_for(relation, own) IS NULL THEN RETURN NULL; END IF;
  SELECT b.held INTO block FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = own;
  UPDATE multimaster.sequence_block b
  SET used = b.node = 0, held = CASE b.node WHEN 0 THEN b.held + (block - rest) ELSE rest END
  WHERE b.sequence = relation AND b.node IN (0, own);
  PERFORM multimaster.put_sequence_to(relation, lower(rest), true);
  RETURN jsonb_build_array(multimaster.told_values(relation, ARRAY[0, own], false))::text;
END
$function$;

-- Exchanges the rest of this node's block for the recipient's unused block. Returns the allocation messages, or null if
-- this node declines the handover.
CREATE OR REPLACE FUNCTION multimaster.hand_over(sequence_oid regclass, recipient integer) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  own integer := multimaster.own_node();
  file oid := pg_relation_filenode(sequence_oid);
  block nummultirange;
  reserve nummultirange;
  rest nummultirange;
BEGIN
  IF multimaster.front_for(sequence_oid, recipient) IS DISTINCT FROM own THEN RETURN NULL; END IF;
  -- Decline the handover if several transactions, or a long-running one, use the sequence. The handover would have to
  -- wait for its lock on the sequence, and every nextval() would queue behind it.
  IF (SELECT count(*) FILTER (WHERE l.mode <> 'AccessShareLock') > 2 OR bool_or(
      (SELECT a.xact_start FROM pg_stat_get_activity(l.pid) a WHERE l.pid IS NOT NULL)
        < now() - current_setting('lock_timeout')::interval)
    FROM {{other_transaction_locks}})
  THEN RETURN NULL; END IF;
  IF NOT multimaster.try_lock_sequence(sequence_oid) THEN RETURN NULL; END IF;
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node IN (0, own, recipient)
  FOR UPDATE;
  IF multimaster.front_for(sequence_oid, recipient) IS DISTINCT FROM own THEN RETURN NULL; END IF;
  rest := multimaster.rest_of_block(sequence_oid, file);
  SELECT b.held INTO block FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node = own;
  SELECT b.held INTO reserve FROM multimaster.sequence_block b
  WHERE b.sequence = sequence_oid AND b.node = recipient AND NOT b.used;
  IF rest IS NULL OR reserve IS NULL THEN RETURN NULL; END IF;
  UPDATE multimaster.sequence_block b SET used = b.node <> own,
    held = CASE b.node WHEN 0 THEN b.held + (block - rest) WHEN own THEN reserve ELSE rest END
  WHERE b.sequence = sequence_oid AND b.node IN (0, own, recipient);
  PERFORM multimaster.put_sequence_to(sequence_oid, multimaster.own_place(sequence_oid), true);
  RETURN jsonb_build_array(multimaster.told_values(sequence_oid, ARRAY[0, own, recipient], false)
    || jsonb_build_object('recipient', recipient))::text;
END
$function$;

-- Moves the recipient's sequence into the block that it gets in a handover. Replay calls this before divide_values()
-- stores the blocks. If a client's transaction is using the sequence, the handover fails instead of waiting, because a
-- blocked replay would get that transaction aborted.
CREATE OR REPLACE FUNCTION multimaster.receive_values(sequence_oid regclass, recipient integer, blocks jsonb)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF recipient <> multimaster.own_node() THEN RETURN; END IF;
  IF NOT multimaster.lock_idle_sequence(sequence_oid) THEN
    RAISE EXCEPTION 'could not move sequence % because it is in use', sequence_oid
      USING ERRCODE = 'serialization_failure';
  END IF;
  PERFORM multimaster.put_sequence_to(sequence_oid, lower((b ->> 1)::nummultirange), true)
  FROM jsonb_array_elements(blocks) b WHERE (b ->> 0)::integer = recipient;
END
$function$;

DROP FUNCTION IF EXISTS multimaster.overtaken_sequences();
DROP FUNCTION IF EXISTS multimaster.lagging_sequences();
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
  told jsonb;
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
      told := coalesce(told, '[]') || multimaster.told_values(sequence_oid, ARRAY[0, own], false);
    -- The sequence is skipped for now. The next call of lagging_sequences() returns it again.
    EXCEPTION WHEN lock_not_available THEN NULL;
    END;
  END LOOP;
  RETURN told::text;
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
    AND NOT EXISTS (SELECT FROM multimaster.sequence steps WHERE steps.sequence = o.seqrelid))
