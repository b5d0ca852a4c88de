-- Allocates the OIDs of new types. The nodes divide a range of OIDs, interleaved by node ID, so they need not consult
-- each other. The range ends below 2^31, because some drivers read OIDs as signed integers.
--
-- An OID must not be allocated again after DROP TYPE or a rollback. A session's type cache keeps the comparison
-- functions of the former type, and would call them with values of the new one. The counter is therefore kept outside
-- transactions, in the data directory. A sequence would change the client's lastval(), and pg_write_all_data could
-- reset it.
--
-- A cancel request can leave a file empty, so there are two, and the one with the lower count is overwritten. They are
-- not flushed, and may be copies from another server. Each start of the server therefore begins a new count, at a
-- pseudorandom position in the range.

-- @install

-- Returns the next OID of this node that no type of the database has.
CREATE OR REPLACE FUNCTION multimaster.next_type_oid() RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  started bigint := extract(epoch FROM pg_postmaster_start_time()) * 1000000;
  own multimaster.installation := (SELECT i FROM multimaster.installation i);
  older_file text;
  allocated bigint;
  result oid;
BEGIN
  -- All databases share the files, so a lock on a shared catalog serializes their writers. The rollback releases it.
  {{begin_rolled_back}}
    LOCK TABLE pg_tablespace IN SHARE UPDATE EXCLUSIVE MODE;
    SELECT f.name, max(c.count) OVER () INTO older_file, allocated
    FROM unnest('{pgmm_type_oids.1,pgmm_type_oids.2}'::text[]) f (name), coalesce(substring(
      encode(pg_read_binary_file(f.name, 0, 64, true), 'escape') FROM '^' || started || '\t(\d+)\s')::bigint, 0
    ) c (count)
    ORDER BY c.count LIMIT 1;
    LOOP
      allocated := allocated + 1;
      result := {{first_type_oid}} + own.node_id - 1
        + (abs(hashint8(started)::bigint) + allocated) % ({{type_oid_count}} / own.stride) * own.stride;
      EXIT WHEN NOT {{is_type(result)}};
    END LOOP;
    EXECUTE format('COPY (SELECT %s, %s) TO %L', started, allocated,
      current_setting('data_directory') || '/' || older_file);
  {{end_rolled_back}}
  RETURN result;
END
$function$;

-- @define first_type_oid
1000000000

-- @define type_oid_count
1000000000
