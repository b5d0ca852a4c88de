-- Lets an UPDATE of replay set a column that is GENERATED ALWAYS AS IDENTITY. DELETE and INSERT could set it too, but a
-- statement that waits for the row would then skip it. Only a BEFORE trigger can, so the transaction adds one that
-- nobody else sees, and removes it before PREPARE. It writes `pg_trigger` itself, because CREATE TRIGGER would lock out
-- all other writers.

-- @install

CREATE OR REPLACE FUNCTION multimaster.on_identity() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  wanted text := coalesce(current_setting('{{IDENTITY_VALUES}}', true), '');
BEGIN
  IF wanted = '' OR pg_trigger_depth() > 1 THEN RETURN new; END IF;
  -- Any role's code can change the setting during a replay, so the role must be one that could replace the row, and
  -- must not come from a SECURITY DEFINER function.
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

-- Makes PostgreSQL read a table's triggers again. A change of a foreign key does so without a lock (inval.c).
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

CREATE OR REPLACE FUNCTION multimaster.open_identity(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  before_update_of_row CONSTANT smallint := 19;
  leaf oid;
BEGIN
  EXECUTE format('LOCK TABLE ONLY %s IN ROW EXCLUSIVE MODE', relation);
  -- The table, or its partitions.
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

DROP FUNCTION IF EXISTS multimaster.close_identity(regclass);

-- Searches all triggers, because a partition may have been detached or dropped since. Fails unless each was in effect
-- all the time: VACUUM clears relhastriggers if it sees no trigger.
CREATE OR REPLACE FUNCTION multimaster.close_identity() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $function$
DECLARE
  leaf oid;
  trigger_name name;
BEGIN
  FOR leaf, trigger_name IN DELETE FROM pg_trigger t WHERE {{sets_identity}} RETURNING t.tgrelid, t.tgname
  LOOP
    PERFORM FROM pg_class c WHERE c.oid = leaf AND c.relhastriggers
      AND trigger_name = {{identity_trigger_name}};
    IF NOT FOUND THEN PERFORM multimaster.raise_changed(leaf); END IF;
    PERFORM multimaster.invalidate_table(leaf);
  END LOOP;
END
$function$;

-- @define sets_identity
-- Whether `open_identity` has added trigger `t`. An owner can rename a trigger, but cannot use this function.
(t.tgfoid = 'multimaster.on_identity'::pg_catalog.regproc)

-- @define identity_trigger_name
-- The name is unique among concurrent transactions, and records the version of the table's row `c` in `pg_class`.
concat_ws(' ', 'multimaster_identity', pg_current_xact_id(), c.xmin)
