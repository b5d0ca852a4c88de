-- PostgreSQL cannot prepare a transaction that has sent a notification. In sessions of the proxy, pg_notify() therefore
-- writes a logical message to the WAL instead. Like a notification, the message is undone by a rollback to a savepoint.
-- Each node notifies its own listeners when it commits the transaction (replication/notifications.ts).
--
-- In other sessions the wrappers call the built-in functions, and use nothing in schema multimaster. A wrapper on which
-- a user's view or function depends must still work after that schema is dropped.

-- @install

{{displace_built_in(pg_notify, (text, text), void, pg_notify)}}

{{rename_built_in(pg_listening_channels, ())}}

CREATE OR REPLACE FUNCTION pg_catalog.pg_listening_channels() RETURNS SETOF text
LANGUAGE sql STABLE STRICT PARALLEL RESTRICTED ROWS 10 AS $function$
  SELECT c FROM pg_catalog.pg_listening_channels_here() c WHERE c OPERATOR(pg_catalog.<>) '{{SENDER_CHANNEL}}'
$function$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_notify(text, text) RETURNS void
{{notify_body}};

-- Replaces the statement NOTIFY, which needs no privilege on pg_notify().
CREATE OR REPLACE FUNCTION multimaster.notify(text, text) RETURNS void
{{notify_body}};

{{forward_displaced(pg_notify, (text, text), void, ($1, $2))}}

-- Called by an event trigger after a function or DO block has created a routine or rule. The proxy cannot rewrite a
-- NOTIFY in a statement that is assembled at run time, and it would reach only the listeners of one node.
CREATE OR REPLACE FUNCTION multimaster.refuse_stored_notify() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET standard_conforming_strings = on AS $function$
DECLARE
  created record;
BEGIN
  FOR created IN SELECT c.classid, c.objid, c.object_type, c.object_identity FROM pg_event_trigger_ddl_commands() c LOOP
    CONTINUE WHEN NOT CASE created.classid WHEN 'pg_rewrite'::regclass THEN EXISTS (
      SELECT FROM pg_rewrite r WHERE r.oid = created.objid AND r.ev_action::text ~ '[{]NOTIFY'
    ) ELSE EXISTS (
      -- Comments and strings are blanked first. A variable or column can be named notify, and END or a type follows it.
      SELECT FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang, regexp_matches(
        regexp_replace(p.prosrc COLLATE "C", $re$--[^\n]*|/\*([^*]|\*+[^*/])*\*+/|'[^']*'$re$, ' ', 'g'),
        '(?:^|;|\m(?:begin|then|else|loop))\s*notify\s+(\w+|"[^"]+")\s*(?:[,;]|$)', 'gi') m
      WHERE p.oid = created.objid AND l.lanname IN ('sql', 'plpgsql') AND lower(m[1]) <> 'end'
        AND p.prosrc COLLATE "C" !~* '\mdeclare\M((?!\mbegin\M).)*\mnotify\s'
    ) END;
    RAISE feature_not_supported USING
      MESSAGE = format('NOTIFY in %s %s is not supported in a coordinated database', created.object_type,
        created.object_identity),
      DETAIL = 'It would reach only one node, because the statement that creates it is assembled at run time.',
      HINT = 'Use pg_notify().';
  END LOOP;
END
$function$;

-- What a session compares before and after a COMMIT (session/features/notifications/local-notify.ts). The transaction
-- can get no lower ID than `lowest_xid`, and `xmax` follows the highest ID that has ended. Both are modulo 2^32.
CREATE OR REPLACE FUNCTION multimaster.notify_evidence(OUT channels bigint, OUT lowest_xid bigint, OUT xmax xid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  channels := (SELECT count(*) FROM pg_listening_channels());
  lowest_xid := age('3'::xid)::bigint + 3;
  xmax := pg_snapshot_xmax(pg_current_snapshot_here())::xid;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.notify_evidence() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.notify(text, text) TO PUBLIC;

-- @uninstall

{{restore_displaced(pg_notify, (text, text), void PARALLEL RESTRICTED, pg_notify)}}

{{restore_built_in(pg_listening_channels, ())}}

-- @define trace_notify
-- An expression that makes the transaction's COMMIT report a real NOTIFY.
pg_catalog.concat(
  pg_catalog.set_config('trace_notify', 'on', true), pg_catalog.set_config('client_min_messages', 'debug1', true))

-- @define notify_body
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  channel text := coalesce($1, '');
  payload text := coalesce($2, '');
BEGIN
  IF pg_catalog.current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN
    PERFORM pg_catalog.pg_notify_internal(channel, payload);
    RETURN;
  END IF;
  -- Validate the arguments as the built-in function does. The notification is sent only at commit, which is too late to
  -- report an error to the sender.
  IF channel OPERATOR(pg_catalog.=) '' THEN
    RAISE EXCEPTION 'channel name cannot be empty' USING ERRCODE = 'invalid_parameter_value';
  ELSIF pg_catalog.octet_length(channel) OPERATOR(pg_catalog.>=) 64 THEN
    RAISE EXCEPTION 'channel name too long' USING ERRCODE = 'invalid_parameter_value';
  ELSIF pg_catalog.octet_length(payload) OPERATOR(pg_catalog.>=) 8000 THEN
    RAISE EXCEPTION 'payload string too long' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  IF {{is_on_follower}} THEN
    RAISE read_only_sql_transaction USING MESSAGE = 'cannot execute NOTIFY during recovery', HINT = '{{USE_A_MEMBER}}';
  END IF;
  IF pg_catalog.current_setting('multimaster.notifies', true) IS DISTINCT FROM 'on' THEN
    PERFORM pg_catalog.set_config('multimaster.notifies', 'on', true);
    {{mark_notification}};
    PERFORM pg_catalog.pg_logical_emit_message(true, '{{NOTIFY_PREFIX}}',
      pg_catalog.decode('00', 'hex') OPERATOR(pg_catalog.||)
      pg_catalog.convert_to(pg_catalog.pg_backend_pid()::pg_catalog.text, 'SQL_ASCII'));
  END IF;
  PERFORM pg_catalog.pg_logical_emit_message(true, '{{NOTIFY_PREFIX}}',
    {{to_utf8(channel)}}
      OPERATOR(pg_catalog.||) pg_catalog.decode('00', 'hex') OPERATOR(pg_catalog.||)
      {{to_utf8(payload)}});
END
$function$

-- @define to_utf8(text)
-- Converts a text to UTF-8 bytes. In a UTF8 database, the slower multimaster.to_utf8() is not called. Speed matters
-- because a trigger may notify for each row.
CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'UTF8'
  THEN pg_catalog.convert_to({{text}}, 'UTF8') ELSE multimaster.to_utf8({{text}}) END
