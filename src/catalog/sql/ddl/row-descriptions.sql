-- Compares the catalog rows that a transaction has written, in the forms of catalog/descriptions. The origin sends a
-- digest of each such row, and a replaying node must have a row with the same digest. A row that the transaction has
-- not written is not compared, so an older difference elsewhere in the object does not stop the commit.

-- @install

-- Describes the rows of the given catalogs. A large catalog is searched only for the objects in `named` and `locked`.
-- With `only_written`, the result has only the rows that this transaction has written. The settings fix the text of
-- the constants in expressions.
CREATE OR REPLACE FUNCTION multimaster.describe_rows(catalogs text[], named oid[], locked oid[], only_written boolean)
RETURNS TABLE (row_name text, in_any_version text, as_deparsed text, in_same_major text, in_catalog text, writer xid)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off SET jit = off
SET datestyle = ISO SET intervalstyle = postgres SET timezone = UTC SET extra_float_digits = 3 SET bytea_output = hex
SET lc_monetary = 'C' SET standard_conforming_strings = on {{plan_once}} AS $function$
BEGIN
  {{describeRows((NOT only_written OR {{is_own_row(x)}}))}}
END
$function$;

-- Returns two digests of each row. Only the second covers the SQL that PostgreSQL prints, which can differ even between
-- minor releases. `objects` lists the results of changed_objects().
CREATE OR REPLACE FUNCTION multimaster.digest_catalog_rows(catalogs text[], objects json, only_written boolean)
RETURNS TABLE (row_name text, in_catalog text, for_major text, for_release text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  named oid[] := ARRAY(
    SELECT DISTINCT CASE o ->> 0
      WHEN 'function' THEN to_regprocedure(o ->> 1)::oid WHEN 'type' THEN to_regtype(o ->> 1)::oid
      WHEN 'schema' THEN to_regnamespace(o ->> 1)::oid ELSE to_regclass(o ->> 1)::oid END
    FROM json_array_elements(objects) o);
  locked oid[];
BEGIN
  IF catalogs && '{pg_description,pg_seclabel,pg_enum}' THEN
    locked := ARRAY(
      SELECT DISTINCT coalesce(l.relation, l.objid) FROM pg_locks l
      WHERE l.pid = pg_backend_pid() AND l.locktype IN ('relation', 'object')
        AND l.mode IN ('ShareUpdateExclusiveLock', 'ExclusiveLock'));
  END IF;
  -- A logical copy can move casts and parentheses, and a new partition inherits such an expression.
  RETURN QUERY SELECT r.row_name, r.in_catalog, left(md5(d.text), 16),
    left(md5(d.text || regexp_replace(r.as_deparsed, '::[a-z0-9_.]+(\[\])?|[()]', '', 'g')), 16)
  FROM multimaster.describe_rows(catalogs, named, locked, only_written) r,
    concat_ws(' ', r.row_name, r.in_any_version, r.in_same_major) d (text);
END
$function$;

-- Returns the digests of the written rows by catalog, or null if there are none.
CREATE OR REPLACE FUNCTION multimaster.digest_written_rows(objects json) RETURNS json
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  catalogs text[] := ARRAY(
    SELECT c FROM unnest({{DESCRIBED_CATALOGS}}) c WHERE current_setting('track_counts') <> 'on'
      OR pg_stat_get_xact_tuples_inserted(c::regclass) + pg_stat_get_xact_tuples_updated(c::regclass) > 0);
BEGIN
  -- In this case ask_latest() can show outdated versions of rows.
  IF catalogs = '{}' OR {{keeps_snapshot}} AND current_setting('transaction_read_only') = 'on' THEN RETURN NULL; END IF;
  RETURN multimaster.ask_latest(format($query$
    SELECT json_object_agg(c.name, c.digests) FROM (
      SELECT r.in_catalog, json_agg(ARRAY[r.for_major, r.for_release])
      FROM multimaster.digest_catalog_rows(%L, %L, true) r GROUP BY 1
    ) c (name, digests)$query$, catalogs, objects));
END
$function$;

-- Raises an error unless this server has each row that the origin has written. Servers of different major versions
-- write different rows, and so compare only the descriptions of schema-digest.sql.
CREATE OR REPLACE FUNCTION multimaster.compare_written_rows(digest json) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $function$
DECLARE
  is_same_release boolean := digest ->> 'version' = current_setting('server_version_num');
  catalogs text[];
  sent text[];
  missing text[];
  only_written boolean;
  differing text;
BEGIN
  IF (digest ->> 'format' = '{{DESCRIPTION_FORMAT}}' AND (digest ->> 'version')::integer / 10000 = {{major_version}}
    AND json_typeof(digest -> 'rows') = 'object') IS NOT TRUE
  THEN RETURN; END IF;
  SELECT array_agg(DISTINCT c.key), array_agg(c.key || ' ' || (r ->> is_same_release::integer)) INTO catalogs, sent
  FROM json_each(digest -> 'rows') c, json_array_elements(c.value) r;
  missing := sent;
  -- The replay need not write a row that already has the origin's values.
  FOREACH only_written IN ARRAY '{true,false}'::boolean[] LOOP
    SELECT array_agg(DISTINCT split_part(m.one, ' ', 1)), array_agg(m.one) INTO catalogs, missing FROM (
      SELECT unnest(missing)
      EXCEPT SELECT {{compared_digest}}
      FROM multimaster.digest_catalog_rows(catalogs, digest -> 'objects', only_written) r
    ) m (one);
    IF missing IS NULL THEN RETURN; END IF;
  END LOOP;
  SELECT min(r.row_name) INTO differing FROM multimaster.digest_catalog_rows(catalogs, digest -> 'objects', true) r
  WHERE {{compared_digest}} NOT IN (SELECT unnest(sent));
  RAISE data_corrupted USING
    MESSAGE = format('could not replay a schema change: %s would differ between the nodes',
      coalesce(differing, 'an object')),
    DETAIL = format('The replaying node has other values in %s.', array_to_string(catalogs, ', ')),
    HINT = 'Either the definition has a value that each node computes for itself, or the nodes were different before. '
      '"pgmm verify" compares them.';
END
$function$;

-- @define compared_digest
r.in_catalog || ' ' || CASE WHEN is_same_release THEN r.for_release ELSE r.for_major END
