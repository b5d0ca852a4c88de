-- Lets a replayed UPDATE set a column that is GENERATED ALWAYS AS IDENTITY. DELETE and INSERT could set the column too,
-- but a concurrent statement that waits for the row would then skip it.
--
-- In an UPDATE, only a BEFORE trigger can set such a column. The replay therefore adds a trigger and removes it before
-- PREPARE, so that no other transaction sees it. The trigger is inserted directly into `pg_trigger`, because CREATE
-- TRIGGER would lock out all other writers.

-- @install

CREATE OR REPLACE FUNCTION multimaster.on_identity() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  wanted text := coalesce(current_setting('{{IDENTITY_VALUES}}', true), '');
BEGIN
  IF wanted = '' OR pg_trigger_depth() > 1 THEN RETURN new; END IF;
  -- Any role's code that runs during a replay can change the setting read above, and so overwrite an identity column.
  -- That is allowed only for a role that could get the same result by DELETE and INSERT. Privileges that come from a
  -- SECURITY DEFINER function do not count.
  IF NOT pg_has_role(session_user, current_user, 'MEMBER') OR NOT EXISTS (
    SELECT FROM pg_class c WHERE c.oid = ANY (tg_relid || ARRAY(SELECT pg_partition_ancestors(tg_relid)::oid))
      AND (pg_has_role(c.relowner, 'USAGE')
        OR has_table_privilege(c.oid, 'INSERT') AND has_table_privilege(c.oid, 'DELETE'))
  ) THEN
    RAISE insufficient_privilege USING MESSAGE = format('permission denied for table %s', tg_table_name);
  END IF;
  RETURN jsonb_populate_record(new, wanted::jsonb);
END
$function$;

-- Invalidates a table's relcache entry, so that PostgreSQL reloads its triggers. Inserting and deleting a dummy foreign
-- key in pg_constraint does so without locking the table (inval.c).
CREATE OR REPLACE FUNCTION multimaster.invalidate_table(relation oid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  key pg_constraint;
BEGIN
  SELECT * INTO STRICT key FROM pg_constraint k WHERE k.conrelid = 'pg_class'::regclass AND k.contype = 'p';
  key.oid := pg_nextoid('pg_constraint', 'oid', 'pg_constraint_oid_index');
  key.conname := 'pgmm ' || key.oid;
  key.contype := 'f';
  key.conrelid := relation;
  INSERT INTO pg_constraint VALUES (key.*);
  DELETE FROM pg_constraint k WHERE k.oid = key.oid;
END
$function$;

-- Adds the on_identity() trigger to a table, until close_identity().
CREATE OR REPLACE FUNCTION multimaster.open_identity(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  before_update_of_row CONSTANT smallint := 19;
  leaf oid;
BEGIN
  EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', relation);
  -- The trigger goes on the table itself or, if the table is partitioned, on each leaf partition.
  FOR leaf IN SELECT c.oid FROM pg_class c WHERE c.relkind = 'r'
    AND c.oid = ANY (relation || ARRAY(SELECT p.relid FROM pg_partition_tree(relation) p))
  LOOP
    CONTINUE WHEN EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = leaf AND {{sets_identity}});
    UPDATE pg_class c SET relhastriggers = true WHERE c.oid = leaf AND NOT c.relhastriggers;
    INSERT INTO pg_trigger (oid, tgrelid, tgparentid, tgname, tgfoid, tgtype, tgenabled, tgisinternal,
      tgconstrrelid, tgconstrindid, tgconstraint, tgdeferrable, tginitdeferred, tgnargs, tgattr, tgargs)
    SELECT pg_nextoid('pg_trigger', 'oid', 'pg_trigger_oid_index'), leaf, 0,
      {{identity_trigger_name}},
      'multimaster.on_identity'::regproc, before_update_of_row, 'A', true, 0, 0, 0, false, false, 0, '', ''
    FROM pg_class c WHERE c.oid = leaf;
    PERFORM multimaster.invalidate_table(leaf);
  END LOOP;
END
$function$;

-- Removes the triggers that open_identity() has added to these tables, none of which may be partitioned.
--
-- Fails if a trigger may have stopped firing. A concurrent VACUUM can cause that: it does not see the uncommitted
-- trigger, and so clears the table's relhastriggers.
CREATE OR REPLACE FUNCTION multimaster.close_identity_of(tables oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  leaf oid;
  trigger_name name;
BEGIN
  FOR leaf, trigger_name IN
    DELETE FROM pg_trigger t WHERE t.tgrelid = ANY (tables) AND {{sets_identity}} RETURNING t.tgrelid, t.tgname
  LOOP
    PERFORM FROM pg_class c WHERE c.oid = leaf AND c.relhastriggers
      AND trigger_name = {{identity_trigger_name}};
    IF NOT FOUND THEN PERFORM multimaster.raise_changed(leaf); END IF;
    PERFORM multimaster.invalidate_table(leaf);
  END LOOP;
END
$function$;

-- Removes all triggers that open_identity() has added. This scans pg_trigger, because a partition may have been
-- detached or dropped since open_identity() was called for its parent.
CREATE OR REPLACE FUNCTION multimaster.close_identity() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $function$
  SELECT multimaster.close_identity_of(ARRAY(SELECT t.tgrelid FROM pg_trigger t WHERE {{sets_identity}}))
$function$;

-- @define sets_identity
-- Whether trigger `t` was added by open_identity(). The test is by function, because a table's owner can give a trigger
-- any name, but cannot create a trigger with this function.
(t.tgfoid = 'multimaster.on_identity'::pg_catalog.regproc)

-- @define identity_trigger_name
-- The name of the trigger on the table whose `pg_class` row is `c`. The transaction ID makes the name unique among
-- concurrent transactions, and the row's xmin lets close_identity() detect that the row has changed.
concat_ws(' ', 'multimaster_identity', pg_current_xact_id(), c.xmin)
