-- How the proxy's functions read and alter a user's table. Planning any query of a table runs the functions in its
-- indexes and statistics, so the query runs as the owner (run-as.sql) unless the table has no such code
-- (user-code.sql). A role of null stands for the proxy's own.

-- @install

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
  {{raise_changed}}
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
  IF NOT may_be_proxy THEN {{lock_unplanned}} END IF;
  IF to_regclass(locked) IS DISTINCT FROM relation THEN {{raise_changed}} END IF;
  IF may_be_proxy THEN RETURN multimaster.role_for(relation); END IF;
  RETURN multimaster.owner_of(relation);
END
$function$;

-- Returns a query by which the owner reads these columns of every row of the relation, whose alias is "t". If
-- privileges or row security prevent that, the query reads a new view of the proxy's, which the caller must drop or
-- roll back.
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
  {{begin_rolled_back}}
    owner := multimaster.role_to_read(relation);
    IF NOT (SELECT jsonb_object_agg(a.attname, a.atttypid) @> types FROM pg_attribute a WHERE a.attrelid = relation)
    THEN
      owner := multimaster.owner_of(relation);
    END IF;
    answer := multimaster.ask_owner(owner, relation, columns, question);
    {{end_rolled_back}}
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
  {{lock_unplanned}}
  {{begin_rolled_back}}
    BEGIN
      LOCK TABLE multimaster.schema_names IN ROW SHARE MODE NOWAIT;
    EXCEPTION WHEN lock_not_available THEN
      is_name_locked := false;
    END;
    IF is_name_locked THEN
      locked := relation;
      {{lock_unplanned}}
      IF to_regclass(locked) IS DISTINCT FROM relation THEN {{raise_changed}} END IF;
      EXECUTE format('SELECT last_value, log_cnt, is_called FROM %s', locked) INTO last_value, log_cnt, is_called;
    END IF;
    {{end_rolled_back}}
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
  written := {{written_rows}};
  PERFORM multimaster.run_as(role, ARRAY[statement], session_role => session_role);
  IF written @> {{written_rows}} THEN RETURN; END IF;
  RAISE EXCEPTION 'a function of an index, a constraint or a domain cannot write rows during this schema change'
    USING ERRCODE = 'feature_not_supported';
END
$function$;

-- @define begin_rolled_back
-- PL/pgSQL: runs the statements up to end_rolled_back, and rolls back everything but the variables that they have
-- assigned.
DECLARE
  is_done boolean := false;
BEGIN

-- @define end_rolled_back
is_done := true;
  RAISE SQLSTATE 'PGMM5';
EXCEPTION WHEN SQLSTATE 'PGMM5' THEN
  IF NOT is_done THEN RAISE; END IF;
END;

-- @define raise_changed
RAISE EXCEPTION 'could not serialize access due to a concurrent change of relation %', relation
  USING ERRCODE = 'serialization_failure';

-- @define lock_unplanned
-- LOCK refuses materialized views and sequences. PostgreSQL locks what an unused query names, but does not plan it.
EXECUTE format('WITH unused AS (SELECT FROM ONLY %s) SELECT', locked);

-- @define written_rows
-- How many rows the backend has written in each user's table that it has locked for writing, and that still exists.
ARRAY(
  SELECT concat(l.relation, n.counts)
  FROM pg_locks l, LATERAL (SELECT ARRAY[pg_stat_get_xact_tuples_inserted(l.relation),
    pg_stat_get_xact_tuples_updated(l.relation), pg_stat_get_xact_tuples_deleted(l.relation)]) n (counts)
  WHERE l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.relation >= 16384
    AND 0 < ANY (n.counts) AND l.relation::regclass::text !~ '^([0-9]+$|(pg_toast|multimaster)[.])')
