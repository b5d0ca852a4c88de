-- Runs statements as an ordinary role. Parsing, planning or running a statement about a user's object can call that
-- user's functions, so the proxy does all three through `run_as` or `ask_as`.
--
-- SET ROLE is not enough, because a function can reset it. SECURITY DEFINER is not enough either, because a function
-- can leave a setting, a prepared statement or a deferred trigger behind for its caller. PostgreSQL prevents all of
-- that in a _security-restricted operation_, and the cheapest one is `brin_summarize_range()`: it evaluates the index
-- expression as the table's owner, restores all settings, and releases its locks at once. PostgreSQL's manual does not
-- promise this behavior, so `check_run_as` tests it at each start.
--
-- The role therefore gets a helper table, called "role table" in names. The role owns this one-row table, which has a
-- BRIN index whose expression runs the statements. The table has the relkind of a TOAST table and no entry in
-- `pg_shdepend`. It thus appears in no dump or list of tables, its owner cannot alter or lock it, and it does not
-- prevent DROP ROLE.
--
-- Two connections must not use a helper table at the same time. The parameter `slot` names a pool of helper tables that
-- are kept for reuse; it is unrelated to replication slots. If connections share a pool, a transaction reserves a free
-- table or adds one. Without a pool, a table is created for one call, which takes some milliseconds.
--
-- The functions whose names begin with `run_as` do not get the fixed settings of base/pinned-settings.sql, because the
-- statements need the caller's settings.
--
-- `ask_as` raises and catches SQLSTATE PGMM3 to roll back its subtransaction.

-- @install

CREATE OR REPLACE FUNCTION multimaster.run_as_is_sealed(role name) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN coalesce(current_setting('multimaster.run_as', true) = {{run_as_seal(role)}}, false);
END
$function$;

-- Executes the statements given to run_as(), inside PostgreSQL's security-restricted operation. The statements arrive
-- in one cursor and the results are returned in another. A setting could not carry the results, because the operation
-- restores all settings when it ends.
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
  -- An index expression calls this function, so CREATE INDEX, VACUUM and REINDEX also get here. Only a call that
  -- run_as() has authorized may continue.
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
  -- OPEN fails if the role's code has already opened a cursor of this name. That failure is intended. Otherwise the
  -- caller would fetch from the role's cursor, and the role's query would run with the caller's privileges.
  OPEN results FOR SELECT counts, answer;
END
$function$;

-- The function in the index expression of run_as()'s helper tables. PostgreSQL calls it as the table's owner. It is
-- declared IMMUTABLE only because an index requires that.
CREATE OR REPLACE FUNCTION multimaster.run_as_key(key integer) RETURNS integer
LANGUAGE plpgsql IMMUTABLE AS $function$
BEGIN
  PERFORM multimaster.run_as_inside();
  RETURN key;
END
$function$;

-- Runs the statements of run_as() as the role, by making PostgreSQL evaluate the expression of a BRIN index on the
-- role's helper table. Returns false if nothing ran because the table is empty, as an unlogged table is after a crash.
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

-- Revokes all privileges on a relation that the proxy has created. Default privileges may have granted some.
CREATE OR REPLACE FUNCTION multimaster.revoke_all(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.execute_quietly(format('REVOKE ALL ON %s FROM %s', relation,
    string_agg(DISTINCT CASE x.grantee WHEN 0 THEN 'PUBLIC' ELSE x.grantee::regrole::text END, ', ')))
  FROM pg_class c, aclexplode(c.relacl) x WHERE c.oid = relation AND x.grantee <> c.relowner HAVING count(*) > 0;
END
$function$;

-- Creates the helper table through which run_as() runs statements as the role, and returns the table's index. "slot"
-- names the pool in which the table is kept for reuse. Also drops the tables in that pool whose owner no longer exists.
--
-- The table's name has a random part. Otherwise it could collide with a table that a prepared transaction has created
-- for the same pool and role.
CREATE OR REPLACE FUNCTION multimaster.create_role_table(role oid, slot text) RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET default_tablespace = '' AS $function$
DECLARE
  name text := format('role %s %s %s', coalesce(slot, 'once'), role, left(gen_random_uuid()::text, 8));
  relation text := format('multimaster.%I', name);
BEGIN
  PERFORM multimaster.drop_role_table(gone.oid) FROM (
    SELECT c.oid FROM {{role_tables('role ' || slot || ' ', 'role ' || slot || ' ~')}}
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

-- Finds a helper table for run_as() that no other transaction is using, and returns its index. "slot" names the pool of
-- tables to search. Creates a table if none is free.
CREATE OR REPLACE FUNCTION multimaster.run_as_index(role oid, slot text) RETURNS oid
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
SET {{REPORT_LOCKS}} = off AS $function$
DECLARE
  prefix text := 'role ' || slot || ' ' || role::text || ' ';
  relation oid;
  index oid;
BEGIN
  FOR relation IN SELECT c.oid FROM {{role_tables(prefix, prefix || '~')}}
  LOOP
    -- Each apply session and each subscription connection has its own pool of helper tables, named by "slot". Only the
    -- other pools are shared and need a lock.
    IF slot !~ '^(apply|subscription)' THEN
      -- An advisory lock reserves the table for this transaction. The first key is "pgmm" in ASCII.
      CONTINUE WHEN NOT pg_try_advisory_xact_lock(1885826413, relation::integer);
    END IF;
    -- The transaction that last reserved the table may have dropped it.
    SELECT i.indexrelid INTO index FROM pg_index i WHERE i.indrelid = relation;
    IF FOUND THEN RETURN index; END IF;
  END LOOP;
  RETURN multimaster.create_role_table(role, slot);
END
$function$;

-- Runs the statements and then the query "question" as the role. Returns the row count of each statement, and the first
-- value of the query. Do not trust these results, because the role's code can falsify them.
--
-- "slot" names a pool of reusable helper tables. A helper table is needed unless the role is a superuser.
--
-- "session_role", if given, becomes the session user during the call. Omit it inside a SECURITY DEFINER function, where
-- PostgreSQL does not allow changing the session user.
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
  is_superuser boolean := {{is_superuser(owner)}};
  nothing text;
BEGIN
  IF NOT is_superuser THEN index := multimaster.run_as_index(owner, slot); END IF;
  OPEN work FOR SELECT statements, question, path;
  nothing := set_config('multimaster.run_as',
    {{run_as_seal(CASE WHEN is_superuser AND session_role IS NULL THEN current_user ELSE role END)}}, true);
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
  -- This empty call makes run_as() create its reusable helper table now, so that the table survives the rollback below.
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

-- Fails unless this server restricts the code that run_as() runs. The test uses pg_monitor, but any role that is not a
-- superuser would do.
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

-- @grants

-- run_as() calls these after it has changed the role.
GRANT EXECUTE ON FUNCTION multimaster.run_as_is_sealed(name) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.run_as_inside() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.run_as_key(integer) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.run_as_enter(name, oid) TO PUBLIC;

-- @define run_as_seal(role)
-- A token that proves that run_as() has authorized a call as `role` in this transaction. It is a hash with a secret, so
-- a client cannot forge it. Any role may execute the helper functions of run_as(), so they require this token.
multimaster.seal_of(concat_ws(' ', 'run_as', {{role}}, pg_backend_pid(), extract(epoch FROM now())))

-- @define role_tables(from, to)
-- FROM and WHERE clauses that select run_as()'s helper tables, as `c`, with names between `from` and `to`.
pg_class c
  WHERE c.relname > ({{from}})::name AND c.relname < ({{to}})::name
    AND c.relnamespace = 'multimaster'::regnamespace AND c.relkind = 't'
