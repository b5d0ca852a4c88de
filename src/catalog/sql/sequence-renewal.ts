import type { CatalogModule } from '../module.ts';

/** No server takes more values of one sequence in a microsecond, because each takes an exclusive buffer lock. */
const VALUES_PER_MICROSECOND = 20;
/** A logged sequence writes a WAL record of some 100 bytes for every 33 values. */
const VALUES_PER_WAL_BYTE = 0.5;
/** With fewer values left in its block, a sequence is moved only while nobody uses it. */
const LEAST_MARGIN = 2000;

/** True if the sequence, whose state is in the variable `now`, can leave this block while it is in use. */
export const hasMargin = (block: string, cache: string): string =>
  `upper(${block}) - now.next >= ${LEAST_MARGIN} * now.step * ${cache}`;

/** True if the sequence of this row of multimaster.sequence_run has returned values beyond its quiet range. */
const isUnclaimed = (run: string): string => `(
    SELECT CASE WHEN ${run}.ascending THEN v ELSE -v::numeric END >= ${run}.first
      AND (v BETWEEN ${run}.quiet_low AND ${run}.quiet_high) IS NOT TRUE
    FROM pg_sequence_last_value(${run}.sequence) v)`;

/**
 * New blocks for a node whose sequence nears or has passed the end of its block (sequence-blocks.ts). The proxy calls
 * these functions in transactions of its own (sequences/sequence-keeper.ts). They return the claims for the other
 * nodes, or null if there is nothing to do.
 */
export const SEQUENCE_RENEWAL: CatalogModule = {
  install: `
-- Extends the block. If another node uses the values that follow, the sequence continues behind all blocks.
CREATE OR REPLACE FUNCTION multimaster.extend_values(relation regclass, nodes integer[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
DECLARE
  own multimaster.sequence_block;
  run multimaster.sequence_run;
  now record;
  room numrange;
  told jsonb;
BEGIN
  -- One session is enough.
  SELECT * INTO run FROM multimaster.sequence_run k
  WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation) AND ${isUnclaimed('k')}
  FOR UPDATE SKIP LOCKED;
  IF NOT FOUND THEN RETURN NULL; END IF;
  now := multimaster.sequence_now(relation);
  SELECT * INTO own FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node();
  IF now.next <= run.first OR NOT own.used AND own.held @> numrange(run.first, now.next, '[]') THEN RETURN NULL; END IF;
  room := multimaster.room_after(relation, run.first, now.next);
  IF own.held @> room OR EXISTS (
    SELECT FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node <> multimaster.own_node() AND b.used AND b.held && room
  ) THEN
    room := multimaster.free_values(relation, multimaster.block_length(relation, div(now.next - run.first, now.step)));
    IF room IS NULL THEN RETURN NULL; END IF;
    PERFORM multimaster.leave_block(relation, run.first, lower(room));
    run.first := lower(room);
  END IF;
  told := multimaster.take_values(relation, room, true, nodes, false);
  PERFORM multimaster.note_run(relation, run.first);
  RETURN jsonb_build_array(told)::text;
END
$function$;

-- Moves the sequence from the block that contains "first" to "place".
CREATE OR REPLACE FUNCTION multimaster.leave_block(relation regclass, first numeric, place numeric) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  block numrange := (
    SELECT r FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND r @> first
  );
BEGIN
  -- Every nextval() queues behind the lock, so the wait is short while values are left.
  IF block @> now.next THEN PERFORM set_config('lock_timeout', '100ms', true); END IF;
  BEGIN
    -- The rest of the block is then free.
    PERFORM multimaster.lock_sequence(relation);
    now := multimaster.sequence_now(relation);
    PERFORM multimaster.put_sequence_to(relation, place);
    UPDATE multimaster.sequence_block b SET held = b.held - nummultirange(block * numrange(now.next, NULL))
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND block @> now.next;
  EXCEPTION WHEN lock_not_available THEN
    IF NOT multimaster.skip_to(relation, block, place) THEN RAISE; END IF;
  END;
END
$function$;

-- Waits for the transactions that use the sequence, and keeps others out. The sequence gets a new file, so
-- its next move is transactional, and the caller must call note_run() or roll back.
CREATE OR REPLACE FUNCTION multimaster.lock_sequence(relation regclass) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.execute_quietly(format('ALTER SEQUENCE %s START WITH %s', relation, s.seqstart))
  FROM pg_sequence s WHERE s.seqrelid = relation
$function$;

-- Moves a sequence that is in use from "block" to "place", or returns false if it is too near the block's end.
-- Others take values until setval() returns, so the node must keep the whole block. If they can have passed its end,
-- this fails, and so do their transactions at COMMIT.
CREATE OR REPLACE FUNCTION multimaster.skip_to(relation regclass, block numrange, place numeric) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  cache bigint := (SELECT s.seqcache FROM pg_sequence s WHERE s.seqrelid = relation);
  target bigint;
  seen record;
  most numeric;
BEGIN
  IF (place > now.next AND block @> now.next AND ${hasMargin('block', 'cache')}) IS NOT TRUE THEN
    RETURN false;
  END IF;
  target := now.sign * (place - now.step);
  SELECT clock_timestamp() AS began, pg_current_wal_insert_lsn() AS wal_began, pg_sequence_last_value(relation) AS last,
    setval_here(relation, target), pg_current_wal_insert_lsn() AS wal_ended, clock_timestamp() AS ended INTO seen;
  SELECT least(extract(epoch FROM seen.ended - seen.began) * 1e6 * ${VALUES_PER_MICROSECOND},
    CASE WHEN c.relpersistence = 'p' THEN (seen.wal_ended - seen.wal_began) * ${VALUES_PER_WAL_BYTE} END)
  INTO most FROM pg_class c WHERE c.oid = relation;
  IF seen.last * now.sign + most * now.step * cache >= upper(block) THEN
    RAISE EXCEPTION 'sequence % may have passed the end of its block', relation USING ERRCODE = '55P03';
  END IF;
  RETURN true;
END
$function$;

-- The same after a duplicate key, for every sequence that may supply values to the table.
CREATE OR REPLACE FUNCTION multimaster.extend_owned(schema text, name text, nodes integer[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner regclass := to_regclass(format('%I.%I', schema, name));
  tables oid[] := owner::oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(owner));
  relation regclass;
  told jsonb;
BEGIN
  FOR relation IN
    SELECT k.sequence FROM multimaster.sequence_run k
    WHERE coalesce((
      SELECT bool_or(d.refobjid = ANY (tables)) FROM pg_depend d
      WHERE d.classid = 'pg_class'::regclass AND d.objid = k.sequence AND d.refclassid = 'pg_class'::regclass
    ), true)
    UNION
    SELECT k.sequence FROM pg_attrdef a
      JOIN pg_depend d ON d.classid = a.tableoid AND d.objid = a.oid AND d.refclassid = 'pg_class'::regclass
      JOIN multimaster.sequence_run k ON k.sequence = d.refobjid
    WHERE a.adrelid = ANY (tables)
  LOOP
    told := coalesce(told, '[]') || coalesce(multimaster.extend_values(relation, nodes)::jsonb, '[]');
  END LOOP;
  RETURN nullif(told, '[]')::text;
END
$function$;

-- True if a transaction without an ID may have taken values that need a claim. nextval() assigns an ID only now and
-- then. "candidates" is null if the transaction can have used any sequence.
CREATE OR REPLACE FUNCTION multimaster.has_unclaimed_values(candidates oid[]) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM multimaster.sequence_run k
    WHERE CASE WHEN pg_stat_get_xact_blocks_fetched(k.sequence) > 0 AND coalesce(k.sequence = ANY (candidates), true)
      THEN CASE WHEN k.filenode <> pg_relation_filenode(k.sequence) THEN true ELSE ${isUnclaimed('k')} END END
  );
END
$function$;
`,
};
