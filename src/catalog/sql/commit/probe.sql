-- What every transaction is asked before it is prepared, in one short call: an empty text when it wrote nothing but
-- temporary tables, which it may not from here on; else synchronous_commit, behind what transactions/unprepared.sql
-- says of it, and the transaction's name stands in its WAL. Null when the session has to look closer
-- (session/commit/probe.ts): it did what must be attended to, or has used a sequence out of the range in which nothing
-- is to be done.
--
-- Sessions call `probe`, which starts no query for a confined transaction (sql/reach.ts), but one for each sequence of
-- `confined_to` that it has used. For all others that is null, and `written` goes through the counters of all catalogs
-- and sequences.
--
-- A condition is parsed and planned when it is first met, which is half of what a session's first write costs: so what
-- is seldom asked stands within another one.
--
-- Without a search_path of its own, which would cost a third of it: so every name and operator says where it is from.
--
-- Operators that are written as OPERATOR(...) all bind alike, from left to right.

-- @install

CREATE OR REPLACE FUNCTION multimaster.written(gid text, looks_after_sequences boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
  has_changed_catalogs boolean;
  used pg_catalog.oid[];
  held pg_catalog.text;
  one pg_catalog.oid;
BEGIN
  IF pg_catalog.pg_current_xact_id_if_assigned() IS NULL THEN
    PERFORM pg_catalog.set_config('transaction_read_only', 'on', true);
    RETURN '';
  END IF;
  IF {{needs_full_probe}} THEN RETURN NULL; END IF;
  -- The only query of most calls: to start one costs more than what it asks.
  SELECT {{has_changed_catalogs}},
    -- Size of pg_sequence (2224, which never changes), with some 600 sequences: to go through all locks of the server
    -- takes as long as to ask so many.
    CASE WHEN NOT (pg_catalog.pg_relation_size(2224) OPERATOR(pg_catalog.>) 131072)
      THEN ARRAY(SELECT s.seqrelid FROM pg_catalog.pg_sequence s WHERE {{may_be_used}}) END
  INTO has_changed_catalogs, used;
  IF has_changed_catalogs THEN
    -- 2620 is pg_trigger: a new trigger may be deferred (final-check.sql).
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
  -- Before the look at sequences, which locks them.
  IF {{may_be_unprepared}} THEN
    IF {{created_temporary_view}} THEN RETURN NULL; END IF;
    IF multimaster.changes_only_temporary() THEN
      PERFORM pg_catalog.set_config('transaction_read_only', 'on', true);
      RETURN '';
    END IF;
    IF multimaster.has_pending_triggers() THEN RETURN NULL; END IF;
    held := multimaster.held_mark(false);
  END IF;
  IF looks_after_sequences AND coalesce(pg_catalog.cardinality(used), 1) OPERATOR(pg_catalog.>) 0 THEN
    IF used IS NULL THEN
      used := ARRAY(
        SELECT s.seqrelid FROM pg_catalog.pg_sequence s
        WHERE s.seqrelid OPERATOR(pg_catalog.=) ANY (ARRAY(
          SELECT l.relation FROM pg_catalog.pg_locks l WHERE {{is_own_write_lock}})) AND ({{may_be_used}}));
    END IF;
    -- One by one: PostgreSQL would plan a query for all of them anew at every call.
    FOREACH one IN ARRAY used LOOP
      IF NOT ({{was_read(one)}}) THEN
        CONTINUE WHEN NOT EXISTS (
          SELECT FROM pg_catalog.pg_locks l WHERE {{is_own_write_lock}} AND l.relation OPERATOR(pg_catalog.=) one);
      END IF;
      {{find_quiet}}
      IF NOT FOUND THEN RETURN NULL; END IF;
    END LOOP;
  END IF;
  RETURN {{emit_gid(pg_catalog.concat(held, pg_catalog.current_setting('synchronous_commit')))}};
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.probe(gid text, looks_after_sequences boolean, confined_to oid[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
  one pg_catalog.oid;
BEGIN
  IF looks_after_sequences AND coalesce(pg_catalog.cardinality(confined_to), 1) OPERATOR(pg_catalog.>) 0 THEN
    IF {{has_set_sequences}} THEN RETURN NULL; END IF;
    IF pg_catalog.pg_current_xact_id_if_assigned() IS NULL
      AND pg_catalog.current_setting('transaction_read_only') OPERATOR(pg_catalog.=) 'off'
    THEN
      IF multimaster.has_unclaimed_values(confined_to) THEN RETURN NULL; END IF;
    END IF;
  END IF;
  IF confined_to IS NULL OR pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR {{needs_full_probe}}
    OR {{may_have_long_rows}} OR {{may_be_unprepared}}
  THEN
    IF confined_to IS NULL AND {{may_become_read_only}} THEN
      IF multimaster.pending_cursors() IS NOT NULL THEN RETURN NULL; END IF;
    END IF;
    RETURN multimaster.written(gid, looks_after_sequences);
  END IF;
  FOREACH one IN ARRAY confined_to LOOP
    CONTINUE WHEN NOT (looks_after_sequences AND {{was_read(one)}});
    {{find_quiet}}
    IF NOT FOUND THEN RETURN NULL; END IF;
  END LOOP;
  RETURN {{emit_gid(pg_catalog.current_setting('synchronous_commit'))}};
END
$function$;

-- @grants

-- Every session calls these at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.written(text, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.probe(text, boolean, oid[]) TO PUBLIC;

-- @define was_read(sequence)
-- A sequence's values are read from its page, unless the session has some in store.
pg_catalog.pg_stat_get_xact_blocks_fetched({{sequence}}) OPERATOR(pg_catalog.>) 0

-- @define may_be_used
-- Of sequence `s`.
{{was_read(s.seqrelid)}} OR s.seqcache OPERATOR(pg_catalog.>) 1

-- @define find_quiet
-- Finds a row where nothing is to be done about sequence `one`. This look at its value counts as its use.
PERFORM FROM multimaster.sequence_run k
WHERE k.sequence OPERATOR(pg_catalog.=) one AND k.filenode OPERATOR(pg_catalog.=) pg_catalog.pg_relation_filenode(one)
  AND pg_catalog.pg_sequence_last_value(one) OPERATOR(pg_catalog.>=) k.quiet_low
  AND pg_catalog.pg_sequence_last_value(one) OPERATOR(pg_catalog.<=) k.quiet_high;

-- @define is_own_write_lock
-- The session has it locked, as nextval() leaves a sequence until the transaction ends.
l.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND l.mode OPERATOR(pg_catalog.=) 'RowExclusiveLock'
  AND l.locktype OPERATOR(pg_catalog.=) 'relation'

-- @define needs_full_probe
pg_catalog.current_setting('session_replication_role') OPERATOR(pg_catalog.=) 'replica'
  OR pg_catalog.current_setting('track_counts') OPERATOR(pg_catalog.<>) 'on'
  OR pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) 'serializable'

-- @define may_be_unprepared
{{has_had_temporary}} OR {{uses_postgres_fdw}}

-- @define emit_gid(answer)
-- Writes the transaction's name into its WAL. As an expression, since PERFORM would start a query.
CASE WHEN NOT ({{may_emit_gid}}) OR {{hide_prepare}} IS NULL THEN NULL
  WHEN pg_catalog.pg_logical_emit_message_here(true, 'pgmm:gid', gid) IS NOT NULL THEN {{answer}} END
