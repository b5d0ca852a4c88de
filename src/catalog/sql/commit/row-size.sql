-- Refuses rows that PostgreSQL can store but cannot decode, because their text exceeds 1 GB: a bytea above 512 MB, or
-- several values of that total length. Such a row stops PostgreSQL's own subscriptions permanently.
--
-- The decoder aborts every transaction with such a row (docs/internals/encodings.md). This earlier check also names the
-- column, and can spare the walsender a restart. It finds the row only by a scan, so it is limited to tables that are
-- no larger than the values that the transaction has stored in their TOAST tables.
--
-- Under REPLICA IDENTITY FULL, the length of an updated row is doubled, because the old row is sent too.

-- @install

CREATE OR REPLACE FUNCTION multimaster.refuse_long_rows(most bigint, pieces bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off
{{plan_by_key}} AS $function$
DECLARE
  tables oid[];
  kept record;
  longest text;
BEGIN
  IF pg_current_xact_id_if_assigned() IS NULL THEN RETURN; END IF;
  tables := ARRAY(
    SELECT c.oid FROM pg_class c, pg_stat_get_xact_tuples_inserted(c.reltoastrelid) chunks
    WHERE c.oid = ANY ({{relations_in_use}}) AND c.reltoastrelid <> 0 AND c.relkind = 'r' AND c.relpersistence = 'p'
      -- A block holds four chunks.
      AND CASE WHEN chunks >= pieces
        THEN pg_relation_size(c.oid) <= (1 + chunks / 4) * current_setting('block_size')::int END);
  IF tables = '{}' THEN RETURN; END IF;
  FOR kept IN
    SELECT c.oid::regclass AS relation, c.schema, c.relname, c.times,
      string_agg(format('t.%I', a.attname), ', ') AS columns,
      string_agg({{column_length}}, ' + ') AS length,
      string_agg(format('(%L, %s)', a.attname, {{column_length}}), ', ') AS lengths,
      jsonb_object_agg(a.attname, a.atttypid) AS types
    FROM (
      SELECT c.oid, c.relname, c.relnamespace::regnamespace AS schema,
        CASE WHEN c.relreplident = 'f' AND pg_stat_get_xact_tuples_updated(c.oid) > 0 THEN 2 ELSE 1 END AS times
      FROM pg_class c WHERE c.oid = ANY (tables)
    ) c JOIN pg_attribute a ON a.attrelid = c.oid
    WHERE a.attnum > 0 AND NOT a.attisdropped
      AND a.atttypid IN ('bytea'::regtype, 'text'::regtype, 'varchar'::regtype, 'bpchar'::regtype)
    GROUP BY c.oid, c.schema, c.relname, c.times
  LOOP
    longest := multimaster.ask_table(kept.relation, kept.types, 't.xmin, ' || kept.columns,
      format($sql$SELECT (SELECT l.name FROM (VALUES %s) l (name, length) ORDER BY l.length DESC LIMIT 1)
        FROM source r WHERE (%s) * %s > %L::bigint AND {{may_be_own_row(r)}} LIMIT 1$sql$,
        kept.lengths, kept.length, kept.times, most));
    IF longest IS NOT NULL THEN
      RAISE EXCEPTION 'the value of column "%" is too long for the other nodes', longest
        USING ERRCODE = 'program_limit_exceeded', SCHEMA = kept.schema, TABLE = kept.relname, COLUMN = longest,
          DETAIL = format('As text, where a bytea takes two digits for each byte, a row of table "%s" can have 1 GB.',
            kept.relname),
          HINT = 'Store it in several rows.';
    END IF;
  END LOOP;
END
$function$;

-- @grants

-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.refuse_long_rows(bigint, bigint) TO PUBLIC;

-- @define max_row_bytes
-- The longest row that can be decoded: PostgreSQL's allocation limit (MaxAllocSize in memutils.h), minus room for the
-- rest of the row's message.
1073000000

-- @define long_row_min_chunks
-- A row that is too long to decode (1 GB as text) has at least this many TOAST chunks, even at the best compression,
-- which shrinks a value to about 1%.
1000

-- @define long_row_min_time
-- Writing a row that is too long to decode takes at least this long, so shorter transactions are not checked.
200 ms

-- @define column_length
-- Builds the expression for the length of column `a` as text, in which a bytea takes two digits per byte.
-- octet_length() does not have to fetch the value from the TOAST table.
format(CASE a.atttypid WHEN 'bytea'::regtype THEN 'coalesce(2 * octet_length(r.%I)::int8, 0)'
  ELSE 'coalesce(octet_length(r.%I)::int8, 0)' END, a.attname)

-- @define may_have_long_rows
-- Whether the transaction has run long enough to have written an oversized row. Works with any search_path.
pg_catalog.clock_timestamp()
  OPERATOR(pg_catalog.>) (pg_catalog.now() OPERATOR(pg_catalog.+) '{{long_row_min_time}}'::pg_catalog.interval)

-- @define refuse_long_rows
-- PL/pgSQL that checks for oversized rows, if the transaction may have written any.
IF {{may_have_long_rows}} THEN
  PERFORM multimaster.refuse_long_rows({{max_row_bytes}}, {{long_row_min_chunks}});
END IF;
