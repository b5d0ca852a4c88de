-- Client-prepared transactions (docs/reference/two-phase.md), called "parked" in names. Through the proxy,
-- pg_prepared_xacts lists these transactions under the clients' identifiers. On a direct connection to PostgreSQL, the
-- view behaves as usual.

-- @install

-- Leave the view alone if an earlier installation has replaced it. A prepared transaction that has read the view keeps
-- its lock, and would block CREATE OR REPLACE VIEW.
DO $do$
BEGIN
  IF strpos(pg_get_viewdef('pg_catalog.pg_prepared_xacts'::regclass), '{{PREPARED_SETTING}}') > 0 THEN RETURN; END IF;
  CREATE OR REPLACE VIEW pg_catalog.pg_prepared_xacts AS
  {{server_prepared_xacts}} WHERE NOT {{has_client_prepared_json}}
  UNION ALL
  SELECT (SELECT p.transaction FROM pg_prepared_xact() p WHERE p.gid = a.gid), a.name, to_timestamp(a.time / 1000),
    a.owner, a.database
  FROM jsonb_to_recordset({{client_prepared_json}}::jsonb)
    a (gid text, name text, time float8, owner name, database name)
  WHERE {{has_client_prepared_json}};
END
$do$;

-- Returns the error message with which a single server would refuse the client's PREPARE TRANSACTION, or null. The
-- proxy emulates notifications and temporary objects, so PostgreSQL cannot make these checks itself.
CREATE OR REPLACE FUNCTION multimaster.parking_obstacle(listens boolean) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
  SELECT CASE WHEN current_setting('multimaster.temporary_function', true) = 'on' OR pg_my_temp_schema() <> 0
    AND EXISTS (
    SELECT FROM pg_locks l LEFT JOIN pg_class c ON c.oid = l.relation
    WHERE l.pid = pg_backend_pid() AND (
      c.relnamespace = pg_my_temp_schema()
      -- Creating or dropping a temporary object leaves an ACCESS SHARE lock on the schema. DISCARD TEMP takes a
      -- stronger lock, even if it drops nothing. So a stronger lock counts only if the backend also has a lock on a
      -- dropped relation.
      OR l.classid = 'pg_namespace'::regclass AND l.objid = pg_my_temp_schema() AND (l.mode = 'AccessShareLock'
        OR EXISTS (SELECT FROM pg_locks d WHERE d.pid = l.pid AND d.locktype = 'relation'
          AND pg_table_is_visible(d.relation) IS NULL)))
  ) THEN 'cannot PREPARE a transaction that has operated on temporary objects'
  WHEN listens OR EXISTS (
    SELECT FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.relation = '{{message_mark}}'::regclass AND l.mode = '{{notification_mode}}'
  ) THEN 'cannot PREPARE a transaction that has executed LISTEN, UNLISTEN, or NOTIFY' END
$function$;

-- Raises the error of parking_obstacle(), if there is one. As in PostgreSQL, deferred triggers fire first, and their
-- errors take precedence. They must run as the client, so this function is not SECURITY DEFINER.
CREATE OR REPLACE FUNCTION multimaster.refuse_parking(listens boolean) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  obstacle pg_catalog.text := multimaster.parking_obstacle(listens);
BEGIN
  IF obstacle IS NULL THEN RETURN; END IF;
  PERFORM multimaster.fire_deferred();
  RAISE feature_not_supported USING MESSAGE = obstacle;
END
$function$;

-- Validates a client's PREPARE TRANSACTION. "name" is the client's identifier, which PostgreSQL cannot validate because
-- the proxy prepares under a gid instead. "parked" is the current number of client-prepared transactions. The function
-- also assigns a transaction ID, so that the transaction is coordinated even if it wrote nothing. Returns whether the
-- transaction already had an ID.
CREATE OR REPLACE FUNCTION multimaster.ready_to_park(name text, parked integer) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  wrote boolean := pg_current_xact_id_if_assigned() IS NOT NULL;
  most integer := current_setting('max_prepared_transactions');
BEGIN
  IF octet_length(name) >= 200 THEN
    RAISE invalid_parameter_value USING MESSAGE = format('transaction identifier "%s" is too long', name);
  ELSIF parked >= most / 2 THEN
    RAISE out_of_memory USING MESSAGE = 'maximum number of prepared transactions reached',
      DETAIL = 'Clients may use half of max_prepared_transactions: every COMMIT needs one of the others.',
      HINT = format('Increase max_prepared_transactions (currently %s).', most);
  END IF;
  -- Deferred triggers have yet to fire, and may send notifications or use temporary objects. With this setting on, the
  -- final check calls parking_obstacle() to detect that.
  PERFORM set_config('multimaster.parks', 'on', true);
  -- This lock identifies the transaction as client-prepared in a physical copy of the server, where the decision log is
  -- not available.
  LOCK TABLE multimaster.held IN ROW SHARE MODE;
  PERFORM pg_current_xact_id();
  RETURN wrote;
END
$function$;

-- Returns the comma-separated OIDs of the sequences that still need an allocation, because the transaction may have
-- taken values from them. Omits sequences that the transaction has altered or passed to setval().
CREATE OR REPLACE FUNCTION multimaster.unclaimed_sequences() RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
  SELECT string_agg(l.relation::text, ',')
  FROM (
    SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock'
    GROUP BY relation HAVING bool_and(mode = 'RowExclusiveLock')
  ) l
  JOIN multimaster.sequence_run k ON k.sequence = l.relation
  WHERE CASE WHEN NOT {{was_set(l.relation)}} THEN k.filenode <> pg_relation_filenode(l.relation)
    OR (pg_sequence_last_value(l.relation) BETWEEN k.quiet_low AND k.quiet_high) IS NOT TRUE
    OR NOT {{is_latest_run(k)}} END
$function$;

-- Allocates the values that a client's transaction has taken from a sequence. The proxy calls this in a separate
-- transaction. Returns the result of claim() in a JSON array, or null.
CREATE OR REPLACE FUNCTION multimaster.claim_apart(relation regclass, was_set boolean, nodes integer[]) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
  SELECT jsonb_build_array(c)::text FROM multimaster.claim(relation, was_set, nodes) c WHERE c IS NOT NULL
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.parking_obstacle(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_parking(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.ready_to_park(text, integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.unclaimed_sequences() TO PUBLIC;

-- @uninstall

CREATE OR REPLACE VIEW pg_catalog.pg_prepared_xacts AS
  {{server_prepared_xacts}}

-- @export client_prepared_gids
-- A query for the gids of the transactions that this server's clients have prepared. It finds them by the lock that
-- ready_to_park() takes.
SELECT p.gid FROM pg_catalog.pg_prepared_xacts p
JOIN pg_catalog.pg_locks x ON x.transactionid = p.transaction AND x.granted
JOIN pg_catalog.pg_locks m ON m.virtualtransaction = x.virtualtransaction
WHERE m.relation = pg_catalog.to_regclass('multimaster.held') AND m.mode = 'RowShareLock'

-- @define server_prepared_xacts
-- PostgreSQL's original definition of pg_prepared_xacts.
SELECT p.transaction, p.gid, p.prepared, u.rolname AS owner, d.datname AS database
FROM pg_prepared_xact() p LEFT JOIN pg_authid u ON p.ownerid = u.oid LEFT JOIN pg_database d ON p.dbid = d.oid

-- @define client_prepared_json
nullif(current_setting('{{PREPARED_SETTING}}', true), '')

-- @define has_client_prepared_json
-- Whether the proxy has supplied the list of client-prepared transactions for this statement. It does so only for
-- statements that name the view. Any other statement would find a stale list in the setting.
(SELECT {{client_prepared_json}} IS NOT NULL AND current_query() ~* 'pg_prepared_xacts')
