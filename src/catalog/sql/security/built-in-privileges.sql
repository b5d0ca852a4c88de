-- Keeps the privileges on a replaced built-in function in force (base/built-ins.sql). GRANT, REVOKE and dumps refer to
-- the function that has the built-in name, the _holder_. The functions with a suffix, its _relatives_, have the same
-- effect and are called with the caller's privileges, so they must have the same grantees.
--
-- pg_init_privs records what a relative was last given, so that pg_dump omits it. A difference from that record was
-- meant for the holder: it is older than the installation, or comes from a dump of 0.10.

-- @install

-- Passes the changes of the relatives' privileges on to the holders, and then gives each relative the grantees of its
-- holders. The setting keeps the event trigger from calling this again for the statements that it runs.
CREATE OR REPLACE FUNCTION multimaster.share_built_in_privileges() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET multimaster.sharing_privileges = on {{plan_by_key}}
AS $function$
DECLARE
  one record;
  holder regprocedure;
BEGIN
  FOR one IN {{changed_relatives}} LOOP
    -- A function that was just created has only the database's default privileges.
    CONTINUE WHEN one.is_public OR one.recorded IS NULL AND one.relative::oid >= 16384;
    FOREACH holder IN ARRAY one.holders LOOP
      {{set_grantees(holder, (
        WITH former AS ({{grantees_in(one.recorded, one.proowner)}}), present AS ({{grantees(one.relative)}})
        SELECT g.name, max(g.option) AS option FROM (
          SELECT * FROM ({{grantees(holder)}}) h
          WHERE h.name NOT IN (SELECT name FROM former EXCEPT SELECT name FROM present)
          UNION ALL (TABLE present EXCEPT TABLE former)
        ) g GROUP BY g.name), PERFORM multimaster.execute_quietly)}}
    END LOOP;
  END LOOP;
  FOR one IN {{built_in_relatives}} LOOP
    {{set_grantees(one.relative, (
      SELECT g.name, NULL AS option FROM unnest(one.holders) h (oid), LATERAL ({{grantees(h.oid)}}) g
      WHERE NOT one.is_public
      UNION SELECT 'PUBLIC', NULL WHERE one.is_public), PERFORM multimaster.execute_quietly)}}
  END LOOP;
  FOR one IN {{changed_relatives}} LOOP
    {{record_privileges(one.relative)}}
    PERFORM multimaster.explain_locks('{pg_init_privs}');
  END LOOP;
END
$function$;

-- A new wrapper starts without the database's default privileges, and then gets those of the built-in function.
DO $do$
DECLARE
  wrapper regprocedure;
BEGIN
  FOR wrapper IN SELECT string_to_table(current_setting('multimaster.new_wrappers', true), ';') LOOP
    {{set_grantees(wrapper, (SELECT 'PUBLIC' AS name, NULL AS option), EXECUTE)}}
  END LOOP;
  PERFORM set_config('multimaster.new_wrappers', '', true), multimaster.share_built_in_privileges();
END
$do$;

-- @define share_built_in_privileges
-- PL/pgSQL for an event trigger that also fires during replay.
IF tg_event = 'ddl_command_end' AND tg_tag IN ('GRANT', 'REVOKE', 'DROP OWNED') THEN
  IF (pg_stat_get_xact_tuples_updated('pg_proc'::regclass) > 0 OR current_setting('track_counts') <> 'on')
    AND current_setting('multimaster.sharing_privileges', true) IS DISTINCT FROM 'on'
  THEN
    PERFORM multimaster.share_built_in_privileges();
  END IF;
END IF;

-- @define built_in_relatives
-- Each relative with its holders. Three copies stay public, because the proxy calls them under every client's role.
-- They describe only the caller's own statement and transaction.
SELECT to_regprocedure(replace(f.holders[1], '(', suffix || '(')) AS relative, f.is_public,
  ARRAY(SELECT to_regprocedure(h) FROM unnest(f.holders) h) AS holders
FROM (VALUES
  (ARRAY['setval(regclass, bigint)'], '_here _forward _internal', false),
  (ARRAY['setval(regclass, bigint, boolean)'], '_here _forward _internal', false),
  (ARRAY['pg_notify(text, text)'], '_here _forward _internal', false),
  (ARRAY['pg_listening_channels()'], '_here', false),
  (ARRAY['pg_logical_slot_get_changes(name, pg_lsn, integer, text[])'], '_here', false),
  (ARRAY['pg_logical_slot_get_binary_changes(name, pg_lsn, integer, text[])'], '_here', false),
  (ARRAY['pg_logical_slot_peek_changes(name, pg_lsn, integer, text[])'], '_here', false),
  (ARRAY['pg_logical_slot_peek_binary_changes(name, pg_lsn, integer, text[])'], '_here', false),
  (ARRAY['pg_current_xact_id()', 'txid_current()'], '_here', false),
  (ARRAY['pg_current_snapshot()', 'txid_current_snapshot()'], '_here', false),
  (ARRAY['pg_xact_status(xid8)', 'txid_status(bigint)'], '_here', false),
  (ARRAY['inet_client_addr()'], '_here', false),
  (ARRAY['inet_client_port()'], '_here', false),
  (ARRAY['pg_is_in_recovery()'], '_here', false),
  (ARRAY['pg_current_xact_id_if_assigned()'], '_here', true),
  (ARRAY['statement_timestamp()'], '_here', true),
  (ARRAY['current_query()'], '_here', true)
) f (holders, suffixes, is_public), string_to_table(f.suffixes, ' ') suffix

-- @define changed_relatives
-- The relatives whose privileges are not as recorded.
SELECT r.*, f.proowner, f.recorded FROM ({{built_in_relatives}}) r, LATERAL (
  SELECT p.proowner, coalesce(p.proacl, acldefault('f', p.proowner)) AS present,
    (SELECT i.initprivs FROM {{initial_privileges(p.oid)}}) AS recorded
  FROM pg_proc p WHERE p.oid = r.relative OFFSET 0
) f WHERE f.present IS DISTINCT FROM f.recorded

-- @define note_new_wrapper(signature)
-- PL/pgSQL for the moment when a built-in function gives up its name.
PERFORM set_config('multimaster.new_wrappers',
  concat_ws(';', nullif(current_setting('multimaster.new_wrappers', true), ''), '{{signature}}'), true);

-- @define return_privileges(wrapper, original)
-- PL/pgSQL that gives a built-in function the privileges of its wrapper, before that is dropped. Without a record, the
-- installation is too old to have shared them.
DELETE FROM {{initial_privileges('{{original}}'::text::regprocedure)}};
IF FOUND THEN
  {{set_grantees('{{original}}'::text::regprocedure, ({{grantees('{{wrapper}}'::text::regprocedure)}}), EXECUTE)}}
END IF;

-- @define set_grantees(function, wanted, run)
-- A PL/pgSQL block after which a function has exactly the grantees of the subquery `wanted`, which has the columns of
-- grantees(). `run` executes a statement.
DECLARE
  wanted_grants text[] := ARRAY(SELECT concat_ws(' ', w.name, w.option) FROM {{wanted}} w);
  grantee_clause text;
BEGIN
  FOR grantee_clause IN
    SELECT g.name FROM ({{grantees({{function}})}}) g WHERE concat_ws(' ', g.name, g.option) <> ALL (wanted_grants)
  LOOP
    {{run}}(format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', {{function}}, grantee_clause));
  END LOOP;
  FOR grantee_clause IN
    SELECT unnest(wanted_grants) EXCEPT SELECT concat_ws(' ', g.name, g.option) FROM ({{grantees({{function}})}}) g
  LOOP
    {{run}}(format('GRANT EXECUTE ON FUNCTION %s TO %s', {{function}}, grantee_clause));
  END LOOP;
END;

-- @define grantees(oid)
-- The roles other than the owner that may execute a function.
SELECT e.* FROM pg_proc p, LATERAL ({{grantees_in(p.proacl, p.proowner)}}) e WHERE p.oid = {{oid}}

-- @define grantees_in(privileges, owner)
SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS name,
  CASE WHEN bool_or(a.is_grantable) THEN 'WITH GRANT OPTION' END AS option
FROM aclexplode(coalesce({{privileges}}, acldefault('f', {{owner}}))) a WHERE a.grantee <> {{owner}} GROUP BY a.grantee

-- @define record_privileges(function)
-- PL/pgSQL that records a function's privileges as its initial ones, so that pg_dump does not write them into dumps.
DELETE FROM {{initial_privileges({{function}})}};
INSERT INTO pg_init_privs (objoid, classoid, objsubid, privtype, initprivs)
SELECT p.oid, p.tableoid, 0, 'i', coalesce(p.proacl, acldefault('f', p.proowner))
FROM pg_proc p WHERE p.oid = {{function}};

-- @define initial_privileges(function)
pg_init_privs i WHERE i.classoid = 'pg_proc'::regclass AND i.objoid = {{function}}
