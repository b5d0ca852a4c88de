-- Lets a node take part in a handover (order.sql) although open transactions have locked the sequence.
--
-- Without a lock, a move cannot be rolled back, so it cannot be part of the handover's transaction. The node first
-- _suspends_ its run: it moves the sequence to unallocated values, and records where the run will continue. The
-- handover changes only that record. Whatever its outcome, the node then _resumes_ at the recorded position.
--
-- A value that is taken meanwhile is checked at COMMIT like any unallocated value. The node then stays there, and the
-- suspended run is abandoned.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.sequence_suspension (
  sequence regclass PRIMARY KEY,
  filenode oid NOT NULL,
  first numeric NOT NULL,
  resume_at numeric,
  unresumed integer NOT NULL
);
SELECT multimaster.set_comment('multimaster.sequence_suspension', NULL,
  'The sequences that wait at position "first" on this server during a handover.');
SELECT multimaster.set_comment('multimaster.sequence_suspension', 'unresumed',
  'The number of suspended runs that have not been resumed, including the current one.');

-- Atomically moves a sequence by the distance from "expected" to "place", and returns the position that it had. A
-- forward move does nothing and returns null if the sequence has passed "expected".
--
-- setval() would lose a concurrent nextval(). This function instead calls nextval() under a definition that no other
-- session ever sees, whose increment is the distance. The large cache forces a WAL record, and the bound keeps that
-- record from covering further values.
CREATE OR REPLACE FUNCTION multimaster.shift_sequence(relation regclass, expected numeric, place numeric)
RETURNS numeric LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record;
  distance bigint;
  target bigint;
  reached bigint;
BEGIN
  -- The lock that this call takes keeps ALTER SEQUENCE away from the row of pg_sequence.
  IF pg_sequence_last_value(relation) IS NULL THEN RETURN NULL; END IF;
  now := multimaster.sequence_range(relation);
  distance := now.sign * (place - expected);
  target := now.sign * (place - now.step);
  DISCARD SEQUENCES;
  UPDATE pg_sequence s SET seqincrement = distance, seqcache = 64, seqcycle = false,
    seqmin = CASE WHEN distance < 0 THEN target ELSE s.seqmin END,
    seqmax = CASE WHEN distance > 0 THEN target ELSE s.seqmax END
  WHERE s.seqrelid = relation;
  SELECT nextval(relation) INTO reached;
  RAISE SQLSTATE 'MM000';
EXCEPTION
  WHEN SQLSTATE 'MM000' THEN RETURN expected + now.sign * (reached::numeric - target);
  WHEN sequence_generator_limit_exceeded THEN RETURN NULL;
END
$function$;

-- Returns the position at which a suspended run continues, or null if there is no such run or it is abandoned.
CREATE OR REPLACE FUNCTION multimaster.resume_position(relation regclass) RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  suspension multimaster.sequence_suspension;
BEGIN
  SELECT s.* INTO suspension FROM multimaster.sequence_suspension s JOIN multimaster.sequence_block b USING (sequence)
  WHERE s.sequence = relation AND s.filenode = pg_relation_filenode(relation) AND b.node = multimaster.own_node()
    AND b.held @> s.resume_at AND NOT b.held @> s.first;
  IF NOT FOUND THEN RETURN NULL; END IF;
  RETURN CASE WHEN (multimaster.sequence_now(relation)).next = suspension.first THEN suspension.resume_at END;
END
$function$;

-- Whether the values that abandoned runs may have wasted are still below 1% of a sequence's range. Unless a bigint
-- column owns the sequence, its values may be stored as integer, so only that range counts.
CREATE OR REPLACE FUNCTION multimaster.may_abandon_run(relation regclass) RETURNS boolean
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT NOT EXISTS (
    SELECT FROM multimaster.sequence_suspension s, multimaster.sequence_range(relation) now,
      (SELECT count(*) AS nodes FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node <> 0) b
    WHERE s.sequence = relation
      AND 100 * s.unresumed * b.nodes * b.nodes * now.step * multimaster.block_length(relation, 0)
        > least(now.high - now.low, CASE WHEN NOT EXISTS (
          SELECT FROM pg_depend d JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
          WHERE d.classid = 'pg_class'::regclass AND d.objid = relation AND d.refclassid = d.classid
            AND a.atttypid = 'bigint'::regtype) THEN 2147483647 END))
$function$;

-- Suspends this server's run, and returns whether it could. All values of the run must be allocated, and none may be
-- taken during a pause of that many seconds.
CREATE OR REPLACE FUNCTION multimaster.suspend_run(relation regclass, pause float8) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  last bigint := pg_sequence_last_value(relation);
  own multimaster.sequence_block;
  now record;
  length numeric;
  place numeric;
  actual numeric;
BEGIN
  PERFORM pg_sleep(pause);
  {{lock_own_block}};
  IF multimaster.resume_position(relation) IS NOT NULL THEN RETURN true; END IF;
  now := multimaster.sequence_now(relation);
  length := now.step * multimaster.block_length(relation, 0);
  -- Each node waits at a position of its own.
  SELECT multimaster.next_in_class(
    max(upper(b.held)) + length * count(*) FILTER (WHERE b.node BETWEEN 1 AND own.node - 1), now.next, now.step)
  INTO place FROM multimaster.sequence_block b WHERE b.sequence = relation;
  IF (now.next = last::numeric * now.sign + now.step AND (own.used OR now.next = lower(own.held))
    AND now.next = lower(multimaster.rest_of_block(relation, pg_relation_filenode(relation)))
    AND place + length < now.high AND {{is_ordered(relation)}} AND multimaster.may_abandon_run(relation)) IS NOT TRUE
  THEN RETURN false; END IF;
  -- Nothing may wait for a lock after the move.
  PERFORM FROM multimaster.sequence_run k WHERE k.sequence = relation FOR UPDATE;
  actual := multimaster.shift_sequence(relation, now.next, place);
  IF actual IS NULL THEN RETURN false; END IF;
  IF actual <> now.next THEN
    RAISE serialization_failure USING MESSAGE = format('sequence %s was set during a handover', relation);
  END IF;
  PERFORM multimaster.note_run(relation, place);
  INSERT INTO multimaster.sequence_suspension AS s VALUES (relation, pg_relation_filenode(relation), place, now.next, 1)
  ON CONFLICT (sequence) DO UPDATE SET (filenode, first, resume_at, unresumed)
    = (excluded.filenode, excluded.first, excluded.resume_at, s.unresumed + 1);
  RETURN true;
END
$function$;

-- Resumes the run if it is suspended, after waiting for a handover that is prepared on this server.
CREATE OR REPLACE FUNCTION multimaster.resume_run(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
DECLARE
  own multimaster.sequence_block;
  place numeric;
  first numeric;
  actual numeric;
BEGIN
  IF NOT EXISTS (SELECT FROM {{suspension}}) THEN RETURN; END IF;
  PERFORM pg_sequence_last_value(relation);
  {{lock_own_block}};
  SELECT k.first INTO first FROM multimaster.sequence_run k WHERE k.sequence = relation FOR UPDATE;
  place := multimaster.resume_position(relation);
  IF place IS NOT NULL THEN actual := multimaster.shift_sequence(relation, first, place);
  ELSE place := multimaster.interrupted_resume(relation);
  END IF;
  IF actual > first THEN
    -- Sessions may have taken values at both positions. A run that covers both makes COMMIT check them all.
    PERFORM multimaster.put_sequence_to(relation, actual, true), multimaster.note_run(relation, place);
  ELSIF actual = first OR multimaster.interrupted_resume(relation) IS NOT NULL THEN
    PERFORM multimaster.note_run(relation, place);
    UPDATE multimaster.sequence_suspension s SET unresumed = s.unresumed - 1 WHERE s.sequence = relation;
  ELSE
    UPDATE multimaster.sequence_suspension s SET resume_at = NULL WHERE s.sequence = relation;
  END IF;
END
$function$;

-- Returns the true start of the run if resume_run() has moved the sequence back but was then rolled back, as by a
-- crash. That move must not be mistaken for a client's setval().
CREATE OR REPLACE FUNCTION multimaster.interrupted_resume(relation regclass) RETURNS numeric
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT s.resume_at FROM multimaster.sequence_now(relation) now, {{suspension}}
    AND s.filenode = pg_relation_filenode(relation) AND now.next >= s.resume_at AND now.next < s.first
$function$;

-- @define suspension
-- FROM and WHERE clauses for the row `s` of the sequence in the variable `relation`, if it is suspended.
multimaster.sequence_suspension s WHERE s.sequence = relation AND s.resume_at IS NOT NULL

-- @define lock_own_block
-- Reads this node's block into the variable `own`. The lock makes the check at COMMIT wait for this transaction.
SELECT * INTO own FROM multimaster.sequence_block b
WHERE b.sequence = relation AND b.node = multimaster.own_node() FOR UPDATE

-- @define is_latest_run(run)
-- Whether a row of sequence_run is the latest committed version. An old snapshot can show a block that this node has
-- handed over since, and the filenode reveals that only if the sequence was rewritten.
(pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'read committed'
  OR pg_catalog.currtid2('multimaster.sequence_run', {{run}}.ctid) OPERATOR(pg_catalog.=) {{run}}.ctid)
