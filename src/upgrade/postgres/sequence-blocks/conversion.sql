-- Replaces the blocks of a sequence with a key and a reservation (catalog/sql/sequences/keys.sql), once all nodes have
-- the version SINCE_0_11. A sequence that the cluster has never used only gets its key.
--
-- The sequence continues above all used blocks. The use of any other block needs an allocation, which conflicts with
-- the conversion at a row of sequence_block, or fails after it.

-- @install

CREATE OR REPLACE FUNCTION multimaster.leave_blocks(relation regclass, key text, defined numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  DELETE FROM multimaster.sequence_block b WHERE b.sequence = relation;
  DELETE FROM multimaster.sequence_run k WHERE k.sequence = relation;
  DELETE FROM multimaster.sequence_suspension k WHERE k.sequence = relation;
  INSERT INTO multimaster.sequence_key
  VALUES (relation, key, defined, multimaster.sequence_direction(relation), pg_relation_filenode(relation));
EXCEPTION WHEN unique_violation THEN
  {{raise_converted}}
END
$function$;

-- Converts some sequences. Returns the messages for the other nodes, or null if there is nothing to do.
CREATE OR REPLACE FUNCTION multimaster.convert_sequences() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $function$
DECLARE
  relation regclass;
  now record;
  next numeric;
  defined numeric;
  findings jsonb[];
BEGIN
  FOR relation IN
    SELECT s.seqrelid FROM pg_sequence s
    WHERE NOT EXISTS (SELECT FROM multimaster.sequence_key k WHERE k.sequence = s.seqrelid)
      AND NOT {{is_interleaved(s.seqrelid)}} AND NOT {{is_temporary_sequence(s.seqrelid)}}
    LIMIT {{sequences_per_conversion}}
  LOOP
    PERFORM FROM multimaster.sequence_block b WHERE b.sequence = relation FOR UPDATE;
    now := multimaster.sequence_range(relation);
    SELECT multimaster.next_in_class(coalesce(max(upper(b.held)) FILTER (WHERE b.used), min(lower(b.held))),
      coalesce(max(lower(r)) FILTER (WHERE b.node <> 0), now.start), now.step)
    INTO next FROM multimaster.sequence_block b, unnest(b.held) r WHERE b.sequence = relation;
    defined := CASE WHEN next > now.high THEN 2 * now.high + 1
      WHEN next IS NOT NULL THEN 2 * greatest(next, now.low) END;
    PERFORM multimaster.leave_blocks(relation, relation::text, trunc(defined));
    findings := findings || jsonb_build_object('sequence', relation::text, 'converted', trunc(defined)::text);
  END LOOP;
  RETURN multimaster.as_findings(findings);
END
$function$;

-- @define has_blocks(sequence)
(EXISTS (SELECT FROM multimaster.sequence_block b WHERE b.sequence = {{sequence}}) OR {{is_interleaved({{sequence}})}})

-- @define refuse_converted
-- Fails if the sequence in the variable `relation` has a key. It must follow the change of sequence_block, which waits
-- for a conversion in progress.
IF EXISTS (SELECT FROM multimaster.sequence_key k WHERE k.sequence = relation) THEN {{raise_converted}} END IF;

-- @define raise_converted
RAISE EXCEPTION 'could not serialize access due to concurrent use of a sequence'
  USING ERRCODE = 'serialization_failure', HINT = 'Retry the transaction.',
    DETAIL = format('Sequence %s has just been upgraded.', relation);

-- @define sequences_per_conversion
500
