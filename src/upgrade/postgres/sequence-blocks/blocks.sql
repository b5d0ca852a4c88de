-- Proxies before SINCE_0_11 divide the values of each sequence among the nodes in blocks. The files of this folder do
-- the same beside such a proxy, and until conversion.sql has run (docs/internals/sequence-blocks.md).
--
-- A sequence keeps the definition that its owner gave it. The table sequence_block, which is equal on all nodes, has
-- each node's ranges in its column "held". There is one row for each node, so concurrent allocations conflict like
-- updates of a row.
--
-- nextval() is local, and does not check the blocks. At COMMIT, claim_values() checks the sequences that the
-- transaction has used. Usually their values lie in the node's block, and nothing needs to be done. With its first
-- value a block becomes _used_: the transaction records that, and sends the record with its changes. A node may take
-- the values of another node's unused block, and that node then gets a block further ahead. A sequence that only one
-- node uses therefore has no gaps.
--
-- Near the end of a block, the proxy allocates the next one in a separate transaction (renewal.sql). If another node
-- uses the values that follow, the sequence continues beyond all blocks.
--
-- The files of this folder use these terms:
--
-- - A _position_ is a value times the sign of the increment, so positions always ascend. They are of type numeric,
--   which cannot overflow. Ranges exclude their upper bound, so adjacent ranges merge.
-- - The _run_ is the gapless series of values that this server is returning. The local table sequence_run has its
--   start.
-- - The _quiet range_ is the range of values for which a COMMIT has nothing to allocate or send.
-- - An _allocation message_ carries changed rows of sequence_block to the other nodes. In names, "claim" means
--   allocate.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.sequence_block (
  sequence regclass,
  node integer,
  held nummultirange NOT NULL,
  used boolean NOT NULL,
  PRIMARY KEY (sequence, node)
);
SELECT multimaster.set_comment('multimaster.sequence_block', NULL,
  'The values allocated to each node, equal on all nodes. Node 0 has the values that no node may return.');

CREATE TABLE IF NOT EXISTS multimaster.sequence_run (
  sequence regclass PRIMARY KEY,
  filenode oid NOT NULL,
  ascending boolean NOT NULL,
  first numeric NOT NULL,
  quiet_low bigint,
  quiet_high bigint
);
SELECT multimaster.set_comment('multimaster.sequence_run', NULL,
  'The gapless run of values that this server returns, from "first" on.');
SELECT multimaster.set_comment('multimaster.sequence_run', 'filenode',
  'If the sequence has a different filenode, it was restarted, and this row is obsolete.');
SELECT multimaster.set_comment('multimaster.sequence_run', 'quiet_low',
  'Values from quiet_low to quiet_high need no allocation at COMMIT.');

-- Rounds "value" to a number of the form origin + k * step: up if "step" is positive, and down if it is negative.
CREATE OR REPLACE FUNCTION multimaster.next_in_class(value numeric, origin numeric, step numeric) RETURNS numeric
LANGUAGE sql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
  SELECT origin
    + step * (div(value - origin, step) + CASE WHEN sign(mod(value - origin, step)) = sign(step) THEN 1 ELSE 0 END)
$function$;

-- Returns the definition of a sequence as positions (values times the sign of the increment).
CREATE OR REPLACE FUNCTION multimaster.sequence_range(
  relation regclass, OUT sign integer, OUT step numeric, OUT start numeric, OUT low numeric, OUT high numeric
) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  SELECT sign(s.seqincrement), abs(s.seqincrement::numeric), s.seqstart::numeric * sign(s.seqincrement::numeric),
    CASE WHEN s.seqincrement > 0 THEN s.seqmin ELSE -s.seqmax::numeric END,
    CASE WHEN s.seqincrement > 0 THEN s.seqmax ELSE -s.seqmin::numeric END
  INTO STRICT sign, step, start, low, high FROM pg_sequence s WHERE s.seqrelid = relation;
END
$function$;

-- Like sequence_range(), but also reads the current state, which costs much more. "next" is the position that nextval()
-- would return if the sequence had no bounds.
CREATE OR REPLACE FUNCTION multimaster.sequence_now(
  relation regclass, OUT sign integer, OUT step numeric, OUT start numeric, OUT low numeric, OUT high numeric,
  OUT next numeric, OUT called boolean
) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  last bigint;
BEGIN
  SELECT * INTO sign, step, start, low, high FROM multimaster.sequence_range(relation);
  SELECT s.last_value, s.is_called INTO last, called FROM multimaster.read_sequence(relation) s;
  next := last::numeric * sign + CASE WHEN called THEN step ELSE 0 END;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.own_node() RETURNS integer
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (SELECT i.node_id FROM multimaster.installation i LIMIT 1);
END
$function$;

-- Returns the number of values in a new block, for a node that has taken "used" values without a gap. Blocks grow with
-- use so that allocations are rare, but are limited to a small fraction of the sequence's range.
CREATE OR REPLACE FUNCTION multimaster.block_length(relation regclass, used numeric) RETURNS numeric
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  s pg_sequence;
  step numeric;
  values numeric;
  first numeric;
BEGIN
  SELECT * INTO STRICT s FROM pg_sequence WHERE seqrelid = relation;
  step := abs(s.seqincrement::numeric);
  values := div(CASE WHEN s.seqcycle THEN s.seqmax::numeric - s.seqmin
    WHEN s.seqincrement > 0 THEN s.seqmax::numeric - s.seqstart ELSE s.seqstart::numeric - s.seqmin END, step);
  first := least(greatest(div({{initial_block_span}}, step), {{initial_block_values}}), div(values, 512));
  RETURN greatest(1, least(greatest(2 * used, first), div(values, 64)));
END
$function$;

-- Records in sequence_run that this server returns consecutive values from position "first" on. Must be called after a
-- change of the node's blocks or of the sequence's definition.
--
-- Also computes quiet_low and quiet_high, between which a value needs no allocation at COMMIT. That range ends before
-- the last quarter of the block, so that the next block is allocated in time.
CREATE OR REPLACE FUNCTION multimaster.note_run(relation regclass, first numeric) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} SET jit = off AS $function$
DECLARE
  now record := multimaster.sequence_range(relation);
  until numeric := (
    SELECT upper(r) - 1 FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used AND r @> first
  );
  -- The position of an exhausted sequence may not fit into bigint.
  since numeric := CASE WHEN first <= now.high THEN first END;
BEGIN
  IF until < now.high THEN
    until := until - now.step * div(multimaster.block_length(relation,
      div(greatest((multimaster.sequence_now(relation)).next - first, 0), now.step)), 4);
  END IF;
  INSERT INTO multimaster.sequence_run AS k VALUES (relation, pg_relation_filenode(relation), now.sign > 0, first,
    CASE WHEN now.sign > 0 THEN since ELSE -until END, CASE WHEN now.sign > 0 THEN until ELSE -since END)
  ON CONFLICT (sequence) DO UPDATE SET (filenode, ascending, first, quiet_low, quiet_high)
    = (excluded.filenode, excluded.ascending, excluded.first, excluded.quiet_low, excluded.quiet_high);
  UPDATE multimaster.sequence_suspension s SET resume_at = NULL
  WHERE s.sequence = relation AND s.resume_at IS NOT NULL AND s.first <> note_run.first;
END
$function$;

-- Moves this server's sequence so that its next value is at position "place". A null place exhausts the sequence.
-- is_called is set wherever possible, which distinguishes a moved sequence from one that a user has restarted.
--
-- "is_alone" means that no other session can use the sequence, so setval() is enough. Otherwise the move uses ALTER
-- SEQUENCE, which waits for all transactions that have used the sequence, takes effect at commit, and discards the
-- values that sessions have cached.
CREATE OR REPLACE FUNCTION multimaster.put_sequence_to(relation regclass, place numeric, is_alone boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_range(relation);
  next numeric := coalesce(place, now.high + now.step);
  called boolean := next - now.step >= now.low;
  last bigint := now.sign * least(CASE WHEN called THEN next - now.step ELSE next END, now.high);
BEGIN
  IF NOT is_alone THEN
    PERFORM multimaster.execute_keeping_plans(format('ALTER SEQUENCE %s RESTART WITH %s', relation, last));
  END IF;
  IF called OR is_alone THEN PERFORM multimaster.set_position(relation, last, called); END IF;
  PERFORM multimaster.note_run(relation, next);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.put_sequence_to(relation regclass, place numeric) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.put_sequence_to(relation, place, false)
$function$;

-- Returns an unallocated range of up to "length" values, or null if there is none. The range lies beyond all blocks if
-- possible, and otherwise in the widest gap between them.
CREATE OR REPLACE FUNCTION multimaster.free_values(relation regclass, length numeric) RETURNS numrange
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  held nummultirange := (SELECT coalesce(range_agg(r), '{}') FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation);
  free nummultirange := nummultirange(numrange(now.low, now.high + 1)) - held;
  place numeric := multimaster.next_in_class(coalesce(upper(held), now.start), now.next, now.step);
BEGIN
  IF place > now.high THEN
    SELECT p INTO place FROM unnest(free) r, multimaster.next_in_class(lower(r), now.next, now.step) p
    WHERE r @> p ORDER BY upper(r) - p DESC LIMIT 1;
  END IF;
  RETURN (SELECT r * numrange(place, place + now.step * length) FROM unnest(free) r WHERE r @> place);
END
$function$;

-- Fails with 40001 if "wanted" overlaps a block that a node has begun to use. The blocks of "nodes" are ignored.
CREATE OR REPLACE FUNCTION multimaster.refuse_used(relation regclass, wanted nummultirange, nodes integer[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF EXISTS (
    SELECT FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node <> ALL (nodes) AND b.used AND b.held && wanted
  ) THEN
    RAISE EXCEPTION 'could not serialize access due to concurrent use of a sequence'
      USING ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.',
        DETAIL = format('Another node has taken the same values of sequence %s.', relation);
  END IF;
END
$function$;

-- During replay and before the vote, refuses an allocation that overlaps another node's used block.
CREATE OR REPLACE FUNCTION multimaster.check_blocks(relation regclass, blocks jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told integer[] := ARRAY(SELECT (b ->> 0)::integer FROM jsonb_array_elements(blocks) b);
BEGIN
  -- The nodes' ranges of an interleaved sequence overlap by design.
  IF {{is_interleaved(relation)}} THEN RETURN; END IF;
  PERFORM multimaster.refuse_used(relation, (t ->> 1)::nummultirange - coalesce(b.held, '{}'), told || 0)
  FROM jsonb_array_elements(blocks) t
    LEFT JOIN multimaster.sequence_block b ON b.sequence = relation AND b.node = (t ->> 0)::integer
  WHERE (t ->> 0)::integer <> 0 AND (t ->> 2)::boolean;
END
$function$;

-- Allocates the range "taken" to this node, and returns the allocation message for the other nodes. Each other node
-- gets a new block if it has none, or if its unused block overlaps the range. "is_fresh" discards all earlier blocks.
--
-- Every allocation writes the row of the pseudo-node 0, so that two concurrent allocations conflict.
CREATE OR REPLACE FUNCTION multimaster.take_values(relation regclass, taken numrange, is_used boolean, nodes integer[],
  is_fresh boolean) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} SET jit = off AS $function$
DECLARE
  own integer := multimaster.own_node();
  low numeric := (multimaster.sequence_range(relation)).low;
  length numeric := multimaster.block_length(relation, 0);
  changed integer[] := ARRAY[0, own];
  other integer;
BEGIN
  IF is_fresh THEN DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation; END IF;
  INSERT INTO multimaster.sequence_block AS b
  VALUES (relation, 0, nummultirange(numrange(least(low, lower(taken)), lower(taken))), true)
  ON CONFLICT (sequence, node) DO UPDATE SET used = true;
  {{refuse_converted}}
  -- Check the range again under a lock. Another node may have allocated or begun to use these values after the caller
  -- chose them.
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.held && taken FOR UPDATE;
  PERFORM multimaster.refuse_used(relation, nummultirange(taken), ARRAY[own]);
  INSERT INTO multimaster.sequence_block AS b VALUES (relation, own, nummultirange(taken), is_used)
  ON CONFLICT (sequence, node) DO UPDATE SET held = b.held + excluded.held, used = b.used OR is_used;
  FOREACH other IN ARRAY nodes LOOP
    CONTINUE WHEN other = own OR EXISTS (
      SELECT FROM multimaster.sequence_block b
      WHERE b.sequence = relation AND b.node = other AND (b.used OR NOT isempty(b.held) AND NOT b.held && taken)
    );
    changed := changed || other;
    DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = other;
    INSERT INTO multimaster.sequence_block
    VALUES (relation, other, coalesce(nummultirange(multimaster.free_values(relation, length)), '{}'), false);
  END LOOP;
  RETURN multimaster.told_values(relation, changed, is_fresh);
END
$function$;

-- Builds the allocation message that carries the blocks of "nodes". divide_values() replays it.
CREATE OR REPLACE FUNCTION multimaster.told_values(relation regclass, nodes integer[], is_fresh boolean) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} SET jit = off AS $function$
  SELECT jsonb_build_object('sequence', relation::text, 'fresh', is_fresh,
    'blocks', jsonb_agg(jsonb_build_array(b.node, b.held::text, b.used) ORDER BY b.node))
  FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = ANY (nodes)
$function$;

-- Checks the values that the transaction has taken from one sequence, and allocates them if necessary. "moved" is true
-- if the transaction has called setval(). Returns null if there is nothing to do, and otherwise one of these:
--
-- - An allocation message, which must be sent to the other nodes. It has the key "unordered" if the values were taken
--   without a handover.
-- - "lost": another node uses these values.
-- - "due": the next block should be allocated.
-- - "apart": the proxy must repeat this call in a separate transaction.
CREATE OR REPLACE FUNCTION multimaster.claim(relation regclass, moved boolean, nodes integer[]) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own multimaster.sequence_block;
  run multimaster.sequence_run;
  now record;
  gone numrange;
  was_set boolean := moved;
  is_taken boolean;
  settled jsonb;
  unordered jsonb := '{}';
BEGIN
  PERFORM FROM multimaster.sequence_run k
  WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation) AND NOT moved
    AND pg_sequence_last_value(relation) BETWEEN k.quiet_low AND k.quiet_high AND {{is_latest_run(k)}};
  IF FOUND OR (SELECT c.relpersistence = 't' OR c.relnamespace = pg_my_temp_schema() FROM pg_class c
    WHERE c.oid = relation LIMIT 1)
  THEN
    RETURN NULL;
  END IF;
  IF {{is_interleaved(relation)}} THEN
    RETURN CASE WHEN EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation)
      AND pg_sequence_last_value(relation) IS NOT NULL THEN multimaster.claim_steps(relation) END;
  END IF;
  -- This call locks the sequence, so that no other transaction can move it with ALTER SEQUENCE from here on.
  PERFORM pg_sequence_last_value(relation);
  -- If the current run has no values yet, the transaction's values came from a run that a handover has checked. The
  -- commit then need not wait for that handover's locks.
  PERFORM FROM multimaster.sequence_run k JOIN multimaster.sequence_suspension s USING (sequence, filenode),
    multimaster.sequence_range(relation) r
  WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation) AND NOT moved AND {{is_latest_run(k)}}
    AND pg_sequence_last_value(relation)::numeric * r.sign + r.step = k.first;
  IF FOUND THEN RETURN NULL; END IF;
  -- At these isolation levels, the snapshot may not show the node's current block. So the proxy must allocate the
  -- values in a separate transaction. That allocation remains even if this transaction rolls back. This is correct
  -- after setval() too, because a rollback does not undo setval() either.
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    IF NOT EXISTS (
      SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = claim.relation
        AND l.mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')
    ) THEN RETURN jsonb_build_object('apart', relation::oid::bigint, 'sequence', relation::text, 'set', moved); END IF;
  END IF;
  -- A sequence without a row in sequence_run was usually created by this transaction, perhaps with hundreds of others.
  -- Handle it here to avoid the subtransaction below, which gets slower the more locks the transaction holds.
  IF NOT EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation) THEN
    PERFORM FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node = multimaster.own_node() FOR UPDATE;
    now := multimaster.sequence_now(relation);
    IF NOT EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation) THEN
      RETURN multimaster.begin_values(relation,
        CASE WHEN now.called THEN least(now.start, now.next) ELSE now.next END, nodes);
    END IF;
  END IF;
  -- Locking this node's row of sequence_block makes other transactions wait. If there turns out to be nothing to write,
  -- raising MM000 rolls back this subtransaction, which releases the lock early.
  BEGIN
    SELECT * INTO own FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node = multimaster.own_node() FOR UPDATE;
    SELECT * INTO run FROM multimaster.sequence_run k
    WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation);
    now := multimaster.sequence_now(relation);
    IF run.first IS NULL THEN
      RETURN multimaster.begin_values(relation,
        CASE WHEN now.called THEN least(now.start, now.next) ELSE now.next END, nodes);
    END IF;
    settled := multimaster.share_anew(relation, run.first, nodes);
    IF settled IS NOT NULL THEN RETURN settled; END IF;
    IF now.next < run.first AND NOT moved THEN
      run.first := coalesce(multimaster.interrupted_resume(relation), run.first);
    END IF;
    -- The sequence has gone backwards, because of setval() or because it has begun a new cycle.
    IF now.next < run.first THEN RETURN multimaster.begin_values(relation, now.next, nodes); END IF;
    gone := numrange(run.first, now.next);
    is_taken := (own.held @> gone) IS NOT TRUE AND EXISTS (SELECT FROM multimaster.sequence_block b
      WHERE b.sequence = relation AND b.node <> multimaster.own_node() AND b.used AND b.held && gone);
    IF moved AND is_taken THEN RETURN multimaster.begin_values(relation, now.next, nodes); END IF;
    IF moved THEN moved := multimaster.retire_blocks(relation, now.next); END IF;
    IF isempty(gone) AND NOT moved THEN RAISE SQLSTATE 'MM000'; END IF;
    IF NOT was_set AND multimaster.front_of(relation) <> multimaster.own_node() AND {{is_ordered(relation)}} THEN
      unordered := jsonb_build_object('unordered',
        jsonb_build_object('oid', relation::oid::bigint, 'name', multimaster.plain_name(relation)));
    END IF;
    IF own.held @> gone AND NOT moved THEN
      IF own.used THEN
        IF pg_sequence_last_value(relation) NOT BETWEEN run.quiet_low AND run.quiet_high THEN
          settled := jsonb_build_object('due', relation::oid::bigint);
        END IF;
        RAISE SQLSTATE 'MM000';
      END IF;
      UPDATE multimaster.sequence_block b SET used = true WHERE b.sequence = relation AND b.node = own.node;
      PERFORM multimaster.note_run(relation, run.first);
      RETURN multimaster.told_values(relation, ARRAY[own.node], false) || unordered;
    END IF;
    IF is_taken THEN
      settled := jsonb_build_object('lost', relation::oid::bigint, 'sequence', relation::text);
      RAISE SQLSTATE 'MM000';
    END IF;
    IF was_set THEN RETURN multimaster.begin_run(relation, run.first, now.next, nodes, false); END IF;
    settled := multimaster.take_values(relation, multimaster.room_after(relation, run.first, now.next),
      NOT isempty(gone), nodes, false);
    PERFORM multimaster.note_run(relation, run.first);
    RETURN settled || unordered;
  EXCEPTION WHEN SQLSTATE 'MM000' THEN
    RETURN settled;
  END;
END
$function$;

-- After setval() has moved the sequence to position "next", takes away the other nodes' blocks that no longer fit. A
-- block fits if it begins at "next" or a whole number of increments after it. Returns whether any block was taken away.
CREATE OR REPLACE FUNCTION multimaster.retire_blocks(relation regclass, next numeric) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  step numeric := (multimaster.sequence_now(relation)).step;
  other multimaster.sequence_block;
BEGIN
  FOR other IN
    SELECT * FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node NOT IN (0, multimaster.own_node())
      AND (lower(b.held) < next OR mod(lower(b.held) - next, step) <> 0) FOR UPDATE
  LOOP
    UPDATE multimaster.sequence_block b SET held = b.held + other.held
    WHERE b.sequence = relation AND b.node = 0 AND other.used;
    UPDATE multimaster.sequence_block b SET (held, used) = ('{}', false)
    WHERE b.sequence = relation AND b.node = other.node;
  END LOOP;
  RETURN FOUND;
END
$function$;

-- Replaces all blocks of a sequence that was created, restarted or set. This node continues from "first", and the other
-- nodes get the blocks that follow. Returns the allocation message.
CREATE OR REPLACE FUNCTION multimaster.begin_values(relation regclass, first numeric, nodes integer[]) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation;
  RETURN multimaster.begin_run(relation, first, (multimaster.sequence_now(relation)).next, nodes, true);
END
$function$;

-- Allocates the positions from "first" to "next", followed by a block of the initial size. A block is normally larger
-- the more values the node has consumed. Here the positions up to "next" do not count as consumed, because the sequence
-- may have jumped over them.
CREATE OR REPLACE FUNCTION multimaster.begin_run(
  relation regclass, first numeric, next numeric, nodes integer[], is_fresh boolean
) RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  last numeric := greatest(first, next - (multimaster.sequence_range(relation)).step);
  taken numrange := numrange(first, last) + multimaster.room_after(relation, last, next);
  told jsonb := multimaster.take_values(relation, taken, next > first, nodes, is_fresh);
BEGIN
  PERFORM multimaster.note_run(relation, last);
  RETURN told;
END
$function$;

-- Returns the range that this node should allocate: the positions that it has consumed from "first" to "next", plus
-- room for further values. The range ends early at the sequence's limit, or at a block that another node uses.
CREATE OR REPLACE FUNCTION multimaster.room_after(relation regclass, first numeric, next numeric) RETURNS numrange
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_range(relation);
  used numeric := div(next - first, now.step);
  length numeric := multimaster.block_length(relation, used);
  until numeric := least(now.high + 1, first + now.step * CASE WHEN length > used THEN length ELSE used + length END, (
    SELECT min(lower(r)) FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node <> multimaster.own_node() AND b.used AND lower(r) >= next
  ));
BEGIN
  RETURN numrange(first, greatest(until, first));
END
$function$;

-- Replays another node's allocation message: stores its blocks, and moves this server's sequence if this node's block
-- has been replaced.
CREATE OR REPLACE FUNCTION multimaster.divide_values(relation regclass, blocks jsonb, is_fresh boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own multimaster.sequence_block;
  before multimaster.sequence_block;
  told integer[] := ARRAY(SELECT (b ->> 0)::integer FROM jsonb_array_elements(blocks) b);
  now record;
BEGIN
  SELECT * INTO before FROM multimaster.sequence_block b
  WHERE b.sequence = relation AND b.node = multimaster.own_node();
  IF is_fresh THEN
    DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation;
    PERFORM multimaster.leave_steps(relation);
  END IF;
  INSERT INTO multimaster.sequence_block
  SELECT relation, (b ->> 0)::integer, (b ->> 1)::nummultirange, (b ->> 2)::boolean
  FROM jsonb_array_elements(blocks) b
  ON CONFLICT (sequence, node) DO UPDATE SET (held, used) = (excluded.held, excluded.used);
  {{refuse_converted}}
  SELECT * INTO own FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node();
  -- Check that this node keeps the values that it has used, but only if the allocation has changed its block, or if
  -- table sequence_run has no row for the sequence yet. In other cases the check could race with this node's move to
  -- another block (order.sql).
  IF own.used AND NOT is_fresh
    AND (own.node = ANY (told) OR NOT EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation))
  THEN PERFORM multimaster.keep_used(relation, before.held, own.held); END IF;
  -- If this node keeps its block, return without reading the sequence. The read could block, because another
  -- transaction may have locked the sequence to move it.
  IF NOT is_fresh AND (own.used OR own.node <> ALL (told) AND NOT isempty(own.held)) THEN RETURN; END IF;
  now := multimaster.sequence_now(relation);
  IF is_fresh OR lower(own.held) <> lower(before.held) OR EXISTS (
    SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = ANY (told)
      AND CASE WHEN b.node = own.node THEN NOT isempty(b.held) AND NOT b.held @> now.next ELSE b.held @> now.next END
  ) THEN
    -- Move the sequence to the exact start of the new block, which is a whole number of increments away from the
    -- origin's values. Counting increments from this node's old position could miss that alignment, because setval()
    -- can shift a sequence by a fraction of its increment.
    PERFORM multimaster.vacate_block(relation, CASE WHEN before.used THEN before.held END,
      coalesce(CASE WHEN NOT own.used THEN lower(own.held) END, multimaster.own_place(relation)));
  END IF;
END
$function$;

-- Returns the first position in this node's unused block. If the node has no such block, returns an unallocated
-- position.
CREATE OR REPLACE FUNCTION multimaster.own_place(relation regclass) RETURNS numeric
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
BEGIN
  RETURN coalesce((
    SELECT min(p) FROM multimaster.sequence_block b, unnest(b.held) r,
      multimaster.next_in_class(lower(r), now.next, now.step) p
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND NOT b.used AND r @> p
  ), lower(multimaster.free_values(relation, 1)));
END
$function$;

-- Repositions a sequence after this server's data were copied from a donor. The copy has the donor's position, so the
-- sequence is moved to values that this node may use. It stays where it is if it has already been set to a position in
-- the block that this node is using.
--
-- The move must not wait for other transactions. The copy may contain prepared transactions that have used the
-- sequence, and those cannot end before this node has rejoined.
CREATE OR REPLACE FUNCTION multimaster.adopt_sequence(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  first numeric := (
    SELECT lower(r) FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used AND r @> (now.next - now.step)
  );
BEGIN
  IF first IS NULL THEN PERFORM multimaster.put_sequence_to(relation, multimaster.own_place(relation), true);
  ELSE PERFORM multimaster.note_run(relation, first);
  END IF;
END
$function$;

-- @define initial_block_span
-- The width of a node's initial block. The number of values in the block is this width divided by the increment.
32768

-- @define initial_block_values
-- The minimum number of values in an initial block. With a large increment, initial_block_span would give too few.
2048
