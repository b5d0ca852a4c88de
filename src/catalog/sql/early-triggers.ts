import type { CatalogModule } from '../module.ts';

/**
 * Fires deferred triggers where PREPARE TRANSACTION does not, or would do so too late. SET CONSTRAINTS ALL IMMEDIATE
 * alone would check at once what the triggers write, so they are fired by name while the keys are still deferred.
 */
export const EARLY_TRIGGERS: CatalogModule = {
  install: `
-- Lists for SET CONSTRAINTS: the deferrable triggers and keys of the tables that the transaction has changed.
CREATE OR REPLACE FUNCTION multimaster.deferrable_constraints(OUT triggers text, OUT keys text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  SELECT string_agg(c.name, ', ' ORDER BY c.name) FILTER (WHERE c.is_trigger),
    string_agg(c.name, ', ') FILTER (WHERE NOT c.is_trigger) INTO triggers, keys
  FROM (
    SELECT format('%s.%I', k.connamespace::regnamespace, k.conname) AS name, bool_or(k.contype = 't') AS is_trigger,
      bool_and(has_schema_privilege(k.connamespace, 'USAGE')) AS can_be_named
    FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
    WHERE t.tgdeferrable AND k.connamespace <> 'multimaster'::regnamespace AND t.tgrelid = ANY (ARRAY(
      SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock'))
    GROUP BY 1
  ) c
  -- A partial list would change the order in which they fire.
  HAVING bool_and(c.can_be_named);
END
$function$;

-- This function runs as the client, with the client's search path.
CREATE OR REPLACE FUNCTION multimaster.fire_deferred() RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  pending record := multimaster.deferrable_constraints();
  fired pg_catalog.text := '';
BEGIN
  WHILE pending.triggers OPERATOR(pg_catalog.<>) fired LOOP
    IF pending.keys IS NOT NULL THEN
      -- A trial, whose rollback defers the keys again.
      BEGIN
        EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', pending.keys);
        RAISE SQLSTATE 'MM000';
      EXCEPTION
        WHEN SQLSTATE 'MM000' THEN NULL;
        -- The outcome depends on whether a trigger precedes this check, so all must fire in their original order.
        WHEN integrity_constraint_violation THEN EXIT;
      END;
    END IF;
    fired := pending.triggers;
    EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', fired);
    pending := multimaster.deferrable_constraints();
  END LOOP;
  SET CONSTRAINTS ALL IMMEDIATE;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.defers_locks(functions name[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN pg_current_xact_id_if_assigned() IS NOT NULL AND EXISTS (
    SELECT FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid
    WHERE t.tgdeferrable AND NOT t.tgisinternal AND (p.proname = ANY (functions)
      -- The proxy may not have analyzed a new function yet.
      OR p.prosrc ~* 'pg_(try_)?advisory_' OR regexp_split_to_array(lower(p.prosrc), '\\W+')::name[] && functions)
      AND t.tgrelid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock'));
END
$function$;

-- An advisory lock must be claimed from the cluster before PREPARE TRANSACTION, so a trigger that may take one fires
-- before the probe. This function runs as the client, with the client's search path.
CREATE OR REPLACE FUNCTION multimaster.fire_locking_triggers(functions name[]) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  IF multimaster.defers_locks(functions) THEN PERFORM multimaster.fire_deferred(); END IF;
END
$function$;
`,
  grants: `
GRANT EXECUTE ON FUNCTION multimaster.deferrable_constraints() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_deferred() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.defers_locks(name[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_locking_triggers(name[]) TO PUBLIC;
`,
};
