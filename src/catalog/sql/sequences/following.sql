-- A follower takes no turns, and keeps each sequence at its reservation instead (docs/internals/sequences.md).
-- keys.sql defines positions.

-- @install

-- Moves a sequence to its reservation. The advisory lock lasts until the transaction commits, so that of two parallel
-- replays the later one sees both reservations.
CREATE OR REPLACE FUNCTION multimaster.follow_reservation(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  direction integer;
  reserved record;
BEGIN
  IF multimaster.sequence_direction(relation) IS NULL THEN RETURN; END IF;
  PERFORM pg_advisory_xact_lock({{following_lock_class}}, relation::oid::integer);
  -- This waits for an ALTER SEQUENCE, which changes the key.
  PERFORM pg_sequence_last_value(relation);
  direction := multimaster.sequence_direction(relation);
  reserved := multimaster.reservation_of(relation);
  IF EXISTS (SELECT FROM multimaster.sequence_reservation r WHERE r.key = reserved.key)
    AND reserved.position <> multimaster.sequence_position(relation, direction)
  THEN
    PERFORM {{set_position(relation, reserved.position, direction)}};
  END IF;
END
$function$;

-- Runs in the replay of a reservation, and so before any of its values is visible. The sequence may have been renamed
-- since its origin knew it as "name".
CREATE OR REPLACE FUNCTION multimaster.follow_key(key text, name text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation regclass := to_regclass(nullif(name, ''));
BEGIN
  IF (multimaster.reservation_of(relation)).key IS DISTINCT FROM key THEN
    relation := (SELECT k.sequence FROM multimaster.sequence_key k WHERE k.key = follow_key.key LIMIT 1);
  END IF;
  PERFORM multimaster.follow_reservation(relation);
END
$function$;

-- Outside a replay, moves a sequence to its reservation. Returns false if the sequence is locked.
CREATE OR REPLACE FUNCTION multimaster.try_to_follow(relation regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $function$
BEGIN
  IF NOT {{is_temporary_sequence(relation)}} THEN PERFORM multimaster.follow_reservation(relation); END IF;
  RETURN true;
EXCEPTION WHEN lock_not_available THEN RETURN false;
END
$function$;

-- @define following_lock_class
1885826414
