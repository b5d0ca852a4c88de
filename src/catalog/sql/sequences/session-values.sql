-- Carries the results of currval() and lastval() to another node when a router moves a session. No function can set
-- them without moving the sequence. The new node therefore keeps them in the parameter multimaster.sequence_values, and
-- redirects the session's calls to the functions below (session/features/router/sequence-values.ts).
--
-- The parameter is a JSON object. Its keys are the qualified names of sequences, and the empty string for lastval().

-- @install

CREATE OR REPLACE FUNCTION multimaster.lastval() RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN lastval();
  {{or_carried_value('')}}
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.currval(sequence regclass) RETURNS bigint
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = on AS $function$
BEGIN
  RETURN currval(sequence);
  {{or_carried_value(sequence::text)}}
END
$function$;

-- Returns the parameter for the next node, or null if the session has taken no value. Each call of currval() takes a
-- lock, so a database with many sequences gets only lastval().
CREATE OR REPLACE FUNCTION multimaster.sequence_values() RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = on SET lock_timeout = 100
AS $function$
DECLARE
  taken jsonb;
  sequences regclass[];
  sequence regclass;
BEGIN
  BEGIN
    taken := jsonb_build_object('', multimaster.lastval());
  EXCEPTION WHEN object_not_in_prerequisite_state OR insufficient_privilege THEN RETURN NULL;
  END;
  sequences := ARRAY(SELECT s.seqrelid FROM pg_sequence s LIMIT {{max_sequences}} + 1);
  FOREACH sequence IN ARRAY CASE WHEN cardinality(sequences) <= {{max_sequences}} THEN sequences ELSE '{}' END LOOP
    BEGIN
      taken := taken || jsonb_build_object(sequence::text, multimaster.currval(sequence));
    -- The session has not used the sequence, or a schema change holds it. The value then stays undefined.
    EXCEPTION WHEN object_not_in_prerequisite_state OR insufficient_privilege OR lock_not_available THEN CONTINUE;
    END;
  END LOOP;
  RETURN taken::text;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.lastval() TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.currval(regclass) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.sequence_values() TO PUBLIC;

-- @define max_sequences
500

-- @define carried_values
nullif(current_setting('multimaster.sequence_values', true), '')::jsonb

-- @define or_carried_value(key)
EXCEPTION WHEN object_not_in_prerequisite_state THEN
  IF {{carried_values}} ? {{key}} THEN RETURN {{carried_values}} ->> {{key}}; END IF;
  RAISE;
