-- Generated from src/catalog/sql/ by "npm run catalog:schema". Do not edit.
--
-- The proxy runs these statements in every database. All grants are at the end. The event triggers and the publication
-- are not here: src/catalog/install.ts creates them afterwards.

-- ==== SCHEMA: install
CREATE SCHEMA IF NOT EXISTS multimaster;
COMMENT ON SCHEMA multimaster IS 'Objects of pgmm, the multimaster proxy. Removed by "pgmm leave".';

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
COMMENT ON TABLE multimaster.identity IS 'Tables whose replica identity pgmm changed, and what it was.';

CREATE TABLE IF NOT EXISTS multimaster.sequence (
  sequence regclass PRIMARY KEY,
  anchor bigint NOT NULL,
  base_increment bigint NOT NULL,
  base_start bigint NOT NULL,
  base_min bigint NOT NULL,
  base_max bigint NOT NULL,
  increment bigint NOT NULL,
  start bigint NOT NULL,
  min bigint NOT NULL,
  max bigint NOT NULL
);
COMMENT ON TABLE multimaster.sequence IS 'Sequences as they were defined (anchor, base_*) and as this node has them.';

CREATE TABLE IF NOT EXISTS multimaster.membership (
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  cluster text NOT NULL,
  node integer NOT NULL,
  log text NOT NULL
);
COMMENT ON TABLE multimaster.membership IS 'Which decision log of which node this server belongs to; see docs/reference/identity.md.';

-- A dump that was restored on some other server brings the event triggers along; they must not do anything there.
CREATE OR REPLACE FUNCTION multimaster.is_active() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM multimaster.installation i, pg_control_system() c WHERE i.system_identifier = c.system_identifier
  )
$function$;

-- Runs a statement without the origin's event triggers: neither ours, which refuse nested DDL, nor the user's. The second
-- setting keeps on_ddl_end, which fires always, from looking at its own work.
CREATE OR REPLACE FUNCTION multimaster.execute_quietly(statement text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET session_replication_role = replica SET multimaster.quiet = on AS $function$
BEGIN
  EXECUTE statement;
END
$function$;

-- For one schema statement of a client whose session fires no triggers, and back: 'replica' only where this function has left that mode
-- earlier in the same transaction.
CREATE OR REPLACE FUNCTION multimaster.switch_triggers(mode text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF mode = 'origin' AND NOT multimaster.is_origin() THEN
    PERFORM set_config('session_replication_role', mode, true), multimaster.set_sealed('triggers_off', transaction_timestamp(), 'on');
  ELSIF mode = 'replica' AND multimaster.get_sealed('triggers_off', transaction_timestamp()) = 'on' THEN
    PERFORM set_config('session_replication_role', mode, true), multimaster.set_sealed('triggers_off', transaction_timestamp(), '');
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.is_origin() RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT current_setting('session_replication_role') <> 'replica'
$function$;

-- ==== ENCODINGS: install
-- Returns null unless the conversion can be reversed.
CREATE OR REPLACE FUNCTION multimaster.exact_utf8(content text) RETURNS bytea
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  converted bytea;
BEGIN
  converted := convert_to(content, 'UTF8');
  RETURN CASE WHEN convert_from(converted, 'UTF8') = content COLLATE "C" THEN converted END;
EXCEPTION WHEN untranslatable_character OR character_not_in_repertoire OR undefined_function THEN
  RETURN NULL;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.to_utf8(content text) RETURNS bytea
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF getdatabaseencoding() IN ('UTF8', 'SQL_ASCII') THEN RETURN convert_to(content, 'UTF8'); END IF;
  IF content COLLATE "C" !~ E'[^\\x01-\\x7f]' THEN RETURN convert_to(content, 'SQL_ASCII'); END IF;
  RETURN coalesce(multimaster.exact_utf8(content), (
    SELECT string_agg(coalesce(CASE
        WHEN get_byte(c.bytes, 0) < 128 THEN c.bytes
        -- Two characters of EUC_JIS_2004 can be converted back to one.
        WHEN multimaster.exact_utf8(c.previous || c.letter) IS NOT NULL OR multimaster.exact_utf8(c.previous) IS NULL
          THEN multimaster.exact_utf8(c.letter) END, (
        SELECT string_agg(decode(to_hex(4103059584 + b / 64 * 256 + b % 64), 'hex'), '' ORDER BY i)
        FROM generate_series(0, length(c.bytes) - 1) i, get_byte(c.bytes, i) b
      )), '' ORDER BY c.n)
    FROM (
      SELECT t.letter, t.n, lag(t.letter) OVER (ORDER BY t.n) AS previous,
        convert_to(t.letter, getdatabaseencoding()) AS bytes
      FROM string_to_table(content COLLATE "C", NULL) WITH ORDINALITY t (letter, n)
    ) c));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.from_utf8(content bytea) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF getdatabaseencoding() = 'UTF8' OR content = '' THEN RETURN convert_from(content, 'UTF8'); END IF;
  IF getdatabaseencoding() <> 'MULE_INTERNAL' AND position(decode('f48f', 'hex') IN content) = 0 THEN
    RETURN convert_from(content, 'UTF8');
  END IF;
  -- Each piece is an escape, or the text between two. A space follows each byte, so that a match begins at a byte.
  RETURN (
    SELECT convert_from(string_agg(CASE
        WHEN p.hex ~ '^f4 8f b[ab]' THEN set_byte('0', 0, get_byte(bytes, 2) % 4 * 64 + get_byte(bytes, 3) % 64)
        WHEN p.hex ~ '[89a-f][0-9a-f] ' THEN convert(bytes, 'UTF8', getdatabaseencoding())
        ELSE bytes END, '' ORDER BY p.n), getdatabaseencoding())
    FROM regexp_replace(encode(content, 'hex'), '..', E'\\& ', 'g') spaced,
      string_to_table(regexp_replace(spaced, 'f4 8f b[ab] .. ', E',\\&,', 'g'), ',') WITH ORDINALITY p (hex, n),
      decode(p.hex, 'hex') bytes);
END
$function$;

-- ==== SEAL: install
CREATE OR REPLACE FUNCTION multimaster.seal_of(content text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  secret bytea := pg_read_binary_file('pgmm_secret', 0, 36);
BEGIN
  IF length(secret) < 36 THEN
    RAISE data_corrupted USING MESSAGE = format('file "%s" is too short', 'pgmm_secret'), HINT = 'Restart the proxy.';
  END IF;
  RETURN encode(sha256(secret || convert_to(content, getdatabaseencoding()) || secret), 'hex');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.set_sealed(name text, since timestamptz, value text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.' || name, value, true),
    set_config('multimaster.' || name || '_seal', CASE value WHEN '' THEN '' ELSE multimaster.seal_of(concat_ws(' ', 'setting', name, pg_backend_pid(), extract(epoch FROM since), value)) END, true);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.get_sealed(name text, since timestamptz) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  value text := coalesce(current_setting('multimaster.' || name, true), '');
BEGIN
  IF value = '' THEN RETURN ''; END IF;
  RETURN CASE WHEN current_setting('multimaster.' || name || '_seal', true) = multimaster.seal_of(concat_ws(' ', 'setting', name, pg_backend_pid(), extract(epoch FROM since), value)) THEN value ELSE '' END;
END
$function$;

-- ==== OWN_ROWS: install
-- Returns an ID a little above all that are assigned. A snapshot's xmax only follows those that have ended.
CREATE OR REPLACE FUNCTION multimaster.future_xid() RETURNS xid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known bigint := pg_snapshot_xmax(pg_current_snapshot())::text::bigint;
  distance bigint := 64;
BEGIN
  LOOP
    PERFORM pg_xact_status((known + distance)::text::xid8);
    distance := distance + least(distance, 1000000);
  END LOOP;
EXCEPTION WHEN invalid_parameter_value THEN
  RETURN (known + distance)::text::xid8::xid;
END
$function$;

-- Reads the flag from the catalog's file (bufpage.h, htup_details.h). A row whose xmin is in use again was frozen 2^31
-- transactions ago, so a checkpoint has written it. The file may lack a new row, or have a former one in its place.
CREATE OR REPLACE FUNCTION multimaster.is_frozen_row(writer xid, catalog oid, place tid) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  block_size bigint := current_setting('block_size');
  segment_size bigint := pg_size_bytes(current_setting('segment_size'));
  start bigint := (place::text::point)[0]::bigint * block_size;
  item integer := 20 + 4 * (place::text::point)[1];
  page bytea := pg_read_binary_file(concat_ws('.', pg_relation_filepath(catalog), nullif(start / segment_size, 0)),
    start % segment_size, block_size, true);
  tuple integer;
BEGIN
  IF length(page) IS DISTINCT FROM block_size OR item + 4 > block_size THEN RETURN false; END IF;
  -- The item identifier must be below pd_lower, and LP_NORMAL.
  tuple := (get_byte(page, item) + 256 * get_byte(page, item + 1)) - 32768;
  IF item >= (get_byte(page, 12) + 256 * get_byte(page, 12 + 1)) OR get_byte(page, item + 2) & 1 = 1
    OR tuple NOT BETWEEN 0 AND block_size - 24 THEN RETURN false; END IF;
  -- HEAP_XMIN_FROZEN in t_infomask, and t_xmin.
  RETURN get_byte(page, tuple + 21) & 3 = 3
    AND writer::text::bigint = (get_byte(page, tuple) + 256 * get_byte(page, tuple + 1))
      + 65536::bigint * (get_byte(page, tuple + 2) + 256 * get_byte(page, tuple + 2 + 1));
END
$function$;

-- The low cost reflects that few rows of a scan get here.
CREATE OR REPLACE FUNCTION multimaster.is_own_row(writer xid, catalog oid, place tid) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER COST 10 SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own bigint := pg_current_xact_id_if_assigned()::text::bigint;
  full_xid bigint := (own + ((writer::text::bigint - own) & 4294967295));
BEGIN
  IF full_xid IS NULL THEN RETURN false; END IF;
  IF full_xid <> own THEN
    BEGIN
      IF pg_xact_status(full_xid::text::xid8) IS DISTINCT FROM 'in progress' THEN RETURN false; END IF;
    EXCEPTION WHEN invalid_parameter_value THEN
      -- The ID is in the future.
      RETURN false;
    END;
  END IF;
  -- Below 2^32, no ID was assigned twice. No caller may learn anything about the file of a user's table.
  IF full_xid < 4294967296 OR catalog >= 16384 THEN RETURN true; END IF;
  RETURN multimaster.is_frozen_row(writer, catalog, place) IS NOT TRUE;
END
$function$;

-- ==== PROXY_CALLS: install
CREATE OR REPLACE FUNCTION multimaster.is_proxy_call(stack text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF starts_with(current_query(), ';/*pgmm*/') AND strpos(stack, chr(10)) = 0 THEN RETURN true; END IF;
  RETURN (pg_catalog.has_table_privilege(to_regrole(quote_ident(coalesce(nullif(current_setting('role'), 'none')::name, session_user))), 'pg_catalog.pg_authid'::pg_catalog.regclass, 'TRUNCATE')
    AND (current_setting('role') = 'none' OR current_setting('is_superuser') = 'on')) IS TRUE OR multimaster.get_sealed('marked_at_gate', statement_timestamp()) = 'on';
END
$function$;

-- ==== MESSAGES: install
CREATE OR REPLACE FUNCTION multimaster.emit_message(prefix text, content bytea) RETURNS pg_lsn
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_allowed boolean;
BEGIN
  CASE prefix COLLATE "C"
    WHEN 'pgmm:gid' THEN is_allowed := pg_catalog.pg_trigger_depth() OPERATOR(pg_catalog.=) 0 AND CASE
  WHEN pg_catalog.current_setting('pg_stat_statements.track_utility', true) OPERATOR(pg_catalog.=) 'on'
  AND pg_catalog.current_setting('server_version_num') OPERATOR(pg_catalog.<) '170000'
  THEN pg_catalog.set_config('pg_stat_statements.track_utility', 'off', true) ELSE '' END IS NOT NULL;
    WHEN 'pgmm:end' THEN is_allowed := true;
    WHEN 'pgmm:ddl', 'pgmm:sequences' THEN
      DECLARE
    stack text;
  BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF NOT multimaster.is_proxy_call(stack) THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for function emit_message',
        DETAIL = 'Only the proxy can call it.';
    END IF;
  END;
      is_allowed := true;
    WHEN 'pgmm:checked' THEN is_allowed := multimaster.is_origin();
    WHEN 'pgmm:unchecked' THEN is_allowed := NOT multimaster.is_origin();
    WHEN 'pgmm:may-skip' THEN
      -- The session has only seen the name of the setting in a statement. That is no error.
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
  grantee record;
BEGIN
  FOR original IN 
  SELECT p.oid, p.proname = 'pg_logical_emit_message' AS has_own_name, oidvectortypes(p.proargtypes) AS types,
    pg_get_function_arguments(p.oid) AS parameters,
    (SELECT string_agg('$' || n, ', ' ORDER BY n) FROM generate_series(1, p.pronargs) n) AS arguments
  FROM pg_proc p WHERE p.oid IN (3577, 3578) LOOP
    IF original.has_own_name THEN EXECUTE format('ALTER FUNCTION %s RENAME TO pg_logical_emit_message_here', original.oid::regprocedure); END IF;
    EXECUTE format($create$
      CREATE OR REPLACE FUNCTION pg_catalog.pg_logical_emit_message_checked(%1$s) RETURNS pg_lsn
      LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
      BEGIN
        IF NOT has_function_privilege(coalesce(nullif(current_setting('role'), 'none')::name, session_user), 'pg_catalog.pg_logical_emit_message(%3$s)', 'EXECUTE') THEN
          RAISE insufficient_privilege USING MESSAGE = 'permission denied for function pg_logical_emit_message';
        END IF;
        IF starts_with($2 COLLATE "C", 'pgmm:') THEN
          -- An older proxy emits under its clients' roles. Its installation closes the function that it does not know.
          IF has_function_privilege(
            'public', to_regprocedure('multimaster.emit_message(text, bytea)')::oid, 'EXECUTE'
          ) THEN
            RAISE insufficient_privilege USING
              MESSAGE = 'permission denied to emit a message with prefix "' || $2 || '"',
              DETAIL = 'Prefixes that begin with "pgmm:" are reserved for the proxy.';
          END IF;
        END IF;
        RETURN pg_logical_emit_message_here(%2$s);
      END
      $function$;
      GRANT EXECUTE ON FUNCTION pg_catalog.pg_logical_emit_message_checked(%3$s) TO PUBLIC;

      CREATE OR REPLACE FUNCTION pg_catalog.pg_logical_emit_message(%1$s) RETURNS pg_lsn
      LANGUAGE plpgsql STRICT AS $function$
      BEGIN
        IF $1 AND NOT pg_catalog.starts_with($2 COLLATE pg_catalog."C", 'pgmm:')
          THEN LOCK TABLE pg_catalog.pg_transform IN ACCESS SHARE MODE; END IF;
        IF pg_catalog.has_function_privilege(%4$s::pg_catalog.oid, 'EXECUTE') THEN
          RETURN pg_catalog.pg_logical_emit_message_here(%2$s);
        END IF;
        RETURN pg_catalog.pg_logical_emit_message_checked(%2$s);
      END
      $function$
    $create$, original.parameters, original.arguments, original.types, original.oid);
    IF original.has_own_name THEN
      EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', format('pg_catalog.pg_logical_emit_message(%s)', original.types)::regprocedure);
      FOR grantee IN 
  SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS name,
    CASE WHEN a.is_grantable THEN 'WITH GRANT OPTION' END AS option
  FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
  WHERE p.oid = original.oid AND a.grantee <> p.proowner LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s %s', format('pg_catalog.pg_logical_emit_message(%s)', original.types)::regprocedure, grantee.name, grantee.option);
      END LOOP;
    END IF;
    FOR grantee IN 
  SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS name,
    CASE WHEN a.is_grantable THEN 'WITH GRANT OPTION' END AS option
  FROM pg_proc p, aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) a
  WHERE p.oid = original.oid AND a.grantee <> p.proowner LOOP
      EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', original.oid::regprocedure, grantee.name);
    END LOOP;
    -- pg_dump writes the privileges of a built-in function only where they differ from its initial ones.
    DELETE FROM pg_init_privs i WHERE i.classoid = 'pg_proc'::regclass AND i.objoid = original.oid;
    INSERT INTO pg_init_privs (objoid, classoid, objsubid, privtype, initprivs)
    SELECT p.oid, p.tableoid, 0, 'i', p.proacl FROM pg_proc p WHERE p.oid = original.oid;
  END LOOP;
END
$do$;

-- ==== IDENTITY: install
CREATE OR REPLACE FUNCTION multimaster.set_identity(relation regclass, original "char", clause text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_quietly(format('ALTER TABLE %s REPLICA IDENTITY %s', relation, clause));
  INSERT INTO multimaster.identity AS known (relation, original) VALUES (set_identity.relation, set_identity.original)
    ON CONFLICT DO NOTHING;
END
$function$;

-- PostgreSQL 18 can't update a table with FULL and a virtual generated column: such a table uses any index that will do.
CREATE OR REPLACE FUNCTION multimaster.full_identity(relation regclass) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT coalesce((
    SELECT format('USING INDEX %I', c.relname)
    FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
    WHERE i.indrelid = relation AND i.indisunique AND i.indimmediate AND i.indisvalid
      AND i.indpred IS NULL AND i.indexprs IS NULL
      AND NOT EXISTS (
        SELECT FROM pg_attribute a
        WHERE a.attrelid = relation AND a.attnum = ANY (i.indkey) AND NOT a.attnotnull
      )
      AND EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = relation AND a.attgenerated = 'v')
    ORDER BY i.indnkeyatts, c.relname LIMIT 1
  ), 'FULL')
$function$;

-- Before PostgreSQL 18 the other nodes are not told of generated columns: what a key that has one leaves of it can be several rows'.
CREATE OR REPLACE FUNCTION multimaster.is_identity(index oid) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT i.indimmediate AND i.indisvalid AND (
    current_setting('server_version_num')::int >= 180000 OR NOT EXISTS (
      SELECT FROM pg_attribute a
      WHERE a.attrelid = i.indrelid AND a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1]) AND a.attgenerated <> ''
    ))
  FROM pg_index i WHERE i.indexrelid = index
$function$;

CREATE OR REPLACE FUNCTION multimaster.fix_identity(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  current "char";
  has_key boolean;
  ours boolean;
BEGIN
  SELECT c.relreplident INTO current FROM pg_class c
  WHERE c.oid = relation AND c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384;
  IF NOT FOUND THEN RETURN; END IF;
  SELECT EXISTS (
    SELECT FROM pg_index i WHERE i.indrelid = relation AND i.indisprimary AND multimaster.is_identity(i.indexrelid)
  ) INTO has_key;
  -- Read only where it matters: SERIALIZABLE transactions that make unrelated tables would conflict over these rows.
  ours := false;
  IF has_key AND current IN ('f', 'i') THEN
    SELECT EXISTS (SELECT FROM multimaster.identity k WHERE k.relation = fix_identity.relation) INTO ours;
  END IF;
  -- A table whose NOTHING became DEFAULT has got its present identity from the user.
  IF has_key AND current IN ('f', 'i') AND ours THEN
    DELETE FROM multimaster.identity k WHERE k.relation = fix_identity.relation AND k.original = 'n';
    ours := NOT FOUND;
  END IF;

  IF current = 'i' AND NOT (ours AND has_key) AND EXISTS (
    SELECT FROM pg_index i WHERE i.indrelid = relation AND i.indisreplident AND multimaster.is_identity(i.indexrelid)
  ) THEN
    RETURN;
  END IF;
  IF has_key THEN
    IF current IN ('f', 'i') AND ours THEN
      PERFORM multimaster.execute_quietly(format('ALTER TABLE %s REPLICA IDENTITY DEFAULT', relation));
      DELETE FROM multimaster.identity k WHERE k.relation = fix_identity.relation AND k.original = 'd';
    ELSIF current IN ('n', 'i') THEN
      IF current = 'n' THEN
        RAISE NOTICE 'table "%" keeps its key as replica identity', relation USING DETAIL = 'The other nodes find changed rows by it.';
      END IF;
      PERFORM multimaster.set_identity(relation, current, 'DEFAULT');
    END IF;
  ELSIF current <> 'f' THEN
    PERFORM multimaster.set_identity(relation, current, multimaster.full_identity(relation));
  END IF;
END
$function$;

-- A DEFERRABLE key lets duplicates into its index and leaves them to a trigger of its own, which must fire on replay too.
CREATE OR REPLACE FUNCTION multimaster.fix_deferrable(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  tgname name;
BEGIN
  FOR tgname IN
    SELECT t.tgname FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint AND k.conrelid = t.tgrelid
    WHERE t.tgrelid = relation AND t.tgenabled = 'O' AND k.contype IN ('p', 'u', 'x') AND k.condeferrable
  LOOP
    PERFORM multimaster.execute_quietly(format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', relation, tgname));
  END LOOP;
END
$function$;

-- ==== SETVAL: install
DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.setval_here(regclass, bigint)') IS NULL THEN
    ALTER FUNCTION pg_catalog.setval(regclass, bigint) RENAME TO setval_here;
  END IF;
END
$do$;

CREATE OR REPLACE FUNCTION pg_catalog.setval(regclass, bigint) RETURNS bigint
LANGUAGE plpgsql STRICT AS $function$
BEGIN
  IF NOT pg_catalog.strpos(coalesce(pg_catalog.current_setting('multimaster.set_sequences', true), ''), pg_catalog.concat(' ', $1::pg_catalog.oid, ' ')) OPERATOR(pg_catalog.>) 0 THEN
    PERFORM pg_catalog.set_config('multimaster.set_sequences', pg_catalog.concat(pg_catalog.current_setting('multimaster.set_sequences', true), pg_catalog.concat(' ', $1::pg_catalog.oid, ' ')), true);
  END IF;
  RETURN pg_catalog.setval_here($1, $2);
END
$function$;

DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.setval_here(regclass, bigint, boolean)') IS NULL THEN
    ALTER FUNCTION pg_catalog.setval(regclass, bigint, boolean) RENAME TO setval_here;
  END IF;
END
$do$;

CREATE OR REPLACE FUNCTION pg_catalog.setval(regclass, bigint, boolean) RETURNS bigint
LANGUAGE plpgsql STRICT AS $function$
BEGIN
  IF NOT pg_catalog.strpos(coalesce(pg_catalog.current_setting('multimaster.set_sequences', true), ''), pg_catalog.concat(' ', $1::pg_catalog.oid, ' ')) OPERATOR(pg_catalog.>) 0 THEN
    PERFORM pg_catalog.set_config('multimaster.set_sequences', pg_catalog.concat(pg_catalog.current_setting('multimaster.set_sequences', true), pg_catalog.concat(' ', $1::pg_catalog.oid, ' ')), true);
  END IF;
  RETURN pg_catalog.setval_here($1, $2, $3);
END
$function$;

-- setval() for the proxy's own purposes, which is not recorded. A client keeps its currval() and lastval().
CREATE OR REPLACE FUNCTION multimaster.set_position(relation regclass, value bigint, is_called boolean) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  latest bigint;
BEGIN
  IF current_setting('multimaster.proxy', true) = 'on' THEN
    BEGIN
      latest := currval(relation);
    EXCEPTION WHEN object_not_in_prerequisite_state THEN latest := NULL;
    END;
  END IF;
  PERFORM setval_here(relation, value, is_called);
  IF latest IS NULL THEN RETURN value; END IF;
  -- Only setval() can restore currval(). It writes to a new file of the sequence, which the rollback discards.
  BEGIN
    PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s AS bigint MINVALUE %s MAXVALUE %s RESTART',
      relation, least(s.seqmin, latest), greatest(s.seqmax, latest)))
    FROM pg_sequence s WHERE s.seqrelid = relation;
    PERFORM setval_here(relation, latest);
    RAISE SQLSTATE 'MM000';
  EXCEPTION WHEN SQLSTATE 'MM000' THEN
    RETURN value;
  END;
END
$function$;

-- ==== SEQUENCES: install
-- The first value at or beyond "value", in the direction of "step", that is "origin" plus a multiple of "step".
CREATE OR REPLACE FUNCTION multimaster.next_in_class(value numeric, origin numeric, step numeric) RETURNS numeric
LANGUAGE sql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
  SELECT origin + step * (div(value - origin, step) + CASE WHEN sign(mod(value - origin, step)) = sign(step) THEN 1 ELSE 0 END)
$function$;

-- The furthest value in the column that owns the sequence; null for a sequence without a numeric one.
CREATE OR REPLACE FUNCTION multimaster.furthest_in_table(sequence regclass, ascending boolean) RETURNS numeric
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner record;
  furthest numeric;
BEGIN
  SELECT d.refobjid::regclass AS relation, a.attname, jsonb_build_object(a.attname, a.atttypid) AS types INTO owner
  FROM pg_depend d JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
  WHERE d.classid = 'pg_class'::regclass AND d.objid = sequence AND d.refclassid = 'pg_class'::regclass
    AND d.refobjsubid > 0 AND d.deptype IN ('a', 'i')
    AND a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype, 'numeric'::regtype)
  LIMIT 1;
  IF NOT FOUND THEN RETURN NULL; END IF;
  -- Each partition or child table can have another owner.
  SELECT CASE WHEN ascending THEN max(v.value) ELSE min(v.value) END INTO furthest FROM (
    WITH RECURSIVE family (member) AS (
      SELECT owner.relation::oid UNION SELECT i.inhrelid FROM family JOIN pg_inherits i ON i.inhparent = member)
    SELECT multimaster.ask_table(c.oid, owner.types, format('t.%I AS value', owner.attname),
      format('SELECT %s(value) FROM source', CASE WHEN ascending THEN 'max' ELSE 'min' END))::numeric
    FROM family JOIN pg_class c ON c.oid = member WHERE c.relkind <> 'p' AND c.relpersistence <> 't' OFFSET 0
  ) v (value);
  RETURN furthest;
END
$function$;

-- What the user defined: the definition in force, except for the parts that are still as this node put them.
CREATE OR REPLACE FUNCTION multimaster.sequence_definition(relation regclass) RETURNS multimaster.sequence
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known multimaster.sequence;
  s pg_sequence;
BEGIN
  SELECT * INTO STRICT s FROM pg_sequence WHERE seqrelid = relation;
  SELECT * INTO known FROM multimaster.sequence k WHERE k.sequence = relation;
  known.sequence := relation;
  known.anchor := coalesce(known.anchor, s.seqstart);
  IF known.increment IS DISTINCT FROM s.seqincrement THEN known.base_increment := s.seqincrement; END IF;
  IF known.start IS DISTINCT FROM s.seqstart THEN known.base_start := s.seqstart; END IF;
  IF known.min IS DISTINCT FROM s.seqmin THEN known.base_min := s.seqmin; END IF;
  IF known.max IS DISTINCT FROM s.seqmax THEN known.base_max := s.seqmax; END IF;
  RETURN known;
END
$function$;

-- A sequence that can't be divided among the nodes is refused where it is defined, and left alone where it is found.
CREATE OR REPLACE FUNCTION multimaster.sequence_is_divisible(def multimaster.sequence, stride integer) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF div(def.base_max::numeric - def.base_min, abs(def.base_increment)::numeric) + 1 >= stride THEN RETURN true; END IF;
  IF multimaster.is_origin() THEN
    RAISE EXCEPTION 'sequence % has fewer values than there can be nodes', def.sequence
      USING ERRCODE = '0A000', HINT = format('Give it room for at least %s values (MINVALUE, MAXVALUE).', stride);
  END IF;
  RAISE WARNING 'sequence % has fewer values than there can be nodes: the nodes will return the same values', def.sequence;
  RETURN false;
END
$function$;

-- Whether a statement says where a sequence goes on. One that goes on where it began has not been used, on this node.
CREATE OR REPLACE FUNCTION multimaster.restarts_with(query text, value bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM regexp_matches(query, '\mrestart\s+(?:with\s+)?([-+]?\d+)\M', 'gi') m WHERE m[1]::numeric = value
  )
$function$;

CREATE OR REPLACE FUNCTION multimaster.align_sequence(relation regclass, look_at_table boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  def multimaster.sequence := multimaster.sequence_definition(relation);
  known boolean := def.increment IS NOT NULL;
  changed boolean;
  cycles boolean;
  node integer;
  stride integer;
  step numeric;
  class numeric;
  last_value bigint;
  is_called boolean;
  next numeric;
  furthest numeric;
BEGIN
  IF multimaster.is_in_blocks(relation) THEN
    PERFORM multimaster.sequence_defined(relation);
    RETURN;
  END IF;
  SELECT i.node_id, i.stride INTO STRICT node, stride FROM multimaster.installation i;
  SELECT s.seqcycle INTO STRICT cycles FROM pg_sequence s WHERE s.seqrelid = relation;
  SELECT s.last_value, s.is_called INTO last_value, is_called FROM multimaster.read_sequence(relation) s;
  IF known AND multimaster.is_origin() AND def.increment <> (SELECT s.seqincrement FROM pg_sequence s WHERE s.seqrelid = relation)
    AND (is_called OR NOT multimaster.restarts_with(current_query(), last_value))
  THEN
    RAISE EXCEPTION 'the increment of sequence % cannot be changed without a restart', relation
      USING ERRCODE = '0A000',
        DETAIL = 'Nodes could return values that other nodes have already returned.',
        HINT = 'Add RESTART WITH and a value that no node has reached.';
  END IF;
  IF NOT multimaster.sequence_is_divisible(def, stride) THEN RETURN; END IF;

  step := def.base_increment::numeric * stride;
  class := def.anchor + def.base_increment::numeric * (node - 1);
  next := multimaster.next_in_class(CASE WHEN is_called THEN last_value + sign(step) ELSE last_value END, class, step);
  changed := NOT is_called AND next <> last_value OR is_called AND next <> last_value + step;
  IF look_at_table THEN
    furthest := multimaster.furthest_in_table(relation, step > 0);
    IF sign(step) * (furthest - next) >= 0 THEN
      next := multimaster.next_in_class(furthest + sign(step), class, step);
      changed := true;
    END IF;
  END IF;
  PERFORM multimaster.put_sequence(def, class, step, cycles, next, changed);
END
$function$;

-- Brings the sequence into its class, and notes how. "moved": its next value has to become "next".
CREATE OR REPLACE FUNCTION multimaster.put_sequence(
  def multimaster.sequence, class numeric, step numeric, cycles boolean, next numeric, moved boolean
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  low numeric := def.base_min;
  high numeric := def.base_max;
  first numeric := multimaster.next_in_class(def.base_start, class, step);
  restart numeric;
BEGIN
  IF cycles AND step > 0 THEN low := multimaster.next_in_class(low, class, step); END IF;
  IF cycles AND step < 0 THEN high := multimaster.next_in_class(high, class, step); END IF;
  first := least(greatest(first, low), high);
  IF cycles AND next NOT BETWEEN low AND high THEN next := CASE WHEN step > 0 THEN low ELSE high END; END IF;
  restart := least(greatest(next, low), high);
  IF moved OR NOT EXISTS (
    SELECT FROM pg_sequence s WHERE s.seqrelid = def.sequence
      AND (s.seqincrement, s.seqstart, s.seqmin, s.seqmax) = (step, first, low, high)
  ) THEN
    PERFORM multimaster.execute_quietly(format(
      'ALTER SEQUENCE %s INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s', def.sequence, step, low, high, first
    ) || CASE WHEN moved THEN format(' RESTART WITH %s', restart) ELSE '' END);
    -- Nothing of the class is left: the next nextval() has to say so. The rewrite above makes this transactional.
    IF moved AND restart <> next THEN PERFORM setval(def.sequence, restart::bigint, true); END IF;
  END IF;
  DELETE FROM multimaster.sequence k WHERE k.sequence = def.sequence
    AND (k.base_increment, k.base_start, k.base_min, k.base_max, k.increment, k.start, k.min, k.max)
      IS DISTINCT FROM (def.base_increment, def.base_start, def.base_min, def.base_max, step::bigint, first::bigint, low::bigint, high::bigint);
  INSERT INTO multimaster.sequence VALUES (
    def.sequence, def.anchor, def.base_increment, def.base_start, def.base_min, def.base_max, step, first, low, high
  ) ON CONFLICT DO NOTHING;
END
$function$;

-- ==== SEQUENCE_BLOCKS: install
CREATE TABLE IF NOT EXISTS multimaster.sequence_block (
  sequence regclass,
  node integer,
  held nummultirange NOT NULL,
  used boolean NOT NULL,
  PRIMARY KEY (sequence, node)
);
COMMENT ON TABLE multimaster.sequence_block IS 'Which node hands out which values of a sequence, the same on all nodes. Node 0 has what nobody may hand out.';

CREATE TABLE IF NOT EXISTS multimaster.sequence_run (
  sequence regclass PRIMARY KEY,
  filenode oid NOT NULL,
  ascending boolean NOT NULL,
  first numeric NOT NULL,
  quiet_low bigint,
  quiet_high bigint
);
COMMENT ON TABLE multimaster.sequence_run IS 'What this server hands out without a gap: from "first" on.';
COMMENT ON COLUMN multimaster.sequence_run.filenode IS 'Another one now: the sequence was restarted, and all that is said of it is void.';
COMMENT ON COLUMN multimaster.sequence_run.quiet_low IS 'Up to quiet_high nothing has to be done about what this server hands out.';

-- "next" is what nextval() would answer, bounds or not.
CREATE OR REPLACE FUNCTION multimaster.sequence_now(
  relation regclass, OUT sign integer, OUT step numeric, OUT start numeric, OUT low numeric, OUT high numeric, OUT next numeric, OUT called boolean
) LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  last bigint;
BEGIN
  SELECT sign(s.seqincrement), abs(s.seqincrement::numeric), s.seqstart::numeric * sign(s.seqincrement::numeric),
    CASE WHEN s.seqincrement > 0 THEN s.seqmin ELSE -s.seqmax::numeric END,
    CASE WHEN s.seqincrement > 0 THEN s.seqmax ELSE -s.seqmin::numeric END
  INTO STRICT sign, step, start, low, high FROM pg_sequence s WHERE s.seqrelid = relation;
  SELECT s.last_value, s.is_called INTO last, called FROM multimaster.read_sequence(relation) s;
  next := last::numeric * sign + CASE WHEN called THEN step ELSE 0 END;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.own_node() RETURNS integer
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS 'SELECT i.node_id FROM multimaster.installation i';

-- How many values a node takes at once that has used so many without a gap: enough that it seldom happens, few of what there is.
CREATE OR REPLACE FUNCTION multimaster.block_length(relation regclass, used numeric) RETURNS numeric
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  s pg_sequence;
  step numeric;
  values numeric;
  first numeric;
BEGIN
  SELECT * INTO STRICT s FROM pg_sequence WHERE seqrelid = relation;
  step := abs(s.seqincrement::numeric);
  values := div(CASE WHEN s.seqcycle THEN s.seqmax::numeric - s.seqmin
    WHEN s.seqincrement > 0 THEN s.seqmax::numeric - s.seqstart ELSE s.seqstart::numeric - s.seqmin END, step);
  first := least(greatest(div(32768, step), 2048), div(values, 512));
  RETURN greatest(1, least(greatest(2 * used, first), div(values, 64)));
END
$function$;

-- Where this server's sequence stands, after a change of what it holds or of its definition. In the last quarter of a block the next one is due.
CREATE OR REPLACE FUNCTION multimaster.note_run(relation regclass, first numeric) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  until numeric := (
    SELECT upper(r) - 1 FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used AND r @> first
  );
  -- The position of an exhausted sequence may not fit into bigint.
  since numeric := CASE WHEN first <= now.high THEN first END;
BEGIN
  IF until < now.high THEN
    until := until - now.step * div(multimaster.block_length(relation, div(greatest(now.next - first, 0), now.step)), 4);
  END IF;
  INSERT INTO multimaster.sequence_run AS k VALUES (relation, pg_relation_filenode(relation), now.sign > 0, first,
    CASE WHEN now.sign > 0 THEN since ELSE -until END, CASE WHEN now.sign > 0 THEN until ELSE -since END)
  ON CONFLICT (sequence) DO UPDATE SET (filenode, ascending, first, quiet_low, quiet_high)
    = (excluded.filenode, excluded.ascending, excluded.first, excluded.quiet_low, excluded.quiet_high);
END
$function$;

-- Lets this server's sequence go on at "place", or have no more values where that is null. A sequence that was put somewhere counts as called wherever
-- possible, which tells it from one that was restarted. Unless nobody but this session uses the server ("is_alone"), it waits for all transactions that have used it, and
-- takes effect with the one that it is a part of; what sessions have in their caches is forgotten.
CREATE OR REPLACE FUNCTION multimaster.put_sequence_to(relation regclass, place numeric, is_alone boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  next numeric := coalesce(place, now.high + now.step);
  called boolean := next - now.step >= now.low;
  last bigint := now.sign * least(CASE WHEN called THEN next - now.step ELSE next END, now.high);
BEGIN
  IF NOT is_alone THEN
    PERFORM multimaster.execute_keeping_plans(format('ALTER SEQUENCE %s RESTART WITH %s', relation, last));
  END IF;
  IF called OR is_alone THEN PERFORM multimaster.set_position(relation, last, called); END IF;
  PERFORM multimaster.note_run(relation, next);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.put_sequence_to(relation regclass, place numeric) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.put_sequence_to(relation, place, false)
$function$;

-- Room for so many values that nobody holds: behind all others, or else in the widest gap; null if there is none.
CREATE OR REPLACE FUNCTION multimaster.free_values(relation regclass, length numeric) RETURNS numrange
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  held nummultirange := (SELECT coalesce(range_agg(r), '{}') FROM multimaster.sequence_block b, unnest(b.held) r WHERE b.sequence = relation);
  free nummultirange := nummultirange(numrange(now.low, now.high + 1)) - held;
  place numeric := multimaster.next_in_class(coalesce(upper(held), now.start), now.next, now.step);
BEGIN
  IF place > now.high THEN
    SELECT p INTO place FROM unnest(free) r, multimaster.next_in_class(lower(r), now.next, now.step) p
    WHERE r @> p ORDER BY upper(r) - p DESC LIMIT 1;
  END IF;
  RETURN (SELECT r * numrange(place, place + now.step * length) FROM unnest(free) r WHERE r @> place);
END
$function$;

-- Fails if a used block has some of the wanted values, unless it is that of one of "nodes".
CREATE OR REPLACE FUNCTION multimaster.refuse_used(relation regclass, wanted nummultirange, nodes integer[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF EXISTS (
    SELECT FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node <> ALL (nodes) AND b.used AND b.held && wanted
  ) THEN
    RAISE EXCEPTION 'could not serialize access due to concurrent use of a sequence'
      USING ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.',
        DETAIL = format('Another node has taken the same values of sequence %s.', relation);
  END IF;
END
$function$;

-- Replay, before the vote: a proxy older than protocol version 10 can allocate values that another node has just taken.
CREATE OR REPLACE FUNCTION multimaster.check_blocks(relation regclass, blocks jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told integer[] := ARRAY(SELECT (b ->> 0)::integer FROM jsonb_array_elements(blocks) b);
BEGIN
  -- Where the nodes count in steps, their ranges overlap.
  IF EXISTS (SELECT FROM multimaster.sequence k WHERE k.sequence = relation) THEN RETURN; END IF;
  PERFORM multimaster.refuse_used(relation, (t ->> 1)::nummultirange - coalesce(b.held, '{}'), told || 0)
  FROM jsonb_array_elements(blocks) t
    LEFT JOIN multimaster.sequence_block b ON b.sequence = relation AND b.node = (t ->> 0)::integer
  WHERE (t ->> 0)::integer <> 0 AND (t ->> 2)::boolean;
END
$function$;

-- Gives this node values, and those other nodes new ones that lose theirs by it, or have none. Answers what the other nodes have to be told. The row of
-- node 0 is written in any case: two that share out values at once must be in each other's way.
CREATE OR REPLACE FUNCTION multimaster.take_values(relation regclass, taken numrange, is_used boolean, nodes integer[], is_fresh boolean) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own integer := multimaster.own_node();
  low numeric := (multimaster.sequence_now(relation)).low;
  length numeric := multimaster.block_length(relation, 0);
  changed integer[] := ARRAY[0, own];
  other integer;
BEGIN
  IF is_fresh THEN DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation; END IF;
  INSERT INTO multimaster.sequence_block AS b VALUES (relation, 0, nummultirange(numrange(least(low, lower(taken)), lower(taken))), true)
  ON CONFLICT (sequence, node) DO UPDATE SET used = true;
  -- The caller may have chosen the values before another node's allocation or first use committed.
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.held && taken FOR UPDATE;
  PERFORM multimaster.refuse_used(relation, nummultirange(taken), ARRAY[own]);
  INSERT INTO multimaster.sequence_block AS b VALUES (relation, own, nummultirange(taken), is_used)
  ON CONFLICT (sequence, node) DO UPDATE SET held = b.held + excluded.held, used = b.used OR is_used;
  FOREACH other IN ARRAY nodes LOOP
    CONTINUE WHEN other = own OR EXISTS (
      SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = other AND (b.used OR NOT isempty(b.held) AND NOT b.held && taken)
    );
    changed := changed || other;
    DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = other;
    INSERT INTO multimaster.sequence_block
    VALUES (relation, other, coalesce(nummultirange(multimaster.free_values(relation, length)), '{}'), false);
  END LOOP;
  RETURN multimaster.told_values(relation, changed, is_fresh);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.told_values(relation regclass, nodes integer[], is_fresh boolean) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT jsonb_build_object('sequence', relation::text, 'fresh', is_fresh,
    'blocks', jsonb_agg(jsonb_build_array(b.node, b.held::text, b.used) ORDER BY b.node))
  FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = ANY (nodes)
$function$;

-- What has to be done about the values that a transaction has used of one sequence: null for nothing. Either it has taken them now, or put the sequence
-- somewhere, and the other nodes must be told; or another node uses them ("lost"); or the next block is due.
CREATE OR REPLACE FUNCTION multimaster.claim(relation regclass, moved boolean, nodes integer[]) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own multimaster.sequence_block;
  run multimaster.sequence_run;
  now record;
  gone numrange;
  was_set boolean := moved;
  is_taken boolean;
  settled jsonb;
BEGIN
  PERFORM FROM multimaster.sequence_run k
  WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation) AND NOT moved
    AND pg_sequence_last_value(relation) BETWEEN k.quiet_low AND k.quiet_high;
  IF FOUND OR (SELECT c.relpersistence = 't' OR c.relnamespace = pg_my_temp_schema() FROM pg_class c WHERE c.oid = relation) THEN RETURN NULL; END IF;
  IF EXISTS (SELECT FROM multimaster.sequence k WHERE k.sequence = relation) THEN
    RETURN CASE WHEN EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation)
      AND pg_sequence_last_value(relation) IS NOT NULL THEN multimaster.claim_steps(relation) END;
  END IF;
  -- This takes the lock, so that the sequence cannot be moved from here on.
  PERFORM pg_sequence_last_value(relation);
  -- The transaction's snapshot may be older than the node's block, so the proxy must claim the values for it.
  -- That includes setval(), which no rollback undoes.
  IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    IF NOT EXISTS (
      SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = claim.relation
        AND l.mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')
    ) THEN RETURN jsonb_build_object('apart', relation::oid::bigint, 'sequence', relation::text, 'set', moved); END IF;
  END IF;
  -- Mostly one that this transaction has made, perhaps with hundreds of others. The end of the block below takes the longer the more locks the transaction holds.
  IF NOT EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation) THEN
    PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node() FOR UPDATE;
    now := multimaster.sequence_now(relation);
    IF NOT EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation) THEN
      RETURN multimaster.begin_values(relation, CASE WHEN now.called THEN least(now.start, now.next) ELSE now.next END, nodes);
    END IF;
  END IF;
  -- The lock on the row is given back where there is nothing to write: others wait for it.
  BEGIN
    SELECT * INTO own FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node() FOR UPDATE;
    SELECT * INTO run FROM multimaster.sequence_run k WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation);
    now := multimaster.sequence_now(relation);
    IF run.first IS NULL THEN
      RETURN multimaster.begin_values(relation, CASE WHEN now.called THEN least(now.start, now.next) ELSE now.next END, nodes);
    END IF;
    settled := multimaster.share_anew(relation, run.first, nodes);
    IF settled IS NOT NULL THEN RETURN settled; END IF;
    -- A sequence goes backwards if it was set, or begins its next cycle.
    IF now.next < run.first THEN RETURN multimaster.begin_values(relation, now.next, nodes); END IF;
    gone := numrange(run.first, now.next);
    is_taken := (own.held @> gone) IS NOT TRUE AND EXISTS (SELECT FROM multimaster.sequence_block b
      WHERE b.sequence = relation AND b.node <> multimaster.own_node() AND b.used AND b.held && gone);
    IF moved AND is_taken THEN RETURN multimaster.begin_values(relation, now.next, nodes); END IF;
    IF moved THEN moved := multimaster.retire_blocks(relation, now.next); END IF;
    IF isempty(gone) AND NOT moved THEN RAISE SQLSTATE 'MM000'; END IF;
    IF own.held @> gone AND NOT moved THEN
      IF own.used THEN
        IF pg_sequence_last_value(relation) NOT BETWEEN run.quiet_low AND run.quiet_high THEN
          settled := jsonb_build_object('due', relation::oid::bigint);
        END IF;
        RAISE SQLSTATE 'MM000';
      END IF;
      UPDATE multimaster.sequence_block b SET used = true WHERE b.sequence = relation AND b.node = own.node;
      PERFORM multimaster.note_run(relation, run.first);
      RETURN multimaster.told_values(relation, ARRAY[own.node], false);
    END IF;
    IF is_taken THEN
      settled := jsonb_build_object('lost', relation::oid::bigint, 'sequence', relation::text);
      RAISE SQLSTATE 'MM000';
    END IF;
    IF was_set THEN RETURN multimaster.begin_run(relation, run.first, now.next, nodes, false); END IF;
    settled := multimaster.take_values(relation, multimaster.room_after(relation, run.first, now.next),
      NOT isempty(gone), nodes, false);
    PERFORM multimaster.note_run(relation, run.first);
    RETURN settled;
  EXCEPTION WHEN SQLSTATE 'MM000' THEN
    RETURN settled;
  END;
END
$function$;

-- After setval(): the other nodes give up their blocks if these begin before "next", or are out of step with it.
-- Returns true if one did.
CREATE OR REPLACE FUNCTION multimaster.retire_blocks(relation regclass, next numeric) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  step numeric := (multimaster.sequence_now(relation)).step;
  other multimaster.sequence_block;
BEGIN
  FOR other IN
    SELECT * FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node NOT IN (0, multimaster.own_node())
      AND (lower(b.held) < next OR mod(lower(b.held) - next, step) <> 0) FOR UPDATE
  LOOP
    UPDATE multimaster.sequence_block b SET held = b.held + other.held
    WHERE b.sequence = relation AND b.node = 0 AND other.used;
    UPDATE multimaster.sequence_block b SET (held, used) = ('{}', false)
    WHERE b.sequence = relation AND b.node = other.node;
  END LOOP;
  RETURN FOUND;
END
$function$;

-- The sequence was created or restarted, or put somewhere: this node goes on with it, the others get values behind.
CREATE OR REPLACE FUNCTION multimaster.begin_values(relation regclass, first numeric, nodes integer[]) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation;
  RETURN multimaster.begin_run(relation, first, (multimaster.sequence_now(relation)).next, nodes, true);
END
$function$;

-- Takes the values from "first" to "next", and a first block after them. The sequence may have jumped over those
-- values, so they must not make this block or the next one larger.
CREATE OR REPLACE FUNCTION multimaster.begin_run(
  relation regclass, first numeric, next numeric, nodes integer[], is_fresh boolean
) RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  last numeric := greatest(first, next - (multimaster.sequence_now(relation)).step);
  taken numrange := numrange(first, last) + multimaster.room_after(relation, last, next);
  told jsonb := multimaster.take_values(relation, taken, next > first, nodes, is_fresh);
BEGIN
  PERFORM multimaster.note_run(relation, last);
  RETURN told;
END
$function$;

-- From "first" on, with all that is gone up to "next" and a new block, as far as nobody else uses what follows.
CREATE OR REPLACE FUNCTION multimaster.room_after(relation regclass, first numeric, next numeric) RETURNS numrange
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  used numeric := div(next - first, now.step);
  length numeric := multimaster.block_length(relation, used);
  until numeric := least(now.high + 1, first + now.step * CASE WHEN length > used THEN length ELSE used + length END, (
    SELECT min(lower(r)) FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node <> multimaster.own_node() AND b.used AND lower(r) >= next
  ));
BEGIN
  RETURN numrange(first, greatest(until, first));
END
$function$;

-- To be asked before a transaction is prepared: a JSON array of what the session has to attend to, null for nothing. The backend's own counters
-- tell which sequences it has read lately, except for values that it had cached. "nodes": all with data.
-- "claimed": by claim_apart(), which the transaction's snapshot may not show.
DROP FUNCTION IF EXISTS multimaster.claim_values(boolean, integer[]);
DROP FUNCTION IF EXISTS multimaster.claim_values(boolean, integer[], oid[]);
CREATE OR REPLACE FUNCTION multimaster.claim_values(nodes integer[], claimed oid[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  uncounted boolean := current_setting('track_counts') <> 'on';
  touched regclass[] := (
    SELECT array_agg(s.seqrelid) FROM pg_sequence s
    WHERE pg_stat_get_xact_blocks_fetched(s.seqrelid) > 0
      OR (s.seqcache > 1 OR uncounted) AND s.seqrelid IN (
        SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')
  );
  relation regclass;
  claim jsonb;
  claims jsonb[];
BEGIN
  IF touched IS NULL OR current_setting('transaction_read_only') = 'on' THEN RETURN NULL; END IF;
  DECLARE
    stack text;
  BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF NOT multimaster.is_proxy_call(stack) THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for function claim_values',
        DETAIL = 'Only the proxy can call it.';
    END IF;
  END;
  -- The counters go back beyond this transaction for up to a second. A look at a sequence locks it, and PREPARE TRANSACTION refuses one with PostgreSQL's own temporary objects.
  IF multimaster.changes_only_temporary() THEN RETURN NULL; END IF;
  FOREACH relation IN ARRAY touched LOOP
    CONTINUE WHEN relation::oid = ANY (claimed);
    claim := multimaster.claim(relation, pg_catalog.strpos(coalesce(pg_catalog.current_setting('multimaster.set_sequences', true), ''), pg_catalog.concat(' ', relation::pg_catalog.oid, ' ')) OPERATOR(pg_catalog.>) 0, nodes);
    IF claim IS NOT NULL THEN claims := array_append(claims, claim); END IF;
  END LOOP;
  -- The answer must be the same in every client_encoding.
  IF claims::text COLLATE "C" ~ '[^ -~]' THEN
    RETURN jsonb_build_array(encode(multimaster.to_utf8(to_jsonb(claims)::text), 'hex'))::text;
  END IF;
  RETURN to_jsonb(claims)::text;
END
$function$;

-- Replay: a transaction of another node says who holds which values from here on.
CREATE OR REPLACE FUNCTION multimaster.divide_values(relation regclass, blocks jsonb, is_fresh boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own multimaster.sequence_block;
  before multimaster.sequence_block;
  told integer[] := ARRAY(SELECT (b ->> 0)::integer FROM jsonb_array_elements(blocks) b);
  now record;
BEGIN
  SELECT * INTO before FROM multimaster.sequence_block b
  WHERE b.sequence = relation AND b.node = multimaster.own_node();
  IF is_fresh THEN
    DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation;
    PERFORM multimaster.leave_steps(relation);
  END IF;
  INSERT INTO multimaster.sequence_block SELECT relation, (b ->> 0)::integer, (b ->> 1)::nummultirange, (b ->> 2)::boolean
  FROM jsonb_array_elements(blocks) b
  ON CONFLICT (sequence, node) DO UPDATE SET (held, used) = (excluded.held, excluded.used);
  SELECT * INTO own FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node();
  -- This node may be moving at the same time (sequence-order.ts), so only the rows that were just written count.
  IF own.used AND NOT is_fresh
    AND (own.node = ANY (told) OR NOT EXISTS (SELECT FROM multimaster.sequence_run k WHERE k.sequence = relation))
  THEN PERFORM multimaster.keep_used(relation, before.held, own.held); END IF;
  -- A node that keeps its block does not read the sequence, which a move may have locked.
  IF NOT is_fresh AND (own.used OR own.node <> ALL (told) AND NOT isempty(own.held)) THEN RETURN; END IF;
  now := multimaster.sequence_now(relation);
  IF is_fresh OR lower(own.held) <> lower(before.held) OR EXISTS (
    SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = ANY (told)
      AND CASE WHEN b.node = own.node THEN NOT isempty(b.held) AND NOT b.held @> now.next ELSE b.held @> now.next END
  ) THEN
    -- A new block begins in step with the origin's sequence, which setval() may have shifted.
    PERFORM multimaster.vacate_block(relation, CASE WHEN before.used THEN before.held END,
      coalesce(CASE WHEN NOT own.used THEN lower(own.held) END, multimaster.own_place(relation)));
  END IF;
END
$function$;

-- Where this node's values begin that it has not used; or nobody's, for a node that has none yet.
CREATE OR REPLACE FUNCTION multimaster.own_place(relation regclass) RETURNS numeric
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
BEGIN
  RETURN coalesce((
    SELECT min(p) FROM multimaster.sequence_block b, unnest(b.held) r, multimaster.next_in_class(lower(r), now.next, now.step) p
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND NOT b.used AND r @> p
  ), lower(multimaster.free_values(relation, 1)));
END
$function$;

-- This server's data are a copy of another node's, which had come to where the sequence stands. Unless it was put where this node had come to. Prepared transactions may have
-- come with the copy that have used the sequence: they can't end before this node is back.
CREATE OR REPLACE FUNCTION multimaster.adopt_sequence(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  first numeric := (
    SELECT lower(r) FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used AND r @> (now.next - now.step)
  );
BEGIN
  IF first IS NULL THEN PERFORM multimaster.put_sequence_to(relation, multimaster.own_place(relation), true);
  ELSE PERFORM multimaster.note_run(relation, first);
  END IF;
END
$function$;

-- Not those that were made before all nodes could read of blocks. The session that makes one says how, also for the other nodes.
CREATE OR REPLACE FUNCTION multimaster.is_in_blocks(relation regclass) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT NOT EXISTS (SELECT FROM multimaster.sequence k WHERE k.sequence = relation) AND (
    coalesce(current_setting('multimaster.sequences', true), '') = 'blocks'
    OR EXISTS (SELECT FROM multimaster.sequence_run v WHERE v.sequence = relation))
$function$;

-- ==== SEQUENCE_CONVERSION: install
-- A sequence that counted in steps (sequences.ts) is again as its owner declared it.
CREATE OR REPLACE FUNCTION multimaster.leave_steps(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  def multimaster.sequence;
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.sequence k WHERE k.sequence = relation) THEN RETURN; END IF;
  def := multimaster.sequence_definition(relation);
  PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s',
    relation, def.base_increment, def.base_min, def.base_max, def.base_start));
  DELETE FROM multimaster.sequence k WHERE k.sequence = relation;
  DELETE FROM multimaster.sequence_run k WHERE k.sequence = relation;
END
$function$;

-- Each node first reports a limit for its steps, a little beyond its position. When all have, any node restarts the
-- sequence in blocks beyond the highest limit. Returns the message for the other nodes, or null if there is none.
CREATE OR REPLACE FUNCTION multimaster.take_over_steps(nodes integer[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' AS $function$
DECLARE
  own integer := multimaster.own_node();
  relation regclass;
  furthest numeric;
  told jsonb;
BEGIN
  FOR relation IN
    SELECT k.sequence FROM multimaster.sequence k JOIN pg_class c ON c.oid = k.sequence
    WHERE NOT EXISTS (SELECT FROM multimaster.sequence_block b WHERE b.sequence = k.sequence AND b.node = own)
    ORDER BY k.sequence::oid LIMIT 100
  LOOP
    told := coalesce(told, '[]') || multimaster.claim_steps(relation);
  END LOOP;
  IF told IS NOT NULL THEN RETURN told::text; END IF;
  FOR relation IN
    SELECT k.sequence FROM multimaster.sequence k JOIN pg_class c ON c.oid = k.sequence
    WHERE NOT EXISTS (SELECT FROM unnest(nodes) n WHERE NOT EXISTS (
      SELECT FROM multimaster.sequence_block b WHERE b.sequence = k.sequence AND b.node = n))
    ORDER BY k.sequence::oid LIMIT 100
  LOOP
    SELECT max(upper(b.held)) INTO furthest FROM multimaster.sequence_block b WHERE b.sequence = relation;
    PERFORM multimaster.leave_steps(relation);
    PERFORM multimaster.put_sequence_to(relation, furthest);
    told := coalesce(told, '[]') || multimaster.begin_values(relation, furthest, nodes);
  END LOOP;
  RETURN told::text;
END
$function$;

-- How far this node goes with its own steps.
CREATE OR REPLACE FUNCTION multimaster.claim_steps(relation regclass) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own integer := multimaster.own_node();
  now record := multimaster.sequence_now(relation);
  lowest numeric := least(now.low, now.start);
  until numeric := least(now.high, now.next + 64 * now.step) + 1;
BEGIN
  INSERT INTO multimaster.sequence_block VALUES (relation, own, nummultirange(numrange(lowest, until)), true)
  ON CONFLICT (sequence, node) DO UPDATE SET held = excluded.held;
  PERFORM multimaster.note_run(relation, lowest);
  UPDATE multimaster.sequence_run k
  SET (quiet_low, quiet_high) = (
    CASE WHEN now.sign > 0 THEN lowest ELSE 1 - until END,
    CASE WHEN now.sign > 0 THEN until - 1 ELSE -lowest END)
  WHERE k.sequence = relation;
  RETURN multimaster.told_values(relation, ARRAY[own], false);
END
$function$;

-- ==== SEQUENCE_BOUNDS: install
-- Before the statement, on every node. "owner" is a column, for the sequence of its identity.
CREATE OR REPLACE FUNCTION multimaster.ready_for_bounds(relation regclass, owner text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
  run multimaster.sequence_run;
  s pg_sequence;
BEGIN
  -- A replay calls it together with the statement, as the client's role.
  IF multimaster.is_origin() THEN
    DECLARE
    stack text;
  BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF NOT multimaster.is_proxy_call(stack) THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for function ready_for_bounds',
        DETAIL = 'Only the proxy can call it.';
    END IF;
  END;
  END IF;
  IF owner <> '' THEN
    relation := (
      SELECT d.objid FROM pg_depend d JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
      WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = relation AND a.attname = owner AND d.classid = 'pg_class'::regclass AND d.deptype = 'i'
    );
  END IF;
  SELECT * INTO run FROM multimaster.sequence_run k WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation);
  IF run.first IS NULL OR NOT pg_has_role(caller, (SELECT c.relowner FROM pg_class c WHERE c.oid = relation), 'USAGE')
    OR EXISTS (SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used)
  THEN RETURN; END IF;
  SELECT * INTO STRICT s FROM pg_sequence WHERE seqrelid = relation;
  -- Changes nothing, and waits for all transactions that have used it.
  PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s CACHE %s', relation, s.seqcache));
  IF (multimaster.sequence_now(relation)).next <> run.first THEN RETURN; END IF;
  PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s RESTART WITH %s', relation, s.seqstart));
  -- A sequence that is not called counts as restarted. The position keeps the remainder that setval() may have given.
  PERFORM multimaster.set_position(relation, greatest(s.seqmin, least(s.seqmax, multimaster.next_in_class(
      s.seqstart, run.first * sign(s.seqincrement::numeric), s.seqincrement)))::bigint, true),
    multimaster.set_sealed('ready_for_bounds', transaction_timestamp(), concat(multimaster.get_sealed('ready_for_bounds', transaction_timestamp()), ' ', relation::oid));
END
$function$;

-- True if the schema statement in progress has restarted the sequence, which rewrites it and leaves it not called.
CREATE OR REPLACE FUNCTION multimaster.was_restarted(run multimaster.sequence_run) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(run.sequence);
  stack text;
BEGIN
  IF now.called OR run.filenode = pg_relation_filenode(run.sequence) THEN RETURN false; END IF;
  IF now.next <> run.first OR num_nulls(run.quiet_low, run.quiet_high) = 0 THEN RETURN true; END IF;
  -- This node has not used the sequence, so a restart would have changed nothing here. Only the statement tells.
  GET DIAGNOSTICS stack = PG_CONTEXT;
  RETURN concat_ws(' ', current_query(), stack, (
    SELECT string_agg(p.prosrc, ' ') FROM pg_proc p WHERE p.proname = substring(stack FROM 'SQL function "([^"]*)"')
  )) ~* '[[:<:]]restart[[:>:]]';
END
$function$;

-- After a schema statement about a sequence, on every node. A restarted sequence gets new blocks at its next use.
CREATE OR REPLACE FUNCTION multimaster.sequence_defined(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  bounds nummultirange := nummultirange(numrange(now.low, now.high + 1));
  ready text[] := string_to_array(multimaster.get_sealed('ready_for_bounds', transaction_timestamp()), ' ');
  is_ready boolean := relation::oid::text = ANY (ready);
  run multimaster.sequence_run;
BEGIN
  IF is_ready THEN
    PERFORM multimaster.set_sealed('ready_for_bounds', transaction_timestamp(), array_to_string(array_remove(ready, relation::oid::text), ' '));
  END IF;
  SELECT * INTO run FROM multimaster.sequence_run k WHERE k.sequence = relation;
  IF run.ascending IS DISTINCT FROM (now.sign > 0) OR multimaster.was_restarted(run) THEN
    DELETE FROM multimaster.sequence_run k WHERE k.sequence = relation;
    RETURN;
  END IF;
  UPDATE multimaster.sequence_block b SET held = b.held * bounds WHERE b.sequence = relation AND b.node <> 0 AND NOT b.held <@ bounds;
  IF is_ready THEN PERFORM multimaster.put_sequence_to(relation, multimaster.own_place(relation));
  ELSE PERFORM multimaster.note_run(relation, run.first);
  END IF;
  -- Whoever uses it next looks whether all nodes have values.
  IF EXISTS (SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND NOT b.used AND isempty(b.held)) THEN
    UPDATE multimaster.sequence_run k SET (quiet_low, quiet_high) = (NULL, NULL) WHERE k.sequence = relation;
  END IF;
END
$function$;

-- Where nodes have no values and others can be given to them: what the other nodes have to be told. Else null. To be asked by a node that has a run.
CREATE OR REPLACE FUNCTION multimaster.share_anew(relation regclass, first numeric, nodes integer[]) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own multimaster.sequence_block;
  now record;
  room numrange;
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = ANY (nodes) AND NOT b.used AND isempty(b.held))
  THEN RETURN NULL; END IF;
  now := multimaster.sequence_now(relation);
  SELECT * INTO own FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node();
  IF isempty(own.held) THEN
    room := multimaster.free_values(relation, multimaster.block_length(relation, 0));
    IF room IS NULL THEN
      -- Half of what one of the others has, which looks whether it has come that far (divide_values).
      UPDATE multimaster.sequence_block b SET held = b.held - nummultirange(numrange(ceil((lower(b.held) + upper(b.held)) / 2), NULL))
      WHERE b.sequence = relation AND b.node = (
        SELECT o.node FROM multimaster.sequence_block o WHERE o.sequence = relation AND o.node <> 0 AND NOT isempty(o.held)
        ORDER BY upper(o.held) - lower(o.held) DESC LIMIT 1
      );
      room := multimaster.free_values(relation, multimaster.block_length(relation, 0));
    END IF;
    IF room IS NULL THEN RETURN NULL; END IF;
    PERFORM multimaster.put_sequence_to(relation, lower(room));
    PERFORM multimaster.take_values(relation, room, false, nodes, false);
  ELSE
    room := multimaster.room_after(relation, first, now.next);
    -- It has no more than it needs itself.
    IF own.held <@ nummultirange(numrange(NULL, upper(room))) THEN RETURN NULL; END IF;
    UPDATE multimaster.sequence_block b SET held = b.held - nummultirange(numrange(upper(room), NULL)) WHERE b.sequence = relation AND b.node = own.node;
    PERFORM multimaster.take_values(relation, room, now.next > first, nodes, false);
    PERFORM multimaster.note_run(relation, first);
  END IF;
  RETURN multimaster.told_values(relation, 0 || nodes, false);
END
$function$;

-- Replay: this node must not have returned the values that another node takes from it. Values beyond its block were
-- never its own, and the transactions that have them fail at COMMIT.
DROP FUNCTION IF EXISTS multimaster.keep_used(regclass, nummultirange);
CREATE OR REPLACE FUNCTION multimaster.keep_used(relation regclass, before nummultirange, held nummultirange)
RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  run multimaster.sequence_run;
BEGIN
  SELECT * INTO run FROM multimaster.sequence_run k WHERE k.sequence = relation;
  IF now.next > run.first AND (before - held) && numrange(run.first, now.next) THEN
    RAISE EXCEPTION 'too few values of sequence % are left for all nodes', relation USING ERRCODE = 'object_not_in_prerequisite_state',
      HINT = 'Run the statement on the node that has used most of them.';
  END IF;
  -- One that counts in steps still has no run where this server's data are a copy, and what its own node has said of it comes back.
  PERFORM multimaster.note_run(relation, coalesce(run.first, lower(held)));
END
$function$;

-- ==== SEQUENCE_MOVES: install
CREATE TABLE IF NOT EXISTS multimaster.sequence_move ();
COMMENT ON TABLE multimaster.sequence_move IS 'Always empty. Its lock keeps GRANT and moves of sequences apart.';

-- Waits for the transactions that take values, and keeps others from doing so. The sequence gets a new file, so
-- its next move is transactional, and the caller must call note_run() or roll back.
CREATE OR REPLACE FUNCTION multimaster.lock_sequence(relation regclass) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.execute_quietly(format('ALTER SEQUENCE %s START WITH %s', relation, s.seqstart))
  FROM pg_sequence s WHERE s.seqrelid = relation
$function$;

-- Like lock_sequence(), and also excludes readers and changes of privileges. Returns false after lock_timeout.
CREATE OR REPLACE FUNCTION multimaster.try_lock_sequence(relation regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  file oid := pg_relation_filenode(relation);
BEGIN
  -- LOCK TABLE refuses a sequence. This statement takes ACCESS EXCLUSIVE, and changes nothing.
  PERFORM multimaster.execute_quietly(
    format('ALTER SEQUENCE %s SET %s', relation, CASE c.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END))
  FROM pg_class c WHERE c.oid = relation;
  -- The sequence was altered or dropped during the wait.
  IF (file = pg_relation_filenode(relation)) IS NOT TRUE THEN RAISE lock_not_available; END IF;
  LOCK TABLE multimaster.sequence_move IN SHARE MODE NOWAIT;
  PERFORM multimaster.lock_sequence(relation);
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false;
END
$function$;

-- try_lock_sequence() without waiting. A replay that waits would abort the transaction that holds the lock.
CREATE OR REPLACE FUNCTION multimaster.lock_idle_sequence(sequence_oid regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $function$
BEGIN
  IF EXISTS (SELECT FROM pg_locks l WHERE l.relation = sequence_oid AND l.pid IS DISTINCT FROM pg_backend_pid()
      AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())) THEN RETURN false; END IF;
  RETURN multimaster.try_lock_sequence(sequence_oid);
END
$function$;

-- Moves a sequence that is in use from "block" to "place", or returns false if it is too near the block's end.
-- Others take values until setval() returns, so the node must keep the whole block. If they can have passed its end,
-- this fails, and so do their transactions at COMMIT.
CREATE OR REPLACE FUNCTION multimaster.skip_to(relation regclass, block numrange, place numeric) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  now record;
  cache bigint := (SELECT s.seqcache FROM pg_sequence s WHERE s.seqrelid = relation);
  target bigint;
  seen record;
  most numeric;
BEGIN
  -- Others see the new position at once, but the new run only after the commit. The lock makes claim() wait for that.
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node() FOR UPDATE;
  now := multimaster.sequence_now(relation);
  IF (place > now.next AND block @> now.next AND upper(block) - now.next >= greatest(2000, 250 * now.step) * cache) IS NOT TRUE THEN
    RAISE SQLSTATE 'MM000';
  END IF;
  target := now.sign * (place - now.step);
  SELECT clock_timestamp() AS began, pg_current_wal_insert_lsn() AS wal_began, pg_sequence_last_value(relation) AS last,
    setval_here(relation, target), pg_current_wal_insert_lsn() AS wal_ended, clock_timestamp() AS ended INTO seen;
  SELECT least(extract(epoch FROM seen.ended - seen.began) * 1e6 * 20,
    CASE WHEN c.relpersistence = 'p' THEN (seen.wal_ended - seen.wal_began) * 0.5 END)
  INTO most FROM pg_class c WHERE c.oid = relation;
  IF seen.last * now.sign + most * now.step * cache >= upper(block) THEN
    RAISE EXCEPTION 'sequence % may have passed the end of its block', relation USING ERRCODE = '55P03';
  END IF;
  RETURN true;
-- This releases the lock, because the caller may now wait for transactions that need it.
EXCEPTION WHEN SQLSTATE 'MM000' THEN
  RETURN false;
END
$function$;

-- Skips from "first" to "place". Returns false unless it is certain that nobody has taken the value "first".
CREATE OR REPLACE FUNCTION multimaster.skip_unused(sequence_oid regclass, first numeric, place numeric) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  last bigint := pg_sequence_last_value(sequence_oid);
  now record := multimaster.sequence_now(sequence_oid);
  target bigint;
  must_log boolean;
  seen record;
BEGIN
  IF (now.next = first AND place - now.step >= now.low AND place > first) IS NOT TRUE THEN RETURN false; END IF;
  target := now.sign * (place - now.step);
  SELECT s.log_cnt = 0 AND c.relpersistence = 'p' INTO must_log
  FROM multimaster.read_sequence(sequence_oid) s, pg_class c WHERE c.oid = sequence_oid;
  SELECT clock_timestamp() AS began, pg_current_wal_insert_lsn() AS wal_began,
    pg_sequence_last_value(sequence_oid) AS last, setval_here(sequence_oid, target),
    pg_current_wal_insert_lsn() AS wal_ended INTO seen;
  IF seen.last IS DISTINCT FROM last THEN RETURN false; END IF;
  -- A nextval() just before setval() would have written a record too.
  IF must_log AND seen.wal_ended - seen.wal_began < 192 THEN RETURN true; END IF;
  -- Its transaction cannot have committed, because it needs the row of the block. It can have left values in a cache.
  PERFORM pg_stat_clear_snapshot();
  RETURN (SELECT s.seqcache = 1 FROM pg_sequence s WHERE s.seqrelid = sequence_oid) AND NOT EXISTS (
    SELECT FROM pg_locks l WHERE l.relation = sequence_oid AND l.pid IS DISTINCT FROM pg_backend_pid()
      AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()) AND l.mode <> 'AccessShareLock' AND NOT EXISTS (
      SELECT FROM pg_stat_get_activity(l.pid) a
      WHERE a.pid = l.pid AND a.state = 'idle in transaction' AND a.state_change < seen.began));
END
$function$;

-- Replay: another node has taken this node's block, so the sequence must continue at "place". Open transactions
-- may keep the values in "spent".
CREATE OR REPLACE FUNCTION multimaster.vacate_block(relation regclass, spent nummultirange, place numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  first numeric := (
    SELECT k.first FROM multimaster.sequence_run k
    WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation));
  -- After a skip within the old block, a transaction that still sees the old run would not claim its values.
  block numrange := (SELECT r FROM unnest(spent) r WHERE r @> first AND upper(r) <= place);
  is_locked boolean := false;
  has_skipped boolean := false;
BEGIN
  -- A sequence without a run was created or restarted by this transaction.
  IF first IS NOT NULL THEN is_locked := multimaster.lock_idle_sequence(relation); END IF;
  IF first IS NOT NULL AND NOT is_locked THEN
    BEGIN
      has_skipped := multimaster.skip_to(relation, block, place) OR multimaster.skip_unused(relation, first, place);
    -- The rewrite below waits for the transactions that may have another node's values, and so aborts them.
    EXCEPTION WHEN lock_not_available THEN has_skipped := false;
    END;
  END IF;
  IF has_skipped THEN PERFORM multimaster.note_run(relation, place);
  ELSE PERFORM multimaster.put_sequence_to(relation, place, is_locked);
  END IF;
END
$function$;

-- ==== SEQUENCE_RENEWAL: install
-- Extends the block. If another node uses the values that follow, the sequence continues behind all blocks.
CREATE OR REPLACE FUNCTION multimaster.extend_values(relation regclass, nodes integer[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
DECLARE
  own multimaster.sequence_block;
  run multimaster.sequence_run;
  now record;
  room numrange;
  told jsonb;
BEGIN
  -- One session is enough.
  SELECT * INTO run FROM multimaster.sequence_run k
  WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation) AND (
    SELECT CASE WHEN k.ascending THEN v ELSE -v::numeric END >= k.first
      AND (v BETWEEN k.quiet_low AND k.quiet_high) IS NOT TRUE
    FROM pg_sequence_last_value(k.sequence) v)
  FOR UPDATE SKIP LOCKED;
  IF NOT FOUND THEN RETURN NULL; END IF;
  -- No other node may allocate the chosen values while the sequence moves there.
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = 0 FOR UPDATE;
  now := multimaster.sequence_now(relation);
  SELECT * INTO own FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = multimaster.own_node();
  IF now.next <= run.first OR NOT own.used AND own.held @> numrange(run.first, now.next, '[]') THEN RETURN NULL; END IF;
  room := multimaster.room_after(relation, run.first, now.next);
  IF own.held @> room OR EXISTS (
    SELECT FROM multimaster.sequence_block b
    WHERE b.sequence = relation AND b.node <> multimaster.own_node() AND b.used AND b.held && room
  ) THEN
    -- The position is far beyond the block after a skip that was rolled back, so only values of the block count.
    room := multimaster.free_values(relation, multimaster.block_length(relation,
      div(least(now.next, upper(own.held)) - run.first, now.step)));
    IF room IS NULL THEN RETURN NULL; END IF;
    PERFORM multimaster.leave_block(relation, run.first, lower(room));
    run.first := lower(room);
  END IF;
  told := multimaster.take_values(relation, room, true, nodes, false);
  PERFORM multimaster.note_run(relation, run.first);
  RETURN jsonb_build_array(told)::text;
END
$function$;

-- Moves the sequence from the block that contains "first" to "place".
CREATE OR REPLACE FUNCTION multimaster.leave_block(relation regclass, first numeric, place numeric) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
DECLARE
  now record := multimaster.sequence_now(relation);
  block numrange := (
    SELECT r FROM multimaster.sequence_block b, unnest(b.held) r
    WHERE b.sequence = relation AND b.node = multimaster.own_node() AND r @> first
  );
BEGIN
  -- Every nextval() queues behind the lock, so the wait is short while values are left.
  IF block @> now.next THEN PERFORM set_config('lock_timeout', '100ms', true); END IF;
  IF NOT multimaster.try_lock_sequence(relation) THEN
    IF multimaster.skip_to(relation, block, place) THEN RETURN; END IF;
    PERFORM multimaster.lock_sequence(relation);
  END IF;
  now := multimaster.sequence_now(relation);
  PERFORM multimaster.put_sequence_to(relation, place, true);
  -- The rest of the block is free again.
  UPDATE multimaster.sequence_block b SET held = b.held - nummultirange(block * numrange(now.next, NULL))
  WHERE b.sequence = relation AND b.node = multimaster.own_node() AND block @> now.next;
END
$function$;

-- extend_values() after a duplicate key, for every sequence that may supply values to the table.
CREATE OR REPLACE FUNCTION multimaster.extend_owned(schema text, name text, nodes integer[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner regclass := to_regclass(format('%I.%I', schema, name));
  tables oid[] := owner::oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(owner));
  relation regclass;
  told jsonb;
BEGIN
  FOR relation IN
    SELECT k.sequence FROM multimaster.sequence_run k
    WHERE coalesce((
      SELECT bool_or(d.refobjid = ANY (tables)) FROM pg_depend d
      WHERE d.classid = 'pg_class'::regclass AND d.objid = k.sequence AND d.refclassid = 'pg_class'::regclass
    ), true)
    UNION
    SELECT k.sequence FROM pg_attrdef a
      JOIN pg_depend d ON d.classid = a.tableoid AND d.objid = a.oid AND d.refclassid = 'pg_class'::regclass
      JOIN multimaster.sequence_run k ON k.sequence = d.refobjid
    WHERE a.adrelid = ANY (tables)
  LOOP
    told := coalesce(told, '[]') || coalesce(multimaster.extend_values(relation, nodes)::jsonb, '[]');
  END LOOP;
  RETURN nullif(told, '[]')::text;
END
$function$;

-- True if a transaction without an ID may have taken values that need a claim. nextval() assigns an ID only now and
-- then. "candidates" is null if the transaction can have used any sequence.
CREATE OR REPLACE FUNCTION multimaster.has_unclaimed_values(candidates oid[]) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM multimaster.sequence_run k
    WHERE CASE WHEN pg_stat_get_xact_blocks_fetched(k.sequence) > 0 AND coalesce(k.sequence = ANY (candidates), true)
      THEN CASE WHEN k.filenode <> pg_relation_filenode(k.sequence) THEN true ELSE (
    SELECT CASE WHEN k.ascending THEN v ELSE -v::numeric END >= k.first
      AND (v BETWEEN k.quiet_low AND k.quiet_high) IS NOT TRUE
    FROM pg_sequence_last_value(k.sequence) v) END END
  );
END
$function$;

-- ==== SEQUENCE_ORDER: install
-- The front, if "asker" has a block to give in exchange. Before the first use, the front has the lowest block.
CREATE OR REPLACE FUNCTION multimaster.front_for(relation regclass, asker integer) RETURNS integer
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT f.node FROM multimaster.sequence_block a, (
      SELECT b.node, b.held FROM multimaster.sequence_block b
      WHERE b.sequence = relation AND b.node <> 0 AND NOT isempty(b.held)
      ORDER BY b.used DESC, CASE WHEN b.used THEN -upper(b.held) ELSE lower(b.held) END LIMIT 1
    ) f
    WHERE a.sequence = relation AND a.node = asker AND f.node <> asker AND NOT isempty(a.held)
      AND EXISTS (
    SELECT FROM pg_sequence o WHERE o.seqrelid = relation AND o.seqcache = 1 AND NOT o.seqcycle
      AND NOT EXISTS (SELECT FROM multimaster.sequence steps WHERE steps.sequence = o.seqrelid)));
END
$function$;

-- The sequences of the table or sequence that a statement names, as far as another node could hand them over.
CREATE OR REPLACE FUNCTION multimaster.find_fronts(target text) RETURNS TABLE (sequence text, node integer)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
  parts name[] := parse_ident(target);
  relations oid[] := ARRAY(
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relname = parts[cardinality(parts)] AND c.relpersistence <> 't'
      AND n.nspname = coalesce(parts[cardinality(parts) - 1], n.nspname) LIMIT 4);
  relation regclass;
BEGIN
  -- The client's search_path is not known here, and a schema for each tenant would make too many candidates.
  IF cardinality(relations) > 3 THEN RETURN; END IF;
  relations := relations || ARRAY(SELECT a.relid::oid FROM unnest(relations) r, pg_partition_ancestors(r) a);
  FOR relation IN
    SELECT unnest(relations)
    UNION SELECT d.objid FROM pg_depend d
    WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = ANY (relations) AND d.deptype = 'i'
      AND d.classid = 'pg_class'::regclass
    UNION SELECT d.refobjid FROM pg_attrdef a, LATERAL (
      SELECT * FROM pg_depend d WHERE d.classid = a.tableoid AND d.objid = a.oid OFFSET 0) d
    WHERE a.adrelid = ANY (relations) AND d.refclassid = 'pg_class'::regclass
  LOOP
    node := multimaster.front_for(relation, multimaster.own_node());
    CONTINUE WHEN node IS NULL;
    -- A deferred trigger's values are claimed after the commit, when the reserve could be another node's.
    IF EXISTS (SELECT FROM pg_catalog.pg_trigger t
  WHERE t.tgdeferrable AND NOT t.tgisinternal AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_last_look'))) THEN RETURN; END IF;
    sequence := relation::text;
    RETURN NEXT;
  END LOOP;
END
$function$;

-- The values that this node has left, or null if its sequence is not in its highest block. The caller has locked the
-- sequence, which had "file" until then.
CREATE OR REPLACE FUNCTION multimaster.rest_of_block(relation regclass, file oid) RETURNS nummultirange
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multirange(numrange(now.next, upper(b.held)))
  FROM multimaster.sequence_block b JOIN multimaster.sequence_run k USING (sequence),
    multimaster.sequence_now(relation) now
  WHERE b.sequence = relation AND b.node = multimaster.own_node() AND k.filenode = file
    AND CASE WHEN k.first <= now.next AND now.next < upper(b.held) THEN b.held @> numrange(k.first, upper(b.held)) END
$function$;

-- Turns the rest of this node's used block into a reserve. Returns the claims, or null if the sequence is in use.
CREATE OR REPLACE FUNCTION multimaster.make_reserve(relation regclass) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  own integer := multimaster.own_node();
  file oid := pg_relation_filenode(relation);
  block nummultirange;
  rest nummultirange;
BEGIN
  IF NOT multimaster.lock_idle_sequence(relation) THEN RETURN NULL; END IF;
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node IN (0, own) FOR UPDATE;
  rest := multimaster.rest_of_block(relation, file);
  IF rest IS NULL OR multimaster.front_for(relation, own) IS NULL THEN RETURN NULL; END IF;
  SELECT b.held INTO block FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node = own;
  UPDATE multimaster.sequence_block b
  SET used = b.node = 0, held = CASE b.node WHEN 0 THEN b.held + (block - rest) ELSE rest END
  WHERE b.sequence = relation AND b.node IN (0, own);
  PERFORM multimaster.put_sequence_to(relation, lower(rest), true);
  RETURN jsonb_build_array(multimaster.told_values(relation, ARRAY[0, own], false))::text;
END
$function$;

-- Exchanges the rest of the front's block for the recipient's reserve. Returns the claims, or null if it declines.
CREATE OR REPLACE FUNCTION multimaster.hand_over(sequence_oid regclass, recipient integer) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
DECLARE
  own integer := multimaster.own_node();
  file oid := pg_relation_filenode(sequence_oid);
  block nummultirange;
  reserve nummultirange;
  rest nummultirange;
BEGIN
  IF multimaster.front_for(sequence_oid, recipient) IS DISTINCT FROM own THEN RETURN NULL; END IF;
  -- Every nextval() would queue behind the lock, so a sequence in concurrent or long use stays here.
  IF (SELECT count(*) FILTER (WHERE l.mode <> 'AccessShareLock') > 2 OR bool_or(
      (SELECT a.xact_start FROM pg_stat_get_activity(l.pid) a WHERE l.pid IS NOT NULL)
        < now() - current_setting('lock_timeout')::interval)
    FROM pg_locks l WHERE l.relation = sequence_oid AND l.pid IS DISTINCT FROM pg_backend_pid()
      AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()))
  THEN RETURN NULL; END IF;
  IF NOT multimaster.try_lock_sequence(sequence_oid) THEN RETURN NULL; END IF;
  PERFORM FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node IN (0, own, recipient)
  FOR UPDATE;
  IF multimaster.front_for(sequence_oid, recipient) IS DISTINCT FROM own THEN RETURN NULL; END IF;
  rest := multimaster.rest_of_block(sequence_oid, file);
  SELECT b.held INTO block FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node = own;
  SELECT b.held INTO reserve FROM multimaster.sequence_block b
  WHERE b.sequence = sequence_oid AND b.node = recipient AND NOT b.used;
  IF rest IS NULL OR reserve IS NULL THEN RETURN NULL; END IF;
  UPDATE multimaster.sequence_block b SET used = b.node <> own,
    held = CASE b.node WHEN 0 THEN b.held + (block - rest) WHEN own THEN reserve ELSE rest END
  WHERE b.sequence = sequence_oid AND b.node IN (0, own, recipient);
  PERFORM multimaster.put_sequence_to(sequence_oid, multimaster.own_place(sequence_oid), true);
  RETURN jsonb_build_array(multimaster.told_values(sequence_oid, ARRAY[0, own, recipient], false)
    || jsonb_build_object('recipient', recipient))::text;
END
$function$;

-- Replay of hand_over(), before divide_values(). It fails rather than conflict with a client's transaction.
CREATE OR REPLACE FUNCTION multimaster.receive_values(sequence_oid regclass, recipient integer, blocks jsonb)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF recipient <> multimaster.own_node() THEN RETURN; END IF;
  IF NOT multimaster.lock_idle_sequence(sequence_oid) THEN
    RAISE EXCEPTION 'could not move sequence % because it is in use', sequence_oid
      USING ERRCODE = 'serialization_failure';
  END IF;
  PERFORM multimaster.put_sequence_to(sequence_oid, lower((b ->> 1)::nummultirange), true)
  FROM jsonb_array_elements(blocks) b WHERE (b ->> 0)::integer = recipient;
END
$function$;

-- The sequences that this node should move ahead: it has no block, or it is overtaken and may abandon its block.
DROP FUNCTION IF EXISTS multimaster.overtaken_sequences();
CREATE OR REPLACE FUNCTION multimaster.lagging_sequences() RETURNS SETOF oid
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET lock_timeout = '250ms' AS $function$
  SELECT k.sequence::oid
  FROM multimaster.sequence_run k JOIN pg_sequence s ON s.seqrelid = k.sequence, multimaster.own_node() own,
  LATERAL (
    SELECT max(upper(b.held)) AS top, count(*) FILTER (WHERE b.node <> 0) AS nodes,
      range_agg(b.held) FILTER (WHERE b.node = own) AS held, bool_or(b.node = own AND b.used) AS used,
      max(upper(b.held)) FILTER (WHERE b.node NOT IN (0, own) AND b.used) AS front
    FROM multimaster.sequence_block b WHERE b.sequence = k.sequence
  ) b, LATERAL (
    SELECT CASE WHEN s.seqincrement > 0 THEN s.seqmax ELSE -s.seqmin::numeric END AS high,
      abs(s.seqincrement::numeric) * multimaster.block_length(k.sequence, 0) AS length
    -- Most sequences end here, before the call above.
    WHERE (b.held @> k.first) IS NOT TRUE OR b.front > upper(b.held)
  ) p
  WHERE CASE
      WHEN (p.high - b.top > 64 * p.length) IS NOT TRUE THEN false
      WHEN (b.held @> k.first) IS NOT TRUE OR b.front - upper(b.held) > 32 * b.nodes * p.length THEN true
      -- A node that has not entered its newest block gets no further one.
      WHEN b.used AND b.held @> numrange(k.first, upper(b.held)) THEN p.length
        <= 3 * (pg_sequence_last_value(k.sequence) * sign(s.seqincrement::numeric) - k.first)
    END AND k.filenode = pg_relation_filenode(k.sequence) AND EXISTS (
    SELECT FROM pg_sequence o WHERE o.seqrelid = k.sequence AND o.seqcache = 1 AND NOT o.seqcycle
      AND NOT EXISTS (SELECT FROM multimaster.sequence steps WHERE steps.sequence = o.seqrelid))
$function$;

-- Gives this node a block above all others. An idle sequence gets a reserve, and moves there with this transaction.
-- One in use cannot be locked, and gets a used block for enter_block(). Returns the claims.
CREATE OR REPLACE FUNCTION multimaster.move_ahead(relations oid[]) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1ms' AS $function$
DECLARE
  own integer := multimaster.own_node();
  sequence_oid regclass;
  file oid;
  first numeric;
  now record;
  block nummultirange;
  kept numrange;
  room numrange;
  is_idle boolean;
  told jsonb;
BEGIN
  FOREACH sequence_oid IN ARRAY relations LOOP
    BEGIN
      file := pg_relation_filenode(sequence_oid);
      is_idle := multimaster.lock_idle_sequence(sequence_oid);
      PERFORM FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node IN (0, own) FOR UPDATE;
      now := multimaster.sequence_now(sequence_oid);
      first := (SELECT k.first FROM multimaster.sequence_run k WHERE k.sequence = sequence_oid AND k.filenode = file);
      block := (SELECT b.held FROM multimaster.sequence_block b WHERE b.sequence = sequence_oid AND b.node = own);
      kept := (SELECT r FROM unnest(block) r WHERE r @> first AND NOT is_idle);
      room := multimaster.free_values(sequence_oid,
        multimaster.block_length(sequence_oid, CASE WHEN is_idle THEN 0 ELSE div(now.next - first, now.step) END));
      IF first IS NULL OR room IS NULL OR (is_idle OR now.next > first AND upper(kept) - now.next >= greatest(2000, 250 * now.step) * 1) IS NOT TRUE THEN
        RAISE lock_not_available;
      END IF;
      kept := coalesce(kept, 'empty');
      UPDATE multimaster.sequence_block b SET held = b.held + (coalesce(block, '{}') - multirange(kept))
      WHERE b.sequence = sequence_oid AND b.node = 0;
      INSERT INTO multimaster.sequence_block VALUES (sequence_oid, own, nummultirange(kept, room), NOT is_idle)
      ON CONFLICT (sequence, node) DO UPDATE SET (held, used) = (excluded.held, excluded.used);
      IF is_idle THEN PERFORM multimaster.put_sequence_to(sequence_oid, lower(room), true); END IF;
      told := coalesce(told, '[]') || multimaster.told_values(sequence_oid, ARRAY[0, own], false);
    -- The next round finds it again.
    EXCEPTION WHEN lock_not_available THEN NULL;
    END;
  END LOOP;
  RETURN told::text;
END
$function$;

-- After move_ahead() has committed: continues in the new block. This concerns no other node.
CREATE OR REPLACE FUNCTION multimaster.enter_block(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' AS $function$
DECLARE
  held nummultirange;
  first numeric;
  block numrange;
  place numeric;
BEGIN
  PERFORM pg_sequence_last_value(relation);
  SELECT b.held, k.first INTO held, first
  FROM multimaster.sequence_block b JOIN multimaster.sequence_run k USING (sequence)
  WHERE b.sequence = relation AND b.node = multimaster.own_node() AND b.used
    AND k.filenode = pg_relation_filenode(relation) FOR UPDATE;
  block := (SELECT r FROM unnest(held) r WHERE r @> first);
  place := (SELECT max(lower(r)) FROM unnest(held) r WHERE r >> block);
  IF multimaster.skip_to(relation, block, place) THEN PERFORM multimaster.note_run(relation, place); END IF;
END
$function$;

-- ==== SEQUENCE_DUMP: install
CREATE OR REPLACE FUNCTION multimaster.dumped_position(relation oid, INOUT last_value bigint, INOUT is_called boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
  s pg_sequence;
  sign numeric;
  steps numeric;
BEGIN
  SELECT * INTO s FROM pg_sequence WHERE seqrelid = relation AND NOT seqcycle;
  IF NOT FOUND OR has_sequence_privilege(caller, s.seqrelid, 'SELECT') IS NOT TRUE THEN RETURN; END IF;
  sign := sign(s.seqincrement::numeric);
  SELECT div(least(max(upper(r)) - 1, greatest(s.seqmax * sign, s.seqmin * sign)) - last_value * sign,
    s.seqincrement * sign) INTO steps
  FROM multimaster.sequence_block b, unnest(b.held) r
  WHERE b.sequence = relation AND b.used AND upper(r) > last_value * sign
    AND NOT (b.node = multimaster.own_node() AND lower(r) <= (last_value::numeric + s.seqincrement) * sign)
  HAVING count(*) > 0;
  IF steps IS NULL THEN RETURN; END IF;
  last_value := last_value + steps * s.seqincrement;
  is_called := true;
END
$function$;

-- ==== GUARD: install
CREATE TABLE IF NOT EXISTS multimaster.guard (
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  proxy text NOT NULL
);
COMMENT ON TABLE multimaster.guard IS 'Has a row while the guard is on: where the proxy of this server is.';

-- Where to go instead; null when this session may write here.
CREATE OR REPLACE FUNCTION multimaster.way_through_proxy() RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT g.proxy FROM multimaster.guard g
  WHERE current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' AND multimaster.is_active()
    -- A superuser may repair a node by hand. Work that starts inside the server has nobody to see a warning.
    AND (NOT (pg_catalog.has_table_privilege(to_regrole(quote_ident(coalesce(nullif(current_setting('role'), 'none')::name, session_user))), 'pg_catalog.pg_authid'::pg_catalog.regclass, 'TRUNCATE')
    AND (current_setting('role') = 'none' OR current_setting('is_superuser') = 'on')) IS TRUE OR current_setting('application_name') = 'pg_cron'
      OR (SELECT a.backend_type <> 'client backend' FROM pg_stat_get_activity(pg_backend_pid()) a))
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_bypass(what text) RETURNS void
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  proxy text := multimaster.way_through_proxy();
BEGIN
  IF proxy IS NULL THEN RETURN; END IF;
  RAISE EXCEPTION 'cannot execute % while bypassing the proxy', what USING ERRCODE = 'read_only_sql_transaction',
    DETAIL = format('Database "%s" belongs to a cluster, and a direct write to this server would be missing on the other nodes.', current_database()),
    HINT = format('Connect to the proxy: %s.', proxy);
END
$function$;

-- Security definer: called with the privileges of whoever changes the table.
CREATE OR REPLACE FUNCTION multimaster.on_bypass() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.refuse_bypass(format('%s on "%s"', tg_op, tg_table_name));
  RETURN NULL;
END
$function$;

-- Every schema statement asks for the tables that it concerns: that must not take longer the more there are.
CREATE OR REPLACE FUNCTION multimaster.unguarded(only_this regclass DEFAULT NULL) RETURNS SETOF regclass
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT c.oid::regclass FROM pg_class c WHERE c.oid = only_this AND c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid >= 16384
    AND c.relnamespace NOT IN ('multimaster'::regnamespace, 'pg_catalog'::regnamespace, 'information_schema'::regnamespace)
    AND EXISTS (SELECT FROM multimaster.guard)
      <> EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_bypass')))
  UNION ALL
  SELECT c.oid::regclass FROM pg_class c WHERE only_this IS NULL AND c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND c.oid >= 16384
    AND c.relnamespace NOT IN ('multimaster'::regnamespace, 'pg_catalog'::regnamespace, 'information_schema'::regnamespace)
    AND EXISTS (SELECT FROM multimaster.guard)
      <> EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_bypass')))
$function$;

-- Puts the trigger on a table, or takes it off. False when somebody uses the table: it must not be waited for for long, as
-- others would wait behind.
CREATE OR REPLACE FUNCTION multimaster.fix_guard(relation regclass) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $function$
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.unguarded(relation)) THEN RETURN true; END IF;
  -- Only here, as the end of such a block takes the longer the more locks the transaction holds.
  BEGIN
    IF NOT EXISTS (SELECT FROM multimaster.guard) THEN
      PERFORM multimaster.execute_quietly(format('DROP TRIGGER %I ON %s', t.tgname, relation))
    FROM pg_trigger t WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_bypass'));
      RETURN true;
    END IF;
    -- The rows of an unlogged table are each node's own.
    IF relation = (CASE WHEN EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_cron') THEN to_regclass('cron.job_run_details') END) THEN
      PERFORM multimaster.execute_quietly(format('ALTER TABLE %s SET UNLOGGED', relation));
      RETURN true;
    END IF;
    PERFORM multimaster.execute_keeping_plans(format(
      'CREATE TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s FOR EACH STATEMENT '
      'WHEN (pg_catalog.current_setting(''multimaster.proxy'', true) IS DISTINCT FROM ''on'') '
      'EXECUTE FUNCTION multimaster.on_bypass()', concat('multimaster_guard', (
      SELECT '_' || gen_random_uuid() FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgname = 'multimaster_guard')), relation));
    UPDATE pg_trigger t SET tgisinternal = true WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_bypass'));
    PERFORM multimaster.explain_locks('{pg_trigger}');
    RETURN true;
  EXCEPTION WHEN lock_not_available THEN
    RETURN false;
  END;
END
$function$;

-- ==== CATALOG_WRITES: install
CREATE TABLE IF NOT EXISTS multimaster.begun ();
COMMENT ON TABLE multimaster.begun IS 'Always empty. It is read when a schema statement begins, which PostgreSQL counts.';

-- For the proxy's own functions, when they have written to a catalog. A second lock says so too, in case of RESET ALL.
CREATE OR REPLACE FUNCTION multimaster.explain_locks(catalogs regclass[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF cardinality(catalogs) = 1 AND has_table_privilege(catalogs[1], 'UPDATE') THEN
    EXECUTE format('LOCK TABLE %s IN ROW SHARE MODE', catalogs[1]);
  END IF;
  PERFORM set_config('multimaster.locked_catalogs', (coalesce(nullif(current_setting('multimaster.locked_catalogs', true), ''), '{}')::jsonb || jsonb_object_agg(l.relation, (pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c))))::text, true)
  FROM unnest(catalogs::oid[]) c, LATERAL (SELECT c UNION ALL SELECT i.indexrelid FROM pg_index i WHERE i.indrelid = c) l (relation)
  HAVING count(*) > 0;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.note_catalog_locks() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  changed text := (SELECT sum((pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)))::text FROM unnest('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[]) c);
BEGIN
  PERFORM set_config('multimaster.begun', pg_stat_get_xact_numscans('multimaster.begun'::regclass)::text, true),
    set_config('multimaster.dropped_rows', (pg_stat_get_xact_tuples_deleted('pg_depend'::regclass)
  + pg_stat_get_xact_tuples_deleted('pg_namespace'::regclass))::text, true);
  IF changed = current_setting('multimaster.catalog_rows', true) AND current_setting('track_counts') = 'on' THEN
    RETURN;
  END IF;
  PERFORM set_config('multimaster.catalog_rows', changed, true);
  IF (pg_catalog.pg_stat_get_xact_tuples_inserted('pg_class'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated('pg_class'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted('pg_class'::regclass)) < 2000 THEN
    PERFORM set_config('multimaster.locked_catalogs', (coalesce(nullif(current_setting('multimaster.locked_catalogs', true), ''), '{}')::jsonb || jsonb_object_agg(l.relation, (pg_catalog.pg_stat_get_xact_tuples_inserted(l.catalog) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(l.catalog) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(l.catalog))))::text, true)
    FROM (SELECT l.relation, k.catalog FROM pg_locks l,
    LATERAL (SELECT coalesce((SELECT i.indrelid FROM pg_index i WHERE i.indexrelid = l.relation), l.relation)) k (catalog)
  WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation < 16384 AND k.catalog = ANY ('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[])) l HAVING count(*) > 0;
  ELSE
    PERFORM multimaster.explain_locks(ARRAY(SELECT c FROM unnest('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[]) c WHERE (pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)) > 0)::regclass[]);
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_catalog_writes() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  written regclass;
BEGIN
  IF is_counted AND (SELECT sum((pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)))::text FROM unnest('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[]) c) = coalesce(nullif(current_setting('multimaster.catalog_rows', true), ''), '0')
  THEN RETURN; END IF;
  IF (CASE WHEN current_setting('multimaster.dropped_rows', true) <> ''
    THEN (pg_stat_get_xact_tuples_deleted('pg_depend'::regclass)
  + pg_stat_get_xact_tuples_deleted('pg_namespace'::regclass))::text <> current_setting('multimaster.dropped_rows', true)
      AND pg_stat_get_xact_numscans('multimaster.begun'::regclass)::text = current_setting('multimaster.begun', true)
    ELSE (pg_stat_get_xact_tuples_deleted('pg_depend'::regclass)
  + pg_stat_get_xact_tuples_deleted('pg_namespace'::regclass)) > 0 OR NOT is_counted END) AND (current_setting('multimaster.proxy', true) IS NOT DISTINCT FROM 'on')
  THEN
    IF (
      SELECT bool_or(l.mode = 'AccessExclusiveLock' AND CASE
          WHEN l.locktype = 'relation' THEN pg_table_is_visible(l.relation) IS NULL
          WHEN l.classid = ANY ('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[]) THEN pg_describe_object(l.classid, l.objid, 0) IS NULL END)
        AND bool_or(CASE l.mode
          -- RESET ALL has cleared the count.
          WHEN 'AccessShareLock' THEN l.relation = 'multimaster.begun'::regclass
            AND coalesce(current_setting('multimaster.dropped_rows', true), '') = ''
          -- DROP EVENT TRIGGER and CLUSTER fire no event trigger either.
          WHEN 'AccessExclusiveLock' THEN l.classid = 'pg_event_trigger'::regclass
            OR (SELECT i.indisclustered FROM pg_index i WHERE i.indexrelid = l.relation) END) IS NOT TRUE
      FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.locktype IN ('relation', 'object')
    ) AND NOT EXISTS (SELECT FROM pg_locks d WHERE d.pid = pg_backend_pid()
  AND d.classid = 'pg_namespace'::regclass AND d.objid = pg_my_temp_schema() AND d.mode = 'AccessExclusiveLock')
      AND EXISTS (SELECT FROM pg_proc p WHERE p.oid >= 16384 AND (p.probin !~ '^([$]libdir/)?(_int|bloom|btree_gin|btree_gist|citext|cube|earthdistance|fuzzystrmatch|hstore|isn|ltree|pg_stat_statements|pg_trgm|pgcrypto|seg|unaccent|uuid-ossp|postgis|postgis_raster|postgis_sfcgal|postgis_topology|vector)(-[0-9.]+)?$'
  OR p.prosrc ~* '^RASTER_.*mapalgebra' AND p.probin IS NOT NULL))
    THEN
      RAISE feature_not_supported USING MESSAGE = 'a function cannot drop an object without a schema statement',
        DETAIL = 'The other nodes would keep the object.', HINT = 'Use a DROP statement.';
    END IF;
  END IF;
  SELECT l.catalog INTO written FROM (SELECT l.relation, k.catalog FROM pg_locks l,
    LATERAL (SELECT coalesce((SELECT i.indrelid FROM pg_index i WHERE i.indexrelid = l.relation), l.relation)) k (catalog)
  WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation < 16384 AND k.catalog = ANY ('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[])) l, LATERAL (SELECT (coalesce(nullif(current_setting('multimaster.locked_catalogs', true), ''), '{}')::jsonb -> l.relation::text)::bigint) e (rows)
  WHERE CASE WHEN e.rows IS NULL THEN (pg_catalog.pg_stat_get_xact_tuples_inserted(l.catalog) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(l.catalog) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(l.catalog)) > coalesce((coalesce(nullif(current_setting('multimaster.locked_catalogs', true), ''), '{}')::jsonb -> l.catalog::text)::bigint, 0) OR NOT is_counted
      ELSE l.relation = l.catalog AND (pg_catalog.pg_stat_get_xact_tuples_inserted(l.catalog) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(l.catalog) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(l.catalog)) > e.rows AND l.catalog <> 'pg_class'::regclass
        AND pg_stat_get_xact_numscans('multimaster.begun'::regclass)::text = current_setting('multimaster.begun', true)
        AND (l.catalog <> 'pg_depend'::regclass OR NOT EXISTS (SELECT FROM pg_locks d WHERE d.pid = pg_backend_pid()
  AND d.classid = 'pg_namespace'::regclass AND d.objid = pg_my_temp_schema() AND d.mode = 'AccessExclusiveLock'))
        -- lo_unlink() takes the object's comment along.
        AND (l.catalog <> 'pg_description'::regclass OR pg_stat_get_xact_tuples_deleted('pg_largeobject_metadata'::regclass) = 0) END
    AND (coalesce(nullif(current_setting('multimaster.locked_catalogs', true), ''), '{}')::jsonb ? l.catalog::text OR NOT EXISTS (
      SELECT FROM pg_locks m WHERE m.pid = pg_backend_pid() AND m.relation = l.catalog AND m.mode = 'RowShareLock'))
    -- REASSIGN OWNED keeps the locks of some catalogs that have owners, and the other nodes are told of it (owners.ts).
    AND NOT (l.relation = l.catalog AND multimaster.owners_changed() AND l.relation <> 'pg_class'::regclass AND EXISTS (
      SELECT FROM pg_attribute a WHERE a.attrelid = l.relation AND a.attname ~ 'owner$'));
  IF FOUND THEN
    RAISE EXCEPTION 'this change of system catalog "%" cannot be repeated on the other nodes', written
      USING ERRCODE = 'feature_not_supported', DETAIL = 'It was made inside a function or another statement.',
        HINT = CASE written WHEN 'pg_collation'::regclass THEN 'Use CREATE COLLATION for each collation that you need.'
          ELSE 'Send the INSERT, UPDATE or DELETE as a statement of its own, with the name of the catalog.' END;
  END IF;
  PERFORM multimaster.note_catalog_locks();
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_catalog_locks() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- The schema was renamed, which on_own_check() refuses.
  IF to_regnamespace('multimaster') IS NULL THEN RETURN; END IF;
  IF tg_tag IN ('GRANT', 'REVOKE', 'DROP OWNED') AND tg_event = 'ddl_command_start'
    AND current_setting('multimaster.installing', true) IS DISTINCT FROM 'on'
  THEN LOCK TABLE multimaster.sequence_move IN ROW EXCLUSIVE MODE; END IF;
  IF NOT (current_setting('multimaster.proxy', true) IS NOT DISTINCT FROM 'on') THEN RETURN; END IF;
  IF tg_event = 'ddl_command_end' THEN
    PERFORM multimaster.note_catalog_locks();
    RETURN;
  END IF;
  IF coalesce(current_setting('multimaster.ddl_stack', true), '') = '' THEN
    PERFORM multimaster.refuse_catalog_writes();
  END IF;
  PERFORM FROM multimaster.begun;
END
$function$;

-- Like execute_quietly(), for a statement that changes no rows and drops nothing. A change of session_replication_role
-- discards all plans of the session, including those of the event triggers. PostgreSQL 17 has a setting that does not.
CREATE OR REPLACE FUNCTION multimaster.execute_keeping_plans(statement text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('event_triggers', true) IS DISTINCT FROM 'on' OR NOT (current_setting('multimaster.proxy', true) IS NOT DISTINCT FROM 'on') THEN
    PERFORM multimaster.execute_quietly(statement);
    RETURN;
  END IF;
  IF coalesce(current_setting('multimaster.ddl_stack', true), '') = '' THEN
    PERFORM multimaster.refuse_catalog_writes();
  END IF;
  PERFORM FROM multimaster.begun;
  PERFORM set_config('event_triggers', 'off', true);
  EXECUTE statement;
  PERFORM set_config('event_triggers', 'on', true), multimaster.note_catalog_locks();
END
$function$;

-- ==== RUN_AS: install
CREATE OR REPLACE FUNCTION multimaster.run_as_is_sealed(role name) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN coalesce(current_setting('multimaster.run_as', true) = multimaster.seal_of(concat_ws(' ', 'run_as', role, pg_backend_pid(), extract(epoch FROM now()))), false);
END
$function$;

-- The work arrives in one cursor and the results leave in another, because the operation restores all settings.
CREATE OR REPLACE FUNCTION multimaster.run_as_inside() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  work refcursor := 'pgmm work';
  results refcursor := 'pgmm results';
  statements text[];
  question text;
  path text;
  statement text;
  affected bigint;
  counts bigint[] := '{}';
  answer text;
BEGIN
  -- CREATE INDEX, VACUUM and REINDEX evaluate the expression too.
  IF NOT multimaster.run_as_is_sealed(current_user) THEN RETURN; END IF;
  FETCH work INTO statements, question, path;
  CLOSE work;
  path := set_config('multimaster.run_as', '', true) || set_config('search_path', path, true);
  FOREACH statement IN ARRAY statements LOOP
    EXECUTE statement;
    GET DIAGNOSTICS affected = ROW_COUNT;
    counts := pg_catalog.array_append(counts, affected);
  END LOOP;
  IF question IS NOT NULL THEN EXECUTE question INTO answer; END IF;
  -- This fails if the role's code has opened a cursor of that name, which the caller would then run.
  OPEN results FOR SELECT counts, answer;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.run_as_key(key integer) RETURNS integer
LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
  PERFORM multimaster.run_as_inside();
  RETURN key;
END
$function$;

-- Returns false if the table is empty, as it is after a crash.
CREATE OR REPLACE FUNCTION multimaster.run_as_enter(role name, index oid) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  nothing text;
BEGIN
  IF NOT multimaster.run_as_is_sealed(role) THEN
    RAISE EXCEPTION 'permission denied for function run_as_enter' USING ERRCODE = 'insufficient_privilege';
  END IF;
  nothing := brin_desummarize_range(index, 0);
  RETURN brin_summarize_range(index, 0) = 1;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.drop_role_table(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  UPDATE pg_class c SET relkind = 'r', relowner = (SELECT r.oid FROM pg_roles r WHERE r.rolname = current_user)
  WHERE c.oid = relation;
  PERFORM multimaster.explain_locks('{pg_class}');
  PERFORM multimaster.execute_quietly(format('DROP TABLE %s', relation));
END
$function$;

-- Default privileges apply to the proxy's relations too.
CREATE OR REPLACE FUNCTION multimaster.revoke_all(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_quietly(format('REVOKE ALL ON %s FROM %s', relation,
    string_agg(DISTINCT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END, ', ')))
  FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = relation AND x.grantee <> c.relowner HAVING count(*) > 0;
END
$function$;

-- Returns the index. The name is random, because a prepared transaction may have created one for the same slot.
CREATE OR REPLACE FUNCTION multimaster.create_role_table(role oid, slot text) RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET default_tablespace = '' AS $function$
DECLARE
  name text := format('role %s %s %s', coalesce(slot, 'once'), role, left(gen_random_uuid()::text, 8));
  relation text := format('multimaster.%I', name);
BEGIN
  PERFORM multimaster.drop_role_table(gone.oid) FROM (
    SELECT c.oid FROM pg_class c
    WHERE c.relname > ('role ' || slot || ' ')::name AND c.relname < ('role ' || slot || ' ~')::name
      AND c.relnamespace = 'multimaster'::regnamespace AND c.relkind = 't'
      AND NOT EXISTS (SELECT FROM pg_roles r WHERE r.oid = c.relowner)
    FOR UPDATE OF c SKIP LOCKED) gone;
  PERFORM multimaster.execute_quietly(format(
    'CREATE UNLOGGED TABLE %1$s (key integer) USING heap WITH (autovacuum_enabled = off); INSERT INTO %1$s VALUES (1); '
    'CREATE INDEX %2$I ON %1$s USING brin (multimaster.run_as_key(key))', relation, name || ' index'));
  PERFORM multimaster.revoke_all(relation::regclass);
  UPDATE pg_class c SET relkind = 't', relowner = role WHERE c.oid = relation::regclass;
  PERFORM multimaster.explain_locks('{pg_class}');
  RETURN format('multimaster.%I', name || ' index')::regclass;
END
$function$;

-- Returns the index of a role table of the slot that no other transaction uses. Creates one if necessary.
CREATE OR REPLACE FUNCTION multimaster.run_as_index(role oid, slot text) RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
  prefix text := 'role ' || slot || ' ' || role::text || ' ';
  relation oid;
  index oid;
BEGIN
  FOR relation IN SELECT c.oid FROM pg_class c
    WHERE c.relname > (prefix)::name AND c.relname < (prefix || '~')::name
      AND c.relnamespace = 'multimaster'::regnamespace AND c.relkind = 't'
  LOOP
    IF slot !~ '^(apply|subscription)' THEN
      CONTINUE WHEN NOT pg_try_advisory_xact_lock(1885826413, relation::integer);
    END IF;
    -- The transaction that had claimed the table may have dropped it.
    SELECT i.indexrelid INTO index FROM pg_index i WHERE i.indrelid = relation;
    IF FOUND THEN RETURN index; END IF;
  END LOOP;
  RETURN multimaster.create_role_table(role, slot);
END
$function$;

-- Runs the statements and then the question as the role. Returns the number of rows of each statement, and the first
-- value of the question. The role can falsify both. If session_role is given, which PostgreSQL does not allow inside a
-- SECURITY DEFINER function, it is the session user meanwhile. A superuser needs no role table.
CREATE OR REPLACE FUNCTION multimaster.run_as(role name, statements text[], question text DEFAULT NULL,
  slot text DEFAULT NULL, session_role name DEFAULT NULL, path text DEFAULT 'pg_catalog, pg_temp',
  OUT counts bigint[], OUT answer text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner oid := quote_ident(role)::regrole;
  work refcursor := 'pgmm work';
  results refcursor := 'pgmm results';
  index oid;
  has_run boolean := false;
  is_superuser boolean := (SELECT r.rolsuper FROM pg_authid r WHERE r.oid = owner);
  nothing text;
BEGIN
  IF NOT is_superuser THEN index := multimaster.run_as_index(owner, slot); END IF;
  OPEN work FOR SELECT statements, question, path;
  nothing := set_config('multimaster.run_as',
    multimaster.seal_of(concat_ws(' ', 'run_as', CASE WHEN is_superuser AND session_role IS NULL THEN current_user ELSE role END, pg_backend_pid(), extract(epoch FROM now()))), true);
  IF session_role IS NOT NULL THEN nothing := set_config('session_authorization', session_role, true); END IF;
  IF session_role <> role THEN nothing := set_config('role', role, true); END IF;
  IF is_superuser THEN
    PERFORM multimaster.run_as_inside();
    has_run := true;
  ELSE
    has_run := multimaster.run_as_enter(role, index);
  END IF;
  IF session_role IS NOT NULL THEN
    nothing := set_config('session_authorization', NULL, true) || set_config('role', 'none', true);
  END IF;
  nothing := set_config('multimaster.run_as', '', true);
  IF has_run THEN
    FETCH results INTO counts, answer;
    CLOSE results;
  ELSE
    CLOSE work;
  END IF;
  IF index IS NOT NULL AND (slot IS NULL OR NOT has_run) THEN
    PERFORM multimaster.drop_role_table(i.indrelid) FROM pg_index i WHERE i.indexrelid = index;
  END IF;
  IF NOT has_run THEN
    SELECT * INTO counts, answer FROM multimaster.run_as(role, statements, question, slot, session_role, path);
  END IF;
END
$function$;

-- Returns the first value of a query that runs as the role, and rolls back whatever the role's code has done.
CREATE OR REPLACE FUNCTION multimaster.ask_as(role name, question text, slot text DEFAULT NULL) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  session_role name := CASE WHEN slot IS NOT NULL THEN role END;
  is_answered boolean := false;
  answer text;
BEGIN
  -- A slot's role table must outlast the rollback.
  IF slot IS NOT NULL THEN PERFORM multimaster.run_as(role, '{}', slot => slot); END IF;
  BEGIN
    answer := (multimaster.run_as(role, '{}', question, slot, session_role)).answer;
    is_answered := true;
    RAISE SQLSTATE 'PGMM3';
  EXCEPTION WHEN SQLSTATE 'PGMM3' THEN
    IF NOT is_answered THEN RAISE; END IF;
  END;
  RETURN answer;
END
$function$;

-- Fails unless this server restricts the code that run_as() runs. Any role that is not a superuser will do.
CREATE OR REPLACE FUNCTION multimaster.check_run_as() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  refused text := 'DO $do$ BEGIN %1$s; RAISE %1$L; EXCEPTION WHEN insufficient_privilege THEN END $do$';
  role text;
BEGIN
  role := (multimaster.run_as('pg_monitor', ARRAY[
    format(refused, 'SET LOCAL ROLE pg_monitor'),
    format(refused, 'PREPARE pgmm AS SELECT'),
    'SET multimaster.left_behind = on'], 'SELECT current_user')).answer;
  IF role IS DISTINCT FROM 'pg_monitor' OR current_setting('multimaster.left_behind', true) = 'on' THEN
    RAISE EXCEPTION 'the role or the settings were not isolated';
  END IF;
EXCEPTION WHEN raise_exception THEN
  RAISE EXCEPTION 'this PostgreSQL server does not restrict functions that run in brin_summarize_range()'
    USING ERRCODE = 'feature_not_supported', DETAIL = format('The failed test is: %s.', SQLERRM),
      HINT = 'Install the latest minor release of PostgreSQL.';
END
$function$;

-- ==== IDENTITY_COLUMNS: install
CREATE OR REPLACE FUNCTION multimaster.on_identity() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  wanted text := coalesce(current_setting('multimaster.identity_values', true), '');
BEGIN
  IF wanted = '' OR pg_trigger_depth() > 1 THEN RETURN new; END IF;
  -- Any role's code can change the setting during a replay, so the role must be one that could replace the row, and
  -- must not come from a SECURITY DEFINER function.
  IF NOT pg_has_role(session_user, current_user, 'MEMBER') OR NOT EXISTS (
    SELECT FROM pg_class c WHERE c.oid = ANY (tg_relid || ARRAY(SELECT pg_partition_ancestors(tg_relid)::oid))
      AND (pg_has_role(c.relowner, 'USAGE')
        OR has_table_privilege(c.oid, 'INSERT') AND has_table_privilege(c.oid, 'DELETE'))
  ) THEN
    RAISE insufficient_privilege USING MESSAGE = format('permission denied for table %s', tg_table_name);
  END IF;
  RETURN jsonb_populate_record(new, wanted::jsonb);
END
$function$;

-- Makes PostgreSQL read a table's triggers again. A change of a foreign key does so without a lock (inval.c).
CREATE OR REPLACE FUNCTION multimaster.invalidate_table(relation oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  key pg_constraint;
BEGIN
  SELECT * INTO STRICT key FROM pg_constraint k WHERE k.conrelid = 'pg_class'::regclass AND k.contype = 'p';
  key.oid := pg_nextoid('pg_constraint', 'oid', 'pg_constraint_oid_index');
  key.conname := 'pgmm ' || key.oid;
  key.contype := 'f';
  key.conrelid := relation;
  INSERT INTO pg_constraint VALUES (key.*);
  DELETE FROM pg_constraint k WHERE k.oid = key.oid;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.open_identity(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  before_update_of_row CONSTANT smallint := 19;
  leaf oid;
BEGIN
  EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', relation);
  FOR leaf IN SELECT c.oid FROM pg_class c WHERE c.relkind = 'r'
    AND c.oid = ANY (relation || ARRAY(SELECT p.relid FROM pg_partition_tree(relation) p))
  LOOP
    CONTINUE WHEN EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = leaf AND (t.tgfoid = 'multimaster.on_identity'::pg_catalog.regproc));
    UPDATE pg_class c SET relhastriggers = true WHERE c.oid = leaf AND NOT c.relhastriggers;
    INSERT INTO pg_trigger (oid, tgrelid, tgparentid, tgname, tgfoid, tgtype, tgenabled, tgisinternal,
      tgconstrrelid, tgconstrindid, tgconstraint, tgdeferrable, tginitdeferred, tgnargs, tgattr, tgargs)
    SELECT pg_nextoid('pg_trigger', 'oid', 'pg_trigger_oid_index'), leaf, 0,
      concat_ws(' ', 'multimaster_identity', pg_current_xact_id(), c.xmin),
      'multimaster.on_identity'::regproc, before_update_of_row, 'A', true, 0, 0, 0, false, false, 0, '', ''
    FROM pg_class c WHERE c.oid = leaf;
    PERFORM multimaster.invalidate_table(leaf);
  END LOOP;
END
$function$;

DROP FUNCTION IF EXISTS multimaster.close_identity(regclass);

-- Searches all triggers, because a partition may have been detached or dropped since. Fails unless each was in effect
-- all the time: VACUUM clears relhastriggers if it sees no trigger.
CREATE OR REPLACE FUNCTION multimaster.close_identity() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $function$
DECLARE
  leaf oid;
  trigger_name name;
BEGIN
  FOR leaf, trigger_name IN DELETE FROM pg_trigger t WHERE (t.tgfoid = 'multimaster.on_identity'::pg_catalog.regproc) RETURNING t.tgrelid, t.tgname
  LOOP
    PERFORM FROM pg_class c WHERE c.oid = leaf AND c.relhastriggers
      AND trigger_name = concat_ws(' ', 'multimaster_identity', pg_current_xact_id(), c.xmin);
    IF NOT FOUND THEN PERFORM multimaster.raise_changed(leaf); END IF;
    PERFORM multimaster.invalidate_table(leaf);
  END LOOP;
END
$function$;

-- ==== USER_CODE: install
CREATE TABLE IF NOT EXISTS multimaster.schema_names ();
CREATE TABLE IF NOT EXISTS multimaster.type_names ();

-- Resolves pg_database_owner.
CREATE OR REPLACE FUNCTION multimaster.true_owner(owner oid) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF owner <> 'pg_database_owner'::regrole THEN RETURN owner; END IF;
  RETURN (SELECT d.datdba FROM pg_database d WHERE d.datname = current_database());
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.is_superuser(role oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN EXISTS (SELECT FROM pg_authid r WHERE r.oid = role AND r.rolsuper);
END
$function$;

-- This node's own: the table on which a job is about to create an index with an expression (jobs/index-build.ts).
CREATE TABLE IF NOT EXISTS multimaster.index_build (relation oid PRIMARY KEY);

-- Only immutable C functions that everybody may call are harmless: query_to_xml() is built in, and runs any query.
CREATE OR REPLACE FUNCTION multimaster.is_user_expression(tree text) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN tree ~ '[{]SQLVALUEFUNCTION '
    OR EXISTS (
      SELECT FROM regexp_matches(tree, ':(?:op)?funcid ([0-9]+)', 'g') m
      WHERE coalesce((
        SELECT p.provolatile <> 'i' OR NOT has_function_privilege('public', p.oid, 'EXECUTE')
          OR p.oid >= 16384 AND (l.lanname NOT IN ('c', 'internal') OR NOT r.rolsuper)
        FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang JOIN pg_authid r ON r.oid = p.proowner
        WHERE p.oid = m[1]::oid), true))
    OR EXISTS (
      SELECT FROM regexp_matches(tree, ':(?:consttype|resulttype|row_typeid|array_typeid) ([0-9]{5,})', 'g') m
      WHERE multimaster.is_user_type(m[1]::oid));
END
$function$;

-- An owner can add a constraint, an attribute or a cast to a type without locking the tables that use it. The
-- statements of replay use no cast of an enum.
CREATE OR REPLACE FUNCTION multimaster.is_user_type(type oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  t pg_type;
BEGIN
  IF type < 16384 THEN RETURN false; END IF;
  SELECT * INTO t FROM pg_type x WHERE x.oid = type;
  IF t.typtype = 'e' THEN RETURN false; END IF;
  RETURN NOT multimaster.is_superuser(t.typowner)
    OR t.typtype IN ('r', 'm')
    OR multimaster.is_user_type(t.typbasetype) OR multimaster.is_user_type(t.typelem)
    OR EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = t.typrelid AND multimaster.is_user_type(a.atttypid))
    OR EXISTS (SELECT FROM pg_constraint k WHERE k.contypid = type AND multimaster.is_user_expression(k.conbin::text));
END
$function$;

-- "columns" are those that an INSERT names; null if the statement inserts nothing.
CREATE OR REPLACE FUNCTION multimaster.has_user_code(relation regclass, columns name[] DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
BEGIN
  RETURN (SELECT c.relkind NOT IN ('r', 'm') FROM pg_class c WHERE c.oid = relation)
    OR relation::oid IN (SELECT b.relation FROM multimaster.index_build b)
    OR EXISTS (
      SELECT FROM pg_attribute a WHERE a.attrelid = relation
        AND CASE WHEN a.atttypid >= 16384 THEN multimaster.is_user_type(a.atttypid) END)
    OR EXISTS (
      SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgenabled IN ('A', 'R')
        AND NOT (t.tgfoid = 'multimaster.on_identity'::pg_catalog.regproc)
        AND NOT (t.tgisinternal AND t.tgfoid = 'unique_key_recheck'::regproc AND t.tgqual IS NULL))
    OR EXISTS (SELECT FROM pg_rewrite r WHERE r.ev_class = relation AND r.ev_enabled IN ('A', 'R'))
    OR EXISTS (SELECT FROM (
    SELECT k.conbin::text FROM pg_constraint k WHERE k.conrelid = relation
    UNION ALL SELECT unnest(ARRAY[i.indexprs::text, i.indpred::text]) FROM pg_index i WHERE i.indrelid = relation
    UNION ALL SELECT s.stxexprs::text FROM pg_statistic_ext s WHERE s.stxrelid = relation
    UNION ALL SELECT p.partexprs::text FROM pg_partitioned_table p
      WHERE p.partrelid IN (SELECT pg_partition_ancestors(relation))
    UNION ALL SELECT d.adbin::text FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
      WHERE d.adrelid = relation AND (a.attgenerated <> '' OR a.attname <> ALL (columns)) OFFSET 0
    ) e (tree) WHERE multimaster.is_user_expression(e.tree));
END
$function$;

-- Returns the role that must run statements about the relation, or null if the proxy may.
CREATE OR REPLACE FUNCTION multimaster.role_for(relation regclass, columns name[] DEFAULT NULL) RETURNS name
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner name := (
    SELECT r.rolname FROM pg_class c JOIN pg_authid r ON r.oid = c.relowner WHERE c.oid = relation AND NOT r.rolsuper);
BEGIN
  IF owner IS NULL THEN RETURN NULL; END IF;
  RETURN CASE WHEN multimaster.has_user_code(relation, columns) THEN owner END;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.type_names_of(relation regclass) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (SELECT coalesce(string_agg(a.atttypid::regtype::text, ',' ORDER BY a.attnum), '') FROM pg_attribute a
    WHERE a.attrelid = relation AND a.atttypid >= 16384);
END
$function$;

-- Fails if the role is no longer safe for the relation (its owner is, and the proxy, given as null, may be), or if its
-- types have other names. It is declared IMMUTABLE so that a prepared statement calls it only when it is planned, which
-- it is after each change of a schema's name, of the relation or of "watched".
CREATE OR REPLACE FUNCTION multimaster.check_role(relation regclass, columns name[], role name, types text DEFAULT NULL,
  watched regclass DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF multimaster.is_role_for(relation, columns, role, types) THEN RETURN true; END IF;
  RETURN multimaster.raise_changed(relation);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.raise_changed(relation regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RAISE EXCEPTION 'table % or a role was changed during the replay', relation USING ERRCODE = '40MM1';
END
$function$;

-- It is volatile in order to take a new snapshot, after the lock.
CREATE OR REPLACE FUNCTION multimaster.is_role_for(relation regclass, columns name[], role name, types text)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  needed name := multimaster.role_for(relation, columns);
BEGIN
  RETURN coalesce(needed = role, needed IS NULL) AND coalesce(multimaster.type_names_of(relation) = types, true);
END
$function$;

-- For the event trigger: takes the locks that conflict with those of replay. A concurrent index build, which no longer
-- has the lock of a new index, is left to its job.
CREATE OR REPLACE FUNCTION multimaster.exclude_lockers(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation regclass;
BEGIN
  IF tag !~ '^CREATE' THEN
    relation := (
      SELECT CASE c.object_type WHEN 'type' THEN 'multimaster.type_names' ELSE 'multimaster.schema_names' END
      FROM pg_event_trigger_ddl_commands() c WHERE NOT multimaster.is_superuser(multimaster.true_owner(CASE c.object_type
        WHEN 'schema' THEN (SELECT n.nspowner FROM pg_namespace n WHERE n.oid = c.objid)
        WHEN 'extension' THEN (SELECT e.extowner FROM pg_extension e WHERE e.oid = c.objid)
        WHEN 'type' THEN (SELECT t.typowner FROM pg_type t WHERE t.oid = c.objid) END))
        -- A new label leaves the row of the type alone.
        AND (c.object_type IN ('schema', 'extension') OR c.object_type = 'type' AND EXISTS (
          SELECT FROM pg_type t WHERE t.oid = c.objid AND t.typtype = 'e' AND (CASE WHEN CASE WHEN age(t.xmin) > 0 THEN false
      ELSE age(t.xmin) = 0 OR age(t.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(t.xmin, t.tableoid, t.ctid) ELSE false END)))
      LIMIT 1);
    IF relation IS NULL THEN RETURN; END IF;
    EXECUTE format('LOCK TABLE %s IN EXCLUSIVE MODE', relation);
    -- This invalidates the plans that call check_role().
    UPDATE pg_class c SET relname = c.relname WHERE c.oid = relation;
    PERFORM multimaster.explain_locks('{pg_class}');
    RETURN;
  END IF;
  FOR relation IN
    SELECT i.indrelid FROM pg_event_trigger_ddl_commands() c,
      LATERAL (SELECT * FROM pg_index WHERE indexrelid = c.objid OFFSET 0) i
    WHERE c.classid = 'pg_class'::regclass AND CASE
      WHEN multimaster.is_user_expression(concat(i.indexprs, i.indpred)) THEN EXISTS (
        SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = c.objid AND l.mode = 'AccessExclusiveLock')
      END
    UNION SELECT s.stxrelid FROM pg_event_trigger_ddl_commands() c JOIN pg_statistic_ext s ON s.oid = c.objid
    WHERE c.classid = 'pg_statistic_ext'::regclass AND multimaster.is_user_expression(s.stxexprs::text)
  LOOP
    CONTINUE WHEN (
      SELECT c.relkind NOT IN ('r', 'p') OR multimaster.is_superuser(c.relowner) FROM pg_class c WHERE c.oid = relation);
    EXECUTE format('LOCK TABLE %s IN EXCLUSIVE MODE', relation);
  END LOOP;
END
$function$;

-- ==== TABLE_OWNER: install
DROP FUNCTION IF EXISTS multimaster.execute_as_owner(regclass, text);

-- The row as it is now, which the snapshot of a REPEATABLE READ transaction need not show.
CREATE OR REPLACE FUNCTION multimaster.current_class(relation regclass) RETURNS pg_class
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  class pg_class;
BEGIN
  SELECT * INTO class FROM pg_class c WHERE c.oid = relation AND CASE
    WHEN current_setting('transaction_isolation') = 'read committed' THEN true
    WHEN c.oid = relation THEN currtid2('pg_catalog.pg_class', c.ctid) = c.ctid END;
  IF FOUND THEN RETURN class; END IF;
  RAISE EXCEPTION 'could not serialize access due to a concurrent change of relation %', relation
    USING ERRCODE = 'serialization_failure';
END
$function$;

-- Null for a superuser. The caller has locked the relation.
CREATE OR REPLACE FUNCTION multimaster.owner_of(relation regclass) RETURNS name
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner oid := (multimaster.current_class(relation)).relowner;
BEGIN
  IF (SELECT r.rolsuper FROM pg_authid r WHERE r.oid = owner) THEN RETURN NULL; END IF;
  RETURN pg_get_userbyid(owner);
END
$function$;

-- Locks a relation and its name, and returns the role that must plan a query of it. The query must not cast a value of
-- a user's type. Whoever waits for a stronger lock may be waiting for the transaction that needs this answer, so the
-- function prefers the owner to a wait.
CREATE OR REPLACE FUNCTION multimaster.role_to_read(relation regclass) RETURNS name
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_current boolean := current_setting('transaction_isolation') = 'read committed';
  may_be_proxy boolean := is_current AND EXISTS (SELECT FROM pg_class c WHERE c.oid = relation AND c.relkind = 'r');
  locked text;
BEGIN
  BEGIN
    LOCK TABLE multimaster.schema_names IN ROW SHARE MODE NOWAIT;
  EXCEPTION WHEN lock_not_available THEN
    may_be_proxy := false;
    -- The owner of the schema could give the name to its own view, which must not gain it any privilege.
    IF NOT is_current OR NOT EXISTS (
      SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
      WHERE c.oid = relation AND pg_has_role(multimaster.true_owner(n.nspowner), c.relowner, 'USAGE'))
    THEN
      LOCK TABLE multimaster.schema_names IN ROW SHARE MODE;
    END IF;
  END;
  locked := relation;
  IF may_be_proxy THEN
    BEGIN
      EXECUTE format('LOCK TABLE ONLY %s IN ROW SHARE MODE NOWAIT', locked);
    EXCEPTION WHEN lock_not_available THEN
      may_be_proxy := false;
    END;
  END IF;
  IF NOT may_be_proxy THEN EXECUTE format('WITH unused AS (SELECT FROM ONLY %s) SELECT', locked); END IF;
  IF to_regclass(locked) IS DISTINCT FROM relation THEN RAISE EXCEPTION 'could not serialize access due to a concurrent change of relation %', relation
    USING ERRCODE = 'serialization_failure'; END IF;
  IF may_be_proxy THEN RETURN multimaster.role_for(relation); END IF;
  RETURN multimaster.owner_of(relation);
END
$function$;

-- Returns a query by which the owner reads these columns of every row of the relation, whose alias is "t". If privileges
-- or row security prevent that, the query reads a new view of the proxy's, which the caller must drop or roll back.
CREATE OR REPLACE FUNCTION multimaster.query_for_owner(owner name, relation regclass, columns text,
  OUT query text, OUT view regclass)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  class pg_class;
  name text;
BEGIN
  query := format('SELECT %s FROM ONLY %s t', columns, relation);
  IF owner IS NULL THEN RETURN; END IF;
  class := multimaster.current_class(relation);
  -- The user mapping of a foreign table would be that of the view's owner.
  IF class.relkind = 'f' OR NOT class.relforcerowsecurity AND has_table_privilege(owner, relation, 'SELECT')
    AND has_schema_privilege(owner, class.relnamespace, 'USAGE')
  THEN RETURN; END IF;
  name := format('multimaster.%I', 'source ' || gen_random_uuid());
  PERFORM multimaster.execute_quietly(format('CREATE VIEW %s AS %s', name, query));
  view := name;
  PERFORM multimaster.grant_only('SELECT', view, owner);
  query := 'TABLE ' || name;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.grant_only(privileges text, relation regclass, role name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.revoke_all(relation);
  PERFORM multimaster.execute_quietly(format('GRANT %s ON %s TO %I', privileges, relation, role));
END
$function$;

-- Returns the first value of a SELECT that reads "source", which has these columns of the relation.
CREATE OR REPLACE FUNCTION multimaster.ask_owner(owner name, relation regclass, columns text, question text,
  slot text DEFAULT NULL) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  source record := multimaster.query_for_owner(owner, relation, columns);
  query text := format('WITH source AS NOT MATERIALIZED (%s) %s', source.query, question);
  answer text;
BEGIN
  IF owner IS NULL THEN
    EXECUTE query INTO answer;
  ELSE
    answer := multimaster.ask_as(owner, query, slot);
  END IF;
  IF source.view IS NOT NULL THEN PERFORM multimaster.execute_quietly(format('DROP VIEW %s', source.view)); END IF;
  RETURN answer;
END
$function$;

-- The same for a client's transaction, which keeps no lock. "types" maps the columns that the caller has seen to the
-- OIDs of their types. If they have changed before the lock, the question may call a user's cast.
CREATE OR REPLACE FUNCTION multimaster.ask_table(relation regclass, types jsonb, columns text, question text)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner name;
  answer text;
BEGIN
  DECLARE
    is_done boolean := false;
  BEGIN
    owner := multimaster.role_to_read(relation);
    IF NOT (SELECT jsonb_object_agg(a.attname, a.atttypid) @> types FROM pg_attribute a WHERE a.attrelid = relation)
    THEN
      owner := multimaster.owner_of(relation);
    END IF;
    answer := multimaster.ask_owner(owner, relation, columns, question);
    is_done := true;
    RAISE SQLSTATE 'PGMM5';
  EXCEPTION WHEN SQLSTATE 'PGMM5' THEN
    IF NOT is_done THEN RAISE; END IF;
  END;
  RETURN answer;
END
$function$;

-- Only a query shows these values. It has to name the sequence, whose owner could give that name to a view.
CREATE OR REPLACE FUNCTION multimaster.read_sequence(
  relation regclass, OUT last_value bigint, OUT log_cnt bigint, OUT is_called boolean
) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked text := relation;
  is_name_locked boolean := true;
  answer text[];
BEGIN
  -- The caller keeps only this lock.
  EXECUTE format('WITH unused AS (SELECT FROM ONLY %s) SELECT', locked);
  DECLARE
    is_done boolean := false;
  BEGIN
    BEGIN
      LOCK TABLE multimaster.schema_names IN ROW SHARE MODE NOWAIT;
    EXCEPTION WHEN lock_not_available THEN
      is_name_locked := false;
    END;
    IF is_name_locked THEN
      locked := relation;
      EXECUTE format('WITH unused AS (SELECT FROM ONLY %s) SELECT', locked);
      IF to_regclass(locked) IS DISTINCT FROM relation THEN RAISE EXCEPTION 'could not serialize access due to a concurrent change of relation %', relation
    USING ERRCODE = 'serialization_failure'; END IF;
      EXECUTE format('SELECT last_value, log_cnt, is_called FROM %s', locked) INTO last_value, log_cnt, is_called;
    END IF;
    is_done := true;
    RAISE SQLSTATE 'PGMM5';
  EXCEPTION WHEN SQLSTATE 'PGMM5' THEN
    IF NOT is_done THEN RAISE; END IF;
  END;
  IF is_name_locked THEN RETURN; END IF;
  answer := multimaster.ask_table(relation, '{}', 't.last_value, t.log_cnt, t.is_called',
    'SELECT ARRAY[last_value::text, log_cnt::text, is_called::text] FROM source');
  SELECT answer[1], answer[2], answer[3] INTO last_value, log_cnt, is_called;
END
$function$;

-- Like execute_quietly(). No trigger or foreign key would see what the role's code writes, so it must write no rows.
CREATE OR REPLACE FUNCTION multimaster.execute_quietly_as(role name, statement text, session_role name DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET session_replication_role = replica SET multimaster.quiet = on AS $function$
DECLARE
  written text[];
BEGIN
  IF role IS NULL THEN
    EXECUTE statement;
    RETURN;
  END IF;
  written := ARRAY(
    SELECT concat(l.relation, n.counts) FROM pg_locks l, LATERAL (SELECT ARRAY[pg_stat_get_xact_tuples_inserted(l.relation),
      pg_stat_get_xact_tuples_updated(l.relation), pg_stat_get_xact_tuples_deleted(l.relation)]) n (counts)
    WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.relation >= 16384
      AND 0 < ANY (n.counts) AND l.relation::regclass::text !~ '^([0-9]+$|(pg_toast|multimaster)[.])');
  PERFORM multimaster.run_as(role, ARRAY[statement], session_role => session_role);
  IF written @> ARRAY(
    SELECT concat(l.relation, n.counts) FROM pg_locks l, LATERAL (SELECT ARRAY[pg_stat_get_xact_tuples_inserted(l.relation),
      pg_stat_get_xact_tuples_updated(l.relation), pg_stat_get_xact_tuples_deleted(l.relation)]) n (counts)
    WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.relation >= 16384
      AND 0 < ANY (n.counts) AND l.relation::regclass::text !~ '^([0-9]+$|(pg_toast|multimaster)[.])') THEN RETURN; END IF;
  RAISE EXCEPTION 'a function of an index, a constraint or a domain cannot write rows during this schema change'
    USING ERRCODE = 'feature_not_supported';
END
$function$;

-- ==== EXACT_VALUES: install
CREATE OR REPLACE FUNCTION multimaster.on_inexact() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET extra_float_digits = 3 SET jit = off AS $function$
DECLARE
  one record;
  differs boolean;
BEGIN
  FOR one IN
    SELECT a.attname, a.atttypid::regtype AS type, CASE WHEN a.atttypid >= 16384 THEN (
  WITH RECURSIVE part (oid, in_array) AS (
    SELECT a.atttypid, false
    UNION ALL SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END, p.in_array OR t.typtype <> 'd'
    FROM part p JOIN pg_type t USING (oid) WHERE t.typtype = 'd' OR t.typcategory = 'A' AND NOT p.in_array
  )
  SELECT CASE WHEN p.in_array THEN format('ARRAY(SELECT %s FROM unnest(%s) e)', format(f.form, 'e'), format('($1).%I', a.attname))
    ELSE format(f.form, format('($1).%I', a.attname)) END
  FROM part p JOIN pg_type t USING (oid) JOIN pg_proc o ON o.oid = t.typoutput, LATERAL (
    SELECT replace(t.typsend::text, '%', '%%') || '(%s)' WHERE t.typsend <> 0
    UNION ALL
    SELECT replace(format('%s(%s(', b.typsend, k.castfunc::regproc), '%', '%%') || '%s))'
    FROM pg_cast k JOIN pg_type b ON b.oid = k.casttarget JOIN pg_proc c ON c.oid = k.castfunc
    WHERE k.castsource = t.oid AND t.typsend = 0 AND b.typsend <> 0 AND b.typcategory = 'U' AND c.probin IS NOT NULL
      AND c.pronargs = 1
  ) f (form)
  WHERE t.oid >= 16384 AND t.typtype = 'b' AND t.typcategory <> 'A' AND o.prosrc <> ALL ('{LWGEOM_out,geography_out,RASTER_out,vector_out,halfvec_out,sparsevec_out,hstore_out,textout,ltree_out,cube_out}')
  ORDER BY f.form COLLATE "C" LIMIT 1) END AS stored,
      CASE WHEN a.atttypid >= 16384 THEN (
  WITH RECURSIVE part (oid, in_array) AS (
    SELECT a.atttypid, false
    UNION ALL SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END, p.in_array OR t.typtype <> 'd'
    FROM part p JOIN pg_type t USING (oid) WHERE t.typtype = 'd' OR t.typcategory = 'A' AND NOT p.in_array
  )
  SELECT CASE WHEN p.in_array THEN format('ARRAY(SELECT %s FROM unnest(%s) e)', format(f.form, 'e'), format('%s::text::%s', format('($1).%I', a.attname), a.atttypid::regtype))
    ELSE format(f.form, format('%s::text::%s', format('($1).%I', a.attname), a.atttypid::regtype)) END
  FROM part p JOIN pg_type t USING (oid) JOIN pg_proc o ON o.oid = t.typoutput, LATERAL (
    SELECT replace(t.typsend::text, '%', '%%') || '(%s)' WHERE t.typsend <> 0
    UNION ALL
    SELECT replace(format('%s(%s(', b.typsend, k.castfunc::regproc), '%', '%%') || '%s))'
    FROM pg_cast k JOIN pg_type b ON b.oid = k.casttarget JOIN pg_proc c ON c.oid = k.castfunc
    WHERE k.castsource = t.oid AND t.typsend = 0 AND b.typsend <> 0 AND b.typcategory = 'U' AND c.probin IS NOT NULL
      AND c.pronargs = 1
  ) f (form)
  WHERE t.oid >= 16384 AND t.typtype = 'b' AND t.typcategory <> 'A' AND o.prosrc <> ALL ('{LWGEOM_out,geography_out,RASTER_out,vector_out,halfvec_out,sparsevec_out,hstore_out,textout,ltree_out,cube_out}')
  ORDER BY f.form COLLATE "C" LIMIT 1) END AS sent
    FROM pg_attribute a WHERE a.attrelid = tg_relid AND a.attnum > 0 AND NOT a.attisdropped AND a.atttypid >= 16384 AND a.attgenerated = ''
  LOOP
    CONTINUE WHEN one.stored IS NULL;
    EXECUTE format('SELECT %s IS DISTINCT FROM %s', one.stored, one.sent) INTO differs USING new;
    CONTINUE WHEN NOT differs;
    RAISE feature_not_supported USING
      MESSAGE = format('the value of column "%s" of table "%s" cannot be sent to the other nodes exactly', one.attname,
        tg_table_name),
      DETAIL = format('The text of type %s is less precise than the value.', one.type),
      HINT = format('Round the value by writing it as value::text::%s, or give the column another type.', one.type);
  END LOOP;
  RETURN NULL;
END
$function$;

-- Puts the trigger on a table and its heirs, or takes it off.
CREATE OR REPLACE FUNCTION multimaster.fix_exact(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $function$
DECLARE
  is_needed boolean := false;
BEGIN
  PERFORM multimaster.fix_exact(i.inhrelid) FROM pg_inherits i WHERE i.inhparent = relation
    AND (SELECT c.relkind = 'r' AND c.relpersistence = 'p' FROM pg_class c WHERE c.oid = i.inhrelid);
  -- Most tables have built-in types only, and are spared the planning of the second query.
  IF EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = relation AND a.atttypid >= 16384) THEN
    is_needed := EXISTS (
    SELECT FROM pg_attribute a WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped
      AND CASE WHEN a.atttypid >= 16384 THEN (
  WITH RECURSIVE part (oid, in_array) AS (
    SELECT a.atttypid, false
    UNION ALL SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END, p.in_array OR t.typtype <> 'd'
    FROM part p JOIN pg_type t USING (oid) WHERE t.typtype = 'd' OR t.typcategory = 'A' AND NOT p.in_array
  )
  SELECT CASE WHEN p.in_array THEN format('ARRAY(SELECT %s FROM unnest(%s) e)', format(f.form, 'e'), 'v')
    ELSE format(f.form, 'v') END
  FROM part p JOIN pg_type t USING (oid) JOIN pg_proc o ON o.oid = t.typoutput, LATERAL (
    SELECT replace(t.typsend::text, '%', '%%') || '(%s)' WHERE t.typsend <> 0
    UNION ALL
    SELECT replace(format('%s(%s(', b.typsend, k.castfunc::regproc), '%', '%%') || '%s))'
    FROM pg_cast k JOIN pg_type b ON b.oid = k.casttarget JOIN pg_proc c ON c.oid = k.castfunc
    WHERE k.castsource = t.oid AND t.typsend = 0 AND b.typsend <> 0 AND b.typcategory = 'U' AND c.probin IS NOT NULL
      AND c.pronargs = 1
  ) f (form)
  WHERE t.oid >= 16384 AND t.typtype = 'b' AND t.typcategory <> 'A' AND o.prosrc <> ALL ('{LWGEOM_out,geography_out,RASTER_out,vector_out,halfvec_out,sparsevec_out,hstore_out,textout,ltree_out,cube_out}')
  ORDER BY f.form COLLATE "C" LIMIT 1) END IS NOT NULL);
  END IF;
  IF is_needed = EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_inexact'))) THEN
    RETURN; END IF;
  IF NOT is_needed THEN
    PERFORM multimaster.execute_quietly(format('DROP TRIGGER %I ON %s', t.tgname, relation))
    FROM pg_trigger t WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_inexact'));
    RETURN;
  END IF;
  PERFORM multimaster.execute_quietly(format(
    'CREATE TRIGGER %I AFTER INSERT OR UPDATE ON %s FOR EACH ROW '
    'EXECUTE FUNCTION multimaster.on_inexact()', concat('multimaster_exact', (
      SELECT '_' || gen_random_uuid() FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgname = 'multimaster_exact')), relation));
  UPDATE pg_trigger t SET tgisinternal = true WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_inexact'));
  PERFORM multimaster.explain_locks('{pg_trigger}');
END
$function$;

-- ==== GENERATED_COLUMNS: install
CREATE OR REPLACE FUNCTION multimaster.has_doubtful_column(relation regclass) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM pg_attribute a JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    WHERE a.attrelid = relation AND CASE WHEN a.attgenerated = 's' THEN EXISTS (
    SELECT FROM pg_catalog.regexp_matches(d.adbin::pg_catalog.text, ':(?:op)?funcid ([0-9]{5,})', 'g') m
    WHERE (SELECT p.oid >= 16384 AND p.probin IS NULL FROM pg_catalog.pg_proc p WHERE p.oid = m[1]::pg_catalog.oid)) END
  -- What the script of an extension puts into its tables is each node's own.
  ) AND NOT EXISTS (
    SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = relation AND d.deptype = 'e');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_generated() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET timezone = UTC SET intervalstyle = postgres SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C' AS $function$
DECLARE
  sums jsonb := coalesce(nullif(current_setting('multimaster.checksums', true), ''), '{}')::jsonb;
BEGIN
  -- PERFORM would start a query for each row.
  sums := set_config('multimaster.checksums',
    (sums || jsonb_build_object(tg_relid::regclass::text, coalesce((sums -> (tg_relid::regclass::text))::numeric, 0) + ('x' || left(md5(new::text), 15))::bit(60)::bigint))::text, true);
  RETURN NULL;
END
$function$;

-- For a table whose rows are all sent: replay inserts them.
CREATE OR REPLACE FUNCTION multimaster.add_all_checksums(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET timezone = UTC SET intervalstyle = postgres SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C' AS $function$
DECLARE
  sums jsonb := coalesce(nullif(current_setting('multimaster.checksums', true), ''), '{}')::jsonb;
  added numeric;
BEGIN
  IF NOT multimaster.has_doubtful_column(relation) THEN RETURN; END IF;
  -- Always as the owner, who can define the cast of a row to text. COALESCE keeps the row from being expanded.
  added := multimaster.ask_owner(multimaster.owner_of(relation), relation, 'coalesce(t.*) AS whole',
    $query$SELECT coalesce(sum(('x' || left(md5(whole::text), 15))::bit(60)::bigint), 0) FROM source$query$);
  PERFORM set_config('multimaster.checksums',
    (sums || jsonb_build_object(relation::text, coalesce((sums -> (relation::text))::numeric, 0) + added))::text, true);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_checksums() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM pg_logical_emit_message(true, 'pgmm:generated', multimaster.to_utf8(coalesce(nullif(current_setting('multimaster.checksums', true), ''), '{}')::jsonb::text));
  PERFORM set_config('multimaster.checksums', '', true);
END
$function$;

-- Only of tables that both nodes have a sum of: one of them may not have the trigger yet.
CREATE OR REPLACE FUNCTION multimaster.compare_checksums(told bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  differing text := (SELECT min(s.key) FROM jsonb_each(coalesce(nullif(current_setting('multimaster.checksums', true), ''), '{}')::jsonb) s
    WHERE s.value <> multimaster.from_utf8(told)::jsonb -> s.key);
BEGIN
  PERFORM set_config('multimaster.checksums', '', true);
  IF differing IS NULL THEN RETURN; END IF;
  RAISE EXCEPTION 'a generated column of table % has another value on another node', differing
    USING ERRCODE = '42P17',
      DETAIL = 'Every node computes it, and its function is wrongly declared IMMUTABLE.',
      HINT = 'Make it an ordinary column (ALTER COLUMN ... DROP EXPRESSION), and fill it by a default or a trigger.';
END
$function$;

-- Puts the trigger on a table and its heirs, or takes it off.
CREATE OR REPLACE FUNCTION multimaster.fix_generated(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  firing "char" := (SELECT t.tgenabled FROM pg_trigger t WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) LIMIT 1);
BEGIN
  PERFORM multimaster.fix_generated(i.inhrelid) FROM pg_inherits i WHERE i.inhparent = relation
    AND (SELECT c.relkind = 'r' AND c.relpersistence = 'p' FROM pg_class c WHERE c.oid = i.inhrelid);
  IF NOT multimaster.has_doubtful_column(relation) THEN
    PERFORM multimaster.execute_quietly(format('DROP TRIGGER %I ON %s', t.tgname, relation))
    FROM pg_trigger t WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated'));
    RETURN;
  END IF;
  IF firing = 'A' THEN RETURN; END IF;
  IF firing IS NULL THEN
    PERFORM multimaster.execute_quietly(format('CREATE TRIGGER %I AFTER INSERT OR UPDATE ON %s '
      'FOR EACH ROW EXECUTE FUNCTION multimaster.on_generated()', concat('multimaster_generated', (
      SELECT '_' || gen_random_uuid() FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgname = 'multimaster_generated')), relation));
  END IF;
  PERFORM multimaster.execute_quietly(format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', relation, t.tgname))
  FROM pg_trigger t WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated'));
  UPDATE pg_trigger t SET tgisinternal = true WHERE t.tgrelid = relation AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated'));
  PERFORM multimaster.explain_locks('{pg_trigger}');
END
$function$;

-- At the start of a proxy. Where a transaction in doubt has the table locked, it is left to the next start.
CREATE OR REPLACE FUNCTION multimaster.fix_generated_unless_locked(relation regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $function$
BEGIN
  PERFORM multimaster.fix_generated(relation), multimaster.fix_exact(relation);
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false;
END
$function$;

-- ==== OWN_TRIGGERS: install
-- Finds the table as the statement will: so it is not SECURITY DEFINER, and has no search_path of its own.
CREATE OR REPLACE FUNCTION multimaster.on_all_triggers() RETURNS event_trigger
LANGUAGE plpgsql AS $function$
DECLARE
  stack pg_catalog.text;
BEGIN
  IF tg_tag OPERATOR(pg_catalog.<>) 'ALTER TABLE' OR pg_catalog.current_setting('multimaster.quiet', true) OPERATOR(pg_catalog.=) 'on' THEN RETURN; END IF;
  IF tg_event OPERATOR(pg_catalog.=) 'ddl_command_end' THEN
    IF pg_catalog.current_setting('multimaster.shown_triggers', true) OPERATOR(pg_catalog.<>) '' THEN PERFORM multimaster.hide_own_triggers(); END IF;
    RETURN;
  END IF;
  GET DIAGNOSTICS stack = PG_CONTEXT;
  PERFORM multimaster.show_own_triggers(pg_catalog.to_regclass(m[1]))
  FROM pg_catalog.regexp_matches(pg_catalog.concat(stack, ';', pg_catalog.current_query()), $pattern$\malter\s+table\s+(?:if\s+exists\s+)?(?:only\s+)?((?:"(?:[^"]|"")+"|[[:alpha:]_][\w$]*)(?:\s*\.\s*(?:"(?:[^"]|"")+"|[[:alpha:]_][\w$]*))?)[^;]*able\s+trigger\s+all\M$pattern$, 'gi') m;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.show_own_triggers(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF (pg_catalog.has_table_privilege(to_regrole(quote_ident(coalesce(nullif(current_setting('role'), 'none')::name, session_user))), 'pg_catalog.pg_authid'::pg_catalog.regclass, 'TRUNCATE')
    AND (current_setting('role') = 'none' OR current_setting('is_superuser') = 'on')) IS TRUE
    -- Past the proxy the guard stays out of reach.
    OR multimaster.is_origin() AND current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on'
    OR NOT EXISTS (SELECT FROM pg_class c JOIN pg_trigger t ON t.tgrelid = c.oid
      WHERE c.oid = relation AND ((t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) OR (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_inexact')) OR (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_bypass'))) AND t.tgisinternal AND pg_has_role(session_user, c.relowner, 'MEMBER'))
  THEN RETURN; END IF;
  -- As the statement will: nobody else changes these rows then.
  EXECUTE format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', relation);
  UPDATE pg_trigger t SET tgisinternal = false WHERE t.tgrelid = relation AND ((t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) OR (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_inexact')) OR (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_bypass')));
  PERFORM multimaster.explain_locks('{pg_trigger}'),
    set_config('multimaster.shown_triggers', concat_ws(',', nullif(current_setting('multimaster.shown_triggers', true), ''), relation::oid), true);
END
$function$;

-- That of generated columns is switched on by fix_generated().
CREATE OR REPLACE FUNCTION multimaster.hide_own_triggers() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  UPDATE pg_trigger t SET tgisinternal = true, tgenabled = CASE WHEN (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) THEN t.tgenabled ELSE 'O' END
  WHERE t.tgrelid = ANY (string_to_array(current_setting('multimaster.shown_triggers'), ',')::oid[]) AND ((t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) OR (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_inexact')) OR (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_bypass'))) AND NOT t.tgisinternal;
  PERFORM multimaster.explain_locks('{pg_trigger}'), set_config('multimaster.shown_triggers', '', true);
END
$function$;

-- ==== RENAMED_ROLES: install
CREATE OR REPLACE FUNCTION multimaster.note_roles(sent text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  folded text := lower(sent);
BEGIN
  PERFORM set_config('multimaster.named_roles', (jsonb_object_agg(r.oid, r.rolname) || coalesce(nullif(current_setting('multimaster.named_roles', true), ''), '{}')::jsonb)::text, true)
  FROM pg_roles r WHERE strpos(folded, lower(r.rolname::text COLLATE "default")) > 0 HAVING count(*) > 0;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_renamed_roles() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  renamed text;
BEGIN
  SELECT n.value INTO renamed FROM jsonb_each_text(coalesce(nullif(current_setting('multimaster.named_roles', true), ''), '{}')::jsonb) n JOIN pg_authid r ON r.oid = n.key::oid
  -- The function knows what is newer than the snapshot of REPEATABLE READ.
  WHERE CASE WHEN n.value <> r.rolname OR n.value <> pg_get_userbyid(r.oid) THEN NOT (CASE WHEN CASE WHEN age(r.xmin) > 0 THEN false
      ELSE age(r.xmin) = 0 OR age(r.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(r.xmin, r.tableoid, r.ctid) ELSE false END) END;
  IF NOT FOUND THEN RETURN; END IF;
  RAISE EXCEPTION 'could not serialize access due to concurrent renaming of role "%"', renamed
    USING ERRCODE = 'serialization_failure', HINT = 'The transaction might succeed if retried.',
      DETAIL = 'Its schema statements are replicated with the role names that were valid when they ran.';
END
$function$;

-- ==== FIRING: install
-- The user's own, without that of the proxy. Null where there is none.
CREATE OR REPLACE FUNCTION multimaster.trigger_condition(trigger oid, OUT own text, OUT is_kept boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off
SET standard_conforming_strings = on SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 1 AS $function$
  SELECT CASE WHEN whole = ours THEN NULL WHEN is_joined THEN substr(left(whole, -1), length(ours) + 7) ELSE whole END,
    coalesce(whole = ours OR is_joined, false)
  FROM (SELECT substring(pg_get_triggerdef(trigger) FROM E'^(?:[^"'']|"[^"]*"|''[^'']*'')* FOR EACH (?:ROW|STATEMENT) WHEN \\(((?:[^"'']|"[^"]*"|''[^'']*'')*)\\) EXECUTE FUNCTION '), '((current_setting(''session_replication_role''::text) <> ''replica''::text) OR ((current_setting(''multimaster.proxy''::text, true) = ''on''::text) AND (current_setting(''multimaster.quiet''::text, true) IS DISTINCT FROM ''on''::text)) OR (to_regnamespace(''multimaster''::text) IS NULL))') d (whole, ours),
    starts_with(whole, '(' || ours || ' AND ') is_joined
$function$;

-- No statement changes the condition of a partition's trigger or of a constraint trigger: it is taken from one that is made for a moment.
CREATE OR REPLACE FUNCTION multimaster.keep_from_replay(trigger oid, wanted boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET standard_conforming_strings = on SET datestyle = ISO SET intervalstyle = postgres AS $function$
DECLARE
  found_one pg_trigger;
  condition record;
  model pg_trigger;
  relation regclass;
  owner name;
BEGIN
  SELECT * INTO condition FROM multimaster.trigger_condition(trigger);
  IF condition.is_kept = wanted THEN RETURN; END IF;
  SELECT * INTO found_one FROM pg_trigger t WHERE t.oid = trigger;
  IF wanted OR condition.own IS NOT NULL THEN
    relation := found_one.tgrelid;
    EXECUTE format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', relation);
    -- The constants of a condition can run the constraints of domains, and a partition key can call functions.
    IF condition.own IS NOT NULL OR (multimaster.current_class(relation)).relkind = 'p' THEN
      owner := multimaster.owner_of(relation);
    END IF;
    DECLARE
    is_done boolean := false;
  BEGIN
    PERFORM multimaster.execute_quietly(format('GRANT TRIGGER ON %s TO %I', t.member, owner))
    FROM (SELECT relation UNION SELECT p.relid FROM pg_partition_tree(relation) p WHERE owner IS NOT NULL) t (member)
    WHERE CASE WHEN NOT has_table_privilege(owner, t.member, 'TRIGGER') THEN multimaster.owner_of(t.member) = owner END;
    PERFORM multimaster.execute_quietly_as(owner, format(
      'CREATE TRIGGER "pgmm: model" AFTER UPDATE ON %s FOR EACH %s WHEN (%s) EXECUTE FUNCTION suppress_redundant_updates_trigger()',
      relation, CASE found_one.tgtype & 1 WHEN 1 THEN 'ROW' ELSE 'STATEMENT' END,
      concat_ws(' AND ', CASE WHEN wanted THEN '((current_setting(''session_replication_role''::text) <> ''replica''::text) OR ((current_setting(''multimaster.proxy''::text, true) = ''on''::text) AND (current_setting(''multimaster.quiet''::text, true) IS DISTINCT FROM ''on''::text)) OR (to_regnamespace(''multimaster''::text) IS NULL))' END, '(' || condition.own || ')')));
    -- A whole row has no pointers into the TOAST table, whose rows are about to be rolled back.
    model := (SELECT t FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgname = 'pgmm: model');
    is_done := true;
    RAISE SQLSTATE 'PGMM5';
  EXCEPTION WHEN SQLSTATE 'PGMM5' THEN
    IF NOT is_done THEN RAISE; END IF;
  END;
  END IF;
  UPDATE pg_trigger t SET tgqual = model.tgqual WHERE t.oid = trigger;
  -- So that every session reads the table's triggers anew.
  UPDATE pg_class c SET relhastriggers = true WHERE c.oid = found_one.tgrelid;
  PERFORM multimaster.explain_locks('{pg_trigger, pg_class}');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.fix_firing(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  one record;
BEGIN
  -- Not pg_partition_tree(), which locks what the statement has left alone.
  PERFORM multimaster.keep_from_replay(t.oid, t.tgenabled IN ('A', 'R') AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_own_rows'))) FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid
  AND NOT t.tgisinternal AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
  WHERE (t.tgenabled IN ('A', 'R') AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_own_rows')) OR coalesce(t.tgqual::pg_catalog.text LIKE '% 109 117 108 116 105 109 97 115 116 101 114 46 113 117 105 101 116 %', false)) AND t.tgrelid = ANY (ARRAY(
    WITH RECURSIVE family (member) AS (
      SELECT relation::oid UNION SELECT i.inhrelid FROM family JOIN pg_inherits i ON i.inhparent = member)
    SELECT member FROM family));
  FOR one IN
    SELECT 'TRIGGER' AS kind, t.tgname AS name, t.tgenabled AS mode FROM pg_trigger t
    WHERE t.tgrelid = relation AND t.tgenabled IN ('A', 'R') AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_own_rows')) AND t.tgisinternal AND NOT EXISTS (
  SELECT FROM pg_catalog.pg_constraint k WHERE k.oid = t.tgconstraint AND k.conrelid = t.tgrelid AND k.contype IN ('p', 'u', 'x'))
    UNION ALL
    SELECT 'RULE', r.rulename, r.ev_enabled FROM pg_rewrite r WHERE r.ev_class = relation AND r.ev_enabled IN ('A', 'R')
  LOOP
    PERFORM multimaster.execute_quietly(format('ALTER TABLE %s %s %s %I', relation,
      CASE one.mode WHEN 'A' THEN 'ENABLE' ELSE 'DISABLE' END, one.kind, one.name));
    RAISE NOTICE '% "%" of "%" does not fire where session_replication_role is "replica"', lower(one.kind), one.name, relation
      USING DETAIL = 'It fires on the node of the client, and its changes are replicated as rows.';
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_firing_on_replay(tag text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  found_one text;
BEGIN
  PERFORM multimaster.fix_all_firing();
  SELECT f.what INTO found_one FROM (
SELECT pg_catalog.format('trigger %I of table %s', t.tgname, c.oid::pg_catalog.regclass) AS what,
  pg_catalog.format('ALTER TABLE %s ENABLE TRIGGER %I', c.oid::pg_catalog.regclass, t.tgname) AS cure
FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_class c ON c.oid = t.tgrelid
WHERE t.tgenabled IN ('A', 'R') AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_own_rows')) AND t.tgisinternal AND c.relpersistence <> 't' AND NOT EXISTS (
  SELECT FROM pg_catalog.pg_constraint k WHERE k.oid = t.tgconstraint AND k.conrelid = t.tgrelid AND k.contype IN ('p', 'u', 'x'))
UNION ALL
SELECT pg_catalog.format('rule %I of table %s', r.rulename, c.oid::pg_catalog.regclass),
  pg_catalog.format('ALTER TABLE %s ENABLE RULE %I', c.oid::pg_catalog.regclass, r.rulename)
FROM pg_catalog.pg_rewrite r JOIN pg_catalog.pg_class c ON c.oid = r.ev_class
WHERE r.ev_enabled IN ('A', 'R') AND c.relpersistence <> 't'
UNION ALL
SELECT pg_catalog.format('event trigger %I', e.evtname), pg_catalog.format('ALTER EVENT TRIGGER %I ENABLE', e.evtname)
FROM pg_catalog.pg_event_trigger e WHERE e.evtenabled IN ('A', 'R') AND e.evtname NOT IN ('multimaster_04_catalogs', '_multimaster_00_catalogs', 'multimaster_05_own', '_multimaster_01_caller', '_multimaster_02_statement', '_multimaster_03_second_run', 'multimaster_05_caller', 'multimaster_10_start', 'multimaster_15_all_triggers', 'multimaster_20_rewrite', 'multimaster_30_drop_check', 'multimaster_40_drop', 'multimaster_45_own', 'multimaster_46_writing', 'multimaster_47_rows', 'multimaster_50_check', 'multimaster_55_all_triggers', 'multimaster_60_end', 'multimaster_70_subscription', 'multimaster_71_subscription')
ORDER BY 1) f LIMIT 1;
  IF NOT FOUND THEN RETURN; END IF;
  RAISE EXCEPTION '% is not supported: % fires on replay', tag, found_one
    USING ERRCODE = '0A000', DETAIL = 'Its effects would be repeated on every other node.';
END
$function$;

-- Locks only the tables that have something to be fixed: see fixExisting in install.ts.
CREATE OR REPLACE FUNCTION multimaster.fix_all_firing() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.keep_from_replay(t.oid, true) FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid
  AND NOT t.tgisinternal AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't' WHERE t.tgenabled IN ('A', 'R') AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated')) AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_own_rows')) AND NOT coalesce(t.tgqual::pg_catalog.text LIKE '% 109 117 108 116 105 109 97 115 116 101 114 46 113 117 105 101 116 %', false);
END
$function$;

-- ==== NAMES: install
-- What the schema statement in progress has made beside what it names. Indexes can be made side by side on one table; for the others the lock of the table sees to it that
-- there is only one of a name.
CREATE OR REPLACE FUNCTION multimaster.names_made() RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    -- OFFSET 0, and a subquery for each column: the planner takes the commands for hundreds, and would read whole catalogs for them.
    WITH named AS (
      SELECT coalesce((SELECT i.indrelid FROM pg_index i WHERE i.indexrelid = c.objid), c.objid) AS oid FROM pg_event_trigger_ddl_commands() c
      WHERE c.classid = 'pg_class'::regclass AND c.schema_name <> 'pg_temp'
    ), touched AS (
      SELECT t.oid, r.nspname, r.relname FROM (
        SELECT n.oid FROM named n UNION SELECT t.relid FROM named n, pg_partition_tree(n.oid) t
      ) t, LATERAL (
        SELECT (SELECT n.nspname FROM pg_namespace n WHERE n.oid = c.relnamespace), c.relname FROM pg_class c
        WHERE c.oid = t.oid AND c.relkind IN ('r', 'p', 'f', 'm') OFFSET 0
      ) r
    )
    SELECT jsonb_agg(jsonb_build_array(m.kind, t.nspname, t.relname, m.name, m.not_null)) FROM touched t, LATERAL (
      SELECT 'index' AS kind, c.relname AS name, false AS not_null FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
      WHERE i.indrelid = t.oid AND (CASE WHEN CASE WHEN age(c.xmin) > 0 THEN false
      ELSE age(c.xmin) = 0 OR age(c.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(c.xmin, c.tableoid, c.ctid) ELSE false END)
        -- CLUSTER or REINDEX inside a function rebuilds an old index on this node alone.
        AND EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND (CASE WHEN CASE WHEN age(a.xmin) > 0 THEN false
      ELSE age(a.xmin) = 0 OR age(a.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(a.xmin, a.tableoid, a.ctid) ELSE false END) OFFSET 0)
      UNION ALL
      SELECT 'constraint', k.conname, k.contype = 'n' FROM pg_constraint k
      WHERE k.conrelid = t.oid AND (CASE WHEN CASE WHEN age(k.xmin) > 0 THEN false
      ELSE age(k.xmin) = 0 OR age(k.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(k.xmin, k.tableoid, k.ctid) ELSE false END)
      UNION ALL
      SELECT 'sequence', c.relname, false FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
      WHERE d.classid = 'pg_class'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjid = t.oid AND d.refobjsubid > 0
        AND c.relkind = 'S' AND (CASE WHEN CASE WHEN age(c.xmin) > 0 THEN false
      ELSE age(c.xmin) = 0 OR age(c.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(c.xmin, c.tableoid, c.ctid) ELSE false END)
      UNION ALL
      SELECT 'statistics', s.stxname, false FROM pg_statistic_ext s WHERE s.stxrelid = t.oid AND (CASE WHEN CASE WHEN age(s.xmin) > 0 THEN false
      ELSE age(s.xmin) = 0 OR age(s.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(s.xmin, s.tableoid, s.ctid) ELSE false END)
      OFFSET 0
    ) m
  );
END
$function$;

-- Of an object that a statement has made in this transaction: what it would be called if something that is gone by now had not had the name. Waits for whoever
-- is about to have it, so that the conflict is seen.
CREATE OR REPLACE FUNCTION multimaster.take_name(kind text, schema text, relation text, wanted text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  other name;
BEGIN
  -- That of an index goes with the index.
  IF kind = 'constraint' THEN
    RETURN EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = to_regclass(format('%I.%I', schema, relation)) AND k.conname = wanted);
  END IF;
  SELECT c.relname INTO other FROM pg_class c
  WHERE starts_with(c.relname, wanted) AND substr(c.relname, length(wanted) + 1) ~ '^[0-9]+$' AND (CASE WHEN CASE WHEN age(c.xmin) > 0 THEN false
      ELSE age(c.xmin) = 0 OR age(c.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(c.xmin, c.tableoid, c.ctid) ELSE false END) AND c.oid IN (
    SELECT i.indexrelid FROM pg_index i WHERE kind = 'index' AND i.indrelid = to_regclass(format('%I.%I', schema, relation))
    UNION ALL
    SELECT d.objid FROM pg_depend d WHERE kind = 'sequence' AND c.relkind = 'S' AND d.classid = 'pg_class'::regclass
      AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0 AND d.refobjid = to_regclass(format('%I.%I', schema, relation)));
  IF NOT FOUND THEN RETURN false; END IF;
  EXECUTE format('ALTER %s %I.%I RENAME TO %I', CASE kind WHEN 'index' THEN 'INDEX' ELSE 'SEQUENCE' END, schema, other, wanted);
  RETURN true;
EXCEPTION WHEN duplicate_table OR unique_violation THEN
  RETURN false;
END
$function$;

-- On another node, after the same statement.
CREATE OR REPLACE FUNCTION multimaster.check_names(names jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  made record;
  owner regclass;
BEGIN
  -- Indexes before constraints.
  FOR made IN
    SELECT m ->> 0 AS kind, m ->> 1 AS schema, m ->> 2 AS relation, (m ->> 3)::name AS name
    FROM jsonb_array_elements(names) m
    -- NOT NULL has a name from PostgreSQL 18 on, and the origin may be newer than this server.
    WHERE (m ->> 4)::boolean IS NOT TRUE OR current_setting('server_version_num')::integer >= 180000
    ORDER BY m ->> 0 DESC
  LOOP
    owner := to_regclass(format('%I.%I', made.schema, made.relation));
    CONTINUE WHEN CASE made.kind
      WHEN 'index' THEN EXISTS (
        SELECT FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
        WHERE i.indrelid = owner AND c.relname = made.name AND (CASE WHEN CASE WHEN age(c.xmin) > 0 THEN false
      ELSE age(c.xmin) = 0 OR age(c.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(c.xmin, c.tableoid, c.ctid) ELSE false END))
      WHEN 'constraint' THEN EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = owner AND k.conname = made.name)
      WHEN 'sequence' THEN EXISTS (
        SELECT FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
        WHERE d.classid = 'pg_class'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjsubid > 0 AND c.relname = made.name
          AND d.refobjid = owner)
      ELSE EXISTS (SELECT FROM pg_statistic_ext s WHERE s.stxrelid = owner AND s.stxname = made.name)
    END;
    CONTINUE WHEN multimaster.take_name(made.kind, made.schema, made.relation, made.name);
    RAISE EXCEPTION 'could not serialize access: the name of % "%" was taken on another node', made.kind, made.name
      USING ERRCODE = '40001', DETAIL = format('It belongs to "%s"."%s".', made.schema, made.relation), HINT = 'Retry the transaction.';
  END LOOP;
END
$function$;

-- ==== UNREADABLE_TYPES: install
CREATE OR REPLACE FUNCTION multimaster.fix_unreadable(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  changes text := (
    SELECT string_agg(format('ALTER %I TYPE text USING %I::text', a.attname, a.attname), ', ') FROM pg_attribute a
    WHERE a.attrelid = relation AND a.attnum > 0 AND a.attinhcount = 0
      AND a.atttypid IN ('pg_node_tree'::regtype, 'pg_ndistinct'::regtype, 'pg_dependencies'::regtype, 'pg_mcv_list'::regtype)
  );
BEGIN
  IF changes IS NULL THEN RETURN; END IF;
  -- PostgreSQL 18 keeps this lock, and run_as() undoes the setting in which the event triggers note that.
  PERFORM multimaster.explain_locks('{pg_depend}');
  PERFORM multimaster.execute_quietly_as(multimaster.owner_of(relation), format('ALTER TABLE %s %s', relation, changes));
END
$function$;

-- ==== TEMPORARY_USE: install
-- Functions that depend on a temporary table stay on this node instead; see passing_functions().
CREATE OR REPLACE FUNCTION multimaster.refuse_temporary_use() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  use record;
BEGIN
  SELECT pg_describe_object(d.classid, d.objid, d.objsubid) AS object,
    pg_describe_object(d.refclassid, d.refobjid, 0) AS used INTO use
  FROM pg_depend s, LATERAL (
    SELECT s.classid, s.objid
    UNION ALL SELECT 'pg_type'::regclass, unnest(ARRAY[t.oid, t.typarray]) FROM pg_class c
      JOIN pg_type t ON t.oid = c.reltype
    WHERE s.classid = 'pg_class'::regclass AND c.oid = s.objid
  ) o (catalog, object), LATERAL (
    SELECT x.* FROM pg_depend x
    WHERE x.refclassid = o.catalog AND x.refobjid = o.object AND x.deptype = 'n' AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END)
      AND x.classid = ANY (
        '{pg_class,pg_type,pg_attrdef,pg_constraint,pg_policy,pg_rewrite,pg_trigger}'::regclass[]::oid[])
    OFFSET 0
  ) d
  WHERE s.refclassid = 'pg_namespace'::regclass AND s.refobjid = pg_my_temp_schema()
    AND NOT multimaster.is_temporary(d.classid, d.objid, (pg_identify_object(d.classid, d.objid, 0)).schema);
  IF FOUND THEN
    RAISE feature_not_supported USING
      MESSAGE = 'a permanent object cannot depend on a temporary one in a coordinated database',
      DETAIL = format('%s would depend on %s, which the other nodes do not have.', use.object, use.used),
      HINT = 'Create both as permanent objects, or both as temporary ones.';
  END IF;
END
$function$;

-- The names of the session's temporary relations that occur in a text; null if there are none.
CREATE OR REPLACE FUNCTION multimaster.temporary_names(source text) RETURNS name[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT array_agg(c.relname) FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
  WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = pg_my_temp_schema()
    AND d.classid = 'pg_class'::regclass
    AND strpos(lower(source), lower(replace(c.relname, '"', '""'))) > 0
$function$;

-- Whether a text has LIKE with the name of a temporary table.
CREATE OR REPLACE FUNCTION multimaster.copies_temporary(source text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM unnest(multimaster.temporary_names(source)) t (name),
      regexp_matches(source, '[(,]\s*like\s+(?:pg_temp\w*\.)?((?:"(?:[^"]|"")*"|[^\s."(),;]+))(?=[\s,)])', 'gi') m
    WHERE lower(m[1]) = t.name OR m[1] = '"' || replace(t.name, '"', '""') || '"')
$function$;

-- ==== EXTENSIONS: install
-- pg_repack swaps the files of a table on its own node, which schema-digest.ts refuses. This stops it at its first
-- step.
CREATE OR REPLACE FUNCTION multimaster.refuse_repack() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_repack') THEN RETURN; END IF;
  IF EXISTS (SELECT FROM pg_event_trigger_ddl_commands() c WHERE c.schema_name = 'repack' AND NOT c.in_extension) THEN
    RAISE feature_not_supported USING MESSAGE = 'pg_repack is not supported in a coordinated database',
      DETAIL = 'It would replace the table on one node only.',
      HINT = 'Use VACUUM FULL, CLUSTER or REINDEX CONCURRENTLY.';
  END IF;
END
$function$;

-- On replay. The scheduler reads its jobs again when the cache entry of their table is invalidated.
CREATE OR REPLACE FUNCTION multimaster.reload_cron_jobs() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_class SET relname = relname WHERE oid = to_regclass('"cron"."job"') AND EXISTS (SELECT FROM pg_extension e WHERE e.extname = 'pg_cron')
$function$;

-- ==== DDL: install
CREATE TABLE IF NOT EXISTS multimaster.statement (id uuid PRIMARY KEY, body text NOT NULL);
COMMENT ON TABLE multimaster.statement IS 'Schema statements inside functions and the like, for a moment, on their way to the other nodes.';

CREATE OR REPLACE FUNCTION multimaster.refuse_nested(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.refuse_bypass(tag);
  RAISE EXCEPTION '% is not supported here', tag
    USING ERRCODE = '0A000', DETAIL = 'It cannot be replicated, because it bypassed the proxy or its text is unknown.',
      HINT = 'Send it through the proxy as a separate statement.';
END
$function$;

-- As whom, and with which settings, an unannounced statement runs. Must not be SECURITY DEFINER, nor SET anything. It fires just
-- before the trigger that reads what it leaves, so that nothing made by hand gets there.
CREATE OR REPLACE FUNCTION multimaster.on_ddl_caller() RETURNS event_trigger
LANGUAGE plpgsql AS $function$
BEGIN
  IF tg_event OPERATOR(pg_catalog.=) 'ddl_command_start' AND tg_tag OPERATOR(pg_catalog.~) '^(CREATE|ALTER) EXTENSION$' OR tg_event OPERATOR(pg_catalog.<>) 'ddl_command_start' AND pg_catalog."right"(pg_catalog.current_setting('multimaster.ddl_stack', true), 1) OPERATOR(pg_catalog.~) '[udm]' THEN
    PERFORM pg_catalog.set_config('multimaster.ddl_caller', pg_catalog.jsonb_build_object(
      'role', current_user, 'sessionRole', session_user, 'settings', (
        SELECT pg_catalog.jsonb_object_agg(s.name, s.setting) FROM pg_catalog.pg_settings s
        WHERE s.name OPERATOR(pg_catalog.=) ANY ('{search_path,standard_conforming_strings,backslash_quote,array_nulls,transform_null_equals,xmloption,DateStyle,IntervalStyle,TimeZone,timezone_abbreviations,lc_monetary,lc_numeric,lc_time,default_table_access_method,default_toast_compression,default_text_search_config,password_encryption,default_tablespace,check_function_bodies,allow_system_table_mods,allow_in_place_tablespaces,row_security,bytea_output,extra_float_digits,quote_all_identifiers,xmlbinary,composite_type_mismatch,createrole_self_grant,icu_validation_level,scram_iterations,multimaster.sequences}'::pg_catalog.text[])
      ) OPERATOR(pg_catalog.||) pg_catalog.jsonb_build_object(
        'multimaster.sequences', coalesce(pg_catalog.current_setting('multimaster.sequences', true), '')
      ))::pg_catalog.text, true);
  END IF;
END
$function$;

-- On its way to the other nodes: the decoder finds it in the WAL.
CREATE OR REPLACE FUNCTION multimaster.write_statement(body jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told uuid := gen_random_uuid();
BEGIN
  PERFORM multimaster.note_roles((body - 'settings')::text);
  INSERT INTO multimaster.statement VALUES (told, body);
  DELETE FROM multimaster.statement WHERE id = told;
END
$function$;

-- Tells the other nodes of a statement by the call stack that it stands in. A text with several statements is told once for each of
-- them, with its number among those that this text has run.
CREATE OR REPLACE FUNCTION multimaster.tell_statement(tag text, stack text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  called text := substr(stack, strpos(stack, E'\n') + 1);
  body jsonb := current_setting('multimaster.ddl_caller')::jsonb || jsonb_build_object('tag', tag, 'stack', called);
  sources text[];
  texts jsonb := coalesce(nullif(multimaster.get_sealed('ddl_texts', transaction_timestamp()), ''), '{}')::jsonb;
  -- For a statement that is written here, and not by the client.
  described jsonb := jsonb_set(body, '{settings,standard_conforming_strings}', '"on"');
BEGIN
  IF current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN
    PERFORM multimaster.refuse_nested(tag);
  END IF;
  -- It may name a role that the same function has made.
  IF multimaster.changed_shared_objects(NULL) THEN PERFORM multimaster.tell_shared_objects(); END IF;
  IF tag = 'IMPORT FOREIGN SCHEMA' THEN
    PERFORM multimaster.write_statement(described || jsonb_build_object('number', 0, 'stack', format('SQL statement "%s"', multimaster.describe_foreign_table(c.objid))))
    FROM pg_event_trigger_ddl_commands() c WHERE c.command_tag = 'CREATE FOREIGN TABLE';
    RETURN;
  END IF;
  IF called ~ '^SQL function "[^\n]*" statement \d+(\n|$)' THEN
    SELECT array_agg(DISTINCT p.prosrc) INTO sources FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
    WHERE l.lanname = 'sql' AND p.proname = substring(called FROM '^SQL function "([^\n]*)" statement');
  END IF;
  -- A table that is made like a temporary one. At the top level it comes without a call stack.
  IF tag = 'CREATE TABLE' AND (strpos(stack, E'\n') = 0 OR multimaster.copies_temporary(concat(called, sources[1])))
  THEN
    PERFORM multimaster.write_statement(
      described || jsonb_build_object('number', 0, 'stack', format('SQL statement "%s"', p.statement)))
    FROM multimaster.describe_with_parts(
      (SELECT c.objid FROM pg_event_trigger_ddl_commands() c WHERE c.command_tag = 'CREATE TABLE')) p ORDER BY p.step;
    RETURN;
  END IF;
  IF tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN
    SELECT described || jsonb_build_object('stack', format('SQL statement "%s"', multimaster.describe_table(c.objid))) INTO body
    FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_class'::regclass AND c.object_type = 'table';
  ELSIF strpos(stack, E'\n') = 0 THEN
    PERFORM multimaster.refuse_nested(tag);
  ELSIF cardinality(sources) = 1 THEN
    body := body || jsonb_build_object('source', sources[1]);
  ELSIF called !~ '^SQL statement "' THEN
    PERFORM multimaster.refuse_nested(tag);
  END IF;
  -- No command tells whose privileges these were.
  IF tag IN ('GRANT', 'REVOKE') THEN
    body := body || jsonb_build_object('temporary', multimaster.temporary_names(concat(called, sources[1])));
  END IF;
  IF tag ~ '^(CREATE|ALTER) .*TABLE$' AND concat(called, sources[1]) ~* 'partition' THEN
    -- The bound becomes a part of the client's text.
    body := body || jsonb_build_object('bound', replace(multimaster.new_bound(tag), chr(92),
      repeat(chr(92), CASE body #>> '{settings,standard_conforming_strings}' WHEN 'off' THEN 2 ELSE 1 END)));
  END IF;
  PERFORM multimaster.write_statement(body || jsonb_build_object('number', coalesce((texts -> md5(called))::int, 0)));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_ddl_start() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' AS $function$
DECLARE
  stack text := multimaster.get_sealed('ddl_stack', statement_timestamp());
  state text := 'u';
  called text;
  context text := '';
  is_nested boolean;
  of_temporary text;
BEGIN
  GET DIAGNOSTICS called = PG_CONTEXT;
  is_nested := called ~ '^[^\n]*\n(?!unnamed portal |portal ")';
  IF NOT is_nested THEN of_temporary := current_setting('multimaster.of_temporary', true); END IF;
  IF tg_tag = 'CREATE VIEW' THEN PERFORM multimaster.allow_in_view_workshop(true); END IF;
  IF is_nested AND called ~* '\mcreate\s+(or\s+replace\s+)?((global|local)\s+)?temp(orary)?\M' THEN PERFORM multimaster.mark_own_kind(); END IF;
  IF tg_tag = 'IMPORT FOREIGN SCHEMA' THEN PERFORM set_config('multimaster.touches_own', 'on', true); END IF;
  IF NOT is_nested AND current_setting('multimaster.ddl', true) <> '' THEN
    PERFORM set_config('multimaster.ddl', '', true);
    state := CASE WHEN tg_tag OPERATOR(pg_catalog.~) '^(CREATE|ALTER) EXTENSION$' THEN 'e' ELSE 'a' END;
  ELSIF right(stack, 1) = 'e' THEN
    state := 'e';
  ELSIF NOT multimaster.is_active() OR tg_tag IN ('REINDEX', 'CLUSTER', 'VACUUM', 'ANALYZE') THEN
    state := 'a';
  -- No command tells whose privileges, statistics or rules these were.
  ELSIF tg_tag IN ('GRANT', 'REVOKE', 'DROP STATISTICS', 'DROP RULE') AND of_temporary = 'on' THEN
    state := 'a';
  ELSIF tg_tag IN ('GRANT', 'REVOKE', 'DROP STATISTICS') AND of_temporary = 'some' THEN
    RAISE EXCEPTION 'temporary and permanent tables cannot be named by one % here', tg_tag
      USING ERRCODE = '0A000', DETAIL = 'The other nodes have no such temporary objects.', HINT = 'Use two statements.';
  ELSE
    PERFORM multimaster.tell_owners();
    -- Nobody could tell any more when they are gone.
    IF tg_tag ~ '^DROP (FUNCTION|PROCEDURE|ROUTINE)$' AND pg_my_temp_schema() <> 0 THEN
      PERFORM multimaster.set_sealed('passing_functions', statement_timestamp(), ARRAY(SELECT p.function FROM multimaster.passing_functions() p)::text);
    END IF;
    -- For second-run.ts; without the line of this function.
    context := coalesce(substring(called FROM '\n.*'), '');
    IF tg_tag OPERATOR(pg_catalog.~) '^(CREATE|ALTER) EXTENSION$' THEN
      state := 'e';
      PERFORM multimaster.tell_statement(tg_tag, called);
    END IF;
  END IF;
  PERFORM set_config('multimaster.of_temporary', '', true);
  PERFORM set_config('multimaster.ddl_context', context, true);
  PERFORM multimaster.set_sealed('ddl_stack', statement_timestamp(), stack || state);
END
$function$;

-- Functions that take or give the row type of a temporary table, or name it in a body that PostgreSQL parses at once (BEGIN ATOMIC). They go with it, whatever their schema, so no other node has them.
CREATE OR REPLACE FUNCTION multimaster.passing_functions() RETURNS TABLE (function oid, relation oid)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT d.objid, t.typrelid FROM pg_depend s JOIN pg_class c ON s.classid = 'pg_class'::regclass AND c.oid = s.objid JOIN pg_type t ON t.oid = c.reltype
    CROSS JOIN LATERAL (VALUES ('pg_type'::regclass, t.oid), ('pg_type', t.typarray), ('pg_class', c.oid)) used (catalog, object)
    JOIN pg_depend d ON d.refclassid = used.catalog AND d.refobjid = used.object AND d.classid = 'pg_proc'::regclass
  WHERE s.refclassid = 'pg_namespace'::regclass AND s.refobjid = pg_my_temp_schema()
$function$;

-- The schema in which the session is creating a temporary view (temporary-tables.ts), or null.
CREATE OR REPLACE FUNCTION multimaster.view_workshop() RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (SELECT n.oid FROM pg_namespace n JOIN pg_authid r ON r.oid = n.nspowner
    WHERE n.nspname = ('pgmm_views_' || pg_backend_pid())::name AND r.rolsuper);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.is_temporary(catalog oid, object oid, schema text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT coalesce(schema = 'pg_temp' OR to_regnamespace(quote_ident(schema)) IN (pg_my_temp_schema(), multimaster.view_workshop()) OR (
    SELECT c.relpersistence = 't' OR c.relnamespace IN (pg_my_temp_schema(), multimaster.view_workshop()) FROM pg_class c
    WHERE c.oid = CASE catalog
      WHEN 'pg_trigger'::regclass THEN (SELECT tgrelid FROM pg_trigger WHERE oid = object)
      WHEN 'pg_rewrite'::regclass THEN (SELECT ev_class FROM pg_rewrite WHERE oid = object)
      WHEN 'pg_proc'::regclass THEN (SELECT min(p.relation) FROM multimaster.passing_functions() p WHERE p.function = object)
      WHEN 'pg_attrdef'::regclass THEN (SELECT adrelid FROM pg_attrdef WHERE oid = object)
      WHEN 'pg_policy'::regclass THEN (SELECT polrelid FROM pg_policy WHERE oid = object)
      WHEN 'pg_statistic_ext'::regclass THEN (SELECT stxrelid FROM pg_statistic_ext WHERE oid = object)
    END
  ), false)
$function$;

-- Before anybody else's trigger of this event, which may run statements that build on this one.
CREATE OR REPLACE FUNCTION multimaster.on_ddl_statement() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' AS $function$
DECLARE
  state text;
  called text;
BEGIN
  -- The schema was renamed, which on_own_check() refuses.
  IF to_regnamespace('multimaster') IS NULL THEN RETURN; END IF;
  state := right(multimaster.get_sealed('ddl_stack', statement_timestamp()), 1);
  IF state = 'e' THEN RETURN; END IF;
  GET DIAGNOSTICS called = PG_CONTEXT;
  IF tg_tag = 'CREATE VIEW' THEN PERFORM multimaster.allow_in_view_workshop(false); END IF;
  IF state IN ('a', '') THEN
    -- The statement has run a function that cleared the stack, or restored that of an announced statement.
    IF (CASE WHEN called ~ '^[^\n]*\n(?!unnamed portal |portal ")' THEN tg_tag <> 'REINDEX' ELSE state = '' AND NOT tg_tag ~ '^((CREATE|DROP) INDEX|ALTER TABLE|REINDEX|(CREATE|ALTER) EXTENSION)$' END) THEN
      IF multimaster.is_active() THEN PERFORM multimaster.refuse_nested(tg_tag); END IF;
    END IF;
    RETURN;
  END IF;
  -- It has used temporary tables, of which no event trigger hears.
  IF tg_tag = 'REFRESH MATERIALIZED VIEW' AND called ~* '\mconcurrently\M|\nSQL function' THEN
    PERFORM multimaster.mark_own_kind();
  END IF;
  IF tg_tag IN ('CREATE VIEW', 'CREATE MATERIALIZED VIEW') THEN
    PERFORM multimaster.place_view(c.objid) FROM pg_event_trigger_ddl_commands() c WHERE c.object_type IN ('view', 'materialized view');
  END IF;
  IF state = 'm' THEN
    PERFORM multimaster.tell_statement(tg_tag, format(E'\nSQL statement "%s"', current_setting('multimaster.dropped')));
  -- No command tells what DROP OWNED does beside dropping.
  ELSIF state = 'd' OR tg_tag = 'DROP OWNED' OR EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c
    WHERE lower(c.object_type) <> 'large object' AND NOT multimaster.is_temporary(c.classid, c.objid, c.schema_name)
  ) THEN
    PERFORM multimaster.tell_statement(tg_tag, called);
  ELSIF EXISTS (SELECT FROM pg_event_trigger_ddl_commands() c WHERE lower(c.object_type) = 'large object') THEN
    PERFORM multimaster.note_large_object(tg_tag, c.objid) FROM pg_event_trigger_ddl_commands() c;
  ELSE
    PERFORM set_config('multimaster.has_temporary', 'on', false);
    IF tg_tag = 'CREATE VIEW' THEN PERFORM set_config('multimaster.made_view', 'on', true); END IF;
    IF EXISTS (
      SELECT FROM pg_event_trigger_ddl_commands() c LEFT JOIN pg_class r ON c.classid = 'pg_class'::regclass AND r.oid = c.objid
      WHERE c.schema_name = 'pg_temp' AND coalesce(r.relpersistence, 't') = 't'
        -- Those of temporary-functions.ts can be prepared.
        AND called !~ 'multimaster\.create_temporary_function'
    ) THEN
      -- See held.ts.
      PERFORM multimaster.mark_own_kind(), set_config('multimaster.touches_own', 'on', true);
    END IF;
    PERFORM multimaster.refuse_mixed(c.objid) FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_class'::regclass;
  END IF;
  PERFORM multimaster.count_statement(called);
END
$function$;

-- How many statements a text has run by now in this transaction, where it may have several. What a savepoint takes back is not counted.
CREATE OR REPLACE FUNCTION multimaster.count_statement(stack text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  called text := substr(stack, strpos(stack, E'\n') + 1);
  texts jsonb;
BEGIN
  IF called !~ '^SQL statement "[^;]*;\s*[^\s"]' THEN RETURN; END IF;
  texts := coalesce(nullif(multimaster.get_sealed('ddl_texts', transaction_timestamp()), ''), '{}')::jsonb;
  texts := texts || jsonb_build_object(md5(called), coalesce((texts -> md5(called))::int, 0) + 1);
  PERFORM multimaster.set_sealed('ddl_texts', transaction_timestamp(), texts::text);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_ddl_check() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  stack text := multimaster.get_sealed('ddl_stack', statement_timestamp());
  relation oid;
BEGIN
  PERFORM multimaster.note_owners();
  -- Empty after a statement that commits on its way, such as CREATE INDEX CONCURRENTLY; those can't be nested.
  IF stack = '' THEN RETURN; END IF;
  PERFORM multimaster.set_sealed('ddl_stack', statement_timestamp(), left(stack, -1));
  IF tg_tag = 'ALTER TABLE' THEN
    FOR relation IN
      SELECT DISTINCT c.objid FROM pg_event_trigger_ddl_commands() c
      WHERE c.classid = 'pg_class'::regclass AND c.object_type = 'table' AND c.schema_name <> 'pg_temp'
    LOOP
      PERFORM multimaster.check_stored_defaults(relation);
    END LOOP;
  ELSIF tg_tag = 'ALTER TYPE' THEN
    PERFORM multimaster.check_stored_defaults(typed.oid)
    FROM pg_event_trigger_ddl_commands() c JOIN pg_class t ON t.oid = c.objid JOIN pg_class typed ON typed.reloftype = t.reltype
    WHERE c.object_type = 'composite type';
  ELSIF tg_tag IN ('CREATE DOMAIN', 'ALTER DOMAIN') THEN
    PERFORM multimaster.check_domain_default(c.objid::regtype) FROM pg_event_trigger_ddl_commands() c
    WHERE c.classid = 'pg_type'::regclass;
  ELSIF tg_tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN
    PERFORM multimaster.refuse_firing_on_replay(tg_tag);
    -- The proxy says it of what it announced.
    PERFORM pg_logical_emit_message(true, 'pgmm:end', '');
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_drop_check() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  stack text := multimaster.get_sealed('ddl_stack', statement_timestamp());
  permanent text;
  has_temporary boolean;
  passing oid[] := coalesce(nullif(multimaster.get_sealed('passing_functions', statement_timestamp()), ''), '{}');
BEGIN
  IF pg_my_temp_schema() <> 0 THEN
    -- Locks the temporary schema, which is how parking_obstacle() learns of the dropped object.
    PERFORM pg_get_object_address('schema', ARRAY[pg_my_temp_schema()::regnamespace::text], '{}')
    FROM pg_event_trigger_dropped_objects() d WHERE d.is_temporary LIMIT 1;
  END IF;
  IF right(stack, 1) <> 'u' THEN RETURN; END IF;
  SELECT string_agg(d.object_identity, ', ') FILTER (WHERE NOT t.passes), bool_or(t.passes) INTO permanent, has_temporary
  FROM pg_event_trigger_dropped_objects() d, LATERAL (SELECT d.is_temporary OR d.classid = 'pg_proc'::regclass
    AND d.objid = ANY (passing)) t (passes)
  WHERE d.original;
  IF has_temporary AND tg_tag !~ '^DROP (TABLE|VIEW|SEQUENCE|INDEX|TRIGGER|POLICY)$' THEN PERFORM set_config('multimaster.touches_own', 'on', true); END IF;
  IF permanent IS NULL THEN RETURN; END IF;
  -- DROP OWNED names none of them.
  IF has_temporary AND tg_tag <> 'DROP OWNED' THEN
    PERFORM set_config('multimaster.dropped',
      concat(tg_tag, ' ', permanent, CASE WHEN current_query() ~* '\mcascade\M' THEN ' CASCADE' END), true);
    stack := left(stack, -1) || 'm';
  ELSE
    stack := left(stack, -1) || 'd';
  END IF;
  PERFORM multimaster.set_sealed('ddl_stack', statement_timestamp(), stack);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_ddl_end() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  touched record;
  names jsonb;
BEGIN
  -- This comes first, because any role can change the next setting.
  IF tg_tag IN ('CREATE INDEX', 'CREATE STATISTICS', 'ALTER SCHEMA', 'ALTER TYPE', 'ALTER EXTENSION') THEN
    PERFORM multimaster.exclude_lockers(tg_tag);
  END IF;
  IF current_setting('multimaster.quiet', true) = 'on' THEN
    IF NOT multimaster.is_origin() THEN RETURN; END IF;
    -- Any role can set it, so with triggers on it counts for temporary objects only.
    IF NOT EXISTS (
      SELECT FROM pg_event_trigger_ddl_commands() c WHERE NOT multimaster.is_temporary(c.classid, c.objid, c.schema_name)
    ) THEN RETURN; END IF;
  END IF;
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  -- A client's session that fires no triggers: nobody would tell the other nodes.
  IF NOT multimaster.is_origin() AND current_setting('multimaster.proxy', true) = 'on' AND coalesce(current_setting('multimaster.ddl', true), '') = '' THEN
    PERFORM multimaster.refuse_nested(tg_tag);
  END IF;
  -- What the script of an extension makes has names that are written there.
  IF multimaster.is_origin() AND right(current_setting('multimaster.ddl_stack', true), 1) IS DISTINCT FROM 'e' THEN
    IF (pg_catalog.current_setting('multimaster.has_temporary', true) IS NOT NULL) THEN
      PERFORM multimaster.refuse_temporary_parent(r.oid) FROM pg_event_trigger_ddl_commands() c
        JOIN pg_class r ON r.oid = c.objid
      WHERE c.classid = r.tableoid AND r.relkind = 'r' AND r.relnamespace <> pg_my_temp_schema();
      PERFORM multimaster.refuse_temporary_use();
    END IF;
    IF tg_tag LIKE 'CREATE %' THEN PERFORM multimaster.refuse_repack(); END IF;
    names := multimaster.names_made();
    IF names IS NOT NULL THEN
      PERFORM pg_logical_emit_message(true, 'pgmm:names', multimaster.to_utf8(names::text));
    END IF;
  END IF;
  IF tg_tag ~ '^ALTER .*(TABLE|VIEW)$' THEN
    PERFORM multimaster.fix_firing(c.objid) FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_class'::regclass;
  END IF;
  -- The decoder of PostgreSQL 15 goes on calling tables by the old name of their schema (pgoutput does not look at pg_namespace before 16),
  -- until the publication changes: then it describes every table anew.
  IF tg_tag = 'ALTER SCHEMA' AND current_setting('server_version_num')::int < 160000 THEN
    UPDATE pg_publication SET pubname = pubname WHERE pubname = 'pgmm';
    PERFORM multimaster.explain_locks('{pg_publication}');
  END IF;
  FOR touched IN
    -- A subquery for each: the planner takes the commands for hundreds, and would read all of pg_class.
    SELECT o.objid::regclass AS relation, (
      SELECT r.relkind FROM pg_class r
      WHERE r.oid = o.objid AND r.relkind IN ('r', 'p', 'S') AND r.relpersistence <> 't' AND r.relnamespace <> pg_my_temp_schema()
        -- An upgrade must not alter the proxy's own tables: prepared transactions may hold locks on them.
        AND r.relnamespace <> 'multimaster'::regnamespace
    ) AS relkind
    FROM (
      SELECT c.objid FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_class'::regclass
      UNION
      SELECT t.relid FROM pg_event_trigger_ddl_commands() c, pg_partition_tree(c.objid) t
      WHERE c.classid = 'pg_class'::regclass AND c.object_type = 'table' AND t.isleaf
    ) o
  LOOP
    CONTINUE WHEN touched.relkind IS NULL;
    IF touched.relkind = 'S' THEN
      PERFORM multimaster.align_sequence(touched.relation);
    ELSE
      IF touched.relkind = 'r' THEN
        PERFORM multimaster.fix_unreadable(touched.relation);
        PERFORM multimaster.fix_identity(touched.relation), multimaster.fix_deferrable(touched.relation);
        PERFORM multimaster.fix_generated(touched.relation), multimaster.fix_exact(touched.relation);
      END IF;
      PERFORM multimaster.fix_guard(touched.relation);
    END IF;
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_drop() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  dropped record;
  relation regclass;
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  -- For catalog-writes.ts: DROP INDEX CONCURRENTLY has begun in an earlier transaction.
  IF tg_tag = 'DROP INDEX' THEN PERFORM FROM multimaster.begun; END IF;
  FOR dropped IN
    SELECT d.classid, d.objid, d.object_type, d.address_names FROM pg_event_trigger_dropped_objects() d
    WHERE NOT d.is_temporary AND d.object_type IN ('table', 'sequence', 'table constraint')
  LOOP
    IF dropped.object_type = 'table' THEN
      DELETE FROM multimaster.identity k WHERE k.relation = dropped.objid;
    ELSIF dropped.object_type = 'sequence' THEN
      DELETE FROM multimaster.sequence k WHERE k.sequence = dropped.objid;
      DELETE FROM multimaster.sequence_run k WHERE k.sequence = dropped.objid;
      DELETE FROM multimaster.sequence_block k WHERE k.sequence = dropped.objid;
    ELSE
      -- A primary key can go with a type or a function, in which case no command names the table.
      relation := to_regclass(format('%I.%I', dropped.address_names[1], dropped.address_names[2]));
      IF relation IS NOT NULL THEN PERFORM multimaster.fix_identity(relation); END IF;
    END IF;
  END LOOP;
  IF tg_tag = 'DROP INDEX' THEN
    -- It may have been a table's replica identity, and nothing says whose.
    PERFORM multimaster.fix_identity(c.oid) FROM pg_class c WHERE c.relreplident = 'i' AND c.relpersistence = 'p'
      AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisreplident);
  END IF;
END
$function$;

-- ==== IMPORTED_TABLES: install
CREATE OR REPLACE FUNCTION multimaster.describe_options(options text[]) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT ' OPTIONS (' || string_agg(format('%I %L', option_name, option_value), ', ') || ')' FROM pg_options_to_table(options)
$function$;

CREATE OR REPLACE FUNCTION multimaster.describe_foreign_table(relation regclass) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT format('CREATE FOREIGN TABLE %s (%s) SERVER %I%s', relation, multimaster.describe_columns(relation), s.srvname, multimaster.describe_options(f.ftoptions))
    FROM pg_foreign_table f JOIN pg_foreign_server s ON s.oid = f.ftserver WHERE f.ftrelid = relation);
END
$function$;

-- ==== SUBSCRIPTIONS: install
CREATE TABLE IF NOT EXISTS multimaster.subscription (
  key text PRIMARY KEY,
  name name NOT NULL,
  id oid,
  enabled boolean NOT NULL DEFAULT false,
  tables jsonb NOT NULL DEFAULT '{}'
);
COMMENT ON COLUMN multimaster.subscription.id IS 'This node''s own, and right only during ALTER SUBSCRIPTION, which may change the name.';
COMMENT ON COLUMN multimaster.subscription.tables IS 'For each table the "part" under which its copy is noted; null without copy_data.';

-- Apart from the definition, so that ALTER SUBSCRIPTION has no conflict with the rows that come in.
CREATE TABLE IF NOT EXISTS multimaster.subscription_progress (
  key text,
  part text,
  position pg_lsn NOT NULL,
  PRIMARY KEY (key, part)
);
COMMENT ON TABLE multimaster.subscription_progress IS 'What the publisher has committed before "position" is here: of one table, or of all where "part" is empty.';

CREATE OR REPLACE VIEW multimaster.subscriptions AS
SELECT k.name, k.enabled,
  (SELECT p.position FROM multimaster.subscription_progress p WHERE p.key = k.key AND p.part = '') AS applied_lsn,
  ARRAY(SELECT t.key FROM jsonb_each_text(k.tables) t WHERE t.value IS NOT NULL AND NOT EXISTS (
    SELECT FROM multimaster.subscription_progress p WHERE p.key = k.key AND p.part = t.value) ORDER BY 1) AS tables_to_copy
FROM multimaster.subscription k JOIN pg_subscription s ON s.subname = k.name AND s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database());

-- In the place of pg_subscription.subenabled (sql/enabled-subscriptions.ts).
CREATE OR REPLACE FUNCTION multimaster.is_enabled(subscription oid, subenabled boolean) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT is_enabled.subenabled OR EXISTS (
    SELECT FROM multimaster.subscription k JOIN pg_subscription s ON s.subname = k.name AND s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
    WHERE s.oid = is_enabled.subscription AND k.enabled)
$function$;

-- See subscriptions/definition.ts. Null where there is none of this name.
CREATE OR REPLACE FUNCTION multimaster.subscription_definition(wanted text) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT jsonb_build_object('name', s.subname, 'conninfo', s.subconninfo, 'slot', s.subslotname,
    'publications', s.subpublications, 'skip', s.subskiplsn, 'disablesOnError', s.subdisableonerr,
    'origin', coalesce(to_jsonb(s) ->> 'suborigin', 'any'), 'isOfSuperuser', r.rolsuper,
    'serverVersion', current_setting('server_version_num')::int,
    'key', k.key, 'enabled', coalesce(k.enabled, false), 'tables', coalesce(k.tables, '{}'))
  FROM pg_subscription s JOIN pg_roles r ON r.oid = s.subowner LEFT JOIN multimaster.subscription k ON k.name = s.subname
  WHERE s.subname = wanted AND s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
$function$;

-- From here on it may be enabled. Without "published" its tables stay as they are.
CREATE OR REPLACE FUNCTION multimaster.take_subscription(taken text, new_key text, published jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- A lock of the cluster's, as every node runs this: two nodes must not give one subscription two keys.
  UPDATE pg_subscription s SET subname = s.subname WHERE s.subname = taken AND s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database());
  INSERT INTO multimaster.subscription (key, name)
  SELECT new_key, taken WHERE NOT EXISTS (SELECT FROM multimaster.subscription k WHERE k.name = taken);
  UPDATE multimaster.subscription k
  SET tables = (SELECT coalesce(jsonb_object_agg(t.key, coalesce(k.tables -> t.key, t.value)), '{}') FROM jsonb_each(published) t)
  WHERE k.name = taken AND published IS NOT NULL;
END
$function$;

-- Before a client's ENABLE in a transaction block. Where the client may not enable it, PostgreSQL refuses that next.
CREATE OR REPLACE FUNCTION multimaster.take_subscription_everywhere(taken name) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.run_for_origin(format('SELECT multimaster.take_subscription(%L, %L, NULL)', taken, gen_random_uuid()))
  FROM pg_subscription s JOIN pg_roles r ON r.oid = s.subowner
  WHERE s.subname = taken AND s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()) AND r.rolsuper AND NOT EXISTS (SELECT FROM multimaster.subscription k WHERE k.name = taken)
    AND pg_has_role(CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END, r.oid, 'USAGE');
END
$function$;

-- In the transaction that brings the rows. Of two nodes that would bring the same ones, one fails here.
CREATE OR REPLACE FUNCTION multimaster.advance_subscription(its_key text, its_part text, before pg_lsn, after pg_lsn) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  INSERT INTO multimaster.subscription_progress AS p VALUES (its_key, its_part, after)
  ON CONFLICT (key, part) DO UPDATE SET position = after WHERE p.position = before;
  IF NOT FOUND THEN RAISE EXCEPTION 'another node has applied these changes' USING ERRCODE = 'serialization_failure'; END IF;
END
$function$;

-- Before and after a schema statement. As in PostgreSQL, a subscription's state belongs to the local relation: it takes
-- a new name along, and ends with the table. The setting has the object ids that the names meant at the last call.
CREATE OR REPLACE FUNCTION multimaster.follow_subscribed_tables() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  ids jsonb;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_subscription s WHERE s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())) THEN RETURN; END IF;
  ids := nullif(multimaster.get_sealed('subscribed', transaction_timestamp()), '');
  UPDATE multimaster.subscription k SET tables = f.tables FROM (
    SELECT s.key, coalesce(jsonb_object_agg(m.name, t.value) FILTER (WHERE m.name IS NOT NULL), '{}') AS tables
    FROM multimaster.subscription s, jsonb_each(s.tables) t, LATERAL (
      SELECT CASE WHEN ids ->> t.key IS NULL THEN t.key ELSE (
        SELECT format('"%s"."%s"', replace(n.nspname, '"', '""'), replace(c.relname, '"', '""'))
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = (ids ->> t.key)::oid) END
    ) m (name) GROUP BY s.key
  ) f WHERE f.key = k.key AND f.tables <> k.tables;
  SELECT jsonb_object_agg(t.name, to_regclass(t.name)::oid) INTO ids
  FROM multimaster.subscription s, jsonb_object_keys(s.tables) t (name);
  PERFORM multimaster.set_sealed('subscribed', transaction_timestamp(), coalesce(ids::text, ''));
END
$function$;

-- ALTER SUBSCRIPTION finds them as the user has left them, so PostgreSQL judges it as on one server. Its launcher sees only what is committed.
CREATE OR REPLACE FUNCTION multimaster.on_subscription() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- See job-guard.ts. It has no event trigger of its own, because an older proxy does not start beside an unknown one.
  IF tg_event = 'ddl_command_start' AND current_setting('multimaster.job_guard', true) <> '' THEN
    PERFORM multimaster.check_job_guard();
  END IF;
  IF tg_tag ~ '^(DROP|ALTER (TABLE|SCHEMA|INDEX)$)' AND to_regnamespace('multimaster') IS NOT NULL THEN
    PERFORM multimaster.follow_subscribed_tables();
  END IF;
  IF tg_tag NOT LIKE '% SUBSCRIPTION' THEN RETURN; END IF;
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  IF tg_event = 'ddl_command_start' THEN
    DELETE FROM multimaster.subscription k WHERE NOT EXISTS (SELECT FROM pg_subscription s WHERE s.subname = k.name AND s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()));
    DELETE FROM multimaster.subscription_progress p WHERE NOT EXISTS (SELECT FROM multimaster.subscription k WHERE k.key = p.key);
    IF tg_tag <> 'ALTER SUBSCRIPTION' THEN RETURN; END IF;
    UPDATE multimaster.subscription k SET id = s.oid FROM pg_subscription s WHERE s.subname = k.name AND s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database());
    UPDATE pg_subscription s SET subenabled = true FROM multimaster.subscription k WHERE s.oid = k.id AND k.enabled;
    RETURN;
  END IF;
  IF tg_tag = 'ALTER SUBSCRIPTION' THEN
    UPDATE multimaster.subscription k SET (name, enabled) = (s.subname, s.subenabled) FROM pg_subscription s WHERE s.oid = k.id;
    UPDATE pg_subscription s SET subenabled = false FROM multimaster.subscription k WHERE s.oid = k.id AND k.enabled;
  END IF;
  IF EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c JOIN pg_subscription s ON s.oid = c.objid
    WHERE s.subenabled OR tg_tag = 'CREATE SUBSCRIPTION' AND EXISTS (SELECT FROM pg_subscription_rel r WHERE r.srsubid = s.oid)
  ) THEN
    RAISE EXCEPTION 'a subscription cannot be started inside a transaction block or a function' USING ERRCODE = 'feature_not_supported',
      HINT = 'Send it through a proxy as a separate statement.';
  END IF;
END
$function$;

-- ==== WAIVED_CHECKS: install
CREATE OR REPLACE FUNCTION multimaster.waive_checks(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  -- No text can be read as an expression tree, so this one is borrowed.
  always_true pg_node_tree := (SELECT d.adbin FROM pg_attrdef d
    WHERE d.adrelid = 'multimaster.job_count'::regclass AND pg_get_expr(d.adbin, 0) = 'true');
  one pg_constraint;
BEGIN
  EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', relation);
  -- PostgreSQL warns of the constraints that it leaves unread.
  PERFORM set_config('log_min_messages', 'error', true);
  FOR one IN SELECT * FROM pg_constraint k WHERE k.conrelid = relation AND k.contype = 'c' LOOP
    IF (SELECT (NOT k.convalidated OR k.conbin::pg_catalog.text ~ '[{](SQLVALUEFUNCTION|COERCEVIAIO) ' OR EXISTS (
  SELECT FROM pg_catalog.regexp_matches(k.conbin::pg_catalog.text, ':(?:op)?funcid ([0-9]+)', 'g') m
  JOIN pg_catalog.pg_proc p ON p.oid = m[1]::pg_catalog.oid WHERE p.provolatile <> 'i' OR p.oid >= 16384)) FROM pg_constraint k WHERE k.oid = one.oid) THEN one.conbin := always_true; END IF;
    one.oid := pg_nextoid('pg_constraint', 'oid', 'pg_constraint_oid_index');
    one.conname := chr(1) || 'pgmm ' || one.oid;
    one.contype := 'f';
    INSERT INTO pg_constraint VALUES (one.*);
  END LOOP;
  UPDATE pg_constraint k SET contype = 'c' WHERE k.conrelid = relation AND starts_with(k.conname::text, chr(1) || 'pgmm ');
  -- Such nulls come only with all rows of a table that was rewritten, under a lock that keeps other replays out anyway.
  UPDATE pg_attribute a SET attnotnull = false WHERE a.attrelid = relation AND EXISTS (
    SELECT FROM pg_constraint k WHERE k.conrelid = relation AND k.contype = 'n' AND NOT k.convalidated AND k.conkey[1] = a.attnum) AND EXISTS (
    SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = waive_checks.relation AND l.mode = 'AccessExclusiveLock');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.restore_checks(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  UPDATE pg_constraint k SET contype = 'f' WHERE k.conrelid = relation AND starts_with(k.conname::text, chr(1) || 'pgmm ');
  DELETE FROM pg_constraint k WHERE k.conrelid = relation AND starts_with(k.conname::text, chr(1) || 'pgmm ');
  UPDATE pg_attribute a SET attnotnull = true WHERE NOT a.attnotnull AND a.attrelid = relation AND EXISTS (
    SELECT FROM pg_constraint k WHERE k.conrelid = relation AND k.contype = 'n' AND NOT k.convalidated AND k.conkey[1] = a.attnum);
END
$function$;

-- PostgreSQL reads all CHECK constraints of a domain, so none can stand in: they are of another type meanwhile,
-- and stay locked until the commit.
CREATE OR REPLACE FUNCTION multimaster.waive_domain_checks() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_constraint k SET contype = 't' WHERE k.contypid >= 16384 AND k.contype = 'c' AND (NOT k.convalidated OR k.conbin::pg_catalog.text ~ '[{](SQLVALUEFUNCTION|COERCEVIAIO) ' OR EXISTS (
  SELECT FROM pg_catalog.regexp_matches(k.conbin::pg_catalog.text, ':(?:op)?funcid ([0-9]+)', 'g') m
  JOIN pg_catalog.pg_proc p ON p.oid = m[1]::pg_catalog.oid WHERE p.provolatile <> 'i' OR p.oid >= 16384))
$function$;

CREATE OR REPLACE FUNCTION multimaster.restore_domain_checks() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_constraint k SET contype = 'c' WHERE k.contypid >= 16384 AND k.contype = 't'
$function$;

-- ==== REPLAY_AS: install
-- Keeps the schemas in which only the role, or one with all its privileges, can create objects.
CREATE OR REPLACE FUNCTION multimaster.trusted_path(role name, path text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
BEGIN
  RETURN (
    SELECT string_agg(p.name[1], ', ' ORDER BY p.position)
    FROM regexp_matches(path, '"(?:[^"]|"")*"|[^ ,]+', 'g') WITH ORDINALITY p (name, position)
    WHERE (
      SELECT bool_and(c.creator <> 0 AND pg_has_role(multimaster.true_owner(c.creator), role, 'USAGE'))
      FROM pg_namespace n, LATERAL (
        SELECT n.nspowner UNION ALL SELECT x.grantee FROM aclexplode(n.nspacl) x WHERE x.privilege_type = 'CREATE'
      ) c (creator)
      WHERE n.oid = to_regnamespace(p.name[1])));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.may_write(role name, relation regclass, privileges text[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM pg_class c, pg_authid r WHERE c.oid = relation AND r.rolname = role
      AND (r.rolsuper OR r.rolbypassrls OR NOT c.relrowsecurity OR c.relowner = r.oid AND NOT c.relforcerowsecurity)
      AND has_schema_privilege(r.oid, c.relnamespace, 'USAGE')
      AND (SELECT bool_and(has_table_privilege(r.oid, c.oid, p)) FROM unnest(privileges) p));
END
$function$;

DROP FUNCTION IF EXISTS multimaster.replay_as(name, text[], text, name, name, regclass, text[]);

-- Runs statements about an owner's tables, and returns their numbers of rows. Given a question instead, it returns the
-- answer, which is an array of numbers.
--
-- "path" is the search path of the client, whose role is "writer". The owner uses a schema of it only if that cannot
-- give the writer the owner's rights. If "relation" is given, a superuser owns it, so its code is safe for the writer.
-- The writer then runs the statements if it has the privileges; if not, it wrote through a function or view.
CREATE OR REPLACE FUNCTION multimaster.replay_as(owner name, statements text[], path text, writer name,
  session_role name, relation regclass, privileges text[], question text) RETURNS bigint[]
LANGUAGE plpgsql AS $function$
DECLARE
  result record;
  nothing text;
BEGIN
  IF relation IS NOT NULL AND multimaster.may_write(writer, relation, privileges) THEN
    owner := writer;
  ELSE
    session_role := owner;
    IF path IS NOT NULL AND NOT coalesce(pg_has_role(to_regrole(quote_ident(writer)), owner, 'USAGE'), false) THEN
      path := multimaster.trusted_path(owner, path);
    END IF;
  END IF;
  result := multimaster.run_as(owner, statements,
    coalesce(question, $$SELECT pg_catalog.current_setting('multimaster.checksums', true)$$),
    current_setting('multimaster.slot'), session_role, concat(coalesce(nullif(path, ''), 'pg_catalog'), ', pg_temp'));
  -- The operation has restored the settings, but not the advisory locks.
  nothing := pg_advisory_unlock_all();
  IF question IS NOT NULL THEN RETURN result.answer; END IF;
  nothing := set_config('multimaster.checksums', coalesce(result.answer, ''), true);
  RETURN result.counts;
END
$function$;

-- Lets an owner reach all rows of its table, although it has revoked its own privileges or forced row security.
CREATE OR REPLACE FUNCTION multimaster.create_owner_view(view text, relation regclass, owner name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_quietly(format('CREATE VIEW %s AS SELECT t.ctid, t.tableoid, t.* FROM %s %s t', view,
    (SELECT CASE WHEN c.relkind <> 'p' THEN 'ONLY' END FROM pg_class c WHERE c.oid = relation), relation));
  PERFORM multimaster.execute_quietly(format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %I', view, owner));
END
$function$;

-- A security-restricted operation cannot defer the check of a key, so this disables it until fix_deferrable(). The
-- origin has checked the key against every transaction but those of other nodes, and the lock conflicts with those.
CREATE OR REPLACE FUNCTION multimaster.waive_keys(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  EXECUTE format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', relation);
  PERFORM multimaster.execute_quietly(format('ALTER TABLE %s ENABLE TRIGGER %I', relation, t.tgname))
  FROM pg_trigger t
  WHERE t.tgrelid = relation AND t.tgenabled = 'A' AND t.tgisinternal AND t.tgfoid = 'unique_key_recheck'::regproc;
END
$function$;

-- ==== TABLE_INFO: install
-- Returns null if there is no such table. "inserted" are the columns that an INSERT will name, or null.
CREATE OR REPLACE FUNCTION multimaster.table_info(schema_name name, table_name name, inserted name[]) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
  relation oid := (
    SELECT c.oid FROM pg_class c
    WHERE c.relname = table_name AND c.relnamespace = (SELECT n.oid FROM pg_namespace n WHERE n.nspname = schema_name));
  keys json;
BEGIN
  IF EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = relation AND k.contype = 'f') THEN
    keys := (
  SELECT json_agg(json_build_object(
    'oid', k.oid,
    'name', k.conname,
    'columns', (
  SELECT json_agg(a.attname ORDER BY u.n) FROM unnest(k.conkey) WITH ORDINALITY u(attnum, n)
  JOIN pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = u.attnum),
    'parentSchema', pn.nspname,
    'parent', p.relname,
    'parentPartitioned', p.relkind = 'p',
    'parentAccess', (
  SELECT json_build_object(
    'name', '"' || replace(s.nspname, '"', '""') || '"' || '.' || '"' || replace(p.relname, '"', '""') || '"',
    'owner', r.rolname,
    'ownerId', r.oid,
    'isOfSuperuser', r.rolsuper,
    'superusers', ARRAY(SELECT u.oid FROM pg_authid u WHERE u.rolsuper ORDER BY u.oid),
    'hasCode', multimaster.has_user_code(p.oid, NULL::name[]),
    'needsView', NOT multimaster.may_write(r.rolname, p.oid, '{SELECT,INSERT,UPDATE,DELETE}'),
    'columns', NULL::name[],
    'types', multimaster.type_names_of(p.oid))
  FROM pg_authid r, pg_namespace s
  WHERE r.oid = p.relowner AND s.oid = p.relnamespace),
    'parentColumns', (
  SELECT json_agg(a.attname ORDER BY u.n) FROM unnest(k.confkey) WITH ORDINALITY u(attnum, n)
  JOIN pg_attribute a ON a.attrelid = k.confrelid AND a.attnum = u.attnum),
    'parentOperators', (
  SELECT json_agg((
  SELECT format('OPERATOR(%I.%s)', n.nspname, o.oprname)
  FROM pg_operator o JOIN pg_namespace n ON n.oid = o.oprnamespace WHERE o.oid = u.op) ORDER BY u.n) FROM unnest(k.conpfeqop) WITH ORDINALITY u(op, n)),
    'childOperators', (
  SELECT json_agg((
  SELECT format('OPERATOR(%I.%s)', n.nspname, o.oprname)
  FROM pg_operator o JOIN pg_namespace n ON n.oid = o.oprnamespace WHERE o.oid = u.op) ORDER BY u.n) FROM unnest(k.conffeqop) WITH ORDINALITY u(op, n)),
    'period', to_jsonb(k) @> '{"conperiod": true}'
  ))
  FROM pg_constraint k
  JOIN pg_class p ON p.oid = k.confrelid
  JOIN pg_namespace pn ON pn.oid = p.relnamespace
  -- A partitioned parent has one more constraint per partition, of the same child: the root's is enough.
  LEFT JOIN pg_constraint root ON root.oid = k.conparentid AND root.conrelid = k.conrelid
  WHERE k.conrelid = relation AND k.contype = 'f' AND root.oid IS NULL AND NOT to_jsonb(k) @> '{"conenforced": false}'
    -- ALTER TABLE ... DISABLE TRIGGER ALL
    AND NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgconstraint = k.oid AND t.tgrelid = k.conrelid
      AND t.tgenabled = 'D' AND t.tgfoid = '"RI_FKey_check_ins"'::regproc));
  END IF;
  RETURN (SELECT json_build_object(
    'oid', c.oid,
    'access', (
  SELECT json_build_object(
    'name', '"' || replace(s.nspname, '"', '""') || '"' || '.' || '"' || replace(c.relname, '"', '""') || '"',
    'owner', r.rolname,
    'ownerId', r.oid,
    'isOfSuperuser', r.rolsuper,
    'superusers', ARRAY(SELECT u.oid FROM pg_authid u WHERE u.rolsuper ORDER BY u.oid),
    'hasCode', multimaster.has_user_code(c.oid, inserted),
    'needsView', NOT multimaster.may_write(r.rolname, c.oid, '{SELECT,INSERT,UPDATE,DELETE}'),
    'columns', inserted,
    'types', multimaster.type_names_of(c.oid))
  FROM pg_authid r, pg_namespace s
  WHERE r.oid = c.relowner AND s.oid = c.relnamespace),
    'columns', (
  SELECT json_agg(json_build_object(
    'name', a.attname,
    'type', format_type(a.atttypid, a.atttypmod),
    'base', CASE WHEN t.typtype = 'd' THEN (
  WITH RECURSIVE below (type, modifier, domain) AS (
    SELECT a.atttypid, a.atttypmod, NULL::oid
    UNION ALL SELECT t.typbasetype, t.typtypmod, t.oid FROM below b JOIN pg_type t ON t.oid = b.type
    WHERE t.typtype = 'd'
  )
  SELECT format_type(b.type, b.modifier) FROM below b JOIN pg_type t ON t.oid = b.type
  WHERE t.typtype <> 'd' AND EXISTS (
      SELECT FROM below d JOIN pg_constraint k ON k.contypid = d.domain WHERE (NOT k.convalidated OR k.conbin::pg_catalog.text ~ '[{](SQLVALUEFUNCTION|COERCEVIAIO) ' OR EXISTS (
  SELECT FROM pg_catalog.regexp_matches(k.conbin::pg_catalog.text, ':(?:op)?funcid ([0-9]+)', 'g') m
  JOIN pg_catalog.pg_proc p ON p.oid = m[1]::pg_catalog.oid WHERE p.provolatile <> 'i' OR p.oid >= 16384)))) END,
    'bare', CASE WHEN t.typtype = 'd' THEN (
  WITH RECURSIVE below (type, modifier, domain) AS (
    SELECT a.atttypid, a.atttypmod, NULL::oid
    UNION ALL SELECT t.typbasetype, t.typtypmod, t.oid FROM below b JOIN pg_type t ON t.oid = b.type
    WHERE t.typtype = 'd'
  )
  SELECT format_type(b.type, b.modifier) FROM below b JOIN pg_type t ON t.oid = b.type
  WHERE t.typtype <> 'd') END,
    'generated', a.attgenerated <> '',
    'computed', (
      SELECT json_build_object('expression', pg_get_expr(g.adbin, g.adrelid), 'from', (
        SELECT coalesce(json_agg(f.attname ORDER BY f.attnum), '[]') FROM pg_attribute f
        WHERE f.attrelid = g.adrelid AND f.attnum <> g.adnum AND EXISTS (
          SELECT FROM pg_depend d WHERE d.classid = 'pg_attrdef'::regclass AND d.objid = g.oid
            AND d.refclassid = 'pg_class'::regclass AND d.refobjid = f.attrelid AND d.refobjsubid = f.attnum)))
      FROM pg_attrdef g WHERE a.attgenerated = 's' AND g.adrelid = a.attrelid AND g.adnum = a.attnum),
    'identityAlways', a.attidentity = 'a',
    'unique', EXISTS (
      SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisunique AND i.indexprs IS NULL
        AND i.indpred IS NULL AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])),
    'indexed', EXISTS (SELECT FROM (
  SELECT u.attnum, u.n, u.opclass, i.indisreplident, i.indisprimary
  FROM pg_index i
  JOIN pg_class ic ON ic.oid = i.indexrelid
  JOIN pg_am am ON am.oid = ic.relam AND am.amname = 'btree',
  ROWS FROM (unnest(i.indkey::int2[]), unnest(i.indclass::oid[]))
    WITH ORDINALITY u(attnum, opclass, n)
  WHERE i.indrelid = c.oid AND i.indisvalid AND i.indpred IS NULL AND u.opclass IS NOT NULL) x WHERE x.attnum = a.attnum AND x.n = 1),
    'equals', (
      SELECT (
  SELECT format('OPERATOR(%I.%s)', n.nspname, o.oprname)
  FROM pg_operator o JOIN pg_namespace n ON n.oid = o.oprnamespace WHERE o.oid = ao.amopopr)
      FROM (
  SELECT u.attnum, u.n, u.opclass, i.indisreplident, i.indisprimary
  FROM pg_index i
  JOIN pg_class ic ON ic.oid = i.indexrelid
  JOIN pg_am am ON am.oid = ic.relam AND am.amname = 'btree',
  ROWS FROM (unnest(i.indkey::int2[]), unnest(i.indclass::oid[]))
    WITH ORDINALITY u(attnum, opclass, n)
  WHERE i.indrelid = c.oid AND i.indisvalid AND i.indpred IS NULL AND u.opclass IS NOT NULL) x
      JOIN pg_opclass oc ON oc.oid = x.opclass
      JOIN pg_amop ao ON ao.amopfamily = oc.opcfamily AND ao.amopstrategy = 3
        AND ao.amoplefttype = oc.opcintype AND ao.amoprighttype = oc.opcintype
      WHERE x.attnum = a.attnum ORDER BY x.indisreplident DESC, x.indisprimary DESC, x.n LIMIT 1),
    'array', CASE WHEN t.typtype IN ('b', 'e', 'r', 'm') AND t.typdelim = ',' AND t.typarray <> 0
      THEN format_type(t.typarray, -1) END
  ) ORDER BY a.attnum)
  FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
  WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped),
    'foreignKeys', keys,
    'uncheckedConstraint', (
      SELECT min(k.conname::text) 
  FROM pg_constraint k JOIN pg_trigger t ON t.tgconstraint = k.oid AND t.tgrelid = k.conrelid
  WHERE k.conrelid = c.oid AND k.contype IN ('p', 'u', 'x') AND k.condeferrable AND t.tgenabled NOT IN ('A', 'R')),
    'deferrable', EXISTS (SELECT 
  FROM pg_constraint k JOIN pg_trigger t ON t.tgconstraint = k.oid AND t.tgrelid = k.conrelid
  WHERE k.conrelid = c.oid AND k.contype IN ('p', 'u', 'x') AND k.condeferrable),
    'isView', c.relkind = 'm',
    'isPartitioned', c.relkind = 'p',
    'root', CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::oid END,
    'beforeInsert', EXISTS (
    SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgtype & 7 = 7
      AND NOT (t.tgfoid = 'multimaster.on_identity'::pg_catalog.regproc)),
    'beforeUpdate', EXISTS (
    SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgtype & 19 = 19
      AND NOT (t.tgfoid = 'multimaster.on_identity'::pg_catalog.regproc)),
    'hasTriggers', EXISTS (
      SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND NOT t.tgisinternal AND t.tgenabled IN ('A', 'R')
        AND NOT coalesce(t.tgqual::pg_catalog.text LIKE '% 109 117 108 116 105 109 97 115 116 101 114 46 113 117 105 101 116 %', false)),
    'hasChecksums', EXISTS (
      SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_generated'))),
    'callsFunctions', c.relchecks > 0
  OR EXISTS (SELECT FROM pg_attribute a
    WHERE a.attrelid = c.oid AND (a.attgenerated <> '' OR a.atttypid >= 16384))
  OR EXISTS (SELECT FROM pg_index i
    WHERE i.indrelid = c.oid AND (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL))
  )::text FROM pg_class c WHERE c.oid = relation);
END
$function$;

-- ==== REACHED_SOURCE: install
-- Returns the source of the users' functions of this name, and of all that they name, directly or through others.
CREATE OR REPLACE FUNCTION multimaster.reached_source(root name) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  names name[] := ARRAY[root];
  seen name[] := '{}';
  level text;
  source text := '';
BEGIN
  LOOP
    SELECT string_agg(concat((SELECT pg_catalog.string_agg(f.proname, ' ') FROM pg_catalog.regexp_matches(p.prosqlbody::text,
    ':(?:funcid|opfuncid|aggfnoid|winfnoid) (\d+)', 'g') m JOIN pg_catalog.pg_proc f ON f.oid = m[1]::pg_catalog.oid), ' ', p.prosrc, chr(10)), ' ') INTO level
    FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
    WHERE p.proname = ANY (names) AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'multimaster') AND NOT pg_is_other_temp_schema(n.oid);
    IF level IS NULL THEN RETURN source; END IF;
    source := concat(source, ' ', level);
    seen := seen || names;
    names := ARRAY(
      SELECT unnest(ARRAY[word, lower(word)])::name
      FROM regexp_split_to_table(level, '(?:(?![[:alnum:]_$])[[:ascii:]])+') word
      EXCEPT SELECT unnest(seen));
  END LOOP;
END
$function$;

-- Fails if one of the functions may take an advisory lock for the session and release it. Its value is null.
CREATE OR REPLACE FUNCTION multimaster.refuse_releasing(functions name[]) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  releasing name := (
    SELECT f FROM unnest(functions) f, multimaster.reached_source(f) source
    WHERE source ~* 'pg_(?:try_)?advisory_lock' AND source ~* 'pg_advisory_unlock' LIMIT 1);
BEGIN
  IF releasing IS NULL THEN RETURN NULL; END IF;
  RAISE feature_not_supported USING
    MESSAGE = 'a statement cannot take an advisory lock for the session and release it in a coordinated database',
    DETAIL = format('The transaction called function %I.', releasing),
    HINT = 'Use pg_advisory_xact_lock(), or take and release the lock in separate statements. If locks that are valid on only one node suffice, set advisory_locks to local in the configuration of the nodes.';
END
$function$;

-- ==== PARTITION_MOVES: install
-- Returns the lowest table above both partitions, or null if its owner cannot move a row by an UPDATE of it.
CREATE OR REPLACE FUNCTION multimaster.table_to_move(source regclass, target regclass) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  above oid[] := ARRAY(SELECT pg_partition_ancestors(source));
  level integer := (SELECT min(array_position(above, a.relid::oid)) FROM pg_partition_ancestors(target) a);
  ancestor oid := above[level];
  owner oid := (SELECT c.relowner FROM pg_class c WHERE c.oid = ancestor);
BEGIN
  -- The UPDATE can run the code of every partition.
  IF EXISTS (
    WITH RECURSIVE below (relation) AS (
      SELECT ancestor UNION ALL SELECT i.inhrelid FROM below b JOIN pg_inherits i ON i.inhparent = b.relation)
    SELECT FROM below b JOIN pg_class c ON c.oid = b.relation
    WHERE c.relkind = 'f' OR c.relowner <> owner AND NOT multimaster.is_superuser(c.relowner)
  ) OR EXISTS (
    SELECT FROM unnest(ARRAY[source, target]) p (relation)
    WHERE ARRAY(
        SELECT a.attname FROM pg_attribute a WHERE a.attrelid = p.relation AND a.attgenerated <> '' ORDER BY 1) <> ARRAY(
        SELECT a.attname FROM pg_attribute a WHERE a.attrelid = ancestor AND a.attgenerated <> '' ORDER BY 1)
  -- PostgreSQL refuses to move a row out of a referenced table that lies in between.
  ) OR level > 2 AND EXISTS (
    SELECT FROM pg_constraint k WHERE k.confrelid = ANY (above[2:level - 1]) AND k.conparentid = 0
  ) THEN RETURN NULL; END IF;
  RETURN ancestor;
END
$function$;

-- Returns the columns of the partition keys above a partition, with the equality operators that prune the others.
CREATE OR REPLACE FUNCTION multimaster.partition_keys(relation regclass) RETURNS TABLE (name name, equals text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT a.attname, format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname)
  FROM pg_partition_ancestors(relation) above
  JOIN pg_partitioned_table p ON p.partrelid = above.relid
  CROSS JOIN unnest(p.partattrs::int2[], p.partclass::oid[]) k (attnum, opclass)
  JOIN pg_attribute a ON a.attrelid = p.partrelid AND a.attnum = k.attnum
  JOIN pg_opclass c ON c.oid = k.opclass
  JOIN pg_amop m ON m.amopfamily = c.opcfamily AND m.amoplefttype = c.opcintype AND m.amoprighttype = c.opcintype
    AND m.amopstrategy = CASE p.partstrat WHEN 'h' THEN 1 ELSE 3 END
  JOIN pg_operator o ON o.oid = m.amopopr
$function$;

-- Locks the partitions whose deleted rows may have moved to "target", if its triggers or checks can write in between.
CREATE OR REPLACE FUNCTION multimaster.lock_move_sources(sources oid[], target oid, check_writes boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  source regclass;
BEGIN
  IF NOT check_writes AND NOT EXISTS (
    SELECT FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid
    WHERE t.tgrelid = target AND t.tgtype & 7 = 7 AND t.tgenabled <> 'D'
      AND (p.probin IS NOT NULL
        OR regexp_replace(multimaster.reached_source(p.proname), E'^[ \t]*--.*|[[:<:]]raise( +[a-z]+)? +''[^'']*''', '', 'gin') ~* '[[:<:]]((insert|update|delete|merge|truncate|execute|create|alter|drop)[[:space:]("]|lo_|lowrite|pg_logical_emit_message)')
  ) THEN RETURN; END IF;
  FOR source IN SELECT c.oid FROM pg_class c WHERE c.oid = ANY (sources) ORDER BY c.relname LOOP
    EXECUTE format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', source);
  END LOOP;
END
$function$;

-- ==== SECOND_RUN: install
-- Of the partition that the statement has made or attached.
CREATE OR REPLACE FUNCTION multimaster.new_bound(tag text) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET extra_float_digits = 3 AS $function$
  SELECT pg_get_expr(c.relpartbound, c.oid) FROM pg_class c WHERE c.oid = (
    -- OFFSET 0 avoids a test of each partition that the transaction has made before.
    SELECT p.inhrelid FROM (
      SELECT x.tableoid, x.ctid, x.xmin, x.inhrelid, x.cmin::text::bigint AS command
      FROM pg_event_trigger_ddl_commands() d JOIN pg_inherits x
        ON tag = 'ALTER TABLE' AND x.inhparent = d.objid OR tag <> 'ALTER TABLE' AND x.inhrelid = d.objid
      WHERE d.object_type IN ('table', 'foreign table') ORDER BY command DESC OFFSET 0
    ) p WHERE (CASE WHEN CASE WHEN age(p.xmin) > 0 THEN false
      ELSE age(p.xmin) = 0 OR age(p.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(p.xmin, p.tableoid, p.ctid) ELSE false END) ORDER BY p.command DESC LIMIT 1)
$function$;

-- The expressions that the transaction has stored with an object, but for the defaults of columns and domains.
CREATE OR REPLACE FUNCTION multimaster.new_definitions(object oid) RETURNS SETOF text
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET datestyle = ISO AS $function$
  SELECT pg_get_ruledef(x.oid) FROM pg_rewrite x WHERE object IN (x.oid, x.ev_class) AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END)
  UNION ALL SELECT pg_get_constraintdef(x.oid) FROM pg_constraint x WHERE object IN (x.conrelid, x.contypid) AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END)
  UNION ALL SELECT pg_get_indexdef(x.indexrelid) FROM pg_index x WHERE x.indexrelid = object AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END)
  UNION ALL SELECT pg_get_triggerdef(x.oid) FROM pg_trigger x WHERE x.oid = object AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END)
  UNION ALL SELECT concat(pg_get_expr(x.polqual, x.polrelid), pg_get_expr(x.polwithcheck, x.polrelid))
    FROM pg_policy x WHERE x.oid = object AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END)
  UNION ALL SELECT concat(pg_get_function_arguments(x.oid), pg_get_function_sqlbody(x.oid))
    FROM pg_proc x WHERE x.oid = object AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END)
  UNION ALL SELECT pg_get_expr(x.adbin, x.adrelid) FROM pg_attrdef x JOIN pg_attribute a ON a.attrelid = x.adrelid AND a.attnum = x.adnum
    WHERE x.adrelid = object AND a.attgenerated <> '' AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END)
$function$;

-- Before the event triggers of users, which may insert rows of their own.
CREATE OR REPLACE FUNCTION multimaster.on_second_run() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  inserted text := current_setting('multimaster.inserted', true);
  written text := concat(current_query(), current_setting('multimaster.ddl_context', true));
BEGIN
  IF inserted <> '' THEN
    PERFORM set_config('multimaster.inserted', '', true);
    IF inserted <> (SELECT sum(pg_stat_get_xact_tuples_inserted(c.oid))::text FROM pg_class c
  WHERE c.oid >= 16384 AND c.relkind = 'r' AND c.relnamespace NOT IN ('multimaster'::regnamespace, pg_my_temp_schema())) THEN
      RAISE EXCEPTION 'a table cannot be rewritten by a function that inserts rows' USING ERRCODE = 'feature_not_supported',
        DETAIL = 'The other nodes would insert them again.', HINT = 'Add the column without a default, and fill it by UPDATE.';
    END IF;
  END IF;
  IF written !~* '[''{[(,]\s*(now|today|tomorrow|yesterday)\M(?!\s*\()' THEN RETURN; END IF;
  -- Such a word has become a date or a time that the text does not have.
  IF multimaster.is_active() AND EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c, multimaster.new_definitions(c.objid) definition,
      (SELECT to_char(current_date + days, 'YYYY-MM-DD') FROM generate_series(-1, 1) days UNION ALL SELECT localtime::text) m (moment)
    WHERE NOT c.in_extension AND NOT multimaster.is_temporary(c.classid, c.objid, c.schema_name)
      AND strpos(definition, m.moment) > 0 AND strpos(written, m.moment) = 0
  ) THEN
    RAISE EXCEPTION '''now'', ''today'' and the like are not supported as constants of a definition' USING ERRCODE = 'feature_not_supported',
      DETAIL = 'They denote the time of the statement, which differs between nodes.',
      HINT = 'Write the date itself, or now() or current_date for the moment of each use.';
  END IF;
END
$function$;

-- ==== WRITING_FUNCTIONS: install
CREATE OR REPLACE FUNCTION multimaster.on_writing_function() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  made record;
  writer text;
BEGIN
  IF tg_tag NOT IN ('ALTER TABLE', 'CREATE INDEX', 'ALTER DOMAIN') THEN RETURN; END IF;
  FOR made IN
    SELECT DISTINCT coalesce((SELECT i.indrelid FROM pg_index i
      WHERE c.classid = 'pg_class'::regclass AND i.indexrelid = c.objid), c.objid) AS oid
    FROM pg_event_trigger_ddl_commands() c
    WHERE c.classid IN ('pg_class'::regclass, 'pg_type'::regclass) AND c.schema_name <> 'pg_temp' AND NOT c.in_extension
  LOOP
    CONTINUE WHEN tg_tag <> 'ALTER DOMAIN' AND NOT EXISTS (
      SELECT FROM pg_class c WHERE c.oid = made.oid AND c.relpersistence = 'p' AND c.relkind IN ('r', 'p', 'm')
        AND (c.relhassubclass OR pg_relation_size(c.oid) > 0));
    writer := (
  WITH RECURSIVE reached (oid) AS (
    SELECT m[1]::pg_catalog.oid FROM (SELECT k.conbin::text FROM pg_constraint k
      WHERE (k.conrelid = made.oid OR k.contypid = made.oid) AND k.convalidated AND (CASE WHEN CASE WHEN age(k.xmin) > 0 THEN false
      ELSE age(k.xmin) = 0 OR age(k.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(k.xmin, k.tableoid, k.ctid) ELSE false END)
      UNION ALL 
  SELECT pg_catalog.unnest(ARRAY[i.indexprs::pg_catalog.text, i.indpred::pg_catalog.text])
  FROM pg_catalog.pg_index i WHERE i.indrelid = made.oid
  UNION ALL
  SELECT d.adbin::pg_catalog.text FROM pg_catalog.pg_attrdef d
  JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
  WHERE d.adrelid = made.oid AND a.attgenerated <> ''
  UNION ALL
  SELECT k.conbin::pg_catalog.text FROM pg_catalog.pg_constraint k WHERE k.contypid = ANY (ARRAY(
    WITH RECURSIVE part (oid) AS (
      SELECT a.atttypid FROM pg_catalog.pg_attribute a WHERE a.attrelid = made.oid AND a.atttypid >= 16384
      UNION
      SELECT inside.oid FROM part, LATERAL (
        SELECT pg_catalog.unnest(ARRAY[t.typbasetype, t.typelem] || ARRAY(
          SELECT a.atttypid FROM pg_catalog.pg_attribute a WHERE a.attrelid = t.typrelid))
        FROM pg_catalog.pg_type t WHERE t.oid = part.oid
      ) inside (oid) WHERE inside.oid >= 16384
    ) SELECT part.oid FROM part))) e (tree),
      pg_catalog.regexp_matches(e.tree::pg_catalog.text, ':(?:op)?funcid ([0-9]{5,})', 'g') m
    UNION
    SELECT called.oid FROM reached r, LATERAL (
      SELECT c.oid FROM pg_catalog.pg_proc p, pg_catalog.regexp_matches(pg_catalog.regexp_replace(coalesce(pg_catalog.pg_get_function_sqlbody(p.oid), p.prosrc),
    '--[^\n]*|/\*([^*]|\*+[^*/])*\*+/', ' ', 'g'), '([[:alpha:]_][[:alnum:]_$]*)"?\s*\(', 'g') m, LATERAL (
        SELECT c.oid FROM pg_catalog.pg_proc c
        WHERE c.proname IN (m[1]::pg_catalog.name, pg_catalog.lower(m[1])::pg_catalog.name) AND c.oid >= 16384
        OFFSET 0) c
      WHERE p.oid = r.oid AND p.probin IS NULL OFFSET 0) called
  )
  SELECT pg_catalog.min((
    SELECT p.oid::pg_catalog.regprocedure::pg_catalog.text FROM pg_catalog.pg_proc p
    WHERE p.oid = r.oid AND p.oid >= 16384 AND p.provolatile = 'v' AND p.probin IS NULL AND pg_catalog.regexp_replace(coalesce(pg_catalog.pg_get_function_sqlbody(p.oid), p.prosrc),
    '--[^\n]*|/\*([^*]|\*+[^*/])*\*+/', ' ', 'g') ~* '\m(insert\s+into|delete\s+from|merge\s+into|truncate\s|update\s[^;]*\mset\M)'
  )) FROM reached r);
    IF writer IS NOT NULL AND multimaster.is_active() THEN
      RAISE EXCEPTION 'existing rows cannot be checked or indexed by function %, which writes rows', writer
        USING ERRCODE = 'feature_not_supported', DETAIL = 'The other nodes would write those rows again.',
          HINT = 'Let a trigger do the writing. A CHECK of a table can be added NOT VALID.';
    END IF;
  END LOOP;
END
$function$;

-- ==== ROWS: install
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
  PERFORM multimaster.execute_quietly(format('CREATE TABLE %s AS SELECT %s FROM ONLY %s WITH NO DATA', sent, columns, origin));
  PERFORM multimaster.execute_quietly(format('TRUNCATE %s', sent));
  PERFORM multimaster.execute_quietly(format('INSERT INTO %s SELECT %s FROM ONLY %s', sent, columns, origin));
  PERFORM multimaster.execute_quietly(format('DROP TABLE %s', concat_ws(', ', sent, CASE WHEN owner IS NOT NULL THEN origin END)));
  PERFORM multimaster.add_all_checksums(relation);
END
$function$;

-- Rows of an unlogged table are lost in a crash, on the node that has it; the others would go on without it. So there are none.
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
  rewritten oid[] := string_to_array(nullif(multimaster.get_sealed('rewritten', statement_timestamp()), ''), ' ')::oid[];
  -- Inside a function the statement is told when it is done, behind the rows that it has written.
  nested boolean := coalesce(current_setting('multimaster.ddl_stack', true), '') ~ '[ud]$';
  touched record;
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  PERFORM multimaster.set_sealed('rewritten', statement_timestamp(), '');
  FOR touched IN
    SELECT DISTINCT c.oid::regclass AS relation, c.relkind, c.relpersistence, c.relispopulated, d.command_tag
    FROM pg_event_trigger_ddl_commands() d JOIN pg_class c ON c.oid = d.objid
    WHERE d.classid = 'pg_class'::regclass AND c.relkind IN ('r', 'm', 'S') AND c.relpersistence <> 't' AND c.relnamespace <> pg_my_temp_schema()
    ORDER BY c.relkind DESC
  LOOP
    IF touched.relpersistence = 'u' THEN
      PERFORM multimaster.make_logged(touched.relation, touched.relkind);
      IF touched.relkind = 'r' AND multimaster.has_rows(touched.relation) THEN rewritten := rewritten || touched.relation::oid; END IF;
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

-- ==== REFILL: install
-- Returns false if the caller should use TRUNCATE, which is faster.
CREATE OR REPLACE FUNCTION multimaster.begin_refill(relation regclass, is_view boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  view text := format('multimaster.%I', 'old rows of ' || relation::oid);
  owner name;
BEGIN
  IF NOT EXISTS (
    SELECT FROM pg_replication_slots s WHERE s.database = current_database() AND NOT starts_with(s.slot_name, 'pgmm_')
  ) THEN RETURN false; END IF;
  EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', relation);
  -- One server does send the rows of CREATE TABLE AS.
  IF NOT is_view AND pg_relation_size(relation) = 0 AND EXISTS (
    SELECT FROM pg_attribute a WHERE a.attrelid = relation AND a.attnum = -1 AND (CASE WHEN CASE WHEN age(a.xmin) > 0 THEN false
      ELSE age(a.xmin) = 0 OR age(a.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(a.xmin, a.tableoid, a.ctid) ELSE false END)
  ) THEN RETURN true; END IF;
  UPDATE pg_class SET relrewrite = oid, relispopulated = true WHERE oid = relation;
  owner := multimaster.role_to_read(relation);
  IF owner IS NULL THEN
    EXECUTE format('DELETE FROM ONLY %s', relation);
  ELSE
    PERFORM multimaster.create_owner_view(view, relation, owner);
    PERFORM multimaster.run_as(owner, ARRAY['DELETE FROM ' || view]);
    PERFORM multimaster.execute_quietly('DROP VIEW ' || view);
  END IF;
  RETURN true;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.end_refill(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  -- The inserts have counted the rows already.
  checksums text := coalesce(current_setting('multimaster.checksums', true), '');
BEGIN
  UPDATE pg_class SET relrewrite = 0 WHERE oid = relation AND relrewrite <> 0;
  IF NOT FOUND THEN RETURN; END IF;
  PERFORM multimaster.send_rows(relation);
  PERFORM set_config('multimaster.checksums', checksums, true);
  -- The owner's code may have taken some.
  PERFORM pg_advisory_unlock_all();
END
$function$;

-- ==== MADE_TABLES: install
-- The sequences of a table's serial and identity columns.
CREATE OR REPLACE FUNCTION multimaster.column_sequences(relation regclass)
RETURNS TABLE (sequence regclass, attname name, is_identity boolean, type regtype, options text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT s.seqrelid::regclass, a.attname, d.deptype = 'i', s.seqtypid::regtype,
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE',
      s.seqincrement, s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END)
  FROM pg_depend d JOIN pg_sequence s ON s.seqrelid = d.objid
    JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
  WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = relation AND d.classid = 'pg_class'::regclass
$function$;

-- What a query makes has columns only; what is made like a temporary table may have constraints too.
CREATE OR REPLACE FUNCTION multimaster.describe_columns(relation regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT concat_ws(', ', (
    SELECT string_agg(format('%I %s%s%s%s%s%s', a.attname, format_type(a.atttypid, a.atttypmod), multimaster.describe_options(a.attfdwoptions),
      (SELECT format(' COLLATE %I.%I', s.nspname, k.collname) FROM pg_collation k JOIN pg_namespace s ON s.oid = k.collnamespace
       WHERE k.oid = a.attcollation AND k.oid <> t.typcollation),
      (SELECT format(CASE a.attgenerated WHEN '' THEN ' DEFAULT %s' WHEN 's' THEN ' GENERATED ALWAYS AS (%s) STORED' ELSE ' GENERATED ALWAYS AS (%s)' END,
        pg_get_expr(f.adbin, f.adrelid)) FROM pg_attrdef f WHERE f.adrelid = c.oid AND f.adnum = a.attnum),
      (SELECT format(' GENERATED %s AS IDENTITY (SEQUENCE NAME %s %s)',
        CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END, q.sequence, q.options)
       FROM multimaster.column_sequences(relation) q WHERE a.attidentity <> '' AND q.attname = a.attname),
      CASE WHEN a.attnotnull AND NOT EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'n' AND a.attnum = ANY (k.conkey))
        THEN ' NOT NULL' END), ', ' ORDER BY a.attnum)
    FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attislocal
  ), (
    SELECT string_agg(format('CONSTRAINT %I %s', k.conname, pg_get_constraintdef(k.oid)), ', ' ORDER BY k.oid)
    FROM pg_constraint k WHERE k.conrelid = c.oid AND k.conislocal
  ))
  FROM pg_class c WHERE c.oid = relation
$function$;

CREATE OR REPLACE FUNCTION multimaster.describe_table(relation regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT concat(format('CREATE TABLE %I.%I (%s)', n.nspname, c.relname, multimaster.describe_columns(relation)), (
    SELECT ' INHERITS (' || string_agg(i.inhparent::regclass::text, ', ' ORDER BY i.inhseqno) || ')'
    FROM pg_inherits i WHERE i.inhrelid = c.oid
  ), ' PARTITION BY ' || pg_get_partkeydef(c.oid), ' USING ' || quote_ident(m.amname), ' WITH (' || (
    SELECT string_agg(format('%s=%L', split_part(o, '=', 1), substr(o, strpos(o, '=') + 1)), ', ') FROM (
      SELECT unnest(c.reloptions) UNION ALL SELECT 'toast.' || unnest(x.reloptions) FROM pg_class x WHERE x.oid = c.reltoastrelid
    ) options (o)
  ) || ')', (SELECT format(' TABLESPACE %I', s.spcname) FROM pg_tablespace s WHERE s.oid = c.reltablespace))
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_am m ON m.oid = c.relam
  WHERE c.oid = relation
$function$;

-- The statements that repeat all that CREATE TABLE has made, to be run in the order of their steps.
CREATE OR REPLACE FUNCTION multimaster.describe_with_parts(relation regclass)
RETURNS TABLE (step integer, statement text) LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  WITH serial AS (SELECT * FROM multimaster.column_sequences(relation) q WHERE NOT q.is_identity),
  indexes AS (
    SELECT c.tableoid, c.* FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid WHERE i.indrelid = relation)
  SELECT 1, format('CREATE SEQUENCE %s AS %s %s', q.sequence, q.type, q.options) FROM serial q
  UNION ALL SELECT 2, multimaster.describe_table(relation)
  UNION ALL SELECT 3, format('ALTER SEQUENCE %s OWNED BY %s.%I', q.sequence, relation, q.attname) FROM serial q
  -- In some releases LIKE gives an identity a sequence of type bigint, whatever the type of its column.
  UNION ALL SELECT 3, format('ALTER SEQUENCE %s AS %s MINVALUE %s MAXVALUE %s', q.sequence, q.type, s.seqmin, s.seqmax)
  FROM multimaster.column_sequences(relation) q JOIN pg_sequence s ON s.seqrelid = q.sequence
    JOIN pg_attribute a ON a.attrelid = relation AND a.attname = q.attname WHERE a.atttypid <> q.type
  UNION ALL SELECT 3, format('ALTER TABLE %s ALTER %I SET %s', relation, a.attname, clause)
  FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid, unnest(ARRAY[
    'STORAGE ' || CASE a.attstorage WHEN t.typstorage THEN NULL
      WHEN 'p' THEN 'PLAIN' WHEN 'e' THEN 'EXTERNAL' WHEN 'm' THEN 'MAIN' ELSE 'EXTENDED' END,
    'COMPRESSION ' || CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END]) clause
  WHERE a.attrelid = relation AND a.attnum > 0 AND clause IS NOT NULL
  UNION ALL SELECT 4, pg_get_indexdef(i.oid) FROM indexes i WHERE NOT EXISTS (
    SELECT FROM pg_constraint k WHERE k.conrelid = relation AND k.conindid = i.oid AND k.contype <> 'f')
  UNION ALL SELECT 4, pg_get_statisticsobjdef(s.oid) FROM pg_statistic_ext s WHERE s.stxrelid = relation
  -- The definition of a key lacks the options of its index.
  UNION ALL SELECT 5, format('ALTER INDEX %s SET (%s)', i.oid::regclass, (
    SELECT string_agg(format('%I = %L', o.option_name, o.option_value), ', ') FROM pg_options_to_table(i.reloptions) o))
  FROM indexes i JOIN pg_constraint k ON k.conrelid = relation AND k.conindid = i.oid AND k.contype IN ('p', 'u')
  WHERE i.reloptions IS NOT NULL
  UNION ALL SELECT 5, format('ALTER INDEX %s SET TABLESPACE %I', i.oid::regclass, s.spcname)
  FROM indexes i JOIN pg_tablespace s ON s.oid = i.reltablespace
  UNION ALL SELECT 5, format('COMMENT ON %s %s IS %L', o.kind,
    (pg_identify_object(d.classoid, d.objoid, d.objsubid)).identity, d.description)
  FROM (
    SELECT 'COLUMN', 'pg_class'::regclass::oid, relation::oid
    UNION ALL SELECT 'INDEX', i.tableoid, i.oid FROM indexes i
    UNION ALL SELECT 'CONSTRAINT', k.tableoid, k.oid FROM pg_constraint k WHERE k.conrelid = relation
    UNION ALL SELECT 'STATISTICS', s.tableoid, s.oid FROM pg_statistic_ext s WHERE s.stxrelid = relation
  ) o (kind, catalog, object) JOIN pg_description d ON d.classoid = o.catalog AND d.objoid = o.object
$function$;

-- A table that an event trigger has seen has an identity that replay can go by.
CREATE OR REPLACE FUNCTION multimaster.unsettled_tables() RETURNS SETOF pg_class
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN QUERY SELECT c.* FROM pg_class c
  WHERE c.relkind = 'r' AND c.relreplident = 'd' AND c.relpersistence <> 't' AND c.relnamespace NOT IN ('multimaster'::regnamespace, pg_my_temp_schema()) AND c.oid >= 16384
    AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary) AND (CASE WHEN CASE WHEN age(c.xmin) > 0 THEN false
      ELSE age(c.xmin) = 0 OR age(c.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(c.xmin, c.tableoid, c.ctid) ELSE false END);
END
$function$;

-- After an announced EXPLAIN ANALYZE CREATE TABLE AS, which fires no event trigger where it runs.
CREATE OR REPLACE FUNCTION multimaster.settle_new_tables() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  DECLARE
    stack text;
  BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF NOT multimaster.is_proxy_call(stack) THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for function settle_new_tables',
        DETAIL = 'Only the proxy can call it.';
    END IF;
  END;
  PERFORM multimaster.fix_identity(c.oid), multimaster.fix_guard(c.oid) FROM multimaster.unsettled_tables() c;
END
$function$;

-- Before a transaction ends: what of that kind nobody has announced.
CREATE OR REPLACE FUNCTION multimaster.tell_new_tables() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  made record;
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  FOR made IN SELECT c.oid::regclass AS relation, c.relpersistence, pg_get_userbyid(c.relowner) AS owner FROM multimaster.unsettled_tables() c LOOP
    PERFORM multimaster.write_statement(jsonb_build_object('tag', 'CREATE TABLE AS', 'number', 0,
      'role', made.owner, 'sessionRole', session_user,
      'settings', '{}'::jsonb, 'stack', format('SQL statement "%s"', multimaster.describe_table(made.relation))));
    PERFORM multimaster.fix_identity(made.relation), multimaster.fix_guard(made.relation);
    IF made.relpersistence = 'u' THEN PERFORM multimaster.make_logged(made.relation, 'r'); END IF;
    PERFORM multimaster.send_rows(made.relation);
  END LOOP;
END
$function$;

-- ==== REWRITE: install
-- Of all that an expression calls, the least predictable: volatile, stable or immutable. Casts by way of text count as what
-- reads the text: 'now'::text::date is another day tomorrow. What enums read is in the catalogs, the same on every node.
CREATE OR REPLACE FUNCTION multimaster.expression_volatility(expression text) RETURNS "char"
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  WITH called AS (
    SELECT CASE WHEN m[1] = 'opno' THEN (SELECT oprcode::oid FROM pg_operator WHERE oid = m[2]::oid) ELSE m[2]::oid END AS oid
    FROM regexp_matches(expression, ':(funcid|opfuncid|aggfnoid|winfnoid|opno) (\d+)', 'g') m
    UNION ALL
    SELECT t.typinput::oid FROM regexp_matches(expression, ':resulttype (\d+) :resultcollid', 'g') m
    JOIN pg_type t ON t.oid = m[1]::oid AND t.typtype <> 'e'
  )
  SELECT CASE
    WHEN expression ~ '\{NEXTVALUEEXPR' OR bool_or(p.provolatile = 'v') THEN 'v'
    WHEN expression ~ '\{SQLVALUEFUNCTION|:consttype (24|220[2-6]|3734|3769|4089|4096|4191) ' OR bool_or(p.provolatile = 's' OR p.oid >= 16384 AND p.probin IS NULL) THEN 's'
    ELSE 'i'
  END::"char"
  FROM called LEFT JOIN pg_proc p USING (oid)
$function$;

-- Whether a text of SQL has strings in it that stand for the moment in which they are read, where dates or times are.
CREATE OR REPLACE FUNCTION multimaster.names_moment(query text) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT query ~* '[''$]([^''$]*[^[:alpha:]''$])?(now|today|tomorrow|yesterday)([^[:alpha:]''$][^''$]*)?[''$]'
$function$;

-- Whether an expression has dates or times as constants, also in arrays, ranges or rows. To be asked within CASE: the planner would call it first, and it takes its time.
CREATE OR REPLACE FUNCTION multimaster.has_moment(expression text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  WITH RECURSIVE part (oid) AS (
    SELECT m[1]::oid FROM regexp_matches(expression, ':consttype (\d+)', 'g') m
    UNION
    SELECT inner_type.oid FROM part JOIN pg_type t USING (oid), LATERAL (
      SELECT t.typbasetype AS oid
      UNION ALL SELECT t.typelem
      UNION ALL SELECT r.rngsubtype FROM pg_range r WHERE t.oid IN (r.rngtypid, r.rngmultitypid)
      UNION ALL SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = t.typrelid AND a.attnum > 0 AND NOT a.attisdropped
    ) inner_type
  )
  SELECT EXISTS (SELECT FROM part JOIN pg_type t USING (oid) WHERE t.typcategory = 'D')
$function$;

-- False only if the table has no rows.
CREATE OR REPLACE FUNCTION multimaster.has_rows(relation regclass) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off AS $function$
DECLARE
  found_any boolean;
BEGIN
  -- The rollback releases the locks.
  DECLARE
    is_done boolean := false;
  BEGIN
    IF multimaster.role_to_read(relation) IS NULL THEN
      EXECUTE format('SELECT EXISTS (SELECT FROM ONLY %s)', relation) INTO found_any;
    END IF;
    is_done := true;
    RAISE SQLSTATE 'PGMM5';
  EXCEPTION WHEN SQLSTATE 'PGMM5' THEN
    IF NOT is_done THEN RAISE; END IF;
  END;
  RETURN coalesce(found_any, pg_relation_size(relation) > 0);
EXCEPTION WHEN data_corrupted THEN
  -- In the middle of a rewrite the new indexes are empty files, which the planner can't read. So perhaps there are rows.
  RETURN pg_relation_size(relation) > 0;
END
$function$;

-- Whether a type change may read stored text as a date or a time: 'now' in a row is another moment on each node.
CREATE OR REPLACE FUNCTION multimaster.may_read_moments(query text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT CASE WHEN query ~* '\musing\M'
    OR EXISTS (SELECT FROM pg_cast c WHERE c.castmethod = 'i' AND c.oid >= 16384) THEN
    multimaster.has_moment((
      SELECT string_agg(':consttype ' || t.oid, ' ')
      FROM regexp_matches(regexp_replace(query, '\mtime\s+zone\M', '', 'gi'),
        '([[:alpha:]_][[:alnum:]_$]*)|"((?:[^"]|"")+)"', 'g') m
      -- Not the row type of the table that the statement names.
      JOIN pg_type t ON t.typname = coalesce(lower(m[1]), replace(m[2], '""', '"'))::name
        AND NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = t.typrelid AND c.relkind <> 'c')
    )) ELSE false END
$function$;

-- The USING clause of a type change can't be seen here, so the text has to do: whatever is written like a function
-- call must be predictable wherever a function of that name exists. In doubt it isn't.
CREATE OR REPLACE FUNCTION multimaster.text_is_predictable(query text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT query !~* '\m(current_(timestamp|date|time|user|role|catalog|schema)|localtime|localtimestamp|session_user|user)\M'
    AND query !~* '\m(ctid|[xc]min|[xc]max|tableoid|regclass|regtype|(?<=\n)SQL function)\M'
    AND NOT multimaster.names_moment(query)
    AND NOT EXISTS (
      SELECT FROM regexp_matches(query, '(?:([[:alpha:]_][[:alnum:]_$]*)|"((?:[^"]|"")+)")\s*\(', 'g') m
      JOIN pg_proc p ON p.proname = coalesce(lower(m[1]), replace(m[2], '""', '"'))
      WHERE p.provolatile = 'v' OR p.oid >= 16384 AND p.probin IS NULL OR p.provolatile = 's' AND (
        p.pronamespace <> 'pg_catalog'::regnamespace
        OR p.proname IN ('now', 'transaction_timestamp', 'statement_timestamp', 'current_setting', 'pg_backend_pid', 'age',
          'txid_current', 'txid_current_if_assigned', 'pg_current_xact_id', 'pg_current_xact_id_if_assigned', 'pg_current_snapshot')
        OR p.proname LIKE ANY (ARRAY['inet\_%', 'pg\_%', 'to\_reg%', 'query\_to\_%', 'table\_to\_%', 'schema\_to\_%', 'database\_to\_%'])
      )
    )
    AND NOT EXISTS (
      SELECT FROM pg_operator o JOIN pg_proc p ON p.oid = o.oprcode
      WHERE p.provolatile <> 'i' AND o.oid >= 16384 AND strpos(query, o.oprname) > 0
    )
    AND NOT EXISTS (
      SELECT FROM pg_cast c JOIN pg_proc p ON p.oid = c.castfunc WHERE p.provolatile <> 'i' AND c.oid >= 16384
    )
$function$;

-- Columns that this transaction added or changed, whose default, or that of its domain, differs from call to call. 'now' as a timestamp is
-- stored as a constant, which this statement has read on this node.
CREATE OR REPLACE FUNCTION multimaster.unpredictable_columns(relation regclass, only_stored boolean) RETURNS SETOF pg_attribute
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT a.* FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
  LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum,
    -- What is stored for a default that the same statement took away again was a constant of the column's type.
    LATERAL (SELECT concat(coalesce(d.adbin, t.typdefaultbin)::text,
      CASE WHEN a.atthasmissing AND d.adbin IS NULL THEN format(' :consttype %s', a.atttypid) END) AS expression) e
  WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped
    AND (CASE WHEN CASE WHEN age(a.xmin) > 0 THEN false
      ELSE age(a.xmin) = 0 OR age(a.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(a.xmin, a.tableoid, a.ctid) ELSE false END)
    AND (a.atthasmissing OR NOT only_stored)
    AND (a.attidentity <> '' OR multimaster.expression_volatility(e.expression) <> 'i'
      OR CASE WHEN multimaster.names_moment(concat(current_query(), current_setting('multimaster.ddl_context', true))) THEN multimaster.has_moment(e.expression) END
      -- The same statement may have given it another default than the one that fills it.
      OR CASE WHEN concat(current_query(), current_setting('multimaster.ddl_context', true)) ~* '\madd\M.*\mset\s+default\M' THEN NOT multimaster.text_is_predictable(concat(current_query(), current_setting('multimaster.ddl_context', true))) END)
$function$;

-- 'now' and 'today' in a default are read when it is defined, and stay what they were then: at another time on every node.
CREATE OR REPLACE FUNCTION multimaster.send_moments(relation regclass) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 3 SET lc_monetary = 'C' AS $function$
  SELECT multimaster.run_on_others_as(multimaster.owner_of(relation),
    format('ALTER TABLE %s ALTER %I SET DEFAULT %s', relation, a.attname, pg_get_expr(d.adbin, d.adrelid)))
  FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
  WHERE d.adrelid = relation AND a.attgenerated = '' AND (CASE WHEN CASE WHEN age(d.xmin) > 0 THEN false
      ELSE age(d.xmin) = 0 OR age(d.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(d.xmin, d.tableoid, d.ctid) ELSE false END)
    AND CASE WHEN multimaster.names_moment(concat(current_query(), current_setting('multimaster.ddl_context', true))) THEN multimaster.has_moment(d.adbin::text) END
$function$;

-- A domain keeps the time that 'now' was when it was defined, and gives it to columns that are added later.
CREATE OR REPLACE FUNCTION multimaster.check_domain_default(domain regtype) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 3 SET lc_monetary = 'C' AS $function$
  SELECT multimaster.run_on_others_as(pg_get_userbyid(t.typowner),
    format('ALTER DOMAIN %s SET DEFAULT %s', domain, pg_get_expr(t.typdefaultbin, 0)))
  FROM pg_type t WHERE t.oid = domain AND CASE WHEN multimaster.names_moment(concat(current_query(), current_setting('multimaster.ddl_context', true))) THEN multimaster.has_moment(t.typdefaultbin::text) END
$function$;

-- On replay. Reading a value can run the constraints of domains, so the owner makes it the default of a new column.
CREATE OR REPLACE FUNCTION multimaster.set_stored_default(relation regclass, column_name name, value text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner name := pg_get_userbyid((multimaster.current_class(relation)).relowner);
  model_table text := format('multimaster.%I', 'default of ' || relation::oid);
  model pg_attribute;
BEGIN
  DECLARE
    is_done boolean := false;
  BEGIN
    EXECUTE format('CREATE UNLOGGED TABLE %s (); ALTER TABLE %1$s OWNER TO %I', model_table, owner);
    PERFORM multimaster.run_as(owner, session_role => owner, statements => ARRAY[
      format('ALTER TABLE %s ADD value %s DEFAULT %L', model_table, format_type(a.atttypid, a.atttypmod), value)])
    FROM pg_attribute a WHERE a.attrelid = relation AND a.attname = column_name;
    model := (SELECT a FROM pg_attribute a WHERE a.attrelid = model_table::regclass AND a.attnum = 1);
    is_done := true;
    RAISE SQLSTATE 'PGMM5';
  EXCEPTION WHEN SQLSTATE 'PGMM5' THEN
    IF NOT is_done THEN RAISE; END IF;
  END;
  -- The owner's code can have altered the model.
  UPDATE pg_attribute a SET attmissingval = model.attmissingval
  WHERE a.attrelid = relation AND a.attname = column_name AND a.atthasmissing
    AND model.atthasmissing AND model.atttypid = a.atttypid;
END
$function$;

-- A stable default such as now() rewrites nothing: its value is stored beside the column, once.
CREATE OR REPLACE FUNCTION multimaster.check_stored_defaults(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 3 SET lc_monetary = 'C' AS $function$
DECLARE
  leaf regclass;
BEGIN
  FOR leaf IN
    WITH RECURSIVE family (oid) AS (
      SELECT relation::oid UNION SELECT i.inhrelid FROM pg_inherits i JOIN family f ON i.inhparent = f.oid
    ) SELECT f.oid FROM family f JOIN pg_class c USING (oid) WHERE c.relkind = 'r' AND c.relnamespace <> pg_my_temp_schema()
  LOOP
    PERFORM multimaster.run_on_others(CASE WHEN multimaster.is_user_type(a.atttypid) IS FALSE THEN s.plain
      ELSE multimaster.call_or_run('set_stored_default',
        ARRAY[leaf::text, a.attname::text, array_to_string(a.attmissingval, '')], s.plain) END)
    FROM multimaster.unpredictable_columns(leaf, true) a, format(
      'UPDATE pg_catalog.pg_attribute SET attmissingval = pg_catalog.array_in(%L, %L::pg_catalog.regtype, %s) '
        'WHERE attrelid = %L::pg_catalog.regclass AND attname = %L AND atthasmissing',
      a.attmissingval, format_type(a.atttypid, -1), a.atttypmod, leaf, a.attname
    ) s (plain) WHERE multimaster.has_rows(leaf);
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_table_rewrite() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation regclass := pg_event_trigger_table_rewrite_oid();
  reason integer := pg_event_trigger_table_rewrite_reason();
  persistence "char";
BEGIN
  SELECT c.relpersistence INTO persistence FROM pg_class c WHERE c.oid = relation AND c.relnamespace <> pg_my_temp_schema();
  IF NOT FOUND OR NOT multimaster.is_active() OR NOT multimaster.has_rows(relation) THEN RETURN; END IF;
  -- Until now the rows of an unlogged table were each node's own.
  IF reason & 1 <> 0 AND persistence = 'u'
    -- Whatever the reason: values that were stored beside new columns go into the rows now.
    OR reason & 6 <> 0 AND EXISTS (SELECT FROM multimaster.unpredictable_columns(relation, reason & 2 = 0))
    OR reason & 4 <> 0 AND NOT multimaster.text_is_predictable(concat(current_query(), current_setting('multimaster.ddl_context', true)))
    OR reason & 4 <> 0 AND multimaster.may_read_moments(concat(current_query(), current_setting('multimaster.ddl_context', true)))
  THEN
    PERFORM multimaster.set_sealed('rewritten', statement_timestamp(), ltrim(concat(multimaster.get_sealed('rewritten', statement_timestamp()), ' ', relation::oid)));
    -- For second-run.ts; of the first table where the statement rewrites several.
    PERFORM set_config('multimaster.inserted', coalesce(nullif(current_setting('multimaster.inserted', true), ''), (SELECT sum(pg_stat_get_xact_tuples_inserted(c.oid))::text FROM pg_class c
  WHERE c.oid >= 16384 AND c.relkind = 'r' AND c.relnamespace NOT IN ('multimaster'::regnamespace, pg_my_temp_schema()))), true);
  END IF;
END
$function$;

-- ==== OUTCOME: install
CREATE OR REPLACE FUNCTION multimaster.answers() RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  answers text := current_setting('multimaster.answers', true);
BEGIN
  IF coalesce(answers, '') = '' THEN
    RAISE EXCEPTION 'the state of the cluster can be queried only through its proxy' USING ERRCODE = 'object_not_in_prerequisite_state',
      HINT = 'Connect to the port of pgmm, and call the function in a statement of your own rather than in a function or view.';
  END IF;
  RETURN answers::jsonb;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.outcome(gid text) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  answers jsonb := multimaster.answers();
  error jsonb := answers -> 'error';
BEGIN
  IF answers -> 'outcomes' ? gid THEN
    RETURN answers -> 'outcomes' ->> gid;
  END IF;
  IF error IS NOT NULL THEN
    RAISE EXCEPTION '%', error ->> 'message' USING ERRCODE = error ->> 'sqlstate',
      DETAIL = coalesce(error ->> 'detail', ''), HINT = coalesce(error ->> 'hint', '');
  END IF;
  RAISE EXCEPTION '"%" is not the name of a transaction, or was not passed directly', gid USING ERRCODE = 'invalid_parameter_value',
    HINT = 'Pass the name as a literal, or as a parameter in text form, in the statement that calls multimaster.outcome().';
END
$function$;
COMMENT ON FUNCTION multimaster.outcome(text) IS 'committed, aborted, in progress, or unknown (too long ago)';

CREATE OR REPLACE FUNCTION multimaster.current_gid() RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.answers() ->> 'current'
$function$;
COMMENT ON FUNCTION multimaster.current_gid() IS 'the name under which the open transaction block will be committed; null outside of one';

CREATE OR REPLACE FUNCTION multimaster.in_doubt(
  OUT gid text, OUT origin integer, OUT database text, OUT state text, OUT age interval, OUT waits_for text
) RETURNS SETOF record
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT d ->> 'gid', (d ->> 'origin')::integer, d ->> 'database', d ->> 'state',
    (d ->> 'ageMs')::float8 * interval '1 millisecond',
    (SELECT string_agg(w, '; ') FROM jsonb_array_elements_text(d -> 'waitsFor') w)
  FROM jsonb_array_elements(multimaster.answers() -> 'inDoubt') d
$function$;
COMMENT ON FUNCTION multimaster.in_doubt() IS 'transactions that are neither committed nor rolled back on this node';

CREATE OR REPLACE FUNCTION multimaster.token() RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT multimaster.answers() ->> 'token'
$function$;
COMMENT ON FUNCTION multimaster.token() IS 'what multimaster.read_after must be on another node to show all that was to be seen here';

-- ==== LARGE_OBJECTS: install
DO $do$
BEGIN
  IF to_regclass('multimaster.large_object') IS NULL THEN
    CREATE TABLE multimaster.large_object (id uuid PRIMARY KEY, change jsonb NOT NULL, content bytea);
    COMMENT ON TABLE multimaster.large_object IS 'Changes of large objects, for a moment, on their way to the other nodes.';
  END IF;
END
$do$;

CREATE OR REPLACE FUNCTION multimaster.tell_large_object(change jsonb, content bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told uuid := gen_random_uuid();
BEGIN
  -- Which does not keep PostgreSQL 15 from changing them.
  IF current_setting('transaction_read_only') = 'on' THEN
    RAISE EXCEPTION 'cannot change large objects in a read-only transaction' USING ERRCODE = 'read_only_sql_transaction';
  END IF;
  INSERT INTO multimaster.large_object VALUES (told, change, content);
  DELETE FROM multimaster.large_object WHERE id = told;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_large_objects() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  -- An upper limit: what a savepoint took back counts as well.
  written bigint := pg_stat_get_xact_tuples_inserted('pg_largeobject'::regclass) + pg_stat_get_xact_tuples_updated('pg_largeobject'::regclass);
  behind bigint := pg_relation_size('pg_largeobject') / current_setting('block_size')::int;
  removed jsonb;
  made oid[];
  changed oid[] := '{}';
  one record;
  piece record;
  last int;
BEGIN
  SELECT jsonb_agg(l.objid::bigint ORDER BY l.objid) INTO removed FROM pg_locks l
  WHERE l.pid = pg_backend_pid() AND l.locktype = 'object' AND l.classid = 'pg_largeobject'::regclass AND l.mode = 'AccessExclusiveLock'
    -- It may have been made anew.
    AND NOT EXISTS (SELECT FROM pg_largeobject_metadata m WHERE m.oid = l.objid AND NOT ((CASE WHEN CASE WHEN age(m.xmin) > 0 THEN false
      ELSE age(m.xmin) = 0 OR age(m.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(m.xmin, m.tableoid, m.ctid) ELSE false END)));
  IF removed IS NOT NULL THEN PERFORM multimaster.tell_large_object(jsonb_build_object('removed', removed), NULL); END IF;
  PERFORM multimaster.tell_large_object(jsonb_build_object('object', m.oid::bigint, 'owner', pg_get_userbyid(m.lomowner),
    'acl', m.lomacl::text, 'comment', obj_description(m.oid, 'pg_largeobject')), NULL)
  FROM pg_largeobject_metadata m WHERE (CASE WHEN CASE WHEN age(m.xmin) > 0 THEN false
      ELSE age(m.xmin) = 0 OR age(m.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(m.xmin, m.tableoid, m.ctid) ELSE false END);
  -- The pages of new objects are found by the index: wherever there was room for them, nothing else is read for most transactions.
  made := ARRAY(SELECT m.oid FROM pg_largeobject_metadata m WHERE (CASE WHEN CASE WHEN age(m.xmin) > 0 THEN false
      ELSE age(m.xmin) = 0 OR age(m.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(m.xmin, m.tableoid, m.ctid) ELSE false END));
  FOR one IN SELECT m.loid FROM unnest(made) m (loid) LOOP
    last := -1;
    LOOP
      -- The limit comes first, or a plan that sorts would test all remaining pages each time.
      SELECT max(p.pageno) AS last, count(*) FILTER (WHERE p.is_own) AS count,
        jsonb_agg(jsonb_build_array(p.pageno, length(p.data)) ORDER BY p.pageno) FILTER (WHERE p.is_own) AS pages,
        string_agg(p.data, '' ORDER BY p.pageno) FILTER (WHERE p.is_own) AS content INTO piece
      FROM (
        SELECT o.pageno, o.data, (CASE WHEN CASE WHEN age(o.xmin) > 0 THEN false
      ELSE age(o.xmin) = 0 OR age(o.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(o.xmin, o.tableoid, o.ctid) ELSE false END) AS is_own FROM (
          SELECT tableoid, ctid, xmin, x.pageno, x.data FROM pg_largeobject x
          WHERE x.loid = one.loid AND x.pageno > last AND CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END ORDER BY x.pageno LIMIT 128
        ) o OFFSET 0
      ) p HAVING count(*) > 0;
      EXIT WHEN NOT FOUND;
      last := piece.last;
      CONTINUE WHEN piece.count = 0;
      PERFORM multimaster.tell_large_object(
        jsonb_build_object('object', one.loid::bigint, 'pages', piece.pages), piece.content);
      written := written - piece.count;
    END LOOP;
  END LOOP;
  changed := made;
  -- Of others nothing tells where they are. New rows are at the end of the table in most cases.
  WHILE behind > 0 AND (written > 0 OR NOT is_counted) LOOP
    FOR one IN
      SELECT p.loid, count(*) AS count, jsonb_agg(jsonb_build_array(p.pageno, length(p.data)) ORDER BY p.pageno) AS pages,
        string_agg(p.data, '' ORDER BY p.pageno) AS content
      FROM (
        SELECT o.loid, o.pageno, o.data, (row_number() OVER (PARTITION BY o.loid ORDER BY o.pageno) - 1) / 128 AS part
        FROM pg_largeobject o
        WHERE o.ctid >= format('(%s,0)', greatest(behind - 256, 0))::tid AND o.ctid < format('(%s,0)', behind)::tid AND (CASE WHEN CASE WHEN age(o.xmin) > 0 THEN false
      ELSE age(o.xmin) = 0 OR age(o.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(o.xmin, o.tableoid, o.ctid) ELSE false END)
          AND o.loid <> ALL (made)
      ) p GROUP BY p.loid, p.part ORDER BY p.loid, p.part
    LOOP
      IF one.loid <> ALL (changed) THEN
        UPDATE pg_largeobject_metadata m SET lomowner = m.lomowner WHERE m.oid = one.loid;
        changed := changed || one.loid;
      END IF;
      PERFORM multimaster.tell_large_object(jsonb_build_object('object', one.loid::bigint, 'pages', one.pages), one.content);
      written := written - one.count;
    END LOOP;
    behind := behind - 256;
  END LOOP;
  IF pg_stat_get_xact_tuples_deleted('pg_largeobject'::regclass) > 0 OR NOT is_counted THEN
    PERFORM multimaster.tell_large_object(jsonb_build_object('object', c.loid::bigint, 'kept', (
      SELECT range_agg(int4range(o.pageno, o.pageno, '[]'))::text FROM pg_largeobject o WHERE o.loid = c.loid
    )), NULL) FROM unnest(changed) c (loid);
  END IF;
END
$function$;

-- ALTER, GRANT and COMMENT ON LARGE OBJECT may be about one that the same transaction has made, of which the others hear at its end. So they are told then, too: by
-- the object's own row, which a comment does not touch.
CREATE OR REPLACE FUNCTION multimaster.note_large_object(tag text, object oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN PERFORM multimaster.refuse_nested(tag); END IF;
  UPDATE pg_largeobject_metadata SET lomowner = lomowner WHERE oid = object;
END
$function$;

-- ==== SHARED_OBJECTS: install
-- Asked over another connection.
CREATE OR REPLACE FUNCTION multimaster.shared_objects() RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT jsonb_build_object(
    'roles', (SELECT jsonb_object_agg(a.oid, a.rolname) FROM pg_authid a),
    'event triggers', (SELECT coalesce(jsonb_object_agg(e.oid, e.evtname), '{}') FROM pg_event_trigger e),
    'members', (SELECT coalesce(jsonb_agg(jsonb_build_array(m.roleid, m.member, m.grantor)), '[]') FROM pg_auth_members m),
    'settings', (SELECT coalesce(jsonb_agg(jsonb_build_array(s.setdatabase, s.setrole)), '[]') FROM pg_db_role_setting s),
    'comments', (SELECT coalesce(jsonb_agg(jsonb_build_array(d.classoid, d.objoid)), '[]') FROM pg_shdescription d),
    'databases', (SELECT jsonb_object_agg(d.oid, to_jsonb(d) - '{datacl,datfrozenxid,datminmxid}'::text[]
      || jsonb_build_object('grantees', (SELECT coalesce(jsonb_agg(DISTINCT x.grantee), '[]') FROM aclexplode(d.datacl) x))) FROM pg_database d)
  )
$function$;

-- The attributes of a role, as ALTER ROLE takes them.
CREATE OR REPLACE FUNCTION multimaster.describe_role(role pg_authid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET datestyle = ISO AS $function$
  SELECT concat_ws(' ',
    CASE WHEN role.rolsuper THEN 'SUPERUSER' ELSE 'NOSUPERUSER' END, CASE WHEN role.rolinherit THEN 'INHERIT' ELSE 'NOINHERIT' END,
    CASE WHEN role.rolcreaterole THEN 'CREATEROLE' ELSE 'NOCREATEROLE' END, CASE WHEN role.rolcreatedb THEN 'CREATEDB' ELSE 'NOCREATEDB' END,
    CASE WHEN role.rolcanlogin THEN 'LOGIN' ELSE 'NOLOGIN' END, CASE WHEN role.rolreplication THEN 'REPLICATION' ELSE 'NOREPLICATION' END,
    CASE WHEN role.rolbypassrls THEN 'BYPASSRLS' ELSE 'NOBYPASSRLS' END, 'CONNECTION LIMIT ' || role.rolconnlimit,
    'PASSWORD ' || quote_nullable(role.rolpassword), 'VALID UNTIL ' || quote_literal(role.rolvaliduntil))
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_roles(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told jsonb := coalesce(nullif(multimaster.get_sealed('told_roles', transaction_timestamp()), ''), '{}')::jsonb;
  role pg_authid;
  before text;
  gone record;
BEGIN
  -- DROP ROLE leaves a lock on what is gone. A dropped or renamed role comes before a new one that may take its name.
  FOR gone IN
    SELECT coalesce(told ->> l.objid::text, known -> 'roles' ->> l.objid::text) AS name FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.locktype = 'object' AND l.classid = 'pg_authid'::regclass AND l.mode = 'AccessExclusiveLock'
      AND known IS NOT NULL AND NOT EXISTS (SELECT FROM pg_authid a WHERE a.oid = l.objid)
  LOOP
    IF gone.name IS NOT NULL THEN PERFORM multimaster.run_on_others(format('DROP ROLE IF EXISTS %I', gone.name)); END IF;
  END LOOP;
  FOR role IN
    SELECT a.* FROM pg_authid a WHERE (CASE WHEN CASE WHEN age(a.xmin) > 0 THEN false
      ELSE age(a.xmin) = 0 OR age(a.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(a.xmin, a.tableoid, a.ctid) ELSE false END)
    ORDER BY coalesce(told -> a.oid::text, known -> 'roles' -> a.oid::text) IS NULL, a.oid
  LOOP
    before := known -> 'roles' ->> role.oid::text;
    -- Told without knowing that it had another name.
    IF before <> told ->> ('first ' || role.oid) THEN
      RAISE EXCEPTION 'role "%" cannot be renamed before a schema statement of the same function', before
        USING ERRCODE = '0A000', HINT = 'Send ALTER ROLE ... RENAME as a separate statement.';
    END IF;
    before := coalesce(told ->> role.oid::text, before);
    IF before <> role.rolname THEN
      PERFORM multimaster.run_on_others(format('ALTER ROLE %I RENAME TO %I', before, role.rolname));
    ELSE
      PERFORM multimaster.run_on_others(format('DO %L', format(
        'BEGIN IF pg_catalog.to_regrole(%L) IS NULL THEN CREATE ROLE %I; END IF; END', quote_ident(role.rolname), role.rolname)));
    END IF;
    PERFORM multimaster.run_on_others(format('ALTER ROLE %I %s', role.rolname, multimaster.describe_role(role)));
    IF known IS NULL AND before IS NULL THEN told := told || jsonb_build_object('first ' || role.oid, role.rolname); END IF;
    told := told || jsonb_build_object(role.oid::text, role.rolname);
  END LOOP;
  PERFORM multimaster.set_sealed('told_roles', transaction_timestamp(), told::text);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_members(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  one record;
BEGIN
  IF pg_stat_get_xact_tuples_deleted('pg_auth_members'::regclass) > 0 THEN
    PERFORM multimaster.run_on_others(format('REVOKE %I FROM %I GRANTED BY %I', r.rolname, m.rolname, g.rolname))
    FROM jsonb_array_elements(known -> 'members') k
      JOIN pg_authid r ON r.oid = (k ->> 0)::oid JOIN pg_authid m ON m.oid = (k ->> 1)::oid JOIN pg_authid g ON g.oid = (k ->> 2)::oid
    WHERE NOT EXISTS (SELECT FROM pg_auth_members a WHERE a.roleid = r.oid AND a.member = m.oid AND a.grantor = g.oid);
  END IF;
  FOR one IN
    SELECT format('%I', r.rolname) AS role, format('%I', m.rolname) AS member,
      format('%I', g.rolname) AS grantor, a.admin_option AS admin,
      -- Of PostgreSQL 16 and later: named only where they are not what they are without.
      (SELECT string_agg(o.key || ' ' || o.value, ', ') FROM jsonb_each_text(to_jsonb(a)) o
        WHERE o.key = 'inherit_option' AND o.value::boolean <> m.rolinherit OR o.key = 'set_option' AND NOT o.value::boolean) AS options
    FROM pg_auth_members a JOIN pg_authid r ON r.oid = a.roleid JOIN pg_authid m ON m.oid = a.member JOIN pg_authid g ON g.oid = a.grantor
    WHERE (CASE WHEN CASE WHEN age(a.xmin) > 0 THEN false
      ELSE age(a.xmin) = 0 OR age(a.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(a.xmin, a.tableoid, a.ctid) ELSE false END) ORDER BY a.ctid
  LOOP
    IF NOT one.admin THEN
      PERFORM multimaster.run_on_others(format('REVOKE ADMIN OPTION FOR %s FROM %s GRANTED BY %s', one.role, one.member, one.grantor));
    END IF;
    PERFORM multimaster.run_on_others(format('GRANT %s TO %s%s GRANTED BY %s', one.role, one.member,
      ' WITH ' || nullif(concat_ws(', ', CASE WHEN one.admin THEN 'ADMIN OPTION' END, replace(one.options, '_option', '')), ''), one.grantor));
  END LOOP;
END
$function$;

-- ALTER ROLE ... SET and ALTER DATABASE ... SET. As rows: no statement takes a list of names as it is kept there.
CREATE OR REPLACE FUNCTION multimaster.tell_settings(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  one record;
BEGIN
  FOR one IN
    SELECT CASE k.database WHEN 0 THEN '0' ELSE format('(SELECT oid FROM pg_catalog.pg_database WHERE datname = %L)', d.datname) END AS database,
      CASE k.role WHEN 0 THEN '0' ELSE format('(SELECT oid FROM pg_catalog.pg_authid WHERE rolname = %L)', a.rolname) END AS role, s.setconfig AS settings
    FROM (
      SELECT (k ->> 0)::oid, (k ->> 1)::oid FROM jsonb_array_elements(known -> 'settings') k
      WHERE pg_stat_get_xact_tuples_deleted('pg_db_role_setting'::regclass) > 0
      UNION SELECT s.setdatabase, s.setrole FROM pg_db_role_setting s WHERE (CASE WHEN CASE WHEN age(s.xmin) > 0 THEN false
      ELSE age(s.xmin) = 0 OR age(s.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(s.xmin, s.tableoid, s.ctid) ELSE false END)
    ) k (database, role)
    LEFT JOIN pg_db_role_setting s ON s.setdatabase = k.database AND s.setrole = k.role
    LEFT JOIN pg_database d ON d.oid = k.database LEFT JOIN pg_authid a ON a.oid = k.role
    WHERE (k.database = 0 OR d.oid IS NOT NULL) AND (k.role = 0 OR a.oid IS NOT NULL) AND (s.setconfig IS NULL OR (CASE WHEN CASE WHEN age(s.xmin) > 0 THEN false
      ELSE age(s.xmin) = 0 OR age(s.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(s.xmin, s.tableoid, s.ctid) ELSE false END))
  LOOP
    PERFORM multimaster.run_on_others(format('DELETE FROM pg_catalog.pg_db_role_setting WHERE setdatabase = %s AND setrole = %s', one.database, one.role));
    IF one.settings IS NOT NULL THEN
      PERFORM multimaster.run_on_others(format('INSERT INTO pg_catalog.pg_db_role_setting VALUES (%s, %s, %L)', one.database, one.role, one.settings));
    END IF;
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_comments(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.run_on_others(format('COMMENT ON %s %s IS %L', upper(i.type), i.identity, d.description)) FROM (
    SELECT (k ->> 0)::oid, (k ->> 1)::oid FROM jsonb_array_elements(known -> 'comments') k
    WHERE pg_stat_get_xact_tuples_deleted('pg_shdescription'::regclass) > 0
    UNION SELECT d.classoid, d.objoid FROM pg_shdescription d WHERE (CASE WHEN CASE WHEN age(d.xmin) > 0 THEN false
      ELSE age(d.xmin) = 0 OR age(d.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(d.xmin, d.tableoid, d.ctid) ELSE false END)
  ) k (class, object) LEFT JOIN pg_shdescription d ON d.classoid = k.class AND d.objoid = k.object, pg_identify_object(k.class, k.object, 0) i
  WHERE i.identity IS NOT NULL AND (d.description IS NULL OR (CASE WHEN CASE WHEN age(d.xmin) > 0 THEN false
      ELSE age(d.xmin) = 0 OR age(d.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(d.xmin, d.tableoid, d.ctid) ELSE false END));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_database_privileges(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  one record;
BEGIN
  FOR one IN SELECT d.oid, d.datname, coalesce(d.datacl, acldefault('d', d.datdba)) AS acl FROM pg_database d WHERE (CASE WHEN CASE WHEN age(d.xmin) > 0 THEN false
      ELSE age(d.xmin) = 0 OR age(d.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(d.xmin, d.tableoid, d.ctid) ELSE false END) LOOP
    PERFORM multimaster.run_on_others(format('REVOKE ALL ON DATABASE %I FROM %s', one.datname, g.name))
    FROM (SELECT 0::oid UNION SELECT g::oid FROM jsonb_array_elements_text(known -> 'databases' -> one.oid::text -> 'grantees') g
      UNION SELECT x.grantee FROM aclexplode(one.acl) x) p (grantee), multimaster.grantee_name(p.grantee) g (name) WHERE g.name IS NOT NULL;
    PERFORM multimaster.run_on_others(format('GRANT %s ON DATABASE %I TO %s%s', x.privilege_type, one.datname, multimaster.grantee_name(x.grantee),
      CASE WHEN x.is_grantable THEN ' WITH GRANT OPTION' END))
    -- Once for all its grantors, in the order of the list.
    FROM aclexplode(one.acl) WITH ORDINALITY x GROUP BY x.grantee, x.privilege_type, x.is_grantable ORDER BY min(x.ordinality);
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.grantee_name(grantee oid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE (SELECT quote_ident(a.rolname) FROM pg_authid a WHERE a.oid = grantee) END
$function$;

-- Everybody may call it, and the other nodes run what comes of it with a superuser's rights: so it takes nobody's word.
CREATE OR REPLACE FUNCTION multimaster.tell_shared_objects(objects text DEFAULT NULL, seal text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known jsonb := objects::jsonb;
BEGIN
  IF seal IS DISTINCT FROM multimaster.seal_of(objects) THEN
    RAISE EXCEPTION 'the changes of roles or databases differ from those that the proxy has found' USING ERRCODE = 'insufficient_privilege';
  END IF;
  -- What was there before can't be told from what others have made since.
  IF current_setting('transaction_isolation') <> 'read committed' AND pg_stat_get_xact_tuples_deleted('pg_auth_members'::regclass)
      + pg_stat_get_xact_tuples_deleted('pg_db_role_setting'::regclass) + pg_stat_get_xact_tuples_deleted('pg_shdescription'::regclass) > 0
    OR EXISTS (SELECT FROM pg_database d WHERE (CASE WHEN CASE WHEN age(d.xmin) > 0 THEN false
      ELSE age(d.xmin) = 0 OR age(d.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(d.xmin, d.tableoid, d.ctid) ELSE false END)
      AND NOT to_jsonb(d) @> (known -> 'databases' -> d.oid::text) - 'grantees')
    OR EXISTS (SELECT FROM (
      SELECT tableoid, ctid, xmin FROM pg_tablespace UNION ALL SELECT tableoid, ctid, xmin FROM pg_parameter_acl
      UNION ALL SELECT tableoid, ctid, xmin FROM pg_shseclabel
    ) r WHERE (CASE WHEN CASE WHEN age(r.xmin) > 0 THEN false
      ELSE age(r.xmin) = 0 OR age(r.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(r.xmin, r.tableoid, r.ctid) ELSE false END))
  THEN
    RAISE EXCEPTION 'databases and other objects of the whole server cannot be changed inside a function, a DO block or another statement'
      USING ERRCODE = '0A000', HINT = 'Send ALTER DATABASE, GRANT ON PARAMETER and similar statements separately.';
  END IF;
  PERFORM multimaster.tell_roles(known), multimaster.tell_members(known), multimaster.tell_settings(known), multimaster.tell_comments(known);
  PERFORM multimaster.tell_event_triggers(known);
  IF known IS NOT NULL THEN PERFORM multimaster.tell_database_privileges(known); END IF;
END
$function$;

-- ==== OWNERS: install
CREATE OR REPLACE FUNCTION multimaster.note_owners() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.owners', (pg_stat_get_xact_tuples_updated(1214) + pg_stat_get_xact_tuples_deleted(1214))::text, true);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.owners_changed() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN pg_stat_get_xact_tuples_updated(1214) + pg_stat_get_xact_tuples_deleted(1214)
    <> coalesce(nullif(current_setting('multimaster.owners', true), ''), '0')::bigint;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_owners() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  catalog record;
  one record;
BEGIN
  -- The counters may stem from an earlier transaction, or a savepoint that was taken back: without such locks there is nothing to look for.
  IF pg_current_xact_id_if_assigned() IS NULL OR NOT multimaster.owners_changed()
    OR NOT EXISTS (SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.database <> 0
      AND (l.mode = 'AccessExclusiveLock' OR l.mode = 'RowExclusiveLock' AND l.relation < 16384))
    OR NOT multimaster.is_active()
  THEN RETURN; END IF;
  FOR catalog IN
    SELECT c.oid::regclass AS name, a.attname AS owner FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
    WHERE c.relnamespace = 'pg_catalog'::regnamespace AND c.relkind = 'r' AND NOT c.relisshared AND a.attname ~ 'owner$'
      AND c.relname NOT IN ('pg_extension', 'pg_language', 'pg_largeobject_metadata')
  LOOP
    FOR one IN EXECUTE format($query$
      SELECT CASE i.type WHEN 'statistics object' THEN 'statistics' ELSE replace(i.type, '-', ' ') END AS type, i.identity, pg_get_userbyid(o.%I) AS owner
      FROM %s o, pg_identify_object(%L::regclass, o.oid, 0) i
      WHERE o.oid >= 16384 AND (CASE WHEN CASE WHEN age(o.xmin) > 0 THEN false
      ELSE age(o.xmin) = 0 OR age(o.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(o.xmin, o.tableoid, o.ctid) ELSE false END) AND i.type !~ 'toast|index|composite'
        -- The other nodes have none of the session's temporary objects, nor their schemas.
        AND coalesce(i.schema, i.identity) !~ '^pg_(toast_)?temp(_[0-9]+)?$'
        AND NOT multimaster.is_temporary(%3$L::regclass, o.oid, CASE i.type WHEN 'schema' THEN i.name ELSE i.schema END)
        AND NOT EXISTS (
        SELECT FROM pg_depend d WHERE d.classid = %3$L::regclass AND d.objid = o.oid
          AND (d.deptype IN ('i', 'e') OR d.deptype = 'a' AND i.type = 'sequence'))
    $query$, catalog.owner, catalog.name, catalog.name)
    LOOP
      PERFORM multimaster.run_on_others(format('ALTER %s %s OWNER TO %I', one.type, one.identity, one.owner));
    END LOOP;
  END LOOP;
  PERFORM multimaster.note_owners();
END
$function$;

-- ==== CLUSTERED_INDEXES: install
CREATE OR REPLACE FUNCTION multimaster.send_clustered_indexes() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  PERFORM multimaster.run_on_others(format('DO %L', format(
    'BEGIN IF NOT indisclustered FROM pg_catalog.pg_index
       WHERE indexrelid OPERATOR(pg_catalog.=) pg_catalog.to_regclass(%L)::pg_catalog.oid
     THEN ALTER TABLE %s CLUSTER ON %I; END IF; END', c.oid::regclass, i.indrelid::regclass, c.relname)))
  FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
  WHERE CASE WHEN i.indisclustered THEN (CASE WHEN CASE WHEN age(i.xmin) > 0 THEN false
      ELSE age(i.xmin) = 0 OR age(i.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(i.xmin, i.tableoid, i.ctid) ELSE false END) END
    AND c.oid >= 16384 AND c.relnamespace <> pg_my_temp_schema();
END
$function$;

-- ==== REPLAYED_LARGE_OBJECTS: install
CREATE OR REPLACE FUNCTION multimaster.replay_large_object(change jsonb, content bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  object oid := (change ->> 'object')::oid;
  is_marked boolean;
  gone oid;
BEGIN
  PERFORM multimaster.tell_large_object(change, content);
  IF change ? 'removed' THEN
    -- One that the same transaction had made was never here.
    FOR gone IN
      SELECT m.oid FROM pg_largeobject_metadata m
      WHERE m.oid = ANY (ARRAY(SELECT r::oid FROM jsonb_array_elements_text(change -> 'removed') r)) ORDER BY m.oid FOR UPDATE
    LOOP
      PERFORM lo_unlink(gone);
    END LOOP;
    RETURN;
  ELSIF change ? 'owner' THEN
    PERFORM multimaster.define_large_object(object, change ->> 'owner', change ->> 'acl', change ->> 'comment');
    RETURN;
  END IF;
  -- Once in a transaction, of which each piece of the content comes here.
  SELECT (CASE WHEN CASE WHEN age(m.xmin) > 0 THEN false
      ELSE age(m.xmin) = 0 OR age(m.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(m.xmin, m.tableoid, m.ctid) ELSE false END) INTO is_marked FROM pg_largeobject_metadata m WHERE m.oid = object;
  IF NOT is_marked THEN
    UPDATE pg_largeobject_metadata m SET lomowner = m.lomowner WHERE m.oid = object;
  END IF;
  IF NOT FOUND THEN
    RAISE EXCEPTION 'could not serialize access due to concurrent removal of large object %', object USING ERRCODE = 'serialization_failure';
  ELSIF change ? 'kept' THEN
    DELETE FROM pg_largeobject o WHERE o.loid = object AND NOT o.pageno <@ (change ->> 'kept')::int4multirange;
  ELSE
    WITH page AS MATERIALIZED (
      SELECT p.pageno, substr(content, (sum(p.length) OVER (ORDER BY p.pageno) - p.length)::int + 1, p.length) AS data
      FROM (SELECT (e ->> 0)::int, (e ->> 1)::int FROM jsonb_array_elements(change -> 'pages') e) p (pageno, length)
    ), present AS (
      UPDATE pg_largeobject o SET data = page.data FROM page WHERE o.loid = object AND o.pageno = page.pageno RETURNING o.pageno
    )
    INSERT INTO pg_largeobject (loid, pageno, data) SELECT object, page.pageno, page.data FROM page
    WHERE page.pageno NOT IN (SELECT present.pageno FROM present);
  END IF;
EXCEPTION WHEN unique_violation THEN
  -- Two nodes gave the same number to different objects, or made the same page: another try finds the other one's.
  RAISE EXCEPTION 'could not serialize access due to concurrent change of large object %', object USING ERRCODE = 'serialization_failure';
END
$function$;

-- Each server counts its object ids for itself. Two that have come to the same number would give it to different objects again and again: so whoever hears of
-- one near its own leaps ahead, by chance.
CREATE OR REPLACE FUNCTION multimaster.keep_away(object oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF abs(pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index')::bigint - object::bigint) < 100 THEN
    PERFORM pg_nextoid('pg_largeobject_metadata', 'oid', 'pg_largeobject_metadata_oid_index') FROM generate_series(1, 200 + (random() * 5000)::int);
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.define_large_object(object oid, owner text, acl text, comment text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known record;
  command text;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_largeobject_metadata m WHERE m.oid = object) THEN
    PERFORM multimaster.keep_away(object);
    PERFORM lo_create(object);
  END IF;
  SELECT pg_get_userbyid(m.lomowner) AS owner, m.lomacl AS acl, obj_description(m.oid, 'pg_largeobject') AS comment INTO known
  FROM pg_largeobject_metadata m WHERE m.oid = object;
  IF known.owner <> owner THEN
    PERFORM multimaster.execute_quietly(format('ALTER LARGE OBJECT %s OWNER TO %I', object, owner));
    SELECT m.lomacl AS acl, known.comment INTO known FROM pg_largeobject_metadata m WHERE m.oid = object;
  END IF;
  IF known.acl::text IS DISTINCT FROM acl THEN
    -- The statements note which roles have privileges; who has granted them, and in which order, only the value itself says.
    FOR command IN
      SELECT DISTINCT format('REVOKE ALL ON LARGE OBJECT %s FROM %s CASCADE', object, multimaster.grantee_name(x.grantee)) FROM aclexplode(known.acl) x
      UNION ALL SELECT format('GRANT %s ON LARGE OBJECT %s TO %s', x.privilege_type, object, multimaster.grantee_name(x.grantee))
        FROM aclexplode(acl::aclitem[]) x
    LOOP
      PERFORM multimaster.execute_quietly(command);
    END LOOP;
    UPDATE pg_largeobject_metadata m SET lomacl = acl::aclitem[] WHERE m.oid = object;
  END IF;
  IF known.comment IS DISTINCT FROM comment THEN
    PERFORM multimaster.execute_quietly(format('COMMENT ON LARGE OBJECT %s IS %L', object, comment));
  END IF;
END
$function$;

-- ==== CLUSTER_VIEWS: install
CREATE OR REPLACE VIEW multimaster.nodes AS
  SELECT n.id, n.state, n.leads, n.epoch, n.reachable, n.committed, n.lag, n.client
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'nodes') n (
    id integer, state text, leads boolean, epoch bigint, reachable boolean, committed bigint, lag bigint, client text
  );
COMMENT ON VIEW multimaster.nodes IS 'the nodes with data, as this one sees them';

CREATE OR REPLACE VIEW multimaster.transactions AS
  SELECT d.gid, d.origin, d.database, d.state, d.age, d.waits_for FROM multimaster.in_doubt() d;
COMMENT ON VIEW multimaster.transactions IS 'transactions that are neither committed nor rolled back on this node';

CREATE OR REPLACE VIEW multimaster.lease AS
  SELECT (a.lease ->> 'holder')::integer AS holder, t.pid, t.gid, t.state, t.seconds * interval '1 second' AS age
  FROM (SELECT multimaster.answers() -> 'cluster' -> 'lease') a (lease)
  LEFT JOIN LATERAL pg_catalog.jsonb_to_recordset(a.lease -> 'transactions')
    t (pid integer, gid text, state text, seconds float8) ON true;
COMMENT ON VIEW multimaster.lease IS
  'who holds the write lease, and the transactions here that wait for it or have outlasted it';

CREATE OR REPLACE VIEW multimaster.table_waits AS
  SELECT w.pid, w.relation, w."blockingNode" AS blocking_node, w."blockingPid" AS blocking_pid
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'lease' -> 'tableWaits')
    w (pid integer, relation text, "blockingNode" integer, "blockingPid" integer);
COMMENT ON VIEW multimaster.table_waits IS 'the statements here that wait for the users of a table on any node';

CREATE OR REPLACE VIEW multimaster.conflicts AS
  SELECT c."table", c.count, c.last
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'conflicts')
    c (database text, "table" text, count bigint, last timestamptz)
  WHERE c.database = pg_catalog.current_database();
COMMENT ON VIEW multimaster.conflicts IS 'conflicts that clients of this node have lost since its proxy was started, by table';

CREATE OR REPLACE VIEW multimaster.events AS
  SELECT e.at, e.kind, e.node, e.reason
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'events') e (at timestamptz, kind text, node integer, reason text);
COMMENT ON VIEW multimaster.events IS 'the last changes of members, leaders, and of whether this node takes writes';

CREATE OR REPLACE VIEW multimaster.settings AS
  SELECT s.name, s.value, s.change
  FROM pg_catalog.jsonb_to_recordset(multimaster.answers() -> 'cluster' -> 'settings') s (name text, value text, change text);
COMMENT ON VIEW multimaster.settings IS 'what the proxy of this node runs with, and whether a change takes a reload or a restart';

-- ==== GATE: install
-- By the proxy, over another connection. The token stands at both ends, so that a reader knows when it has all.
CREATE OR REPLACE FUNCTION multimaster.post(mailbox int, token uuid, statement bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  EXECUTE format('COPY (SELECT %L) TO %L', concat_ws(' ', token, encode(statement, 'hex'), token, ''),
    current_setting('data_directory') || '/' || 'pg_stat_tmp/pgmm_mailbox_' || mailbox);
END
$function$;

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
        RAISE INFO '% % %', event, token, encode(multimaster.to_utf8(answer), 'hex') USING ERRCODE = 'PGMM1';
      END IF;
      FOR look IN 1..200 LOOP
        PERFORM pg_sleep(0.001);
        posted := string_to_array(pg_read_file('pg_stat_tmp/pgmm_mailbox_' || mailbox, 0, (pg_stat_file('pg_stat_tmp/pgmm_mailbox_' || mailbox, true)).size, true), ' ');
        IF posted[1] = token AND posted[3] = token THEN
          statement := multimaster.from_utf8(decode(posted[2], 'hex'));
          PERFORM multimaster.set_sealed('marked_at_gate', statement_timestamp(), CASE WHEN starts_with(statement, ';/*pgmm*/') THEN 'on' ELSE '' END);
          RETURN statement;
        END IF;
      END LOOP;
      -- A backend notices that its proxy is gone only when it says something. This also repeats what a cancel request has cut short.
      RAISE INFO '% % %', event, token, encode(multimaster.to_utf8(answer), 'hex') USING ERRCODE = 'PGMM1';
    EXCEPTION WHEN query_canceled THEN
      -- Only the proxy knows whether the transaction may still be given up.
      RAISE INFO 'canceled - %', encode(multimaster.to_utf8(SQLERRM), 'hex') USING ERRCODE = 'PGMM1';
    END;
  END LOOP;
END
$function$;

-- As the client, like every statement that the proxy adds to a session.
CREATE OR REPLACE FUNCTION multimaster.serve_proxy(mailbox int, event text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  statement text := multimaster.ask_proxy(mailbox, event, '');
  answer record;
BEGIN
  WHILE statement OPERATOR(pg_catalog.<>) 'COMMIT' LOOP
    IF statement OPERATOR(pg_catalog.=) 'ROLLBACK' THEN
      RAISE EXCEPTION 'the procedure was ended by its proxy' USING ERRCODE = 'PGMM1';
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

-- RESET ALL restores the server's default, which is read-only, and not the client's.
CREATE OR REPLACE FUNCTION multimaster.keep_default_mode(before text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('default_transaction_read_only') = before THEN RETURN; END IF;
  PERFORM set_config(s.name, before, false) FROM pg_settings s
  WHERE s.name = 'default_transaction_read_only' AND s.source <> 'session';
END
$function$;

-- At the beginning of a procedure, and with is_new behind each COMMIT and ROLLBACK.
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

-- Before the procedure releases an advisory lock.
CREATE OR REPLACE FUNCTION multimaster.claim_locks(mailbox int) RETURNS boolean
LANGUAGE plpgsql AS $function$
BEGIN
  PERFORM multimaster.serve_proxy(mailbox, 'unlocks');
  RETURN true;
END
$function$;

-- The procedures that a name may mean to the client, if all of them can be copied: their ids and their sources.
CREATE OR REPLACE FUNCTION multimaster.procedures_named(written text) RETURNS TABLE (id oid, name text, source text)
LANGUAGE plpgsql STABLE AS $function$
DECLARE
  parts pg_catalog.name[] := pg_catalog.parse_ident(written);
  last int := pg_catalog.cardinality(parts);
  schema pg_catalog.name := parts[last OPERATOR(pg_catalog.-) 1];
BEGIN
  RETURN QUERY
  WITH named AS (
    SELECT p.oid, p.proname, p.prosrc, l.lanname OPERATOR(pg_catalog.=) 'plpgsql' AND NOT p.prosecdef AND p.proconfig IS NULL
      AND pg_catalog.has_function_privilege(p.oid, 'EXECUTE') AND pg_catalog.has_schema_privilege(p.pronamespace, 'USAGE') AS is_open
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

-- The copy has no other rights than whoever calls it.
CREATE OR REPLACE FUNCTION multimaster.copy_procedure(original oid, name text, source text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET check_function_bodies = off AS $function$
BEGIN
  DECLARE
    stack text;
  BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF NOT multimaster.is_proxy_call(stack) THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for function copy_procedure',
        DETAIL = 'Only the proxy can call it.';
    END IF;
  END;
  PERFORM multimaster.execute_quietly(format('CREATE PROCEDURE pg_temp.%I(%s) LANGUAGE plpgsql AS %L; GRANT EXECUTE ON PROCEDURE pg_temp.%1$I(%2$s) TO PUBLIC',
    name, pg_get_function_identity_arguments(original), source));
  -- Not as text: reading a constant may run the CHECK of a domain, here with a superuser's rights.
  UPDATE pg_proc c SET proargdefaults = o.proargdefaults, pronargdefaults = o.pronargdefaults FROM pg_proc o
  WHERE o.oid = original AND c.proname = name::name AND c.proargtypes = o.proargtypes AND c.pronamespace = pg_my_temp_schema();
  PERFORM multimaster.explain_locks('{pg_proc}');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.drop_copied_procedures() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.close_gate(), set_config('synchronous_commit', 'off', true);
  PERFORM multimaster.execute_quietly('DROP PROCEDURE ' || p.oid::regprocedure) FROM pg_proc p
  WHERE p.pronamespace = pg_my_temp_schema() AND p.prokind = 'p' AND p.prosrc LIKE '%multimaster.set_gate(%';
END
$function$;

-- ==== KEPT_CURSORS: install
-- The statements that have declared the cursors that would run read-only, in hexadecimal with commas between; or null.
CREATE OR REPLACE FUNCTION multimaster.pending_cursors() RETURNS text
LANGUAGE plpgsql AS $function$
BEGIN
  IF NOT ((pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR (pg_catalog.current_setting('multimaster.has_temporary', true) IS NOT NULL))
    AND pg_catalog.current_setting('transaction_read_only') OPERATOR(pg_catalog.=) 'off') THEN RETURN NULL; END IF;
  RETURN (
    SELECT pg_catalog.string_agg(
      pg_catalog.encode(pg_catalog.convert_to(c.statement, pg_catalog.pg_client_encoding()), 'hex'), ',')
    FROM pg_catalog.pg_cursor() c
      WHERE c.is_holdable AND c.name OPERATOR(pg_catalog.<>) 'multimaster gate'
        AND c.creation_time OPERATOR(pg_catalog.>=) least(pg_catalog.now(), pg_catalog.statement_timestamp()));
END
$function$;

-- An unlogged table in the session's temporary schema. Answers its columns, which are numbered from 1.
CREATE OR REPLACE FUNCTION multimaster.create_cursor_table(number int, types oid[], modifiers int[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $function$
DECLARE
  name text;
  columns text := (
    SELECT string_agg(format('"%s" %s', c.n, format_type(c.type, c.modifier)), ', ' ORDER BY c.n)
    FROM unnest(types, modifiers) WITH ORDINALITY c (type, modifier, n));
BEGIN
  DECLARE
    stack text;
  BEGIN
    GET DIAGNOSTICS stack = PG_CONTEXT;
    IF NOT multimaster.is_proxy_call(stack) THEN
      RAISE insufficient_privilege USING MESSAGE = 'permission denied for function create_cursor_table',
        DETAIL = 'Only the proxy can call it.';
    END IF;
  END;
  name := format('%I.pgmm_cursor_%s', multimaster.enter_temporary_schema(), number);
  PERFORM multimaster.execute_quietly(
    format('DROP TABLE IF EXISTS %s; CREATE UNLOGGED TABLE %1$s (%s, place bigint); GRANT SELECT, INSERT ON %1$s TO PUBLIC', name, columns));
  PERFORM multimaster.leave_temporary_schema();
  RETURN columns;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.drop_cursor_table(number int) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('synchronous_commit', 'off', true), multimaster.execute_quietly('DROP TABLE pg_temp.pgmm_cursor_' || number);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.fetch_all(name text) RETURNS SETOF record
LANGUAGE plpgsql AS $function$
BEGIN
  RETURN QUERY EXECUTE pg_catalog.format('FETCH ALL FROM %I', name);
END
$function$;

-- As the client, whose query runs to its end here. Answers the cursor's position among the rows that are kept.
CREATE OR REPLACE FUNCTION multimaster.keep_cursor(kept refcursor, scrolls boolean, number int, columns text) RETURNS bigint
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
  EXECUTE pg_catalog.format('INSERT INTO pg_temp.pgmm_cursor_%s SELECT * FROM ROWS FROM (multimaster.fetch_all(%L) AS (%s)) WITH ORDINALITY',
    number, kept, columns);
  CLOSE kept;
  RETURN CASE WHEN is_on_row OR before OPERATOR(pg_catalog.>) 0 THEN before OPERATOR(pg_catalog.+) 1 ELSE 0 END;
END
$function$;

-- ==== USER_EVENT_TRIGGERS: install
DROP FUNCTION IF EXISTS multimaster.changed_event_triggers(bigint);
-- Those that the transaction has made, changed or dropped. DROP leaves a lock on what is gone.
CREATE OR REPLACE FUNCTION multimaster.changed_event_triggers() RETURNS oid[]
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT array_agg(c.oid) FROM (
    SELECT e.oid FROM pg_event_trigger e WHERE (CASE WHEN CASE WHEN age(e.xmin) > 0 THEN false
      ELSE age(e.xmin) = 0 OR age(e.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(e.xmin, e.tableoid, e.ctid) ELSE false END)
    UNION SELECT l.objid FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.locktype = 'object' AND l.classid = 'pg_event_trigger'::regclass
      AND l.mode = 'AccessExclusiveLock'
  ) c
  WHERE pg_stat_get_xact_tuples_inserted('pg_event_trigger'::regclass) + pg_stat_get_xact_tuples_updated('pg_event_trigger'::regclass)
    + pg_stat_get_xact_tuples_deleted('pg_event_trigger'::regclass) > 0 OR current_setting('track_counts') <> 'on'
$function$;

-- The name of one that a statement with this tag would fire, or null. REINDEX fires them from PostgreSQL 17 on.
CREATE OR REPLACE FUNCTION multimaster.event_trigger_for(tag text) RETURNS name
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT e.evtname FROM pg_event_trigger e
  WHERE e.evtname NOT IN ('multimaster_04_catalogs', '_multimaster_00_catalogs', 'multimaster_05_own', '_multimaster_01_caller', '_multimaster_02_statement', '_multimaster_03_second_run', 'multimaster_05_caller', 'multimaster_10_start', 'multimaster_15_all_triggers', 'multimaster_20_rewrite', 'multimaster_30_drop_check', 'multimaster_40_drop', 'multimaster_45_own', 'multimaster_46_writing', 'multimaster_47_rows', 'multimaster_50_check', 'multimaster_55_all_triggers', 'multimaster_60_end', 'multimaster_70_subscription', 'multimaster_71_subscription') AND e.evtenabled = 'O' AND coalesce(tag = ANY (e.evttags), true)
    AND (e.evtevent LIKE 'ddl_command%' OR e.evtevent = 'sql_drop' AND tag = 'DROP INDEX')
    AND (tag <> 'REINDEX' OR current_setting('server_version_num')::int >= 170000)
    AND current_setting('session_replication_role') <> 'replica'
  ORDER BY 1 LIMIT 1
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_event_triggers(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  changed oid[] := multimaster.changed_event_triggers();
  former name[] := ARRAY(SELECT k.value FROM jsonb_each_text(known -> 'event triggers') k WHERE k.key::oid = ANY (changed));
  one record;
BEGIN
  IF changed IS NULL THEN RETURN; END IF;
  IF former && ARRAY['multimaster_04_catalogs', '_multimaster_00_catalogs', 'multimaster_05_own', '_multimaster_01_caller', '_multimaster_02_statement', '_multimaster_03_second_run', 'multimaster_05_caller', 'multimaster_10_start', 'multimaster_15_all_triggers', 'multimaster_20_rewrite', 'multimaster_30_drop_check', 'multimaster_40_drop', 'multimaster_45_own', 'multimaster_46_writing', 'multimaster_47_rows', 'multimaster_50_check', 'multimaster_55_all_triggers', 'multimaster_60_end', 'multimaster_70_subscription', 'multimaster_71_subscription']::name[] THEN PERFORM multimaster.refuse_own('ALTER EVENT TRIGGER'); END IF;
  PERFORM multimaster.run_on_others(format('DO %L',
    format($gone$
DECLARE
  gone name;
BEGIN
  FOR gone IN
    SELECT e.evtname FROM pg_event_trigger e, CAST(pg_current_xact_id()::text AS bigint) own
    WHERE NOT EXISTS (
  SELECT FROM pg_depend m WHERE m.classid = 'pg_event_trigger'::regclass AND m.objid = e.oid AND m.deptype = 'e') AND CASE
      WHEN e.evtname = ANY (%L::name[]) THEN false
      WHEN e.evtname = ANY (%L::name[]) THEN true
      WHEN age(e.xmin) <= age(pg_current_xact_id()::xid)
        THEN pg_xact_status((own + ((e.xmin::text::bigint - own) & 4294967295))::text::xid8) = 'in progress' END
  LOOP
    EXECUTE 'DROP EVENT TRIGGER ' || quote_ident(gone);
  END LOOP;
END$gone$, ARRAY(SELECT e.evtname FROM pg_event_trigger e), former)));
  FOR one IN
    SELECT e.*, EXISTS (
  SELECT FROM pg_depend m WHERE m.classid = 'pg_event_trigger'::regclass AND m.objid = e.oid AND m.deptype = 'e') AS is_member, CASE WHEN e.evtenabled IN ('O', 'A') THEN 'ENABLE' ELSE 'DISABLE' END AS clause
    FROM pg_event_trigger e WHERE e.oid = ANY (changed) ORDER BY e.oid
  LOOP
    IF one.evtname IN ('multimaster_04_catalogs', '_multimaster_00_catalogs', 'multimaster_05_own', '_multimaster_01_caller', '_multimaster_02_statement', '_multimaster_03_second_run', 'multimaster_05_caller', 'multimaster_10_start', 'multimaster_15_all_triggers', 'multimaster_20_rewrite', 'multimaster_30_drop_check', 'multimaster_40_drop', 'multimaster_45_own', 'multimaster_46_writing', 'multimaster_47_rows', 'multimaster_50_check', 'multimaster_55_all_triggers', 'multimaster_60_end', 'multimaster_70_subscription', 'multimaster_71_subscription') THEN PERFORM multimaster.refuse_own('ALTER EVENT TRIGGER'); END IF;
    IF one.evtevent = 'login' AND one.clause = 'ENABLE' THEN
      RAISE EXCEPTION 'event triggers on login are not supported' USING ERRCODE = 'feature_not_supported',
        HINT = 'Their writes would reach only one node.';
    END IF;
    IF one.evtenabled IN ('A', 'R') THEN
      EXECUTE format('ALTER EVENT TRIGGER %I %s', one.evtname, one.clause);
      RAISE NOTICE 'event trigger "%" is kept as by %', one.evtname, one.clause
    USING DETAIL = 'Event triggers fire where the client is; what they do there reaches the other nodes.';
    END IF;
    IF NOT one.is_member THEN
      PERFORM multimaster.run_on_others(format('DROP EVENT TRIGGER IF EXISTS %1$I; '
        'CREATE EVENT TRIGGER %1$I ON %2$I %3$s EXECUTE FUNCTION %4$s; COMMENT ON EVENT TRIGGER %1$I IS %5$L',
        one.evtname, one.evtevent,
        (SELECT 'WHEN TAG IN (' || string_agg(quote_literal(t), ', ') || ')' FROM unnest(one.evttags) t),
        one.evtfoid::regprocedure, obj_description(one.oid, 'pg_event_trigger')));
    END IF;
    PERFORM multimaster.run_on_others(format('ALTER EVENT TRIGGER %1$I %2$s; ALTER EVENT TRIGGER %1$I OWNER TO %3$I',
      one.evtname, one.clause, pg_get_userbyid(one.evtowner)));
  END LOOP;
END
$function$;

-- ==== TWO_PHASE: install
-- Only once: a prepared transaction that has read the view keeps a lock on it.
DO $do$
BEGIN
  IF strpos(pg_get_viewdef('pg_catalog.pg_prepared_xacts'::regclass), 'multimaster.prepared') > 0 THEN RETURN; END IF;
  CREATE OR REPLACE VIEW pg_catalog.pg_prepared_xacts AS 
  SELECT p.transaction, p.gid, p.prepared, u.rolname AS owner, d.datname AS database
  FROM pg_prepared_xact() p LEFT JOIN pg_authid u ON p.ownerid = u.oid LEFT JOIN pg_database d ON p.dbid = d.oid WHERE NOT (SELECT nullif(current_setting('multimaster.prepared', true), '') IS NOT NULL AND current_query() ~* 'pg_prepared_xacts')
  UNION ALL
  SELECT (SELECT p.transaction FROM pg_prepared_xact() p WHERE p.gid = a.gid), a.name, to_timestamp(a.time / 1000),
    a.owner, a.database
  FROM jsonb_to_recordset(nullif(current_setting('multimaster.prepared', true), '')::jsonb) a (gid text, name text, time float8, owner name, database name)
  WHERE (SELECT nullif(current_setting('multimaster.prepared', true), '') IS NOT NULL AND current_query() ~* 'pg_prepared_xacts');
END
$do$;

-- Why PostgreSQL would refuse to prepare the transaction, had it seen its notifications and temporary tables; or null.
CREATE OR REPLACE FUNCTION multimaster.parking_obstacle(listens boolean) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT CASE WHEN current_setting('multimaster.temporary_function', true) = 'on' OR pg_my_temp_schema() <> 0
    AND EXISTS (
    SELECT FROM pg_locks l LEFT JOIN pg_class c ON c.oid = l.relation
    WHERE l.pid = pg_backend_pid() AND (
      c.relnamespace = pg_my_temp_schema()
      -- CREATE and DROP leave this lock. DISCARD TEMP takes a stronger one, even if it drops nothing.
      OR l.classid = 'pg_namespace'::regclass AND l.objid = pg_my_temp_schema() AND (l.mode = 'AccessShareLock'
        OR EXISTS (SELECT FROM pg_locks d WHERE d.pid = l.pid AND d.locktype = 'relation'
          AND pg_table_is_visible(d.relation) IS NULL)))
  ) THEN 'cannot PREPARE a transaction that has operated on temporary objects'
  WHEN listens OR EXISTS (
    SELECT FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.relation = 'pg_catalog.pg_transform'::regclass AND l.mode = 'RowShareLock'
  ) THEN 'cannot PREPARE a transaction that has executed LISTEN, UNLISTEN, or NOTIFY' END
$function$;

-- As the client: PostgreSQL runs the deferred triggers first, whose error is then the answer.
CREATE OR REPLACE FUNCTION multimaster.refuse_parking(listens boolean) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  obstacle pg_catalog.text := multimaster.parking_obstacle(listens);
BEGIN
  IF obstacle IS NULL THEN RETURN; END IF;
  PERFORM multimaster.fire_deferred();
  RAISE feature_not_supported USING MESSAGE = obstacle;
END
$function$;

-- Refuses what PostgreSQL would, had it seen the client's name, and gives the transaction an id, so that it is
-- coordinated. Answers whether it had one. "parked": how many there are.
CREATE OR REPLACE FUNCTION multimaster.ready_to_park(name text, parked integer) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  wrote boolean := pg_current_xact_id_if_assigned() IS NOT NULL;
  most integer := current_setting('max_prepared_transactions');
BEGIN
  IF octet_length(name) >= 200 THEN
    RAISE invalid_parameter_value USING MESSAGE = format('transaction identifier "%s" is too long', name);
  ELSIF parked >= most / 2 THEN
    RAISE out_of_memory USING MESSAGE = 'maximum number of prepared transactions reached',
      DETAIL = 'Clients may use half of max_prepared_transactions: every COMMIT needs one of the others.',
      HINT = format('Increase max_prepared_transactions (currently %s).', most);
  END IF;
  -- For the probe behind the deferred triggers.
  PERFORM set_config('multimaster.parks', 'on', true);
  -- A mark that shows in a copy of this server, where no log is at hand.
  LOCK TABLE multimaster.held IN ROW SHARE MODE;
  PERFORM pg_current_xact_id();
  RETURN wrote;
END
$function$;

-- Object ids of the sequences that the transaction has only taken values of, and that claim_values() would write about.
CREATE OR REPLACE FUNCTION multimaster.unclaimed_sequences() RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT string_agg(l.relation::text, ',')
  FROM (
    SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation' AND mode <> 'AccessShareLock'
    GROUP BY relation HAVING bool_and(mode = 'RowExclusiveLock')
  ) l
  JOIN multimaster.sequence_run k ON k.sequence = l.relation
  WHERE CASE WHEN NOT pg_catalog.strpos(coalesce(pg_catalog.current_setting('multimaster.set_sequences', true), ''), pg_catalog.concat(' ', l.relation::pg_catalog.oid, ' ')) OPERATOR(pg_catalog.>) 0 THEN k.filenode <> pg_relation_filenode(l.relation)
    OR (pg_sequence_last_value(l.relation) BETWEEN k.quiet_low AND k.quiet_high) IS NOT TRUE END
$function$;

-- claim() in a transaction of the proxy's own. Returns an array like that of claim_values().
DROP FUNCTION IF EXISTS multimaster.claim_apart(regclass, integer[]);
CREATE OR REPLACE FUNCTION multimaster.claim_apart(relation regclass, was_set boolean, nodes integer[]) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
  SELECT jsonb_build_array(c)::text FROM multimaster.claim(relation, was_set, nodes) c WHERE c IS NOT NULL
$function$;

-- ==== LAST_LOOK: install
DO $do$
BEGIN
  IF to_regclass('multimaster.last_look') IS NULL THEN
    CREATE UNLOGGED TABLE multimaster.last_look (command bigint, has_written boolean, catalog_rows text, shared_rows bigint);
    COMMENT ON TABLE multimaster.last_look IS 'Has a row for a moment, whose trigger fires behind the deferred ones of a transaction.';
  END IF;
END
$do$;

-- Answers the command that has written it. A scan of the table would make SERIALIZABLE transactions conflict.
CREATE OR REPLACE FUNCTION multimaster.write_last_look(look multimaster.last_look) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET session_replication_role = origin SET enable_seqscan = off SET jit = off AS $function$
DECLARE
  written record;
BEGIN
  INSERT INTO multimaster.last_look VALUES (look.*) RETURNING ctid AS place, cmin::text::bigint AS command INTO written;
  DELETE FROM multimaster.last_look WHERE ctid = written.place;
  RETURN written.command;
END
$function$;

-- Its value is null. "is_known": the session knows of such triggers; else the catalog is asked.
CREATE OR REPLACE FUNCTION multimaster.look_last(is_known boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  look multimaster.last_look;
BEGIN
  IF current_setting('transaction_read_only') = 'on' THEN RETURN NULL; END IF;
  IF NOT is_known THEN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_trigger t
  WHERE t.tgdeferrable AND NOT t.tgisinternal AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_last_look'))) THEN RETURN NULL; END IF;
  END IF;
  SET CONSTRAINTS multimaster.multimaster_last_look DEFERRED;
  PERFORM multimaster.write_last_look((multimaster.write_last_look(look), false, concat_ws(' ', (SELECT sum((pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)))::text FROM unnest('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[]) c), (pg_catalog.pg_stat_get_xact_tuples_inserted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2613)) + (pg_catalog.pg_stat_get_xact_tuples_inserted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3466))),
    CASE WHEN current_setting('track_counts') = 'on' THEN multimaster.shared_rows() END));
  RETURN NULL;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_last_look() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  command bigint := multimaster.write_last_look(NULL);
  obstacle text;
BEGIN
  -- Two rows of its own were inserted and deleted since.
  IF command > new.command + 4 THEN
    PERFORM multimaster.write_last_look((command, true, new.catalog_rows, new.shared_rows));
    RETURN NULL;
  END IF;
  IF current_setting('multimaster.parks', true) = 'on' THEN
    obstacle := multimaster.parking_obstacle(false);
    IF obstacle IS NOT NULL THEN RAISE feature_not_supported USING MESSAGE = obstacle; END IF;
  END IF;
  PERFORM multimaster.refuse_late_locks();
  IF NOT new.has_written THEN RETURN NULL; END IF;
  IF concat_ws(' ', (SELECT sum((pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)))::text FROM unnest('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[]) c), (pg_catalog.pg_stat_get_xact_tuples_inserted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2613)) + (pg_catalog.pg_stat_get_xact_tuples_inserted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3466))) = new.catalog_rows AND current_setting('track_counts') = 'on' THEN
    IF pg_catalog.clock_timestamp() OPERATOR(pg_catalog.>) (pg_catalog.now() OPERATOR(pg_catalog.+) '200 ms'::pg_catalog.interval) THEN
    PERFORM multimaster.refuse_long_rows(1073000000, 1000);
  END IF;
  ELSIF multimaster.unseen_change(new.shared_rows) = 'shared objects' THEN
    RAISE EXCEPTION 'roles, databases and other objects of the whole server cannot be changed by a deferred trigger'
      USING ERRCODE = 'feature_not_supported', HINT = 'Run SET CONSTRAINTS ALL IMMEDIATE before COMMIT.';
  END IF;
  IF current_setting('multimaster.checksums', true) <> '' THEN PERFORM multimaster.tell_checksums(); END IF;
  -- It counts for the rows before it.
  IF current_setting('multimaster.session_told', true) <> '' THEN
    PERFORM multimaster.tell_session(t.names, t.of_user, t.path)
    FROM json_to_record(current_setting('multimaster.session_told')::json)
      t (names text[], of_user boolean, path name[]);
  END IF;
  PERFORM set_config('multimaster.late_sequences', multimaster.unclaimed_sequences(), false);
  RETURN NULL;
END
$function$;

DO $do$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = 'multimaster.last_look'::regclass AND t.tgdeferrable) THEN
    CREATE CONSTRAINT TRIGGER multimaster_last_look AFTER INSERT ON multimaster.last_look INITIALLY DEFERRED
    FOR EACH ROW WHEN (new.command IS NOT NULL) EXECUTE FUNCTION multimaster.on_last_look();
  END IF;
END
$do$;

-- ==== LATE_LOCKS: install
-- Its value is null.
CREATE OR REPLACE FUNCTION multimaster.record_advisory_locks() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.probed_locks', ARRAY(
    SELECT concat_ws(' ', l.classid, l.objid, l.objsubid, l.mode) FROM pg_locks l WHERE l.locktype = 'advisory' AND l.pid = pg_backend_pid())::text, true);
  RETURN NULL;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_late_locks() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $function$
DECLARE
  probed text[] := nullif(current_setting('multimaster.probed_locks', true), '');
  late record;
BEGIN
  IF probed IS NULL THEN RETURN; END IF;
  FOR late IN
    SELECT l.classid::int AS high, l.objid::int AS low, (l.classid::bigint << 32) | l.objid::bigint AS key,
      l.objsubid = 2 AS is_pair, l.mode = 'ShareLock' AS is_shared
    FROM pg_locks l WHERE l.locktype = 'advisory' AND l.pid = pg_backend_pid() AND concat_ws(' ', l.classid, l.objid, l.objsubid, l.mode) NOT IN (SELECT unnest(probed))
  LOOP
    -- A session lock would survive the rollback, and the next attempt would take it for a claimed one.
    WHILE (CASE
      WHEN late.is_pair AND late.is_shared THEN pg_advisory_unlock_shared(late.high, late.low)
      WHEN late.is_pair THEN pg_advisory_unlock(late.high, late.low)
      WHEN late.is_shared THEN pg_advisory_unlock_shared(late.key)
      ELSE pg_advisory_unlock(late.key)
    END) LOOP END LOOP;
  END LOOP;
  IF FOUND THEN
    RAISE EXCEPTION 'a deferred trigger took an advisory lock that the proxy could not coordinate'
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The lock would be valid only on this node.',
        HINT = 'Name the lock function in the source of the trigger function, or take the same lock before COMMIT.';
  END IF;
END
$function$;

-- ==== EARLY_TRIGGERS: install
-- Lists for SET CONSTRAINTS: the deferrable triggers and keys of the tables that the transaction has changed.
CREATE OR REPLACE FUNCTION multimaster.deferrable_constraints(OUT triggers text, OUT keys text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  SELECT string_agg(c.name, ', ' ORDER BY c.name) FILTER (WHERE c.is_trigger),
    string_agg(c.name, ', ') FILTER (WHERE NOT c.is_trigger) INTO triggers, keys
  FROM (
    SELECT format('%s.%I', k.connamespace::regnamespace, k.conname) AS name, bool_or(k.contype = 't') AS is_trigger,
      bool_and(has_schema_privilege(k.connamespace, 'USAGE')) AS can_be_named
    FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
    WHERE t.tgdeferrable AND k.connamespace <> 'multimaster'::regnamespace AND t.tgrelid = ANY (ARRAY(
      SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock'))
    GROUP BY 1
  ) c
  -- A partial list would change the order in which they fire.
  HAVING bool_and(c.can_be_named);
END
$function$;

-- Counts the row changes that cause each initially deferred trigger of a list for SET CONSTRAINTS. The counts cannot
-- show whether an UPDATE meets a trigger's condition, and a trigger that updates its own table must have one.
CREATE OR REPLACE FUNCTION multimaster.deferred_events(list text) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT jsonb_object_agg(t.oid,
      (t.tgtype & 4 <> 0)::int * pg_stat_get_xact_tuples_inserted(t.tgrelid)
      + (t.tgtype & 8 <> 0)::int * pg_stat_get_xact_tuples_deleted(t.tgrelid)
      + CASE
        WHEN t.tgtype & 16 = 0 OR t.tgqual IS NOT NULL OR cardinality(t.tgattr::int2[]) > 0
          OR pg_stat_get_xact_tuples_updated(t.tgrelid) = 0 THEN 0
        WHEN EXISTS (
          SELECT FROM pg_proc p, pg_class c, lower(multimaster.reached_source(p.proname)) source
          WHERE p.oid = t.tgfoid AND c.oid = coalesce(pg_partition_root(t.tgrelid), t.tgrelid)
            AND source ~ '[[:<:]]update[[:space:]]'
            AND (strpos(source, lower(c.relname)) > 0 OR source ~ 'tg_(table_name|relid)')) THEN 0
        ELSE pg_stat_get_xact_tuples_updated(t.tgrelid) END)
    FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
    WHERE t.tginitdeferred AND t.tgenabled IN ('O', 'A') AND k.contype = 't'
      AND k.connamespace <> 'multimaster'::regnamespace
      AND (list = 'ALL' OR strpos(' ' || list || ',', format(' %s.%I,', k.connamespace::regnamespace, k.conname)) > 0));
END
$function$;

-- A count that grows with each row that the transaction changes in a user's table.
CREATE OR REPLACE FUNCTION multimaster.changed_user_rows() RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT coalesce(sum((pg_catalog.pg_stat_get_xact_tuples_inserted(c.oid) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c.oid) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c.oid))), 0) FROM pg_class c
    WHERE c.relkind = 'r' AND c.relnamespace <> 'multimaster'::regnamespace AND c.oid = ANY (ARRAY(
      SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')));
END
$function$;

-- Fails if the triggers of the list have caused one of them, which has then fired inside the causing statement.
CREATE OR REPLACE FUNCTION multimaster.refuse_caused(list text, events jsonb, changed numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  caused pg_trigger;
BEGIN
  SELECT t.* INTO caused FROM jsonb_each(multimaster.deferred_events(list)) e JOIN pg_trigger t ON t.oid = e.key::oid
  WHERE e.value > events -> e.key ORDER BY t.tgname LIMIT 1;
  -- If nothing else was written, the trigger has seen the same rows as it would have later.
  IF NOT FOUND OR multimaster.changed_user_rows() = changed + 1 THEN RETURN; END IF;
  RAISE EXCEPTION 'trigger "%" on table % cannot be deferred for rows that a deferred trigger changes',
    caused.tgname, caused.tgrelid::regclass USING ERRCODE = 'feature_not_supported', CONSTRAINT = caused.tgname,
    DETAIL = 'The proxy fires deferred triggers before COMMIT if they may take advisory locks, '
      'or if PostgreSQL cannot prepare the transaction.',
    HINT = 'If the trigger may fire at once, run SET CONSTRAINTS ALL IMMEDIATE before COMMIT.';
END
$function$;

-- This function and the next run as the client, with the client's search path.
CREATE OR REPLACE FUNCTION multimaster.fire_listed(list text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  events pg_catalog.jsonb := multimaster.deferred_events(list);
  changed pg_catalog.numeric := CASE WHEN events IS NOT NULL THEN multimaster.changed_user_rows() END;
BEGIN
  EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', list);
  IF events IS NOT NULL THEN PERFORM multimaster.refuse_caused(list, events, changed); END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.fire_deferred() RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  pending record := multimaster.deferrable_constraints();
  fired pg_catalog.text := '';
BEGIN
  WHILE pending.triggers OPERATOR(pg_catalog.<>) fired LOOP
    IF pending.keys IS NOT NULL THEN
      -- A trial, whose rollback defers the keys again.
      BEGIN
        EXECUTE pg_catalog.format('SET CONSTRAINTS %s IMMEDIATE', pending.keys);
        RAISE SQLSTATE 'MM000';
      EXCEPTION
        WHEN SQLSTATE 'MM000' THEN NULL;
        -- The outcome depends on whether a trigger precedes this check, so all must fire in their original order.
        WHEN integrity_constraint_violation THEN EXIT;
      END;
    END IF;
    fired := pending.triggers;
    PERFORM multimaster.fire_listed(fired);
    pending := multimaster.deferrable_constraints();
  END LOOP;
  IF pending.triggers OPERATOR(pg_catalog.=) fired THEN SET CONSTRAINTS ALL IMMEDIATE;
  ELSE PERFORM multimaster.fire_listed('ALL');
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.defers_locks(functions name[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN pg_current_xact_id_if_assigned() IS NOT NULL AND EXISTS (
    SELECT FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid
    WHERE t.tgdeferrable AND NOT t.tgisinternal AND (p.proname = ANY (functions)
      -- The proxy may not have analyzed a new function yet.
      OR p.prosrc ~* 'pg_(try_)?advisory_' OR regexp_split_to_array(lower(p.prosrc), '\W+')::name[] && functions)
      AND t.tgrelid IN (SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock'));
END
$function$;

-- An advisory lock must be claimed from the cluster before PREPARE TRANSACTION, so a trigger that may take one fires
-- before the probe. This function runs as the client, with the client's search path.
CREATE OR REPLACE FUNCTION multimaster.fire_locking_triggers(functions name[]) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  IF multimaster.defers_locks(functions) THEN PERFORM multimaster.fire_deferred(); END IF;
END
$function$;

-- ==== OWN_ACCESS: install
CREATE TABLE IF NOT EXISTS multimaster.own_role (name name PRIMARY KEY);
COMMENT ON TABLE multimaster.own_role IS 'The role that the proxy connects as.';
-- Only once: a prepared transaction that has read the table can end only after the installation.
DO $do$
BEGIN
  IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'multimaster.own_role'::regclass AND attname = 'password') THEN
    ALTER TABLE multimaster.own_role ADD COLUMN password bytea;
  END IF;
END
$do$;
COMMENT ON COLUMN multimaster.own_role.password IS 'A hash of its entry in pg_authid when the proxy connected; null where the proxy has no password.';

CREATE OR REPLACE FUNCTION multimaster.judge_own_password() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  role record;
BEGIN
  SELECT o.name, o.password <> sha256(convert_to(r.rolpassword, getdatabaseencoding())) AS is_new, r.rolvaliduntil AS until INTO role
  FROM multimaster.own_role o JOIN pg_authid r ON r.rolname = o.name
  WHERE CASE WHEN o.password IS NOT NULL THEN (CASE WHEN CASE WHEN age(r.xmin) > 0 THEN false
      ELSE age(r.xmin) = 0 OR age(r.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(r.xmin, r.tableoid, r.ctid) ELSE false END) END;
  IF NOT FOUND THEN RETURN; END IF;
  IF role.is_new IS NULL OR role.until <= clock_timestamp() THEN
    RAISE EXCEPTION 'role "%" must keep a valid password', role.name
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The proxy connects as that role.',
        HINT = 'First set postgres.user to another superuser on every node, and restart the proxies one by one.';
  END IF;
  -- A transaction may be looked at more than once.
  IF current_setting('multimaster.password_judged', true) = 'on' THEN RETURN; END IF;
  PERFORM set_config('multimaster.password_judged', 'on', true);
  IF role.is_new THEN
    RAISE WARNING 'the proxies connect as role "%", whose password has changed', role.name
      USING DETAIL = 'A proxy with the old password cannot open new connections, and its node leaves the cluster.',
        HINT = 'Put the new one into postgres.password or postgres.password_file on every node now, and restart the proxies one by one.';
  END IF;
  IF isfinite(role.until) THEN
    RAISE WARNING 'the proxies connect as role "%", whose password expires at %', role.name, role.until
      USING DETAIL = 'From then on no proxy can make a new connection.', HINT = 'Use VALID UNTIL ''infinity''.';
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_lockout() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked name;
BEGIN
  SELECT o.name INTO locked FROM multimaster.own_role o
  WHERE NOT EXISTS (SELECT FROM pg_authid r WHERE r.rolname = o.name AND r.rolsuper AND r.rolcanlogin);
  IF FOUND THEN
    RAISE EXCEPTION 'role "%" must remain a superuser of that name who may log in', locked
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The proxy connects as that role.',
        HINT = 'First set postgres.user to another superuser on every node, and restart the proxies one by one.';
  END IF;
  PERFORM multimaster.judge_own_password();
  SELECT d.datname INTO locked FROM pg_database d
  WHERE CASE WHEN NOT d.datallowconn THEN (CASE WHEN CASE WHEN age(d.xmin) > 0 THEN false
      ELSE age(d.xmin) = 0 OR age(d.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(d.xmin, d.tableoid, d.ctid) ELSE false END) END
    AND EXISTS (SELECT FROM pg_replication_slots s WHERE s.slot_name = 'pgmm_live_' || d.oid);
  IF FOUND THEN
    RAISE EXCEPTION 'database "%" must allow connections', locked
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The proxies connect to every database of the cluster.',
        HINT = 'Use CONNECTION LIMIT 0, or DROP DATABASE ... WITH (FORCE).';
  END IF;
END
$function$;

-- ==== ROW_SIZE: install
CREATE OR REPLACE FUNCTION multimaster.refuse_long_rows(most bigint, pieces bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off AS $function$
DECLARE
  kept record;
  longest text;
BEGIN
  IF pg_current_xact_id_if_assigned() IS NULL THEN RETURN; END IF;
  FOR kept IN
    SELECT c.oid::regclass AS relation, c.schema, c.relname, c.times, string_agg(format('t.%I', a.attname), ', ') AS columns,
      string_agg(format(CASE a.atttypid WHEN 'bytea'::regtype THEN 'coalesce(2 * octet_length(r.%I)::int8, 0)' ELSE 'coalesce(octet_length(r.%I)::int8, 0)' END, a.attname), ' + ') AS length, string_agg(format('(%L, %s)', a.attname, format(CASE a.atttypid WHEN 'bytea'::regtype THEN 'coalesce(2 * octet_length(r.%I)::int8, 0)' ELSE 'coalesce(octet_length(r.%I)::int8, 0)' END, a.attname)), ', ') AS lengths,
      jsonb_object_agg(a.attname, a.atttypid) AS types
    FROM (
      SELECT c.oid, c.relname, c.relnamespace::regnamespace AS schema,
        CASE WHEN c.relreplident = 'f' AND pg_stat_get_xact_tuples_updated(c.oid) > 0 THEN 2 ELSE 1 END AS times
      FROM pg_class c
      WHERE c.reltoastrelid <> 0 AND c.relkind = 'r' AND c.relpersistence = 'p' AND pg_stat_get_xact_tuples_inserted(c.reltoastrelid) >= pieces
      OFFSET 0
    ) c JOIN pg_attribute a ON a.attrelid = c.oid
    WHERE a.attnum > 0 AND NOT a.attisdropped AND a.atttypid IN ('bytea'::regtype, 'text'::regtype, 'varchar'::regtype, 'bpchar'::regtype)
    GROUP BY c.oid, c.schema, c.relname, c.times
  LOOP
    longest := multimaster.ask_table(kept.relation, kept.types, 't.xmin, ' || kept.columns,
      format($sql$SELECT (SELECT l.name FROM (VALUES %s) l (name, length) ORDER BY l.length DESC LIMIT 1)
        FROM source r WHERE (%s) * %s > %L::bigint AND (CASE WHEN CASE WHEN age(r.xmin) > 0 THEN false
      ELSE age(r.xmin) = 0 OR age(r.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(r.xmin, NULL, NULL) ELSE false END) LIMIT 1$sql$,
        kept.lengths, kept.length, kept.times, most));
    IF longest IS NOT NULL THEN
      RAISE EXCEPTION 'the value of column "%" is too long for the other nodes', longest
        USING ERRCODE = 'program_limit_exceeded', SCHEMA = kept.schema, TABLE = kept.relname, COLUMN = longest,
          DETAIL = format('As text, where a bytea takes two digits for each byte, a row of table "%s" can have 1 GB.', kept.relname),
          HINT = 'Store it in several rows.';
    END IF;
  END LOOP;
END
$function$;

-- ==== LOCKED_TYPES: install
CREATE OR REPLACE FUNCTION multimaster.refuse_locked_types() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET row_security = off AS $function$
DECLARE
  kept record;
  is_used boolean;
BEGIN
  IF pg_current_xact_id_if_assigned() IS NULL THEN RETURN; END IF;
  FOR kept IN
    WITH RECURSIVE types (oid, locked) AS (
      SELECT c.reltype, c.oid FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
      WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode = 'AccessExclusiveLock' AND c.reltype <> 0
        AND l.database = (SELECT b.oid FROM pg_database b WHERE b.datname = current_database())
      UNION
      SELECT coalesce(c.reltype, d.objid), t.locked
      FROM types t JOIN pg_depend d ON d.refclassid = 'pg_type'::regclass AND d.refobjid = t.oid
        LEFT JOIN pg_class c ON d.classid = 'pg_class'::regclass AND d.objsubid > 0 AND c.oid = d.objid AND c.reltype <> 0
      WHERE d.classid = 'pg_type'::regclass OR c.oid IS NOT NULL
    )
    SELECT c.oid::regclass AS relation, c.relnamespace::regnamespace AS schema, c.relname, a.attname,
      t.locked::regclass::text AS type, jsonb_build_object(a.attname, a.atttypid) AS types
    FROM types t JOIN pg_depend d ON d.refclassid = 'pg_type'::regclass AND d.refobjid = t.oid AND d.classid = 'pg_class'::regclass AND d.objsubid > 0
      JOIN pg_class c ON c.oid = d.objid AND c.relkind = 'r' AND c.relpersistence = 'p'
      JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = d.objsubid
    WHERE pg_stat_get_xact_tuples_inserted(c.oid) + pg_stat_get_xact_tuples_updated(c.oid) > 0
  LOOP
    is_used := multimaster.ask_table(kept.relation, kept.types, format('t.xmin, t.%I AS value', kept.attname),
      $sql$SELECT EXISTS (SELECT FROM source r WHERE r.value IS DISTINCT FROM NULL AND (CASE WHEN CASE WHEN age(r.xmin) > 0 THEN false
      ELSE age(r.xmin) = 0 OR age(r.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(r.xmin, NULL, NULL) ELSE false END))$sql$);
    IF is_used THEN
      RAISE EXCEPTION 'values of a row type cannot be written in the transaction that creates or alters it in a coordinated database'
        USING ERRCODE = 'feature_not_supported', SCHEMA = kept.schema, TABLE = kept.relname, COLUMN = kept.attname,
          DETAIL = format('Column "%s" of table "%s" has values of type %s.', kept.attname, kept.relname, kept.type),
          HINT = 'Commit the schema changes first, then write the rows.';
    END IF;
  END LOOP;
END
$function$;

-- ==== LOCKED_ROWS: install
CREATE OR REPLACE FUNCTION multimaster.open_locked_rows(relation regclass, columns name[], places tid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked refcursor := 'pgmm_locked_rows';
  owner name := multimaster.role_to_read(relation);
  list text := array_to_string(ARRAY(SELECT quote_ident(c) FROM unnest(columns) c), ', ');
  texts text;
  fields text;
  moved tid[];
  answer json;
BEGIN
  IF owner IS NULL THEN
    OPEN locked NO SCROLL FOR EXECUTE format(
      'SELECT %s FROM ONLY %s WHERE ctid = ANY (ARRAY(SELECT currtid2($1, p) FROM unnest($2) p))', list, relation)
      USING relation::text, places;
    RETURN;
  END IF;
  SELECT
    string_agg(format('CASE num_nulls(%1$I) WHEN 0 THEN concat(%1$I) END', c.name), ', ' ORDER BY c.n),
    string_agg(format('r ->> %s', c.n - 1), ', ' ORDER BY c.n)
  INTO texts, fields FROM unnest(columns) WITH ORDINALITY c (name, n);
  -- The owner may lack the privilege for currtid2(), so a row can move between that call and the query.
  FOR attempt IN 1..100 LOOP
    moved := ARRAY(SELECT currtid2(relation::text, p) FROM unnest(places) p);
    IF answer IS NULL OR moved <> places AND json_array_length(answer) < cardinality(places) THEN
      places := moved;
      answer := multimaster.ask_owner(owner, relation, format('t.ctid AS place, ARRAY[%s]::text[] AS texts', texts),
        format('SELECT coalesce(json_agg(texts), ''[]'') FROM source WHERE place = ANY (%L::tid[])', places), 'survey');
    ELSE
      -- The owner's code may have taken some, and no rollback releases them.
      PERFORM pg_advisory_unlock_all();
      OPEN locked NO SCROLL FOR EXECUTE format('SELECT %s FROM json_array_elements($1) r', fields) USING answer;
      RETURN;
    END IF;
  END LOOP;
  RAISE EXCEPTION 'could not serialize access due to concurrent updates of locked rows of table %', relation
    USING ERRCODE = 'serialization_failure';
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.open_locked_rows_by_alias(relation regclass, columns name[], places tid[],
  holder xid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked refcursor := 'pgmm_locked_rows';
  alias regclass := pg_nextoid('pg_class', 'oid', 'pg_class_oid_index');
  texts text;
  fields text;
  answer json;
BEGIN
  -- The owner's code may have taken some before open_locked_rows() failed.
  PERFORM pg_advisory_unlock_all();
  SELECT
    string_agg(format('CASE num_nulls(%1$I) WHEN 0 THEN concat(%1$I) END', c.name), ', ' ORDER BY c.n),
    string_agg(format('r ->> %s', c.n - 1), ', ' ORDER BY c.n)
  INTO texts, fields FROM unnest(columns) WITH ORDINALITY c (name, n);
  DECLARE
    is_done boolean := false;
  BEGIN
    -- The holder's lock protects the file, but the holder may end at any time. Whoever then drops or
    -- replaces the file has to change this row first.
    PERFORM FROM pg_class c WHERE c.oid = relation AND c.relkind = 'r' FOR SHARE;
    IF NOT FOUND OR NOT EXISTS (
      SELECT FROM pg_locks l WHERE l.granted GROUP BY l.virtualtransaction
      HAVING bool_or(l.transactionid = holder AND l.mode = 'ExclusiveLock')
        AND bool_and(l.mode <> 'AccessExclusiveLock') FILTER (
          WHERE l.locktype = 'relation' AND l.relation = open_locked_rows_by_alias.relation))
    THEN
      RAISE EXCEPTION 'could not obtain lock on relation %', relation USING ERRCODE = '55P03';
    END IF;
    EXECUTE (
      SELECT format('INSERT INTO pg_class SELECT %s FROM pg_class WHERE oid = $1',
        string_agg(coalesce(changes ->> a.attname, a.attname), ', ' ORDER BY a.attnum))
      FROM pg_attribute a, CAST($json${"oid":"$2","relname":"concat('alias ', $2)","relnamespace":"'multimaster'::regnamespace","reltype":"0","relchecks":"0","relhasindex":"false","relhasrules":"false","relhastriggers":"false","relhassubclass":"false","relrowsecurity":"false","relispartition":"false"}$json$ AS json) changes
      WHERE a.attrelid = 'pg_class'::regclass AND a.attnum > 0) USING relation, alias;
    EXECUTE (
      SELECT format('INSERT INTO pg_attribute SELECT %s FROM pg_attribute WHERE attrelid = $1',
        string_agg(coalesce(changes ->> a.attname, a.attname), ', ' ORDER BY a.attnum))
      FROM pg_attribute a, CAST($json${"attrelid":"$2","atthasdef":"false","attnotnull":"false","attgenerated":"''"}$json$ AS json) changes
      WHERE a.attrelid = 'pg_attribute'::regclass AND a.attnum > 0) USING relation, alias;
    -- Nothing would remove the statistics of the alias. A scan by ctid prunes no page.
    SET LOCAL track_counts = off;
    SET LOCAL enable_seqscan = off;
    SET LOCAL enable_tidscan = on;
    EXECUTE format('SELECT json_agg(ARRAY[%s]::text[]) FROM ONLY %s '
      'WHERE ctid = ANY (ARRAY(SELECT currtid2($1, p) FROM unnest($2) p))', texts, alias)
      INTO answer USING alias::text, places;
    is_done := true;
    RAISE SQLSTATE 'PGMM5';
  EXCEPTION WHEN SQLSTATE 'PGMM5' THEN
    IF NOT is_done THEN RAISE; END IF;
  END;
  -- The transaction has an ID now, but nothing to keep.
  SET LOCAL synchronous_commit = off;
  OPEN locked NO SCROLL FOR EXECUTE format('SELECT %s FROM json_array_elements($1) r', fields) USING answer;
END
$function$;

-- ==== SCHEMA_DIGEST: install
-- PostgreSQL 17 has added MAINTAIN.
CREATE OR REPLACE FUNCTION multimaster.describe_privileges(owner oid, privileges aclitem[], kind "char") RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
  SELECT concat('owner ', owner::regrole, ': ', string_agg(DISTINCT concat_ws(' ', x.privilege_type, x.grantee::regrole,
    CASE WHEN x.is_grantable THEN '*' END) COLLATE "C", ', '))
  FROM aclexplode(coalesce(nullif(privileges, '{}'), CASE WHEN privileges IS NULL THEN acldefault(kind, owner) END)) x
  WHERE x.privilege_type <> 'MAINTAIN'
$function$;

CREATE OR REPLACE FUNCTION multimaster.describe_relation(relation oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  RETURN (
    SELECT concat_ws('; ', c.relkind, c.relrowsecurity, (
      SELECT string_agg(concat_ws(' ', a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, a.atthasdef,
        a.attidentity, a.attgenerated, nullif(a.attcollation, 0)::regcollation), ', ' ORDER BY a.attnum)
      FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
        AND c.relkind NOT IN ('i', 'I')
    ), (
      SELECT string_agg(p.part, ', ' ORDER BY p.part COLLATE "C") FROM (
        SELECT concat_ws(' ', 'index on', i.indrelid::regclass, i.indnatts, i.indisunique) FROM pg_index i
          WHERE i.indexrelid = c.oid
        UNION ALL SELECT concat('child of ', i.inhparent::regclass) FROM pg_inherits i WHERE i.inhrelid = c.oid
        UNION ALL SELECT concat_ws(' ', 'constraint', k.conname, k.contype, nullif(k.confrelid, 0)::regclass)
        FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype IN ('c', 'f', 'p', 'u', 'x') AND k.conparentid = 0
        UNION ALL SELECT concat_ws(' ', 'trigger', t.tgname, t.tgfoid::regprocedure, t.tgtype)
        FROM pg_trigger t WHERE t.tgrelid = c.oid AND NOT t.tgisinternal
        UNION ALL SELECT concat_ws(' ', 'policy', p.polname, p.polcmd) FROM pg_policy p WHERE p.polrelid = c.oid
        UNION ALL SELECT concat('rule ', r.rulename) FROM pg_rewrite r WHERE r.ev_class = c.oid
      ) p (part)
    )) FROM pg_class c WHERE c.oid = relation);
END
$function$;

-- What the names in the expressions of a relation have meant. Versions of PostgreSQL record that differently.
CREATE OR REPLACE FUNCTION multimaster.describe_dependencies(relation oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  RETURN concat((
    SELECT string_agg(DISTINCT (pg_identify_object(d.refclassid, d.refobjid, 0)).identity COLLATE "C", ', ') FROM (
      SELECT x.tableoid, x.oid FROM pg_attrdef x WHERE x.adrelid = relation
      UNION ALL SELECT x.tableoid, x.oid FROM pg_constraint x WHERE x.conrelid = relation AND x.contype = 'c'
      UNION ALL SELECT x.tableoid, x.oid FROM pg_policy x WHERE x.polrelid = relation
      UNION ALL SELECT x.tableoid, x.oid FROM pg_rewrite x WHERE x.ev_class = relation
    ) p (catalog, object), LATERAL (
      SELECT x.* FROM pg_depend x WHERE x.classid = p.catalog AND x.objid = p.object AND x.deptype = 'n' OFFSET 0
    ) d));
END
$function$;

-- Null if there is no such object.
CREATE OR REPLACE FUNCTION multimaster.describe_object(kind text, name text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  CASE kind
    WHEN 'relation' THEN RETURN multimaster.describe_relation(to_regclass(name));
    WHEN 'dependencies of' THEN RETURN multimaster.describe_dependencies(to_regclass(name));
    WHEN 'privileges on' THEN RETURN (
      SELECT multimaster.describe_privileges(c.relowner, c.relacl, CASE c.relkind WHEN 'S' THEN 's'
        ELSE 'r' END::"char")
      FROM pg_class c WHERE c.oid = to_regclass(name));
    WHEN 'function' THEN RETURN (
      SELECT concat_ws('; ', p.prorettype::regtype, p.prokind, p.provolatile, p.prosecdef, md5(p.prosrc),
        multimaster.describe_privileges(p.proowner, p.proacl, 'f'))
      FROM pg_proc p WHERE p.oid = to_regprocedure(name));
    WHEN 'type' THEN RETURN (
      SELECT concat_ws('; ', t.typtype, format_type(t.typbasetype, t.typtypmod), t.typnotnull,
        multimaster.describe_privileges(t.typowner, t.typacl, 'T'))
      FROM pg_type t WHERE t.oid = to_regtype(name));
    WHEN 'schema' THEN RETURN (
      SELECT multimaster.describe_privileges(n.nspowner, n.nspacl, 'n') FROM pg_namespace n
        WHERE n.oid = to_regnamespace(name));
  END CASE;
END
$function$;

-- Planning would take longer than running. OFFSET 0 keeps the plans from reading whole catalogs.
CREATE OR REPLACE FUNCTION multimaster.changed_objects() RETURNS TABLE (kind text, name text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off SET jit = off SET plan_cache_mode = force_generic_plan AS $function$
DECLARE
  -- An older snapshot may not show all parts of a relation.
  sees_all boolean := current_setting('transaction_isolation') = 'read committed';
  classes oid[] := ARRAY(SELECT c.oid FROM pg_class c WHERE (SELECT (pg_catalog.pg_stat_get_xact_tuples_inserted('pg_class'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated('pg_class'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted('pg_class'::regclass)) > 0 OR current_setting('track_counts') <> 'on') AND (CASE WHEN CASE WHEN age(c.xmin) > 0 THEN false
      ELSE age(c.xmin) = 0 OR age(c.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(c.xmin, c.tableoid, c.ctid) ELSE false END));
  redefined oid[] := ARRAY(SELECT DISTINCT l.relation FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.relation >= 16384 AND l.mode = ANY ('{ShareUpdateExclusiveLock,ShareRowExclusiveLock,ExclusiveLock,AccessExclusiveLock}'));
  swapped regclass;
BEGIN
  -- No statement leaves a relation with the file of another one of its shape. Once OIDs have wrapped around, the
  -- number of a file can be the OID of an unrelated relation.
  SELECT c.oid INTO swapped FROM unnest(classes) u (oid), LATERAL (SELECT tableoid, ctid, xmin, x.* FROM pg_class x WHERE x.oid = u.oid OFFSET 0) c
  WHERE CASE WHEN c.relfilenode <> c.oid AND c.relfilenode IN (SELECT unnest(classes)) THEN EXISTS (
    SELECT FROM pg_class o WHERE o.oid = c.relfilenode AND (o.relkind, o.relnatts) = (c.relkind, c.relnatts)
      AND (SELECT count(DISTINCT i.indrelid) FROM pg_index i WHERE i.indexrelid IN (o.oid, c.oid)) < 2 OFFSET 0) END;
  IF FOUND THEN
    RAISE feature_not_supported USING
      MESSAGE = format('this change of the files of relation %s cannot be repeated on the other nodes', swapped),
      HINT = 'Use VACUUM FULL, CLUSTER or REINDEX CONCURRENTLY.';
  END IF;
  IF redefined <> '{}' THEN
    redefined := ARRAY(SELECT c.oid FROM unnest(redefined) u (oid), LATERAL (SELECT tableoid, ctid, xmin, x.* FROM pg_class x WHERE x.oid = u.oid OFFSET 0) c WHERE CASE
      WHEN c.relkind = 'S' THEN false
      WHEN NOT sees_all THEN EXISTS (
        SELECT FROM pg_attribute x WHERE x.attrelid = c.oid AND x.attnum = -1 AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END))
      ELSE (CASE WHEN CASE WHEN age(c.xmin) > 0 THEN false
      ELSE age(c.xmin) = 0 OR age(c.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(c.xmin, c.tableoid, c.ctid) ELSE false END) OR EXISTS (SELECT FROM pg_attribute x WHERE x.attrelid = c.oid AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END) OFFSET 0)
      OR EXISTS (SELECT FROM pg_attrdef x WHERE x.adrelid = c.oid AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END) OFFSET 0)
      OR EXISTS (SELECT FROM pg_constraint x WHERE x.conrelid = c.oid AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END) OFFSET 0)
      OR EXISTS (SELECT FROM pg_policy x WHERE x.polrelid = c.oid AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END) OFFSET 0)
      OR EXISTS (SELECT FROM pg_rewrite x WHERE x.ev_class = c.oid AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END) OFFSET 0)
      OR EXISTS (SELECT FROM pg_trigger x WHERE x.tgrelid = c.oid AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END) OFFSET 0)
      OR EXISTS (SELECT FROM pg_inherits x WHERE x.inhrelid = c.oid AND (CASE WHEN CASE WHEN age(x.xmin) > 0 THEN false
      ELSE age(x.xmin) = 0 OR age(x.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(x.xmin, x.tableoid, x.ctid) ELSE false END) OFFSET 0) END);
  END IF;
  RETURN QUERY SELECT o.kind, o.name FROM (
    SELECT 'privileges on', c.oid::regclass::text, c.tableoid, c.oid, c.relnamespace
    FROM unnest(classes) u (oid), LATERAL (SELECT tableoid, ctid, xmin, x.* FROM pg_class x WHERE x.oid = u.oid OFFSET 0) c WHERE c.relkind NOT IN ('i', 'I')
    UNION ALL
    SELECT unnest('{relation,dependencies of}'::text[]), c.oid::regclass::text, c.tableoid, c.oid, c.relnamespace
    FROM unnest(redefined) u (oid), LATERAL (SELECT tableoid, ctid, xmin, x.* FROM pg_class x WHERE x.oid = u.oid OFFSET 0) c
    UNION ALL
    SELECT 'function', p.oid::regprocedure::text, p.tableoid, p.oid, p.pronamespace FROM pg_proc p
    WHERE (SELECT (pg_catalog.pg_stat_get_xact_tuples_inserted('pg_proc'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated('pg_proc'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted('pg_proc'::regclass)) > 0 OR current_setting('track_counts') <> 'on') AND (CASE WHEN CASE WHEN age(p.xmin) > 0 THEN false
      ELSE age(p.xmin) = 0 OR age(p.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(p.xmin, p.tableoid, p.ctid) ELSE false END) AND p.oid NOT IN (SELECT t.function
      FROM multimaster.passing_functions() t)
      -- A signature with a shell type cannot be looked up.
      AND NOT EXISTS (SELECT FROM pg_type t WHERE t.oid = ANY (p.proargtypes) AND NOT t.typisdefined)
    UNION ALL
    SELECT 'type', t.oid::regtype::text, t.tableoid, t.oid, t.typnamespace FROM pg_type t
    WHERE (SELECT (pg_catalog.pg_stat_get_xact_tuples_inserted('pg_type'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated('pg_type'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted('pg_type'::regclass)) > 0 OR current_setting('track_counts') <> 'on') AND t.typtype <> 'c' AND t.typelem = 0 AND t.typisdefined AND (CASE WHEN CASE WHEN age(t.xmin) > 0 THEN false
      ELSE age(t.xmin) = 0 OR age(t.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(t.xmin, t.tableoid, t.ctid) ELSE false END)
    UNION ALL
    SELECT 'schema', quote_ident(n.nspname), n.tableoid, n.oid, n.oid FROM pg_namespace n
    WHERE (SELECT (pg_catalog.pg_stat_get_xact_tuples_inserted('pg_namespace'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated('pg_namespace'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted('pg_namespace'::regclass)) > 0 OR current_setting('track_counts') <> 'on') AND (CASE WHEN CASE WHEN age(n.xmin) > 0 THEN false
      ELSE age(n.xmin) = 0 OR age(n.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(n.xmin, n.tableoid, n.ctid) ELSE false END)
  ) o (kind, name, catalog, object, schema)
  WHERE o.object >= 16384 AND (SELECT n.nspname !~ '^(pg_|multimaster$)' FROM pg_namespace n WHERE n.oid = o.schema)
    AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = o.catalog AND d.objid = o.object AND d.deptype = 'e'
      OFFSET 0);
END
$function$;

-- The last such message of a transaction counts.
CREATE OR REPLACE FUNCTION multimaster.tell_digest() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
DECLARE
  objects json;
BEGIN
  -- The next transaction must not find this one's counts.
  PERFORM pg_stat_force_next_flush();
  -- The script of an extension runs on every node, perhaps in another version.
  IF (pg_catalog.pg_stat_get_xact_tuples_inserted('pg_extension'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated('pg_extension'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted('pg_extension'::regclass)) > 0 OR NOT multimaster.is_active() THEN RETURN; END IF;
  SELECT json_agg(json_build_array(o.kind, o.name, md5(multimaster.describe_object(o.kind, o.name)))) INTO objects
  FROM multimaster.changed_objects() o;
  IF objects IS NULL THEN RETURN; END IF;
  LOCK TABLE pg_catalog.pg_transform IN ACCESS SHARE MODE;
  PERFORM pg_logical_emit_message(true, 'pgmm:digest',
    multimaster.to_utf8(json_build_object('version', current_setting('server_version_num'), 'objects', objects)::text));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.compare_digest(message bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
DECLARE
  digest json := multimaster.from_utf8(message);
  is_same_version boolean := digest ->> 'version' = current_setting('server_version_num');
  one record;
  here text;
BEGIN
  FOR one IN SELECT o ->> 0 AS kind, o ->> 1 AS name, o ->> 2 AS hash
    FROM json_array_elements(digest -> 'objects') o LOOP
    CONTINUE WHEN one.kind = 'dependencies of' AND NOT is_same_version;
    here := multimaster.describe_object(one.kind, one.name);
    CONTINUE WHEN md5(here) IS NOT DISTINCT FROM one.hash;
    RAISE data_corrupted USING
      MESSAGE = format('could not replay a schema change: %s %s would differ between the nodes', one.kind, one.name),
      DETAIL = CASE WHEN here IS NULL THEN 'Another node does not have the object.'
        ELSE 'Another node has another definition.' END,
      HINT = 'Either a function has changed the system catalogs without a schema statement, or a name meant a '
        'temporary object, or the nodes were different before. "pgmm verify" compares them.';
  END LOOP;
END
$function$;

-- ==== UNSEEN_CHANGES: install
CREATE OR REPLACE FUNCTION multimaster.shared_rows() RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.note_owners(), multimaster.note_catalog_locks();
  RETURN (pg_catalog.pg_stat_get_xact_tuples_inserted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3466));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.changed_shared_objects(announced bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF announced IS NOT NULL THEN RETURN (pg_catalog.pg_stat_get_xact_tuples_inserted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3466)) > announced; END IF;
  IF (pg_catalog.pg_stat_get_xact_tuples_inserted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3466)) = 0 AND current_setting('track_counts') = 'on' THEN RETURN false; END IF;
  RETURN EXISTS (
    SELECT FROM pg_locks
    WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock' AND relation IN (
      'pg_authid'::regclass, 'pg_auth_members'::regclass, 'pg_db_role_setting'::regclass, 'pg_database'::regclass,
      'pg_tablespace'::regclass, 'pg_shdescription'::regclass)
  ) OR EXISTS (
    SELECT FROM (
      SELECT tableoid, ctid, xmin FROM pg_database UNION ALL SELECT tableoid, ctid, xmin FROM pg_tablespace
      UNION ALL SELECT tableoid, ctid, xmin FROM pg_parameter_acl UNION ALL SELECT tableoid, ctid, xmin FROM pg_shseclabel
    ) r WHERE (CASE WHEN CASE WHEN age(r.xmin) > 0 THEN false
      ELSE age(r.xmin) = 0 OR age(r.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(r.xmin, r.tableoid, r.ctid) ELSE false END)
  ) OR multimaster.changed_event_triggers() IS NOT NULL;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.unseen_change(announced bigint) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.refuse_catalog_writes();
  IF pg_catalog.clock_timestamp() OPERATOR(pg_catalog.>) (pg_catalog.now() OPERATOR(pg_catalog.+) '200 ms'::pg_catalog.interval) THEN
    PERFORM multimaster.refuse_long_rows(1073000000, 1000);
  END IF;
  IF pg_stat_get_xact_tuples_inserted(1249) + pg_stat_get_xact_tuples_updated(1249) + pg_stat_get_xact_tuples_updated(1259) > 0 THEN
    PERFORM multimaster.refuse_locked_types();
  END IF;
  IF pg_catalog.current_setting('multimaster.named_roles', true) OPERATOR(pg_catalog.<>) '' THEN
    PERFORM multimaster.refuse_renamed_roles();
  END IF;
  IF pg_my_temp_schema() <> 0 THEN
    IF EXISTS (
    SELECT FROM pg_catalog.pg_namespace n
    WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema() AND NOT pg_catalog.starts_with(n.nspname::pg_catalog.text, 'pg_temp_')
  ) THEN
    RAISE insufficient_privilege USING MESSAGE = 'cannot commit while the temporary schema is renamed';
  END IF;
  END IF;
  IF (pg_catalog.pg_stat_get_xact_tuples_inserted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1262)) > 0 OR current_setting('track_counts') <> 'on' THEN
    PERFORM multimaster.refuse_lockout(); END IF;
  IF multimaster.changed_shared_objects(announced) THEN RETURN 'shared objects'; END IF;
  -- Once, and behind the roles that may own them.
  IF (pg_catalog.pg_stat_get_xact_tuples_inserted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2613)) > 0 OR current_setting('track_counts') <> 'on' THEN PERFORM multimaster.tell_large_objects(); END IF;
  PERFORM multimaster.tell_owners();
  IF pg_stat_get_xact_tuples_inserted(1259) > 0 THEN PERFORM multimaster.tell_new_tables(); END IF;
  IF pg_stat_get_xact_tuples_inserted('pg_class'::regclass) > 0
    AND pg_stat_get_xact_tuples_updated('pg_index'::regclass) > 0 OR current_setting('track_counts') <> 'on'
  THEN PERFORM multimaster.send_clustered_indexes(); END IF;
  IF (SELECT sum((pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)))::text FROM unnest('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping}'::pg_catalog.regclass[]::pg_catalog.oid[]) c) <> '0' OR current_setting('track_counts') <> 'on' THEN
    PERFORM multimaster.tell_digest(); END IF;
  IF announced IS NULL AND multimaster.changes_only_temporary() THEN
    PERFORM set_config('transaction_read_only', 'on', true);
    RETURN 'temporary tables';
  END IF;
  -- What was written without the checks of foreign keys is not checked elsewhere either.
  IF current_setting('session_replication_role') = 'replica' THEN
    PERFORM multimaster.emit_message('pgmm:unchecked', '');
  END IF;
  RETURN NULL;
END
$function$;

-- ==== HELD: install
CREATE TABLE IF NOT EXISTS multimaster.held (xid xid8 PRIMARY KEY);
COMMENT ON TABLE multimaster.held IS 'Has a row for a moment when a transaction is held until its outcome is known.';
CREATE TABLE IF NOT EXISTS multimaster.lent_origin (origin text PRIMARY KEY, xid xid8 NOT NULL, before pg_lsn NOT NULL, place pg_lsn NOT NULL);
COMMENT ON TABLE multimaster.lent_origin IS 'Replication origins with which a held transaction is being committed.';

CREATE TABLE IF NOT EXISTS multimaster.own_kind ();
COMMENT ON TABLE multimaster.own_kind IS
  'Always empty. It is read when a function begins to create something temporary, which PostgreSQL counts.';

-- PostgreSQL refuses to prepare the transaction even if the statement then fails, or finds the object there.
CREATE OR REPLACE FUNCTION multimaster.mark_own_kind() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.has_temporary', 'on', false), set_config('multimaster.own_temporary', 'on', false);
  PERFORM FROM multimaster.own_kind;
END
$function$;

-- COMMIT must not fail once the cluster has decided. What PostgreSQL judges only then, if the transaction has done any of it.
CREATE OR REPLACE FUNCTION multimaster.judged_at_commit() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN CASE
    WHEN current_setting('transaction_isolation') = 'serializable' THEN 'is SERIALIZABLE'
    WHEN EXISTS (
      SELECT FROM pg_cursors
      WHERE is_holdable AND name <> 'multimaster gate' AND creation_time >= least(transaction_timestamp(), statement_timestamp())
    ) THEN 'has a cursor WITH HOLD'
    WHEN EXISTS (SELECT FROM pg_foreign_table) AND EXISTS (
      SELECT FROM pg_locks l JOIN pg_foreign_table f ON f.ftrelid = l.relation
      WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock'
    ) THEN 'has changed a foreign table'
    -- ON COMMIT DELETE ROWS may be refused to their tables, and no catalog says which tables have that clause.
    WHEN current_setting('multimaster.touches_own', true) = 'on' AND EXISTS (
      SELECT FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid
      WHERE k.contype = 'f' AND k.connamespace = pg_my_temp_schema() AND c.relpersistence = 't'
    ) THEN 'has made temporary tables with foreign keys'
  END;
END
$function$;

-- Whether the transaction may have used temporary objects of PostgreSQL's own kind. A subtransaction that was rolled
-- back leaves no lock, but its counts remain.
CREATE OR REPLACE FUNCTION multimaster.may_use_own_kind(savepoints boolean) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- Every object that is made or dropped has rows in pg_depend.
  RETURN (pg_catalog.pg_stat_get_xact_tuples_inserted('pg_depend'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated('pg_depend'::regclass) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted('pg_depend'::regclass)) > 0 OR current_setting('track_counts') <> 'on'
    OR pg_stat_get_xact_numscans('multimaster.own_kind'::regclass) > 0 OR EXISTS (
    SELECT FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
    WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = pg_my_temp_schema()
      AND d.classid = 'pg_class'::regclass
      AND c.relpersistence = 't' AND (savepoints
        OR pg_stat_get_xact_numscans(c.oid) + pg_stat_get_xact_blocks_fetched(c.oid)
        + pg_stat_get_xact_tuples_inserted(c.oid) > 0 OR multimaster.has_pending_triggers()));
END
$function$;

-- The prefix of the commit level of a transaction that may have used such objects, or tables of postgres_fdw; '' for
-- any other.
CREATE OR REPLACE FUNCTION multimaster.held_mark(savepoints boolean) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF NOT (pg_catalog.current_setting('multimaster.own_temporary', true) IS NOT NULL) AND NOT (pg_catalog.current_setting('postgres_fdw.application_name', true) IS NOT NULL) THEN RETURN ''; END IF;
  IF current_setting('multimaster.touches_own', true) IS DISTINCT FROM 'on' THEN
    IF NOT ((pg_catalog.current_setting('multimaster.own_temporary', true) IS NOT NULL) AND multimaster.may_use_own_kind(savepoints)) AND NOT EXISTS (
      SELECT FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
      WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND (c.relpersistence = 't' OR c.relkind = 'f')
    ) THEN RETURN ''; END IF;
  END IF;
  -- PREPARE TRANSACTION knows for certain, and refuses what it must.
  RETURN CASE WHEN multimaster.judged_at_commit() IS NULL THEN 'held ' ELSE '' END;
END
$function$;

-- Marks the transaction if one of its deferred triggers may create a temporary table. Its value is null.
CREATE OR REPLACE FUNCTION multimaster.expect_own_kind() RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.mark_own_kind() WHERE EXISTS (SELECT FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
  WHERE t.tgdeferrable AND NOT t.tgisinternal AND p.pronamespace::pg_catalog.regnamespace::pg_catalog.text <> 'multimaster'
    AND p.prosrc ~* '[[:<:]](pg_temp|temp|temporary)[[:>:]]' AND t.tgrelid = ANY (ARRAY(
    SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock')));
  RETURN NULL;
END
$function$;

-- Answers the transaction's id. From here on only the cluster ends it.
CREATE OR REPLACE FUNCTION multimaster.ready_to_hold() RETURNS xid8
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  obstacle text := multimaster.judged_at_commit();
BEGIN
  IF obstacle IS NOT NULL THEN
    RAISE EXCEPTION 'a transaction that % cannot be committed on all nodes from here', obstacle USING ERRCODE = 'feature_not_supported',
      DETAIL = 'PostgreSQL does not prepare it, and could refuse its COMMIT after the other nodes have committed it.',
      HINT = 'Let the client create its temporary tables and end the transaction.';
  END IF;
  PERFORM set_config('statement_timeout', '0', true), set_config('lock_timeout', '0', true), set_config('idle_in_transaction_session_timeout', '0', true);
  IF current_setting('transaction_timeout', true) IS NOT NULL THEN PERFORM set_config('transaction_timeout', '0', true); END IF;
  IF current_setting('synchronous_commit') = 'off' THEN PERFORM set_config('synchronous_commit', 'local', true); END IF;
  -- PostgreSQL sends nothing of a running transaction whose last change is part of a row, as a failed INSERT leaves one in a TOAST table.
  IF current_setting('transaction_read_only') = 'off' THEN
    INSERT INTO multimaster.held VALUES (pg_current_xact_id());
    DELETE FROM multimaster.held WHERE xid = pg_current_xact_id();
  END IF;
  RETURN pg_current_xact_id();
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.hold(message text) RETURNS pg_lsn
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT pg_logical_emit_message(true, 'pgmm:held', message || repeat(repeat(' ', 1024), 256))
$function$;

-- By the committer: PostgreSQL lets one session at a time have an origin. Answers the seal for take_origin().
CREATE OR REPLACE FUNCTION multimaster.lend_origin(origin text, xid xid8, place pg_lsn) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM pg_replication_origin_session_reset(), set_config('synchronous_commit', 'off', true);
  INSERT INTO multimaster.lent_origin VALUES (origin, xid, coalesce(pg_replication_origin_progress(origin, false), '0/0'), place);
  RETURN multimaster.seal_of(concat_ws(' ', 'origin for', xid, origin, place));
END
$function$;

-- What the session commits next has this position of the committer's origin, by which PostgreSQL knows after a crash what is committed.
CREATE OR REPLACE FUNCTION multimaster.take_origin(origin text, place pg_lsn, at float8, seal text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF seal IS DISTINCT FROM multimaster.seal_of(concat_ws(' ', 'origin for', pg_current_xact_id_if_assigned(), origin, place)) THEN
    RAISE EXCEPTION 'permission denied for replication origin "%"', origin USING ERRCODE = 'insufficient_privilege';
  END IF;
  PERFORM pg_replication_origin_session_setup(origin);
  PERFORM pg_replication_origin_xact_setup(place, to_timestamp(at));
END
$function$;

-- Answers what has become of the transaction. Null restores the value that the session began with, which is "on" for
-- clients only, whatever a user's code has set since.
CREATE OR REPLACE FUNCTION multimaster.release_origin(xid xid8) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF set_config('multimaster.proxy', NULL, true) = 'on' AND pg_replication_origin_session_is_setup() THEN
    PERFORM pg_replication_origin_session_reset();
  END IF;
  RETURN pg_xact_status(xid);
END
$function$;

-- ==== WRITTEN: install
CREATE OR REPLACE FUNCTION multimaster.written(gid text, looks_after_sequences boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
  has_changed_catalogs boolean;
  used pg_catalog.oid[];
  held pg_catalog.text;
  one pg_catalog.oid;
BEGIN
  IF pg_catalog.pg_current_xact_id_if_assigned() IS NULL THEN
    PERFORM pg_catalog.set_config('transaction_read_only', 'on', true);
    RETURN '';
  END IF;
  IF pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica'
    OR pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.<>) 'on' OR pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'serializable' THEN RETURN NULL; END IF;
  -- The only query of most calls: to start one costs more than what it asks.
  SELECT EXISTS (
    SELECT FROM pg_catalog.unnest('{pg_catalog.pg_aggregate,pg_catalog.pg_am,pg_catalog.pg_amop,pg_catalog.pg_amproc,pg_catalog.pg_attrdef,pg_catalog.pg_attribute,pg_catalog.pg_cast,pg_catalog.pg_class,pg_catalog.pg_collation,pg_catalog.pg_constraint,pg_catalog.pg_conversion,pg_catalog.pg_default_acl,pg_catalog.pg_depend,pg_catalog.pg_description,pg_catalog.pg_enum,pg_catalog.pg_extension,pg_catalog.pg_foreign_data_wrapper,pg_catalog.pg_foreign_server,pg_catalog.pg_foreign_table,pg_catalog.pg_index,pg_catalog.pg_inherits,pg_catalog.pg_init_privs,pg_catalog.pg_language,pg_catalog.pg_namespace,pg_catalog.pg_opclass,pg_catalog.pg_operator,pg_catalog.pg_opfamily,pg_catalog.pg_partitioned_table,pg_catalog.pg_policy,pg_catalog.pg_proc,pg_catalog.pg_publication,pg_catalog.pg_publication_namespace,pg_catalog.pg_publication_rel,pg_catalog.pg_range,pg_catalog.pg_rewrite,pg_catalog.pg_seclabel,pg_catalog.pg_sequence,pg_catalog.pg_statistic_ext,pg_catalog.pg_transform,pg_catalog.pg_trigger,pg_catalog.pg_ts_config,pg_catalog.pg_ts_config_map,pg_catalog.pg_ts_dict,pg_catalog.pg_ts_parser,pg_catalog.pg_ts_template,pg_catalog.pg_type,pg_catalog.pg_user_mapping,2995,2613,1260,1261,2964,1262,1213,6243,2396,3592,3466,1214}'::pg_catalog.regclass[]::pg_catalog.oid[]) c WHERE (pg_catalog.pg_stat_get_xact_tuples_inserted(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(c) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(c)) OPERATOR(pg_catalog.>) 0),
    CASE WHEN NOT (pg_catalog.pg_relation_size(2224) OPERATOR(pg_catalog.>) 131072) THEN ARRAY(SELECT s.seqrelid FROM pg_catalog.pg_sequence s WHERE pg_catalog.pg_stat_get_xact_blocks_fetched(s.seqrelid) OPERATOR(pg_catalog.>) 0 OR s.seqcache OPERATOR(pg_catalog.>) 1) END
  INTO has_changed_catalogs, used;
  IF has_changed_catalogs THEN
    IF (pg_catalog.pg_stat_get_xact_tuples_inserted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2613)) OPERATOR(pg_catalog.+) (pg_catalog.pg_stat_get_xact_tuples_inserted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1260) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1261) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2964) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1262) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1213) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(6243) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2396) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3592) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(3466) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(3466)) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(1249) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(1214) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(1214) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2620) OPERATOR(pg_catalog.>) 0 THEN RETURN NULL; END IF;
    PERFORM multimaster.refuse_catalog_writes();
    IF pg_catalog.current_setting('multimaster.named_roles', true) OPERATOR(pg_catalog.<>) '' THEN
    PERFORM multimaster.refuse_renamed_roles();
  END IF;
    IF EXISTS (
    SELECT FROM pg_catalog.pg_namespace n
    WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema() AND NOT pg_catalog.starts_with(n.nspname::pg_catalog.text, 'pg_temp_')
  ) THEN
    RAISE insufficient_privilege USING MESSAGE = 'cannot commit while the temporary schema is renamed';
  END IF;
    PERFORM multimaster.tell_digest();
  END IF;
  IF pg_catalog.clock_timestamp() OPERATOR(pg_catalog.>) (pg_catalog.now() OPERATOR(pg_catalog.+) '200 ms'::pg_catalog.interval) THEN
    PERFORM multimaster.refuse_long_rows(1073000000, 1000);
  END IF;
  -- Before the look at sequences, which locks them.
  IF (pg_catalog.current_setting('multimaster.has_temporary', true) IS NOT NULL) OR (pg_catalog.current_setting('postgres_fdw.application_name', true) IS NOT NULL) THEN
    IF (pg_catalog.current_setting('multimaster.made_view', true) OPERATOR(pg_catalog.=) 'on') THEN RETURN NULL; END IF;
    IF multimaster.changes_only_temporary() THEN
      PERFORM pg_catalog.set_config('transaction_read_only', 'on', true);
      RETURN '';
    END IF;
    IF multimaster.has_pending_triggers() THEN RETURN NULL; END IF;
    held := multimaster.held_mark(false);
  END IF;
  IF looks_after_sequences AND coalesce(pg_catalog.cardinality(used), 1) OPERATOR(pg_catalog.>) 0 THEN
    IF used IS NULL THEN
      used := ARRAY(
        SELECT s.seqrelid FROM pg_catalog.pg_sequence s
        WHERE s.seqrelid OPERATOR(pg_catalog.=) ANY (ARRAY(SELECT l.relation FROM pg_catalog.pg_locks l WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.mode OPERATOR(pg_catalog.=) 'RowExclusiveLock' AND l.locktype OPERATOR(pg_catalog.=) 'relation')) AND (pg_catalog.pg_stat_get_xact_blocks_fetched(s.seqrelid) OPERATOR(pg_catalog.>) 0 OR s.seqcache OPERATOR(pg_catalog.>) 1));
    END IF;
    -- One by one: PostgreSQL would plan a query for all of them anew at every call.
    FOREACH one IN ARRAY used LOOP
      IF NOT (pg_catalog.pg_stat_get_xact_blocks_fetched(one) OPERATOR(pg_catalog.>) 0) THEN
        CONTINUE WHEN NOT EXISTS (SELECT FROM pg_catalog.pg_locks l WHERE l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.mode OPERATOR(pg_catalog.=) 'RowExclusiveLock' AND l.locktype OPERATOR(pg_catalog.=) 'relation' AND l.relation OPERATOR(pg_catalog.=) one);
      END IF;
      PERFORM FROM multimaster.sequence_run k
      WHERE k.sequence OPERATOR(pg_catalog.=) one AND k.filenode OPERATOR(pg_catalog.=) pg_catalog.pg_relation_filenode(one)
        AND pg_catalog.pg_sequence_last_value(one) OPERATOR(pg_catalog.>=) k.quiet_low AND pg_catalog.pg_sequence_last_value(one) OPERATOR(pg_catalog.<=) k.quiet_high;
      IF NOT FOUND THEN RETURN NULL; END IF;
    END LOOP;
  END IF;
  RETURN CASE WHEN NOT (pg_catalog.pg_trigger_depth() OPERATOR(pg_catalog.=) 0) OR CASE
  WHEN pg_catalog.current_setting('pg_stat_statements.track_utility', true) OPERATOR(pg_catalog.=) 'on'
  AND pg_catalog.current_setting('server_version_num') OPERATOR(pg_catalog.<) '170000'
  THEN pg_catalog.set_config('pg_stat_statements.track_utility', 'off', true) ELSE '' END IS NULL THEN NULL
    WHEN pg_catalog.pg_logical_emit_message_here(true, 'pgmm:gid', gid) IS NOT NULL THEN pg_catalog.concat(held, pg_catalog.current_setting('synchronous_commit')) END;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.probe(gid text, looks_after_sequences boolean, confined_to oid[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
  one pg_catalog.oid;
BEGIN
  IF looks_after_sequences AND coalesce(pg_catalog.cardinality(confined_to), 1) OPERATOR(pg_catalog.>) 0 THEN
    IF pg_catalog.current_setting('multimaster.set_sequences', true) OPERATOR(pg_catalog.<>) '' THEN RETURN NULL; END IF;
    IF pg_catalog.pg_current_xact_id_if_assigned() IS NULL AND pg_catalog.current_setting('transaction_read_only') OPERATOR(pg_catalog.=) 'off' THEN
      IF multimaster.has_unclaimed_values(confined_to) THEN RETURN NULL; END IF;
    END IF;
  END IF;
  IF confined_to IS NULL OR pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica'
    OR pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.<>) 'on' OR pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'serializable'
    OR pg_catalog.clock_timestamp() OPERATOR(pg_catalog.>) (pg_catalog.now() OPERATOR(pg_catalog.+) '200 ms'::pg_catalog.interval) OR (pg_catalog.current_setting('multimaster.has_temporary', true) IS NOT NULL) OR (pg_catalog.current_setting('postgres_fdw.application_name', true) IS NOT NULL)
  THEN
    IF confined_to IS NULL AND (pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR (pg_catalog.current_setting('multimaster.has_temporary', true) IS NOT NULL))
    AND pg_catalog.current_setting('transaction_read_only') OPERATOR(pg_catalog.=) 'off' THEN
      IF multimaster.pending_cursors() IS NOT NULL THEN RETURN NULL; END IF;
    END IF;
    RETURN multimaster.written(gid, looks_after_sequences);
  END IF;
  FOREACH one IN ARRAY confined_to LOOP
    CONTINUE WHEN NOT (looks_after_sequences AND pg_catalog.pg_stat_get_xact_blocks_fetched(one) OPERATOR(pg_catalog.>) 0);
    PERFORM FROM multimaster.sequence_run k
      WHERE k.sequence OPERATOR(pg_catalog.=) one AND k.filenode OPERATOR(pg_catalog.=) pg_catalog.pg_relation_filenode(one)
        AND pg_catalog.pg_sequence_last_value(one) OPERATOR(pg_catalog.>=) k.quiet_low AND pg_catalog.pg_sequence_last_value(one) OPERATOR(pg_catalog.<=) k.quiet_high;
    IF NOT FOUND THEN RETURN NULL; END IF;
  END LOOP;
  RETURN CASE WHEN NOT (pg_catalog.pg_trigger_depth() OPERATOR(pg_catalog.=) 0) OR CASE
  WHEN pg_catalog.current_setting('pg_stat_statements.track_utility', true) OPERATOR(pg_catalog.=) 'on'
  AND pg_catalog.current_setting('server_version_num') OPERATOR(pg_catalog.<) '170000'
  THEN pg_catalog.set_config('pg_stat_statements.track_utility', 'off', true) ELSE '' END IS NULL THEN NULL
    WHEN pg_catalog.pg_logical_emit_message_here(true, 'pgmm:gid', gid) IS NOT NULL THEN pg_catalog.current_setting('synchronous_commit') END;
END
$function$;

-- ==== REFRESH: install
-- PostgreSQL folds a predicate without columns away.
CREATE OR REPLACE FUNCTION multimaster.tells_rows_apart(view regclass) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM pg_index i WHERE i.indrelid = view AND i.indisunique AND i.indimmediate AND i.indisvalid AND i.indexprs IS NULL
      AND coalesce(i.indpred::text, '') !~ '[{]VAR '
  )
$function$;

-- True in a security-restricted operation, which refuses DEALLOCATE before it looks for the statement.
CREATE OR REPLACE FUNCTION multimaster.is_restricted() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  EXECUTE format('DEALLOCATE %I', gen_random_uuid());
  RETURN false;
EXCEPTION
  WHEN invalid_sql_statement_name THEN RETURN false;
  WHEN insufficient_privilege THEN RETURN true;
END
$function$;

DROP FUNCTION IF EXISTS multimaster.refresh_quietly(text, text);

-- Functions of the view may need the search_path of who refreshes it.
CREATE OR REPLACE FUNCTION multimaster.refresh_concurrently(view regclass, path text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET datestyle = ISO SET intervalstyle = postgres SET extra_float_digits = 1
SET lc_messages = 'C' AS $function$
DECLARE
  found_view pg_class;
  owner name;
  called text;
  twice text;
  fresh text := format('multimaster.%I', 'refreshed ' || view::oid);
  query text := format('multimaster.%I', 'query of ' || view::oid);
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
BEGIN
  -- The session calls this at the top level (sql/ddl.ts). A DO block there has the same role.
  -- In another function or in a security-restricted operation, the session's role need not be the caller.
  GET DIAGNOSTICS called = PG_CONTEXT;
  called := regexp_replace(called, chr(10) || 'PL/pgSQL function inline_code_block ', '');
  IF called ~ (chr(10) || '[^ ]+ function ') OR multimaster.is_restricted() THEN
    RAISE EXCEPTION 'permission denied for function refresh_concurrently' USING ERRCODE = 'insufficient_privilege';
  END IF;
  SELECT * INTO found_view FROM pg_class WHERE oid = view;
  IF found_view.relkind <> 'm' THEN
    RAISE EXCEPTION '"%" is not a materialized view', found_view.relname USING ERRCODE = 'feature_not_supported';
  ELSIF NOT pg_has_role(caller, found_view.relowner, 'USAGE') THEN
    RAISE EXCEPTION 'must be owner of materialized view %', found_view.relname USING ERRCODE = 'insufficient_privilege';
  ELSIF NOT found_view.relispopulated THEN
    RAISE EXCEPTION 'CONCURRENTLY cannot be used when the materialized view is not populated' USING ERRCODE = 'feature_not_supported';
  ELSIF NOT multimaster.tells_rows_apart(view) THEN
    RAISE EXCEPTION 'cannot refresh materialized view "%" concurrently', view USING ERRCODE = 'object_not_in_prerequisite_state',
      HINT = 'Create a unique index with no WHERE clause on one or more columns of the materialized view.';
  END IF;
  -- One at a time. Within this transaction it is a table, whose rows its owner can change.
  owner := pg_get_userbyid(found_view.relowner);
  PERFORM multimaster.explain_locks('{pg_class}');
  UPDATE pg_class SET relkind = 'r', relhasrules = false, relreplident = 'f', relacl = NULL WHERE oid = view;
  PERFORM multimaster.execute_quietly(format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', view));
  -- A plain view gets the stored query. To parse its text would run the constraints of domains in its constants.
  PERFORM multimaster.execute_quietly(format(
    'CREATE UNLOGGED TABLE %s AS TABLE %s WITH NO DATA; CREATE VIEW %s WITH (security_invoker) AS TABLE %1$s', fresh, view, query));
  UPDATE pg_rewrite SET ev_action = (SELECT r.ev_action FROM pg_rewrite r WHERE r.ev_class = view AND r.ev_type = '1')
  WHERE ev_class = query::regclass;
  PERFORM multimaster.explain_locks('{pg_rewrite}');
  -- GRANT also makes this session read the rule again.
  PERFORM multimaster.grant_only('SELECT', query::regclass, owner), multimaster.grant_only('SELECT, INSERT', fresh::regclass, owner);
  PERFORM multimaster.run_as(owner, ARRAY[format('INSERT INTO %s TABLE %s', fresh, query)],
    path => CASE WHEN current_setting('server_version_num')::int < 170000 THEN path ELSE 'pg_catalog, pg_temp' END);
  IF NOT multimaster.tells_rows_apart(view) THEN
    RAISE EXCEPTION 'could not find suitable unique index on materialized view%',
      CASE WHEN current_setting('server_version_num')::int >= 180000 THEN format(' "%s"', found_view.relname) ELSE '' END
      USING ERRCODE = 'feature_not_supported';
  END IF;
  twice := multimaster.ask_as(owner,
    format('SELECT t::text FROM %s t WHERE t IS NOT NULL GROUP BY 1 HAVING count(*) > 1 LIMIT 1', fresh));
  IF twice IS NOT NULL THEN
    RAISE EXCEPTION 'new data for materialized view "%" contains duplicate rows without any null columns', found_view.relname
      USING ERRCODE = 'cardinality_violation', DETAIL = format('Row: %s', twice);
  END IF;
  -- Where no unique index tells rows apart, the same one may be there several times.
  PERFORM multimaster.run_as(owner, ARRAY[format($query$
    DELETE FROM ONLY %1$s WHERE ctid IN (
      SELECT place FROM (SELECT ctid AS place, t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM ONLY %1$s t) o
      WHERE NOT EXISTS (SELECT FROM (SELECT t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM %2$s t) n
        WHERE n.image = o.image AND n.number = o.number));
    INSERT INTO %1$s SELECT (n.found).* FROM (SELECT t AS found, t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM %2$s t) n
    WHERE NOT EXISTS (SELECT FROM (SELECT t::text AS image, row_number() OVER (PARTITION BY t::text) AS number FROM ONLY %1$s t) o
      WHERE o.image = n.image AND o.number = n.number)
  $query$, view, fresh)]);
  PERFORM multimaster.execute_quietly(format('DROP VIEW %s; DROP TABLE %s', query, fresh));
  UPDATE pg_class SET relkind = 'm', relhasrules = true, relreplident = found_view.relreplident, relacl = found_view.relacl WHERE oid = view;
END
$function$;

-- ==== MOVE_ALL: install
CREATE OR REPLACE FUNCTION multimaster.move_all(command text, source text, target text, owners text[], nowait boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  place oid := (SELECT t.oid FROM pg_tablespace t WHERE t.spcname = source);
  kinds text[] := CASE command WHEN 'ALTER TABLE' THEN '{r,p}' WHEN 'ALTER INDEX' THEN '{i,I}' ELSE '{m}' END;
  moved regclass[];
  one regclass;
  patience text := current_setting('lock_timeout');
BEGIN
  IF place IS NULL THEN
    RAISE EXCEPTION 'tablespace "%" does not exist', source USING ERRCODE = 'undefined_object';
  END IF;
  -- What lies in the database's own says so by 0.
  place := nullif(place, (SELECT d.dattablespace FROM pg_database d WHERE d.datname = current_database()));
  moved := ARRAY(
    SELECT c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.reltablespace = coalesce(place, 0) AND c.relkind::text = ANY (kinds) AND NOT c.relisshared
      AND n.nspname NOT IN ('pg_catalog', 'pg_toast', 'multimaster') AND n.nspname !~ '^pg_(toast_)?temp_'
      AND (owners IS NULL OR pg_get_userbyid(c.relowner) = ANY (owners))
    ORDER BY c.oid
  );
  IF moved = '{}' THEN
    RAISE NOTICE 'no matching relations in tablespace "%" found', source;
  END IF;
  IF nowait THEN PERFORM set_config('lock_timeout', '1ms', true); END IF;
  FOREACH one IN ARRAY moved LOOP
    EXECUTE format('%s %s SET TABLESPACE %I', command, one, target);
  END LOOP;
  PERFORM set_config('lock_timeout', patience, true);
END
$function$;

-- ==== JOBS: install
CREATE TABLE IF NOT EXISTS multimaster.job_count (
  only_row boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  last bigint NOT NULL
);
INSERT INTO multimaster.job_count (last) VALUES (0) ON CONFLICT DO NOTHING;

CREATE TABLE IF NOT EXISTS multimaster.job (
  id text PRIMARY KEY,
  number bigint NOT NULL,
  queue text NOT NULL,
  origin integer NOT NULL,
  command text NOT NULL,
  goal text NOT NULL DEFAULT 'do',
  outcome text,
  ended boolean NOT NULL DEFAULT false
);
COMMENT ON TABLE multimaster.job IS 'Statements that every node runs for itself; see "pgmm status".';

CREATE TABLE IF NOT EXISTS multimaster.job_report (
  job text,
  node integer,
  goal text,
  failure text,
  PRIMARY KEY (job, node, goal)
);

CREATE TABLE IF NOT EXISTS multimaster.job_state (
  job text PRIMARY KEY,
  note text,
  goal text,
  failure text
);

-- This node's own as well: the table that a job detaches a partition from, until its end.
CREATE TABLE IF NOT EXISTS multimaster.job_parent (
  job text PRIMARY KEY,
  relation regclass NOT NULL,
  name text NOT NULL
);

-- The table that a job's target is for its client.
CREATE OR REPLACE FUNCTION multimaster.target_of_job(command jsonb) RETURNS regclass
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  target text := command #>> '{job,target}';
BEGIN
  PERFORM set_config('search_path',
    regexp_replace(command #>> '{settings,search_path}', '"?\$user"?', replace(quote_ident(command ->> 'role'), '\', '\\'), 'g'), true);
  RETURN pg_catalog.to_regclass(target);
END
$function$;

-- Behind a replayed schema statement. Each node detaches when its own readers let it, so a change of the parent would reach
-- the partition on some nodes only; nothing could take that back.
CREATE OR REPLACE FUNCTION multimaster.refuse_beside_detach() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  parent multimaster.job_parent;
BEGIN
  FOR parent IN SELECT p.* FROM multimaster.job_parent p JOIN multimaster.job j ON j.id = p.job LOOP
    IF EXISTS (
      SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = parent.relation
        AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
    ) THEN
      RAISE object_in_use USING MESSAGE = format('cannot change table "%s" while a partition is being detached from it', parent.name),
        HINT = 'Run the transaction again when DETACH PARTITION CONCURRENTLY has ended on all nodes.';
    END IF;
  END LOOP;
END
$function$;

-- One after the other in the whole cluster, as each waits for the row that the one before has changed: every node has them in the same order.
CREATE OR REPLACE FUNCTION multimaster.order_job(id text, queue text, origin integer, command text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  place bigint;
BEGIN
  UPDATE multimaster.job_count c SET last = c.last + 1 RETURNING c.last INTO place;
  INSERT INTO multimaster.job (id, number, queue, origin, command) VALUES (id, place, queue, origin, command);
  IF command LIKE '%"action":"detach-partition"%' THEN
    INSERT INTO multimaster.job_parent SELECT id, c.oid, c.relname FROM pg_class c
    WHERE c.oid = (SELECT multimaster.target_of_job(command::jsonb));
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.report_job(job text, node integer, goal text, failure text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  INSERT INTO multimaster.job_report VALUES (job, node, goal, failure) ON CONFLICT DO NOTHING
$function$;

-- Whoever finds the job elsewhere than at goal 'before' comes too late.
CREATE OR REPLACE FUNCTION multimaster.lead_job(job text, before text, next text, outcome text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE multimaster.job j SET goal = next, outcome = coalesce(j.outcome, lead_job.outcome)
  WHERE j.id = job AND j.goal = before AND NOT j.ended
$function$;

CREATE OR REPLACE FUNCTION multimaster.end_job(job text, last text, outcome text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  found multimaster.job;
BEGIN
  SELECT * INTO found FROM multimaster.job j WHERE j.id = job AND j.goal = last AND NOT j.ended FOR UPDATE;
  IF found.id IS NULL THEN RETURN; END IF;
  IF (last <> 'do' OR outcome IS NULL) AND NOT EXISTS (
    SELECT FROM multimaster.job_state s WHERE s.job = end_job.job AND s.goal = last AND s.failure IS NULL
  ) THEN
    RAISE EXCEPTION 'job % is still pending on this node', found.number USING ERRCODE = '55000';
  END IF;
  UPDATE multimaster.job j SET ended = true, outcome = coalesce(j.outcome, end_job.outcome) WHERE j.id = job;
  DELETE FROM multimaster.job_report r WHERE r.job = end_job.job;
  DELETE FROM multimaster.job_parent p WHERE p.job = end_job.job;
END
$function$;

-- What a client's backend runs while it waits for a job, until it is cancelled. "statement" is for pg_stat_activity, and
-- the lock for pg_blocking_pids(). In short transactions, as a concurrent build waits for every older snapshot.
CREATE OR REPLACE PROCEDURE multimaster.await_job(statement text, is_of_database boolean)
LANGUAGE plpgsql AS $function$
BEGIN
  LOOP
    FOR round IN 1..5 LOOP
      COMMIT;
      BEGIN
        BEGIN
          SET LOCAL lock_timeout = '50ms';
          IF is_of_database THEN PERFORM pg_catalog.pg_advisory_xact_lock_shared(1885826413, 6975330); END IF;
          -- Nobody works here now. This gives the lock back.
          RAISE no_data_found;
        EXCEPTION
          WHEN no_data_found THEN PERFORM pg_catalog.pg_sleep(0.05);
          WHEN lock_not_available OR deadlock_detected THEN CONTINUE;
        END;
      EXCEPTION WHEN query_canceled THEN RETURN;
      END;
    END LOOP;
    -- A backend notices that its proxy is gone only when it says something.
    RAISE INFO 'waiting for a job';
  END LOOP;
END
$function$;

-- ==== JOB_GUARD: install
-- Until the end of the transaction, the qualified name means this relation. The caches must agree with the locked rows.
CREATE OR REPLACE FUNCTION multimaster.pin_relation(relation regclass, name text, mode text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = relation FOR SHARE OF n;
  IF to_regclass(name) = relation AND (SELECT c.relkind IN ('r', 'p') FROM pg_class c WHERE c.oid = relation) THEN
    EXECUTE format('LOCK TABLE ONLY %s IN %s MODE', name, mode);
  END IF;
  PERFORM FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE c.oid = relation AND ARRAY[n.nspname, c.relname] = parse_ident(name)::name[] FOR SHARE;
  IF NOT FOUND OR to_regclass(name) IS DISTINCT FROM relation THEN
    RAISE lock_not_available USING MESSAGE = format('relation %s was renamed or dropped concurrently', name);
  END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.require_owner(relation regclass, role name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  c pg_class := (SELECT x FROM pg_class x WHERE x.oid = relation);
BEGIN
  IF pg_has_role(role, c.relowner, 'USAGE') THEN RETURN; END IF;
  RAISE insufficient_privilege USING MESSAGE = format('must be owner of %s %s',
    CASE c.relkind WHEN 'm' THEN 'materialized view' WHEN 'v' THEN 'view' ELSE 'table' END, c.relname);
END
$function$;

-- The first check keeps the role from locking another role's table.
CREATE OR REPLACE FUNCTION multimaster.pin_own_table(name text, role name) RETURNS regclass
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation regclass := name::regclass;
BEGIN
  PERFORM multimaster.require_owner(relation, role);
  PERFORM multimaster.pin_relation(relation, name, 'SHARE UPDATE EXCLUSIVE');
  PERFORM multimaster.require_owner(relation, role);
  RETURN relation;
END
$function$;

-- True if reading a constant of the type runs only a superuser's code, whatever its owner does to it. A composite type
-- can get an attribute of a domain, and a domain can get a constraint.
CREATE OR REPLACE FUNCTION multimaster.has_plain_input(type oid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  t pg_type := (SELECT x FROM pg_type x WHERE x.oid = type);
BEGIN
  IF t.typinput = 'array_in'::regproc THEN RETURN multimaster.has_plain_input(t.typelem); END IF;
  RETURN t.typtype IN ('b', 'e') OR EXISTS (
    SELECT FROM pg_range r WHERE type IN (r.rngtypid, r.rngmultitypid)
      AND (r.rngcanonical::oid < 16384) AND multimaster.has_plain_input(r.rngsubtype));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.pin_constant_type(name text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  type regtype := name::regtype;
BEGIN
  IF type::oid >= 16384 THEN
    PERFORM FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
    WHERE t.oid = type AND ARRAY[n.nspname, t.typname] = parse_ident(name)::name[] FOR SHARE;
    IF NOT FOUND OR to_regtype(name) IS DISTINCT FROM type THEN
      RAISE lock_not_available USING MESSAGE = format('type %s was renamed or dropped concurrently', name);
    END IF;
  END IF;
  IF multimaster.has_plain_input(type) THEN RETURN; END IF;
  RAISE feature_not_supported USING
    MESSAGE = format('CREATE INDEX CONCURRENTLY is not supported with a constant that contains type %s', type),
    DETAIL = 'Reading such a constant can run the constraints of a domain.',
    HINT = 'Write the value with ARRAY[...], ROW(...) or a constructor function, or omit CONCURRENTLY.';
END
$function$;

-- The relations that DETACH PARTITION plans with. It queries those that a foreign key connects, under a stronger lock.
CREATE OR REPLACE FUNCTION multimaster.detach_relations(parent regclass, part regclass)
RETURNS TABLE (relation regclass, is_queried boolean, mode text)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT a.relid, false, 'ACCESS SHARE' FROM pg_partition_ancestors(parent) a
  UNION SELECT t.relid, EXISTS (SELECT FROM pg_constraint k WHERE k.confrelid = part), 'SHARE UPDATE EXCLUSIVE'
  FROM pg_partition_tree(part) t
  UNION SELECT r.relid, true, 'SHARE' FROM pg_constraint k, LATERAL (
    SELECT k.conrelid::regclass UNION SELECT t.relid FROM pg_partition_tree(k.conrelid) t
    UNION SELECT a.relid FROM pg_partition_ancestors(k.conrelid) a) r (relid)
  WHERE k.confrelid = part
$function$;

-- The statement simplifies partition keys and the partition's CHECK constraints, and looks for referencing rows.
CREATE OR REPLACE FUNCTION multimaster.refuse_detach(parent regclass, part regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  relation regclass;
  is_queried boolean;
  columns name[];
BEGIN
  FOR relation, is_queried IN SELECT r.relation, r.is_queried FROM multimaster.detach_relations(parent, part) r LOOP
    CONTINUE WHEN NOT EXISTS (
        SELECT FROM pg_partitioned_table p
        WHERE p.partrelid = relation AND multimaster.is_user_expression(p.partexprs::text))
      AND NOT EXISTS (
        SELECT FROM pg_constraint k
        WHERE k.conrelid = relation AND relation = part AND multimaster.is_user_expression(k.conbin::text))
      AND NOT (is_queried AND (
        (SELECT c.relrowsecurity OR c.relkind = 'f' FROM pg_class c WHERE c.oid = relation)
        OR EXISTS (
          SELECT FROM pg_attribute a WHERE a.attrelid = relation AND multimaster.is_user_type(a.atttypid))
        OR EXISTS (SELECT FROM (
    SELECT k.conbin::text FROM pg_constraint k WHERE k.conrelid = relation
    UNION ALL SELECT unnest(ARRAY[i.indexprs::text, i.indpred::text]) FROM pg_index i WHERE i.indrelid = relation
    UNION ALL SELECT s.stxexprs::text FROM pg_statistic_ext s WHERE s.stxrelid = relation
    UNION ALL SELECT p.partexprs::text FROM pg_partitioned_table p
      WHERE p.partrelid IN (SELECT pg_partition_ancestors(relation))
    UNION ALL SELECT d.adbin::text FROM pg_attrdef d JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
      WHERE d.adrelid = relation AND (a.attgenerated <> '' OR a.attname <> ALL (columns)) OFFSET 0) e (tree) WHERE multimaster.is_user_expression(e.tree))));
    RAISE feature_not_supported USING
      MESSAGE = format('DETACH PARTITION CONCURRENTLY is not supported with the functions of table %s', relation),
      DETAIL = 'The statement evaluates partition keys and CHECK constraints, and queries tables with foreign keys.',
      HINT = 'Run the statement without CONCURRENTLY.';
  END LOOP;
END
$function$;

-- Makes has_user_code() true for the table, and every session plan its statements again.
CREATE OR REPLACE FUNCTION multimaster.announce_index(name text, role name) RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  indexed regclass := multimaster.pin_own_table(name, role);
BEGIN
  INSERT INTO multimaster.index_build VALUES (indexed) ON CONFLICT DO NOTHING;
  UPDATE pg_class c SET relname = c.relname WHERE c.oid = indexed;
  RETURN indexed;
END
$function$;

-- For the event trigger. Any role can change the setting, so it counts only with its seal.
CREATE OR REPLACE FUNCTION multimaster.check_job_guard() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  setting text := current_setting('multimaster.job_guard');
  guard jsonb;
  target regclass;
  part regclass;
  pinned regclass[] := '{}';
  other record;
BEGIN
  IF left(setting, 64) <> multimaster.seal_of(concat_ws(' ', 'job guard', pg_backend_pid(), substr(setting, 65))) THEN RETURN; END IF;
  guard := substr(setting, 65);
  target := multimaster.pin_own_table(guard ->> 'table', guard ->> 'role');
  IF NOT guard ? 'partition' THEN
    PERFORM FROM multimaster.index_build b WHERE b.relation = target FOR SHARE;
    IF NOT FOUND THEN
      RAISE lock_not_available USING MESSAGE = format('relation %s was replaced concurrently', target);
    END IF;
    PERFORM multimaster.pin_constant_type(t) FROM jsonb_array_elements_text(guard -> 'types') t;
    RETURN;
  END IF;
  part := (guard ->> 'partition')::regclass;
  IF NOT EXISTS (SELECT FROM pg_inherits i WHERE i.inhrelid = part AND i.inhparent = target) THEN
    RAISE undefined_table USING MESSAGE = (
      SELECT format('relation "%s" is not a partition of relation "%s"', p.relname, t.relname)
      FROM pg_class p, pg_class t WHERE p.oid = part AND t.oid = target);
  END IF;
  PERFORM multimaster.pin_relation(part, guard ->> 'partition', 'SHARE UPDATE EXCLUSIVE');
  -- A table can get a partition until it is locked.
  LOOP
    SELECT r.relation, array_agg(r.mode) AS modes INTO other FROM multimaster.detach_relations(target, part) r
    WHERE r.relation <> ALL (pinned) GROUP BY r.relation ORDER BY r.relation LIMIT 1;
    EXIT WHEN NOT FOUND;
    PERFORM multimaster.pin_relation(other.relation, other.relation::text, m) FROM unnest(other.modes) m;
    pinned := pinned || other.relation;
  END LOOP;
  PERFORM multimaster.refuse_detach(target, part);
END
$function$;

-- ==== NOTIFICATIONS: install
DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.pg_notify_here(text, text)') IS NULL THEN
    ALTER FUNCTION pg_catalog.pg_notify(text, text) RENAME TO pg_notify_here;
  END IF;
END
$do$;

DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.pg_listening_channels_here()') IS NULL THEN
    ALTER FUNCTION pg_catalog.pg_listening_channels() RENAME TO pg_listening_channels_here;
  END IF;
END
$do$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_listening_channels() RETURNS SETOF text
LANGUAGE sql STABLE STRICT PARALLEL RESTRICTED ROWS 10 AS $function$
  SELECT c FROM pg_catalog.pg_listening_channels_here() c WHERE c OPERATOR(pg_catalog.<>) 'pgmm:sender'
$function$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_notify(text, text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  channel text := coalesce($1, '');
  payload text := coalesce($2, '');
BEGIN
  IF pg_catalog.current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN
    PERFORM pg_catalog.pg_notify_here(channel, payload);
    RETURN;
  END IF;
  -- PostgreSQL's own checks: nobody could be told of an error after the commit.
  IF channel OPERATOR(pg_catalog.=) '' THEN
    RAISE EXCEPTION 'channel name cannot be empty' USING ERRCODE = 'invalid_parameter_value';
  ELSIF pg_catalog.octet_length(channel) OPERATOR(pg_catalog.>=) 64 THEN
    RAISE EXCEPTION 'channel name too long' USING ERRCODE = 'invalid_parameter_value';
  ELSIF pg_catalog.octet_length(payload) OPERATOR(pg_catalog.>=) 8000 THEN
    RAISE EXCEPTION 'payload string too long' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  IF pg_catalog.current_setting('multimaster.notifies', true) IS DISTINCT FROM 'on' THEN
    PERFORM pg_catalog.set_config('multimaster.notifies', 'on', true);
    LOCK TABLE pg_catalog.pg_transform IN ROW SHARE MODE;
    PERFORM pg_catalog.pg_logical_emit_message(true, 'pgmm:notify',
      pg_catalog.decode('00', 'hex') OPERATOR(pg_catalog.||)
      pg_catalog.convert_to(pg_catalog.pg_backend_pid()::pg_catalog.text, 'SQL_ASCII'));
  END IF;
  PERFORM pg_catalog.pg_logical_emit_message(true, 'pgmm:notify',
    CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'UTF8'
      THEN pg_catalog.convert_to(channel, 'UTF8') ELSE multimaster.to_utf8(channel) END
      OPERATOR(pg_catalog.||) pg_catalog.decode('00', 'hex') OPERATOR(pg_catalog.||)
      CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'UTF8'
      THEN pg_catalog.convert_to(payload, 'UTF8') ELSE multimaster.to_utf8(payload) END);
END
$function$;

-- ==== LISTENING: install
CREATE TABLE IF NOT EXISTS multimaster.listening ();
COMMENT ON TABLE multimaster.listening IS 'Always empty. A transaction that has run LISTEN or UNLISTEN locks it.';

CREATE OR REPLACE FUNCTION multimaster.due_listening() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('multimaster.listening', true) <> '' THEN RETURN current_setting('multimaster.listening'); END IF;
  IF EXISTS (
    SELECT FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.relation = 'multimaster.listening'::regclass AND l.mode = 'AccessShareLock'
  ) THEN
    RAISE feature_not_supported USING
      MESSAGE = 'RESET ALL in a function is not supported after LISTEN or UNLISTEN in the same transaction',
      DETAIL = 'The proxy keeps those statements in a setting until COMMIT.',
      HINT = 'Run LISTEN and UNLISTEN after the function, or in a separate transaction.';
  END IF;
  RETURN '';
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.note_listening(change text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.listening', concat(multimaster.due_listening(), ' ', change), true);
  LOCK TABLE multimaster.listening IN ACCESS SHARE MODE;
END
$function$;

-- For the client's own RESET ALL.
CREATE OR REPLACE FUNCTION multimaster.reset_all_but_listening() RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  due pg_catalog.text := pg_catalog.current_setting('multimaster.listening', true);
BEGIN
  RESET ALL;
  PERFORM pg_catalog.set_config('multimaster.listening', due, true);
END
$function$;

-- ==== PERFORM: install
-- CALL has done the work by evaluating the argument.
CREATE OR REPLACE PROCEDURE multimaster.perform(evaluated boolean)
LANGUAGE plpgsql AS $function$
BEGIN
END
$function$;

-- The same for CREATE TABLE AS, whose command tag the session takes from the notice.
CREATE OR REPLACE PROCEDURE multimaster.perform_counted(evaluated boolean)
LANGUAGE plpgsql AS $function$
BEGIN
  RAISE INFO USING ERRCODE = '00M01', MESSAGE = pg_catalog.current_setting('multimaster.tag_of_filled');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.execute_nested(statement text) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  EXECUTE statement;
END
$function$;

-- ==== CHANGE_STREAMS: install
-- "options" alternate between names and values. "wants" lists what the consumer has asked for: messages, empty
-- transactions, and the changes that subscriptions have made.
CREATE OR REPLACE FUNCTION multimaster.plan_stream(slot name, INOUT options text[], OUT plugin name, OUT wants text[])
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  asked jsonb := (
    SELECT coalesce(jsonb_object_agg(options[i], coalesce(options[i + 1], 'on')), '{}')
      FROM generate_series(1, cardinality(options), 2) i);
  -- Every commit has an origin of the proxy's.
  is_local boolean := coalesce(lower(asked ->> 'origin') = 'none'
    AND current_setting('server_version_num')::int >= 160000
    OR asked ->> 'only-local' ~* '^(t|true|on|y|yes|1)$', false);
  replaced jsonb;
BEGIN
  plugin := (SELECT s.plugin FROM pg_replication_slots s WHERE s.slot_name = slot);
  -- PostgreSQL has the error.
  IF plugin IS NULL THEN RETURN; END IF;
  CASE plugin
    WHEN 'pgoutput' THEN replaced := CASE WHEN is_local
      THEN '{"origin": "any", "messages": "on", "streaming": "off"}' END;
    WHEN 'test_decoding' THEN replaced := CASE WHEN is_local THEN '{"only-local": "off", "stream-changes": "off"}' END;
    WHEN 'wal2json' THEN replaced := jsonb_build_object('filter-tables', concat_ws(',', asked ->> 'filter-tables',
      'multimaster.*'),
      'filter-msg-prefixes', concat_ws(',', asked ->> 'filter-msg-prefixes', 'pgmm:gid,pgmm:group,pgmm:held,pgmm:flush,pgmm:ddl,pgmm:end,pgmm:names,pgmm:digest,pgmm:rows,pgmm:session,pgmm:generated,pgmm:sequences,pgmm:notify,pgmm:checked,pgmm:unchecked,pgmm:may-skip,pgmm:subscribed'));
    ELSE RAISE feature_not_supported USING
      MESSAGE = format('output plugin "%s" is not supported in a coordinated database', plugin),
      DETAIL = 'The proxy cannot remove its own changes from the output.',
      HINT = 'Use pgoutput, wal2json or test_decoding.';
  END CASE;
  wants := array_remove(ARRAY[
    CASE WHEN plugin <> 'pgoutput' OR asked ->> 'messages' ~* '^(t|true|on|y|yes|1)$' THEN 'messages' END,
    CASE WHEN plugin <> 'pgoutput' AND (asked ->> 'skip-empty-xacts' ~* '^(t|true|on|y|yes|1)$') IS NOT TRUE THEN 'empty' END,
    CASE WHEN NOT is_local THEN 'subscribed' END], NULL);
  IF replaced IS NULL THEN RETURN; END IF;
  options := ARRAY(SELECT unnest(options[i:i + 1]) FROM generate_series(1, cardinality(options), 2) i
    WHERE NOT replaced ? options[i])
    || ARRAY(SELECT unnest(ARRAY[r.key, r.value]) FROM jsonb_each_text(replaced) r);
END
$function$;

-- "step" is keep, drop, begin or commit. The other results are the state for the next call.
CREATE OR REPLACE FUNCTION multimaster.filter_change(plugin name, wants text[], data bytea,
  OUT step text, INOUT own_relations bytea[], INOUT is_streamed boolean, INOUT is_subscribed boolean)
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  head text := encode(substr(data, 1, 80), 'escape');
  kind text := left(head, 1);
  body bytea := substr(data, CASE WHEN is_streamed THEN 6 ELSE 2 END, 40);
  prefix text;
  is_own boolean := false;
BEGIN
  IF plugin = 'test_decoding' THEN
    prefix := substring(head FROM '^(?:streaming )?message: transactional: . prefix: ([^,]*)');
    kind := CASE WHEN head ~ '^BEGIN( [0-9]+)?$' THEN 'B' WHEN head ~ '^COMMIT(?! PREPARED)' THEN 'C'
      WHEN prefix IS NOT NULL THEN 'M' WHEN starts_with(head, 'table ') THEN 'I' END;
    is_own := starts_with(head, 'table multimaster.');
  ELSIF plugin <> 'pgoutput' THEN
    kind := NULL;
  ELSIF kind IN ('S', 'E') THEN
    is_streamed := kind = 'S';
  ELSIF kind = 'M' THEN
    prefix := split_part(encode(substr(body, 10), 'escape'), chr(92) || '000', 1);
  ELSIF kind = 'O' THEN
    is_own := substr(data, 10, 5) = 'pgmm_';
  ELSIF kind IN ('R', 'I', 'U', 'D', 'T') THEN
    IF kind = 'R' AND substr(body, 5, 12) = 'multimaster'::bytea || decode('00', 'hex') THEN
      own_relations := own_relations || substr(body, 1, 4);
    END IF;
    is_own := substr(body, CASE kind WHEN 'T' THEN 6 ELSE 1 END, 4) = ANY (own_relations);
  END IF;
  IF prefix IN ('pgmm:subscribed', 'pgmm:unchecked') OR kind = 'B'
    THEN is_subscribed := prefix = 'pgmm:subscribed'; END IF;
  step := CASE WHEN is_own OR starts_with(prefix, 'pgmm:') OR kind = 'M' AND 'messages' <> ALL (wants)
    OR kind IN ('I', 'U', 'D', 'T') AND is_subscribed AND 'subscribed' <> ALL (wants) THEN 'drop'
    WHEN kind = 'B' AND 'empty' <> ALL (wants) THEN 'begin' WHEN kind = 'C' THEN 'commit' ELSE 'keep' END;
END
$function$;

DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.pg_logical_slot_get_changes_here(name, pg_lsn, integer, text[])') IS NULL THEN
    ALTER FUNCTION pg_catalog.pg_logical_slot_get_changes(name, pg_lsn, integer, text[]) RENAME TO pg_logical_slot_get_changes_here;
  END IF;
END
$do$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_logical_slot_get_changes(slot_name name, upto_lsn pg_lsn, upto_nchanges integer,
  VARIADIC options text[] DEFAULT '{}', OUT lsn pg_lsn, OUT xid xid, OUT data text) RETURNS SETOF record
LANGUAGE plpgsql AS $function$
DECLARE
  plan record;
  state record;
  change record;
  -- The beginning of a transaction of which nothing has passed yet.
  opening record;
  is_empty boolean := false;
BEGIN
  IF pg_catalog.current_setting('multimaster.proxy', true) OPERATOR(pg_catalog.=) 'on' THEN
    plan := multimaster.plan_stream(slot_name, options);
    state := multimaster.filter_change('', '{}', '', '{}', false, false);
    FOR change IN SELECT * FROM pg_catalog.pg_logical_slot_get_changes_here(slot_name, upto_lsn, upto_nchanges, VARIADIC plan.options) LOOP
      state := multimaster.filter_change(plan.plugin, plan.wants,
        pg_catalog.convert_to(change.data, pg_catalog.getdatabaseencoding()),
        state.own_relations, state.is_streamed, state.is_subscribed);
      IF state.step OPERATOR(pg_catalog.=) 'begin' THEN
        opening := change;
        is_empty := true;
      ELSIF state.step OPERATOR(pg_catalog.=) 'commit' AND is_empty THEN
        is_empty := false;
      ELSIF state.step OPERATOR(pg_catalog.<>) 'drop' THEN
        IF is_empty THEN RETURN QUERY SELECT opening.lsn, opening.xid, opening.data; END IF;
        is_empty := false;
        lsn := change.lsn;
        xid := change.xid;
        data := change.data;
        RETURN NEXT;
      END IF;
    END LOOP;
  ELSE
    RETURN QUERY SELECT * FROM pg_catalog.pg_logical_slot_get_changes_here(slot_name, upto_lsn, upto_nchanges, VARIADIC options);
  END IF;
END
$function$;

DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.pg_logical_slot_get_binary_changes_here(name, pg_lsn, integer, text[])') IS NULL THEN
    ALTER FUNCTION pg_catalog.pg_logical_slot_get_binary_changes(name, pg_lsn, integer, text[]) RENAME TO pg_logical_slot_get_binary_changes_here;
  END IF;
END
$do$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_logical_slot_get_binary_changes(slot_name name, upto_lsn pg_lsn, upto_nchanges integer,
  VARIADIC options text[] DEFAULT '{}', OUT lsn pg_lsn, OUT xid xid, OUT data bytea) RETURNS SETOF record
LANGUAGE plpgsql AS $function$
DECLARE
  plan record;
  state record;
  change record;
  -- The beginning of a transaction of which nothing has passed yet.
  opening record;
  is_empty boolean := false;
BEGIN
  IF pg_catalog.current_setting('multimaster.proxy', true) OPERATOR(pg_catalog.=) 'on' THEN
    plan := multimaster.plan_stream(slot_name, options);
    state := multimaster.filter_change('', '{}', '', '{}', false, false);
    FOR change IN SELECT * FROM pg_catalog.pg_logical_slot_get_binary_changes_here(slot_name, upto_lsn, upto_nchanges, VARIADIC plan.options) LOOP
      state := multimaster.filter_change(plan.plugin, plan.wants,
        change.data,
        state.own_relations, state.is_streamed, state.is_subscribed);
      IF state.step OPERATOR(pg_catalog.=) 'begin' THEN
        opening := change;
        is_empty := true;
      ELSIF state.step OPERATOR(pg_catalog.=) 'commit' AND is_empty THEN
        is_empty := false;
      ELSIF state.step OPERATOR(pg_catalog.<>) 'drop' THEN
        IF is_empty THEN RETURN QUERY SELECT opening.lsn, opening.xid, opening.data; END IF;
        is_empty := false;
        lsn := change.lsn;
        xid := change.xid;
        data := change.data;
        RETURN NEXT;
      END IF;
    END LOOP;
  ELSE
    RETURN QUERY SELECT * FROM pg_catalog.pg_logical_slot_get_binary_changes_here(slot_name, upto_lsn, upto_nchanges, VARIADIC options);
  END IF;
END
$function$;

DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.pg_logical_slot_peek_changes_here(name, pg_lsn, integer, text[])') IS NULL THEN
    ALTER FUNCTION pg_catalog.pg_logical_slot_peek_changes(name, pg_lsn, integer, text[]) RENAME TO pg_logical_slot_peek_changes_here;
  END IF;
END
$do$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_logical_slot_peek_changes(slot_name name, upto_lsn pg_lsn, upto_nchanges integer,
  VARIADIC options text[] DEFAULT '{}', OUT lsn pg_lsn, OUT xid xid, OUT data text) RETURNS SETOF record
LANGUAGE plpgsql AS $function$
DECLARE
  plan record;
  state record;
  change record;
  -- The beginning of a transaction of which nothing has passed yet.
  opening record;
  is_empty boolean := false;
BEGIN
  IF pg_catalog.current_setting('multimaster.proxy', true) OPERATOR(pg_catalog.=) 'on' THEN
    plan := multimaster.plan_stream(slot_name, options);
    state := multimaster.filter_change('', '{}', '', '{}', false, false);
    FOR change IN SELECT * FROM pg_catalog.pg_logical_slot_peek_changes_here(slot_name, upto_lsn, upto_nchanges, VARIADIC plan.options) LOOP
      state := multimaster.filter_change(plan.plugin, plan.wants,
        pg_catalog.convert_to(change.data, pg_catalog.getdatabaseencoding()),
        state.own_relations, state.is_streamed, state.is_subscribed);
      IF state.step OPERATOR(pg_catalog.=) 'begin' THEN
        opening := change;
        is_empty := true;
      ELSIF state.step OPERATOR(pg_catalog.=) 'commit' AND is_empty THEN
        is_empty := false;
      ELSIF state.step OPERATOR(pg_catalog.<>) 'drop' THEN
        IF is_empty THEN RETURN QUERY SELECT opening.lsn, opening.xid, opening.data; END IF;
        is_empty := false;
        lsn := change.lsn;
        xid := change.xid;
        data := change.data;
        RETURN NEXT;
      END IF;
    END LOOP;
  ELSE
    RETURN QUERY SELECT * FROM pg_catalog.pg_logical_slot_peek_changes_here(slot_name, upto_lsn, upto_nchanges, VARIADIC options);
  END IF;
END
$function$;

DO $do$
BEGIN
  IF to_regprocedure('pg_catalog.pg_logical_slot_peek_binary_changes_here(name, pg_lsn, integer, text[])') IS NULL THEN
    ALTER FUNCTION pg_catalog.pg_logical_slot_peek_binary_changes(name, pg_lsn, integer, text[]) RENAME TO pg_logical_slot_peek_binary_changes_here;
  END IF;
END
$do$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_logical_slot_peek_binary_changes(slot_name name, upto_lsn pg_lsn, upto_nchanges integer,
  VARIADIC options text[] DEFAULT '{}', OUT lsn pg_lsn, OUT xid xid, OUT data bytea) RETURNS SETOF record
LANGUAGE plpgsql AS $function$
DECLARE
  plan record;
  state record;
  change record;
  -- The beginning of a transaction of which nothing has passed yet.
  opening record;
  is_empty boolean := false;
BEGIN
  IF pg_catalog.current_setting('multimaster.proxy', true) OPERATOR(pg_catalog.=) 'on' THEN
    plan := multimaster.plan_stream(slot_name, options);
    state := multimaster.filter_change('', '{}', '', '{}', false, false);
    FOR change IN SELECT * FROM pg_catalog.pg_logical_slot_peek_binary_changes_here(slot_name, upto_lsn, upto_nchanges, VARIADIC plan.options) LOOP
      state := multimaster.filter_change(plan.plugin, plan.wants,
        change.data,
        state.own_relations, state.is_streamed, state.is_subscribed);
      IF state.step OPERATOR(pg_catalog.=) 'begin' THEN
        opening := change;
        is_empty := true;
      ELSIF state.step OPERATOR(pg_catalog.=) 'commit' AND is_empty THEN
        is_empty := false;
      ELSIF state.step OPERATOR(pg_catalog.<>) 'drop' THEN
        IF is_empty THEN RETURN QUERY SELECT opening.lsn, opening.xid, opening.data; END IF;
        is_empty := false;
        lsn := change.lsn;
        xid := change.xid;
        data := change.data;
        RETURN NEXT;
      END IF;
    END LOOP;
  ELSE
    RETURN QUERY SELECT * FROM pg_catalog.pg_logical_slot_peek_binary_changes_here(slot_name, upto_lsn, upto_nchanges, VARIADIC options);
  END IF;
END
$function$;

-- ==== ROW_DIGESTS: install
CREATE OR REPLACE FUNCTION multimaster.compared_tables() RETURNS SETOF text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE c.relkind IN ('r', 'm') AND c.relpersistence = 'p' AND c.relispopulated
    AND (n.nspname !~ '^(pg_|multimaster$|information_schema$)' OR c.oid = 'pg_largeobject'::regclass)
  ORDER BY 1
$function$;

-- The transaction may write catalog rows, and must be rolled back.
CREATE OR REPLACE FUNCTION multimaster.digest_rows(name text, after text[], through text[], most int) RETURNS json
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET row_security = off SET constraint_exclusion = off
SET max_parallel_workers_per_gather = 0 AS $function$
DECLARE
  relation regclass := to_regclass(name);
  owner name;
  key record;
  columns text;
BEGIN
  IF relation IS NULL THEN RETURN NULL; END IF;
  owner := multimaster.role_to_read(relation);
  -- A constant of a built-in type runs no code of a user's.
  SELECT string_agg(format('t.%I AS k%s, ', a.attname, u.n), '' ORDER BY u.n) AS columns,
    string_agg('k' || u.n, ', ' ORDER BY u.n) AS names,
    string_agg(format('k%s::text', u.n), ', ' ORDER BY u.n) AS texts,
    array_agg(format_type(a.atttypid, a.atttypmod) ORDER BY u.n) AS types
  INTO key FROM pg_index i, unnest(i.indkey[0:i.indnkeyatts - 1]) WITH ORDINALITY u (attnum, n), pg_attribute a
  WHERE i.indrelid = relation AND (i.indisprimary OR i.indexrelid = 'pg_largeobject_loid_pn_index'::regclass)
    AND a.attrelid = relation AND a.attnum = u.attnum
  HAVING bool_and(a.atttypid < 16384 AND a.atttypid::regtype::text !~ '^reg');
  columns := format('%s(%s)::text COLLATE "C" AS content, t.xmin::text AS version', key.columns,
    'ROW(' || coalesce((
    SELECT string_agg(concat_ws(', ', quote_ident(a.attname), CASE WHEN a.atttypid >= 16384 THEN (
  WITH RECURSIVE part (oid, in_array) AS (
    SELECT a.atttypid, false
    UNION ALL SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END, p.in_array OR t.typtype <> 'd'
    FROM part p JOIN pg_type t USING (oid) WHERE t.typtype = 'd' OR t.typcategory = 'A' AND NOT p.in_array
  )
  SELECT CASE WHEN p.in_array THEN format('ARRAY(SELECT %s FROM unnest(%s) e)', format(f.form, 'e'), quote_ident(a.attname))
    ELSE format(f.form, quote_ident(a.attname)) END
  FROM part p JOIN pg_type t USING (oid) JOIN pg_proc o ON o.oid = t.typoutput, LATERAL (
    SELECT replace(t.typsend::text, '%', '%%') || '(%s)' WHERE t.typsend <> 0
    UNION ALL
    SELECT replace(format('%s(%s(', b.typsend, k.castfunc::regproc), '%', '%%') || '%s))'
    FROM pg_cast k JOIN pg_type b ON b.oid = k.casttarget JOIN pg_proc c ON c.oid = k.castfunc
    WHERE k.castsource = t.oid AND t.typsend = 0 AND b.typsend <> 0 AND b.typcategory = 'U' AND c.probin IS NOT NULL
      AND c.pronargs = 1
  ) f (form)
  WHERE t.oid >= 16384 AND t.typtype = 'b' AND t.typcategory <> 'A' AND o.prosrc <> ALL ('{LWGEOM_out,geography_out,RASTER_out,vector_out,halfvec_out,sparsevec_out,hstore_out,textout,ltree_out,cube_out}')
  ORDER BY f.form COLLATE "C" LIMIT 1) END), ', ' ORDER BY a.attname)
    FROM pg_attribute a WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped
  ), '') || ')');
  IF most IS NOT NULL AND key.names IS NOT NULL THEN
    through := multimaster.ask_owner(owner, relation, columns,
      format('SELECT ARRAY[%s] FROM (SELECT %s FROM source WHERE %s ORDER BY %2$s OFFSET %4$s LIMIT 1) last',
        key.texts, key.names, multimaster.key_condition(key.names, key.types, '>', after), most - 1));
  END IF;
  RETURN json_build_object('through', through, 'buckets', multimaster.ask_owner(owner, relation, columns, format($query$
    SELECT coalesce(json_object_agg(b.number, json_build_array(b.content, b.version)), '{}') FROM (
      SELECT hashtextextended(r.content, 0) & 63, sum(hashtextextended(r.content, 1))::text,
        sum(hashtextextended(r.version, 0))::text
      FROM (SELECT content, version FROM source WHERE %s AND %s OFFSET 0) r GROUP BY 1
    ) b (number, content, version)$query$,
    multimaster.key_condition(key.names, key.types, '>', after),
    multimaster.key_condition(key.names, key.types, '<=', through)))::json);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.key_condition(names text, types text[], operator text, bound text[]) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT coalesce('(' || names || ') ' || operator || ' ('
    || string_agg(format('%L::%s', b.value, b.type), ', ' ORDER BY b.n) || ')', 'true')
  FROM unnest(bound, types) WITH ORDINALITY b (value, type, n) WHERE bound IS NOT NULL
$function$;

-- The same for the definitions of the database's objects. Each has a bucket under its name. Null while a job runs,
-- which each node does at its own pace.
CREATE OR REPLACE FUNCTION multimaster.digest_schema(after text[], through text[], most int) RETURNS json
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $function$
BEGIN
  IF EXISTS (SELECT FROM multimaster.job WHERE NOT ended) THEN RETURN NULL; END IF;
  RETURN (
    SELECT json_build_object('through', CASE WHEN most IS NULL THEN through WHEN count(*) = most
      THEN ARRAY[max(o.label)] END,
      'buckets', coalesce(json_object_agg(o.label,
        json_build_array(md5(concat(multimaster.describe_object(o.kind, o.name),
        CASE o.kind WHEN 'relation' THEN multimaster.describe_object('privileges on', o.name) END)), o.version)), '{}'))
    FROM (
      SELECT o.*, concat(o.kind, ' ', o.name) COLLATE "C" AS label FROM (
        SELECT 'relation', c.oid::regclass::text, c.xmin::text FROM pg_class c
          JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE n.nspname !~ '^(pg_|multimaster$|information_schema$)' AND c.oid >= 16384 AND NOT EXISTS (
      SELECT FROM pg_depend d WHERE d.classid = c.tableoid AND d.objid = c.oid
        AND (d.deptype = 'e' OR (pg_identify_object(d.refclassid, d.refobjid, 0)).schema ~ '^pg_temp')) AND NOT EXISTS (
          SELECT FROM pg_index i JOIN pg_depend d ON d.classid = c.tableoid AND d.objid = i.indrelid
            WHERE i.indexrelid = c.oid AND d.deptype = 'e')
        UNION ALL
        SELECT 'function', p.oid::regprocedure::text, p.xmin::text FROM pg_proc p
          JOIN pg_namespace n ON n.oid = p.pronamespace
        WHERE n.nspname !~ '^(pg_|multimaster$|information_schema$)' AND p.oid >= 16384 AND NOT EXISTS (
      SELECT FROM pg_depend d WHERE d.classid = p.tableoid AND d.objid = p.oid
        AND (d.deptype = 'e' OR (pg_identify_object(d.refclassid, d.refobjid, 0)).schema ~ '^pg_temp'))
      ) o (kind, name, version)
      WHERE coalesce(concat(o.kind, ' ', o.name) COLLATE "C" > after[1], true)
        AND coalesce(concat(o.kind, ' ', o.name) COLLATE "C" <= through[1], true)
      ORDER BY label LIMIT most
    ) o);
END
$function$;

-- ==== TEMPORARY_TABLES: install
-- To be called in a transaction of its own: one in which the schema comes about can't be prepared.
CREATE OR REPLACE FUNCTION multimaster.open_temporary_schema() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET session_replication_role = replica SET multimaster.quiet = on AS $function$
BEGIN
  IF pg_my_temp_schema() <> 0 THEN RETURN; END IF;
  -- It is gone after a crash in any case.
  PERFORM set_config('synchronous_commit', 'off', true);
  CREATE TYPE pg_temp.multimaster;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.enter_temporary_schema() RETURNS name
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  entered name;
BEGIN
  UPDATE pg_namespace SET nspname = 'pgmm_' || nspname WHERE oid = pg_my_temp_schema() RETURNING nspname INTO entered;
  PERFORM multimaster.explain_locks('{pg_namespace}');
  IF entered IS NULL THEN
    RAISE EXCEPTION 'cannot create temporary tables in this transaction' USING ERRCODE = 'feature_not_supported',
      HINT = 'Retry the transaction: the temporary schema now exists.';
  END IF;
  PERFORM set_config('multimaster.has_temporary', 'on', false);
  -- Triggers stay on: whoever may call this may not switch them off.
  PERFORM set_config('multimaster.quiet', 'on', true);
  RETURN entered;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.leave_temporary_schema() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF multimaster.view_workshop() IS NOT NULL THEN
    RAISE insufficient_privilege USING MESSAGE = 'cannot leave the temporary schema while a temporary view is being created';
  END IF;
  UPDATE pg_namespace SET nspname = substr(nspname, 6) WHERE oid = pg_my_temp_schema() AND nspname LIKE 'pgmm\_%';
  PERFORM multimaster.explain_locks('{pg_namespace}'), set_config('multimaster.quiet', '', true);
END
$function$;

-- PostgreSQL keeps permanent tables apart from its own kind of temporary ones. Here a permanent one would go with the session, on this node only, or show its rows to all.
CREATE OR REPLACE FUNCTION multimaster.refuse_mixed(relation oid) RETURNS void
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF EXISTS (
    SELECT FROM (
      SELECT i.inhparent FROM pg_inherits i WHERE i.inhrelid = relation
      UNION ALL SELECT i.inhrelid FROM pg_inherits i WHERE i.inhparent = relation
      UNION ALL SELECT k.confrelid FROM pg_constraint k WHERE k.conrelid = relation AND k.contype = 'f'
    ) o (oid) JOIN pg_class c ON c.oid = o.oid
    WHERE c.relnamespace <> pg_my_temp_schema() AND (SELECT r.relpersistence = 'u' FROM pg_class r WHERE r.oid = relation)
  ) THEN
    RAISE EXCEPTION 'temporary tables cannot inherit from permanent ones, hold them as partitions or refer to them in a coordinated database'
      USING ERRCODE = 'feature_not_supported', HINT = 'Use LIKE for the columns.';
  END IF;
END
$function$;

-- Whether one of the tables is permanent, or of PostgreSQL's own temporary kind.
CREATE OR REPLACE FUNCTION multimaster.has_other_kind(tables regclass[]) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM pg_class c WHERE c.oid = ANY (tables::oid[]) AND (c.relnamespace <> pg_my_temp_schema() OR c.relpersistence = 't'))
$function$;

-- The other nodes would find no parent of that name, or another one.
CREATE OR REPLACE FUNCTION multimaster.refuse_temporary_parent(relation oid) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  parent name;
BEGIN
  SELECT p.relname INTO parent FROM pg_inherits i JOIN pg_class p ON p.oid = i.inhparent
  WHERE i.inhrelid = relation AND p.relnamespace = pg_my_temp_schema();
  IF FOUND THEN RAISE EXCEPTION 'cannot inherit from temporary relation "%"', parent USING ERRCODE = 'wrong_object_type'; END IF;
END
$function$;

-- A view of temporary tables is temporary, whatever it was made as.
CREATE OR REPLACE FUNCTION multimaster.place_view(made oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  found_view pg_class;
  place name;
BEGIN
  SELECT * INTO found_view FROM pg_class WHERE oid = made;
  IF found_view.relnamespace IN (pg_my_temp_schema(), multimaster.view_workshop()) OR NOT EXISTS (
    SELECT FROM pg_rewrite r JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid
      JOIN pg_class c ON d.refclassid = 'pg_class'::regclass AND c.oid = d.refobjid
    WHERE r.ev_class = made AND c.relnamespace = pg_my_temp_schema()
  ) THEN RETURN; END IF;
  IF found_view.relkind = 'm' THEN
    RAISE EXCEPTION 'materialized views must not use temporary tables or views' USING ERRCODE = 'feature_not_supported';
  ELSIF NOT (SELECT (CASE WHEN CASE WHEN age(t.xmin) > 0 THEN false
      ELSE age(t.xmin) = 0 OR age(t.xmin) > (SELECT age(multimaster.future_xid())) END
      THEN multimaster.is_own_row(t.xmin, t.tableoid, t.ctid) ELSE false END) FROM pg_type t WHERE t.oid = found_view.reltype) THEN
    RAISE EXCEPTION 'permanent view "%" cannot be replaced by one of temporary tables in a coordinated database', found_view.relname
      USING ERRCODE = 'feature_not_supported', HINT = 'Use CREATE TEMPORARY VIEW.';
  END IF;
  RAISE NOTICE 'view "%" will be a temporary view', found_view.relname;
  IF parse_ident((regexp_match(current_query(), '^\s*create\s+(?:or\s+replace\s+)?(?:recursive\s+)?view\s+(?:"(?:[^"]|"")*"|[^\s."(),;]+)\s*\.\s*((?:"(?:[^"]|"")*"|[^\s."(),;]+))', 'i'))[1]) = ARRAY[found_view.relname::text] THEN
    RAISE EXCEPTION 'cannot create temporary relation in non-temporary schema' USING ERRCODE = 'invalid_table_definition';
  END IF;
  place := multimaster.enter_temporary_schema();
  IF current_query() ~* '\mor\s+replace\M' THEN
    PERFORM multimaster.execute_quietly(format('DROP VIEW IF EXISTS %I.%I', place, found_view.relname));
  END IF;
  PERFORM multimaster.execute_quietly(format('ALTER VIEW %s SET SCHEMA %I', made::regclass, place));
  PERFORM multimaster.leave_temporary_schema();
END
$function$;

-- The tag with which PostgreSQL answers CREATE TABLE AS, for sql/temporary-tables.ts.
CREATE OR REPLACE FUNCTION multimaster.note_filled(is_new boolean, filled bigint) RETURNS text
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT set_config('multimaster.tag_of_filled', CASE WHEN is_new THEN 'SELECT ' || filled ELSE 'CREATE TABLE AS' END, true)
$function$;

-- As the client, whose names and rights the text is read with. "definition" is "as_written" without ON COMMIT.
CREATE OR REPLACE FUNCTION multimaster.create_temporary_table(name text, if_not_exists text, at_commit text,
  before text,
  as_written text, definition text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  is_own_kind boolean;
  own text;
  is_new boolean := pg_catalog.to_regclass(pg_catalog.concat('pg_temp.', pg_catalog.quote_ident(name))) IS NULL;
  filled bigint;
BEGIN
  is_own_kind := NOT EXISTS (
    SELECT FROM pg_catalog.pg_namespace n WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema());
  -- It may be meant as a partition, which has to be of its parent's kind.
  IF NOT is_own_kind AND at_commit OPERATOR(pg_catalog.=) '' AND (pg_catalog.current_setting('multimaster.own_temporary', true) IS NOT NULL) THEN
    is_own_kind := multimaster.has_temporary_parent();
  END IF;
  IF is_own_kind THEN
    EXECUTE pg_catalog.concat('CREATE TEMPORARY TABLE ', CASE if_not_exists WHEN 'true' THEN 'IF NOT EXISTS ' END, pg_catalog.quote_ident(name), ' ', before,
      as_written);
    GET DIAGNOSTICS filled = ROW_COUNT;
    PERFORM multimaster.note_filled(is_new, filled);
    RETURN;
  END IF;
  own := pg_catalog.concat(multimaster.enter_temporary_schema(), '.', pg_catalog.quote_ident(name));
  EXECUTE pg_catalog.concat('CREATE UNLOGGED TABLE ', CASE if_not_exists WHEN 'true' THEN 'IF NOT EXISTS ' END, own, ' ', before, definition);
  GET DIAGNOSTICS filled = ROW_COUNT;
  PERFORM multimaster.note_filled(is_new, filled);
  PERFORM multimaster.refuse_mixed(own::pg_catalog.regclass);
  IF is_new AND at_commit OPERATOR(pg_catalog.<>) '' THEN
    PERFORM multimaster.set_on_commit(own::pg_catalog.regclass, at_commit);
  END IF;
  PERFORM multimaster.leave_temporary_schema();
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.create_temporary_sequence(name text, if_not_exists text, definition text) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  IF NOT EXISTS (
    SELECT FROM pg_catalog.pg_namespace n WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema()) THEN
    EXECUTE pg_catalog.concat('CREATE TEMPORARY SEQUENCE ', CASE if_not_exists WHEN 'true' THEN 'IF NOT EXISTS ' END, pg_catalog.quote_ident(name), ' ',
      definition);
    RETURN;
  END IF;
  EXECUTE pg_catalog.concat('CREATE UNLOGGED SEQUENCE ', CASE if_not_exists WHEN 'true' THEN 'IF NOT EXISTS ' END,
    multimaster.enter_temporary_schema(), '.', pg_catalog.quote_ident(name), ' ', definition);
  PERFORM multimaster.leave_temporary_schema();
END
$function$;

-- Views can't be unlogged, and every other one that is made in a temporary schema is of PostgreSQL's own kind: so it is made elsewhere, and moved. One of tables that are of that kind
-- can't be of another, and only a query could tell which tables it is of.
CREATE OR REPLACE FUNCTION multimaster.create_temporary_view(name text, or_replace text, kind text, definition text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  command text := CASE or_replace WHEN 'true' THEN 'CREATE OR REPLACE ' ELSE 'CREATE ' END;
  workshop text;
BEGIN
  IF multimaster.has_own_temporary() OR NOT EXISTS (
    SELECT FROM pg_catalog.pg_namespace n WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema()) THEN
    EXECUTE pg_catalog.concat(command, 'TEMPORARY ', kind, ' ', pg_catalog.quote_ident(name), ' ', definition);
    RETURN;
  END IF;
  workshop := multimaster.open_view_workshop(name, or_replace OPERATOR(pg_catalog.=) 'true');
  EXECUTE pg_catalog.concat(command, kind, ' ', workshop, '.', pg_catalog.quote_ident(name), ' ', definition);
  PERFORM multimaster.close_view_workshop(name);
END
$function$;

-- A schema that nobody else ever sees. A view that is to be replaced is taken there.
CREATE OR REPLACE FUNCTION multimaster.open_view_workshop(name text, replaces boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  place text := multimaster.enter_temporary_schema();
  workshop text := 'pgmm_views_' || pg_backend_pid();
  kind "char" := (SELECT c.relkind FROM pg_class c WHERE c.relnamespace = pg_my_temp_schema() AND c.relname = name);
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
BEGIN
  IF NOT has_database_privilege(caller, current_database(), 'TEMPORARY') THEN
    RAISE insufficient_privilege USING MESSAGE = format('permission denied to create temporary tables in database "%s"', current_database());
  ELSIF kind IS NOT NULL AND NOT replaces THEN
    RAISE EXCEPTION 'relation "%" already exists', name USING ERRCODE = 'duplicate_table';
  ELSIF kind <> 'v' THEN
    RAISE EXCEPTION '"%" is not a view', name USING ERRCODE = 'wrong_object_type';
  END IF;
  PERFORM multimaster.execute_quietly(format('CREATE SCHEMA %I; GRANT USAGE ON SCHEMA %1$I TO PUBLIC', workshop));
  -- No event trigger would do it.
  IF NOT multimaster.is_origin() THEN PERFORM multimaster.allow_in_view_workshop(true); END IF;
  IF kind = 'v' THEN PERFORM multimaster.execute_quietly(format('ALTER VIEW %I.%I SET SCHEMA %I', place, name, workshop)); END IF;
  RETURN workshop;
END
$function$;

-- The event triggers allow CREATE in that schema for the duration of CREATE VIEW.
CREATE OR REPLACE FUNCTION multimaster.allow_in_view_workshop(is_allowed boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  workshop regnamespace := multimaster.view_workshop();
BEGIN
  IF workshop IS NULL THEN RETURN; END IF;
  PERFORM multimaster.execute_quietly(format(
    CASE WHEN is_allowed THEN 'GRANT CREATE ON SCHEMA %s TO PUBLIC' ELSE 'REVOKE CREATE ON SCHEMA %s FROM PUBLIC' END, workshop));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.close_view_workshop(name text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  workshop text := 'pgmm_views_' || pg_backend_pid();
  place name := (SELECT n.nspname FROM pg_namespace n WHERE n.oid = pg_my_temp_schema());
BEGIN
  PERFORM multimaster.execute_quietly(format('ALTER VIEW %I.%I SET SCHEMA %I; DROP SCHEMA %1$I', workshop, name, place));
  PERFORM multimaster.leave_temporary_schema();
END
$function$;

-- Tables and views of PostgreSQL's own kind.
CREATE OR REPLACE FUNCTION multimaster.has_own_temporary() RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (SELECT FROM pg_class c WHERE c.relnamespace = pg_my_temp_schema() AND c.relpersistence = 't' AND c.relkind IN ('r', 'p', 'v'))
$function$;

CREATE OR REPLACE FUNCTION multimaster.has_temporary_parent() RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (SELECT FROM pg_partitioned_table p JOIN pg_class c ON c.oid = p.partrelid WHERE c.relnamespace = pg_my_temp_schema())
$function$;

-- Whether triggers may run at COMMIT: those of users, and those of the keys of temporary tables.
CREATE OR REPLACE FUNCTION multimaster.has_pending_triggers() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM pg_trigger t
    WHERE t.tgrelid = ANY (ARRAY(SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid()
      AND l.mode = 'RowExclusiveLock'))
      AND t.tgdeferrable AND NOT (t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.on_last_look'))
      AND (NOT t.tgisinternal OR (SELECT c.relnamespace FROM pg_class c
        WHERE c.oid = t.tgrelid) = pg_my_temp_schema()));
END
$function$;

-- Whether the transaction concerns nobody but its session, by the locks that it has kept. PostgreSQL's own temporary
-- tables, which functions make, count as well. What was dropped was temporary if nobody was told of it, and telling
-- takes a lock on a table too. The catalog may be seen as it was before: only what the backend itself finds gone is
-- gone.
CREATE OR REPLACE FUNCTION multimaster.changes_only_temporary() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT (pg_catalog.current_setting('multimaster.has_temporary', true) IS NOT NULL) AND (pg_catalog.pg_stat_get_xact_tuples_inserted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2995) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_updated(2613) OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_deleted(2613)) = 0 AND NOT EXISTS (
    SELECT FROM pg_locks l LEFT JOIN pg_class c ON c.oid = l.relation LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND (l.relation = 'pg_catalog.pg_transform'::regclass
      OR l.mode NOT IN ('AccessShareLock', 'SIReadLock') AND l.relation >= 16384
        AND l.relation <> 'multimaster.sequence_move'::regclass
        AND pg_table_is_visible(l.relation) IS NOT NULL
        AND (n.oid IS NULL OR n.oid <> pg_my_temp_schema() AND n.nspname NOT LIKE 'pg\_toast\_temp\_%'))
  ) AND NOT multimaster.has_pending_triggers()
$function$;

-- For session/features/parallel-vacuum.ts. Workers are of use from the second index on.
CREATE OR REPLACE FUNCTION multimaster.vacuums_without_workers(relation regclass) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  found_name name := (SELECT c.relname FROM pg_class c
    WHERE c.oid = relation AND c.relnamespace = pg_my_temp_schema() AND c.relpersistence = 'u'
      AND (SELECT count(*) FROM pg_index i WHERE i.indrelid = c.oid) > 1);
BEGIN
  IF found_name IS NULL THEN RETURN false; END IF;
  RAISE WARNING 'disabling parallel option of vacuum on "%" --- cannot vacuum temporary tables in parallel', found_name;
  RETURN true;
END
$function$;

-- ==== ON_COMMIT: install
CREATE OR REPLACE FUNCTION multimaster.drop_at_commit() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  ended regclass;
BEGIN
  FOREACH ended IN ARRAY ARRAY(
    SELECT c.oid::regclass FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
    WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = 'multimaster.drop_at_commit'::regproc
      AND d.classid = 'pg_class'::regclass AND c.relnamespace = pg_my_temp_schema() ORDER BY c.oid) LOOP
    -- It may have gone with one before.
    CONTINUE WHEN pg_table_is_visible(ended) IS NULL;
    PERFORM multimaster.execute_quietly(format('DROP TABLE %s CASCADE', ended));
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.empty_at_commit(emptied regclass[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  filled text;
  disable text;
  enable text;
BEGIN
  SELECT string_agg('ONLY ' || t::text, ', ') INTO filled FROM unnest(emptied) t WHERE pg_relation_size(t) > 0;
  IF filled IS NULL THEN RETURN; END IF;
  -- ON COMMIT fires no TRUNCATE trigger, and here one would run as a superuser.
  SELECT string_agg(format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', t.tgrelid::regclass, t.tgname), '; '),
    string_agg(format('ALTER TABLE ONLY %s ENABLE %s TRIGGER %I', t.tgrelid::regclass,
      CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, t.tgname), '; ')
  INTO disable, enable FROM pg_trigger t WHERE t.tgrelid = ANY (emptied::oid[]) AND t.tgtype & 32 <> 0
    AND t.tgenabled <> 'D';
  IF disable IS NOT NULL THEN PERFORM multimaster.execute_quietly(disable); END IF;
  -- CASCADE reaches only tables that are to be emptied too. Heirs have a clause of their own. PostgreSQL rebuilds the
  -- indexes as the owner, whose functions must not run while triggers are off.
  EXECUTE format('TRUNCATE %s CASCADE', filled);
  IF enable IS NOT NULL THEN PERFORM multimaster.execute_quietly(enable); END IF;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.set_on_commit(relation regclass, action text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  INSERT INTO pg_depend (classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype)
  SELECT c.tableoid, c.oid, 0, 'pg_proc'::regclass,
    CASE action WHEN 'drop' THEN 'multimaster.drop_at_commit' ELSE 'multimaster.empty_at_commit' END::regproc, 0, 'a'
  FROM pg_class c WHERE c.oid = relation AND c.relnamespace = pg_my_temp_schema() AND c.relkind = 'r';
  PERFORM multimaster.explain_locks('{pg_depend}');
END
$function$;

-- Deferred triggers come first. If some may be pending, a cursor uses a table, or the transaction is read-only, this
-- only checks the clauses and returns false: the session then calls it again after the commit.
CREATE OR REPLACE FUNCTION multimaster.apply_on_commit(triggers_have_run boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $function$
DECLARE
  dropped regclass[] := ARRAY(
    SELECT c.oid::regclass FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
    WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = 'multimaster.drop_at_commit'::regproc
      AND d.classid = 'pg_class'::regclass AND c.relnamespace = pg_my_temp_schema() ORDER BY c.oid);
  emptied regclass[] := ARRAY(
    SELECT c.oid::regclass FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
    WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = 'multimaster.empty_at_commit'::regproc
      AND d.classid = 'pg_class'::regclass AND c.relnamespace = pg_my_temp_schema() ORDER BY c.oid);
  reference record;
BEGIN
  IF cardinality(dropped || emptied) = 0 THEN RETURN true; END IF;
  -- By the triggers of foreign keys, as pg_constraint has no index on what they refer to.
  SELECT c.relname AS child, p.relname AS parent INTO reference
  FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint AND k.confrelid = t.tgrelid
    JOIN pg_class c ON c.oid = k.conrelid JOIN pg_class p ON p.oid = k.confrelid
  WHERE t.tgrelid = ANY (emptied::oid[]) AND k.conrelid <> ALL ((dropped || emptied)::oid[]);
  IF FOUND THEN
    RAISE feature_not_supported USING MESSAGE = 'unsupported ON COMMIT and foreign key combination',
      DETAIL = format('Table "%s" references "%s", but they do not have the same ON COMMIT setting.',
        reference.child, reference.parent);
  END IF;
  IF NOT triggers_have_run AND multimaster.has_pending_triggers() THEN RETURN false; END IF;
  BEGIN
    PERFORM multimaster.drop_at_commit();
    PERFORM multimaster.empty_at_commit(ARRAY(
    SELECT c.oid::regclass FROM pg_depend d JOIN pg_class c ON c.oid = d.objid
    WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid = 'multimaster.empty_at_commit'::regproc
      AND d.classid = 'pg_class'::regclass AND c.relnamespace = pg_my_temp_schema() ORDER BY c.oid));
  EXCEPTION WHEN object_in_use OR read_only_sql_transaction THEN
    IF triggers_have_run THEN RAISE; END IF;
    RETURN false;
  END;
  RETURN true;
END
$function$;

-- ==== TEMPORARY_FUNCTIONS: install
CREATE OR REPLACE FUNCTION multimaster.create_temporary_function(before text, definition text) RETURNS void
LANGUAGE plpgsql AS $function$
BEGIN
  -- For two-phase.ts: no lock shows it.
  PERFORM pg_catalog.set_config('multimaster.temporary_function', 'on', true);
  EXECUTE pg_catalog.concat(before, ' ', coalesce(
    (SELECT pg_catalog.quote_ident(n.nspname) FROM pg_catalog.pg_namespace n WHERE n.oid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema()), 'pg_temp'
  ), definition);
END
$function$;

-- PostgreSQL answers where there is none, or the client may not drop it.
CREATE OR REPLACE FUNCTION multimaster.drop_temporary_function(signature text, statement text) RETURNS void
LANGUAGE plpgsql AS $function$
DECLARE
  found_function oid := CASE WHEN pg_catalog.right(signature, 1) OPERATOR(pg_catalog.=) ')' THEN pg_catalog.to_regprocedure(signature)::oid ELSE pg_catalog.to_regproc(signature)::oid END;
BEGIN
  IF EXISTS (
    SELECT FROM pg_catalog.pg_proc p WHERE p.oid OPERATOR(pg_catalog.=) found_function AND pg_catalog.pg_has_role(p.proowner, 'USAGE')
  ) THEN
    PERFORM multimaster.remove_temporary_function(found_function);
  ELSE
    EXECUTE statement;
  END IF;
END
$function$;

-- The type is each backend's own, so that none waits for another.
CREATE OR REPLACE FUNCTION multimaster.remove_temporary_function(removed oid) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  support text := 'multimaster.support_' || pg_backend_pid();
BEGIN
  PERFORM pg_catalog.set_config('multimaster.temporary_function', 'on', true);
  PERFORM multimaster.execute_quietly('CREATE TYPE ' || support);
  INSERT INTO pg_depend (classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype)
  SELECT 'pg_proc'::regclass, p.oid, 0, 'pg_type'::regclass, t.oid, 0, 'a' FROM pg_proc p, pg_type t
  WHERE p.oid = removed AND p.pronamespace = pg_my_temp_schema()
    AND t.typnamespace = 'multimaster'::regnamespace AND t.typname = 'support_' || pg_backend_pid();
  PERFORM multimaster.explain_locks('{pg_depend}');
  PERFORM multimaster.execute_quietly('DROP TYPE ' || support);
END
$function$;

-- ==== OWN_OBJECTS: install
CREATE OR REPLACE FUNCTION multimaster.refuse_own(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RAISE EXCEPTION 'cannot execute % on an object of pgmm', tag USING ERRCODE = 'insufficient_privilege',
    DETAIL = 'Schema multimaster, its event triggers and publication "pgmm" are the proxy''s own, on every node.',
    HINT = 'Leave it out of the statement.';
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_own_check() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('multimaster.quiet', true) = 'on' THEN RETURN; END IF;
  IF to_regnamespace('multimaster') IS NULL THEN
    RAISE EXCEPTION 'cannot rename schema multimaster, which belongs to pgmm' USING ERRCODE = 'insufficient_privilege';
  END IF;
  -- Not is_active(), which may just have been replaced.
  IF NOT EXISTS (
    SELECT FROM multimaster.installation i, pg_control_system() c WHERE i.system_identifier = c.system_identifier
  ) THEN
    RETURN;
  END IF;
  IF EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c
    WHERE c.object_identity ~ '(^| on )multimaster\.'
      OR EXISTS (SELECT FROM pg_depend d WHERE d.classid = c.classid AND d.objid = c.objid AND d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass AND d.refobjid = (SELECT x.oid FROM pg_catalog.pg_extension x WHERE x.extname = 'plpgsql') AND d.deptype = 'e' OFFSET 0)
  ) THEN
    PERFORM multimaster.refuse_own(tg_tag);
  END IF;
  -- These don't say which objects they have changed.
  IF tg_tag IN ('GRANT', 'REVOKE', 'REASSIGN OWNED', 'DROP OWNED', 'ALTER EXTENSION') AND EXISTS (
  SELECT o.catalog, o.object, m.is_member FROM (
  SELECT 'pg_catalog.pg_namespace'::pg_catalog.regclass AS catalog, n.oid AS object, n.nspacl AS privileges
  FROM pg_catalog.pg_namespace n WHERE n.nspname = 'multimaster'
  UNION ALL
  SELECT 'pg_catalog.pg_class', c.oid, c.relacl FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE n.nspname = 'multimaster' AND c.relkind IN ('r', 'v', 'S')
  UNION ALL
  SELECT 'pg_catalog.pg_proc', p.oid, p.proacl FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
  WHERE n.nspname = 'multimaster'
  UNION ALL
  SELECT 'pg_catalog.pg_event_trigger', e.oid, NULL FROM pg_catalog.pg_event_trigger e WHERE e.evtname IN ('multimaster_04_catalogs', '_multimaster_00_catalogs', 'multimaster_05_own', '_multimaster_01_caller', '_multimaster_02_statement', '_multimaster_03_second_run', 'multimaster_05_caller', 'multimaster_10_start', 'multimaster_15_all_triggers', 'multimaster_20_rewrite', 'multimaster_30_drop_check', 'multimaster_40_drop', 'multimaster_45_own', 'multimaster_46_writing', 'multimaster_47_rows', 'multimaster_50_check', 'multimaster_55_all_triggers', 'multimaster_60_end', 'multimaster_70_subscription', 'multimaster_71_subscription')
  UNION ALL
  SELECT 'pg_catalog.pg_publication', p.oid, NULL FROM pg_catalog.pg_publication p WHERE p.pubname = 'pgmm') o
  CROSS JOIN LATERAL (SELECT EXISTS (
    SELECT FROM pg_catalog.pg_depend d WHERE d.classid = o.catalog AND d.objid = o.object AND d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass AND d.refobjid = (SELECT x.oid FROM pg_catalog.pg_extension x WHERE x.extname = 'plpgsql') AND d.deptype = 'e'
  )) m (is_member)
  LEFT JOIN pg_catalog.pg_init_privs i ON i.classoid = o.catalog AND i.objoid = o.object AND i.objsubid = 0
  CROSS JOIN LATERAL (SELECT coalesce(o.privileges::text[], '{}'), coalesce(i.initprivs::text[], '{}')) p (now, before)
  WHERE NOT m.is_member OR NOT (p.now @> p.before AND p.now <@ p.before)) THEN
    PERFORM multimaster.refuse_own(tg_tag);
  END IF;
END
$function$;

-- Its members would go with the extension, this trigger among them: afterwards nobody could refuse.
CREATE OR REPLACE FUNCTION multimaster.on_own_start() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' AS $function$
DECLARE
  context text;
BEGIN
  IF tg_tag <> 'DROP EXTENSION' THEN RETURN; END IF;
  GET DIAGNOSTICS context = PG_CONTEXT;
  IF current_query() || E'\n' || context ~* '\mdrop\s+extension\M[^;]*\mplpgsql\M' THEN
    RAISE EXCEPTION 'cannot drop extension plpgsql because other objects depend on it'
      USING ERRCODE = 'dependent_objects_still_exist', DETAIL = 'The functions of schema multimaster are written in it.';
  END IF;
END
$function$;

-- The proxy's own functions may: the line after the first says who runs the statement.
CREATE OR REPLACE FUNCTION multimaster.on_own_rows() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  messages text := current_setting('lc_messages');
  context text;
BEGIN
  IF NOT pg_has_role(10::oid, 'USAGE') THEN
    RAISE insufficient_privilege USING MESSAGE = format('permission denied for table %s', tg_table_name);
  END IF;
  -- Only a superuser can set it.
  context := set_config('lc_messages', 'C', true);
  GET DIAGNOSTICS context = PG_CONTEXT;
  messages := set_config('lc_messages', messages, true);
  IF context !~ '\n(PL/pgSQL function multimaster\.|SQL function "[a-z_]+" statement)' THEN
    PERFORM multimaster.refuse_own(tg_op);
  END IF;
  RETURN NULL;
END
$function$;

DO $do$
DECLARE
  own regclass;
BEGIN
  CREATE TABLE multimaster.model ();
  FOR own IN
    SELECT c.oid FROM pg_class c WHERE c.relnamespace = 'multimaster'::regnamespace AND c.relkind = 'r'
      AND NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND t.tgname = 'multimaster_own')
  LOOP
    EXECUTE format('CREATE TRIGGER multimaster_own BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s FOR EACH STATEMENT '
      'WHEN (%s) EXECUTE FUNCTION multimaster.on_own_rows()', own, $when$NOT pg_has_role(10::oid, 'USAGE')
  OR current_setting('multimaster.proxy', true) = 'on' AND current_setting('session_replication_role') <> 'replica'$when$);
  END LOOP;
  -- ALTER TABLE would wait for prepared transactions, which can end only after the installation.
  WITH changed AS (
    UPDATE pg_trigger t SET tgqual = model.tgqual, tgenabled = 'A' FROM pg_trigger model
    WHERE model.tgrelid = 'multimaster.model'::regclass AND t.tgfoid = model.tgfoid
      AND (t.tgenabled <> 'A' OR t.tgqual::text <> model.tgqual::text) AND t.oid <> model.oid
    RETURNING t.tgrelid)
  UPDATE pg_class c SET relhastriggers = true FROM changed WHERE c.oid = changed.tgrelid;
  DROP TABLE multimaster.model;
END
$do$;

-- ==== SESSION_STATE: install
CREATE OR REPLACE FUNCTION multimaster.tell_session(names text[], of_user boolean, path name[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF current_setting('multimaster.checksums', true) <> '' THEN PERFORM multimaster.tell_checksums(); END IF;
  IF names IS NULL THEN
    -- In a migration the schema is always new, and most transactions write no rows.
    IF NOT EXISTS (
      SELECT FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.relation >= 16384
        AND NOT EXISTS (SELECT FROM pg_class c WHERE c.oid = l.relation AND c.relnamespace = 'multimaster'::regnamespace OFFSET 0)
    ) THEN RETURN NULL; END IF;
    SELECT d.names, d.of_user INTO names, of_user FROM (
WITH expression (content, is_generated) AS MATERIALIZED (
  SELECT e.content, e.is_generated FROM (
  SELECT pg_catalog.hashtidextended(k.ctid, (k.tableoid::pg_catalog.int8 << 32) | k.xmin::pg_catalog.text::pg_catalog.int8) AS version, k.conbin::pg_catalog.text AS content, false AS is_generated FROM pg_catalog.pg_constraint k
    WHERE k.contype = 'c' AND k.oid >= 16384 AND k.connamespace <> ALL (SELECT n.oid FROM pg_catalog.pg_namespace n WHERE n.nspname = 'multimaster')
  UNION ALL
  SELECT pg_catalog.hashtidextended(d.ctid, (d.tableoid::pg_catalog.int8 << 32) | d.xmin::pg_catalog.text::pg_catalog.int8), d.adbin::pg_catalog.text, true FROM pg_catalog.pg_attrdef d
    WHERE (SELECT a.attgenerated <> '' FROM pg_catalog.pg_attribute a WHERE a.attrelid = d.adrelid AND a.attnum = d.adnum)
  UNION ALL
  SELECT pg_catalog.hashtidextended(i.ctid, (i.tableoid::pg_catalog.int8 << 32) | i.xmin::pg_catalog.text::pg_catalog.int8), pg_catalog.concat(i.indexprs::pg_catalog.text, i.indpred::pg_catalog.text), false FROM pg_catalog.pg_index i
    WHERE i.indexrelid >= 16384 AND (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL)
  UNION ALL
  SELECT pg_catalog.hashtidextended(p.ctid, (p.tableoid::pg_catalog.int8 << 32) | p.xmin::pg_catalog.text::pg_catalog.int8), p.partexprs::pg_catalog.text, false FROM pg_catalog.pg_partitioned_table p WHERE p.partexprs IS NOT NULL) e WHERE true
), dependent (content) AS MATERIALIZED (
  SELECT e.content FROM expression e WHERE e.content ~ '\{SQLVALUEFUNCTION :op ([0-25-9]|1\d) '
    OR e.content ~ '\{COERCEVIAIO |:(funcid|opfuncid) (2003|2004) ' AND EXISTS (
    SELECT FROM pg_catalog.regexp_matches(e.content, ':(?:[a-z_]*type(?:id)?|typeId) (\d+)', 'g') m
    JOIN pg_catalog.pg_type a ON a.oid = m[1]::pg_catalog.oid
    JOIN pg_catalog.pg_type t ON t.oid = CASE WHEN a.typcategory = 'A' THEN a.typelem ELSE a.oid END
    JOIN pg_catalog.pg_proc o ON o.oid = t.typoutput JOIN pg_catalog.pg_proc i ON i.oid = t.typinput
    WHERE t.typtype <> 'e' AND (t.oid = 'pg_catalog.bytea'::pg_catalog.regtype OR o.provolatile <> 'i' OR i.provolatile <> 'i' AND t.typtype <> 'd')
  ) OR EXISTS (
    SELECT FROM pg_catalog.regexp_matches(e.content, ':(?:funcid|opfuncid) (\d+)', 'g') m
    JOIN pg_catalog.pg_proc p ON p.oid = m[1]::pg_catalog.oid JOIN pg_catalog.pg_language l ON l.oid = p.prolang
    WHERE p.provolatile <> 'i' AND p.oid NOT IN (2003, 2004, 1299, 2647, 2648, 2649) OR l.lanname NOT IN ('c', 'internal') AND p.oid >= 16384
  )
  UNION ALL
  -- Their checksums are told with the session, whatever the function's language.
  SELECT g.content FROM expression g WHERE CASE WHEN g.is_generated THEN EXISTS (
    SELECT FROM pg_catalog.regexp_matches(g.content::pg_catalog.text, ':(?:op)?funcid ([0-9]{5,})', 'g') m
    WHERE (SELECT p.oid >= 16384 AND p.probin IS NULL FROM pg_catalog.pg_proc p WHERE p.oid = m[1]::pg_catalog.oid)) END
), body (content, tree) AS MATERIALIZED (
  SELECT p.prosrc, p.prosqlbody::pg_catalog.text FROM pg_catalog.pg_proc p
    JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace JOIN pg_catalog.pg_language l ON l.oid = p.prolang
    WHERE p.oid >= 16384 AND n.nspname NOT IN ('multimaster', 'information_schema') AND l.lanname NOT IN ('c', 'internal')
      AND NOT (n.nspname = 'pg_catalog' AND p.proname ~ '^pg_(notify$|logical_emit_message)')
      AND EXISTS (SELECT FROM dependent)
), tree (content) AS (
  SELECT content FROM dependent UNION ALL SELECT b.tree FROM body b WHERE b.tree IS NOT NULL
), name (setting) AS (
  SELECT (SELECT pg_catalog.string_agg(pg_catalog.chr(b.code::pg_catalog.int4), '' ORDER BY b.n)
      FROM pg_catalog.regexp_split_to_table(pg_catalog.btrim(m[1]), ' ') WITH ORDINALITY b (code, n)
      WHERE b.n > 4 AND b.code::pg_catalog.int4 BETWEEN 33 AND 126)
    FROM tree t, pg_catalog.regexp_matches(t.content, ':consttype 25 [^{}]*:constvalue \d+ \[([-\d ]+)\]', 'g') m
    WHERE t.content ~ ':funcid (2077|3294) '
  UNION
  SELECT m[1] FROM body b, pg_catalog.regexp_matches(b.content, 'current_setting\s*\(\s*''([^'']+)''', 'gi') m
)
SELECT CASE WHEN EXISTS (SELECT FROM dependent) THEN
    ARRAY(SELECT pg_catalog.lower(n.setting) FROM name n WHERE n.setting ~ '^[A-Za-z_][\w$.]*$' ORDER BY 1) END AS names,
  EXISTS (SELECT FROM tree t WHERE t.content ~ '\{SQLVALUEFUNCTION :op (9|10|11|12) ')
    OR EXISTS (SELECT FROM body b WHERE b.content ~* '\m(current_user|session_user|current_role|user)\M') AS of_user) d;
    IF names IS NULL THEN RETURN NULL; END IF;
  END IF;
  PERFORM set_config('multimaster.session_told',
    json_build_object('names', names, 'of_user', of_user, 'path', path)::text, true);
  PERFORM pg_logical_emit_message(true, 'pgmm:session', multimaster.to_utf8(json_build_object(
    'settings', (
      SELECT json_object_agg(s.name, current_setting(s.name, true))
      FROM (
        SELECT unnest('{DateStyle,IntervalStyle,TimeZone,bytea_output,xmlbinary,lc_numeric,lc_time,default_text_search_config,transform_null_equals,application_name}'::text[])
        UNION SELECT n FROM unnest(names) given, lower(given COLLATE "C") n
        WHERE n LIKE '%.%' AND n NOT LIKE 'multimaster.%'
      ) s (name)
      WHERE current_setting(s.name, true) IS NOT NULL
    ),
    'path', (SELECT coalesce(string_agg(quote_ident(p.schema), ', ' ORDER BY p.n), '') FROM unnest(path) WITH ORDINALITY p (schema, n)
      -- Searched first where it is not named, so that replay's own statements mean the same.
      WHERE p.schema <> 'pg_catalog' AND p.schema NOT LIKE 'pg\_temp%'),
    'writer', coalesce(nullif(current_setting('role'), 'none')::name, session_user),
    'role', CASE WHEN of_user THEN coalesce(nullif(current_setting('role'), 'none')::name, session_user) END,
    'sessionRole', CASE WHEN of_user THEN session_user END
  )::text));
  RETURN NULL;
END
$function$;

-- ==== PINNED_SETTINGS: install
DO $do$
DECLARE
  own regprocedure;
BEGIN
  FOR own IN
    SELECT p.oid FROM pg_proc p WHERE p.pronamespace = 'multimaster'::regnamespace AND p.prokind = 'f'
      AND p.proconfig IS NOT NULL AND p.proname !~ '^(refresh_|run_as)'
  LOOP
    EXECUTE format('ALTER FUNCTION %s SET jit = off SET standard_conforming_strings = on SET quote_all_identifiers = off SET plpgsql.extra_errors = none', own);
  END LOOP;
END
$do$;

-- ==== OWN_PRIVILEGES: install
DO $do$
DECLARE
  grantees text := concat_ws(', ', 'PUBLIC', (
    SELECT string_agg(DISTINCT x.grantee::regrole::text, ', ') FROM (
      SELECT n.nspowner, n.nspacl FROM pg_namespace n WHERE n.nspname = 'multimaster'
      UNION ALL SELECT c.relowner, c.relacl FROM pg_class c WHERE c.relnamespace = 'multimaster'::regnamespace
      UNION ALL SELECT p.proowner, p.proacl FROM pg_proc p WHERE p.pronamespace = 'multimaster'::regnamespace
    ) o (owner, privileges), aclexplode(o.privileges) x WHERE x.grantee NOT IN (0, o.owner)));
  objects text;
BEGIN
  FOREACH objects IN ARRAY ARRAY['SCHEMA', 'ALL TABLES IN SCHEMA', 'ALL ROUTINES IN SCHEMA'] LOOP
    EXECUTE format('REVOKE ALL ON %s multimaster FROM %s CASCADE', objects, grantees);
  END LOOP;
END
$do$;

-- ALTER TABLE would wait for prepared transactions that have used a table, and those can end only after the installation.
UPDATE pg_class SET relrowsecurity = true
WHERE relnamespace = 'multimaster'::regnamespace AND relkind = 'r' AND NOT relrowsecurity;

-- ==== SCHEMA: grants
GRANT USAGE ON SCHEMA multimaster TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.switch_triggers(text) TO PUBLIC;

-- ==== ENCODINGS: grants
-- Sessions call these under the client's role.
GRANT EXECUTE ON FUNCTION multimaster.exact_utf8(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.to_utf8(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.from_utf8(bytea) TO PUBLIC;

-- ==== OWN_ROWS: grants
-- Functions that run as the session's role, or as a table's owner, call these.
GRANT EXECUTE ON FUNCTION multimaster.future_xid() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.is_own_row(xid, oid, tid) TO PUBLIC;

-- ==== MESSAGES: grants
-- Every session calls this for schema statements and at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.emit_message(text, bytea) TO PUBLIC;

-- ==== SEQUENCE_BLOCKS: grants
-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.claim_values(integer[], oid[]) TO PUBLIC;

-- ==== SEQUENCE_BOUNDS: grants
-- A client's session calls this before a schema statement.
GRANT EXECUTE ON FUNCTION multimaster.ready_for_bounds(regclass, text) TO PUBLIC;

-- ==== SEQUENCE_DUMP: grants
-- The session of pg_dump calls this.
GRANT EXECUTE ON FUNCTION multimaster.dumped_position(oid, bigint, boolean) TO PUBLIC;

-- ==== CATALOG_WRITES: grants
-- Every session calls these at COMMIT and around a schema statement.
GRANT EXECUTE ON FUNCTION multimaster.explain_locks(regclass[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.note_catalog_locks() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_catalog_writes() TO PUBLIC;

-- ==== RUN_AS: grants
-- run_as() calls these after it has changed the role.
GRANT EXECUTE ON FUNCTION multimaster.run_as_is_sealed(name) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.run_as_inside() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.run_as_key(integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.run_as_enter(name, oid) TO PUBLIC;

-- ==== GENERATED_COLUMNS: grants
-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.tell_checksums() TO PUBLIC;

-- ==== OWN_TRIGGERS: grants
-- The event trigger calls these as the statement's role.
GRANT EXECUTE ON FUNCTION multimaster.show_own_triggers(regclass) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.hide_own_triggers() TO PUBLIC;

-- ==== RENAMED_ROLES: grants
-- Every session that changes the schema calls these.
GRANT EXECUTE ON FUNCTION multimaster.note_roles(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_renamed_roles() TO PUBLIC;

-- ==== DDL: grants
GRANT EXECUTE ON FUNCTION multimaster.passing_functions() TO PUBLIC;

-- ==== SUBSCRIPTIONS: grants
GRANT EXECUTE ON FUNCTION multimaster.take_subscription_everywhere(name) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.is_enabled(oid, boolean) TO PUBLIC;

-- ==== REACHED_SOURCE: grants
GRANT EXECUTE ON FUNCTION multimaster.reached_source(name) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_releasing(name[]) TO PUBLIC;

-- ==== MADE_TABLES: grants
GRANT EXECUTE ON FUNCTION multimaster.settle_new_tables() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.tell_new_tables() TO PUBLIC;

-- ==== OUTCOME: grants
-- Applications call these, answers() through the others.
GRANT EXECUTE ON FUNCTION multimaster.answers() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.outcome(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.current_gid() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.in_doubt() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.token() TO PUBLIC;

-- ==== LARGE_OBJECTS: grants
GRANT EXECUTE ON FUNCTION multimaster.tell_large_objects() TO PUBLIC;

-- ==== SHARED_OBJECTS: grants
-- The session that ends the transaction calls this.
GRANT EXECUTE ON FUNCTION multimaster.tell_shared_objects(text, text) TO PUBLIC;

-- ==== OWNERS: grants
GRANT EXECUTE ON FUNCTION multimaster.note_owners() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.owners_changed() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.tell_owners() TO PUBLIC;

-- ==== CLUSTERED_INDEXES: grants
GRANT EXECUTE ON FUNCTION multimaster.send_clustered_indexes() TO PUBLIC;

-- ==== CLUSTER_VIEWS: grants
GRANT SELECT ON multimaster.nodes TO PUBLIC;
GRANT SELECT ON multimaster.transactions TO PUBLIC;
GRANT SELECT ON multimaster.lease TO PUBLIC;
GRANT SELECT ON multimaster.table_waits TO PUBLIC;
GRANT SELECT ON multimaster.conflicts TO PUBLIC;
GRANT SELECT ON multimaster.events TO PUBLIC;
GRANT SELECT ON multimaster.settings TO PUBLIC;

-- ==== GATE: grants
GRANT EXECUTE ON FUNCTION multimaster.ask_proxy(int, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.serve_proxy(int, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.close_gate() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.keep_default_mode(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.set_gate(int, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.claim_locks(int) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.procedures_named(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.copy_procedure(oid, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.drop_copied_procedures() TO PUBLIC;

-- ==== KEPT_CURSORS: grants
GRANT EXECUTE ON FUNCTION multimaster.pending_cursors() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.create_cursor_table(int, oid[], int[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.drop_cursor_table(int) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fetch_all(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.keep_cursor(refcursor, boolean, int, text) TO PUBLIC;

-- ==== USER_EVENT_TRIGGERS: grants
GRANT EXECUTE ON FUNCTION multimaster.event_trigger_for(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changed_event_triggers() TO PUBLIC;

-- ==== TWO_PHASE: grants
GRANT EXECUTE ON FUNCTION multimaster.parking_obstacle(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_parking(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.ready_to_park(text, integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.unclaimed_sequences() TO PUBLIC;

-- ==== LAST_LOOK: grants
-- Any session may call this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.look_last(boolean) TO PUBLIC;

-- ==== LATE_LOCKS: grants
GRANT EXECUTE ON FUNCTION multimaster.record_advisory_locks() TO PUBLIC;

-- ==== EARLY_TRIGGERS: grants
GRANT EXECUTE ON FUNCTION multimaster.deferrable_constraints() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.deferred_events(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changed_user_rows() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_caused(text, jsonb, numeric) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_listed(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_deferred() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.defers_locks(name[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.fire_locking_triggers(name[]) TO PUBLIC;

-- ==== OWN_ACCESS: grants
-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.refuse_lockout() TO PUBLIC;

-- ==== ROW_SIZE: grants
-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.refuse_long_rows(bigint, bigint) TO PUBLIC;

-- ==== LOCKED_TYPES: grants
-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.refuse_locked_types() TO PUBLIC;

-- ==== SCHEMA_DIGEST: grants
GRANT EXECUTE ON FUNCTION multimaster.tell_digest() TO PUBLIC;

-- ==== UNSEEN_CHANGES: grants
-- Every session calls these at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.shared_rows() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changed_shared_objects(bigint) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.unseen_change(bigint) TO PUBLIC;

-- ==== HELD: grants
GRANT EXECUTE ON FUNCTION multimaster.held_mark(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.expect_own_kind() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.ready_to_hold() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.hold(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.take_origin(text, pg_lsn, float8, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.release_origin(xid8) TO PUBLIC;

-- ==== WRITTEN: grants
-- Every session calls these at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.written(text, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.probe(text, boolean, oid[]) TO PUBLIC;

-- ==== REFRESH: grants
GRANT EXECUTE ON FUNCTION multimaster.refresh_concurrently(regclass, text) TO PUBLIC;

-- ==== MOVE_ALL: grants
GRANT EXECUTE ON FUNCTION multimaster.move_all(text, text, text, text[], boolean) TO PUBLIC;

-- ==== JOBS: grants
GRANT EXECUTE ON PROCEDURE multimaster.await_job(text, boolean) TO PUBLIC;

-- ==== LISTENING: grants
GRANT EXECUTE ON FUNCTION multimaster.due_listening() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.note_listening(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.reset_all_but_listening() TO PUBLIC;

-- ==== PERFORM: grants
GRANT EXECUTE ON PROCEDURE multimaster.perform(boolean) TO PUBLIC;
GRANT EXECUTE ON PROCEDURE multimaster.perform_counted(boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.execute_nested(text) TO PUBLIC;

-- ==== CHANGE_STREAMS: grants
GRANT EXECUTE ON FUNCTION multimaster.plan_stream(name, text[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.filter_change(name, text[], bytea, bytea[], boolean, boolean) TO PUBLIC;

-- ==== TEMPORARY_TABLES: grants
GRANT EXECUTE ON FUNCTION multimaster.open_temporary_schema() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.enter_temporary_schema() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.leave_temporary_schema() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.has_other_kind(regclass[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.note_filled(boolean, bigint) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.vacuums_without_workers(regclass) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.create_temporary_table(text, text, text, text, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.create_temporary_sequence(text, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.create_temporary_view(text, text, text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.has_own_temporary() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.has_temporary_parent() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.open_view_workshop(text, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.close_view_workshop(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.refuse_mixed(oid) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.has_pending_triggers() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.changes_only_temporary() TO PUBLIC;

-- ==== ON_COMMIT: grants
GRANT EXECUTE ON FUNCTION multimaster.set_on_commit(regclass, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.apply_on_commit(boolean) TO PUBLIC;

-- ==== TEMPORARY_FUNCTIONS: grants
GRANT EXECUTE ON FUNCTION multimaster.create_temporary_function(text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.drop_temporary_function(text, text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.remove_temporary_function(oid) TO PUBLIC;

-- ==== SESSION_STATE: grants
-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.tell_session(text[], boolean, name[]) TO PUBLIC;
