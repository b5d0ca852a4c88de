-- Before PostgreSQL 17, only session_replication_role can turn event triggers off, and changing it discards all cached
-- plans of the session. So for the statements that follow each CREATE TABLE, the proxy's event triggers do fire, but
-- return at once.

-- @install

-- Runs a statement for execute_keeping_plans(). Returns false without running it if a user's event trigger might fire.
-- No code of a user may run during the statement, because that code could copy the sealed setting.
CREATE OR REPLACE FUNCTION multimaster.execute_unobserved(statement text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET multimaster.quiet = on AS $function$
BEGIN
  -- Above READ COMMITTED, the snapshot may not show a new event trigger.
  IF current_setting('transaction_isolation') <> 'read committed' OR {{has_other_event_trigger}} THEN
    RETURN false;
  END IF;
  PERFORM multimaster.set_sealed('unobserved', statement_timestamp_here(), 'on');
  EXECUTE statement;
  PERFORM multimaster.set_sealed('unobserved', statement_timestamp_here(), '');
  IF {{has_other_event_trigger}} THEN
    RAISE serialization_failure
      USING MESSAGE = 'could not serialize access due to a concurrently created event trigger';
  END IF;
  RETURN true;
END
$function$;

-- @define has_other_event_trigger
EXISTS (SELECT FROM pg_event_trigger e WHERE e.evtname NOT IN ({{TRIGGER_NAMES}}))

-- @define return_if_unobserved
-- PL/pgSQL that ends an event trigger if execute_unobserved() runs the current statement.
IF current_setting('multimaster.unobserved', true) = 'on' THEN
  IF multimaster.get_sealed('unobserved', statement_timestamp_here()) = 'on' THEN RETURN; END IF;
END IF;
