import type { CatalogModule } from '../module.ts';
import { isOwnRow } from './own-rows.ts';
import { requireProxy } from './proxy-calls.ts';

/**
 * Tables that a query has made which the other nodes can't run: it has the client's parameters, a prepared statement's
 * name or the variables of a function in it. Or no event trigger has seen them, as those that EXPLAIN ANALYZE makes
 * inside a function. The others are told what was made, and get its rows behind that (rows.ts).
 */
export const MADE_TABLES: CatalogModule = {
  install: `
-- What a query makes has columns only; what is made like a temporary table may have constraints too.
CREATE OR REPLACE FUNCTION multimaster.describe_columns(relation regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT (
    SELECT string_agg(format('%I %s%s%s%s%s', a.attname, format_type(a.atttypid, a.atttypmod), multimaster.describe_options(a.attfdwoptions),
      (SELECT format(' COLLATE %I.%I', s.nspname, k.collname) FROM pg_collation k JOIN pg_namespace s ON s.oid = k.collnamespace
       WHERE k.oid = a.attcollation AND k.oid <> t.typcollation),
      (SELECT format(CASE a.attgenerated WHEN '' THEN ' DEFAULT %s' WHEN 's' THEN ' GENERATED ALWAYS AS (%s) STORED' ELSE ' GENERATED ALWAYS AS (%s)' END,
        pg_get_expr(f.adbin, f.adrelid)) FROM pg_attrdef f WHERE f.adrelid = c.oid AND f.adnum = a.attnum),
      CASE WHEN a.attnotnull AND NOT EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = c.oid AND k.contype = 'n' AND a.attnum = ANY (k.conkey))
        THEN ' NOT NULL' END), ', ' ORDER BY a.attnum)
    FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
  ) || coalesce((
    SELECT string_agg(format(', CONSTRAINT %I %s', k.conname, pg_get_constraintdef(k.oid)), '' ORDER BY k.oid) FROM pg_constraint k WHERE k.conrelid = c.oid
  ), '')
  FROM pg_class c WHERE c.oid = relation
$function$;

CREATE OR REPLACE FUNCTION multimaster.describe_table(relation regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT format('CREATE TABLE %I.%I (%s) USING %I%s', n.nspname, c.relname, multimaster.describe_columns(relation), m.amname, ' WITH (' || (
    SELECT string_agg(format('%s=%L', split_part(o, '=', 1), substr(o, strpos(o, '=') + 1)), ', ') FROM (
      SELECT unnest(c.reloptions) UNION ALL SELECT 'toast.' || unnest(x.reloptions) FROM pg_class x WHERE x.oid = c.reltoastrelid
    ) options (o)
  ) || ')')
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_am m ON m.oid = c.relam
  WHERE c.oid = relation
$function$;

-- A table that an event trigger has seen has an identity that replay can go by.
CREATE OR REPLACE FUNCTION multimaster.unsettled_tables() RETURNS SETOF pg_class
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN QUERY SELECT c.* FROM pg_class c
  WHERE c.relkind = 'r' AND c.relreplident = 'd' AND c.relpersistence <> 't' AND c.relnamespace NOT IN ('multimaster'::regnamespace, pg_my_temp_schema()) AND c.oid >= 16384
    AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisprimary) AND ${isOwnRow('c')};
END
$function$;

-- After an announced EXPLAIN ANALYZE CREATE TABLE AS, which fires no event trigger where it runs.
CREATE OR REPLACE FUNCTION multimaster.settle_new_tables() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  ${requireProxy('settle_new_tables')}
  PERFORM multimaster.fix_identity(c.oid), multimaster.fix_guard(c.oid) FROM multimaster.unsettled_tables() c;
END
$function$;

-- Before a transaction ends: what of that kind nobody has announced.
CREATE OR REPLACE FUNCTION multimaster.tell_new_tables() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  made record;
BEGIN
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  FOR made IN SELECT c.oid::regclass AS relation, c.relpersistence, pg_get_userbyid(c.relowner) AS owner FROM multimaster.unsettled_tables() c LOOP
    PERFORM multimaster.write_statement(jsonb_build_object('tag', 'CREATE TABLE AS', 'number', 0,
      'role', made.owner, 'sessionRole', session_user,
      'settings', '{}'::jsonb, 'stack', format('SQL statement "%s"', multimaster.describe_table(made.relation))));
    PERFORM multimaster.fix_identity(made.relation), multimaster.fix_guard(made.relation);
    IF made.relpersistence = 'u' THEN PERFORM multimaster.make_logged(made.relation, 'r'); END IF;
    PERFORM multimaster.send_rows(made.relation);
  END LOOP;
END
$function$;
`,
  grants: `
GRANT EXECUTE ON FUNCTION multimaster.settle_new_tables() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.tell_new_tables() TO PUBLIC;
`,
};
