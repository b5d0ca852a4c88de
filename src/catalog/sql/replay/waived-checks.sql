-- Lets replay write rows that passed their CHECK constraints on the origin but fail them on this node. An example is
-- `CHECK (expires > now())` on a node that catches up a day later.
--
-- Updating a constraint's row in pg_constraint would lock the row until the commit, and block replays that have to
-- commit first. So the constraints are hidden behind copies:
--
-- - waive_checks() inserts a copy of each CHECK constraint. If the original might fail, the copy is `CHECK (true)`.
-- - PostgreSQL then loads only the copies. Their names sort first, and it stops after pg_class.relchecks constraints
--   (CheckConstraintFetch in relcache.c).
-- - restore_checks() deletes the copies in the same transaction, so no other transaction sees them.
--
-- Each copy is briefly marked as a foreign key. Only then does writing its row invalidate the table's relcache entry
-- (inval.c).

-- @install

CREATE OR REPLACE FUNCTION multimaster.waive_checks(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  -- Type pg_node_tree accepts no text input, so the tree of the constant true is copied from a column default.
  always_true pg_node_tree := (SELECT d.adbin FROM pg_attrdef d
    WHERE d.adrelid = 'multimaster.job_count'::regclass AND pg_get_expr(d.adbin, 0) = 'true');
  one pg_constraint;
BEGIN
  EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', relation);
  -- The copies inserted below give the table more constraints than pg_class.relchecks says. This setting keeps
  -- PostgreSQL from logging a warning about that.
  PERFORM set_config('log_min_messages', 'error', true);
  FOR one IN SELECT * FROM pg_constraint k WHERE k.conrelid = relation AND k.contype = 'c' LOOP
    IF (SELECT {{may_be_violated}} FROM pg_constraint k WHERE k.oid = one.oid) THEN one.conbin := always_true; END IF;
    one.oid := pg_nextoid('pg_constraint', 'oid', 'pg_constraint_oid_index');
    one.conname := chr(1) || 'pgmm ' || one.oid;
    one.contype := 'f';
    INSERT INTO pg_constraint VALUES (one.*);
  END LOOP;
  UPDATE pg_constraint k SET contype = 'c' WHERE {{is_substitute_constraint}};
  -- A column whose NOT NULL constraint is NOT VALID can contain old nulls. A replay has to write such nulls only when
  -- it receives all rows of a rewritten table. In that case the replay already holds ACCESS EXCLUSIVE on the table, so
  -- this update causes no additional waits.
  UPDATE pg_attribute a SET attnotnull = false WHERE {{may_be_null}} AND EXISTS (
    SELECT FROM pg_locks l
    WHERE l.pid = pg_backend_pid() AND l.relation = waive_checks.relation AND l.mode = 'AccessExclusiveLock');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.restore_checks(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  UPDATE pg_constraint k SET contype = 'f' WHERE {{is_substitute_constraint}};
  DELETE FROM pg_constraint k WHERE {{is_substitute_constraint}};
  UPDATE pg_attribute a SET attnotnull = true WHERE NOT a.attnotnull AND {{may_be_null}};
END
$function$;

-- Disables the domain constraints that existing values may violate, by changing their contype until
-- restore_domain_checks(). Their catalog rows stay locked until the commit. The method of waive_checks() would avoid
-- those locks, but does not work for domains, because PostgreSQL always loads all of a domain's constraints.
CREATE OR REPLACE FUNCTION multimaster.waive_domain_checks() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_constraint k SET contype = 't' WHERE k.contypid >= 16384 AND k.contype = 'c' AND {{may_be_violated}}
$function$;

CREATE OR REPLACE FUNCTION multimaster.restore_domain_checks() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_constraint k SET contype = 'c' WHERE k.contypid >= 16384 AND k.contype = 't'
$function$;

-- @define may_be_violated
-- Whether existing rows may violate constraint `k`: it is NOT VALID, or its result may depend on more than the row.
(NOT k.convalidated OR k.conbin::pg_catalog.text ~ '[{](SQLVALUEFUNCTION|COERCEVIAIO) ' OR EXISTS (
  SELECT FROM pg_catalog.regexp_matches(k.conbin::pg_catalog.text, ':(?:op)?funcid ([0-9]+)', 'g') m
  JOIN pg_catalog.pg_proc p ON p.oid = m[1]::pg_catalog.oid WHERE p.provolatile <> 'i' OR p.oid >= 16384))

-- @define may_be_null
-- Whether column `a` has a NOT NULL constraint that is NOT VALID, which is possible from PostgreSQL 18 on.
a.attrelid = relation AND EXISTS (
  SELECT FROM pg_constraint k
  WHERE k.conrelid = relation AND k.contype = 'n' AND NOT k.convalidated AND k.conkey[1] = a.attnum)

-- @define is_substitute_constraint
k.conrelid = relation AND starts_with(k.conname::text, chr(1) || 'pgmm ')
