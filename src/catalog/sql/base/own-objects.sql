-- Protects the proxy's objects by making them members of extension plpgsql. PostgreSQL then refuses to drop them, even
-- for a superuser or with CASCADE, and pg_dump omits them. ALTER EXTENSION cannot add a publication, so the proxy adds
-- its publication by inserting a row into pg_depend.
--
-- PostgreSQL still allows members of an extension to be altered. An event trigger refuses that for the proxy's objects,
-- and a trigger on each of the proxy's tables protects the rows.

-- @install

CREATE OR REPLACE FUNCTION multimaster.refuse_own(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RAISE EXCEPTION 'cannot execute % on an object of pgmm', tag USING ERRCODE = 'insufficient_privilege',
    DETAIL = 'Schema multimaster, its event triggers and publication "pgmm" are the proxy''s own, on every node.',
    HINT = 'Leave it out of the statement.';
END
$function$;

-- Revokes the privileges that a GRANT has added to the proxy's objects. Returns false if there were none.
CREATE OR REPLACE FUNCTION multimaster.revoke_added_privileges() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_quietly(format('REVOKE %s ON %s %s FROM %s', added.privilege_type,
    CASE u.catalog WHEN 'pg_namespace'::regclass THEN 'SCHEMA'
      WHEN 'pg_proc'::regclass THEN 'ROUTINE' ELSE 'TABLE' END,
    string_agg(i.identity, ', '), CASE added.grantee WHEN 0 THEN 'PUBLIC' ELSE added.grantee::regrole::text END))
  FROM ({{unattached_objects}}) u, pg_identify_object(u.catalog, u.object, 0) i, LATERAL (
    SELECT x.grantee, x.privilege_type FROM aclexplode(u.now) x
    EXCEPT SELECT x.grantee, x.privilege_type FROM aclexplode(u.before) x
  ) added
  WHERE u.is_member GROUP BY u.catalog, added.grantee, added.privilege_type;
  RETURN FOUND;
END
$function$;

-- Refuses a schema statement that has changed one of the proxy's objects.
CREATE OR REPLACE FUNCTION multimaster.on_own_check() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  IF current_setting('multimaster.quiet', true) = 'on' THEN RETURN; END IF;
  IF to_regnamespace('multimaster') IS NULL THEN
    RAISE EXCEPTION 'cannot rename schema multimaster, which belongs to pgmm' USING ERRCODE = 'insufficient_privilege';
  END IF;
  -- This repeats the body of is_active(), because the statement being checked may have replaced that function.
  IF NOT EXISTS (
    SELECT FROM multimaster.installation i, pg_control_system() c WHERE i.system_identifier = c.system_identifier
  ) THEN
    RETURN;
  END IF;
  IF EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c
    WHERE c.object_identity ~ '(^| on )multimaster\.'
      OR EXISTS (SELECT FROM pg_depend d
        WHERE d.classid = c.classid AND d.objid = c.objid AND {{is_membership}} OFFSET 0)
  ) THEN
    PERFORM multimaster.refuse_own(tg_tag);
  END IF;
  -- These commands do not report which objects they changed, so all of the proxy's objects are checked.
  IF tg_tag NOT IN ('GRANT', 'REVOKE', 'REASSIGN OWNED', 'DROP OWNED', 'ALTER EXTENSION') THEN RETURN; END IF;
  IF NOT EXISTS ({{unattached_objects}}) THEN RETURN; END IF;
  -- Scripts grant privileges in every schema that is not PostgreSQL's own.
  IF tg_tag = 'GRANT' AND multimaster.revoke_added_privileges() THEN
    RAISE WARNING 'no privileges were granted for the objects of pgmm' USING ERRCODE = '01007';
    PERFORM multimaster.run_on_others(multimaster.call_statement('revoke_added_privileges', '{}'));
  END IF;
  IF EXISTS ({{unattached_objects}}) THEN PERFORM multimaster.refuse_own(tg_tag); END IF;
END
$function$;

-- Refuses DROP EXTENSION plpgsql before it runs. The statement would also drop the event triggers, so no trigger could
-- refuse it afterwards.
CREATE OR REPLACE FUNCTION multimaster.on_own_start() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lc_messages = 'C' AS $function$
DECLARE
  context text;
BEGIN
  IF tg_tag <> 'DROP EXTENSION' THEN RETURN; END IF;
  GET DIAGNOSTICS context = PG_CONTEXT;
  IF current_query_here() || E'\n' || context ~* '\mdrop\s+extension\M[^;]*\mplpgsql\M' THEN
    RAISE EXCEPTION 'cannot drop extension plpgsql because other objects depend on it'
      USING ERRCODE = 'dependent_objects_still_exist',
        DETAIL = 'The functions of schema multimaster are written in it.';
  END IF;
END
$function$;

-- Refuses a write to one of the proxy's tables, unless the call stack shows that a function of the proxy made it.
CREATE OR REPLACE FUNCTION multimaster.on_own_rows() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  messages text := current_setting('lc_messages');
  context text;
BEGIN
  IF NOT {{has_superuser_privileges}} THEN
    RAISE insufficient_privilege USING MESSAGE = format('permission denied for table %s', tg_table_name);
  END IF;
  -- The pattern below needs the call stack in English. Only a superuser can set lc_messages, so this must come after
  -- the privilege check above.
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
    EXECUTE format(
      'CREATE TRIGGER multimaster_own BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s FOR EACH STATEMENT '
      'WHEN (%s) EXECUTE FUNCTION multimaster.on_own_rows()', own, $when${{needs_check}}$when$);
  END LOOP;
  -- Triggers from an earlier installation may have an outdated WHEN condition. Copy the current one from the trigger
  -- just created on the scratch table "model", and set the triggers to ENABLE ALWAYS. The catalog is updated directly,
  -- because ALTER TABLE would wait for prepared transactions, which can finish only after the installation.
  WITH changed AS (
    UPDATE pg_trigger t SET tgqual = model.tgqual, tgenabled = 'A' FROM pg_trigger model
    WHERE model.tgrelid = 'multimaster.model'::regclass AND t.tgfoid = model.tgfoid
      AND (t.tgenabled <> 'A' OR t.tgqual::text <> model.tgqual::text) AND t.oid <> model.oid
    RETURNING t.tgrelid)
  UPDATE pg_class c SET relhastriggers = true FROM changed WHERE c.oid = changed.tgrelid;
  DROP TABLE multimaster.model;
END
$do$;

-- @define owning_extension
-- The OID of the extension that the proxy's objects are added to. That extension is plpgsql, because every database has
-- it and pg_dump omits it.
(SELECT x.oid FROM pg_catalog.pg_extension x WHERE x.extname = 'plpgsql')

-- @define in_own_schema(catalog)
-- An array of a catalog's objects in schema multimaster. Only pg_depend has an index that finds objects by schema.
ARRAY(SELECT s.objid FROM (
  SELECT x.classid, x.objid FROM pg_catalog.pg_depend x
  WHERE x.refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass
    AND x.refobjid = pg_catalog.to_regnamespace('multimaster') OFFSET 0
) s WHERE s.classid = 'pg_catalog.{{catalog}}'::pg_catalog.regclass)

-- @define own_objects
SELECT 'pg_catalog.pg_namespace'::pg_catalog.regclass AS catalog, n.oid AS object, n.nspacl AS privileges,
  pg_catalog.acldefault('n', n.nspowner) AS defaults
FROM pg_catalog.pg_namespace n WHERE n.nspname = 'multimaster'
UNION ALL
SELECT 'pg_catalog.pg_class', c.oid, c.relacl,
  pg_catalog.acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", c.relowner)
FROM pg_catalog.pg_class c WHERE c.oid = ANY ({{in_own_schema(pg_class)}}) AND c.relkind IN ('r', 'v', 'S')
UNION ALL
SELECT 'pg_catalog.pg_proc', p.oid, p.proacl, pg_catalog.acldefault('f', p.proowner)
FROM pg_catalog.pg_proc p WHERE p.oid = ANY ({{in_own_schema(pg_proc)}})
UNION ALL
SELECT 'pg_catalog.pg_event_trigger', e.oid, NULL, NULL FROM pg_catalog.pg_event_trigger e
WHERE e.evtname IN ({{TRIGGER_NAMES}})
UNION ALL
SELECT 'pg_catalog.pg_publication', p.oid, NULL, NULL FROM pg_catalog.pg_publication p WHERE p.pubname = 'pgmm'

-- @define is_membership
d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass AND d.refobjid = {{owning_extension}} AND d.deptype = 'e'

-- @define unattached_objects
-- The proxy's objects that must be added to extension plpgsql, so that pg_dump omits them. These include objects whose
-- privileges have changed since they were last added, because pg_dump would dump that change.
SELECT o.catalog, o.object, m.is_member, p.now, p.before FROM ({{own_objects}}) o
  CROSS JOIN LATERAL (SELECT EXISTS (
    SELECT FROM pg_catalog.pg_depend d WHERE d.classid = o.catalog AND d.objid = o.object AND {{is_membership}}
  )) m (is_member)
  LEFT JOIN pg_catalog.pg_init_privs i ON i.classoid = o.catalog AND i.objoid = o.object AND i.objsubid = 0
  CROSS JOIN LATERAL (SELECT coalesce(o.privileges, o.defaults), coalesce(i.initprivs, o.defaults)) p (now, before)
  WHERE NOT m.is_member OR NOT (p.now::text[] @> p.before::text[] AND p.now::text[] <@ p.before::text[])

-- @define has_superuser_privileges
-- Whether the current role has the privileges of the bootstrap superuser, as every superuser has.
pg_has_role(10::oid, 'USAGE')

-- @define needs_check
-- Whether a write to one of the proxy's tables must be checked by on_own_rows(). True for an ordinary role, and for a
-- client's session outside replica mode. Row security could not replace this check, because it does not stop a role
-- with pg_write_all_data and BYPASSRLS.
NOT {{has_superuser_privileges}}
  OR current_setting('multimaster.proxy', true) = 'on' AND current_setting('session_replication_role') <> 'replica'

-- @export attach_own_objects
-- Adds the proxy's objects to extension plpgsql, which protects them from DROP and hides them from pg_dump. An object
-- whose privileges have changed is removed and added again, which records the new privileges in pg_init_privs.
DO $do$
DECLARE
  one record;
BEGIN
  FOR one IN SELECT u.*, i.type, i.identity FROM (
  {{unattached_objects}}) u, pg_catalog.pg_identify_object(u.catalog, u.object, 0) i LOOP
    IF one.type = 'publication' THEN
      INSERT INTO pg_catalog.pg_depend (classid, objid, objsubid, refclassid, refobjid, refobjsubid, deptype)
      VALUES (one.catalog, one.object, 0, 'pg_catalog.pg_extension'::pg_catalog.regclass, {{owning_extension}}, 0, 'e');
    ELSE
      IF one.is_member THEN
        EXECUTE pg_catalog.format('ALTER EXTENSION plpgsql DROP %s %s', one.type, one.identity);
      END IF;
      EXECUTE pg_catalog.format('ALTER EXTENSION plpgsql ADD %s %s', one.type, one.identity);
    END IF;
  END LOOP;
END
$do$;

-- @export detach_own_objects(with_relations)
-- Removes the proxy's objects from extension plpgsql, so that they can be dropped. Removing a relation waits for the
-- transactions that have locked it.
DO $do$
DECLARE
  one record;
BEGIN
  FOR one IN
    SELECT d.classid, d.objid, i.type, i.identity FROM ({{own_objects}}) o
    JOIN pg_catalog.pg_depend d ON d.classid = o.catalog AND d.objid = o.object AND {{is_membership}},
      pg_catalog.pg_identify_object(d.classid, d.objid, 0) i
    WHERE {{with_relations}} OR d.classid <> 'pg_catalog.pg_class'::pg_catalog.regclass
  LOOP
    IF one.type = 'publication' THEN
      DELETE FROM pg_catalog.pg_depend d WHERE d.classid = one.classid AND d.objid = one.objid AND {{is_membership}};
    ELSE
      EXECUTE pg_catalog.format('ALTER EXTENSION plpgsql DROP %s %s', one.type, one.identity);
    END IF;
  END LOOP;
END
$do$;
