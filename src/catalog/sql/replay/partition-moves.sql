-- Functions for replaying the move of a row to another partition (replication/apply/rows/partition-moves.ts). Of these,
-- only lock_move_sources() locks a user's table.

-- @install

-- Returns the lowest common ancestor of two partitions. Returns null if an UPDATE of that table, run as its owner,
-- cannot be used to move a row between them.
CREATE OR REPLACE FUNCTION multimaster.table_to_move(source regclass, target regclass) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  above oid[] := ARRAY(SELECT pg_partition_ancestors(source));
  level integer := (SELECT min(array_position(above, a.relid::oid)) FROM pg_partition_ancestors(target) a);
  ancestor oid := above[level];
  owner oid := (SELECT c.relowner FROM pg_class c WHERE c.oid = ancestor);
BEGIN
  -- An UPDATE of the ancestor can run the code of any partition. So every partition must belong to the ancestor's owner
  -- or to a superuser.
  IF EXISTS (
    WITH RECURSIVE below (relation) AS (
      SELECT ancestor UNION ALL SELECT i.inhrelid FROM below b JOIN pg_inherits i ON i.inhparent = b.relation)
    SELECT FROM below b JOIN pg_class c ON c.oid = b.relation
    WHERE c.relkind = 'f' OR c.relowner <> owner AND NOT multimaster.is_superuser(c.relowner)
  ) OR EXISTS (
    SELECT FROM unnest(ARRAY[source, target]) p (relation)
    WHERE {{generated_columns(p.relation)}} <> {{generated_columns(ancestor)}}
  -- PostgreSQL refuses the move if a foreign key references a table between the source and the ancestor.
  ) OR level > 2 AND EXISTS (
    SELECT FROM {{keys_referencing(above[2:level - 1])}} AND k.conparentid = 0
  ) THEN RETURN NULL; END IF;
  RETURN ancestor;
END
$function$;

-- Returns the partition key columns of a partition's ancestors, each with the equality operator that allows partition
-- pruning.
CREATE OR REPLACE FUNCTION multimaster.partition_keys(relation regclass) RETURNS TABLE (name name, equals text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT a.attname, format('OPERATOR(%s.%s)', o.oprnamespace::regnamespace, o.oprname)
  FROM pg_partition_ancestors(relation) above
  JOIN pg_partitioned_table p ON p.partrelid = above.relid
  CROSS JOIN unnest(p.partattrs::int2[], p.partclass::oid[]) k (attnum, opclass)
  JOIN pg_attribute a ON a.attrelid = p.partrelid AND a.attnum = k.attnum
  JOIN pg_opclass c ON c.oid = k.opclass
  JOIN pg_amop m ON m.amopfamily = c.opcfamily AND m.amoplefttype = c.opcintype AND m.amoprighttype = c.opcintype
    AND m.amopstrategy = CASE p.partstrat WHEN 'h' THEN 1 ELSE 3 END
  JOIN pg_operator o ON o.oid = m.amopopr
$function$;

-- Locks the partitions from which rows may have moved to "target", if replay cannot recognize such moves. Without the
-- lock, a concurrent writer could silently skip a moved row.
--
-- A move is decoded as a DELETE and an INSERT, which replay normally combines into one UPDATE. That is impossible if a
-- trigger or CHECK constraint of the target writes something between the two. "check_writes" says whether a CHECK
-- constraint can write.
CREATE OR REPLACE FUNCTION multimaster.lock_move_sources(sources oid[], target oid, check_writes boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  source regclass;
BEGIN
  IF NOT check_writes AND NOT EXISTS (
    SELECT FROM pg_trigger t JOIN pg_proc p ON p.oid = t.tgfoid
    WHERE t.tgrelid = target AND t.tgtype & {{before_insert_of_row}} = {{before_insert_of_row}} AND t.tgenabled <> 'D'
      AND (p.probin IS NOT NULL
        OR regexp_replace(multimaster.reached_source(p.proname), {{prose_pattern}}, '', 'gin')
          ~* {{may_write_pattern}})
  ) THEN RETURN; END IF;
  FOR source IN SELECT c.oid FROM pg_class c WHERE c.oid = ANY (sources) ORDER BY c.relname LOOP
    EXECUTE format('LOCK TABLE ONLY %s IN EXCLUSIVE MODE', source);
  END LOOP;
END
$function$;

-- @define generated_columns(relation)
ARRAY(
  SELECT a.attname FROM pg_attribute a WHERE a.attrelid = {{relation}} AND a.attgenerated <> '' ORDER BY 1)

-- @define may_write_pattern
-- Matches the source of a function that may write, run a schema statement or emit a logical message.
'[[:<:]]((insert|update|delete|merge|truncate|execute|create|alter|drop)[[:space:]("]'
'|lo_|lowrite|pg_logical_emit_message)'

-- @define prose_pattern
-- Matches comment lines and the messages of RAISE in a function's source. Their words must not count as statements.
E'^[ \t]*--.*|[[:<:]]raise( +[a-z]+)? +''[^'']*'''
