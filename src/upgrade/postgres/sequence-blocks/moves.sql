-- Moves this server's sequence to another block (blocks.sql) without disturbing other transactions. There are two ways:
--
-- - A _rewrite_ uses ALTER SEQUENCE, and can be rolled back. PostgreSQL does not protect other sessions from it: a
--   concurrent scan of the sequence finds no row, and a concurrent GRANT fails.
-- - A _skip_ uses setval(). It needs no exclusive lock, but cannot be rolled back. A skip therefore only goes forward,
--   so that after a rollback the check at COMMIT treats the skipped values as taken.
--
-- A lock on table multimaster.sequence_move keeps rewrites and changes of privileges from running concurrently.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.sequence_move ();
SELECT multimaster.set_comment('multimaster.sequence_move', NULL,
  'Always empty. Its lock keeps GRANT and moves of sequences apart.');

-- Waits for the transactions that have called nextval(), and blocks further calls. The sequence gets a new file, so a
-- following setval() can be rolled back. The caller must record the new file with note_run(), or roll back.
CREATE OR REPLACE FUNCTION multimaster.lock_sequence(relation regclass) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.execute_quietly(format('ALTER SEQUENCE %s START WITH %s', relation, s.seqstart))
  FROM pg_sequence s WHERE s.seqrelid = relation
$function$;

-- Locks a sequence against nextval(), SELECT and changes of privileges. Returns false after lock_timeout. As with
-- lock_sequence(), the sequence gets a new file.
CREATE OR REPLACE FUNCTION multimaster.try_lock_sequence(relation regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  file oid := pg_relation_filenode(relation);
BEGIN
  -- LOCK TABLE does not accept a sequence. Take ACCESS EXCLUSIVE with an ALTER SEQUENCE that changes nothing.
  PERFORM multimaster.execute_quietly(
    format('ALTER SEQUENCE %s SET %s', relation, CASE c.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END))
  FROM pg_class c WHERE c.oid = relation;
  -- A different filenode means that the sequence was altered or dropped while the statement above waited for its lock.
  IF (file = pg_relation_filenode(relation)) IS NOT TRUE THEN RAISE lock_not_available; END IF;
  LOCK TABLE multimaster.sequence_move IN SHARE MODE NOWAIT;
  PERFORM multimaster.lock_sequence(relation);
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false;
END
$function$;

-- Like try_lock_sequence(), but does not wait. If a replay waited for the lock, the proxy would abort the transaction
-- that holds it.
CREATE OR REPLACE FUNCTION multimaster.lock_idle_sequence(sequence_oid regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $function$
BEGIN
  IF EXISTS (SELECT FROM {{other_transaction_locks}}) THEN RETURN false; END IF;
  RETURN multimaster.try_lock_sequence(sequence_oid);
END
$function$;

-- Moves a sequence out of "block" to position "place" with setval(), while other sessions keep using it. Returns false
-- if the sequence is too near the end of the block.
--
-- Those sessions take values from the block until setval() returns, so the node must keep the whole block. If they may
-- have run past its end, this function raises an error, and their transactions fail at COMMIT.
CREATE OR REPLACE FUNCTION multimaster.skip_to(relation regclass, block numrange, place numeric) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record;
  cache bigint := (SELECT s.seqcache FROM pg_sequence s WHERE s.seqrelid = relation);
  target bigint;
  seen record;
  most numeric;
BEGIN
  -- Other transactions see the effect of setval() at once, but the matching row of sequence_run only after this
  -- transaction commits. This row lock makes their check at COMMIT, claim(), wait until then.
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node() FOR UPDATE;
  now := multimaster.sequence_now(relation);
  IF (place > now.next AND block @> now.next AND {{has_margin(block, cache)}}) IS NOT TRUE THEN
    RAISE SQLSTATE 'MM000';
  END IF;
  target := now.sign * (place - now.step);
  SELECT clock_timestamp() AS began, pg_current_wal_insert_lsn() AS wal_began, pg_sequence_last_value(relation) AS last,
    setval_internal(relation, target), pg_current_wal_insert_lsn() AS wal_ended, clock_timestamp() AS ended INTO seen;
  SELECT least(extract(epoch FROM seen.ended - seen.began) * 1e6 * {{values_per_microsecond}},
    CASE WHEN c.relpersistence = 'p' THEN (seen.wal_ended - seen.wal_began) * {{values_per_wal_byte}} END)
  INTO most FROM pg_class c WHERE c.oid = relation;
  IF seen.last * now.sign + most * now.step * cache >= upper(block) THEN
    RAISE EXCEPTION 'sequence % may have passed the end of its block', relation USING ERRCODE = '55P03';
  END IF;
  RETURN true;
-- Leaving through an exception releases the row lock on sequence_block. That matters because the caller may next wait
-- for transactions that need the lock.
EXCEPTION WHEN SQLSTATE 'MM000' THEN
  RETURN false;
END
$function$;

-- Moves an unused sequence from "first" to "place" with setval(). Returns true only if it is certain that no session
-- has taken the value at "first".
CREATE OR REPLACE FUNCTION multimaster.skip_unused(sequence_oid regclass, first numeric, place numeric) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  last bigint := pg_sequence_last_value(sequence_oid);
  now record := multimaster.sequence_now(sequence_oid);
  target bigint;
  must_log boolean;
  seen record;
BEGIN
  IF (now.next = first AND place - now.step >= now.low AND place > first) IS NOT TRUE THEN RETURN false; END IF;
  target := now.sign * (place - now.step);
  SELECT s.log_cnt = 0 AND c.relpersistence = 'p' INTO must_log
  FROM multimaster.read_sequence(sequence_oid) s, pg_class c WHERE c.oid = sequence_oid;
  SELECT clock_timestamp() AS began, pg_current_wal_insert_lsn() AS wal_began,
    pg_sequence_last_value(sequence_oid) AS last, setval_internal(sequence_oid, target),
    pg_current_wal_insert_lsn() AS wal_ended INTO seen;
  IF seen.last IS DISTINCT FROM last THEN RETURN false; END IF;
  -- If the WAL has grown only by the record of setval(), no nextval() ran concurrently. It would have written a second
  -- record.
  IF must_log AND seen.wal_ended - seen.wal_began < {{two_wal_records}} THEN RETURN true; END IF;
  -- A transaction that called nextval() just before setval() cannot have committed, because its COMMIT needs a row of
  -- sequence_block that this transaction has locked. So it either appears in pg_locks or has rolled back. A rollback is
  -- harmless only with CACHE 1, because a session keeps its cached values.
  PERFORM pg_stat_clear_snapshot();
  RETURN (SELECT s.seqcache = 1 FROM pg_sequence s WHERE s.seqrelid = sequence_oid) AND NOT EXISTS (
    SELECT FROM {{other_transaction_locks}} AND l.mode <> 'AccessShareLock' AND NOT EXISTS (
      SELECT FROM pg_stat_get_activity(l.pid) a
      WHERE a.pid = l.pid AND a.state = 'idle in transaction' AND a.state_change < seen.began));
END
$function$;

-- During replay, moves the sequence to "place" because another node has taken this node's block. "spent" is the old
-- block if it was used. Open transactions may keep the values that they took from it.
CREATE OR REPLACE FUNCTION multimaster.vacate_block(relation regclass, spent nummultirange, place numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  first numeric := (
    SELECT k.first FROM multimaster.sequence_run k
    WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation));
  -- "block" is the old block if "place" lies beyond it, and otherwise null. The null keeps skip_to() from moving the
  -- sequence within the old block. After such a move, a transaction that still sees the old row of sequence_run would
  -- wrongly treat the values that it takes as allocated.
  block numrange := (SELECT r FROM unnest(spent) r WHERE r @> first AND upper(r) <= place);
  is_locked boolean := false;
  has_skipped boolean := false;
BEGIN
  -- "first" is null if this transaction has created or restarted the sequence, which then needs no further lock.
  IF first IS NOT NULL THEN is_locked := multimaster.lock_idle_sequence(relation); END IF;
  IF first IS NOT NULL AND NOT is_locked THEN
    BEGIN
      has_skipped := multimaster.skip_to(relation, block, place) OR multimaster.skip_unused(relation, first, place);
    -- This error means that the sequence may have run past its block, so open transactions may have taken another
    -- node's values. Fall back to put_sequence_to() below, which waits for those transactions. They then block a
    -- replay, so the proxy aborts them.
    EXCEPTION WHEN lock_not_available THEN has_skipped := false;
    END;
  END IF;
  IF has_skipped THEN PERFORM multimaster.note_run(relation, place);
  ELSE PERFORM multimaster.put_sequence_to(relation, place, is_locked);
  END IF;
END
$function$;

-- @define values_per_microsecond
-- An upper bound on the calls of nextval() for one sequence in a microsecond. The calls cannot run in parallel, because
-- each takes an exclusive buffer lock.
20

-- @define values_per_wal_byte
-- An upper bound on the number of values that nextval() returns per byte of WAL written. A logged sequence writes a
-- record of about 100 bytes for every 33 values.
0.5

-- @define two_wal_records
-- A lower bound on the size of two WAL records of a sequence, in bytes.
192

-- @define min_margin
-- A sequence that is closer than this to the end of its block is moved only while no transaction uses it.
2000

-- @define min_margin_values
-- The fewest values that must be left in a block for a sequence to be moved while in use. It is multiplied by the
-- increment, so it is stricter than min_margin only for a large increment. The number is low because a block of such a
-- sequence has few values.
250

-- @define has_margin(block, cache)
-- Whether enough of `block` is left to move the sequence while it is in use. The variable `now` must have the result of
-- sequence_now().
upper({{block}}) - now.next >= greatest({{min_margin}}, {{min_margin_values}} * now.step) * {{cache}}

-- @define other_transaction_locks
-- FROM and WHERE clauses for the locks `l` of other transactions on the sequence in the variable `sequence_oid`. They
-- include the locks of prepared transactions, whose pid is null.
pg_locks l WHERE l.relation = sequence_oid AND l.pid IS DISTINCT FROM pg_backend_pid()
  AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database() LIMIT 1)

-- @define await_moves
-- PL/pgSQL for an event trigger. It makes GRANT, REVOKE and DROP OWNED wait while the proxy moves a sequence to another
-- block of values with ALTER SEQUENCE. Those three update pg_class without locking the relation, so a concurrent move
-- would make them fail.
IF tg_tag IN ('GRANT', 'REVOKE', 'DROP OWNED') AND tg_event = 'ddl_command_start'
  AND current_setting('{{INSTALLING}}', true) IS DISTINCT FROM 'on'
THEN LOCK TABLE multimaster.sequence_move IN ROW EXCLUSIVE MODE; END IF;
