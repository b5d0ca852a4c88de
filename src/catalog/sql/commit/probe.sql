-- The short probe: one call by which a session learns, before a commit, whether the transaction wrote. The result is:
--
-- - An empty string if the transaction wrote nothing, or only temporary tables. The probe then makes it read-only.
-- - The value of synchronous_commit if it wrote. The probe has then written the gid to the WAL. A prefix from
--   transactions/unprepared.sql is added if PostgreSQL may be unable to prepare the transaction.
-- - Null if the session must run the full probe (session/commit/probe.ts), because the transaction used a feature that
--   needs more work, or has defined a sequence.
--
-- The positions of the sequences that the transaction may have used follow, each after a comma (sequences/keys.sql).
--
-- Sessions call `probe`. For a fast-path transaction (sql/side-effects.ts), `confined_to` lists the sequences that it
-- may have used, and `probe` runs just one query for each that it did use. For other transactions `confined_to` is
-- null, and `written` reads the counters of all catalogs and sequences.
--
-- The code is written for speed:
--
-- - Rarely needed conditions are nested inside others. PL/pgSQL parses and plans a condition when it first reaches it,
--   which is half of the cost of a session's first write.
-- - The functions do not set search_path, which would cost a third of a call, so every name and operator is qualified.
--   Note that all operators written as OPERATOR(...) have the same precedence, and associate from left to right.

-- @install

CREATE OR REPLACE FUNCTION multimaster.written(gid text, looks_after_sequences boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
  has_changed_catalogs boolean;
  used pg_catalog.oid[];
  held pg_catalog.text;
  {{sequence_variables}}
BEGIN
  IF pg_catalog.pg_current_xact_id_if_assigned() IS NULL THEN
    PERFORM {{end_as_read}};
    RETURN '';
  END IF;
  IF {{needs_full_probe}} THEN RETURN NULL; END IF;
  -- Two checks share this query, because starting a query costs more than either check. Most calls run no other query.
  SELECT {{has_changed_catalogs}},
    -- Scan pg_sequence (OID 2224) only while it is small, with up to about 600 sequences. With more, it is faster to
    -- find the used sequences in pg_locks, as is done below.
    CASE WHEN NOT (pg_catalog.pg_relation_size(2224) OPERATOR(pg_catalog.>) 131072)
      THEN ARRAY(SELECT s.seqrelid FROM pg_catalog.pg_sequence s WHERE {{may_be_used}}) END
  INTO has_changed_catalogs, used;
  IF has_changed_catalogs AND {{has_had_temporary}} THEN
    IF {{unseen_rows(OPERATOR(pg_catalog.+))}}
      OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2620)
      OPERATOR(pg_catalog.=) multimaster.private_tables()
    THEN
      {{refuse_entered_schema}}
      has_changed_catalogs := NOT multimaster.defines_only_temporary();
    END IF;
  END IF;
  IF has_changed_catalogs THEN
    -- Return null, which makes the session run the full probe, if a catalog change needs more work before the commit. A
    -- new row in pg_trigger (OID 2620) counts too: the trigger may be deferred, which requires the final check.
    IF {{unseen_rows(OPERATOR(pg_catalog.+))}} OPERATOR(pg_catalog.+) {{unreported_rows}}
      OPERATOR(pg_catalog.+) pg_catalog.pg_stat_get_xact_tuples_inserted(2620) OPERATOR(pg_catalog.>) 0
    THEN
      RETURN NULL;
    END IF;
    PERFORM multimaster.refuse_catalog_writes();
    {{refuse_renamed_roles}}
    {{refuse_entered_schema}}
    PERFORM multimaster.tell_digest();
  END IF;
  {{refuse_long_rows}}
  -- The tests in this branch inspect the transaction's locks. They must run before the sequences are checked below,
  -- because reading a sequence adds a lock.
  IF {{may_be_unprepared}} THEN
    IF {{created_calling_object}} THEN RETURN NULL; END IF;
    IF multimaster.changes_only_temporary() THEN
      PERFORM {{end_as_read}};
      RETURN '';
    END IF;
    IF multimaster.has_pending_triggers() THEN RETURN NULL; END IF;
    held := multimaster.held_mark(false);
  END IF;
  IF pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'repeatable read' THEN
    IF pg_catalog.cardinality(multimaster.invisible_sequences()) OPERATOR(pg_catalog.>) 0 THEN RETURN NULL; END IF;
  END IF;
  IF looks_after_sequences AND coalesce(pg_catalog.cardinality(used), 1) OPERATOR(pg_catalog.>) 0 THEN
    IF used IS NULL THEN
      used := ARRAY(
        SELECT s.seqrelid FROM pg_catalog.pg_sequence s
        WHERE s.seqrelid OPERATOR(pg_catalog.=) ANY (ARRAY(
          SELECT l.relation FROM pg_catalog.pg_locks l WHERE {{is_own_write_lock}})) AND ({{may_be_used}}));
    END IF;
    -- Check the sequences one at a time. PostgreSQL would replan a query over the whole array at every call.
    FOREACH one IN ARRAY used LOOP
      IF NOT ({{was_read(one)}}) THEN
        CONTINUE WHEN NOT EXISTS (
          SELECT FROM pg_catalog.pg_locks l WHERE {{is_own_write_lock}} AND l.relation OPERATOR(pg_catalog.=) one);
      END IF;
      {{read_position}}
    END LOOP;
  END IF;
  RETURN {{emit_gid(pg_catalog.concat(held, pg_catalog.current_setting('synchronous_commit'), positions))}};
END
$function$;

-- In a FunctionCall, pg_stat_statements would take the queries of this function for a client's statements.
CREATE OR REPLACE FUNCTION multimaster.probe(gid text, looks_after_sequences boolean, confined_to oid[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET pg_stat_statements.track = none AS $function$
DECLARE
  {{sequence_variables}}
BEGIN
  IF looks_after_sequences AND coalesce(pg_catalog.cardinality(confined_to), 1) OPERATOR(pg_catalog.>) 0 THEN
    IF {{has_set_sequences}} THEN RETURN NULL; END IF;
    IF pg_catalog.pg_current_xact_id_if_assigned() IS NULL
      AND pg_catalog.current_setting('transaction_read_only') OPERATOR(pg_catalog.=) 'off'
    THEN
      IF pg_catalog.cardinality(coalesce(confined_to, multimaster.touched_sequences())) OPERATOR(pg_catalog.>) 0 THEN
        IF multimaster.has_unclaimed_values(confined_to) THEN RETURN NULL; END IF;
        positions := multimaster.used_positions(confined_to);
      END IF;
    END IF;
  END IF;
  IF confined_to IS NULL OR pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR {{needs_full_probe}}
    OR {{may_have_long_rows}} OR {{may_be_unprepared}}
  THEN
    IF confined_to IS NULL AND {{may_end_as_read}} THEN
      IF multimaster.pending_cursors() IS NOT NULL THEN RETURN NULL; END IF;
    END IF;
    RETURN multimaster.written(gid, looks_after_sequences) OPERATOR(pg_catalog.||) coalesce(positions, '');
  END IF;
  FOREACH one IN ARRAY confined_to LOOP
    CONTINUE WHEN NOT (looks_after_sequences AND {{was_read(one)}});
    {{read_position}}
  END LOOP;
  RETURN {{emit_gid(pg_catalog.concat(pg_catalog.current_setting('synchronous_commit'), positions))}};
END
$function$;

-- @grants

-- Every session calls these at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.written(text, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.probe(text, boolean, oid[]) TO PUBLIC;

-- @export end_as_read
-- An expression that readies a transaction for a COMMIT on this node alone. It keeps the queries of cursors from
-- writing, and makes the COMMIT report a real NOTIFY (session/features/notifications/local-notify.ts).
pg_catalog.concat(pg_catalog.set_config('transaction_read_only', 'on', true), {{trace_notify}})

-- @define was_read(sequence)
-- Whether the backend has read the sequence's page. nextval() always does, unless the session has cached values.
pg_catalog.pg_stat_get_xact_blocks_fetched({{sequence}}) OPERATOR(pg_catalog.>) 0

-- @define may_be_used
-- Whether the transaction may have used sequence `s`. A sequence with CACHE above 1 always counts, because the
-- statistics counters do not show the use of a cached value.
{{was_read(s.seqrelid)}} OR s.seqcache OPERATOR(pg_catalog.>) 1

-- @define sequence_variables
one pg_catalog.oid;
direction integer;
positions pg_catalog.text;

-- @define read_position
-- Adds the position of the sequence whose OID is in the variable `one`. That reads the sequence's page, so later
-- `was_read` tests consider the sequence used. A sequence with blocks instead needs the full probe, unless its last
-- value is between quiet_low and quiet_high.
SELECT k.direction INTO direction FROM multimaster.sequence_key k
WHERE k.sequence OPERATOR(pg_catalog.=) one AND k.filenode OPERATOR(pg_catalog.=) pg_catalog.pg_relation_filenode(one);
IF FOUND THEN
  positions := {{with_use(positions, one, direction)}};
ELSE
  PERFORM FROM multimaster.sequence_run k
  WHERE k.sequence OPERATOR(pg_catalog.=) one
    AND k.filenode OPERATOR(pg_catalog.=) pg_catalog.pg_relation_filenode(one)
    AND pg_catalog.pg_sequence_last_value(one) OPERATOR(pg_catalog.>=) k.quiet_low
    AND pg_catalog.pg_sequence_last_value(one) OPERATOR(pg_catalog.<=) k.quiet_high AND {{is_latest_run(k)}};
  IF NOT FOUND THEN RETURN NULL; END IF;
END IF;

-- @define is_own_write_lock
-- Whether `l` is a RowExclusiveLock of this session. nextval() holds that lock until the transaction ends.
l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.mode OPERATOR(pg_catalog.=) 'RowExclusiveLock'
  AND l.locktype OPERATOR(pg_catalog.=) 'relation'

-- @define needs_full_probe
pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica'
  OR pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.<>) 'on'
  OR pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'serializable'

-- @define may_be_unprepared
{{has_had_temporary}} OR {{uses_postgres_fdw}}

-- @define emit_gid(answer)
-- An expression that writes the gid to the WAL, and evaluates to `answer`. It is an expression because PERFORM would be
-- slower: PL/pgSQL has to start a query for each PERFORM.
CASE WHEN NOT ({{may_emit_gid}}) OR {{hide_prepare}} IS NULL OR {{announce_analyzed}} IS NULL THEN NULL
  WHEN pg_catalog.pg_logical_emit_message_here(true, 'pgmm:gid', gid) IS NOT NULL THEN {{answer}} END
