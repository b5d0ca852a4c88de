-- Replays the changes to large objects that capture.sql has recorded, as a superuser. Each change is also written to
-- this node's WAL, for nodes that catch up from it.

-- @install

CREATE OR REPLACE FUNCTION multimaster.replay_large_object(change jsonb, content bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  object oid := (change ->> 'object')::oid;
  is_marked boolean;
  gone oid;
BEGIN
  PERFORM multimaster.tell_large_object(change, content);
  IF change ? 'removed' THEN
    -- Skip missing objects: an object that the transaction both created and removed never existed on this node.
    FOR gone IN
      SELECT m.oid FROM pg_largeobject_metadata m
      WHERE m.oid = ANY (ARRAY(SELECT r::oid FROM jsonb_array_elements_text(change -> 'removed') r))
      ORDER BY m.oid FOR UPDATE
    LOOP
      PERFORM lo_unlink(gone);
    END LOOP;
    RETURN;
  ELSIF change ? 'owner' THEN
    PERFORM multimaster.define_large_object(object, change ->> 'owner', change ->> 'acl', change ->> 'comment');
    RETURN;
  END IF;
  -- Make a no-op update of the metadata row, so that concurrent changes to the same object conflict. This function runs
  -- for every batch of pages, but one update per transaction is enough.
  SELECT {{is_own_row(m)}} INTO is_marked FROM pg_largeobject_metadata m WHERE m.oid = object;
  IF NOT is_marked THEN
    UPDATE pg_largeobject_metadata m SET lomowner = m.lomowner WHERE m.oid = object;
  END IF;
  IF NOT FOUND THEN
    RAISE EXCEPTION 'could not serialize access due to concurrent removal of large object %', object
      USING ERRCODE = 'serialization_failure';
  ELSIF change ? 'kept' THEN
    DELETE FROM pg_largeobject o WHERE o.loid = object AND NOT o.pageno <@ (change ->> 'kept')::int4multirange;
  ELSE
    WITH page AS MATERIALIZED (
      SELECT p.pageno, substr(content, (sum(p.length) OVER (ORDER BY p.pageno) - p.length)::int + 1, p.length) AS data
      FROM (SELECT (e ->> 0)::int, (e ->> 1)::int FROM jsonb_array_elements(change -> 'pages') e) p (pageno, length)
    ), present AS (
      -- Without the array, the planner can join all pages of the object, of which it expects few.
      UPDATE pg_largeobject o SET data = page.data FROM page
      WHERE o.loid = object AND o.pageno = ANY (ARRAY(SELECT pageno FROM page)) AND o.pageno = page.pageno
      RETURNING o.pageno
    )
    INSERT INTO pg_largeobject (loid, pageno, data) SELECT object, page.pageno, page.data FROM page
    WHERE page.pageno NOT IN (SELECT present.pageno FROM present);
  END IF;
EXCEPTION WHEN unique_violation THEN
  -- Two nodes assigned the same OID to different objects, or created the same page. A retry will see the other node's
  -- object or page.
  RAISE EXCEPTION 'could not serialize access due to concurrent change of large object %', object
    USING ERRCODE = 'serialization_failure';
END
$function$;

-- Advances this server's OID counter by a random amount if another node has just used an OID close to it. Each server
-- has its own counter, and two counters that run in step would assign the same OIDs again and again.
CREATE OR REPLACE FUNCTION multimaster.keep_away(object oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF abs(pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index')::bigint - object::bigint)
    < 100
  THEN
    PERFORM pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index')
    FROM generate_series(1, 200 + (random() * 5000)::int);
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.define_large_object(object oid, owner text, acl text, comment text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known record;
  command text;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_largeobject_metadata m WHERE m.oid = object) THEN
    PERFORM multimaster.keep_away(object);
    PERFORM lo_create(object);
  END IF;
  SELECT pg_get_userbyid(m.lomowner) AS owner, m.lomacl AS acl, obj_description(m.oid, 'pg_largeobject') AS comment
  INTO known
  FROM pg_largeobject_metadata m WHERE m.oid = object;
  IF known.owner <> owner THEN
    PERFORM multimaster.execute_quietly(format('ALTER LARGE OBJECT %s OWNER TO %I', object, owner));
    SELECT m.lomacl AS acl, known.comment INTO known FROM pg_largeobject_metadata m WHERE m.oid = object;
  END IF;
  IF known.acl::text IS DISTINCT FROM acl THEN
    -- REVOKE and GRANT are run to keep the object's dependencies on roles (pg_shdepend) correct. They cannot reproduce
    -- the origin's grantors or the order of its ACL entries, so the ACL is overwritten afterwards.
    FOR command IN
      SELECT DISTINCT format('REVOKE ALL ON LARGE OBJECT %s FROM %s CASCADE', object,
        multimaster.grantee_name(x.grantee)) FROM aclexplode(known.acl) x
      UNION ALL SELECT format('GRANT %s ON LARGE OBJECT %s TO %s', x.privilege_type, object,
        multimaster.grantee_name(x.grantee))
        FROM aclexplode(nullif(acl, '{}')::aclitem[]) x
      UNION ALL SELECT format('REVOKE ALL ON LARGE OBJECT %s FROM %I', object, owner) WHERE acl = '{}'
    LOOP
      PERFORM multimaster.execute_quietly(command);
    END LOOP;
    -- Skip the UPDATE if the ACL is to be empty, which the REVOKE above has already achieved. PostgreSQL rejects an
    -- empty array literal as an ACL, because that array has no dimension.
    UPDATE pg_largeobject_metadata m SET lomacl = acl::aclitem[] WHERE m.oid = object AND acl IS DISTINCT FROM '{}';
  END IF;
  IF known.comment IS DISTINCT FROM comment THEN
    PERFORM multimaster.execute_quietly(format('COMMENT ON LARGE OBJECT %s IS %L', object, comment));
  END IF;
END
$function$;
