-- Makes a client's backend report each advisory lock that it takes, whatever SQL or function takes it
-- (session/features/advisory-locks/reports.ts). A report is a series of notices: the key or its two halves, and then,
-- if the lock was granted, its mode and level. Unlike a setting or an error, a notice cannot be rolled back or caught.
--
-- Each built-in lock function gets an SQL body that passes the arguments and the result of a call of itself through
-- the functions below. The planner inlines that body once, because it does not inline a recursive call. The executor
-- finds a built-in function by its OID, and so runs the original C code for the inner call. Names, OIDs and privileges
-- stay as they are, so views and dumps are not affected.
--
-- Inlining requires that the body is strict and uses each argument once. The tiny costs keep the order in which a WHERE
-- clause is evaluated. All of this runs with the caller's privileges and search_path.

-- @install

-- Reports `value`, which is the `part` of a key, and returns it. `held_as` is the lock's mode in pg_locks. On a
-- follower it fails instead, before the lock is taken.
CREATE OR REPLACE FUNCTION multimaster.report_lock_key(value anyelement, part text, held_as text) RETURNS anyelement
LANGUAGE plpgsql STRICT PARALLEL RESTRICTED COST 1e-30 AS $function$
BEGIN
  {{avoid_nested_jit}}
  IF {{reports_locks}} THEN
    IF pg_catalog.current_query_here() OPERATOR(pg_catalog.~) {{statements_after_probe}} THEN
      PERFORM multimaster.require_held_lock(value, part, held_as);
    ELSE
      RAISE INFO '% %', part, value USING ERRCODE = '{{ADVISORY_LOCK_NOTICE}}';
    END IF;
  ELSIF pg_catalog.current_setting('{{REPORT_LOCKS}}', true) OPERATOR(pg_catalog.=) 'refuse' THEN
    RAISE feature_not_supported USING MESSAGE = 'cannot take an advisory lock on a follower', HINT = '{{USE_A_MEMBER}}';
  END IF;
  RETURN value;
END
$function$;

-- Reports that the lock on the last key was granted. `result` is the empty result of the lock function.
CREATE OR REPLACE FUNCTION multimaster.report_lock(result text, report text) RETURNS void
LANGUAGE plpgsql STRICT PARALLEL RESTRICTED COST 1e-30 AS $function$
BEGIN
  IF {{reports_locks}} THEN RAISE INFO '%', report USING ERRCODE = '{{ADVISORY_LOCK_NOTICE}}'; END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.report_lock(is_granted boolean, report text) RETURNS boolean
LANGUAGE plpgsql STRICT PARALLEL RESTRICTED COST 1e-30 AS $function$
BEGIN
  IF is_granted THEN PERFORM multimaster.report_lock('', report); END IF;
  RETURN is_granted;
END
$function$;

-- Refuses a lock that the session does not hold already. Deferred triggers and cursors WITH HOLD call this, because
-- they run after the probe, when a report would come too late.
CREATE OR REPLACE FUNCTION multimaster.require_held_lock(value bigint, part text, held_as text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  key bigint := value;
BEGIN
  IF part = 'first' THEN
    PERFORM set_config('multimaster.first_lock_key', value::text, true);
    RETURN;
  ELSIF part = 'second' THEN
    key := (current_setting('multimaster.first_lock_key')::bigint << 32) | (value & 4294967295);
  END IF;
  PERFORM FROM {{own_advisory_locks}} AND (l.classid::bigint << 32) | l.objid::bigint = key
    AND (l.objsubid = 2) = (part = 'second') AND l.mode = held_as;
  IF NOT FOUND THEN {{refuse_late_lock}} END IF;
END
$function$;

DO $do$
DECLARE
  one record;
BEGIN
  FOR one IN {{lock_functions}} LOOP
    EXECUTE format('%s LANGUAGE sql RETURN multimaster.report_lock(pg_catalog.%I(%s)::%s, %L)', one.header, one.name,
      format(CASE WHEN one.is_pair
        THEN $$multimaster.report_lock_key($1, 'first', %1$L), multimaster.report_lock_key($2, 'second', %1$L)$$
        ELSE $$multimaster.report_lock_key($1, 'whole', %1$L)$$ END, one.mode),
      CASE WHEN one.name ~ '_try_' THEN 'boolean' ELSE 'text' END,
      concat(CASE WHEN one.name ~ '_xact_' THEN 'transaction ' ELSE 'session ' END, one.mode));
  END LOOP;
END
$do$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.report_lock_key(anyelement, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.report_lock(text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.report_lock(boolean, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.require_held_lock(bigint, text, text) TO PUBLIC;

-- @uninstall

DO $do$
DECLARE
  one record;
BEGIN
  FOR one IN {{lock_functions}} AND p.prosqlbody IS NOT NULL LOOP
    EXECUTE format('%s LANGUAGE internal AS %L', one.header,
      concat(one.name, CASE WHEN one.is_pair THEN '_int4' ELSE '_int8' END));
  END LOOP;
END
$do$;

-- @define statements_after_probe
-- Matches the proxy's statements that run a user's code after the probe. A setting could not mark them, because that
-- code may run RESET ALL.
'^(;/[*][a-z ]+[*]/)?(PREPARE TRANSACTION |(COMMIT|SELECT multimaster[.]fire_deferred[(][)])($|; -- ))'

-- @define avoid_nested_jit
-- Code that JIT has compiled runs the SQL body for the inner call too. That must not be compiled in its turn.
IF pg_catalog.abs(pg_catalog.current_setting('jit_above_cost')::pg_catalog.float8) OPERATOR(pg_catalog.<) 1 THEN
  PERFORM pg_catalog.set_config('jit', 'off', true);
END IF;

-- @define reports_locks
pg_catalog.current_setting('{{REPORT_LOCKS}}', true) OPERATOR(pg_catalog.=) 'on'

-- @define lock_functions
-- The built-in functions that take an advisory lock, each with the start of a statement that replaces it.
SELECT p.proname AS name, p.pronargs = 2 AS is_pair,
  CASE WHEN p.proname ~ '_shared$' THEN 'ShareLock' ELSE 'ExclusiveLock' END AS mode,
  format('CREATE OR REPLACE FUNCTION pg_catalog.%I(%s) RETURNS %s STRICT PARALLEL RESTRICTED COST 1',
    p.proname, pg_get_function_arguments(p.oid), p.prorettype::regtype) AS header
FROM pg_proc p WHERE p.oid < 16384 AND p.proname ~ '^pg_(try_)?advisory_(xact_)?lock(_shared)?$'
