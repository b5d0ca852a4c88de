-- Lets the proxy's functions read and alter a user's table safely. Planning any query of a table can run the functions
-- in its indexes and statistics. The query therefore runs as the owner (run-as.sql), unless the table has no such code
-- (user-code.sql). In these functions, a null role means the proxy's own role.

-- @install

-- Returns the current pg_class row of a relation. Fails with 40001 if the transaction's snapshot does not show the
-- current version, as can happen under REPEATABLE READ.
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

-- Returns the owner of a relation, or null if the owner is a superuser. The caller must have locked the relation.
CREATE OR REPLACE FUNCTION multimaster.owner_of(relation regclass) RETURNS name
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner oid := (multimaster.current_class(relation)).relowner;
BEGIN
  IF {{is_superuser(owner)}} THEN RETURN NULL; END IF;
  RETURN pg_get_userbyid(owner);
END
$function$;

-- Returns the role under which to plan a query of the relation. That is the owner if planning may run user code. Null
-- means that the proxy's own role is safe. This holds only for a query that does not cast a value of a user-defined
-- type. Also locks the relation, and protects its name against renames.
--
-- Using the proxy's role requires ROW SHARE locks on the relation and on multimaster.schema_names. If they are not
-- available at once, the function returns the owner. Waiting could deadlock, because the session ahead in the lock
-- queue may be waiting for the transaction that needs this query.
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
    -- Without the lock on schema_names, the schema's owner could rename the schema, and put a view under the relation's
    -- old name. So the function waits for the lock, unless the schema's owner already has the privileges of the
    -- relation's owner.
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

-- Returns a query with which the owner can read "columns" from every row of the relation, whose alias is "t". If
-- privileges or row security would prevent that, the query reads a new view that the proxy owns. The caller must then
-- drop the view or roll back.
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
  -- Never create a view for a foreign table: reading through it would use the user mapping of the view's owner.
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

-- Runs the SELECT "question" as the owner, and returns its first value. The SELECT reads from a CTE named "source",
-- which has the given columns of the relation.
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

-- Runs the SELECT given in "question" on a relation, inside a client's transaction. Unlike ask_owner(), this chooses a
-- safe role itself, and releases its locks before it returns.
--
-- "types" maps column names to the type OIDs that the caller expects. If a type has changed meanwhile, the query could
-- call a user-defined cast, so it runs as the relation's owner.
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

-- Returns the state of a sequence. That requires a SELECT by name. The sequence's owner could rename a view to that
-- name, and the view's code would then run with the proxy's privileges. So the function first takes a lock that blocks
-- renames. If that lock is not available at once, ask_table() runs the query under a safe role.
CREATE OR REPLACE FUNCTION multimaster.read_sequence(
  relation regclass, OUT last_value bigint, OUT log_cnt bigint, OUT is_called boolean
) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked text := relation;
  is_name_locked boolean := true;
  answer text[];
BEGIN
  -- Lock the sequence outside the block below, so that the lock outlasts this call. That block is rolled back, which
  -- releases the locks taken in it.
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

-- Like execute_quietly(), but runs the statement as the role. Fails if a user's function writes rows during the
-- statement, because those writes would skip triggers and foreign key checks.
CREATE OR REPLACE FUNCTION multimaster.execute_quietly_as(role name, statement text, session_role name DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
SET session_replication_role = replica SET multimaster.quiet = on {{plan_by_default}} AS $function$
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
-- Begins a PL/pgSQL block that end_rolled_back ends. The block's subtransaction is always rolled back, so only its
-- assignments to variables remain.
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
-- Takes ACCESS SHARE on the relation named in the variable `locked`. LOCK TABLE refuses materialized views and
-- sequences, so this uses an unreferenced CTE. PostgreSQL locks its relation but does not plan it, so no user code
-- runs.
EXECUTE format('WITH unused AS (SELECT FROM ONLY %s) SELECT', locked);

-- @define written_rows
-- An array with the backend's counts of inserted, updated and deleted rows. It has an element for each user table that
-- the backend has locked for writing and changed, and that still exists.
ARRAY(
  SELECT concat(l.relation, n.counts)
  FROM pg_locks l, LATERAL (SELECT ARRAY[pg_stat_get_xact_tuples_inserted(l.relation),
    pg_stat_get_xact_tuples_updated(l.relation), pg_stat_get_xact_tuples_deleted(l.relation)]) n (counts)
  WHERE 0 < ANY (n.counts) AND {{is_written_table}})

-- @define is_written_table
-- Whether the row `l` of pg_locks is this backend's lock for writing a user's relation that still exists.
CASE WHEN l.pid = pg_backend_pid() AND l.locktype = 'relation' AND l.mode = 'RowExclusiveLock' AND l.relation >= 16384
  THEN l.relation::regclass::text !~ '^([0-9]+$|(pg_toast|multimaster)[.])' END
