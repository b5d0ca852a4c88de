-- Detects that a user's function has written rows during a replay. The origin has already sent the rows that it wrote
-- there. A function's text does not show all writes (ddl/writing-functions.sql), so the replay compares the backend's
-- counters with the number of rows that it has changed itself (replication/apply/rows/extra-rows.ts).
--
-- The counters can include earlier transactions that were rolled back. An attempt that fails here is therefore repeated
-- after they have been flushed.

-- @install

-- Returns the number of changed rows by the OID of each user's table that the transaction has locked for writing. The
-- key 0 stands for the large objects.
CREATE OR REPLACE FUNCTION multimaster.count_changed_rows() RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN jsonb_build_object(0, {{LARGE_OBJECT_ROWS}}) || coalesce((
    SELECT jsonb_object_agg(l.relation, {{changedRows(l.relation)}}) FROM pg_locks l WHERE {{is_written_table}}), '{}');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.note_changed_rows() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.changed_rows', multimaster.count_changed_rows()::text, true);
END
$function$;

-- Fails if more than `expected` rows have been changed since note_changed_rows().
CREATE OR REPLACE FUNCTION multimaster.refuse_extra_rows(expected bigint, with_large_objects boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  noted jsonb := current_setting('multimaster.changed_rows');
BEGIN
  IF expected < (
    SELECT sum(greatest(c.value::bigint - coalesce((noted -> c.key)::bigint, 0), 0))
    FROM jsonb_each(multimaster.count_changed_rows()) c WHERE with_large_objects OR c.key <> '0')
  THEN
    RAISE feature_not_supported USING MESSAGE = '{{EXTRA_ROWS}}', DETAIL = '{{WRITER_DETAIL}}',
      HINT = '{{WRITER_HINT}}';
  END IF;
END
$function$;

-- Whether writing a row of a table evaluates an expression that can run a user's code.
CREATE OR REPLACE FUNCTION multimaster.evaluates_user_code(relation regclass, columns name[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM ({{relation_expressions}} UNION ALL {{computed_with(relation)}} OFFSET 0) e (tree)
    WHERE multimaster.is_user_expression(e.tree));
END
$function$;
