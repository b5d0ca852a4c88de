-- Verifies stored generated columns that call user-defined functions, which may be wrongly declared IMMUTABLE. Every
-- node must compute such a column itself: PostgreSQL accepts no value for it, and before version 18 does not decode it.
--
-- A trigger on the table adds up checksums of the written rows in the setting `multimaster.checksums`, both on the
-- origin and during replay. The origin sends its sums, and a replay fails if its own sums differ. The trigger is marked
-- as internal, like the guard's. Tables without such a column have no trigger and no overhead.

-- @install

-- Whether the table needs checksums, because a stored generated column calls a user-defined function.
CREATE OR REPLACE FUNCTION multimaster.has_doubtful_column(relation regclass) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN EXISTS (
    SELECT FROM pg_attribute a JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
    WHERE a.attrelid = relation AND CASE WHEN a.attgenerated = 's' THEN {{calls_user_function(d.adbin)}} END
  -- The tables of extensions are exempt, because an extension's script fills them separately on each node.
  ) AND NOT EXISTS (
    SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = relation AND d.deptype = 'e');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.on_generated() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{checksum_settings}} AS $function$
DECLARE
  sums jsonb := {{checksums}};
BEGIN
  -- This is an assignment because PERFORM would start a query for each row.
  sums := {{add_checksum(tg_relid::regclass::text, {{row_checksum(new)}})}};
  RETURN NULL;
END
$function$;

-- Adds every row of a table to the transaction's checksums. The origin calls this when it sends the whole table. The
-- other nodes insert those rows, so their checksum triggers arrive at the same sum.
CREATE OR REPLACE FUNCTION multimaster.add_all_checksums(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{checksum_settings}} AS $function$
DECLARE
  sums jsonb := {{checksums}};
  added numeric;
BEGIN
  IF NOT multimaster.has_doubtful_column(relation) THEN RETURN; END IF;
  -- The checksum casts each row to text, and the table's owner can define that cast with any code. So the query always
  -- runs as the owner. COALESCE keeps t.* from being expanded into columns.
  added := multimaster.ask_owner(multimaster.owner_of(relation), relation, 'coalesce(t.*) AS whole',
    $query$SELECT coalesce(sum({{row_checksum(whole)}}), 0) FROM source$query$);
  PERFORM {{add_checksum(relation::text, added)}};
END
$function$;

-- Sends the transaction's per-table checksums to the other nodes in a logical message, and resets the checksums.
CREATE OR REPLACE FUNCTION multimaster.tell_checksums() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM pg_logical_emit_message(true, '{{GENERATED_PREFIX}}', multimaster.to_utf8({{checksums}}::text));
  PERFORM set_config('multimaster.checksums', '', true);
END
$function$;

-- During replay, fails if this node's per-table checksums differ from the origin's, which are in "told". A table is
-- compared only if both nodes have a checksum for it, because one node may not have its checksum trigger yet.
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

-- Creates, enables or drops the checksum trigger of a table and of its child tables, as their columns require.
CREATE OR REPLACE FUNCTION multimaster.fix_generated(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  firing "char" := (SELECT t.tgenabled FROM pg_trigger t WHERE t.tgrelid = relation AND {{adds_checksums}} LIMIT 1);
BEGIN
  PERFORM multimaster.fix_generated(i.inhrelid) FROM pg_inherits i WHERE i.inhparent = relation
    AND (SELECT bool_or(c.relkind = 'r' AND c.relpersistence = 'p') FROM pg_class c WHERE c.oid = i.inhrelid);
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

-- At the start of a proxy, creates or drops the triggers of fix_generated() and fix_exact() as needed. Returns false if
-- the table is locked, for example by a transaction in doubt. The next start then tries again.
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
-- Whether expression `tree` calls a user-defined function that is not written in C. Such a function may be wrongly
-- declared IMMUTABLE.
EXISTS (
  SELECT FROM pg_catalog.regexp_matches({{tree}}::pg_catalog.text, ':(?:op)?funcid ([0-9]{5,})', 'g') m
  WHERE (SELECT pg_catalog.bool_or(p.oid >= 16384 AND p.probin IS NULL) FROM pg_catalog.pg_proc p
    WHERE p.oid = m[1]::pg_catalog.oid))

-- @define checksum_settings
-- SET clauses that give a value the same text, and thus the same checksum, in every session.
SET datestyle = ISO SET timezone = UTC SET intervalstyle = postgres SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C'

-- @define row_checksum(row)
('x' || left(md5({{row}}::text), 15))::bit(60)::bigint

-- @define checksums
coalesce(nullif(current_setting('multimaster.checksums', true), ''), '{}')::jsonb

-- @define add_checksum(table, more)
-- Adds `more` to the sum of `table` in the JSON variable `sums`, and stores the result in multimaster.checksums.
set_config('multimaster.checksums',
  (sums || jsonb_build_object({{table}}, coalesce((sums -> ({{table}}))::numeric, 0) + {{more}}))::text, true)
