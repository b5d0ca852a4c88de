-- Allocates new blocks for a node whose sequence nears or has passed the end of its block (blocks.sql). The proxy calls
-- extend_values() and extend_owned() in transactions of its own (features/sequences/blocks/sequence-keeper.ts). Both
-- return the allocation messages for the other nodes, or null if there is nothing to do.

-- @install

-- Extends this node's sequence block. If another node uses the values that follow the block, this node's sequence
-- instead jumps to a value beyond the blocks of all nodes.
CREATE OR REPLACE FUNCTION multimaster.extend_values(relation regclass, nodes integer[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
DECLARE
  own multimaster.sequence_block;
  run multimaster.sequence_run;
  now record;
  room numrange;
  reported jsonb;
BEGIN
  -- SKIP LOCKED leaves the work to a session that is already extending the block.
  SELECT * INTO run FROM multimaster.sequence_run k
  WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation) AND {{has_unallocated_values(k)}}
  FOR UPDATE SKIP LOCKED;
  IF NOT FOUND THEN RETURN NULL; END IF;
  -- Every allocation writes the row of the pseudo-node 0. Locking that row keeps other nodes from allocating the values
  -- chosen below while the sequence moves to them.
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = 0 FOR UPDATE;
  now := multimaster.sequence_now(relation);
  SELECT * INTO own FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node();
  IF now.next <= run.first OR NOT own.used AND own.held @> numrange(run.first, now.next, '[]') THEN RETURN NULL; END IF;
  room := multimaster.room_after(relation, run.first, now.next);
  IF own.held @> room OR EXISTS (
    SELECT FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node <> multimaster.own_node() AND b.used AND b.held && room
  ) THEN
    -- The size of the new block depends on how many values were consumed. Count only up to the end of the old block,
    -- because the sequence may have jumped far beyond it without consuming values. That happens if an earlier
    -- transaction moved the sequence and then rolled back, which does not undo setval().
    room := multimaster.free_values(relation, multimaster.block_length(relation,
      div(least(now.next, upper(own.held)) - run.first, now.step)));
    IF room IS NULL THEN RETURN NULL; END IF;
    PERFORM multimaster.leave_block(relation, run.first, lower(room));
    run.first := lower(room);
  END IF;
  reported := multimaster.take_values(relation, room, true, nodes, false);
  PERFORM multimaster.note_run(relation, run.first);
  RETURN jsonb_build_array(reported)::text;
END
$function$;

-- Moves the sequence out of its current block, to the position "place". "first" is a position in the current block.
CREATE OR REPLACE FUNCTION multimaster.leave_block(relation regclass, first numeric, place numeric) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  block numrange := (
    SELECT r FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND r @> first
  );
BEGIN
  -- While this transaction waits for the sequence's lock, every nextval() waits behind it. If the block still has
  -- values, those calls could proceed, so give up sooner.
  IF block @> now.next THEN PERFORM set_config('lock_timeout', '100ms', true); END IF;
  IF NOT multimaster.try_lock_sequence(relation) THEN
    IF multimaster.skip_to(relation, block, place) THEN RETURN; END IF;
    PERFORM multimaster.lock_sequence(relation);
  END IF;
  now := multimaster.sequence_now(relation);
  PERFORM multimaster.put_sequence_to(relation, place, true);
  -- The rest of the old block is released, so that any node can allocate it.
  UPDATE multimaster.sequence_block b SET held = b.held - nummultirange(block * numrange(now.next, NULL))
  WHERE b.sequence = relation AND b.node = multimaster.own_node() AND block @> now.next;
END
$function$;

-- Calls extend_values() for every sequence that may supply values to the table. The proxy does this after a duplicate
-- key error. "unowned" lists the sequences that belong to no table, and so may serve any table.
CREATE OR REPLACE FUNCTION multimaster.extend_owned(schema text, name text, nodes integer[], unowned oid[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner regclass := to_regclass(format('%I.%I', schema, name));
  tables oid[] := owner::oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(owner));
  relation regclass;
  reported jsonb;
BEGIN
  FOR relation IN
    SELECT k.sequence FROM multimaster.sequence_run k
    WHERE k.sequence = ANY (unowned || ARRAY(
      SELECT d.objid FROM pg_depend d
      WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = ANY (tables) AND d.classid = 'pg_class'::regclass))
    UNION
    SELECT k.sequence FROM pg_attrdef a, LATERAL (
      SELECT * FROM pg_depend d WHERE d.classid = a.tableoid AND d.objid = a.oid OFFSET 0) d, multimaster.sequence_run k
    WHERE a.adrelid = ANY (tables) AND d.refclassid = 'pg_class'::regclass AND k.sequence = d.refobjid
  LOOP
    reported := coalesce(reported, '[]') || coalesce(multimaster.extend_values(relation, nodes)::jsonb, '[]');
  END LOOP;
  RETURN nullif(reported, '[]')::text;
END
$function$;

-- Whether the transaction may have taken sequence values that are not yet allocated to this node. This check is for a
-- transaction without a transaction ID. Such a transaction may still have called nextval(), which assigns an ID only in
-- the few calls that write WAL. "candidates" lists the sequences that the transaction can have used, or is null for
-- all.
CREATE OR REPLACE FUNCTION multimaster.has_unclaimed_values(candidates oid[]) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation oid;
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.sequence_run) THEN RETURN false; END IF;
  FOREACH relation IN ARRAY coalesce(candidates, multimaster.touched_sequences()) LOOP
    -- touched_sequences() also finds the uses that no counter shows, such as that of a cached value.
    CONTINUE WHEN candidates IS NOT NULL AND pg_stat_get_xact_blocks_fetched(relation) = 0;
    PERFORM FROM multimaster.sequence_run k WHERE k.sequence = relation
      AND CASE WHEN k.filenode <> pg_relation_filenode(relation) OR NOT {{is_latest_run(k)}} THEN true
        ELSE {{has_unallocated_values(k)}} END;
    IF FOUND THEN RETURN true; END IF;
  END LOOP;
  RETURN false;
END
$function$;

-- @define has_unallocated_values(run)
-- Whether a sequence has returned values that may have to be allocated to this node. `run` is the sequence's row in
-- multimaster.sequence_run. Its columns quiet_low and quiet_high bound the values that need no new allocation.
(
  SELECT CASE WHEN {{run}}.ascending THEN v ELSE -v::numeric END >= {{run}}.first
    AND (v BETWEEN {{run}}.quiet_low AND {{run}}.quiet_high) IS NOT TRUE
  FROM pg_sequence_last_value({{run}}.sequence) v)
