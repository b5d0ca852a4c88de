-- Determines whether the current transaction wrote a row. Other transactions' uncommitted rows are invisible, so a
-- visible row is this transaction's if its `xmin` is in progress, unless the row is frozen.
--
-- Frozen rows need care. Freezing sets a flag that SQL does not show, and leaves the 32-bit `xmin` unchanged. That
-- value appears to be in the future after 2^31 transactions, and is assigned to a new transaction after 2^32.

-- @install

-- Returns a transaction ID slightly above all assigned IDs, by trying higher IDs until pg_xact_status() rejects one as
-- being in the future. The snapshot's xmax may be too low, because it advances only when transactions end.
CREATE OR REPLACE FUNCTION multimaster.future_xid() RETURNS xid
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known bigint := pg_snapshot_xmax(pg_current_snapshot_here())::text::bigint;
  distance bigint := 64;
BEGIN
  LOOP
    PERFORM pg_xact_status_here((known + distance)::text::xid8);
    distance := distance + least(distance, 1000000);
  END LOOP;
EXCEPTION WHEN invalid_parameter_value THEN
  RETURN (known + distance)::text::xid8::xid;
END
$function$;

-- Whether a catalog row is frozen. SQL does not show the flag, so it is read from the catalog's data file (bufpage.h,
-- htup_details.h).
--
-- The file lags behind shared buffers, but that is harmless. A row whose xmin has been reused was frozen 2^31
-- transactions ago, so a checkpoint has written it. For a new row, the file may have nothing at that position, or a
-- different row; the result is then false.
CREATE OR REPLACE FUNCTION multimaster.is_frozen_row(writer xid, catalog oid, place tid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  block_size bigint := current_setting('block_size');
  segment_size bigint := pg_size_bytes(current_setting('segment_size'));
  start bigint := (place::text::point)[0]::bigint * block_size;
  item integer := 20 + 4 * (place::text::point)[1];
  -- Null for a relation without a file.
  path text := pg_relation_filepath(catalog) || coalesce('.' || nullif(start / segment_size, 0), '');
  page bytea := pg_read_binary_file(path, start % segment_size, block_size, true);
  tuple integer;
BEGIN
  IF length(page) IS DISTINCT FROM block_size OR item + 4 > block_size THEN RETURN false; END IF;
  -- The line pointer must lie below pd_lower, and must have the state LP_NORMAL.
  tuple := {{uint16(item)}} - 32768;
  IF item >= {{uint16(12)}} OR get_byte(page, item + 2) & 1 = 1
    OR tuple NOT BETWEEN 0 AND block_size - 24 THEN RETURN false; END IF;
  -- t_infomask must have HEAP_XMIN_FROZEN, and t_xmin must match, which shows that this is the same row.
  RETURN get_byte(page, tuple + 21) & 3 = 3
    AND writer::text::bigint = {{uint16(tuple)}}
      + 65536::bigint * {{uint16(tuple + 2)}};
END
$function$;

-- Whether this transaction wrote the row with the given xmin, tableoid and ctid. The declared cost is low, because the
-- fragment is_recent filters out most rows before the call.
CREATE OR REPLACE FUNCTION multimaster.is_own_row(writer xid, catalog oid, place tid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER COST 10 SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own bigint := pg_current_xact_id_if_assigned_here()::text::bigint;
  full_xid bigint := {{full_xid(writer, own)}};
BEGIN
  IF full_xid IS NULL THEN RETURN false; END IF;
  IF full_xid <> own THEN
    BEGIN
      IF pg_xact_status_here(full_xid::text::xid8) IS DISTINCT FROM 'in progress' THEN RETURN false; END IF;
    EXCEPTION WHEN invalid_parameter_value THEN
      -- pg_xact_status() raises this error for a transaction ID in the future.
      RETURN false;
    END;
  END IF;
  -- After wraparound, an old frozen row can have the same xmin. is_frozen_row() detects that, but is skipped in two
  -- cases:
  --
  -- - Before transaction 2^32, because no ID has been reused yet.
  -- - For a user's table, because is_frozen_row() reads the table's file, and any role can call is_own_row().
  IF full_xid < 4294967296 OR catalog >= 16384 THEN RETURN true; END IF;
  RETURN multimaster.is_frozen_row(writer, catalog, place) IS NOT TRUE;
END
$function$;

-- @grants

-- These are called by functions that run as the session's role or as a table's owner.
GRANT EXECUTE ON FUNCTION multimaster.future_xid() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.is_own_row(xid, oid, tid) TO PUBLIC;

-- @define is_recent(xmin)
-- Whether `xmin` was assigned no earlier than this transaction's ID. This is a cheap filter: every row that the
-- transaction wrote passes it, and few other rows do.
CASE WHEN age({{xmin}}) > 0 THEN false
  ELSE age({{xmin}}) = 0 OR age({{xmin}}) > (SELECT age(multimaster.future_xid())) END

-- @define is_own_version(xmin, catalog, ctid)
(CASE WHEN {{is_recent({{xmin}})}}
  THEN multimaster.is_own_row({{xmin}}, {{catalog}}, {{ctid}}) ELSE false END)

-- @export is_own_row(row)
-- Whether this transaction or one of its subtransactions wrote a visible row of a system catalog. If `row` is a
-- subquery, it must have the columns tableoid, ctid and xmin.
{{is_own_version({{row}}.xmin, {{row}}.tableoid, {{row}}.ctid)}}

-- @define may_be_own_row(row)
-- Whether this transaction may have written a row of a user's table. Frozen rows count too, because COPY FREEZE freezes
-- new rows. That allows a false positive: after wraparound, an old frozen row can have this transaction's ID as its
-- `xmin`. So use the result only to raise an error. A retry then succeeds, because it has a different transaction ID.
{{is_own_version({{row}}.xmin, NULL, NULL)}}

-- @export full_xid(xid, first)
-- Widens `xid` to 64 bits: the smallest ID at or after `first` whose low 32 bits equal `xid`.
({{first}} + (({{xid}}::text::bigint - {{first}}) & 4294967295))

-- @define uint16(at)
-- The little-endian 16-bit integer at offset `at` of the variable `page`.
(get_byte(page, {{at}}) + 256 * get_byte(page, {{at}} + 1))
