-- Coordinates a COMMIT inside a procedure (docs/internals/unprepared.md). PostgreSQL runs the query of a cursor WITH
-- HOLD during COMMIT, at the last point where the commit can still fail. Each transaction of the procedure declares
-- such a cursor, named "multimaster gate". Its query is the _gate_: it runs the proxy's statements until the proxy
-- allows the commit.
--
-- The backend requests each statement with a notice, and polls a file, the _mailbox_, for the proxy's reply. The reply
-- cannot use the connection, which a backend does not read in the middle of a statement. Nor can it use a table,
-- because the backend's snapshot could hide the new row.

-- @install

-- Writes a statement to a mailbox file. The proxy calls this on another connection. The token is written before and
-- after the statement, so that the reader can detect an incomplete file.
CREATE OR REPLACE FUNCTION multimaster.post(mailbox int, token uuid, statement bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  EXECUTE format('COPY (SELECT %L) TO %L', concat_ws(' ', token, encode(statement, 'hex'), token, ''),
    current_setting('data_directory') || '/' || {{mailbox_file}});
END
$function$;

-- Sends an event and the result of the previous statement to the proxy, and waits for the next statement.
CREATE OR REPLACE FUNCTION multimaster.ask_proxy(mailbox int, event text, answer text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  token text;
  posted text[];
  statement text;
BEGIN
  LOOP
    BEGIN
      IF token IS NULL THEN
        token := gen_random_uuid();
        RAISE INFO '% % %', event, token, encode(multimaster.to_utf8(answer), 'hex')
          USING ERRCODE = '{{GATE_SQLSTATE}}';
      END IF;
      FOR poll IN 1..200 LOOP
        PERFORM pg_sleep(0.001);
        posted := string_to_array(pg_read_file({{mailbox_file}}, 0, (pg_stat_file({{mailbox_file}}, true)).size, true),
          ' ');
        IF posted[1] = token AND posted[3] = token THEN
          statement := multimaster.from_utf8(decode(posted[2], 'hex'));
          PERFORM multimaster.set_sealed('marked_at_gate', statement_timestamp_here(),
            CASE WHEN starts_with(statement, '{{PROXY_MARK}}') THEN 'on' ELSE '' END);
          RETURN statement;
        END IF;
      END LOOP;
      -- The request is repeated, because a backend detects that its proxy has disconnected only when it sends
      -- something. A cancel request may also have interrupted the first notice.
      RAISE INFO '% % %', event, token, encode(multimaster.to_utf8(answer), 'hex') USING ERRCODE = '{{GATE_SQLSTATE}}';
    EXCEPTION WHEN query_canceled THEN
      -- The backend reports the cancel request to the proxy and keeps waiting. Only the proxy knows whether the
      -- transaction can still be aborted.
      RAISE INFO 'canceled - %', encode(multimaster.to_utf8(SQLERRM), 'hex') USING ERRCODE = '{{GATE_SQLSTATE}}';
    END;
  END LOOP;
END
$function$;

-- Reports an event to the proxy, and executes the proxy's statements until it sends COMMIT or ROLLBACK. They run as the
-- client's role, like every statement that the proxy adds to a session.
CREATE OR REPLACE FUNCTION multimaster.serve_proxy(mailbox int, event text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  statement text := multimaster.ask_proxy(mailbox, event, '');
  answer record;
BEGIN
  WHILE statement OPERATOR(pg_catalog.<>) 'COMMIT' LOOP
    IF statement OPERATOR(pg_catalog.=) 'ROLLBACK' THEN
      RAISE EXCEPTION 'the procedure was ended by its proxy' USING ERRCODE = '{{GATE_SQLSTATE}}';
    END IF;
    EXECUTE statement INTO answer;
    statement := multimaster.ask_proxy(mailbox, 'answers', pg_catalog.concat(answer));
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.close_gate() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF EXISTS (SELECT FROM pg_cursors WHERE name = 'multimaster gate') THEN EXECUTE 'CLOSE "multimaster gate"'; END IF;
END
$function$;

-- Sets default_transaction_read_only back to "before" if the procedure has reset it. The proxy starts backends with
-- this setting on, so RESET ALL would make the procedure's later transactions read-only.
CREATE OR REPLACE FUNCTION multimaster.keep_default_mode(before text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('default_transaction_read_only') = before THEN RETURN; END IF;
  PERFORM set_config(s.name, before, false) FROM pg_settings s
  WHERE s.name = 'default_transaction_read_only' AND s.source <> 'session';
END
$function$;

-- Sets up the gate for a procedure's next COMMIT by declaring a cursor WITH HOLD. PostgreSQL runs the cursor's query
-- during COMMIT, and that query runs the proxy's statements. A procedure calls this at its start, and again after each
-- COMMIT and ROLLBACK with "is_new" set to true.
CREATE OR REPLACE FUNCTION multimaster.set_gate(mailbox int, is_new boolean) RETURNS boolean
LANGUAGE plpgsql AS $function$
BEGIN
  IF is_new THEN
    PERFORM multimaster.serve_proxy(mailbox, 'begins');
    PERFORM multimaster.close_gate();
  ELSIF EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE name OPERATOR(pg_catalog.=) 'multimaster gate') THEN
    RETURN true;
  END IF;
  EXECUTE pg_catalog.format('DECLARE "multimaster gate" NO SCROLL CURSOR WITH HOLD FOR '
    'SELECT multimaster.keep_default_mode(%L), multimaster.serve_proxy(%s, %L)',
    pg_catalog.current_setting('default_transaction_read_only'), mailbox, 'commits');
  RETURN true;
END
$function$;

-- Called before a procedure releases an advisory lock. The procedure may have taken the lock on this server only, so
-- the proxy first has the cluster confirm it. The cluster then keeps the lock until the transaction ends, so that its
-- next holder sees the transaction's writes.
CREATE OR REPLACE FUNCTION multimaster.claim_locks(mailbox int) RETURNS boolean
LANGUAGE plpgsql AS $function$
BEGIN
  PERFORM multimaster.serve_proxy(mailbox, 'unlocks');
  RETURN true;
END
$function$;

-- Returns the procedures that the name in a client's CALL can refer to, with their names and sources in hexadecimal.
-- The proxy runs modified copies of them to coordinate their COMMITs. Returns no rows if any of them cannot be copied.
CREATE OR REPLACE FUNCTION multimaster.procedures_named(written text) RETURNS TABLE (id oid, name text, source text)
LANGUAGE plpgsql STABLE AS $function$
DECLARE
  parts pg_catalog.name[] := pg_catalog.parse_ident(written);
  last int := pg_catalog.cardinality(parts);
  schema pg_catalog.name := parts[last OPERATOR(pg_catalog.-) 1];
BEGIN
  RETURN QUERY
  WITH named AS (
    SELECT p.oid, p.proname, p.prosrc,
      l.lanname OPERATOR(pg_catalog.=) 'plpgsql' AND NOT p.prosecdef AND p.proconfig IS NULL
      AND pg_catalog.has_function_privilege(p.oid, 'EXECUTE')
      AND pg_catalog.has_schema_privilege(p.pronamespace, 'USAGE') AS is_open
    FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_language l ON l.oid OPERATOR(pg_catalog.=) p.prolang
    WHERE p.proname OPERATOR(pg_catalog.=) parts[last] AND p.prokind OPERATOR(pg_catalog.=) 'p'
      AND CASE last WHEN 1 THEN pg_catalog.pg_function_is_visible(p.oid)
        ELSE p.pronamespace OPERATOR(pg_catalog.=) CASE schema WHEN 'pg_temp' THEN pg_catalog.pg_my_temp_schema()
          ELSE pg_catalog.to_regnamespace(pg_catalog.quote_ident(schema))::pg_catalog.oid END END
  )
  SELECT n.oid, pg_catalog.encode(multimaster.to_utf8(n.proname), 'hex'),
    pg_catalog.encode(multimaster.to_utf8(n.prosrc), 'hex')
  FROM named n WHERE (SELECT pg_catalog.bool_and(is_open) FROM named) ORDER BY 1;
END
$function$;

-- Creates a temporary copy of a procedure with a new source. The copy is SECURITY INVOKER, so it gives its caller no
-- privileges.
CREATE OR REPLACE FUNCTION multimaster.copy_procedure(original oid, name text, source text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET check_function_bodies = off AS $function$
BEGIN
  {{require_proxy(copy_procedure)}}
  PERFORM multimaster.execute_quietly(format(
    'CREATE PROCEDURE pg_temp.%I(%s) LANGUAGE plpgsql AS %L; GRANT EXECUTE ON PROCEDURE pg_temp.%1$I(%2$s) TO PUBLIC',
    name, pg_get_function_identity_arguments(original), source));
  -- The parameter defaults are copied as expression trees. Parsing their text could run a domain's CHECK constraint,
  -- here with a superuser's privileges.
  UPDATE pg_proc c SET proargdefaults = o.proargdefaults, pronargdefaults = o.pronargdefaults FROM pg_proc o
  WHERE o.oid = original AND c.proname = name::name AND c.proargtypes = o.proargtypes
    AND c.pronamespace = pg_my_temp_schema();
  PERFORM multimaster.explain_locks('{pg_proc}');
  {{flush_counts}}
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.drop_copied_procedures() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  PERFORM multimaster.close_gate(), set_config('synchronous_commit', 'off', true);
  PERFORM multimaster.execute_quietly('DROP PROCEDURE ' || p.oid::regprocedure) FROM pg_proc p
  WHERE p.oid = ANY ({{temporary_objects_in(pg_proc)}})
    AND p.pronamespace = pg_my_temp_schema() AND p.prokind = 'p' AND p.prosrc LIKE '%multimaster.set_gate(%';
  {{flush_counts}}
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.ask_proxy(int, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.serve_proxy(int, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.close_gate() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.keep_default_mode(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.set_gate(int, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.claim_locks(int) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.procedures_named(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.copy_procedure(oid, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.drop_copied_procedures() TO PUBLIC;

-- @define mailbox_file
-- The file through which the proxy passes statements to a backend that is inside a procedure. The path is relative to
-- the data directory. PostgreSQL leaves the contents of pg_stat_tmp out of backups.
'pg_stat_tmp/pgmm_mailbox_' || mailbox
