-- The position of a sequence does not show whether setval() or nextval() has moved it. A wrapper therefore records each
-- call of setval() for the check at COMMIT (touched.sql). It runs with the caller's privileges.
--
-- The parameter multimaster.set_sequences lists the OIDs of the sequences that the transaction has set, each between
-- spaces.

-- @install

{{wrap_setval((regclass, bigint), ($1, $2), setval_oid)}}

{{wrap_setval((regclass, bigint, boolean), ($1, $2, $3), setval3_oid)}}

-- Like setval(), but used when the proxy itself repositions a sequence. Unlike the setval() wrapper above, it does not
-- record the call for the check at COMMIT. It also leaves a client's currval() and lastval() unchanged.
CREATE OR REPLACE FUNCTION multimaster.set_position(relation regclass, value bigint, is_called boolean) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  latest bigint;
BEGIN
  IF current_setting('multimaster.proxy', true) = 'on' THEN
    BEGIN
      latest := currval(relation);
    EXCEPTION WHEN object_not_in_prerequisite_state THEN latest := NULL;
    END;
  END IF;
  PERFORM setval_internal(relation, value, is_called);
  IF latest IS NULL THEN RETURN value; END IF;
  -- The setval() above may have changed the session's currval(), and only a second setval() can restore it. That second
  -- call must not move the sequence. So it runs in a subtransaction, after an ALTER SEQUENCE that gives the sequence a
  -- new file. Rolling back the subtransaction discards that file, but currval() keeps the restored value.
  BEGIN
    PERFORM multimaster.execute_quietly(format('ALTER SEQUENCE %s AS bigint MINVALUE %s MAXVALUE %s RESTART',
      relation, least(s.seqmin, latest), greatest(s.seqmax, latest)))
    FROM pg_sequence s WHERE s.seqrelid = relation;
    PERFORM setval_internal(relation, latest);
    RAISE SQLSTATE 'MM000';
  EXCEPTION WHEN SQLSTATE 'MM000' THEN
    RETURN value;
  END;
END
$function$;

-- @uninstall

{{restore_displaced(setval, (regclass, bigint), bigint STRICT, setval_oid)}}

{{restore_displaced(setval, (regclass, bigint, boolean), bigint STRICT, setval3_oid)}}

-- @define has_set_sequences
-- Whether the transaction has called setval().
pg_catalog.current_setting('multimaster.set_sequences', true) OPERATOR(pg_catalog.<>) ''

-- @define was_set(sequence)
-- Whether the transaction has called setval() for the sequence.
pg_catalog.strpos(coalesce(pg_catalog.current_setting('multimaster.set_sequences', true), ''),
  {{setval_entry({{sequence}})}}) OPERATOR(pg_catalog.>) 0

-- @define setval_entry(sequence)
pg_catalog.concat(' ', {{sequence}}::pg_catalog.oid, ' ')

-- @define wrap_setval(parameters, values, symbol)
{{displace_built_in(setval, {{parameters}}, bigint STRICT, {{symbol}})}}

CREATE OR REPLACE FUNCTION pg_catalog.setval{{parameters}} RETURNS bigint
LANGUAGE plpgsql STRICT AS $function$
BEGIN
  {{keep_sequence_private($1)}}
  {{guard_setval}}
  IF NOT {{was_set($1)}} THEN
    PERFORM pg_catalog.set_config('multimaster.set_sequences',
      pg_catalog.concat(pg_catalog.current_setting('multimaster.set_sequences', true), {{setval_entry($1)}}), true);
  END IF;
  RETURN pg_catalog.setval_internal{{values}};
END
$function$;

{{forward_displaced(setval, {{parameters}}, bigint, {{values}})}}
