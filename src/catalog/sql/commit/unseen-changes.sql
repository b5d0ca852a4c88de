-- Finds the changes of the open transaction that logical decoding does not show:
--
-- - Large objects, which are sent to the other nodes from here (large-objects/capture.sql).
-- - Shared objects such as roles and databases, whose statements fire no event trigger. The session replicates
--   top-level statements itself, but does not see changes made by a function, a DO block or a direct catalog write. The
--   probe reports those to the session, which then sends them (roles/shared-objects.sql).
--
-- If the backend's counts of changed rows are zero, nothing has changed, and the check is cheap. A count above zero may
-- come from an earlier transaction whose statistics have not been flushed, and without track_counts there are no
-- counts. In these cases the functions search for other evidence:
--
-- - Commands on roles, their settings and comments leave a lock on the catalog, unless they were rolled back.
-- - Other commands leave a catalog row that the transaction wrote, unless they only delete.
--
-- The parameter `announced` is the result of shared_rows() after the last schema statement that the session replicated
-- itself. Changes up to that count need not be sent again.

-- @install

-- Returns the count of changed rows in shared catalogs. Also records the transaction's ownership changes and catalog
-- locks so far, so that later checks consider only new ones.
CREATE OR REPLACE FUNCTION multimaster.shared_rows() RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.note_owners(), multimaster.note_catalog_locks();
  RETURN {{SHARED_ROWS}};
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.changed_shared_objects(announced bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF announced IS NOT NULL THEN RETURN {{SHARED_ROWS}} > announced; END IF;
  IF {{SHARED_ROWS}} = 0 AND current_setting('track_counts') = 'on' THEN RETURN false; END IF;
  RETURN EXISTS (
    SELECT FROM pg_locks
    WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock' AND relation IN (
      'pg_authid'::regclass, 'pg_auth_members'::regclass, 'pg_db_role_setting'::regclass, 'pg_database'::regclass,
      'pg_tablespace'::regclass, 'pg_shdescription'::regclass)
  ) OR EXISTS (
    SELECT FROM (
      SELECT tableoid, ctid, xmin FROM pg_database UNION ALL SELECT tableoid, ctid, xmin FROM pg_tablespace
      UNION ALL SELECT tableoid, ctid, xmin FROM pg_parameter_acl
      UNION ALL SELECT tableoid, ctid, xmin FROM pg_shseclabel
    ) r WHERE {{is_own_row(r)}}
  -- The REVOKE of a parameter's last privilege leaves neither a lock nor a row.
  ) OR pg_stat_get_xact_tuples_deleted('pg_parameter_acl'::regclass) > 0
    OR current_setting('track_counts') <> 'on' AND current_setting('multimaster.told_rows', true) <> ''
    OR multimaster.changed_event_triggers() IS NOT NULL;
END
$function$;

-- The main part of the full probe: refuses changes that cannot be replicated, and sends changes that logical decoding
-- does not show. Returns:
--
-- - 'shared objects' if the session must first send changed roles, databases or the like, and then probe again;
-- - 'temporary tables' if the transaction wrote only temporary tables;
-- - null otherwise.
CREATE OR REPLACE FUNCTION multimaster.unseen_change(announced bigint) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  may_change_schema boolean := true;
BEGIN
  PERFORM multimaster.refuse_catalog_writes();
  IF announced IS NULL AND {{has_had_temporary}} THEN
    IF {{all_changed_rows}} <> '0' THEN may_change_schema := NOT multimaster.defines_only_temporary(); END IF;
  END IF;
  {{refuse_long_rows}}
  IF may_change_schema THEN
    {{refuse_locked_types}}
  END IF;
  {{refuse_renamed_roles}}
  IF pg_my_temp_schema() <> 0 THEN
    {{refuse_entered_schema}}
  END IF;
  IF {{changedRows(1260, 1262)}} > 0 OR current_setting('track_counts') <> 'on' THEN
    PERFORM multimaster.refuse_lockout(); END IF;
  IF multimaster.changed_shared_objects(announced) THEN RETURN 'shared objects'; END IF;
  -- This must come after the RETURN above, which makes the session send the changed roles and call this function again.
  -- That way, large objects are sent only once, and after any new roles that own them.
  IF {{LARGE_OBJECT_ROWS}} > 0 OR current_setting('track_counts') <> 'on' THEN
    PERFORM multimaster.tell_large_objects();
  END IF;
  PERFORM multimaster.tell_owners();
  IF may_change_schema THEN
    IF pg_stat_get_xact_tuples_inserted(1259) > 0 THEN PERFORM multimaster.tell_new_tables(); END IF;
    {{send_clustered_indexes}}
    IF {{all_changed_rows}} <> '0' OR announced > 0 OR current_setting('track_counts') <> 'on' THEN
      PERFORM multimaster.tell_digest(); END IF;
  END IF;
  IF announced IS NULL AND multimaster.changes_only_temporary() THEN
    PERFORM {{end_as_read}};
    RETURN 'temporary tables';
  END IF;
  -- In replica mode, the origin has skipped foreign key checks, so the other nodes must skip them too.
  IF current_setting('session_replication_role') = 'replica' THEN
    PERFORM multimaster.emit_message('pgmm:unchecked', '');
  END IF;
  RETURN NULL;
END
$function$;

-- @grants

-- Every session calls these at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.shared_rows() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changed_shared_objects(bigint) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.unseen_change(bigint) TO PUBLIC;

-- @define unseen_rows(plus)
-- The number of changed rows in the catalogs of large objects and shared objects. This counts rows rather than fetched
-- blocks, because from PostgreSQL 16 on, inserting a catalog's first row fetches no block. `plus` is the + operator,
-- schema-qualified if the caller's search_path requires that.
{{LARGE_OBJECT_ROWS}} {{plus}} {{SHARED_ROWS}}

-- @define unreported_rows
-- A count that is above zero if the transaction may have created a table, extended a row type or changed an owner,
-- possibly without sending the change to the other nodes. 1249 is pg_attribute, and 1214 is pg_shdepend.
pg_catalog.pg_stat_get_xact_tuples_inserted(1249)
  OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1214)
  OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1214)
