-- Replicates the changes that a function or DO block makes to roles, memberships, settings, comments on shared objects,
-- and privileges on databases and parameters. No event trigger fires for these. So the `tell_*` functions read the
-- resulting catalog rows, and send statements that reproduce them (`run_on_others`). They run before the next schema
-- statement, which may name a new role, and at the end of the transaction.
--
-- The parameter `known` is the result of shared_objects() on another connection, which still sees the catalogs without
-- this transaction's changes. It is needed to find renamed and dropped objects. If it is null, only new and changed
-- objects are sent.

-- @install

-- Lists the shared objects. The proxy calls this on another connection, to get the state before a client's changes.
CREATE OR REPLACE FUNCTION multimaster.shared_objects() RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT jsonb_build_object(
    'roles', (SELECT jsonb_object_agg(a.oid, a.rolname) FROM pg_authid a),
    'event triggers', (SELECT coalesce(jsonb_object_agg(e.oid, e.evtname), '{}') FROM pg_event_trigger e),
    'members', (SELECT coalesce(jsonb_agg(jsonb_build_array(m.roleid, m.member, m.grantor)), '[]')
      FROM pg_auth_members m),
    'settings', (SELECT coalesce(jsonb_agg(jsonb_build_array(s.setdatabase, s.setrole)), '[]')
      FROM pg_db_role_setting s),
    'comments', (SELECT coalesce(jsonb_agg(jsonb_build_array(d.classoid, d.objoid)), '[]') FROM pg_shdescription d),
    'parameters', (SELECT coalesce(jsonb_agg(p.parname), '[]') FROM pg_parameter_acl p),
    'databases', (SELECT jsonb_object_agg(d.oid, to_jsonb(d) - '{datacl,datfrozenxid,datminmxid}'::text[])
      FROM pg_database d)
  )
$function$;

-- Returns the attributes of a role in the syntax of ALTER ROLE.
CREATE OR REPLACE FUNCTION multimaster.describe_role(role pg_authid) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET datestyle = ISO AS $function$
  SELECT concat_ws(' ',
    CASE WHEN role.rolsuper THEN 'SUPERUSER' ELSE 'NOSUPERUSER' END,
    CASE WHEN role.rolinherit THEN 'INHERIT' ELSE 'NOINHERIT' END,
    CASE WHEN role.rolcreaterole THEN 'CREATEROLE' ELSE 'NOCREATEROLE' END,
    CASE WHEN role.rolcreatedb THEN 'CREATEDB' ELSE 'NOCREATEDB' END,
    CASE WHEN role.rolcanlogin THEN 'LOGIN' ELSE 'NOLOGIN' END,
    CASE WHEN role.rolreplication THEN 'REPLICATION' ELSE 'NOREPLICATION' END,
    CASE WHEN role.rolbypassrls THEN 'BYPASSRLS' ELSE 'NOBYPASSRLS' END, 'CONNECTION LIMIT ' || role.rolconnlimit,
    'PASSWORD ' || quote_nullable(role.rolpassword), 'VALID UNTIL ' || quote_literal(role.rolvaliduntil))
$function$;

-- Returns `known` in the middle of a client's statement, by asking the proxy. Returns null, which saves that request,
-- if the transaction has renamed and dropped no role.
CREATE OR REPLACE FUNCTION multimaster.committed_shared_objects() RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  reply jsonb;
BEGIN
  IF NOT {{is_client}} OR NOT ({{may_have_deleted(pg_authid)}} OR {{may_have_deleted(pg_parameter_acl)}}
    OR pg_stat_get_xact_tuples_updated('pg_authid'::regclass) > 0)
  THEN RETURN NULL; END IF;
  reply := multimaster.send_activity_request('{"action": "shared objects"}');
  IF reply ? 'error' THEN
    RAISE object_not_in_prerequisite_state USING MESSAGE = 'could not read the roles and databases of this server',
      DETAIL = reply #>> '{error,message}', HINT = 'Retry the transaction.';
  END IF;
  RETURN reply ->> 'rows';
END
$function$;

-- Sends the renamed, created and altered roles to the other nodes. A dropped role is only renamed, which frees its
-- name. It may have objects and privileges there until the other changes are sent, and tell_dropped_roles() follows.
CREATE OR REPLACE FUNCTION multimaster.tell_roles(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told jsonb := {{told_roles}};
  role pg_authid;
  before text;
  holder oid;
BEGIN
  FOR holder IN {{dropped_roles}} LOOP
    before := {{name_on_others(holder)}};
    CONTINUE WHEN before IS NULL OR before = '';
    {{set_aside(holder, before)}}
  END LOOP;
  FOR role IN
    SELECT a.* FROM pg_authid a WHERE {{is_own_row(a)}} ORDER BY {{name_on_others(a.oid)}} IS NULL, a.oid
  LOOP
    before := {{name_on_others(role.oid)}};
    IF before <> role.rolname THEN
      -- On the other nodes, a role that is renamed later may still have the new name.
      SELECT a.oid INTO holder FROM pg_authid a WHERE {{name_on_others(a.oid)}} = role.rolname AND {{is_own_row(a)}};
      IF FOUND THEN
        {{set_aside(holder, role.rolname)}}
      END IF;
      PERFORM multimaster.run_on_others(format('ALTER ROLE %I RENAME TO %I', before, role.rolname));
    ELSE
      PERFORM multimaster.run_on_others(format('DO %L', format(
        'BEGIN IF pg_catalog.to_regrole(%L) IS NULL THEN CREATE ROLE %I; END IF; END', quote_ident(role.rolname),
        role.rolname)));
    END IF;
    PERFORM multimaster.run_on_others(format('ALTER ROLE %I %s', role.rolname, multimaster.describe_role(role)));
    told := told || jsonb_build_object(role.oid::text, role.rolname);
  END LOOP;
  PERFORM multimaster.set_sealed('told_roles', transaction_timestamp(), told::text);
END
$function$;

-- Sends the DROP of the roles that tell_roles() has set aside. Within one statement, their order does not matter.
CREATE OR REPLACE FUNCTION multimaster.tell_dropped_roles() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  told jsonb := {{told_roles}};
  gone text := (
    SELECT string_agg(quote_ident(nullif(told ->> d.objid::text, '')), ', ') FROM ({{dropped_roles}}) d);
BEGIN
  IF gone IS NULL THEN RETURN; END IF;
  PERFORM multimaster.run_on_others('DROP ROLE IF EXISTS ' || gone), multimaster.record_sent_roles();
END
$function$;

-- Records that the other nodes have received all changes of roles so far, so that no drop or rename is sent twice.
CREATE OR REPLACE FUNCTION multimaster.record_sent_roles() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.set_sealed('told_roles', transaction_timestamp(),
    ({{told_roles}} || jsonb_object_agg(r.oid, r.name))::text)
  FROM (
    SELECT a.oid, a.rolname::text FROM pg_authid a WHERE {{is_own_row(a)}}
    UNION ALL SELECT d.objid, '' FROM ({{dropped_roles}}) d
  ) r (oid, name) HAVING count(*) > 0;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.end_role_statement() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  {{require_proxy(end_role_statement)}}
  PERFORM multimaster.record_sent_roles();
END
$function$;

-- Sends the revoked and granted role memberships to the other nodes.
CREATE OR REPLACE FUNCTION multimaster.tell_members(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  one record;
BEGIN
  IF {{may_have_deleted(pg_auth_members)}} THEN
    PERFORM multimaster.run_on_others(format('REVOKE %I FROM %I GRANTED BY %I', r.rolname, m.rolname, g.rolname))
    FROM jsonb_array_elements(known -> 'members') k
      JOIN pg_authid r ON r.oid = (k ->> 0)::oid JOIN pg_authid m ON m.oid = (k ->> 1)::oid
      JOIN pg_authid g ON g.oid = (k ->> 2)::oid
    WHERE NOT EXISTS (SELECT FROM pg_auth_members a WHERE a.roleid = r.oid AND a.member = m.oid AND a.grantor = g.oid);
  END IF;
  FOR one IN
    SELECT format('%I', r.rolname) AS role, format('%I', m.rolname) AS member,
      format('%I', g.rolname) AS grantor, a.admin_option AS admin,
      -- The INHERIT and SET options exist from PostgreSQL 16 on. An older server must refuse those that differ from the
      -- defaults, and a newer one also needs the defaults, because the membership may have had other options.
      'INHERIT ' || (to_jsonb(a) ->> 'inherit_option') || ', SET ' || (to_jsonb(a) ->> 'set_option') AS all_options,
      (SELECT string_agg(o.key || ' ' || o.value, ', ') FROM jsonb_each_text(to_jsonb(a)) o
        WHERE o.key = 'inherit_option' AND o.value::boolean <> m.rolinherit
          OR o.key = 'set_option' AND NOT o.value::boolean) AS options
    FROM pg_auth_members a JOIN pg_authid r ON r.oid = a.roleid JOIN pg_authid m ON m.oid = a.member
    JOIN pg_authid g ON g.oid = a.grantor
    WHERE {{is_own_row(a)}} ORDER BY a.ctid
  LOOP
    IF NOT one.admin THEN
      PERFORM multimaster.run_on_others(
        format('REVOKE ADMIN OPTION FOR %s FROM %s GRANTED BY %s', one.role, one.member, one.grantor));
    END IF;
    PERFORM multimaster.run_on_others(format('GRANT %s TO %s%s GRANTED BY %s', one.role, one.member,
      ' WITH ' || nullif(concat_ws(', ', CASE WHEN one.admin THEN 'ADMIN OPTION' END,
        replace(one.options, '_option', '')), ''), one.grantor));
    CONTINUE WHEN one.all_options IS NULL;
    PERFORM multimaster.run_on_others(format('DO %L', format(
      'BEGIN IF pg_catalog.current_setting(%L)::int >= 160000 THEN GRANT %s TO %s WITH %s GRANTED BY %s; END IF; END',
      'server_version_num', one.role, one.member, one.all_options, one.grantor)));
  END LOOP;
END
$function$;

-- Sends the effects of ALTER ROLE ... SET and ALTER DATABASE ... SET. The other nodes write pg_db_role_setting
-- directly, because those statements do not accept a list value, such as a search_path, in its stored form.
CREATE OR REPLACE FUNCTION multimaster.tell_settings(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  one record;
BEGIN
  FOR one IN
    SELECT CASE k.database WHEN 0 THEN '0'
      ELSE format('(SELECT oid FROM pg_catalog.pg_database WHERE datname = %L)', d.datname) END AS database,
      CASE k.role WHEN 0 THEN '0'
        ELSE format('(SELECT oid FROM pg_catalog.pg_authid WHERE rolname = %L)', a.rolname) END AS role,
        s.setconfig AS settings
    FROM (
      SELECT (k ->> 0)::oid, (k ->> 1)::oid FROM jsonb_array_elements(known -> 'settings') k
      WHERE {{may_have_deleted(pg_db_role_setting)}}
      UNION SELECT s.setdatabase, s.setrole FROM pg_db_role_setting s WHERE {{is_own_row(s)}}
    ) k (database, role)
    LEFT JOIN pg_db_role_setting s ON s.setdatabase = k.database AND s.setrole = k.role
    LEFT JOIN pg_database d ON d.oid = k.database LEFT JOIN pg_authid a ON a.oid = k.role
    WHERE (k.database = 0 OR d.oid IS NOT NULL) AND (k.role = 0 OR a.oid IS NOT NULL)
      AND (s.setconfig IS NULL OR {{is_own_row(s)}})
  LOOP
    PERFORM multimaster.run_on_others(
      format('DELETE FROM pg_catalog.pg_db_role_setting WHERE setdatabase = %s AND setrole = %s',
        one.database, one.role));
    IF one.settings IS NOT NULL THEN
      PERFORM multimaster.run_on_others(
        format('INSERT INTO pg_catalog.pg_db_role_setting VALUES (%s, %s, %L)', one.database, one.role, one.settings));
    END IF;
  END LOOP;
END
$function$;

-- Sends the changed and removed comments on shared objects to the other nodes.
CREATE OR REPLACE FUNCTION multimaster.tell_comments(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.run_on_others(format('COMMENT ON %s %s IS %L', upper(i.type), i.identity, d.description)) FROM (
    SELECT (k ->> 0)::oid, (k ->> 1)::oid FROM jsonb_array_elements(known -> 'comments') k
    WHERE {{may_have_deleted(pg_shdescription)}}
    UNION SELECT d.classoid, d.objoid FROM pg_shdescription d WHERE {{is_own_row(d)}}
  ) k (class, object) LEFT JOIN pg_shdescription d ON d.classoid = k.class AND d.objoid = k.object,
    pg_identify_object(k.class, k.object, 0) i
  WHERE i.identity IS NOT NULL AND (d.description IS NULL OR {{is_own_row(d)}});
END
$function$;

-- Sends statements that rebuild the ACL of each database and parameter that the transaction has changed.
CREATE OR REPLACE FUNCTION multimaster.tell_database_privileges(known jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  one record;
BEGIN
  FOR one IN
    SELECT a.target, a.acl FROM ({{shared_acls}}) a WHERE {{is_own_row(a)}}
    -- A parameter's row is deleted with its last privilege.
    UNION ALL SELECT format('PARAMETER %I', k), NULL FROM jsonb_array_elements_text(known -> 'parameters') k
    WHERE {{may_have_deleted(pg_parameter_acl)}} AND NOT EXISTS (SELECT FROM pg_parameter_acl p WHERE p.parname = k)
  LOOP
    PERFORM multimaster.run_on_others(multimaster.acl_statement(one.target, one.acl));
  END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.grantee_name(grantee oid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT CASE grantee WHEN 0 THEN 'PUBLIC'
    ELSE (SELECT quote_ident(a.rolname) FROM pg_authid a WHERE a.oid = grantee) END
$function$;

-- Returns a statement that gives `object`, such as `DATABASE app`, the privileges `acl` on any node. The owner becomes
-- the grantor, unless the node has this ACL already.
CREATE OR REPLACE FUNCTION multimaster.acl_statement(object text, acl aclitem[]) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT format('DO %L', concat(format('DECLARE object text := %L; wanted text := %L; ', object, acl), $block$
      present aclitem[] := (SELECT a.acl FROM ({{shared_acls}}) a WHERE a.target = object);
      grantee oid;
    BEGIN
      IF present::text = wanted THEN RETURN; END IF;
      FOR grantee IN SELECT DISTINCT x.grantee FROM aclexplode(present) x WHERE {{is_granted}} LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE', object,
          CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END);
      END LOOP;
    $block$, string_agg(g.statement, ' ' ORDER BY g.position), ' END'))
  FROM (
    -- Each privilege is granted once, however many grantors it has, and in the order of the ACL.
    SELECT min(x.ordinality), format('GRANT %s ON %s TO %s%s;', x.privilege_type, object,
      multimaster.grantee_name(x.grantee), CASE WHEN x.is_grantable THEN ' WITH GRANT OPTION' END)
    FROM aclexplode(acl) WITH ORDINALITY x WHERE {{is_granted}} GROUP BY x.grantee, x.privilege_type, x.is_grantable
  ) g (position, statement)
$function$;

-- Sends all changes of shared objects to the other nodes. "objects" is the result of shared_objects(), and "seal" is a
-- signature that proves that it comes from the proxy. The proof is needed because any role may call this function, and
-- the other nodes run the resulting statements as a superuser. Without arguments, the call is from an event trigger.
CREATE OR REPLACE FUNCTION multimaster.tell_shared_objects(objects text DEFAULT NULL, seal text DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known jsonb := objects::jsonb;
  may_have_deleted boolean := {{may_have_deleted(pg_auth_members)}} OR {{may_have_deleted(pg_db_role_setting)}}
    OR {{may_have_deleted(pg_shdescription)}} OR {{may_have_deleted(pg_parameter_acl)}};
BEGIN
  IF seal IS DISTINCT FROM multimaster.seal_of(objects) THEN
    RAISE EXCEPTION 'the changes of roles or databases differ from those that the proxy has found'
      USING ERRCODE = 'insufficient_privilege';
  END IF;
  IF objects IS NULL THEN
    IF current_setting('track_counts') = 'on'
      AND multimaster.get_sealed('told_rows', transaction_timestamp()) = {{SHARED_ROWS}}::text
    THEN RETURN; END IF;
    known := multimaster.committed_shared_objects();
  END IF;
  -- Refuse the changes that cannot be replicated. Under REPEATABLE READ and SERIALIZABLE, those include deletions,
  -- which cannot be identified reliably. A row counts as deleted if another connection sees it ("known") and this
  -- transaction does not. But that is also true of a row that was inserted after this transaction's snapshot.
  IF current_setting('transaction_isolation') <> 'read committed' AND may_have_deleted
    OR objects IS NOT NULL AND EXISTS (
      SELECT FROM pg_database d WHERE {{is_own_row(d)}} AND NOT to_jsonb(d) @> (known -> 'databases' -> d.oid::text))
    OR EXISTS (SELECT FROM (
      SELECT tableoid, ctid, xmin FROM pg_tablespace UNION ALL SELECT tableoid, ctid, xmin FROM pg_shseclabel
    ) r WHERE {{is_own_row(r)}})
  THEN
    RAISE EXCEPTION 'databases and other objects of the whole server cannot be changed inside a function, '
      'a DO block or another statement'
      USING ERRCODE = '0A000', HINT = 'Send ALTER DATABASE, ALTER TABLESPACE and similar statements separately.';
  END IF;
  -- The functions below would omit or misname a role that was created or renamed after the snapshot.
  IF {{keeps_snapshot}} AND EXISTS (
    SELECT FROM (
      SELECT unnest(ARRAY[m.roleid, m.member, m.grantor]) FROM pg_auth_members m WHERE {{is_own_row(m)}}
      UNION SELECT s.setrole FROM pg_db_role_setting s WHERE {{is_own_row(s)}}
      UNION SELECT (aclexplode(a.acl)).grantee FROM ({{shared_acls}}) a WHERE {{is_own_row(a)}}
    ) r (oid)
    WHERE r.oid <> 0 AND ARRAY(SELECT a.rolname FROM pg_authid a WHERE a.oid = r.oid) <> ARRAY[pg_get_userbyid(r.oid)]
  ) THEN
    RAISE serialization_failure USING MESSAGE = 'could not serialize access due to a concurrent change of a role',
      HINT = 'The transaction might succeed if retried.';
  END IF;
  PERFORM multimaster.tell_roles(known), multimaster.tell_members(known), multimaster.tell_settings(known),
    multimaster.tell_comments(known), multimaster.tell_database_privileges(known);
  IF may_have_deleted THEN PERFORM multimaster.send_remaining_rows(); END IF;
  PERFORM multimaster.tell_event_triggers(known), multimaster.explain_writes(NULL, '{pg_authid, pg_auth_members,
    pg_db_role_setting, pg_database, pg_shdescription, pg_shseclabel, pg_event_trigger, pg_depend, pg_description,
    pg_seclabel, pg_parameter_acl}');
  -- The session calls shared_rows() next, after which a REASSIGN OWNED would count as sent.
  IF objects IS NOT NULL THEN PERFORM multimaster.tell_owners(); END IF;
  -- The flush keeps the counts of this transaction from being taken for those of the next.
  PERFORM multimaster.tell_dropped_roles(), pg_stat_force_next_flush(),
    multimaster.set_sealed('told_rows', transaction_timestamp(), {{SHARED_ROWS}}::text);
END
$function$;

-- @grants

-- A client's session calls this at the end of a transaction.
GRANT EXECUTE ON FUNCTION multimaster.tell_shared_objects(text, text) TO PUBLIC;
-- It calls this after a statement of its own that has changed roles.
GRANT EXECUTE ON FUNCTION multimaster.end_role_statement() TO PUBLIC;

-- @define told_roles
-- Maps a role's OID to the name under which this transaction has last sent it, or to an empty string if it has sent the
-- role's DROP. A client cannot forge the setting.
coalesce(nullif(multimaster.get_sealed('told_roles', transaction_timestamp()), ''), '{}')::jsonb

-- @define name_on_others(oid)
coalesce(told ->> {{oid}}::text, known -> 'roles' ->> {{oid}}::text)

-- @define set_aside(oid, name)
-- PL/pgSQL that gives a role an unused name on the other nodes.
told := told || jsonb_build_object({{oid}}::text, 'pgmm_' || gen_random_uuid());
PERFORM multimaster.run_on_others(format('DO %L', format(
  'BEGIN IF pg_catalog.to_regrole(%L) IS NOT NULL THEN ALTER ROLE %I RENAME TO %I; END IF; END',
  quote_ident({{name}}), {{name}}, told ->> {{oid}}::text)));

-- @define dropped_roles
-- A query for the roles that the transaction has dropped. DROP ROLE holds a lock until the transaction ends.
SELECT l.objid FROM pg_locks l
WHERE l.pid = pg_backend_pid() AND l.locktype = 'object' AND l.classid = 'pg_authid'::regclass
  AND l.mode = 'AccessExclusiveLock' AND NOT EXISTS (SELECT FROM pg_authid a WHERE a.oid = l.objid)

-- @define shared_acls
-- A query for the privileges on databases and parameters. `target` is the object as GRANT names it.
SELECT d.tableoid, d.ctid, d.xmin, format('DATABASE %I', d.datname) AS target,
  coalesce(d.datacl, acldefault('d', d.datdba)) AS acl FROM pg_database d
UNION ALL SELECT p.tableoid, p.ctid, p.xmin, format('PARAMETER %I', p.parname), p.paracl FROM pg_parameter_acl p

-- @define is_granted
-- Whether privilege `x` on `object` must be rebuilt. The bootstrap superuser has those on parameters by default, and
-- its name depends on the server.
(x.grantee <> 10 OR object !~ '^PARAMETER')

-- @define may_have_deleted(catalog)
(pg_stat_get_xact_tuples_deleted('{{catalog}}'::regclass) > 0 OR current_setting('track_counts') <> 'on')
