-- Captures changes to large objects, which logical decoding does not show. Before a transaction is prepared, each
-- change is inserted into `multimaster.large_object` and deleted at once, so that it appears in the WAL. Only a
-- superuser can write to that table, so replay can trust it. A change has one of these forms:
--
-- - `{"removed": [oid, ...]}`: the objects were removed. They are found by the lock that lo_unlink() leaves.
-- - `{"object": oid, "owner": ..., "acl": ..., "comment": ...}`: the object is new, or one of these properties changed.
-- - `{"object": oid, "pages": [[number, length], ...]}`: the pages were written. `content` has their concatenated data.
-- - `{"object": oid, "kept": ...}`: only these pages remain. A truncated object is always noticed, because
--   lo_truncate() writes the page at the new end.
--
-- Both the origin and replay update the pg_largeobject_metadata row of a changed object, so that concurrent changes on
-- two nodes conflict. Locking the row would not be enough. A REPEATABLE READ transaction would not notice pages that
-- were added after its snapshot, and would report them to the other nodes as removed.

-- @install

DO $do$
BEGIN
  IF to_regclass('multimaster.large_object') IS NULL THEN
    CREATE TABLE multimaster.large_object (id uuid PRIMARY KEY, change jsonb NOT NULL, content bytea);
    COMMENT ON TABLE multimaster.large_object
      IS 'Changes of large objects, for a moment, on their way to the other nodes.';
  END IF;
END
$do$;

-- Sends one change to the other nodes, through the WAL.
CREATE OR REPLACE FUNCTION multimaster.tell_large_object(change jsonb, content bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  message_id uuid := gen_random_uuid();
BEGIN
  -- PostgreSQL 15 lets a read-only transaction change large objects, so the change has to be refused here.
  IF current_setting('transaction_read_only') = 'on' THEN
    RAISE EXCEPTION 'cannot change large objects in a read-only transaction'
      USING ERRCODE = 'read_only_sql_transaction';
  END IF;
  INSERT INTO multimaster.large_object VALUES (message_id, change, content);
  DELETE FROM multimaster.large_object WHERE id = message_id;
END
$function$;

-- Finds and sends all changes that the transaction has made to large objects.
CREATE OR REPLACE FUNCTION multimaster.tell_large_objects() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  -- An upper bound for the number of written pages. It includes writes that were rolled back to a savepoint.
  written bigint := {{row_versions(pg_largeobject)}};
  {{backward_scan(pg_largeobject)}}
  removed jsonb;
  made oid[] := multimaster.defined_large_objects();
  changed oid[] := '{}';
  one record;
  piece record;
  last int;
BEGIN
  SELECT jsonb_agg(l.objid::bigint ORDER BY l.objid) INTO removed FROM pg_locks l
  WHERE l.pid = pg_backend_pid() AND l.locktype = 'object' AND l.classid = 'pg_largeobject'::regclass
    AND l.mode = 'AccessExclusiveLock'
    -- A locked object was removed if it no longer exists, or if this transaction has created it again.
    AND NOT EXISTS (SELECT FROM pg_largeobject_metadata m WHERE m.oid = l.objid AND NOT ({{is_own_row(m)}}) OFFSET 0);
  IF removed IS NOT NULL THEN
    PERFORM multimaster.tell_large_object(jsonb_build_object('removed', removed), NULL);
  END IF;
  PERFORM multimaster.tell_large_object(
    jsonb_build_object('object', m.oid::bigint, 'owner', pg_get_userbyid(m.lomowner),
    'acl', m.lomacl::text, 'comment', obj_description(m.oid, 'pg_largeobject')), NULL)
  FROM pg_largeobject_metadata m WHERE m.oid = ANY (made);
  -- Find the pages of new objects through the index, wherever they are stored. For most transactions that accounts for
  -- all written pages, and the scan further below is skipped.
  FOR one IN SELECT m.loid FROM unnest(made) m (loid) LOOP
    last := -1;
    LOOP
      -- LIMIT is applied before the costly is_own test. Otherwise a plan with a sort would test all remaining pages in
      -- every iteration.
      SELECT max(p.pageno) AS last, count(*) FILTER (WHERE p.is_own) AS count,
        jsonb_agg(jsonb_build_array(p.pageno, length(p.data)) ORDER BY p.pageno) FILTER (WHERE p.is_own) AS pages,
        string_agg(p.data, '' ORDER BY p.pageno) FILTER (WHERE p.is_own) AS content INTO piece
      FROM (
        SELECT o.pageno, o.data, {{is_own_row(o)}} AS is_own FROM (
          SELECT tableoid, ctid, xmin, x.pageno, x.data FROM pg_largeobject x
          WHERE x.loid = one.loid AND x.pageno > last AND {{is_recent(x.xmin)}} ORDER BY x.pageno
          LIMIT {{pages_per_batch}}
        ) o OFFSET 0
      ) p HAVING count(*) > 0;
      EXIT WHEN NOT FOUND;
      last := piece.last;
      CONTINUE WHEN piece.count = 0;
      PERFORM multimaster.tell_large_object(
        jsonb_build_object('object', one.loid::bigint, 'pages', piece.pages), piece.content);
      written := written - piece.count;
    END LOOP;
  END LOOP;
  -- A page that was written twice was counted twice. If no metadata row was updated, all objects in "made" are new.
  IF written > 0 AND made <> '{}' AND pg_stat_get_xact_tuples_updated('pg_largeobject_metadata'::regclass) = 0 THEN
    written := written - multimaster.superseded_pages(made, written);
  END IF;
  changed := made;
  -- Pages written to existing objects can only be found by a scan. Scan backwards, because new rows are usually at the
  -- end of the table, and stop when all written pages have been found.
  WHILE behind > 0 AND (written > 0 OR NOT is_counted) LOOP
    FOR one IN
      SELECT p.loid, count(*) AS count,
        jsonb_agg(jsonb_build_array(p.pageno, length(p.data)) ORDER BY p.pageno) AS pages,
        string_agg(p.data, '' ORDER BY p.pageno) AS content
      FROM (
        SELECT o.loid, o.pageno, o.data,
          (row_number() OVER (PARTITION BY o.loid ORDER BY o.pageno) - 1) / {{pages_per_batch}} AS part
        FROM pg_largeobject o
        WHERE {{in_scanned_blocks(o)}} AND {{is_own_row(o)}} AND o.loid <> ALL (made)
      ) p GROUP BY p.loid, p.part ORDER BY p.loid, p.part
    LOOP
      IF one.loid <> ALL (changed) THEN
        UPDATE pg_largeobject_metadata m SET lomowner = m.lomowner WHERE m.oid = one.loid;
        changed := changed || one.loid;
      END IF;
      PERFORM multimaster.tell_large_object(jsonb_build_object('object', one.loid::bigint, 'pages', one.pages),
        one.content);
      written := written - one.count;
    END LOOP;
    {{scan_further_back}}
  END LOOP;
  IF pg_stat_get_xact_tuples_deleted('pg_largeobject'::regclass) > 0 OR NOT is_counted THEN
    PERFORM multimaster.tell_large_object(jsonb_build_object('object', c.loid::bigint, 'kept', (
      SELECT range_agg(int4range(o.pageno, o.pageno, '[]'))::text FROM pg_largeobject o WHERE o.loid = c.loid
    )), NULL) FROM unnest(changed) c (loid);
  END IF;
END
$function$;

-- Marks a large object as changed after ALTER, GRANT or COMMENT ON LARGE OBJECT.
--
-- The other nodes cannot replay these statements, because the object may not exist there yet: new objects are sent only
-- at the end of the transaction. Instead, the owner, privileges and comment are sent at the end too, for each object
-- whose pg_largeobject_metadata row was written. COMMENT does not write that row, hence the no-op update.
CREATE OR REPLACE FUNCTION multimaster.note_large_object(tag text, object oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  IF current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN
    PERFORM multimaster.refuse_nested(tag);
  END IF;
  UPDATE pg_largeobject_metadata SET lomowner = lomowner WHERE oid = object;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.tell_large_objects() TO PUBLIC;

-- @define pages_per_batch
-- The number of large object pages that are sent in one row: 256 kB.
128
