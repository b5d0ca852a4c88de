-- Helps capture.sql find the catalog rows that a transaction has written for large objects. PostgreSQL counts such
-- writes, but does not record where they are. A search therefore begins at the likeliest place, and ends when it has
-- accounted for every counted write. A count can only be too high, as after a rollback to a savepoint. The search then
-- reads the whole catalog.

-- @install

-- Returns the objects whose pg_largeobject_metadata row the transaction has written.
CREATE OR REPLACE FUNCTION multimaster.defined_large_objects() RETURNS oid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  written bigint := {{row_versions(pg_largeobject_metadata)}};
  next_oid oid;
  objects oid[];
  {{backward_scan(pg_largeobject_metadata)}}
BEGIN
  IF is_counted THEN
    IF written = 0 THEN RETURN '{}'; END IF;
    -- An OID that PostgreSQL has just assigned is among the highest below its counter.
    next_oid := pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index');
    objects := ARRAY(
      SELECT m.oid FROM (
        SELECT x.oid, tableoid, ctid, xmin FROM pg_largeobject_metadata x WHERE x.oid < next_oid
        ORDER BY x.oid DESC LIMIT written + {{concurrent_objects}}
      ) m WHERE {{is_own_row(m)}} LIMIT written);
    IF cardinality(objects) = written THEN RETURN objects; END IF;
  END IF;
  objects := '{}';
  WHILE behind > 0 AND (cardinality(objects) < written OR NOT is_counted) LOOP
    objects := objects || ARRAY(
      SELECT m.oid FROM pg_largeobject_metadata m WHERE {{in_scanned_blocks(m)}} AND {{is_own_row(m)}});
    {{scan_further_back}}
  END LOOP;
  RETURN objects;
END
$function$;

-- Counts superseded row versions of the pages of "objects", up to "wanted". The count may be too low. The transaction
-- must have created all of the objects, so that each such version is one of its own writes.
--
-- No query shows a superseded version, but currtid2() leads from its place to the current version. The places tried are
-- in the blocks of the current versions, and in the preceding blocks that the superseded versions could have filled.
CREATE OR REPLACE FUNCTION multimaster.superseded_pages(objects oid[], wanted bigint) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  places tid[] := ARRAY(SELECT o.ctid FROM pg_largeobject o WHERE o.loid = ANY (objects));
  versions_per_page bigint := 1 + wanted / greatest(cardinality(places), 1);
  blocks bigint[] := ARRAY(
    SELECT DISTINCT greatest((p::text::point)[0]::bigint - back, 0)
    FROM unnest(places) p, generate_series(0, (versions_per_page + 1) / 3) back);
  -- The search gives up when it has cost about as much as a scan of the catalog.
  budget bigint := 10000 + 10 * {{block_count(pg_largeobject)}};
  counted bigint := 0;
BEGIN
  -- A row takes at least 28 bytes of a block.
  FOR item IN 1..current_setting('block_size')::int / 28 LOOP
    budget := budget - cardinality(blocks) * versions_per_page;
    EXIT WHEN counted >= wanted OR budget < 0;
    counted := counted + (
      SELECT count(*) FROM (
        SELECT nullif(currtid2('pg_catalog.pg_largeobject', p.place), p.place) AS latest
        FROM unnest(blocks) block, LATERAL (SELECT format('(%s,%s)', block, item)::tid) p (place) OFFSET 0
      ) v WHERE (SELECT o.loid FROM pg_largeobject o WHERE o.ctid = v.latest) = ANY (objects));
  END LOOP;
  RETURN counted;
END
$function$;

-- @define concurrent_objects
-- The number of other transactions' objects that the search by OID passes over.
100

-- @define row_versions(catalog)
-- An upper bound for the number of row versions that the transaction has written in a catalog.
(pg_stat_get_xact_tuples_inserted('{{catalog}}'::regclass) + pg_stat_get_xact_tuples_updated('{{catalog}}'::regclass))

-- @define block_count(catalog)
(pg_relation_size('{{catalog}}') / current_setting('block_size')::int)

-- @define backward_scan(catalog)
-- Declares the variables for scanning a catalog from its end, where new rows usually are. Each step reads the `span`
-- blocks before block number `behind`.
behind bigint := {{block_count({{catalog}})}};
span bigint := 1;

-- @define in_scanned_blocks(row)
{{row}}.ctid >= format('(%s,0)', greatest(behind - span, 0))::tid AND {{row}}.ctid < format('(%s,0)', behind)::tid

-- @define scan_further_back
behind := behind - span;
span := least(2 * span, 256);
