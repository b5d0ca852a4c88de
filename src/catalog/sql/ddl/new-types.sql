-- Gives a new type the same OIDs on all nodes; see docs/reference/type-oids.md.
--
-- The origin renumbers the type at the end of its statement (type-oids.sql), and sends a `pgmm:type` message with a
-- JSON object: `schema`, `name`, `kind` (typtype), `oids` (in the order of type_family()), `labels` (enum-labels.sql)
-- and `inScript`. Another node renumbers the type when its replay reaches that message.
--
-- An extension's script is replayed as one statement, and may use a type directly after creating it. Replay therefore
-- reads the script's messages in advance (src/replication/apply/schema/new-types.ts), and an event trigger renumbers
-- each type.

-- @install

-- Like renumbering_obstacle(), but also requires that this transaction has created the types whose OIDs would change.
-- ALTER TYPE writes the row in pg_type too, so the dependencies are checked as well.
CREATE OR REPLACE FUNCTION multimaster.new_type_obstacle(type oid, chosen oid[]) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  family oid[] := multimaster.type_family(type);
  moved oid[] := {{moved_types}};
BEGIN
  IF NOT {{assigns_type_oids}} THEN RETURN 'The setting type_oids of this node is "local".'; END IF;
  IF EXISTS (SELECT FROM pg_type t WHERE t.oid = ANY (moved) AND NOT {{is_own_row(t)}}) OR EXISTS (
    SELECT FROM pg_depend d
    WHERE d.refclassid = 'pg_type'::regclass AND d.refobjid = ANY (moved) AND NOT {{is_own_row(d)}}
  ) THEN RETURN 'An earlier transaction created it, or its shell type.'; END IF;
  RETURN multimaster.renumbering_obstacle(type, chosen);
END
$function$;

-- Returns why users' event triggers keep the current statement's type from being renumbered, or null.
CREATE OR REPLACE FUNCTION multimaster.event_trigger_obstacle(tag text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  last name := (
    SELECT e.evtname FROM pg_event_trigger e
    WHERE e.evtname NOT IN ({{TRIGGER_NAMES}}) AND e.evtevent = 'ddl_command_end' AND e.evtenabled <> 'D'
      AND coalesce(tag = ANY (e.evttags), true)
    ORDER BY 1 DESC LIMIT 1);
BEGIN
  IF last IS NULL THEN RETURN NULL; END IF;
  IF last > '{{TYPE_TRIGGER}}' THEN
    RETURN format('Event trigger "%s" fires later, and would not see the type.', last);
  END IF;
  -- A trigger may have cached a plan with the type's OID. This call discards all plans, also in a security-restricted
  -- operation, where DISCARD is not allowed.
  PERFORM multimaster.execute_quietly('SELECT');
  -- A regtype value has no entry in pg_depend, so search the written tables for columns that can contain one.
  RETURN (
    WITH RECURSIVE used (relation, type) AS (
      SELECT c.oid, c.reltype FROM {{relations_of({{relations_in_use}})}}
      WHERE c.relkind = 'r' AND c.relnamespace <> 'multimaster'::regnamespace
      UNION
      SELECT u.relation, p.type FROM used u JOIN pg_type t ON t.oid = u.type, LATERAL (
        VALUES (t.typelem), (t.typbasetype)
        UNION ALL SELECT a.atttypid FROM pg_attribute a WHERE a.attrelid = t.typrelid AND a.attnum > 0
      ) p (type)
    )
    SELECT format('An event trigger may have stored its OID as a regtype in table %s.', u.relation::regclass)
    FROM used u WHERE u.type = 'regtype'::regtype LIMIT 1);
END
$function$;

-- Renumbers a type in a client's session, and accounts for the catalog writes, so that the checks at COMMIT neither
-- refuse them (commit/catalog-writes.sql) nor scan the catalogs for them (written-rows.sql).
CREATE OR REPLACE FUNCTION multimaster.renumber_for_client(type oid, chosen oid[], labels jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  others bigint[] := ARRAY(SELECT u.total - u.repeated
    FROM unnest({{renumberable_writes}}, {{repeated_writes}}) u (total, repeated));
BEGIN
  {{begin_statement}}
  PERFORM multimaster.tell_owners(), multimaster.renumber_labels(type, labels);
  -- This lock mode is the mark that explain_locks() describes. That function would also explain locks on the indexes.
  EXECUTE format('LOCK TABLE %s IN ROW SHARE MODE', array_to_string(multimaster.renumber_type(type, chosen), ', '));
  {{end_statement}}
  PERFORM multimaster.note_catalog_locks(), multimaster.set_sealed('repeated_writes', transaction_timestamp(),
    ARRAY(SELECT u.total - u.other FROM unnest({{renumberable_writes}}, others) u (total, other))::text);
  -- The update of pg_shdepend would otherwise be taken for a REASSIGN OWNED (roles/owners.sql).
  PERFORM multimaster.note_owners();
  {{return_if_many_reported}}
  PERFORM set_config('multimaster.reported_objects',
    ({{reported_objects}} || chosen || {{dependents_in(pg_proc, chosen)}})::text, true);
END
$function$;

-- On the origin, renumbers a type that the current statement has created, and tells the other nodes.
CREATE OR REPLACE FUNCTION multimaster.share_new_type(type oid, in_script boolean, tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  created record;
  chosen oid[];
  labels jsonb;
  obstacle text;
BEGIN
  SELECT t.oid, t.typname, t.typtype, t.typarray,
    -- The snapshot may not show the schema.
    (parse_ident(t.typnamespace::regnamespace::text))[1] AS schema_name
  INTO created FROM pg_type t WHERE t.oid = type;
  -- A type that was renumbered as a shell keeps that OID. PostgreSQL's own counter can be in the same range, but it
  -- gives a type and its array type nearly consecutive OIDs.
  chosen := ARRAY(
    SELECT CASE WHEN member = created.oid AND created.typarray <> 0
      AND member::bigint - {{first_type_oid}} BETWEEN 0 AND {{type_oid_count}} - 1
      AND abs(member::bigint - created.typarray::bigint) > 100000 THEN member ELSE multimaster.next_type_oid() END
    FROM unnest(multimaster.type_family(created.oid)) member);
  obstacle := coalesce(multimaster.new_type_obstacle(created.oid, chosen), multimaster.event_trigger_obstacle(tag));
  IF obstacle IS NOT NULL THEN
    {{warn_of_local_oid(created.schema_name, created.typname)}}
    RETURN;
  END IF;
  -- A user's event trigger may have stored a label only in an object that uses the type, which is an obstacle.
  IF created.typtype = 'e' THEN labels := {{oids_for_all_labels(created.oid)}}; END IF;
  PERFORM multimaster.renumber_for_client(created.oid, chosen, labels);
  PERFORM pg_logical_emit_message(true, '{{TYPE_PREFIX}}', multimaster.to_utf8(jsonb_build_object(
    'schema', created.schema_name, 'name', created.typname, 'kind', created.typtype, 'oids', chosen, 'labels', labels,
    'inScript', in_script)::text));
END
$function$;

-- On the origin, renumbers the statement's new types. This trigger must fire last, because
-- pg_event_trigger_ddl_commands() omits a renumbered type.
CREATE OR REPLACE FUNCTION multimaster.on_new_type() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  created record;
BEGIN
  IF NOT {{is_client}} OR NOT multimaster.is_active() THEN RETURN; END IF;
  IF tg_tag IN ('CREATE TYPE', 'CREATE DOMAIN') THEN
    {{find_created_type}}
    PERFORM multimaster.share_new_type(created.oid, created.in_extension, tg_tag);
    RETURN;
  END IF;
  {{return_if_unobserved}}
  FOR created IN {{created_row_types}} LOOP
    PERFORM multimaster.share_new_type(created.reltype, created.in_extension, tg_tag);
  END LOOP;
END
$function$;

-- During replay, raises 40001 if another type has an OID of the origin's message. A retry gets other OIDs.
CREATE OR REPLACE FUNCTION multimaster.require_free_type_oids(sent jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  taken oid;
BEGIN
  SELECT o INTO taken FROM unnest({{sent_oids}}) o
  WHERE {{is_type(o)}} AND o IS DISTINCT FROM {{sent_type}} AND {{assigns_type_oids}}
    -- A script may rename an existing shell type before it defines it.
    AND (SELECT t.typisdefined FROM pg_type t WHERE t.oid = o);
  IF FOUND THEN
    RAISE serialization_failure USING HINT = 'Retry the transaction.', MESSAGE = format(
      'could not serialize access: OID %s for type "%s" was taken on another node', taken, sent ->> 'name');
  END IF;
END
$function$;

-- During replay, gives a new type the OIDs of the origin's message, or logs why that is not possible.
CREATE OR REPLACE FUNCTION multimaster.adopt_type_oids(sent jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  type oid := {{sent_type}};
  chosen oid[] := {{sent_oids}};
  obstacle text := multimaster.new_type_obstacle(type, chosen);
BEGIN
  IF obstacle IS NULL THEN
    PERFORM multimaster.renumber_labels(type, nullif(sent -> 'labels', 'null'));
    PERFORM multimaster.renumber_type(type, chosen);
    -- The rows of CREATE TABLE AS are replayed first, and their trigger has cached a plan with the type's former OID.
    IF EXISTS (
      SELECT FROM pg_trigger t
      WHERE t.tgrelid = (SELECT r.typrelid FROM pg_type r WHERE r.oid = chosen[1]) AND {{writes_corrections}}
    ) THEN DISCARD PLANS; END IF;
  ELSE
    {{warn_of_local_oid(sent ->> 'schema', sent ->> 'name')}}
  END IF;
END
$function$;

-- Called by the event trigger that fires during replay. Renumbers each type of a statement in an extension's script
-- with the first matching message in the sealed setting `multimaster.script_types`, and removes that message. Messages
-- are matched by name, because the nodes' scripts can differ during a major upgrade.
CREATE OR REPLACE FUNCTION multimaster.adopt_script_type() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  messages jsonb;
  obstacle text := 'No OID was received for it.';
  created record;
  place integer;
BEGIN
  IF multimaster.is_origin() THEN RETURN; END IF;
  FOR created IN
    SELECT t.typname, t.typtype, (parse_ident(t.typnamespace::regnamespace::text))[1] AS schema_name
    FROM (
      SELECT c.objid, c.in_extension FROM pg_event_trigger_ddl_commands() c WHERE c.classid = 'pg_type'::regclass
      UNION ALL ({{created_row_types}})
    ) c, {{row_with_oid(pg_type, c.objid)}} t
    WHERE c.in_extension AND t.typnamespace <> pg_my_temp_schema()
  LOOP
    messages := nullif(multimaster.get_sealed('script_types', transaction_timestamp()), '');
    SELECT min(m.number) - 1 INTO place FROM jsonb_array_elements(messages) WITH ORDINALITY m (sent, number)
    WHERE m.sent @> jsonb_build_object('schema', created.schema_name, 'name', created.typname, 'kind', created.typtype);
    IF place IS NOT NULL THEN
      PERFORM multimaster.adopt_type_oids(messages -> place),
        multimaster.set_sealed('script_types', transaction_timestamp(), (messages - place)::text);
    ELSIF {{assigns_type_oids}} THEN
      {{warn_of_local_oid(created.schema_name, created.typname)}}
    END IF;
  END LOOP;
END
$function$;

-- Called after ALTER TYPE, also during replay. From version 17 on, PostgreSQL lets a transaction use the values that it
-- adds to its own new enum, but it remembers that enum by its first OID. So it marks the values of a renumbered enum as
-- unsafe, by their OIDs. This function gives them other OIDs. An unsafe value cannot have been stored.
CREATE OR REPLACE FUNCTION multimaster.allow_new_enum_values() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  created record;
  label record;
BEGIN
  IF current_setting('server_version_num')::integer < 170000 OR NOT {{can_renumber_types}} THEN RETURN; END IF;
  {{find_created_type}}
  -- Neither the enum nor the value may come from a subtransaction, so that an index cannot outlive the value. Only
  -- CREATE TYPE writes the dependency of the enum's array type.
  IF created.typtype <> 'e' OR NOT {{assigns_type_oids}} OR NOT EXISTS (
    SELECT FROM pg_depend d WHERE d.classid = 'pg_type'::regclass AND d.objid = created.typarray AND d.deptype = 'i'
      AND d.xmin = pg_current_xact_id()::xid AND {{is_own_row(d)}}
  ) THEN RETURN; END IF;
  FOR label IN
    SELECT l.* FROM multimaster.unsafe_labels(created.oid) l
    WHERE (SELECT e.xmin FROM pg_enum e WHERE e.oid = l.oid) = pg_current_xact_id()::xid
  LOOP
    -- A script may store the value before its replay reaches a message, so each node chooses that OID itself.
    IF {{is_client}} AND NOT created.in_extension THEN
      PERFORM multimaster.share_labels(created.oid, ARRAY[label.enumlabel]);
    ELSE
      PERFORM multimaster.explain_locks('{pg_enum}') FROM multimaster.renumber_labels(
        created.oid, multimaster.choose_label_oids(created.oid, ARRAY[label.enumlabel], false));
    END IF;
  END LOOP;
END
$function$;

-- @define assigns_type_oids
-- Whether the setting `type_oids` of this node is `cluster`. The event trigger is installed only then.
EXISTS (SELECT FROM pg_event_trigger e WHERE e.evtname = '{{TYPE_TRIGGER}}')

-- @define find_created_type
-- PL/pgSQL that reads the current statement's permanent type into `created`, or returns if there is none.
SELECT t.oid, t.typname, t.typtype, t.typarray, c.schema_name, c.in_extension INTO created
FROM pg_event_trigger_ddl_commands() c, LATERAL (SELECT * FROM pg_type x WHERE x.oid = c.objid OFFSET 0) t
WHERE c.classid = 'pg_type'::regclass AND t.typnamespace <> pg_my_temp_schema();
IF NOT FOUND THEN RETURN; END IF;

-- @define created_row_types
-- A query for the row types of the permanent relations that the current statement has created.
SELECT DISTINCT r.reltype, c.in_extension FROM pg_event_trigger_ddl_commands() c, {{row_with_oid(pg_class, c.objid)}} r
WHERE c.classid = 'pg_class'::regclass AND r.reltype <> 0 AND r.relkind <> 'c'
  AND r.relnamespace NOT IN (pg_my_temp_schema(), 'multimaster'::regnamespace)
  -- CREATE OR REPLACE VIEW also reports a view that this transaction has renumbered, or that is older.
  AND (r.reltype::bigint - r.oid::bigint) & 4294967295 < 100000 AND EXISTS (
    SELECT FROM pg_depend d
    WHERE d.classid = 'pg_type'::regclass AND d.objid = r.reltype AND d.deptype = 'i' AND {{is_own_row(d)}})

-- @define warn_of_local_oid(schema, name)
RAISE WARNING 'type "%.%" can have a different OID on each node', {{schema}}, {{name}}
  USING DETAIL = obstacle, HINT = 'Drivers that cache OIDs may misread its values. "pgmm verify" lists such types.';

-- @define sent_type
-- The local type that the message `sent` names. to_regtype() would not find a shell type.
(SELECT t.oid FROM pg_type t
  WHERE t.typname = (sent ->> 'name')::name AND t.typnamespace = to_regnamespace(quote_ident(sent ->> 'schema')))

-- @define sent_oids
ARRAY(SELECT jsonb_array_elements_text(sent -> 'oids')::oid)

-- @define renumberable_writes
ARRAY[{{row_writes(pg_class)}}, {{row_writes(pg_type)}}, {{row_writes(pg_proc)}}]
