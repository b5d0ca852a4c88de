-- Schema `multimaster`, and the functions with which the installation defines comments and views. During an upgrade, a
-- prepared transaction may hold a lock on any of the proxy's relations, and it can finish only after the upgrade.
-- COMMENT and CREATE OR REPLACE VIEW would wait for that lock, even if they changed nothing.

-- @install

CREATE SCHEMA IF NOT EXISTS multimaster;
COMMENT ON SCHEMA multimaster IS 'Objects of pgmm, the multimaster proxy. Removed by "pgmm leave".';

-- Like COMMENT ON TABLE, VIEW or COLUMN, but takes no lock on the relation.
CREATE OR REPLACE FUNCTION multimaster.set_comment(relation regclass, column_name name, comment text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  number integer := 0;
BEGIN
  IF column_name IS NOT NULL THEN
    SELECT a.attnum INTO STRICT number FROM pg_attribute a WHERE a.attrelid = relation AND a.attname = column_name;
  END IF;
  DELETE FROM pg_description d WHERE (d.objoid, d.classoid, d.objsubid) = (relation, 'pg_class'::regclass, number);
  INSERT INTO pg_description VALUES (relation, 'pg_class'::regclass, number, comment);
END
$function$;

-- Like CREATE OR REPLACE VIEW, but leaves the view alone if it already has this definition.
CREATE OR REPLACE FUNCTION multimaster.define_view(view_name text, query text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  EXECUTE 'CREATE VIEW multimaster.model AS ' || query;
  IF pg_get_viewdef(to_regclass(view_name)) IS DISTINCT FROM pg_get_viewdef(to_regclass('multimaster.model')) THEN
    EXECUTE format('CREATE OR REPLACE VIEW %s AS %s', view_name, query);
  END IF;
  DROP VIEW multimaster.model;
END
$function$;

-- @grants

GRANT USAGE ON SCHEMA multimaster TO PUBLIC;
