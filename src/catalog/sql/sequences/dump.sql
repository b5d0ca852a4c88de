-- Computes the value that a dump must record for a sequence (sql/sequence-dump.ts). That is this node's current value,
-- or the end of the highest used block if that block lies further ahead. The blocks are read under the dump's snapshot,
-- so they cover every value in the dumped rows.

-- @install

CREATE OR REPLACE FUNCTION multimaster.dumped_position(relation oid, INOUT last_value bigint, INOUT is_called boolean)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
  s pg_sequence;
  sign numeric;
  steps numeric;
BEGIN
  SELECT * INTO s FROM pg_sequence WHERE seqrelid = relation AND NOT seqcycle;
  IF NOT FOUND OR has_sequence_privilege(caller, s.seqrelid, 'SELECT') IS NOT TRUE THEN RETURN; END IF;
  sign := sign(s.seqincrement::numeric);
  SELECT div(least(max(upper(r)) - 1, greatest(s.seqmax * sign, s.seqmin * sign)) - last_value * sign,
    s.seqincrement * sign) INTO steps
  FROM multimaster.sequence_block b, unnest(b.held) r
  WHERE b.sequence = relation AND b.used AND upper(r) > last_value * sign
    AND NOT (b.node = multimaster.own_node() AND lower(r) <= (last_value::numeric + s.seqincrement) * sign)
  HAVING count(*) > 0;
  IF steps IS NULL THEN RETURN; END IF;
  last_value := last_value + steps * s.seqincrement;
  is_called := true;
END
$function$;

-- @grants

-- The session of pg_dump calls this.
GRANT EXECUTE ON FUNCTION multimaster.dumped_position(oid, bigint, boolean) TO PUBLIC;
