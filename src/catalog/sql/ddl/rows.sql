-- Sends the rows and values that a schema statement has produced, if they are not decoded and replaying the statement
-- could produce different results. The origin sends them after the statement, in the same transaction. Only a superuser
-- can use the two mechanisms, so replay can trust them:
--
-- - `run_on_others` sends a follow-up statement, for example to set the value that 'now' had on the origin. The
--   statement is inserted into `replayed_statement` and deleted at once, so that it appears in the WAL.
-- - `send_rows` replaces all rows of a relation. A message names the relation, and then a scratch table is truncated,
--   filled with the rows and dropped. Replay applies the truncation and the inserts to the named relation
--   (replication/apply/rows/sent-rows.ts), so the WAL of the other nodes shows them as changes of that relation.

-- @install

-- ALTER TABLE runs only if necessary. It would wait for any prepared transaction that has written to the table, and
-- such a transaction can finish only after the installation.
DO $do$
BEGIN
  CREATE TABLE IF NOT EXISTS multimaster.replayed_statement (statement text NOT NULL);
  IF (SELECT relreplident <> 'f' FROM pg_class WHERE oid = to_regclass('multimaster.replayed_statement')) THEN
    ALTER TABLE multimaster.replayed_statement REPLICA IDENTITY FULL;
  END IF;
END
$do$;
SELECT multimaster.set_comment('multimaster.replayed_statement', NULL,
  'Always empty: what is written here runs on the other nodes.');

CREATE OR REPLACE FUNCTION multimaster.run_on_others(statement text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  INSERT INTO multimaster.replayed_statement VALUES (statement);
  DELETE FROM multimaster.replayed_statement;
END
$function$;

-- Returns SQL for another node that calls `function` in schema multimaster.
CREATE OR REPLACE FUNCTION multimaster.call_statement(function name, arguments text[]) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT format('DO %L', format('BEGIN PERFORM multimaster.%I(%s); END',
    function, array_to_string(ARRAY(SELECT quote_nullable(a) FROM unnest(arguments) a), ', ')))
$function$;

-- Like run_on_others(), but the statement runs as `role`, or as the proxy if `role` is null. Use this for a statement
-- that contains a user's expression or rewrites a user's table.
CREATE OR REPLACE FUNCTION multimaster.run_on_others_as(role name, statement text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.run_on_others(CASE WHEN role IS NULL THEN statement
    ELSE multimaster.call_statement('execute_quietly_as', ARRAY[role::text, statement, role::text]) END)
$function$;

-- Replays a statement that the origin sent with run_on_others(). The statement is also written to this node's WAL, for
-- nodes that catch up from it. The function is not SECURITY DEFINER, because the statement may change the session user.
CREATE OR REPLACE FUNCTION multimaster.run_for_origin(statement text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_quietly_as(NULL, statement), multimaster.run_on_others(statement);
  -- Release any session-level advisory locks that user code has taken during the statement.
  PERFORM pg_advisory_unlock_all();
END
$function$;

-- Returns the select list for a scratch table. Replay converts each text to the type of the relation's column.
CREATE OR REPLACE FUNCTION multimaster.sent_columns(relation oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT coalesce(string_agg({{sent_column}}, ', ' ORDER BY a.attnum), '') FROM pg_attribute a
    WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.send_rows(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off AS $function$
DECLARE
  sent text := format('multimaster.%I', 'rows of ' || relation::oid);
  owner name := multimaster.role_to_read(relation);
  origin text := relation;
  columns text;
  items text;
  source record;
BEGIN
  columns := multimaster.ask_latest(format($query$
    SELECT coalesce(string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum), '') FROM pg_attribute a
    WHERE a.attrelid = %L AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = ''$query$, relation::oid));
  items := multimaster.ask_latest(format('SELECT multimaster.sent_columns(%L)', relation::oid));
  -- The message below tells replay which relation the rows after it belong to. No user code may run between the two,
  -- because it could redirect the rows to another relation. So if reading the relation can run user code, the rows are
  -- first copied to a scratch table, as the relation's owner.
  IF owner IS NOT NULL THEN
    origin := format('multimaster.%I', 'copy of ' || relation::oid);
    source := multimaster.query_for_owner(owner, relation, columns);
    PERFORM multimaster.execute_quietly(format('CREATE UNLOGGED TABLE %s AS %s WITH NO DATA', origin, source.query));
    PERFORM multimaster.grant_only('INSERT', origin::regclass, owner);
    PERFORM multimaster.run_as(owner, ARRAY[format('INSERT INTO %s %s', origin, source.query)]);
    IF source.view IS NOT NULL THEN PERFORM multimaster.execute_quietly(format('DROP VIEW %s', source.view)); END IF;
  END IF;
  PERFORM pg_logical_emit_message(true, 'pgmm:rows', multimaster.to_utf8(json_build_array(n.nspname, c.relname)::text))
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = relation LIMIT 1;
  PERFORM multimaster.execute_quietly(
    format('CREATE TABLE %s AS SELECT %s FROM ONLY %s WITH NO DATA', sent, items, origin));
  PERFORM multimaster.execute_quietly(format('TRUNCATE %s', sent));
  PERFORM multimaster.execute_quietly(format('INSERT INTO %s SELECT %s FROM ONLY %s', sent, items, origin));
  PERFORM multimaster.execute_quietly(
    format('DROP TABLE %s', concat_ws(', ', sent, CASE WHEN owner IS NOT NULL THEN origin END)));
  PERFORM multimaster.add_all_checksums(relation);
END
$function$;

-- Sends the tables of an extension that its script may have written. Every node runs a script itself, and would keep
-- its own times and random values. Call this after the script's end is marked, because replay skips a script's changes.
-- A table that can hold OIDs is omitted, because each node needs its own.
CREATE OR REPLACE FUNCTION multimaster.send_script_rows() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  written record;
BEGIN
  FOR written IN
    SELECT c.oid::regclass AS relation, is_new
    FROM {{relations_of(ARRAY(SELECT l.relation FROM pg_locks l
      WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode = 'RowExclusiveLock'))}},
      LATERAL (SELECT EXISTS (
        SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum = -1 AND {{is_own_row(a)}})) n (is_new)
    WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384
      AND c.relnamespace <> 'multimaster'::regnamespace
      AND EXISTS (SELECT FROM pg_depend d WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e'
        AND (is_new OR d.refobjid IN (
          SELECT e.objid FROM pg_event_trigger_ddl_commands() e WHERE e.classid = 'pg_extension'::regclass)))
      AND NOT EXISTS (SELECT FROM pg_attribute a
        WHERE a.attrelid = c.oid AND a.attnum > 0 AND a.atttypid IN ('oid'::regtype, 'oid[]'::regtype))
    ORDER BY c.oid
  LOOP
    -- The rows replace those of the other nodes, so the snapshot must show every committed one.
    IF NOT written.is_new AND current_setting('transaction_isolation') !~ '^read' THEN
      RAISE feature_not_supported USING HINT = 'Run the statement in a READ COMMITTED transaction.', MESSAGE = format(
        'an extension''s script cannot change the rows of table %s at this isolation level', written.relation);
    END IF;
    EXECUTE format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', written.relation);
    PERFORM multimaster.send_rows(written.relation);
  END LOOP;
END
$function$;

-- Converts an unlogged table or sequence to a logged one, on all nodes. A crash would reset an unlogged relation on one
-- node only, and the nodes would then differ.
CREATE OR REPLACE FUNCTION multimaster.make_logged(relation regclass, kind "char") RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  statement text := format('ALTER %s %s SET LOGGED', CASE kind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, relation);
  owner name := CASE WHEN kind <> 'S' THEN multimaster.role_to_read(relation) END;
BEGIN
  PERFORM multimaster.execute_quietly_as(owner, statement), multimaster.run_on_others_as(owner, statement);
END
$function$;

-- Runs after a schema statement. Converts unlogged relations to logged ones. Also sends the rows and column defaults
-- that other nodes cannot reproduce by replaying the statement.
CREATE OR REPLACE FUNCTION multimaster.on_rows() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  rewritten oid[] :=
    string_to_array(nullif(multimaster.get_sealed('rewritten', statement_timestamp_here()), ''), ' ')::oid[];
  -- Whether the statement runs inside a function. The text of such a statement is written to the WAL only after it has
  -- run. For CREATE TABLE AS, replay would then get the rows before their table exists, so the rows must be sent again.
  nested boolean := coalesce(current_setting('multimaster.ddl_stack', true), '') ~ '[ud]$';
  touched record;
BEGIN
  {{return_if_unobserved}}
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  PERFORM multimaster.set_sealed('rewritten', statement_timestamp_here(), '');
  FOR touched IN
    SELECT DISTINCT c.oid::regclass AS relation, c.relkind, c.relpersistence, c.relispopulated, d.command_tag
    FROM pg_event_trigger_ddl_commands() d, LATERAL (SELECT * FROM pg_class x WHERE x.oid = d.objid OFFSET 0) c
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
    IF touched.relkind = 'r' AND touched.command_tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN
      -- The rows were written before the table had a trigger for corrections (replay/corrections.sql).
      IF nested OR {{has_lossy_column(touched.relation)}} THEN rewritten := rewritten || touched.relation::oid; END IF;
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
