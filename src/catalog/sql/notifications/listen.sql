-- Stores a transaction's LISTEN and UNLISTEN statements until COMMIT (sql/notifications/listening.ts). They are kept in
-- a setting, so a rollback to a savepoint undoes them.
--
-- RESET ALL also clears the setting, and would lose the statements silently. To detect that, each statement takes a
-- lock, which a rollback releases but RESET ALL does not. If the lock is held and the setting is empty, statements were
-- lost.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.listening ();
SELECT multimaster.set_comment('multimaster.listening', NULL,
  'Always empty. A transaction that has run LISTEN or UNLISTEN locks it.');

-- Returns the transaction's pending LISTEN and UNLISTEN statements. Fails if RESET ALL has discarded them.
CREATE OR REPLACE FUNCTION multimaster.due_listening() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('multimaster.listening', true) <> '' THEN RETURN current_setting('multimaster.listening'); END IF;
  IF EXISTS (
    SELECT FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.relation = 'multimaster.listening'::regclass AND l.mode = 'AccessShareLock'
  ) THEN
    RAISE feature_not_supported USING
      MESSAGE = 'RESET ALL in a function is not supported after LISTEN or UNLISTEN in the same transaction',
      DETAIL = 'The proxy keeps those statements in a setting until COMMIT.',
      HINT = 'Run LISTEN and UNLISTEN after the function, or in a separate transaction.';
  END IF;
  RETURN '';
END
$function$;

-- Appends a LISTEN or UNLISTEN to the pending statements.
CREATE OR REPLACE FUNCTION multimaster.note_listening(change text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.listening', concat(multimaster.due_listening(), ' ', change), true);
  LOCK TABLE multimaster.listening IN ACCESS SHARE MODE;
END
$function$;

-- Replaces a client's RESET ALL, and preserves the pending LISTEN and UNLISTEN statements.
CREATE OR REPLACE FUNCTION multimaster.reset_all_but_listening() RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  due pg_catalog.text := pg_catalog.current_setting('multimaster.listening', true);
BEGIN
  RESET ALL;
  PERFORM pg_catalog.set_config('multimaster.listening', due, true);
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.due_listening() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.note_listening(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.reset_all_but_listening() TO PUBLIC;
