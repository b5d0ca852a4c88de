-- Converts interleaved sequences, of which each node takes every n-th value (steps.sql), to blocks (blocks.sql).

-- @install

-- Restores a sequence's original increment, bounds and start. steps.sql had changed them so that each node takes every
-- n-th value.
CREATE OR REPLACE FUNCTION multimaster.leave_steps(relation regclass) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  def multimaster.sequence;
BEGIN
  IF NOT EXISTS (SELECT FROM multimaster.sequence k WHERE k.sequence = relation) THEN RETURN; END IF;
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
