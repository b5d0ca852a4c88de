-- Refuses advisory locks that are taken after the probe, when the proxy can no longer acquire them from the cluster.
-- Deferred triggers are fired before the probe only if their source mentions an advisory lock. If any other deferred
-- trigger calls a lock function, that call fails (lock-reports.sql). If it takes a lock from C, the final check
-- (commit/final-check.sql) aborts the transaction.
--
-- The setting multimaster.probed_locks has the array of advisory locks that the probe saw. It is an empty string if
-- advisory locks are local to each node.

-- @install

-- Records the advisory locks that the session holds at the time of the probe. Returns null.
CREATE OR REPLACE FUNCTION multimaster.record_advisory_locks() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.probed_locks', ARRAY(
    SELECT {{advisory_lock_id}} FROM {{own_advisory_locks}})::text, true);
  RETURN NULL;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_late_locks() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $function$
DECLARE
  probed text[] := nullif(current_setting('multimaster.probed_locks', true), '');
  late record;
BEGIN
  IF probed IS NULL THEN RETURN; END IF;
  FOR late IN
    SELECT l.classid::int AS high, l.objid::int AS low, (l.classid::bigint << 32) | l.objid::bigint AS key,
      l.objsubid = 2 AS is_pair, l.mode = 'ShareLock' AS is_shared
    FROM {{own_advisory_locks}} AND {{advisory_lock_id}} NOT IN (SELECT unnest(probed))
  LOOP
    -- If the lock is session-level, release it. Otherwise it would survive the rollback, and a retry of the transaction
    -- would find it held and assume that the cluster had granted it.
    WHILE (CASE
      WHEN late.is_pair AND late.is_shared THEN pg_advisory_unlock_shared(late.high, late.low)
      WHEN late.is_pair THEN pg_advisory_unlock(late.high, late.low)
      WHEN late.is_shared THEN pg_advisory_unlock_shared(late.key)
      ELSE pg_advisory_unlock(late.key)
    END) LOOP END LOOP;
  END LOOP;
  IF FOUND THEN {{refuse_late_lock}} END IF;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.record_advisory_locks() TO PUBLIC;

-- @define refuse_late_lock
RAISE EXCEPTION 'a deferred trigger took an advisory lock that the proxy could not coordinate'
  USING ERRCODE = 'feature_not_supported', DETAIL = 'The lock would be valid only on this node.',
    HINT = 'Name the lock function in the source of the trigger function, or take the same lock before COMMIT.';

-- @define own_advisory_locks
pg_locks l WHERE l.locktype = 'advisory' AND l.pid = pg_backend_pid()

-- @define advisory_lock_id
concat_ws(' ', l.classid, l.objid, l.objsubid, l.mode)
