-- PostgreSQL cannot prepare a transaction that has declared a cursor WITH HOLD. These functions copy the cursor's rows
-- into a table before PREPARE TRANSACTION, so that the session can declare it again afterwards
-- (session/features/transactions/kept-cursors.ts).

-- @install

-- Returns the DECLARE statements of this transaction's cursors WITH HOLD, hex-encoded and separated by commas. COMMIT
-- runs the queries of such cursors. That matters only if the transaction may commit on this node alone. For any other
-- transaction the result is null.
CREATE OR REPLACE FUNCTION multimaster.pending_cursors() RETURNS text
LANGUAGE plpgsql AS $function$
BEGIN
  IF NOT ({{may_end_as_read}}) THEN RETURN NULL; END IF;
  RETURN ({{new_held_cursors}});
END
$function$;

-- Creates an unlogged table for a cursor's rows in the session's temporary schema. Returns the definitions of its
-- columns, which are named "1", "2" and so on.
CREATE OR REPLACE FUNCTION multimaster.create_cursor_table(number int, types oid[], modifiers int[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $function$
DECLARE
  name text;
  columns text := (
    SELECT string_agg(format('"%s" %s', c.n, format_type(c.type, c.modifier)), ', ' ORDER BY c.n)
    FROM unnest(types, modifiers) WITH ORDINALITY c (type, modifier, n));
BEGIN
  {{require_proxy(create_cursor_table)}}
  name := format('%I.pgmm_cursor_%s', multimaster.enter_temporary_schema(), number);
  PERFORM multimaster.execute_quietly(
    format(
      'DROP TABLE IF EXISTS %s; CREATE UNLOGGED TABLE %1$s (%s, place bigint); GRANT SELECT, INSERT ON %1$s TO PUBLIC',
      name, columns));
  PERFORM multimaster.leave_temporary_schema();
  RETURN columns;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.drop_cursor_table(number int) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('synchronous_commit', 'off', true),
    multimaster.execute_quietly('DROP TABLE pg_temp.pgmm_cursor_' || number);
  {{flush_counts}}
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.fetch_all(name text) RETURNS SETOF record
LANGUAGE plpgsql AS $function$
BEGIN
  RETURN QUERY EXECUTE pg_catalog.format('FETCH ALL FROM %I', name);
END
$function$;

-- Copies a cursor's rows into its table, and closes the cursor. This runs the client's query to its end, so the
-- function has the client's privileges. Returns the cursor's position among the copied rows.
CREATE OR REPLACE FUNCTION multimaster.keep_cursor(kept refcursor, scrolls boolean, number int, columns text)
RETURNS bigint
LANGUAGE plpgsql AS $function$
DECLARE
  is_on_row boolean := false;
  before bigint := 0;
BEGIN
  IF scrolls THEN
    MOVE FORWARD 0 FROM kept;
    is_on_row := FOUND;
    MOVE BACKWARD ALL FROM kept;
    GET DIAGNOSTICS before = ROW_COUNT;
  END IF;
  EXECUTE pg_catalog.format(
    'INSERT INTO pg_temp.pgmm_cursor_%s SELECT * FROM ROWS FROM (multimaster.fetch_all(%L) AS (%s)) WITH ORDINALITY',
    number, kept, columns);
  CLOSE kept;
  RETURN CASE WHEN is_on_row OR before OPERATOR(pg_catalog.>) 0 THEN before OPERATOR(pg_catalog.+) 1 ELSE 0 END;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.pending_cursors() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.create_cursor_table(int, oid[], int[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.drop_cursor_table(int) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fetch_all(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.keep_cursor(refcursor, boolean, int, text) TO PUBLIC;

-- @define new_held_cursors
-- Selects the cursors that this transaction declared, because COMMIT runs only their queries. least() is needed because
-- creation_time is the start of the client's statement, and a CALL can start before the current transaction.
SELECT pg_catalog.string_agg(
  pg_catalog.encode(pg_catalog.convert_to(c.statement, pg_catalog.pg_client_encoding()), 'hex'), ',')
FROM pg_catalog.pg_cursor() c
WHERE c.is_holdable AND c.name OPERATOR(pg_catalog.<>) 'multimaster gate'
  AND c.creation_time OPERATOR(pg_catalog.>=) least(pg_catalog.now(), pg_catalog.statement_timestamp_here())

-- @define may_end_as_read
-- Whether the transaction may have written nothing, or only to temporary objects.
(pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR {{has_had_temporary}})
