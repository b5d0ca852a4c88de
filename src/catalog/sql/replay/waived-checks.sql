-- Lets replay write rows that have passed their CHECK constraints at the origin and don't pass them here, such as
-- `CHECK (expires > now())` on a node that returns a day later.
--
-- Changing the constraints would lock them until the commit, against replays that have to commit first. So the
-- transaction adds a stand-in for each, which nobody else sees, and removes it again. PostgreSQL reads as many
-- constraints as the table should have, in the order of their names (CheckConstraintFetch in relcache.c), and those
-- are the stand-ins. Each is a foreign key for a moment, as only a change of those has the table read anew (inval.c).

-- @install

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
    IF (SELECT {{may_not_hold}} FROM pg_constraint k WHERE k.oid = one.oid) THEN one.conbin := always_true; END IF;
    one.oid := pg_nextoid('pg_constraint', 'oid', 'pg_constraint_oid_index');
    one.conname := chr(1) || 'pgmm ' || one.oid;
    one.contype := 'f';
    INSERT INTO pg_constraint VALUES (one.*);
  END LOOP;
  UPDATE pg_constraint k SET contype = 'c' WHERE {{is_substitute_constraint}};
  -- Such nulls come only with all rows of a table that was rewritten, under a lock that keeps other replays out anyway.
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

-- PostgreSQL reads all CHECK constraints of a domain, so none can stand in: they are of another type meanwhile,
-- and stay locked until the commit.
CREATE OR REPLACE FUNCTION multimaster.waive_domain_checks() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_constraint k SET contype = 't' WHERE k.contypid >= 16384 AND k.contype = 'c' AND {{may_not_hold}}
$function$;

CREATE OR REPLACE FUNCTION multimaster.restore_domain_checks() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  UPDATE pg_constraint k SET contype = 'c' WHERE k.contypid >= 16384 AND k.contype = 't'
$function$;

-- @define may_not_hold
-- Whether rows may be there that constraint `k` would not take now: it is NOT VALID, or looks at more than the row.
(NOT k.convalidated OR k.conbin::pg_catalog.text ~ '[{](SQLVALUEFUNCTION|COERCEVIAIO) ' OR EXISTS (
  SELECT FROM pg_catalog.regexp_matches(k.conbin::pg_catalog.text, ':(?:op)?funcid ([0-9]+)', 'g') m
  JOIN pg_catalog.pg_proc p ON p.oid = m[1]::pg_catalog.oid WHERE p.provolatile <> 'i' OR p.oid >= 16384))

-- @define may_be_null
-- Column `a` is NOT NULL … NOT VALID, as it can be from PostgreSQL 18 on.
a.attrelid = relation AND EXISTS (
  SELECT FROM pg_constraint k
  WHERE k.conrelid = relation AND k.contype = 'n' AND NOT k.convalidated AND k.conkey[1] = a.attnum)

-- @define is_substitute_constraint
k.conrelid = relation AND starts_with(k.conname::text, chr(1) || 'pgmm ')
