-- Prevents ordinary roles from emitting the proxy's logical messages, on which other nodes act with superuser rights.
--
-- The built-in pg_logical_emit_message() is renamed with the suffix `_here`, and its privileges are revoked. A wrapper
-- takes over its name and privileges. For a superuser, which includes the proxy's SECURITY DEFINER functions, the
-- wrapper calls the original. For other roles it calls a function with the suffix `_checked`, which refuses the
-- reserved prefixes. Both new functions are in pg_catalog, because a user's view may still need them after schema
-- multimaster is dropped.
--
-- A session emits its messages under the client's role, through `multimaster.emit_message`. A client can call that
-- function too, but can only emit messages that are truthful or have no effect.

-- @install

CREATE OR REPLACE FUNCTION multimaster.emit_message(prefix text, content bytea) RETURNS pg_lsn
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_allowed boolean;
BEGIN
  CASE prefix COLLATE "C"
    WHEN '{{GID_PREFIX}}' THEN
      is_allowed := {{may_emit_gid}} AND {{hide_prepare}} IS NOT NULL AND {{announce_analyzed}} IS NOT NULL;
    WHEN '{{END_PREFIX}}' THEN is_allowed := true;
    WHEN '{{DDL_PREFIX}}', '{{SEQUENCES_PREFIX}}' THEN
      {{require_proxy(emit_message)}}
      is_allowed := true;
    WHEN '{{CHECKED_PREFIX}}' THEN is_allowed := multimaster.is_origin();
    WHEN '{{UNCHECKED_PREFIX}}' THEN is_allowed := NOT multimaster.is_origin();
    WHEN '{{MAY_SKIP_PREFIX}}' THEN
      -- This message reports that foreign key checks may have been skipped. The session emits it whenever a statement
      -- mentions the setting tested below. A user who cannot change that setting cannot have skipped the checks, so the
      -- message is then omitted without an error.
      is_allowed := EXISTS (
        SELECT FROM pg_stat_get_activity(pg_backend_pid()) a, pg_roles r
        WHERE pg_has_role(a.usesysid, r.oid, 'MEMBER')
          AND has_parameter_privilege(r.oid, 'session_replication_role', 'SET'));
      IF NOT is_allowed THEN RETURN '0/0'; END IF;
    ELSE is_allowed := false;
  END CASE;
  IF NOT is_allowed THEN
    RAISE insufficient_privilege USING MESSAGE = format('permission denied to emit a message with prefix "%s"', prefix);
  END IF;
  RETURN pg_logical_emit_message(true, prefix, content);
END
$function$;

DO $do$
DECLARE
  original record;
  checked regprocedure;
BEGIN
  FOR original IN {{emit_originals}} LOOP
    IF original.has_own_name THEN
      EXECUTE format('ALTER FUNCTION %s RENAME TO pg_logical_emit_message_here', original.oid::regprocedure);
    END IF;
    EXECUTE format($create$
      CREATE OR REPLACE FUNCTION pg_catalog.pg_logical_emit_message_checked(%1$s) RETURNS pg_lsn
      LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
      BEGIN
        IF NOT has_function_privilege({{outer_role}}, 'pg_catalog.pg_logical_emit_message(%3$s)', 'EXECUTE') THEN
          RAISE insufficient_privilege USING MESSAGE = 'permission denied for function pg_logical_emit_message';
        END IF;
        IF starts_with($2 COLLATE "C", '{{RESERVED_PREFIX}}') THEN
          RAISE insufficient_privilege USING
            MESSAGE = 'permission denied to emit a message with prefix "' || $2 || '"',
            DETAIL = 'Prefixes that begin with "{{RESERVED_PREFIX}}" are reserved for the proxy.';
        END IF;
        RETURN pg_logical_emit_message_here(%2$s);
      END
      $function$;

      CREATE OR REPLACE FUNCTION pg_catalog.pg_logical_emit_message(%1$s) RETURNS pg_lsn
      LANGUAGE plpgsql STRICT AS $function$
      BEGIN
        IF $1 AND NOT pg_catalog.starts_with($2 COLLATE pg_catalog."C", '{{RESERVED_PREFIX}}')
          THEN {{mark_message}}; END IF;
        IF pg_catalog.has_function_privilege(%4$s::pg_catalog.oid, 'EXECUTE') THEN
          RETURN pg_catalog.pg_logical_emit_message_here(%2$s);
        END IF;
        RETURN pg_catalog.pg_logical_emit_message_checked(%2$s);
      END
      $function$
    $create$, original.parameters, original.arguments, original.types, original.oid);
    IF original.has_own_name THEN
      {{set_grantees({{emit_wrapper}}, ({{grantees(original.oid)}}), EXECUTE)}}
    END IF;
    {{set_grantees(original.oid::regprocedure, (SELECT NULL AS name, NULL AS option WHERE false), EXECUTE)}}
    {{record_privileges(original.oid)}}
    checked := format('pg_catalog.pg_logical_emit_message_checked(%s)', original.types);
    {{set_grantees(checked, (SELECT 'PUBLIC' AS name, NULL AS option), EXECUTE)}}
    {{record_privileges(checked)}}
  END LOOP;
END
$do$;

-- @grants

-- Every session calls this for schema statements and at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.emit_message(text, bytea) TO PUBLIC;

-- @uninstall

DO $do$
DECLARE
  original record;
BEGIN
  FOR original IN {{emit_originals}} LOOP
    CONTINUE WHEN original.has_own_name;
    BEGIN
      {{set_grantees(original.oid::regprocedure, ({{grantees({{emit_wrapper}})}}), EXECUTE)}}
      EXECUTE format(
        'DROP FUNCTION pg_catalog.pg_logical_emit_message(%1$s), pg_catalog.pg_logical_emit_message_checked(%1$s)',
        original.types);
      EXECUTE format('ALTER FUNCTION %s RENAME TO pg_logical_emit_message', original.oid::regprocedure);
      DELETE FROM {{initial_privileges(original.oid)}};
    EXCEPTION WHEN dependent_objects_still_exist THEN
      RAISE WARNING 'pg_logical_emit_message() remains a wrapper because other objects depend on it';
    END;
  END LOOP;
END
$do$;

-- @define may_emit_gid
-- Whether the logical message with the transaction's gid may be emitted: true only outside triggers. If there are
-- several such messages, the last one wins. A client could therefore override the gid by emitting a message after the
-- session's. At that point, client code can run only in a deferred trigger, which this test rules out.
pg_catalog.pg_trigger_depth() OPERATOR(pg_catalog.=) 0

-- @define emit_originals
-- The two built-in variants of pg_logical_emit_message(), for text and bytea. PostgreSQL 17 adds a fourth parameter.
SELECT p.oid, p.proname = 'pg_logical_emit_message' AS has_own_name, oidvectortypes(p.proargtypes) AS types,
  pg_get_function_arguments(p.oid) AS parameters,
  (SELECT string_agg('$' || n, ', ' ORDER BY n) FROM generate_series(1, p.pronargs) n) AS arguments
FROM pg_proc p WHERE p.oid IN (3577, 3578)

-- @define emit_wrapper
format('pg_catalog.pg_logical_emit_message(%s)', original.types)::regprocedure
