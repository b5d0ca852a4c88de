-- The basic tables of schema `multimaster`. Their rows describe only this server, for example its OIDs and its share
-- of each sequence. Changes to tables of this schema must therefore never be replayed on another node, although the
-- publication includes them.
--
-- Columns use regclass rather than oid, so that a dump contains names instead of OIDs.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.installation (
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  version integer NOT NULL,
  fingerprint text NOT NULL,
  node_id integer NOT NULL,
  stride integer NOT NULL,
  system_identifier bigint NOT NULL
);

CREATE TABLE IF NOT EXISTS multimaster.identity (
  relation regclass PRIMARY KEY,
  original "char" NOT NULL
);
SELECT multimaster.set_comment('multimaster.identity', NULL,
  'Tables whose replica identity pgmm changed, and what it was.');

CREATE TABLE IF NOT EXISTS multimaster.membership (
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  cluster text NOT NULL,
  node integer NOT NULL,
  log text NOT NULL
);
SELECT multimaster.set_comment('multimaster.membership', NULL,
  'Which decision log of which node this server belongs to; see docs/how-to/reclone.md.');

-- Whether the proxy's objects were installed on this server. If a dump has brought the event triggers to another
-- server, they must do nothing there.
CREATE OR REPLACE FUNCTION multimaster.is_active() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM multimaster.installation i, pg_control_system() c WHERE i.system_identifier = c.system_identifier
  );
END
$function$;

-- Runs a statement in replica mode, so that ordinary event triggers do not fire, whether the proxy's or a user's. The
-- trigger on_ddl_end() fires even in that mode, and would recurse if it is the caller. The setting multimaster.quiet
-- makes it return at once.
CREATE OR REPLACE FUNCTION multimaster.execute_quietly(statement text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET session_replication_role = replica SET multimaster.quiet = on AS $function$
BEGIN
  EXECUTE statement;
END
$function$;

-- With mode 'origin', takes a client's session out of replica mode, so that the event triggers fire for one schema
-- statement. With 'replica', restores replica mode. Any role can call this function, but must not gain replica mode by
-- it. So 'replica' works only after an 'origin' call has left that mode in the same transaction.
CREATE OR REPLACE FUNCTION multimaster.switch_triggers(mode text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF mode = 'origin' AND NOT multimaster.is_origin() THEN
    PERFORM set_config('session_replication_role', mode, true),
      multimaster.set_sealed('triggers_off', transaction_timestamp(), 'on');
  ELSIF mode = 'replica' AND multimaster.get_sealed('triggers_off', transaction_timestamp()) = 'on' THEN
    PERFORM set_config('session_replication_role', mode, true),
      multimaster.set_sealed('triggers_off', transaction_timestamp(), '');
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.is_origin() RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN current_setting('session_replication_role') <> 'replica';
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.switch_triggers(text) TO PUBLIC;
