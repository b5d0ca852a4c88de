-- What a schema statement makes of rows and values, where PostgreSQL does not decode it and the other nodes would come
-- to something else. The origin tells it behind the statement, in the same transaction. Nobody but a superuser can
-- write what tells it, so replay may trust it.
--
-- - `run_on_others`: a statement that belongs to the one before, such as the value that 'now' stood for. A row of
--   `replayed_statement` that is there for a moment.
-- - `send_rows`: "these are now all the rows of this relation". A message names it, and a table made for this is
--   emptied, filled with them and dropped. Replay does the same to the relation itself (apply/sent-rows.ts), so the WAL
--   of the other nodes tells it as changes of that one.

-- @install

-- Not altered again: a prepared transaction that has written to it can end only after the installation.
DO $do$
BEGIN
  CREATE TABLE IF NOT EXISTS multimaster.replayed_statement (statement text NOT NULL);
  IF (SELECT relreplident <> 'f' FROM pg_class WHERE oid = to_regclass('multimaster.replayed_statement')) THEN
    ALTER TABLE multimaster.replayed_statement REPLICA IDENTITY FULL;
  END IF;
END
$do$;
COMMENT ON TABLE multimaster.replayed_statement IS 'Always empty: what is written here runs on the other nodes.';

CREATE OR REPLACE FUNCTION multimaster.run_on_others(statement text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  INSERT INTO multimaster.replayed_statement VALUES (statement);
  DELETE FROM multimaster.replayed_statement;
END
$function$;

-- Returns a statement that calls a function of this schema, or runs the fallback on a node with an older proxy.
CREATE OR REPLACE FUNCTION multimaster.call_or_run(function name, arguments text[], fallback text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT format('DO %L', format(
    'BEGIN IF pg_catalog.to_regproc(%L) IS NULL THEN EXECUTE %L; ELSE PERFORM %1$s(%3$s); END IF; END',
    format('multimaster.%I', function), fallback,
    array_to_string(ARRAY(SELECT quote_nullable(a) FROM unnest(arguments) a), ', ')))
$function$;

-- For a statement that has a user's expression, or rebuilds a user's table. A role of null stands for the proxy's.
CREATE OR REPLACE FUNCTION multimaster.run_on_others_as(role name, statement text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.run_on_others(CASE WHEN role IS NULL THEN statement
    ELSE multimaster.call_or_run('execute_quietly_as', ARRAY[role::text, statement, role::text], statement) END)
$function$;

-- On replay. This node's WAL tells it as well, for those who read its history. It is not SECURITY DEFINER, because the
-- statement may change the session user.
CREATE OR REPLACE FUNCTION multimaster.run_for_origin(statement text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_quietly_as(NULL, statement), multimaster.run_on_others(statement);
  -- An owner's code may have taken some.
  PERFORM pg_advisory_unlock_all();
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.send_rows(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off AS $function$
DECLARE
  sent text := format('multimaster.%I', 'rows of ' || relation::oid);
  owner name := multimaster.role_to_read(relation);
  origin text := relation;
  columns text;
  source record;
BEGIN
  SELECT coalesce(string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum), '') INTO columns FROM pg_attribute a
  WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '';
  -- The owner makes a copy first. Between the message and the rows, its code could redirect them to another relation.
  IF owner IS NOT NULL THEN
    origin := format('multimaster.%I', 'copy of ' || relation::oid);
    source := multimaster.query_for_owner(owner, relation, columns);
    PERFORM multimaster.execute_quietly(format('CREATE UNLOGGED TABLE %s AS %s WITH NO DATA', origin, source.query));
    PERFORM multimaster.grant_only('INSERT', origin::regclass, owner);
    PERFORM multimaster.run_as(owner, ARRAY[format('INSERT INTO %s %s', origin, source.query)]);
    IF source.view IS NOT NULL THEN PERFORM multimaster.execute_quietly(format('DROP VIEW %s', source.view)); END IF;
  END IF;
  PERFORM pg_logical_emit_message(true, 'pgmm:rows', multimaster.to_utf8(json_build_array(n.nspname, c.relname)::text))
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = relation;
  PERFORM multimaster.execute_quietly(
    format('CREATE TABLE %s AS SELECT %s FROM ONLY %s WITH NO DATA', sent, columns, origin));
  PERFORM multimaster.execute_quietly(format('TRUNCATE %s', sent));
  PERFORM multimaster.execute_quietly(format('INSERT INTO %s SELECT %s FROM ONLY %s', sent, columns, origin));
  PERFORM multimaster.execute_quietly(
    format('DROP TABLE %s', concat_ws(', ', sent, CASE WHEN owner IS NOT NULL THEN origin END)));
  PERFORM multimaster.add_all_checksums(relation);
END
$function$;

-- Rows of an unlogged table are lost in a crash, on the node that has it; the others would go on without it. So there
-- are none.
CREATE OR REPLACE FUNCTION multimaster.make_logged(relation regclass, kind "char") RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  statement text := format('ALTER %s %s SET LOGGED', CASE kind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, relation);
  owner name := CASE WHEN kind <> 'S' THEN multimaster.role_to_read(relation) END;
BEGIN
  PERFORM multimaster.execute_quietly_as(owner, statement), multimaster.run_on_others_as(owner, statement);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_rows() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  rewritten oid[] :=
    string_to_array(nullif(multimaster.get_sealed('rewritten', statement_timestamp()), ''), ' ')::oid[];
  -- Inside a function the statement is told when it is done, behind the rows that it has written.
  nested boolean := coalesce(current_setting('multimaster.ddl_stack', true), '') ~ '[ud]$';
  touched record;
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  PERFORM multimaster.set_sealed('rewritten', statement_timestamp(), '');
  FOR touched IN
    SELECT DISTINCT c.oid::regclass AS relation, c.relkind, c.relpersistence, c.relispopulated, d.command_tag
    FROM pg_event_trigger_ddl_commands() d JOIN pg_class c ON c.oid = d.objid
    WHERE d.classid = 'pg_class'::regclass AND c.relkind IN ('r', 'm', 'S') AND c.relpersistence <> 't'
      AND c.relnamespace <> pg_my_temp_schema()
    ORDER BY c.relkind DESC
  LOOP
    IF touched.relpersistence = 'u' THEN
      PERFORM multimaster.make_logged(touched.relation, touched.relkind);
      IF touched.relkind = 'r' AND multimaster.has_rows(touched.relation) THEN
        rewritten := rewritten || touched.relation::oid;
      END IF;
    END IF;
    IF nested AND touched.relkind = 'r' AND touched.command_tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN
      rewritten := rewritten || touched.relation::oid;
    ELSIF touched.relkind = 'r' AND touched.command_tag IN ('CREATE TABLE', 'ALTER TABLE') THEN
      PERFORM multimaster.send_moments(touched.relation);
    ELSIF touched.relkind = 'm' AND touched.relispopulated
      AND touched.command_tag IN ('CREATE MATERIALIZED VIEW', 'REFRESH MATERIALIZED VIEW')
    THEN
      PERFORM multimaster.send_rows(touched.relation);
    END IF;
  END LOOP;
  PERFORM multimaster.send_rows(oid) FROM (SELECT DISTINCT unnest(rewritten) AS oid) r;
END
$function$;
