-- The keys and reservations of sequences (docs/internals/sequences.md). Both are equal on all nodes, because a
-- transaction that changes them sends a signed message (catalog/sequence-message.ts).
--
-- A _position_ is the state of a sequence as one ascending number: twice last_value, negated for a negative increment,
-- plus one if is_called is set.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.sequence_key (
  sequence regclass PRIMARY KEY,
  key text NOT NULL,
  defined numeric,
  direction integer NOT NULL,
  filenode oid NOT NULL
);
SELECT multimaster.set_comment('multimaster.sequence_key', NULL,
  'The name of each sequence in the cluster. ALTER SEQUENCE gives it a new one, with the position "defined".');
SELECT multimaster.set_comment('multimaster.sequence_key', 'filenode',
  'If the sequence has another filenode on this server, the current transaction may have altered it.');

-- Rows are only inserted and deleted, so the reservations of two nodes never conflict.
CREATE TABLE IF NOT EXISTS multimaster.sequence_reservation (
  key text NOT NULL,
  era integer NOT NULL,
  position numeric NOT NULL,
  id uuid DEFAULT gen_random_uuid(),
  PRIMARY KEY (key, id)
);
SELECT multimaster.set_comment('multimaster.sequence_reservation', NULL,
  'No committed value of a sequence lies beyond the highest position of its latest era.');

-- Returns the position of this server's sequence. The lock keeps ALTER SEQUENCE away until the transaction ends.
CREATE OR REPLACE FUNCTION multimaster.sequence_position(relation regclass, direction integer) RETURNS numeric
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN coalesce(2::numeric * direction * pg_sequence_last_value(relation) + 1,
    (SELECT 2::numeric * direction * s.last_value + s.is_called::integer FROM multimaster.read_sequence(relation) s));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.sequence_direction(relation regclass) RETURNS integer
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  RETURN (SELECT sign(s.seqincrement) FROM pg_sequence s WHERE s.seqrelid = relation);
END
$function$;

-- Returns the key of a sequence and its reservation. A sequence without a row has its name as the key.
CREATE OR REPLACE FUNCTION multimaster.reservation_of(
  relation regclass, OUT key text, OUT defined numeric, OUT era integer, OUT "position" numeric
) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  SELECT k.key, k.defined INTO key, defined FROM multimaster.sequence_key k WHERE k.sequence = relation;
  key := coalesce(key, relation::text);
  SELECT r.era, r.position INTO era, "position" FROM multimaster.sequence_reservation r
  WHERE r.key = reservation_of.key ORDER BY r.era DESC, r.position DESC LIMIT 1;
  IF NOT FOUND AND defined IS NOT NULL THEN SELECT 0, defined INTO era, "position"; END IF;
END
$function$;

-- Stores a reservation, and deletes those that it replaces.
CREATE OR REPLACE FUNCTION multimaster.reserve_values(key text, era integer, "position" numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  DELETE FROM multimaster.sequence_reservation WHERE ctid = ANY (ARRAY(
    SELECT r.ctid FROM multimaster.sequence_reservation r
    WHERE r.key = $1 AND (r.era, r.position) <= ($2, $3) FOR UPDATE SKIP LOCKED));
  INSERT INTO multimaster.sequence_reservation VALUES ($1, $2, $3);
END
$function$;

-- Removes the key of a sequence. Reservations that are locked stay, and are never read again.
CREATE OR REPLACE FUNCTION multimaster.drop_key(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  dropped text;
BEGIN
  DELETE FROM multimaster.sequence_key k WHERE k.sequence = relation RETURNING k.key INTO dropped;
  -- Above READ COMMITTED, a row that was replaced after the snapshot would fail the transaction.
  IF NOT FOUND OR {{keeps_snapshot}} THEN RETURN; END IF;
  DELETE FROM multimaster.sequence_reservation WHERE ctid = ANY (ARRAY(
    SELECT r.ctid FROM multimaster.sequence_reservation r WHERE r.key = dropped FOR UPDATE SKIP LOCKED));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.store_key(relation regclass, key text, defined numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.drop_key(relation);
  INSERT INTO multimaster.sequence_key
  VALUES (relation, key, defined, multimaster.sequence_direction(relation), pg_relation_filenode(relation));
END
$function$;

-- Gives a new key to a sequence that the transaction has created, altered or restarted. Returns the message for the
-- other nodes. "altered" tells the proxy to check that this server had the position of the cluster.
CREATE OR REPLACE FUNCTION multimaster.renew_key(relation regclass) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  key text := gen_random_uuid();
  defined numeric := multimaster.sequence_position(relation, multimaster.sequence_direction(relation));
  is_altered boolean := EXISTS (SELECT FROM multimaster.sequence_key k WHERE k.sequence = relation);
BEGIN
  PERFORM multimaster.store_key(relation, key, defined);
  RETURN jsonb_build_object('sequence', relation::text, 'key', key, 'defined', defined::text,
    'oid', relation::oid::bigint, 'altered', is_altered);
END
$function$;

-- During replay, sets the position of a sequence in such a way that a rollback undoes it. Without a key, this precedes
-- a change of the bounds, which PostgreSQL would check against this server's outdated position.
CREATE OR REPLACE FUNCTION multimaster.replay_key(relation regclass, key text, defined numeric) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
BEGIN
  IF EXISTS (SELECT FROM multimaster.sequence_key k
    WHERE k.sequence = relation AND k.filenode = pg_relation_filenode(relation))
  THEN
    PERFORM multimaster.execute_keeping_plans(format('ALTER SEQUENCE %s RESTART', relation));
  END IF;
  PERFORM {{set_position(relation, defined, multimaster.sequence_direction(relation))}};
  IF key IS NOT NULL THEN PERFORM multimaster.store_key(relation, key, defined);
  ELSE UPDATE multimaster.sequence_key k SET filenode = pg_relation_filenode(relation) WHERE k.sequence = relation;
  END IF;
END
$function$;

-- Returns the message that precedes a change of a sequence's bounds, or null if none is needed. For an identity
-- column's sequence, "relation" is the table and "owner" is the column's name.
CREATE OR REPLACE FUNCTION multimaster.position_for_bounds(relation regclass, owner text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  known multimaster.sequence_key;
BEGIN
  {{require_proxy(position_for_bounds)}}
  IF owner <> '' THEN relation := {{identity_sequence(relation, owner)}}; END IF;
  SELECT k.* INTO known FROM multimaster.sequence_key k JOIN pg_class c ON c.oid = k.sequence
  WHERE k.sequence = relation AND pg_has_role({{outer_role}}, c.relowner, 'USAGE');
  IF NOT FOUND THEN RETURN NULL; END IF;
  RETURN multimaster.as_findings(ARRAY[jsonb_build_object('sequence', relation::text,
    'defined', multimaster.sequence_position(relation, multimaster.sequence_direction(relation))::text)]);
END
$function$;

-- Formats a result for catalog/sequence-message.ts. One with non-ASCII characters is returned in hexadecimal, so that
-- it is the same in every client_encoding.
CREATE OR REPLACE FUNCTION multimaster.as_findings(findings jsonb[]) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF findings::text COLLATE "C" ~ '[^ -~]' THEN
    RETURN jsonb_build_array(encode(multimaster.to_utf8(to_jsonb(findings)::text), 'hex'))::text;
  END IF;
  RETURN to_jsonb(findings)::text;
END
$function$;

-- Before PREPARE TRANSACTION, returns the messages about the sequences that the transaction has defined, as a JSON
-- array, or null if there are none.
--
-- The arguments concern sequences with blocks. "is_mixed" means that a node has a version before SINCE_0_11, so that
-- new sequences need blocks too. "nodes" lists all data nodes. "claimed" lists sequences to skip: the proxy has
-- allocated their values in a separate transaction, which this transaction's snapshot may not show.
CREATE OR REPLACE FUNCTION multimaster.claim_values(is_mixed boolean, nodes integer[], claimed oid[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  touched oid[] := multimaster.touched_sequences();
  relation regclass;
  file oid;
  exclusive oid[];
  finding jsonb;
  findings jsonb[];
BEGIN
  IF touched = '{}' OR current_setting('transaction_read_only') = 'on' THEN RETURN NULL; END IF;
  {{require_proxy(claim_values)}}
  {{return_if_only_temporary}}
  FOREACH relation IN ARRAY touched LOOP
    SELECT k.filenode INTO file FROM multimaster.sequence_key k WHERE k.sequence = relation;
    CONTINUE WHEN file = pg_relation_filenode(relation) OR relation::oid = ANY (claimed);
    IF file IS NULL AND (is_mixed OR {{has_blocks(relation)}}) THEN
      finding := multimaster.claim(relation, {{was_set(relation)}}, nodes);
    ELSE
      exclusive := coalesce(exclusive, ARRAY(
        SELECT l.relation FROM pg_locks l WHERE l.pid = pg_backend_pid() AND l.relation = ANY (touched)
          AND l.mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')));
      CONTINUE WHEN relation::oid <> ALL (exclusive) OR {{is_temporary_sequence(relation)}};
      finding := multimaster.renew_key(relation);
    END IF;
    IF finding IS NOT NULL THEN findings := array_append(findings, finding); END IF;
  END LOOP;
  RETURN multimaster.as_findings(findings);
END
$function$;

-- Returns the positions of the sequences that the transaction may have used, in the format of
-- catalog/sequence-uses.ts, or null if there are none. "candidates" limits the search.
CREATE OR REPLACE FUNCTION multimaster.used_positions(candidates oid[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{plan_by_key}} AS $function$
DECLARE
  relation oid;
  direction integer;
  uses text;
BEGIN
  IF current_setting('transaction_read_only') = 'on' THEN RETURN NULL; END IF;
  IF candidates IS NULL THEN
    candidates := multimaster.touched_sequences();
    IF candidates = '{}' THEN RETURN NULL; END IF;
    {{return_if_only_temporary}}
  ELSE
    candidates := ARRAY(SELECT c FROM unnest(candidates) c WHERE pg_stat_get_xact_blocks_fetched(c) > 0);
  END IF;
  FOREACH relation IN ARRAY candidates LOOP
    SELECT k.direction INTO direction FROM multimaster.sequence_key k WHERE k.sequence = relation;
    IF NOT FOUND THEN
      CONTINUE WHEN {{has_blocks(relation)}} OR {{is_temporary_sequence(relation)}};
      direction := coalesce(multimaster.sequence_direction(relation), 1);
    END IF;
    IF {{was_set(relation)}} THEN
      SELECT concat(uses, ',', concat_ws(' ', relation, pg_relation_filenode(relation), direction, s.last_value,
        s.is_called)) INTO uses FROM multimaster.read_sequence(relation) s;
    ELSE
      uses := {{with_use(uses, relation, direction)}};
    END IF;
  END LOOP;
  RETURN uses;
END
$function$;

-- Moves a sequence past every committed value, before the server leaves the cluster.
CREATE OR REPLACE FUNCTION multimaster.skip_reserved_values(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  direction integer := multimaster.sequence_direction(relation);
  reserved numeric := (multimaster.reservation_of(relation)).position;
BEGIN
  IF reserved > multimaster.sequence_position(relation, direction) THEN
    PERFORM {{set_position(relation, reserved, direction)}};
  END IF;
END
$function$;

-- @grants

-- Every session calls these at COMMIT, or before a schema statement.
GRANT EXECUTE ON FUNCTION multimaster.claim_values(boolean, integer[], oid[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.used_positions(oid[]) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.position_for_bounds(regclass, text) TO PUBLIC;

-- @export renew_filenodes
-- Records the filenodes of a server that has got its sequences from a logical copy.
UPDATE multimaster.sequence_key SET filenode = pg_relation_filenode(sequence) WHERE sequence IN (
  SELECT k.sequence FROM multimaster.sequence_key k WHERE k.filenode <> pg_relation_filenode(k.sequence)
  FOR UPDATE SKIP LOCKED)

-- @define with_use(uses, sequence, direction)
-- Appends the position of a sequence to the text `uses`. It needs no search_path.
pg_catalog.concat({{uses}}, ',', pg_catalog.concat_ws(' ', {{sequence}}, pg_catalog.pg_relation_filenode({{sequence}}),
  {{direction}}, pg_catalog.pg_sequence_last_value({{sequence}})))

-- @define set_position(sequence, position, direction)
setval_internal({{sequence}}, ({{direction}} * floor({{position}} / 2.0))::bigint, mod({{position}}, 2) <> 0)

-- @define is_temporary_sequence(sequence)
EXISTS (SELECT FROM pg_class c
  WHERE c.oid = {{sequence}} AND (c.relpersistence = 't' OR c.relnamespace = pg_my_temp_schema()
    OR pg_is_other_temp_schema(c.relnamespace)))

-- @define identity_sequence(table, column)
(SELECT d.objid FROM pg_depend d JOIN pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
  WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = {{table}} AND a.attname = {{column}}
    AND d.classid = 'pg_class'::regclass AND d.deptype = 'i')

-- @define return_if_only_temporary
-- The touched sequences can include those of earlier transactions, because statistics counters linger for up to a
-- second. A transaction that changed only temporary objects must not check them. The check locks them, which would
-- force a PREPARE TRANSACTION, and PostgreSQL refuses that after the use of true temporary objects.
IF multimaster.changes_only_temporary() THEN RETURN NULL; END IF;
