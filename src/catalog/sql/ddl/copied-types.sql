-- Gives the types of a logical copy the OIDs that they have on the donor. Each type is renumbered directly after its
-- statement, also inside an extension's script. These objects exist only during the restore, when no client uses the
-- database.
--
-- A type may have got its OID from the donor's counter, and this server's counter could assign the same number to
-- another object first. The counter is therefore advanced past such an OID whenever it comes near.

-- @define oid_margin
-- The distance that the counter keeps from the donor's OIDs. It exceeds the OIDs that schema multimaster takes.
10000

-- @define take_oid
pg_nextoid('pg_transform', 'oid', 'pg_transform_oid_index')::bigint

-- @define skip_oids(source)
-- A PL/pgSQL block that advances the counter until no `c.oid` of a FROM item lies closely ahead.
DECLARE
  counter bigint;
  last bigint;
BEGIN
  LOOP
    counter := {{take_oid}};
    SELECT max(c.oid) INTO last FROM {{source}} WHERE c.oid BETWEEN counter AND counter + {{oid_margin}};
    -- After a wraparound, the counter continues at the lowest OIDs of users' objects.
    IF counter + {{oid_margin}} > 4294967295 THEN last := 4294967295; END IF;
    EXIT WHEN last IS NULL;
    PERFORM {{take_oid}} FROM generate_series(counter, last);
  END LOOP;
END

-- @export reserve_copied_oids(oids, rows)
-- Records the donor's OIDs in an empty database. `place` is the position in type_family(). `is_used` says that a type
-- has had the OID in this database. No other type can get it then, because PostgreSQL's type cache may be stale.
DO $do$ {{skip_oids(unnest(ARRAY[{{oids}}]::bigint[]) c (oid))}} $do$;
CREATE SCHEMA multimaster;
CREATE TABLE multimaster.copied_type (
  schema name, name name, place integer, oid bigint PRIMARY KEY, labels jsonb, is_used boolean DEFAULT false,
  UNIQUE (schema, name, place));
INSERT INTO multimaster.copied_type VALUES {{rows}};
CREATE FUNCTION multimaster.skip_copied_oids() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
{{skip_oids(multimaster.copied_type c)}}
$function$

-- @export renumber_copied_types
-- Creates the event triggers. By their names, they fire after those of security/restore-guard.sql, which would not find
-- a renumbered domain. A type that cannot be renumbered keeps its OID, because a node needs its data in any case.
CREATE FUNCTION multimaster.on_copied_type() RETURNS event_trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  created record;
  chosen oid[];
  labels jsonb;
  obstacle text;
BEGIN
  IF tg_event = 'ddl_command_start' THEN
    -- A dump runs GRANT as the grantor, which may be an ordinary role.
    IF tg_tag <> 'GRANT' THEN PERFORM multimaster.skip_copied_oids(); END IF;
    RETURN;
  END IF;
  FOR created IN
    SELECT DISTINCT t.oid AS objid, c.schema_name::name AS schema, t.typname AS name,
      multimaster.type_family(t.oid) AS family
    FROM pg_event_trigger_ddl_commands() c, {{row_with_oid(pg_type, CASE c.classid WHEN 'pg_type'::regclass THEN c.objid
      WHEN 'pg_class'::regclass THEN (SELECT r.reltype FROM pg_class r WHERE r.oid = c.objid) END)}} t
  LOOP
    -- A base type is created in two steps. It gets its own OID as a shell, and that of its array type later.
    chosen := ARRAY(
      SELECT c.oid FROM multimaster.copied_type c
      WHERE (c.schema, c.name) = (created.schema, created.name) AND c.place <= cardinality(created.family)
        AND (NOT c.is_used OR c.oid = created.family[c.place]::bigint)
      ORDER BY c.place);
    UPDATE multimaster.copied_type c SET is_used = true WHERE c.oid = ANY ((chosen || created.family)::bigint[]);
    CONTINUE WHEN chosen = '{}';
    obstacle := multimaster.renumbering_obstacle(created.objid, chosen);
    IF obstacle IS NULL THEN
      SELECT c.labels INTO labels FROM multimaster.copied_type c WHERE c.oid = chosen[1]::bigint;
      IF labels IS NOT NULL THEN
        -- One label may have the OID that another needs, so all get unused OIDs first.
        PERFORM multimaster.renumber_labels(created.objid, {{oids_for_all_labels(created.objid)}});
        PERFORM multimaster.renumber_labels(created.objid, labels);
      END IF;
      PERFORM multimaster.renumber_type(created.objid, chosen);
    ELSE
      RAISE WARNING 'could not give type % the OID that it has on the donor', created.objid::regtype
        USING DETAIL = obstacle;
    END IF;
  END LOOP;
END
$function$;
REVOKE ALL ON FUNCTION multimaster.on_copied_type FROM PUBLIC;
CREATE EVENT TRIGGER pgmm_copy_types_start ON ddl_command_start EXECUTE FUNCTION multimaster.on_copied_type();
CREATE EVENT TRIGGER pgmm_copy_types_end ON ddl_command_end WHEN TAG IN
  ('CREATE TYPE', 'CREATE DOMAIN', 'CREATE TABLE', 'CREATE FOREIGN TABLE', 'CREATE VIEW', 'CREATE MATERIALIZED VIEW')
  EXECUTE FUNCTION multimaster.on_copied_type();
ALTER EVENT TRIGGER pgmm_copy_types_start ENABLE ALWAYS;
ALTER EVENT TRIGGER pgmm_copy_types_end ENABLE ALWAYS

-- @export forget_copied_types
DROP EVENT TRIGGER pgmm_copy_types_start;
DROP EVENT TRIGGER pgmm_copy_types_end;
DROP FUNCTION multimaster.on_copied_type, multimaster.skip_copied_oids;
DROP TABLE multimaster.copied_type
