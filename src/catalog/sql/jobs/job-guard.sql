-- Keeps jobs from running user code with the proxy's privileges. CREATE INDEX CONCURRENTLY and DETACH PARTITION
-- CONCURRENTLY cannot run through security/run-as.sql. If they called a user's function outside PostgreSQL's own
-- security-restricted operation, that function could reset the session user to the proxy's superuser. A job therefore
-- runs these statements only if they call no such function.
--
-- Which functions are called depends on the objects that the statement's names resolve to. A _job guard_ lists those
-- names, and an event trigger checks them in the statement's own transaction, before parse analysis. The trigger locks
-- the objects and their catalog rows, so no other session can rename or change them between the check and their use.

-- @install

-- Locks a relation and its catalog rows, so that the qualified `name` refers to it until the transaction ends. After
-- locking, the name is checked twice: against the locked rows, and with to_regclass(). The second check goes through
-- the catalog caches, as the job's statement will.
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

-- Locks a table that `role` must own, so that `name` keeps referring to it. Ownership is checked before locking, so
-- that the role cannot lock another role's table, and again afterwards, because the owner may have changed.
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

-- True if parsing a constant of this type cannot run an ordinary role's code, even after the owner alters the type.
-- False for a domain, because the owner can add a constraint that calls a function. Also false for a composite type,
-- because the owner can add an attribute of such a domain.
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

-- Returns the relations that DETACH PARTITION uses, with the lock mode for each. `is_queried` is true for relations
-- that the statement queries to check a foreign key. Tables whose foreign keys reference the partition need SHARE mode.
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

-- Raises an error if DETACH PARTITION could run user code. The statement can do so when it simplifies partition keys
-- and the partition's CHECK constraints, and when it searches for referencing rows.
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
    {{relation_expressions}} OFFSET 0) e (tree) WHERE multimaster.is_user_expression(e.tree))));
    RAISE feature_not_supported USING
      MESSAGE = format('DETACH PARTITION CONCURRENTLY is not supported with the functions of table %s', relation),
      DETAIL = 'The statement evaluates partition keys and CHECK constraints, and queries tables with foreign keys.',
      HINT = 'Run the statement without CONCURRENTLY.';
  END LOOP;
END
$function$;

-- Records that an index build is about to begin. The new index may call a user's function, so replay assumes from now
-- on that writing to the table can run user code (has_user_code). The no-op update of pg_class makes every session
-- replan its statements on the table.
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

-- Called by an event trigger before a job's statement. Locks the objects listed in the setting multimaster.job_guard,
-- and raises an error if they could make the statement run user code. Any role can change the setting, so it is ignored
-- unless it begins with a valid signature.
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
  IF left(setting, 64) <> {{job_guard_seal(substr(setting, 65))}} THEN RETURN; END IF;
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
  -- Lock the relations that the detach uses, one at a time. List them again after each lock, because a table can gain
  -- partitions until it is locked.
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

-- @define job_guard_seal(guard)
multimaster.seal_of(concat_ws(' ', 'job guard', pg_backend_pid(), {{guard}}))

-- @export set_job_guard
-- Stores and signs the names of the objects that a job's statement will use, given as JSON in $1. check_job_guard()
-- locks and checks these objects when the statement starts.
SELECT set_config('multimaster.job_guard', {{job_guard_seal($1::text)}} || $1::text, false)
