-- Functions that replay changes as an ordinary role, for tables whose use can run a user's code. The caller is
-- replication/apply/roles/role-pipeline.ts.

-- @install

-- Removes the schemas that "role" cannot trust from a search path. A schema is trusted if every role that can create
-- objects in it already has the privileges of "role".
CREATE OR REPLACE FUNCTION multimaster.trusted_path(role name, path text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $function$
BEGIN
  RETURN (
    SELECT string_agg(p.name[1], ', ' ORDER BY p.position)
    -- Matches a schema in the text of a search path, as quote_ident() writes it.
    FROM regexp_matches(path, '"(?:[^"]|"")*"|[^ ,]+', 'g') WITH ORDINALITY p (name, position)
    WHERE (
      SELECT bool_and(c.creator <> 0 AND pg_has_role(multimaster.true_owner(c.creator), role, 'USAGE'))
      FROM pg_namespace n, LATERAL (
        SELECT n.nspowner UNION ALL SELECT x.grantee FROM aclexplode(n.nspacl) x WHERE x.privilege_type = 'CREATE'
      ) c (creator)
      WHERE n.oid = to_regnamespace(p.name[1])));
END
$function$;

-- Whether the role has all of "privileges" on the table, and is not restricted by row security.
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

-- Runs statements on the tables of "owner", and returns their row counts. If "question" is given, it is a query for an
-- array of numbers, and that array is returned instead.
--
-- "writer" is the role of the client on the origin, and "path" is the client's search path.
--
-- - The statements run as the writer if it has "privileges" on "relation". The table's code, such as its constraints,
--   then runs as the writer too. That is safe only if a superuser owns the table, so the caller passes "relation" only
--   in that case.
-- - Otherwise they run as the owner, for example if the client wrote through a function or view. Schemas through which
--   the writer could gain the owner's privileges are then removed from the path.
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
    current_setting('{{SLOT}}'), session_role, concat(coalesce(nullif(path, ''), 'pg_catalog'), ', pg_temp'));
  -- run_as() restores the settings, but does not release advisory locks that the role's code has taken.
  nothing := pg_advisory_unlock_all();
  IF question IS NOT NULL THEN RETURN result.answer; END IF;
  nothing := set_config('multimaster.checksums', coalesce(result.answer, ''), true);
  RETURN result.counts;
END
$function$;

-- Creates a view through which an owner can read and write all rows of its table, even if it has revoked its own
-- privileges or forced row security.
CREATE OR REPLACE FUNCTION multimaster.create_owner_view(view text, relation regclass, owner name) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_quietly(format('CREATE VIEW %s AS SELECT t.ctid, t.tableoid, t.* FROM %s %s t', view,
    (SELECT CASE WHEN c.relkind <> 'p' THEN 'ONLY' END FROM pg_class c WHERE c.oid = relation), relation));
  PERFORM multimaster.execute_quietly(format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %I', view, owner));
END
$function$;

-- Disables the checks of a table's deferrable keys during replay, until fix_deferrable() is called. A replay as the
-- table's owner runs in a security-restricted operation, where PostgreSQL cannot defer a check.
--
-- Skipping the checks is safe. The origin's checks can only have missed concurrent transactions of other nodes, and the
-- table lock below conflicts with those transactions.
CREATE OR REPLACE FUNCTION multimaster.waive_keys(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  EXECUTE format('LOCK TABLE ONLY %s IN SHARE ROW EXCLUSIVE MODE', relation);
  PERFORM multimaster.execute_quietly(format('ALTER TABLE %s ENABLE TRIGGER %I', relation, t.tgname))
  FROM pg_trigger t
  WHERE t.tgrelid = relation AND t.tgenabled = 'A' AND t.tgisinternal AND t.tgfoid = 'unique_key_recheck'::regproc;
END
$function$;
