-- After a schema statement, the event triggers examine its relations, and adjust their replica identity and triggers.
-- Above READ COMMITTED they see the catalogs as of the transaction's snapshot, and cannot update newer rows. So the
-- statement fails with 40001 if that snapshot would lead them to another decision than the latest one
-- (base/latest-snapshot.sql). Most concurrent changes, such as a new column, a rewrite or a GRANT, make no difference.

-- @install

-- Describes what the event triggers rely on in a relation or domain. Two versions of a row count as one if they agree.
CREATE OR REPLACE FUNCTION multimaster.describe_for_triggers(relation oid) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  RETURN ARRAY(
    SELECT concat_ws(' ', 'class', c.relname, c.relkind, c.relpersistence, c.relreplident, c.relispopulated,
      c.relispartition, ARRAY(SELECT DISTINCT n.nspname FROM pg_namespace n WHERE n.oid = c.relnamespace))
    FROM pg_class c WHERE c.oid = relation
    UNION SELECT concat('parent ', i.inhparent) FROM pg_inherits i WHERE i.inhrelid = relation
    UNION SELECT concat('sequence ', s.ctid) FROM pg_sequence s WHERE s.seqrelid = relation
    UNION SELECT concat_ws(' ', 'key', i.indisprimary, i.indisreplident, multimaster.is_identity(i.indexrelid))
    FROM pg_index i WHERE i.indrelid = relation AND (i.indisprimary OR i.indisreplident)
    UNION SELECT concat_ws(' ', 'column', a.attnum, a.attgenerated,
      (SELECT count(*) FROM pg_type t WHERE t.oid = a.atttypid))
    FROM pg_attribute a WHERE a.attrelid = relation
      AND (a.attgenerated = 'v' OR a.atttypid >= 16384 AND {{is_own_row(a)}})
    UNION SELECT concat_ws(' ', 'trigger', t.oid, t.tgenabled) FROM pg_trigger t WHERE t.tgrelid = relation
      AND ({{is_own_trigger}} OR {{has_replay_condition}} OR {{fires_as_replica}} AND NOT {{checks_key}})
    UNION SELECT concat('default ', a.attnum) FROM multimaster.unpredictable_columns(relation, false) a
    UNION SELECT concat_ws(' ', 'code', multimaster.has_doubtful_column(relation), {{has_inexact_column(relation)}},
      {{has_lossy_column(relation)}},
      {{writer_among(SELECT k.conbin::text FROM pg_constraint k
        WHERE (k.conrelid = relation OR k.contypid = relation) AND {{is_own_row(k)}}
        UNION ALL {{computed_with(relation)}})}})
    ORDER BY 1);
END
$function$;

-- Returns describe_for_triggers() by OID, for the objects that exist, their descendants, and the tables of indexes and
-- of composite types.
CREATE OR REPLACE FUNCTION multimaster.describe_families(objects oid[]) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  RETURN (
    WITH RECURSIVE family (oid) AS (
      SELECT coalesce((SELECT i.indrelid FROM pg_index i WHERE i.indexrelid = o), o) FROM unnest(objects) o
      UNION SELECT unnest(ARRAY(
        SELECT i.inhrelid FROM pg_inherits i WHERE i.inhparent = f.oid
        UNION ALL SELECT d.objid FROM pg_depend d WHERE d.refclassid = 'pg_type'::regclass AND d.objsubid = 0
          AND d.refobjid = (SELECT c.reltype FROM pg_class c WHERE c.oid = f.oid AND c.relkind = 'c')))
      FROM family f
    )
    SELECT jsonb_object_agg(f.oid, multimaster.describe_for_triggers(f.oid)) FROM family f
    WHERE coalesce(pg_table_is_visible(f.oid), pg_type_is_visible(f.oid)) IS NOT NULL);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.refuse_outdated_snapshot(objects oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  latest jsonb;
  changed oid;
BEGIN
  IF objects = '{}' OR NOT multimaster.is_active() THEN RETURN; END IF;
  latest := multimaster.ask_latest(format('SELECT multimaster.describe_families(%L)', objects));
  SELECT l.key INTO changed FROM jsonb_each_text(latest) l
  WHERE l.value <> multimaster.describe_for_triggers(l.key::oid);
  IF NOT FOUND THEN RETURN; END IF;
  RAISE serialization_failure USING MESSAGE = 'could not serialize access due to a concurrent schema change',
    DETAIL = format('The transaction''s snapshot is older than the definition of %s, or of an object that it uses.',
      coalesce(pg_describe_object('pg_class'::regclass, changed, 0), format_type(changed, NULL))),
    HINT = 'Retry the transaction, or change the schema at READ COMMITTED.';
END
$function$;

-- @define refuse_outdated_snapshot(objects)
IF {{keeps_snapshot}} THEN PERFORM multimaster.refuse_outdated_snapshot({{objects}}); END IF;
