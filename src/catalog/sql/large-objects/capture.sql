-- Logical decoding shows nothing of large objects. So before a transaction is prepared, the rows of
-- `multimaster.large_object` tell what it has done to them: each is there for a moment, on its way through the WAL.
-- Only a superuser can write there, so replay may trust it.
--
-- - `{"removed": [oid, …]}`: lo_unlink leaves a lock on the object until the transaction ends.
-- - `{"object": oid, "owner": …, "acl": …, "comment": …}`: it was made, or one of those was changed.
-- - `{"object": oid, "pages": [[number, length], …]}`: these were written; `content` has them one behind the other.
-- - `{"object": oid, "kept": …}`: these are all the pages it has now; lo_truncate removes some, and always writes the
--   one at the cut.
--
-- Who changes an object updates its row in pg_largeobject_metadata here, and so does replay: of two nodes that change
-- the same one at a time, one loses. A lock would not do: REPEATABLE READ would not notice that the object has got
-- pages which it does not see, and tell the others that they are gone.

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

CREATE OR REPLACE FUNCTION multimaster.tell_large_object(change jsonb, content bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told uuid := gen_random_uuid();
BEGIN
  -- Which does not keep PostgreSQL 15 from changing them.
  IF current_setting('transaction_read_only') = 'on' THEN
    RAISE EXCEPTION 'cannot change large objects in a read-only transaction'
      USING ERRCODE = 'read_only_sql_transaction';
  END IF;
  INSERT INTO multimaster.large_object VALUES (told, change, content);
  DELETE FROM multimaster.large_object WHERE id = told;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_large_objects() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  -- An upper limit: what a savepoint took back counts as well.
  written bigint := pg_stat_get_xact_tuples_inserted('pg_largeobject'::regclass)
    + pg_stat_get_xact_tuples_updated('pg_largeobject'::regclass);
  behind bigint := pg_relation_size('pg_largeobject') / current_setting('block_size')::int;
  removed jsonb;
  made oid[];
  changed oid[] := '{}';
  one record;
  piece record;
  last int;
BEGIN
  SELECT jsonb_agg(l.objid::bigint ORDER BY l.objid) INTO removed FROM pg_locks l
  WHERE l.pid = pg_backend_pid() AND l.locktype = 'object' AND l.classid = 'pg_largeobject'::regclass
    AND l.mode = 'AccessExclusiveLock'
    -- It may have been made anew.
    AND NOT EXISTS (SELECT FROM pg_largeobject_metadata m WHERE m.oid = l.objid AND NOT ({{is_own_row(m)}}));
  IF removed IS NOT NULL THEN
    PERFORM multimaster.tell_large_object(jsonb_build_object('removed', removed), NULL);
  END IF;
  PERFORM multimaster.tell_large_object(
    jsonb_build_object('object', m.oid::bigint, 'owner', pg_get_userbyid(m.lomowner),
    'acl', m.lomacl::text, 'comment', obj_description(m.oid, 'pg_largeobject')), NULL)
  FROM pg_largeobject_metadata m WHERE {{is_own_row(m)}};
  -- The pages of new objects are found by the index: wherever there was room for them, nothing else is read for most
  -- transactions.
  made := ARRAY(SELECT m.oid FROM pg_largeobject_metadata m WHERE {{is_own_row(m)}});
  FOR one IN SELECT m.loid FROM unnest(made) m (loid) LOOP
    last := -1;
    LOOP
      -- The limit comes first, or a plan that sorts would test all remaining pages each time.
      SELECT max(p.pageno) AS last, count(*) FILTER (WHERE p.is_own) AS count,
        jsonb_agg(jsonb_build_array(p.pageno, length(p.data)) ORDER BY p.pageno) FILTER (WHERE p.is_own) AS pages,
        string_agg(p.data, '' ORDER BY p.pageno) FILTER (WHERE p.is_own) AS content INTO piece
      FROM (
        SELECT o.pageno, o.data, {{is_own_row(o)}} AS is_own FROM (
          SELECT tableoid, ctid, xmin, x.pageno, x.data FROM pg_largeobject x
          WHERE x.loid = one.loid AND x.pageno > last AND {{is_recent(x.xmin)}} ORDER BY x.pageno
          LIMIT {{pages_per_piece}}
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
  changed := made;
  -- Of others nothing tells where they are. New rows are at the end of the table in most cases.
  WHILE behind > 0 AND (written > 0 OR NOT is_counted) LOOP
    FOR one IN
      SELECT p.loid, count(*) AS count,
        jsonb_agg(jsonb_build_array(p.pageno, length(p.data)) ORDER BY p.pageno) AS pages,
        string_agg(p.data, '' ORDER BY p.pageno) AS content
      FROM (
        SELECT o.loid, o.pageno, o.data,
          (row_number() OVER (PARTITION BY o.loid ORDER BY o.pageno) - 1) / {{pages_per_piece}} AS part
        FROM pg_largeobject o
        WHERE o.ctid >= format('(%s,0)', greatest(behind - {{blocks_per_scan}}, 0))::tid
          AND o.ctid < format('(%s,0)', behind)::tid AND {{is_own_row(o)}}
          AND o.loid <> ALL (made)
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
    behind := behind - {{blocks_per_scan}};
  END LOOP;
  IF pg_stat_get_xact_tuples_deleted('pg_largeobject'::regclass) > 0 OR NOT is_counted THEN
    PERFORM multimaster.tell_large_object(jsonb_build_object('object', c.loid::bigint, 'kept', (
      SELECT range_agg(int4range(o.pageno, o.pageno, '[]'))::text FROM pg_largeobject o WHERE o.loid = c.loid
    )), NULL) FROM unnest(changed) c (loid);
  END IF;
END
$function$;

-- ALTER, GRANT and COMMENT ON LARGE OBJECT may be about one that the same transaction has made, of which the others
-- hear at its end. So they are told then, too: by the object's own row, which a comment does not touch.
CREATE OR REPLACE FUNCTION multimaster.note_large_object(tag text, object oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN
    PERFORM multimaster.refuse_nested(tag);
  END IF;
  UPDATE pg_largeobject_metadata SET lomowner = lomowner WHERE oid = object;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.tell_large_objects() TO PUBLIC;

-- @define pages_per_piece
-- How many pages of a large object go together: 256 kB.
128

-- @define blocks_per_scan
-- How many blocks of pg_largeobject are looked through at a time.
256
