-- A visible row is the transaction's own if its `xmin` is in progress, and the row is not frozen. Freezing sets a flag
-- that SQL does not show, and keeps the 32 bits of `xmin`. These appear to be in the future after 2^31 transactions,
-- and are assigned again after 2^32.

-- @install

-- Returns an ID a little above all that are assigned. A snapshot's xmax only follows those that have ended.
CREATE OR REPLACE FUNCTION multimaster.future_xid() RETURNS xid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known bigint := pg_snapshot_xmax(pg_current_snapshot())::text::bigint;
  distance bigint := 64;
BEGIN
  LOOP
    PERFORM pg_xact_status((known + distance)::text::xid8);
    distance := distance + least(distance, 1000000);
  END LOOP;
EXCEPTION WHEN invalid_parameter_value THEN
  RETURN (known + distance)::text::xid8::xid;
END
$function$;

-- Reads the flag from the catalog's file (bufpage.h, htup_details.h). A row whose xmin is in use again was frozen 2^31
-- transactions ago, so a checkpoint has written it. The file may lack a new row, or have a former one in its place.
CREATE OR REPLACE FUNCTION multimaster.is_frozen_row(writer xid, catalog oid, place tid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  block_size bigint := current_setting('block_size');
  segment_size bigint := pg_size_bytes(current_setting('segment_size'));
  start bigint := (place::text::point)[0]::bigint * block_size;
  item integer := 20 + 4 * (place::text::point)[1];
  page bytea := pg_read_binary_file(concat_ws('.', pg_relation_filepath(catalog), nullif(start / segment_size, 0)),
    start % segment_size, block_size, true);
  tuple integer;
BEGIN
  IF length(page) IS DISTINCT FROM block_size OR item + 4 > block_size THEN RETURN false; END IF;
  -- The item identifier must be below pd_lower, and LP_NORMAL.
  tuple := {{uint16(item)}} - 32768;
  IF item >= {{uint16(12)}} OR get_byte(page, item + 2) & 1 = 1
    OR tuple NOT BETWEEN 0 AND block_size - 24 THEN RETURN false; END IF;
  -- HEAP_XMIN_FROZEN in t_infomask, and t_xmin.
  RETURN get_byte(page, tuple + 21) & 3 = 3
    AND writer::text::bigint = {{uint16(tuple)}}
      + 65536::bigint * {{uint16(tuple + 2)}};
END
$function$;

-- The low cost reflects that few rows of a scan get here.
CREATE OR REPLACE FUNCTION multimaster.is_own_row(writer xid, catalog oid, place tid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER COST 10 SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own bigint := pg_current_xact_id_if_assigned()::text::bigint;
  full_xid bigint := {{full_xid(writer, own)}};
BEGIN
  IF full_xid IS NULL THEN RETURN false; END IF;
  IF full_xid <> own THEN
    BEGIN
      IF pg_xact_status(full_xid::text::xid8) IS DISTINCT FROM 'in progress' THEN RETURN false; END IF;
    EXCEPTION WHEN invalid_parameter_value THEN
      -- The ID is in the future.
      RETURN false;
    END;
  END IF;
  -- Below 2^32, no ID was assigned twice. No caller may learn anything about the file of a user's table.
  IF full_xid < 4294967296 OR catalog >= 16384 THEN RETURN true; END IF;
  RETURN multimaster.is_frozen_row(writer, catalog, place) IS NOT TRUE;
END
$function$;

-- @grants

-- Functions that run as the session's role, or as a table's owner, call these.
GRANT EXECUTE ON FUNCTION multimaster.future_xid() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.is_own_row(xid, oid, tid) TO PUBLIC;

-- @define is_recent(xmin)
-- A quick test that all own rows pass, and few others. It tells whether an ID was assigned since this one.
CASE WHEN age({{xmin}}) > 0 THEN false
  ELSE age({{xmin}}) = 0 OR age({{xmin}}) > (SELECT age(multimaster.future_xid())) END

-- @define is_own_version(xmin, catalog, ctid)
(CASE WHEN {{is_recent({{xmin}})}}
  THEN multimaster.is_own_row({{xmin}}, {{catalog}}, {{ctid}}) ELSE false END)

-- @export is_own_row(row)
-- Whether this transaction, or a subtransaction of it, has written a visible row of a system catalog. A subquery must
-- supply the columns tableoid, ctid and xmin.
{{is_own_version({{row}}.xmin, {{row}}.tableoid, {{row}}.ctid)}}

-- @define may_be_own_row(row)
-- The same for a user's table, where COPY FREEZE can freeze the transaction's own rows. It is also true of a
-- frozen row whose `xmin` is in use again, so the caller may only raise an error. The next attempt has another ID.
{{is_own_version({{row}}.xmin, NULL, NULL)}}

-- @export full_xid(xid, first)
-- The first 64-bit ID from `first` on that ends in the 32 bits of `xid`.
({{first}} + (({{xid}}::text::bigint - {{first}}) & 4294967295))

-- @define uint16(at)
-- Two bytes of `page`, in little-endian order.
(get_byte(page, {{at}}) + 256 * get_byte(page, {{at}} + 1))
