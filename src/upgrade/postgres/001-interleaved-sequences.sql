-- Converts the interleaved sequences of protocol version 1, called "steps" in names, to blocks
-- (sequence-blocks/blocks.sql). The conversion needs all nodes, so it runs beside clients, and this file installs
-- functions. Until it ends, such a sequence can be used, altered and copied.
--
-- Every node returns the values of its own residue class. With `stride` classes and a sequence defined as START a
-- INCREMENT i, node n has the values a + i * (n - 1) + i * stride * k. START is moved into the class too, because
-- RESTART and TRUNCATE ... RESTART IDENTITY return to it. So is the bound to which a CYCLE sequence wraps around. CACHE
-- is not changed.
--
-- The classes are fixed by the sequence's original START (`anchor`). Shifting them later would let a node return values
-- that another node has already returned.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.sequence (
  sequence regclass PRIMARY KEY,
  anchor bigint NOT NULL,
  base_increment bigint NOT NULL,
  base_start bigint NOT NULL,
  base_min bigint NOT NULL,
  base_max bigint NOT NULL,
  increment bigint NOT NULL,
  start bigint NOT NULL,
  min bigint NOT NULL,
  max bigint NOT NULL
);
SELECT multimaster.set_comment('multimaster.sequence', NULL,
  'Sequences as they were defined (anchor, base_*) and as this node has them.');

-- Whether a sequence that a schema statement has created or altered is interleaved. Only the replay of a statement from
-- before the upgrade adds one, because its origin has done so; see upgrade/readers/sequence-scheme.ts.
CREATE OR REPLACE FUNCTION multimaster.takes_steps(relation regclass) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN {{is_interleaved(relation)}}
    OR coalesce(current_setting('{{SEQUENCES}}', true), '') = 'steps' AND NOT multimaster.is_origin()
      AND NOT EXISTS (SELECT FROM multimaster.sequence_run v WHERE v.sequence = relation);
END
$function$;

-- Returns the highest value in the column that owns the sequence, or the lowest for a descending sequence. Returns null
-- if no numeric column owns it.
CREATE OR REPLACE FUNCTION multimaster.furthest_in_table(sequence regclass, ascending boolean) RETURNS numeric
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  owner record;
  furthest numeric;
BEGIN
  SELECT d.refobjid::regclass AS relation, a.attname, jsonb_build_object(a.attname, a.atttypid) AS types INTO owner
  FROM pg_depend d JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
  WHERE d.classid = 'pg_class'::regclass AND d.objid = sequence AND d.refclassid = 'pg_class'::regclass
    AND d.refobjsubid > 0 AND d.deptype IN ('a', 'i')
    AND a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype, 'numeric'::regtype)
  LIMIT 1;
  IF NOT FOUND THEN RETURN NULL; END IF;
  -- Each partition or child table is queried separately, because each can have a different owner.
  SELECT CASE WHEN ascending THEN max(v.value) ELSE min(v.value) END INTO furthest FROM (
    WITH RECURSIVE family (member) AS (
      SELECT owner.relation::oid UNION SELECT i.inhrelid FROM family JOIN pg_inherits i ON i.inhparent = member)
    SELECT multimaster.ask_table(c.oid, owner.types, format('t.%I AS value', owner.attname),
      format('SELECT %s(value) FROM source', CASE WHEN ascending THEN 'max' ELSE 'min' END))::numeric
    FROM family JOIN pg_class c ON c.oid = member WHERE c.relkind <> 'p' AND c.relpersistence <> 't' OFFSET 0
  ) v (value);
  RETURN furthest;
END
$function$;

-- Returns a sequence's definition as the user gave it, in the base_* fields. The proxy alters the increment, start and
-- bounds on each node, and records the originals. If a parameter no longer has the value that the proxy set, the user
-- has changed it, so its current value is returned.
CREATE OR REPLACE FUNCTION multimaster.sequence_definition(relation regclass) RETURNS multimaster.sequence
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  known multimaster.sequence;
  s pg_sequence;
BEGIN
  SELECT * INTO STRICT s FROM pg_sequence WHERE seqrelid = relation;
  SELECT * INTO known FROM multimaster.sequence k WHERE k.sequence = relation;
  known.sequence := relation;
  known.anchor := coalesce(known.anchor, s.seqstart);
  IF known.increment IS DISTINCT FROM s.seqincrement THEN known.base_increment := s.seqincrement; END IF;
  IF known.start IS DISTINCT FROM s.seqstart THEN known.base_start := s.seqstart; END IF;
  IF known.min IS DISTINCT FROM s.seqmin THEN known.base_min := s.seqmin; END IF;
  IF known.max IS DISTINCT FROM s.seqmax THEN known.base_max := s.seqmax; END IF;
  RETURN known;
END
$function$;

-- Whether a sequence has enough values to be divided among the nodes. If not, a client's statement that defines it
-- fails. An existing sequence causes only a warning, and is left unchanged.
CREATE OR REPLACE FUNCTION multimaster.sequence_is_divisible(def multimaster.sequence, stride integer) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF div(def.base_max::numeric - def.base_min, abs(def.base_increment)::numeric) + 1 >= stride THEN RETURN true; END IF;
  IF multimaster.is_origin() THEN
    RAISE EXCEPTION 'sequence % has fewer values than there can be nodes', def.sequence
      USING ERRCODE = '0A000', HINT = format('Give it room for at least %s values (MINVALUE, MAXVALUE).', stride);
  END IF;
  RAISE WARNING 'sequence % has fewer values than there can be nodes: the nodes will return the same values',
    def.sequence;
  RETURN false;
END
$function$;

-- Whether the statement's text contains RESTART WITH this value. The sequence's state cannot show that, because a
-- sequence that this node has never used looks like a restarted one.
CREATE OR REPLACE FUNCTION multimaster.restarts_with(query text, value bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT EXISTS (
    SELECT FROM regexp_matches(query, '\mrestart\s+(?:with\s+)?([-+]?\d+)\M', 'gi') m WHERE m[1]::numeric = value
  )
$function$;

-- Adapts an interleaved sequence so that no two nodes return the same value. If "look_at_table" is true, also advances
-- it past the values in the column that owns it.
CREATE OR REPLACE FUNCTION multimaster.align_sequence(relation regclass, look_at_table boolean DEFAULT false)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  def multimaster.sequence := multimaster.sequence_definition(relation);
  known boolean := def.increment IS NOT NULL;
  changed boolean;
  cycles boolean;
  node integer;
  stride integer;
  step numeric;
  class numeric;
  last_value bigint;
  is_called boolean;
  next numeric;
  furthest numeric;
BEGIN
  IF NOT multimaster.takes_steps(relation) THEN RETURN; END IF;
  SELECT i.node_id, i.stride INTO STRICT node, stride FROM multimaster.installation i;
  SELECT s.seqcycle INTO STRICT cycles FROM pg_sequence s WHERE s.seqrelid = relation;
  SELECT s.last_value, s.is_called INTO last_value, is_called FROM multimaster.read_sequence(relation) s;
  IF known AND multimaster.is_origin()
    AND def.increment <> (SELECT s.seqincrement FROM pg_sequence s WHERE s.seqrelid = relation)
    AND (is_called OR NOT multimaster.restarts_with(current_query(), last_value))
  THEN
    RAISE EXCEPTION 'the increment of sequence % cannot be changed without a restart', relation
      USING ERRCODE = '0A000',
        DETAIL = 'Nodes could return values that other nodes have already returned.',
        HINT = 'Add RESTART WITH and a value that no node has reached.';
  END IF;
  IF NOT multimaster.sequence_is_divisible(def, stride) THEN RETURN; END IF;

  step := def.base_increment::numeric * stride;
  class := def.anchor + def.base_increment::numeric * (node - 1);
  next := multimaster.next_in_class(CASE WHEN is_called THEN last_value + sign(step) ELSE last_value END, class, step);
  changed := NOT is_called AND next <> last_value OR is_called AND next <> last_value + step;
  IF look_at_table THEN
    furthest := multimaster.furthest_in_table(relation, step > 0);
    IF sign(step) * (furthest - next) >= 0 THEN
      next := multimaster.next_in_class(furthest + sign(step), class, step);
      changed := true;
    END IF;
  END IF;
  PERFORM multimaster.put_sequence(def, class, step, cycles, next, changed);
END
$function$;

-- Alters a sequence so that it returns only this node's values, which are class + k * step. Records the original and
-- altered definitions. If "moved" is true, the sequence continues at "next".
CREATE OR REPLACE FUNCTION multimaster.put_sequence(
  def multimaster.sequence, class numeric, step numeric, cycles boolean, next numeric, moved boolean
) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  low numeric := def.base_min;
  high numeric := def.base_max;
  first numeric := multimaster.next_in_class(def.base_start, class, step);
  restart numeric;
BEGIN
  IF cycles AND step > 0 THEN low := multimaster.next_in_class(low, class, step); END IF;
  IF cycles AND step < 0 THEN high := multimaster.next_in_class(high, class, step); END IF;
  first := least(greatest(first, low), high);
  IF cycles AND next NOT BETWEEN low AND high THEN next := CASE WHEN step > 0 THEN low ELSE high END; END IF;
  restart := least(greatest(next, low), high);
  IF moved OR NOT EXISTS (
    SELECT FROM pg_sequence s WHERE s.seqrelid = def.sequence
      AND (s.seqincrement, s.seqstart, s.seqmin, s.seqmax) = (step, first, low, high)
  ) THEN
    PERFORM multimaster.execute_quietly(format(
      'ALTER SEQUENCE %s INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s', def.sequence, step, low, high, first
    ) || CASE WHEN moved THEN format(' RESTART WITH %s', restart) ELSE '' END);
    -- If this node has no values left, mark the last value as used, so that the next nextval() fails. Unusually, a
    -- rollback undoes this setval(), because ALTER SEQUENCE has just given the sequence a new file.
    IF moved AND restart <> next THEN PERFORM setval(def.sequence, restart::bigint, true); END IF;
  END IF;
  DELETE FROM multimaster.sequence k WHERE k.sequence = def.sequence
    AND (k.base_increment, k.base_start, k.base_min, k.base_max, k.increment, k.start, k.min, k.max)
      IS DISTINCT FROM (def.base_increment, def.base_start, def.base_min, def.base_max, step::bigint, first::bigint,
        low::bigint, high::bigint);
  INSERT INTO multimaster.sequence VALUES (
    def.sequence, def.anchor, def.base_increment, def.base_start, def.base_min, def.base_max, step, first, low, high
  ) ON CONFLICT DO NOTHING;
END
$function$;

-- Restores the original increment, bounds and start of an interleaved sequence.
CREATE OR REPLACE FUNCTION multimaster.leave_steps(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  def multimaster.sequence;
BEGIN
  IF NOT {{is_interleaved(relation)}} THEN RETURN; END IF;
  def := multimaster.sequence_definition(relation);
  PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s',
    relation, def.base_increment, def.base_min, def.base_max, def.base_start));
  DELETE FROM multimaster.sequence k WHERE k.sequence = relation;
  DELETE FROM multimaster.sequence_run k WHERE k.sequence = relation;
END
$function$;

-- Advances the conversion of sequences from interleaved values to blocks. There are two phases:
--
-- - Each node announces a limit for the values that it takes, a little beyond its current value.
-- - When all nodes have done so, any one of them allocates the first blocks beyond the highest limit.
--
-- Returns the allocation messages for the other nodes, or null if there is nothing to do.
CREATE OR REPLACE FUNCTION multimaster.take_over_steps(nodes integer[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' AS $function$
DECLARE
  own integer := multimaster.own_node();
  relation regclass;
  furthest numeric;
  told jsonb;
BEGIN
  FOR relation IN
    SELECT k.sequence FROM multimaster.sequence k JOIN pg_class c ON c.oid = k.sequence
    WHERE NOT EXISTS (SELECT FROM multimaster.sequence_block b WHERE b.sequence = k.sequence AND b.node = own)
    ORDER BY k.sequence::oid LIMIT 100
  LOOP
    told := coalesce(told, '[]') || multimaster.claim_steps(relation);
  END LOOP;
  IF told IS NOT NULL THEN RETURN told::text; END IF;
  FOR relation IN
    SELECT k.sequence FROM multimaster.sequence k JOIN pg_class c ON c.oid = k.sequence
    WHERE NOT EXISTS (SELECT FROM unnest(nodes) n WHERE NOT EXISTS (
      SELECT FROM multimaster.sequence_block b WHERE b.sequence = k.sequence AND b.node = n))
    ORDER BY k.sequence::oid LIMIT 100
  LOOP
    SELECT max(upper(b.held)) INTO furthest FROM multimaster.sequence_block b WHERE b.sequence = relation;
    PERFORM multimaster.leave_steps(relation);
    PERFORM multimaster.put_sequence_to(relation, furthest);
    told := coalesce(told, '[]') || multimaster.begin_values(relation, furthest, nodes);
  END LOOP;
  RETURN told::text;
END
$function$;

-- For a sequence that is being converted to blocks, records how far this node may take values: up to 64 values beyond
-- its next one. Returns the message that announces this limit to the other nodes.
CREATE OR REPLACE FUNCTION multimaster.claim_steps(relation regclass) RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own integer := multimaster.own_node();
  now record := multimaster.sequence_now(relation);
  lowest numeric := least(now.low, now.start);
  until numeric := least(now.high, now.next + 64 * now.step) + 1;
BEGIN
  INSERT INTO multimaster.sequence_block VALUES (relation, own, nummultirange(numrange(lowest, until)), true)
  ON CONFLICT (sequence, node) DO UPDATE SET held = excluded.held;
  PERFORM multimaster.note_run(relation, lowest);
  UPDATE multimaster.sequence_run k
  SET (quiet_low, quiet_high) = (
    CASE WHEN now.sign > 0 THEN lowest ELSE 1 - until END,
    CASE WHEN now.sign > 0 THEN until - 1 ELSE -lowest END)
  WHERE k.sequence = relation;
  RETURN multimaster.told_values(relation, ARRAY[own], false);
END
$function$;

-- @export is_interleaved(sequence)
EXISTS (SELECT FROM multimaster.sequence steps WHERE steps.sequence = {{sequence}})

-- @export unaligned_sequences(is_new_node)
-- A query for the interleaved sequences that this node has yet to align.
SELECT c.oid FROM pg_class c JOIN pg_sequence s ON s.seqrelid = c.oid JOIN multimaster.sequence k ON k.sequence = c.oid
WHERE {{is_new_node}} OR (k.increment, k.start, k.min, k.max) <> (s.seqincrement, s.seqstart, s.seqmin, s.seqmax)

-- @export restore_sequences
-- A query for the statements that restore each sequence's increment, start and bounds as the user defined them. Each
-- sequence keeps its position, so no value is returned twice.
SELECT format('ALTER SEQUENCE %s INCREMENT BY %s MINVALUE %s MAXVALUE %s START WITH %s',
  k.sequence, d.base_increment, d.base_min, d.base_max, d.base_start)
FROM multimaster.sequence k JOIN pg_class c ON c.oid = k.sequence, multimaster.sequence_definition(k.sequence) d
