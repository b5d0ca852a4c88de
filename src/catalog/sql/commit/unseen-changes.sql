-- What the open transaction changed that no decoder sees: large objects, and roles, databases and other objects of the
-- whole server, whose statements fire no event triggers. The latter only inside a function, a DO block or by hand,
-- where the session did not announce them. The session has the other nodes told of those (roles/shared-objects.sql);
-- what can be told at once is, as large objects are (large-objects/capture.sql).
--
-- The backend's counters of changed rows say at little cost that nothing was. They may stem from an earlier transaction
-- whose counts were not reported yet, and aren't kept without track_counts: then the functions look. `announced`: what
-- shared_rows() said after the last schema statement that was announced in this transaction, and so whatever was
-- changed before is accounted for.
--
-- Commands for roles, their settings and comments leave a lock on their catalog until the transaction ends, or the
-- subtransaction that is rolled back. The others leave a row that the transaction has made, unless it is one that they
-- delete.

-- @install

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
  ) OR multimaster.changed_event_triggers() IS NOT NULL;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.unseen_change(announced bigint) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.refuse_catalog_writes();
  {{refuse_long_rows}}
  {{refuse_locked_types}}
  {{refuse_renamed_roles}}
  IF pg_my_temp_schema() <> 0 THEN
    {{refuse_entered_schema}}
  END IF;
  IF {{changedRows(1260, 1262)}} > 0 OR current_setting('track_counts') <> 'on' THEN
    PERFORM multimaster.refuse_lockout(); END IF;
  IF multimaster.changed_shared_objects(announced) THEN RETURN 'shared objects'; END IF;
  -- Once, and behind the roles that may own them.
  IF {{LARGE_OBJECT_ROWS}} > 0 OR current_setting('track_counts') <> 'on' THEN
    PERFORM multimaster.tell_large_objects();
  END IF;
  PERFORM multimaster.tell_owners();
  IF pg_stat_get_xact_tuples_inserted(1259) > 0 THEN PERFORM multimaster.tell_new_tables(); END IF;
  {{send_clustered_indexes}}
  IF {{all_changed_rows}} <> '0' OR current_setting('track_counts') <> 'on' THEN
    PERFORM multimaster.tell_digest(); END IF;
  IF announced IS NULL AND multimaster.changes_only_temporary() THEN
    PERFORM set_config('transaction_read_only', 'on', true);
    RETURN 'temporary tables';
  END IF;
  -- What was written without the checks of foreign keys is not checked elsewhere either.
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
-- Above 0 where the functions of this file may find something. A count of blocks would not do: from PostgreSQL 16 on
-- the first row of a catalog fetches none. `plus` is the operator, as the caller's search_path needs it.
{{LARGE_OBJECT_ROWS}} {{plus}} {{SHARED_ROWS}}

-- @define unreported_rows
-- Above 0 where it has made tables, which all have columns in pg_attribute, or changed owners, which nobody may have
-- told the other nodes; or added to a row type.
pg_catalog.pg_stat_get_xact_tuples_inserted(1249)
  OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1214)
  OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1214)
