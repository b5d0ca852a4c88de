-- Finds the rows of pg_class, pg_type, pg_proc and pg_namespace that a transaction has written, for the schema digest.
--
-- The candidates are the relations that the transaction has locked, and the objects that its schema statements have
-- reported. A C function can write other rows, so PostgreSQL's count of written rows must prove that none is missing:
--
-- - Either the count is no higher than the number of rows that were found, plus the writes of new-types.sql.
-- - Or all writes were _locked writes_. These are the writes of commands such as ALTER TABLE, which may write a row
--   several times, but lock each relation that they change, and write no types but row types. Such a command can call
--   functions, whose writes are counted with its own. This proof is therefore void if the database has an unknown C
--   function, or if a lock on the catalog shows a direct write.
--
-- Without such a proof, the whole catalog is read. That also covers RESET ALL and a rollback to a savepoint, which
-- reset the settings below but not PostgreSQL's counts. The counts of locked writes are sealed, and an earlier value
-- of them is only lower. The candidates need no seal, because each is checked.

-- @install

-- Adds the objects of the current schema statement to the candidates in `multimaster.reported_objects`.
CREATE OR REPLACE FUNCTION multimaster.record_reported_objects(tag text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  objects oid[];
BEGIN
  {{return_if_many_reported}}
  IF tag IN ('GRANT', 'REVOKE') THEN
    -- These commands neither lock nor report their objects, so each word of the query counts as a possible name.
    objects := ARRAY(
      SELECT o.oid FROM (
        SELECT DISTINCT coalesce(m[1], lower(m[2]))::name
        FROM regexp_matches(left(current_query_here(), 1000), '"([^"]+)"|(\w+)', 'g') m
      ) w (name), LATERAL (
        SELECT x.oid FROM pg_class x WHERE x.relname = w.name
        UNION ALL SELECT x.oid FROM pg_type x WHERE x.typname = w.name
        UNION ALL SELECT x.oid FROM pg_proc x WHERE x.proname = w.name
        UNION ALL SELECT x.oid FROM pg_namespace x WHERE x.nspname = w.name OFFSET 0
      ) o);
  ELSE
    objects := ARRAY(SELECT c.objid FROM pg_event_trigger_ddl_commands() c);
  END IF;
  PERFORM set_config('multimaster.reported_objects', ({{reported_objects}} || objects)::text, true);
END
$function$;

-- Returns the OIDs of the rows that the transaction has written. `locked` lists the users' relations that it has
-- locked, and `targets` the relations, including catalogs, on which it holds the lock of a direct write. Indexes, TOAST
-- tables, row types and built-in objects may be missing from the result.
CREATE OR REPLACE FUNCTION multimaster.written_objects(locked oid[], targets oid[],
  OUT classes oid[], OUT types oid[], OUT functions oid[], OUT schemas oid[])
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_once}} AS $function$
DECLARE
  is_counted boolean := current_setting('track_counts') = 'on';
  reported oid[] := {{reported_objects}};
  locked_writes bigint[] := {{locked_writes}};
  repeated bigint[] := {{repeated_writes}};
BEGIN
  IF locked_writes <> '{0,0}' THEN
    -- Above READ COMMITTED, the snapshot can hide a C function that the transaction has called.
    IF current_setting('transaction_isolation') <> 'read committed' OR multimaster.has_unknown_code() THEN
      locked_writes := '{0,0}';
    ELSE
      -- Renumbering a row type locks both catalogs. A direct write then shows by its lock on an index, as in
      -- commit/catalog-writes.sql.
      IF repeated[1] > 0 THEN
        targets := ARRAY(SELECT i.indrelid FROM pg_index i
          WHERE i.indrelid IN ('pg_class'::regclass, 'pg_type'::regclass) AND i.indexrelid = ANY (targets));
      END IF;
      -- A direct write voids only the count of its own catalog.
      locked_writes := ARRAY[{{unless_written(pg_class, 1)}}, {{unless_written(pg_type, 2)}}];
    END IF;
  END IF;
  {{find_written(classes, pg_class, locked || reported, locked_writes[1], repeated[1], true)}}
  {{find_written(types, pg_type, ARRAY(
    SELECT unnest(ARRAY[t.oid, t.typarray]) FROM pg_type t
    WHERE t.oid = ANY (reported || ARRAY(SELECT c.reltype FROM {{relations_of(classes)}}))
  ), locked_writes[2], repeated[2], x.oid >= 16384)}}
  {{find_written(functions, pg_proc, reported, 0, repeated[3], x.oid >= 16384)}}
  {{find_written(schemas, pg_namespace, reported, 0, 0, true)}}
END
$function$;

-- @define find_written(result, catalog, candidates, locked_count, repeats, scanned)
-- PL/pgSQL that assigns the OIDs of the written rows of a catalog to `result`, which stays null if there were no
-- writes. If the candidates may be incomplete, it reads all rows `x` that meet the condition `scanned`.
IF {{row_writes({{catalog}})}} > 0 OR NOT is_counted THEN
  {{result}} := ARRAY(SELECT x.oid FROM {{catalog}} x WHERE x.oid = ANY ({{candidates}}) AND {{is_own_row(x)}});
  IF (is_counted AND {{row_writes({{catalog}})}} IN (cardinality({{result}}) + {{repeats}}, {{locked_count}}))
    IS NOT TRUE
  THEN
    {{result}} := ARRAY(SELECT x.oid FROM {{catalog}} x WHERE {{scanned}} AND {{is_own_row(x)}});
  END IF;
END IF;

-- @define unless_written(catalog, place)
-- The count of a catalog's locked writes and of those of new-types.sql, or 0 after a direct write.
CASE WHEN '{{catalog}}'::regclass = ANY (targets) THEN 0 ELSE locked_writes[{{place}}] + repeated[{{place}}] END

-- @define row_writes(catalog)
(pg_stat_get_xact_tuples_inserted('{{catalog}}'::regclass) + pg_stat_get_xact_tuples_updated('{{catalog}}'::regclass))

-- @define reported_objects
coalesce(nullif(current_setting('multimaster.reported_objects', true), ''), '{}')::oid[]

-- @define return_if_many_reported
-- Extending a long list after each statement would cost more than one scan at COMMIT.
IF length(current_setting('multimaster.reported_objects', true)) > 4000 THEN RETURN; END IF;

-- @define repeated_writes
-- The numbers of rows in pg_class, pg_type and pg_proc that the transaction wrote again to renumber its new types.
coalesce(nullif(multimaster.get_sealed('repeated_writes', transaction_timestamp()), ''), '{0,0,0}')::bigint[]

-- @define locked_writes
-- The transaction's counts of locked writes to pg_class and to pg_type.
coalesce(nullif(multimaster.get_sealed('locked_writes', transaction_timestamp()), ''), '{0,0}')::bigint[]

-- @define begin_locked_writes
-- PL/pgSQL after which all writes count as locked writes, until end_locked_writes. It must follow begin_statement. If
-- another schema statement begins in between, only the writes of that statement can count.
--
-- The setting holds the counts of all other writes so far. It also holds the statement's number, because a user's
-- function can restore an earlier value, and PostgreSQL does so after an index build.
DECLARE
  sums bigint[] := {{locked_writes}};
BEGIN
  PERFORM multimaster.set_sealed('other_writes', transaction_timestamp(),
    ARRAY[{{row_writes(pg_class)}} - sums[1], {{row_writes(pg_type)}} - sums[2], {{statements_begun}}::bigint]::text);
END;

-- @define end_locked_writes
DECLARE
  other bigint[] := nullif(multimaster.get_sealed('other_writes', transaction_timestamp()), '');
BEGIN
  IF other[3]::text = {{statements_begun}} THEN
    PERFORM set_config('multimaster.other_writes', '', true), multimaster.set_sealed('locked_writes',
      transaction_timestamp(), ARRAY[{{row_writes(pg_class)}} - other[1], {{row_writes(pg_type)}} - other[2]]::text);
  END IF;
END;

-- @define track_written_rows
-- PL/pgSQL for an event trigger that fires at the start and at the end of each schema statement.
IF tg_tag ~ '^((CREATE|ALTER) (TABLE|FOREIGN TABLE|INDEX|SEQUENCE|VIEW|TRIGGER|RULE)|DROP (TABLE|INDEX))$' THEN
  IF tg_event = 'ddl_command_start' THEN {{begin_locked_writes}} ELSE {{end_locked_writes}} END IF;
ELSIF tg_event = 'ddl_command_end' THEN
  PERFORM multimaster.record_reported_objects(tg_tag);
END IF;

-- @define relations_locked_here
-- An array of the users' relations on which the transaction holds a lock.
ARRAY(SELECT DISTINCT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation >= 16384)

-- @define plan_once
-- SET clauses like `plan_by_key`, under which a function and its callees also plan each query only once.
{{plan_by_key}} SET enable_material = off SET plan_cache_mode = force_generic_plan
