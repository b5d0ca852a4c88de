-- Replicates a REASSIGN OWNED that runs inside a function or DO block. REASSIGN OWNED fires no event trigger. In its
-- place, the other nodes receive ALTER ... OWNER TO for every object whose catalog row the transaction has written.
-- These statements are sent before the next schema statement, which may be DROP OWNED, and at the end of the
-- transaction.
--
-- The setting `multimaster.owners` stores how many row changes in pg_shdepend (OID 1214) have already been replicated.
-- If PostgreSQL's current count differs, there may be a change of owner that has not been replicated yet.

-- @install

-- Records that all changes of pg_shdepend so far have been replicated.
CREATE OR REPLACE FUNCTION multimaster.note_owners() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.owners',
    (pg_stat_get_xact_tuples_updated(1214) + pg_stat_get_xact_tuples_deleted(1214))::text, true);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.owners_changed() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN pg_stat_get_xact_tuples_updated(1214) + pg_stat_get_xact_tuples_deleted(1214)
    <> coalesce(nullif(current_setting('multimaster.owners', true), ''), '0')::bigint;
END
$function$;

-- Sends the owners of the objects that the transaction has changed to the other nodes.
CREATE OR REPLACE FUNCTION multimaster.tell_owners() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  searched oid[];
  catalog record;
  one record;
  has_sent_roles boolean := false;
BEGIN
  IF pg_current_xact_id_if_assigned() IS NULL OR NOT multimaster.owners_changed() THEN RETURN; END IF;
  -- owners_changed() reads statistics counters, which may include an earlier transaction or a subtransaction that was
  -- rolled back. A change of owner that is still in effect also leaves one of the locks below, except in the listed
  -- catalogs. Without such a lock, only those of them that have updates are searched.
  IF NOT EXISTS (SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.database <> 0
    AND (l.mode = 'AccessExclusiveLock' OR l.mode = 'RowExclusiveLock' AND l.relation < 16384
      -- Any use of a large object locks pg_largeobject and pg_largeobject_metadata, with their indexes.
      AND l.relation NOT IN (2613, 2683, 2995, 2996)))
  THEN
    searched := ARRAY(
      SELECT c FROM unnest('{pg_collation, pg_conversion, pg_foreign_data_wrapper, pg_foreign_server, pg_namespace,
        pg_opclass, pg_operator, pg_opfamily, pg_proc, pg_publication, pg_statistic_ext, pg_ts_config, pg_ts_dict,
        pg_type}'::regclass[]) c WHERE pg_stat_get_xact_tuples_updated(c) > 0);
  END IF;
  IF searched = '{}' OR NOT multimaster.is_active() THEN RETURN; END IF;
  FOR catalog IN
    SELECT c.oid::regclass AS name, a.attname AS owner FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
    WHERE c.relnamespace = 'pg_catalog'::regnamespace AND c.relkind = 'r' AND NOT c.relisshared AND a.attname ~ 'owner$'
      AND c.relname NOT IN ('pg_extension', 'pg_language', 'pg_largeobject_metadata')
      AND c.oid < 16384 AND a.attrelid < 16384 AND (searched IS NULL OR c.oid = ANY (searched))
  LOOP
    FOR one IN EXECUTE format($query$
      SELECT CASE i.type WHEN 'statistics object' THEN 'statistics' ELSE replace(i.type, '-', ' ') END AS type,
        i.identity, pg_get_userbyid(o.%I) AS owner
      FROM %s o, pg_identify_object(%L::regclass, o.oid, 0) i
      WHERE o.oid >= 16384 AND {{is_own_row(o)}} AND i.type !~ 'toast|index|composite'
        -- The other nodes have none of the session's temporary objects, nor their schemas.
        AND coalesce(i.schema, i.identity) !~ '^pg_(toast_)?temp(_[0-9]+)?$'
        AND NOT multimaster.is_temporary(%3$L::regclass, o.oid, CASE i.type WHEN 'schema' THEN i.name ELSE i.schema END)
        AND NOT EXISTS (
        SELECT FROM pg_depend d WHERE d.classid = %3$L::regclass AND d.objid = o.oid
          AND (d.deptype IN ('i', 'e') OR d.deptype = 'a' AND i.type = 'sequence'))
    $query$, catalog.owner, catalog.name, catalog.name)
    LOOP
      -- The new owner may be a role that the same function has created or renamed.
      IF NOT has_sent_roles AND multimaster.changed_shared_objects(NULL) THEN
        PERFORM multimaster.tell_roles(multimaster.committed_shared_objects());
      END IF;
      has_sent_roles := true;
      PERFORM multimaster.run_on_others(format('ALTER %s %s OWNER TO %I', one.type, one.identity, one.owner));
    END LOOP;
  END LOOP;
  PERFORM multimaster.note_owners();
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.note_owners() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.owners_changed() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.tell_owners() TO PUBLIC;
