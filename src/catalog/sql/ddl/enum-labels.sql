-- Gives the labels of an enum the same OIDs on all nodes. PostgreSQL hashes a label's OID, so the OID decides the hash
-- partition of a row. A JSON object `labels` maps labels to OIDs.
--
-- The labels of CREATE TYPE are renumbered with their type (new-types.sql). A label of ADD VALUE is renumbered only at
-- COMMIT. Until then PostgreSQL refuses to use it, so that no index entry outlives it, and recognizes it by its OID.

-- @install

-- Returns unused OIDs for some labels of an enum. PostgreSQL compares even OIDs numerically, and looks up the sort
-- order of odd ones. So the OIDs are even only if `may_be_even` is set, and the labels follow all others.
CREATE OR REPLACE FUNCTION multimaster.choose_label_oids(type oid, names name[], may_be_even boolean) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  last_place real;
  last_even bigint;
  label record;
  chosen bigint;
  oids bigint[] := '{}';
  ordered text[] := '{}';
BEGIN
  SELECT coalesce(max(e.enumsortorder), '-Infinity'), max(e.oid::bigint) FILTER (WHERE {{is_even(e.oid)}})
  INTO last_place, last_even FROM pg_enum e WHERE e.enumtypid = type AND e.enumlabel NOT IN (SELECT unnest(names));
  IF coalesce(last_even, 0) < {{first_type_oid}} THEN
    last_even := {{first_type_oid}} + {{random_even(900000000)}};
  END IF;
  -- Rows can still contain the OID of a last label that was deleted from pg_enum. The gap avoids that OID.
  last_even := last_even + {{random_even(100000)}};
  FOR label IN
    SELECT * FROM pg_enum e WHERE e.enumtypid = type AND e.enumlabel IN (SELECT unnest(names)) ORDER BY e.enumsortorder
  LOOP
    LOOP
      IF may_be_even AND label.enumsortorder > last_place AND last_even < {{first_type_oid}} + {{type_oid_count}} THEN
        last_even := last_even + 2;
        chosen := last_even;
      ELSE
        chosen := {{first_type_oid}} + {{random_even({{type_oid_count}})}} + 1;
        CONTINUE WHEN chosen = ANY (oids);
      END IF;
      EXIT WHEN NOT EXISTS (SELECT FROM pg_enum e WHERE e.oid = chosen::oid);
    END LOOP;
    oids := oids || chosen;
    ordered := ordered || label.enumlabel::text;
  END LOOP;
  RETURN jsonb_object(ordered, oids::text[]);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.replace_label_oids(type oid, labels jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  UPDATE pg_enum e SET oid = {{new_label_oid}} WHERE e.enumtypid = type AND e.oid <> {{new_label_oid}};
END
$function$;

-- Gives labels their OIDs, or warns that it cannot. The caller must ensure that no value has these labels yet.
CREATE OR REPLACE FUNCTION multimaster.renumber_labels(type oid, labels jsonb) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
BEGIN
  IF EXISTS (
    SELECT FROM pg_enum e WHERE e.enumtypid = type AND e.oid <> {{new_label_oid}}
      AND (NOT {{is_own_row(e)}} OR EXISTS (SELECT FROM pg_enum o WHERE o.oid = {{new_label_oid}} OFFSET 0))
  ) OR (
    SELECT array_agg(e.oid ORDER BY {{new_label_oid}}) <> array_agg(e.oid ORDER BY e.enumsortorder)
    FROM pg_enum e WHERE e.enumtypid = type AND {{is_even({{new_label_oid}})}}
  ) THEN
    RAISE WARNING 'labels of enum % can have different OIDs on each node', type::regtype
      USING DETAIL = 'The chosen OIDs conflict with existing labels.';
    RETURN;
  END IF;
  -- The plan is cached first, for the reason given in renumber_type().
  {{begin_rolled_back}}
    PERFORM multimaster.replace_label_oids(0, '{}');
  {{end_rolled_back}}
  PERFORM multimaster.replace_label_oids(type, labels);
END
$function$;

-- Sends a `pgmm:type` message about an enum's labels. `action` is `adopt` or `compare`. Because of the empty `oids`, a
-- proxy that does not know these actions only logs a warning.
CREATE OR REPLACE FUNCTION multimaster.send_labels(action text, type oid, labels jsonb) RETURNS void
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM pg_logical_emit_message(true, '{{TYPE_PREFIX}}', multimaster.to_utf8(jsonb_build_object(
    'action', action, 'name', type::regtype::text, 'labels', labels, 'kind', 'e', 'oids', '[]'::jsonb,
    'inScript', false)::text));
END
$function$;

-- On the origin, renumbers added labels and sends their OIDs. Above READ COMMITTED, the snapshot may lack other labels.
CREATE OR REPLACE FUNCTION multimaster.share_labels(type oid, names name[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  labels jsonb :=
    multimaster.choose_label_oids(type, names, current_setting('transaction_isolation') = 'read committed');
BEGIN
  PERFORM multimaster.renumber_labels(type, labels), multimaster.explain_locks('{pg_enum}'),
    multimaster.send_labels('adopt', type, labels);
END
$function$;

-- Returns the labels that the transaction has added and PostgreSQL does not let it use, so that no value has them.
CREATE OR REPLACE FUNCTION multimaster.unsafe_labels(type oid) RETURNS SETOF pg_enum
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  label pg_enum;
BEGIN
  FOR label IN SELECT * FROM pg_enum e WHERE e.enumtypid = type AND {{is_own_row(e)}} LOOP
    BEGIN
      PERFORM enum_in(nameout(label.enumlabel), type) IS NULL;
    EXCEPTION WHEN unsafe_new_enum_value_usage THEN
      RETURN NEXT label;
    END;
  END LOOP;
END
$function$;

-- Called on the origin after ALTER TYPE. Records an enum for share_added_labels().
CREATE OR REPLACE FUNCTION multimaster.record_altered_enum() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  created record;
BEGIN
  IF NOT {{is_client}} OR NOT {{can_renumber_types}} OR NOT {{assigns_type_oids}} THEN RETURN; END IF;
  {{find_created_type}}
  IF created.typtype <> 'e' THEN RETURN; END IF;
  PERFORM multimaster.set_sealed('altered_enums', transaction_timestamp(),
    (array_remove({{altered_enums}}, created.oid) || created.oid)::text);
END
$function$;

-- Called at COMMIT, after the check for direct catalog writes.
CREATE OR REPLACE FUNCTION multimaster.share_added_labels() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  type oid;
BEGIN
  IF current_setting('transaction_read_only') = 'on' THEN RETURN; END IF;
  FOREACH type IN ARRAY coalesce({{altered_enums}}, '{}') LOOP
    PERFORM multimaster.share_labels(type, array_agg(l.enumlabel)) FROM multimaster.unsafe_labels(type) l
    HAVING count(*) > 0;
  END LOOP;
END
$function$;

-- During replay, gives added labels the OIDs of the origin's message.
CREATE OR REPLACE FUNCTION multimaster.adopt_label_oids(sent jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF {{can_renumber_types}} AND {{assigns_type_oids}} THEN
    PERFORM multimaster.renumber_labels(to_regtype(sent ->> 'name'), sent -> 'labels');
  END IF;
END
$function$;

-- @define altered_enums
nullif(multimaster.get_sealed('altered_enums', transaction_timestamp()), '')::oid[]

-- @define oids_for_all_labels(type)
multimaster.choose_label_oids({{type}}, ARRAY(SELECT e.enumlabel FROM pg_enum e WHERE e.enumtypid = {{type}}), true)

-- @define new_label_oid
coalesce((labels ->> e.enumlabel::text)::oid, e.oid)

-- @define is_even(oid)
{{oid}}::bigint % 2 = 0

-- @define random_even(limit)
-- random() would disturb the series that a client has begun with setseed().
abs(uuid_hash(gen_random_uuid())::bigint) * 2 % {{limit}}
