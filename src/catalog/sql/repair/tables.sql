-- Describes, reads and writes tables for `pgmm repair` (src/features/repair). Every statement about a user's table runs
-- as the table's owner if it can call that user's code.

-- @install

-- Returns the tables that store the rows of the named table: its leaf partitions, or else the table itself. A null name
-- stands for all replicated tables.
CREATE OR REPLACE FUNCTION multimaster.repair_tables(name text) RETURNS SETOF text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF name IS NULL THEN
    RETURN QUERY SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND {{is_user_schema}};
  ELSIF cardinality(parse_ident(name)) <> 2 THEN
    RAISE invalid_name USING MESSAGE = format('table %s must be named with its schema, as in public.orders', name);
  ELSE
    RETURN QUERY WITH RECURSIVE tree AS (
      SELECT c.oid, c.relkind FROM pg_class c WHERE c.oid = name::regclass
      UNION ALL SELECT c.oid, c.relkind
      FROM tree p JOIN pg_inherits i ON i.inhparent = p.oid JOIN pg_class c ON c.oid = i.inhrelid
      WHERE p.relkind = 'p' AND c.relkind <> 'f'
    ) SELECT t.oid::regclass::text FROM tree t WHERE t.relkind <> 'p';
  END IF;
END
$function$;

-- Returns a Table of features/repair/protocol.ts. Fails for a relation whose rows cannot be repaired.
CREATE OR REPLACE FUNCTION multimaster.repair_describe(relation regclass) RETURNS json
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  c pg_class := multimaster.current_class(relation);
  n pg_namespace;
BEGIN
  SELECT * INTO n FROM pg_namespace x WHERE x.oid = c.relnamespace;
  IF c.relkind <> 'r' OR c.relpersistence <> 'p' OR NOT {{is_user_schema}} THEN
    RAISE wrong_object_type USING MESSAGE = format('%s is not a replicated table%s', relation,
      CASE c.relkind WHEN 'm' THEN ': run REFRESH MATERIALIZED VIEW through a proxy' END);
  END IF;
  RETURN json_build_object(
    'name', relation::text,
    'oid', c.oid::bigint,
    'definition', multimaster.describe_relation(relation),
    'storage', concat_ws(' ', c.oid, c.relfilenode, c.relnatts),
    'firesOnReplay', EXISTS (SELECT FROM pg_rewrite r WHERE r.ev_class = relation AND r.ev_enabled IN ('A', 'R'))
      OR EXISTS (
        SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgenabled IN ('A', 'R')
          AND (NOT t.tgisinternal OR t.tgconstrrelid <> 0) AND ({{has_replay_condition}}) IS NOT TRUE),
    'uncheckedKey', (SELECT min(k.conname::text) {{from_deferrable_keys}} AND t.tgenabled NOT IN ('A', 'R')),
    'columns', ARRAY(
      SELECT json_build_object('name', a.attname, 'isGenerated', a.attgenerated <> '',
        'isKey', EXISTS (
          SELECT FROM pg_index i WHERE i.indrelid = relation AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])
            AND (i.indisreplident OR i.indisprimary AND c.relreplident <> 'i')),
        'sequence', coalesce((
          SELECT min(s.seqrelid::regclass::text) FROM pg_attrdef f
          JOIN pg_depend d ON d.classid = 'pg_attrdef'::regclass AND d.objid = f.oid
          JOIN pg_sequence s ON d.refclassid = 'pg_class'::regclass AND s.seqrelid = d.refobjid
          WHERE f.adrelid = relation AND f.adnum = a.attnum
        ), pg_get_serial_sequence(coalesce(pg_partition_root(relation), relation)::text, a.attname)))
      FROM pg_attribute a WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum));
END
$function$;

-- Returns the first value of a query of the CTE "source". For each row of the table, "source" has the location, the
-- compared text, and the text of each column. format() calls a type's output function, and never a user's cast.
CREATE OR REPLACE FUNCTION multimaster.repair_read(relation regclass, question text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET row_security = off SET constraint_exclusion = off
SET max_parallel_workers_per_gather = 0 AS $function$
DECLARE
  -- Under an old snapshot, this call fails if the table was truncated or rewritten, and would thus appear empty.
  owner name := multimaster.role_to_read(relation);
BEGIN
  RETURN multimaster.ask_owner(owner, relation, format(
    't.ctid AS tid, t.xmin AS version, (%s)::text COLLATE "C" AS content, ARRAY[%s]::text[] AS fields',
    {{compared_row(relation)}}, (
      SELECT string_agg(format(CASE WHEN {{may_be_lossy(a.atttypid)}} OR a.atttypid = ANY ({{interval_types}})
        THEN 'multimaster.exact_text(t.%I) COLLATE "C"'
        ELSE 'CASE num_nulls(t.%1$I) WHEN 0 THEN format(''%%s'', t.%1$I) COLLATE "C" END' END, a.attname),
        ', ' ORDER BY a.attnum)
      FROM pg_attribute a WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped
    )), question, 'repair');
END
$function$;

-- Runs a statement as the table's owner, and returns its first value. The statement must use the table through "view",
-- which exists only during this call, and to which neither row security nor revoked privileges apply.
CREATE OR REPLACE FUNCTION multimaster.repair_run(relation regclass, view text, statement text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  class pg_class;
  owner name;
  answer text;
BEGIN
  PERFORM multimaster.role_to_read(relation);
  class := multimaster.current_class(relation);
  owner := pg_get_userbyid(class.relowner);
  PERFORM multimaster.execute_quietly(format('CREATE VIEW %s AS SELECT t.ctid, t.xmin, t.* FROM %s %s t', view,
    CASE WHEN class.relkind <> 'p' THEN 'ONLY' END, relation));
  PERFORM multimaster.grant_only('SELECT, INSERT, UPDATE, DELETE', view::regclass, owner);
  -- The functions of constraints and indexes often rely on the search path to find each other.
  answer := (multimaster.run_as(owner, '{}', statement, 'repair', owner, concat_ws(', ', 'pg_catalog',
    multimaster.trusted_path(owner, class.relnamespace::regnamespace::text || ', public'), 'pg_temp'))).answer;
  PERFORM multimaster.execute_quietly(format('DROP VIEW %s', view)), pg_advisory_unlock_all();
  RETURN answer;
END
$function$;

-- Returns the replicated tables that this transaction has locked in order to write their rows.
CREATE OR REPLACE FUNCTION multimaster.repair_written() RETURNS SETOF text
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT c.oid::regclass::text
  FROM pg_locks l JOIN pg_class c ON c.oid = l.relation JOIN pg_namespace n ON n.oid = c.relnamespace
  WHERE l.pid = pg_backend_pid() AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
    AND c.relkind = 'r' AND c.relpersistence = 'p' AND {{is_user_schema}}
$function$;

-- Returns the foreign keys from and to a table, as ForeignKey of features/repair/foreign-keys.ts. A partition's keys
-- are described by the constraints of its ancestors.
CREATE OR REPLACE FUNCTION multimaster.repair_foreign_keys(relation regclass) RETURNS SETOF json
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT json_build_object('name', k.conname,
    'child', {{key_end(k.conrelid, k.conkey)}},
    'parent', {{key_end(k.confrelid, k.confkey)}},
    'operators', {{operator_names(k.conpfeqop)}},
    'parentOperators', {{operator_names(k.conppeqop)}},
    'isMatchFull', k.confmatchtype = 'f',
    -- "conperiod" and "conenforced" exist from PostgreSQL 18 on.
    'hasPeriod', to_jsonb(k) @> '{"conperiod": true}')
  FROM (SELECT relation::oid || ARRAY(SELECT pg_partition_ancestors(relation)::oid)) own (tables), pg_constraint k
  WHERE k.contype = 'f' AND k.conparentid = 0 AND CASE WHEN ARRAY[k.conrelid, k.confrelid] && own.tables
    THEN NOT to_jsonb(k) @> '{"conenforced": false}' END
$function$;

-- Whether a sequence may still return one of the numbers, as far as this node knows. That holds for a number beyond the
-- server's position or the reservation. With blocks, it holds beyond all blocks, in an unused block, or in this node's
-- block after the current position.
CREATE OR REPLACE FUNCTION multimaster.repair_may_repeat(relation regclass, numbers numeric[]) RETURNS boolean
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM multimaster.sequence_range(relation) s, multimaster.read_sequence(relation) r, unnest(numbers) n
    WHERE NOT {{has_blocks(relation)}} AND 2 * n * s.sign
        >= least(multimaster.sequence_position(relation, s.sign), (multimaster.reservation_of(relation)).position)
      OR n * s.sign >= (SELECT max(upper(b.held)) FROM multimaster.sequence_block b WHERE b.sequence = relation)
      OR EXISTS (
        SELECT FROM multimaster.sequence_block b WHERE b.sequence = relation AND b.node <> 0 AND b.held @> (n * s.sign)
          AND (NOT b.used OR b.node = multimaster.own_node() AND (n - r.last_value) * s.sign >= r.is_called::integer)))
$function$;

-- @define key_end(table, numbers)
-- One end of a foreign key. Types are base types, so that a comparison runs no domain's constraints.
json_build_object('table', {{table}}::regclass::text, 'isRepaired', {{table}} = ANY (own.tables), 'columns', ARRAY(
  SELECT json_build_object('name', a.attname, 'type', ({{base_type}}), 'collation', (
    SELECT l.oid::regcollation::text FROM pg_collation l WHERE l.oid = a.attcollation AND NOT l.collisdeterministic))
  FROM unnest({{numbers}}) WITH ORDINALITY u (attnum, n)
  JOIN pg_attribute a ON a.attrelid = {{table}} AND a.attnum = u.attnum ORDER BY u.n))
