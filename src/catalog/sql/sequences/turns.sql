-- Reads and moves this server's sequences when their turns arrive and leave. The proxy calls these functions on a
-- connection of its own (features/sequences/server-sequences.ts). They never wait for a lock.
-- keys.sql defines positions.

-- @install

-- Returns a sequence as the type Description has it, or the string "absent" or "locked".
CREATE OR REPLACE FUNCTION multimaster.describe_sequence(relation regclass) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' {{plan_by_key}} AS $function$
DECLARE
  direction integer := multimaster.sequence_direction(relation);
  place numeric;
BEGIN
  IF direction IS NULL OR {{is_temporary_sequence(relation)}} OR {{has_blocks(relation)}}
    OR ({{is_cron_run_sequence(relation)}})
  THEN
    RETURN '"absent"';
  END IF;
  PERFORM pg_sequence_last_value(relation);
  direction := multimaster.sequence_direction(relation);
  place := multimaster.sequence_position(relation, direction);
  RETURN (
    SELECT jsonb_build_object('name', relation::text, 'key', r.key, 'file', pg_relation_filenode(relation)::bigint,
      'unit', (2 * abs(s.seqincrement::numeric))::text, 'cache', s.seqcache::text, 'isCycle', s.seqcycle,
      'first', (2::numeric * direction * CASE direction WHEN 1 THEN s.seqmin ELSE s.seqmax END)::text,
      'last', (2::numeric * direction * CASE direction WHEN 1 THEN s.seqmax ELSE s.seqmin END + 1)::text,
      'position', place::text, 'defined', r.defined::text, 'era', r.era, 'reserved', r.position::text)
    FROM pg_sequence s, multimaster.reservation_of(relation) r WHERE s.seqrelid = relation);
EXCEPTION
  WHEN lock_not_available OR serialization_failure THEN RETURN '"locked"';
  WHEN internal_error OR undefined_table THEN
    IF multimaster.sequence_direction(relation) IS NOT NULL THEN RAISE; END IF;
    RETURN '"absent"';
END
$function$;

-- Returns those of the sequences from which an open transaction of another session may have taken a value.
CREATE OR REPLACE FUNCTION multimaster.sequences_in_use(relations oid[]) RETURNS oid[]
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT ARRAY(
    SELECT DISTINCT l.relation FROM pg_locks l
    WHERE l.relation = ANY (relations) AND l.mode = 'RowExclusiveLock' AND l.granted AND l.pid <> pg_backend_pid()
      AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database() LIMIT 1))
$function$;

-- Atomically adds "distance" to the value of a sequence, which was "last" a moment ago, and returns the new value.
-- Returns null if that would pass a bound, or if other sessions have meanwhile advanced by the whole distance.
--
-- setval() would lose a concurrent nextval(). This function instead calls nextval() under a definition that no other
-- session ever sees, whose increment is the distance. In a forward move the large cache forces a WAL record, and the
-- bound keeps that record from covering further values.
CREATE OR REPLACE FUNCTION multimaster.add_to_sequence(s pg_sequence, last bigint, is_called boolean, distance bigint)
RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_forward boolean := (distance > 0) = (s.seqincrement > 0);
  bound bigint := greatest(s.seqmin, least(s.seqmax,
    last::numeric + distance + CASE WHEN is_forward THEN distance - sign(distance::numeric) ELSE 0 END));
  reached bigint;
BEGIN
  UPDATE pg_sequence SET seqincrement = distance, seqcycle = false,
    seqcache = CASE WHEN is_forward AND is_called THEN 64 ELSE 1 END,
    seqmin = CASE WHEN distance < 0 THEN bound ELSE s.seqmin END,
    seqmax = CASE WHEN distance > 0 THEN bound ELSE s.seqmax END
  WHERE seqrelid = s.seqrelid;
  SELECT nextval(s.seqrelid) INTO reached;
  -- The first call of nextval() only sets is_called.
  IF NOT is_called AND reached = last THEN reached := nextval(s.seqrelid); END IF;
  RAISE SQLSTATE 'MM000';
EXCEPTION
  WHEN SQLSTATE 'MM000' THEN RETURN reached;
  WHEN sequence_generator_limit_exceeded THEN RETURN NULL;
END
$function$;

-- Moves a sequence from position "here" to "goal". Returns by how much other sessions have advanced the position since
-- it was "here", which is also how far beyond the goal it is now. Returns null if it has not moved.
CREATE OR REPLACE FUNCTION multimaster.shift_position(s pg_sequence, here numeric, goal numeric, is_near boolean)
RETURNS numeric LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  direction integer := sign(s.seqincrement);
  is_called boolean := mod(here, 2) <> 0;
  last bigint := direction * floor(here / 2.0);
  target numeric := direction * floor(goal / 2.0);
  steps numeric := (target - last) / s.seqincrement;
  reached bigint;
BEGIN
  IF target NOT BETWEEN s.seqmin AND s.seqmax THEN RETURN NULL; END IF;
  IF mod(goal, 2) <> 0 AND is_near AND s.seqcache = 1 AND steps = trunc(steps) AND steps BETWEEN 0 AND {{near_values}}
  THEN
    -- These calls need no transaction ID, and rarely a WAL record.
    FOR step IN is_called::integer..steps::integer LOOP reached := nextval(s.seqrelid); END LOOP;
  ELSIF mod(goal, 2) <> 0 AND target <> last AND abs(target - last) < 2::numeric ^ 62 THEN
    reached := multimaster.add_to_sequence(s, last, is_called, (target - last)::bigint);
  ELSE
    reached := {{set_position(s.seqrelid, goal, direction)}};
  END IF;
  RETURN 2 * direction * (reached - target);
END
$function$;

-- Carries out a move, as the type Move describes it. Returns the positions before and after it, and whether the
-- sequence is in use, or else "locked" or "outdated".
CREATE OR REPLACE FUNCTION multimaster.move_sequence(
  relation oid, file oid, origin numeric, destination numeric, lowest numeric, ahead numeric
) RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $function$
DECLARE
  s pg_sequence;
  here numeric;
  goal numeric;
  raced numeric;
  is_expected boolean;
BEGIN
  IF pg_relation_filenode(relation) IS DISTINCT FROM file THEN RETURN 'outdated'; END IF;
  PERFORM pg_sequence_last_value(relation);
  IF pg_relation_filenode(relation) IS DISTINCT FROM file THEN RETURN 'outdated'; END IF;
  SELECT * INTO STRICT s FROM pg_sequence WHERE seqrelid = relation;
  FOR attempt IN 1..{{move_attempts}} LOOP
    here := multimaster.sequence_position(relation, sign(s.seqincrement)::integer);
    is_expected := destination IS NOT NULL AND coalesce(origin = here, true);
    goal := CASE WHEN is_expected THEN destination
      ELSE greatest(here, lowest, CASE WHEN ahead > 0 THEN here + 1 - abs(mod(here, 2)) + ahead END) END;
    raced := CASE WHEN goal = here THEN 0 ELSE multimaster.shift_position(s, here, goal, is_expected) END;
    EXIT WHEN raced IS NOT NULL;
  END LOOP;
  -- A node stays where it is if it cannot park before the end of the sequence.
  IF raced IS NULL AND ahead IS NULL THEN RETURN 'locked'; END IF;
  IF raced IS NULL THEN
    here := multimaster.sequence_position(relation, sign(s.seqincrement)::integer);
    RETURN concat_ws(' ', here, here);
  END IF;
  -- A value was taken just before a backward move, so the sequence must return to the values that follow it.
  IF raced > 0 AND goal < here AND origin IS NOT NULL THEN
    goal := here + coalesce(multimaster.shift_position(s, goal + raced, here + raced, false), 0);
  END IF;
  IF raced > 0 THEN here := here + 1 - abs(mod(here, 2)); END IF;
  RETURN concat_ws(' ', trunc(here + raced), trunc(goal + raced), CASE
    WHEN destination IS NOT NULL AND here + raced IS DISTINCT FROM origin
    THEN multimaster.sequences_in_use(ARRAY[relation]) <> '{}' END);
EXCEPTION
  WHEN lock_not_available OR serialization_failure THEN RETURN 'locked';
  WHEN internal_error OR undefined_table THEN
    IF pg_relation_filenode(relation) IS NOT NULL THEN RAISE; END IF;
    RETURN 'outdated';
END
$function$;

-- @define near_values
-- A sequence skips up to this many values by calls of nextval().
200

-- @define move_attempts
3
