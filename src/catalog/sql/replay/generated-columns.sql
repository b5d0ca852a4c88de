-- Stored generated columns by functions of users. Every node computes them, as PostgreSQL takes no value for them, and
-- before version 18 decodes none. So a trigger on such a table adds up checksums of the rows that are written, at the
-- origin and on replay, in the setting `multimaster.checksums`. The origin tells its sums, and replay fails where it
-- has others. The trigger is marked as internal, like the guard's. Other tables have none, and pay nothing.

-- @install

CREATE OR REPLACE FUNCTION multimaster.has_doubtful_column(relation regclass) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM pg_attribute a JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    WHERE a.attrelid = relation AND CASE WHEN a.attgenerated = 's' THEN {{calls_user_function(d.adbin)}} END
  -- What the script of an extension puts into its tables is each node's own.
  ) AND NOT EXISTS (
    SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = relation AND d.deptype = 'e');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_generated() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{checksum_settings}} AS $function$
DECLARE
  sums jsonb := {{checksums}};
BEGIN
  -- PERFORM would start a query for each row.
  sums := {{add_checksum(tg_relid::regclass::text, {{row_checksum(new)}})}};
  RETURN NULL;
END
$function$;

-- For a table whose rows are all sent: replay inserts them.
CREATE OR REPLACE FUNCTION multimaster.add_all_checksums(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{checksum_settings}} AS $function$
DECLARE
  sums jsonb := {{checksums}};
  added numeric;
BEGIN
  IF NOT multimaster.has_doubtful_column(relation) THEN RETURN; END IF;
  -- Always as the owner, who can define the cast of a row to text. COALESCE keeps the row from being expanded.
  added := multimaster.ask_owner(multimaster.owner_of(relation), relation, 'coalesce(t.*) AS whole',
    $query$SELECT coalesce(sum({{row_checksum(whole)}}), 0) FROM source$query$);
  PERFORM {{add_checksum(relation::text, added)}};
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.tell_checksums() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM pg_logical_emit_message(true, '{{GENERATED_PREFIX}}', multimaster.to_utf8({{checksums}}::text));
  PERFORM set_config('multimaster.checksums', '', true);
END
$function$;

-- Only of tables that both nodes have a sum of: one of them may not have the trigger yet.
CREATE OR REPLACE FUNCTION multimaster.compare_checksums(told bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  differing text := (SELECT min(s.key) FROM jsonb_each({{checksums}}) s
    WHERE s.value <> multimaster.from_utf8(told)::jsonb -> s.key);
BEGIN
  PERFORM set_config('multimaster.checksums', '', true);
  IF differing IS NULL THEN RETURN; END IF;
  RAISE EXCEPTION 'a generated column of table % has another value on another node', differing
    USING ERRCODE = '{{GENERATED_DIFFERS}}',
      DETAIL = 'Every node computes it, and its function is wrongly declared IMMUTABLE.',
      HINT = 'Make it an ordinary column (ALTER COLUMN ... DROP EXPRESSION), and fill it by a default or a trigger.';
END
$function$;

-- Puts the trigger on a table and its heirs, or takes it off.
CREATE OR REPLACE FUNCTION multimaster.fix_generated(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  firing "char" := (SELECT t.tgenabled FROM pg_trigger t WHERE t.tgrelid = relation AND {{adds_checksums}} LIMIT 1);
BEGIN
  PERFORM multimaster.fix_generated(i.inhrelid) FROM pg_inherits i WHERE i.inhparent = relation
    AND (SELECT c.relkind = 'r' AND c.relpersistence = 'p' FROM pg_class c WHERE c.oid = i.inhrelid);
  IF NOT multimaster.has_doubtful_column(relation) THEN
    {{drop_triggers({{adds_checksums}})}}
    RETURN;
  END IF;
  IF firing = 'A' THEN RETURN; END IF;
  IF firing IS NULL THEN
    PERFORM multimaster.execute_quietly(format('CREATE TRIGGER %I AFTER INSERT OR UPDATE ON %s '
      'FOR EACH ROW EXECUTE FUNCTION multimaster.on_generated()', {{free_trigger_name({{GENERATED_TRIGGER}})}},
      relation));
  END IF;
  PERFORM multimaster.execute_quietly(format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', relation, t.tgname))
  FROM pg_trigger t WHERE t.tgrelid = relation AND {{adds_checksums}};
  UPDATE pg_trigger t SET tgisinternal = true WHERE t.tgrelid = relation AND {{adds_checksums}};
  PERFORM multimaster.explain_locks('{pg_trigger}');
END
$function$;

-- At the start of a proxy. Where a transaction in doubt has the table locked, it is left to the next start.
CREATE OR REPLACE FUNCTION multimaster.fix_generated_unless_locked(relation regclass) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $function$
BEGIN
  PERFORM multimaster.fix_generated(relation), multimaster.fix_exact(relation);
  RETURN true;
EXCEPTION WHEN lock_not_available THEN
  RETURN false;
END
$function$;

-- @grants

-- Every session calls this at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.tell_checksums() TO PUBLIC;

-- @export calls_user_function(tree)
-- Whether expression `tree` calls a function that is IMMUTABLE only by the word of a user.
EXISTS (
  SELECT FROM pg_catalog.regexp_matches({{tree}}::pg_catalog.text, ':(?:op)?funcid ([0-9]{5,})', 'g') m
  WHERE (SELECT p.oid >= 16384 AND p.probin IS NULL FROM pg_catalog.pg_proc p WHERE p.oid = m[1]::pg_catalog.oid))

-- @define checksum_settings
-- The same text of a value in every session.
SET datestyle = ISO SET timezone = UTC SET intervalstyle = postgres SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C'

-- @define row_checksum(row)
('x' || left(md5({{row}}::text), 15))::bit(60)::bigint

-- @define checksums
coalesce(nullif(current_setting('multimaster.checksums', true), ''), '{}')::jsonb

-- @define add_checksum(table, more)
-- Keeps the variable `sums`, with more added to that of a table.
set_config('multimaster.checksums',
  (sums || jsonb_build_object({{table}}, coalesce((sums -> ({{table}}))::numeric, 0) + {{more}}))::text, true)
