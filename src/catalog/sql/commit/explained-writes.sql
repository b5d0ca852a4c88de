-- Records in the WAL which catalog writes of a client's transaction are replicated or local by design. The audit
-- (docs/internals/audit.md) refuses the others. The messages are not transactional, so that they are not decoded with
-- the transaction, and assign no transaction ID.

-- @install

-- Accounts for the transaction's writes to any catalog from the LSN `since` until now, and for all of its writes to
-- `catalogs`. Either can be null. The message names the transaction, because the subtransaction may have no ID.
CREATE OR REPLACE FUNCTION multimaster.explain_writes(since pg_lsn, catalogs regclass[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF pg_current_xact_id_if_assigned() IS NULL OR NOT {{is_client}} THEN RETURN; END IF;
  PERFORM pg_logical_emit_message(false, '{{EXPLAINED_PREFIX}}',
    format('%s %s %s', pg_current_xact_id()::xid, since, array_to_string(catalogs::oid[], ' ')));
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.explain_writes(pg_lsn, regclass[]) TO PUBLIC;

-- @define push_statement_start
-- PL/pgSQL that pushes the current LSN onto a stack, with one entry for each schema statement in progress.
PERFORM set_config('multimaster.statement_starts', (pg_current_wal_insert_lsn() || {{statement_starts}})::text, true);

-- @define end_statement
-- PL/pgSQL that accounts for the catalog writes since the matching begin_statement. If RESET ALL has emptied the stack
-- during the statement, it accounts for all writes so far.
PERFORM multimaster.explain_writes(coalesce(({{statement_starts}})[1], '0/0'), NULL),
  set_config('multimaster.statement_starts', ({{statement_starts}})[2:]::text, true);

-- @define statement_starts
coalesce(nullif(current_setting('multimaster.statement_starts', true), ''), '{}')::pg_lsn[]
