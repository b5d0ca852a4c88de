import type { CatalogModule } from '../module.ts';
import { changedCatalogs } from './catalog-writes.ts';
import { HIDE_PREPARE } from './extensions.ts';
import { MAY_BECOME_READ_ONLY } from './kept-cursors.ts';
import { MAY_NAME_TRANSACTION } from './messages.ts';
import { REFUSE_RENAMED_ROLES } from './renamed-roles.ts';
import { MAY_HAVE_LONG_ROWS, REFUSE_LONG_ROWS } from './row-size.ts';
import { HAS_HAD_TEMPORARY, MADE_VIEW, USES_POSTGRES_FDW } from './session-marks.ts';
import { HAS_SET_SEQUENCES } from './setval.ts';
import { REFUSE_ENTERED_SCHEMA } from './temporary-tables.ts';
import { UNSEEN_CATALOGS, UNSEEN_ROWS, UNTOLD_ROWS } from './unseen-changes.ts';

/** Written so, all operators bind alike, from left to right. */
const from = (text: string): string => text.replaceAll(/ ([+=<>]+) /g, ' OPERATOR(pg_catalog.$1) ');

/** Of pg_trigger: they may be deferred (last-look.ts). */
const NEW_TRIGGERS = 'pg_catalog.pg_stat_get_xact_tuples_inserted(2620)';

/** A sequence's values are read from its page, unless the session has some in store. */
const wasRead = (sequence: string): string => from(`pg_catalog.pg_stat_get_xact_blocks_fetched(${sequence}) > 0`);
/** Of sequence `s`. */
const MAY_BE_USED = `${wasRead('s.seqrelid')} OR ${from('s.seqcache > 1')}`;
/** Finds a row where nothing is to be done about sequence `one`. This look at its value counts as its use. */
const FIND_QUIET = from(`PERFORM FROM multimaster.sequence_run k
      WHERE k.sequence = one AND k.filenode = pg_catalog.pg_relation_filenode(one)
        AND pg_catalog.pg_sequence_last_value(one) >= k.quiet_low AND pg_catalog.pg_sequence_last_value(one) <= k.quiet_high;`);
/** The session has it locked, as nextval() leaves a sequence until the transaction ends. */
const LOCKED = from(`l.pid = pg_catalog.pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.locktype = 'relation'`);
/**
 * Size of pg_sequence (2224, which never changes), with some 600 sequences: to go through all locks of the server takes
 * as long as to ask so many.
 */
const MANY_SEQUENCES = from('pg_catalog.pg_relation_size(2224) > 131072');

const IS_SPECIAL = from(`pg_catalog.current_setting('session_replication_role') = 'replica'
    OR pg_catalog.current_setting('track_counts') <> 'on' OR pg_catalog.current_setting('transaction_isolation') = 'serializable'`);
const MAY_BE_HELD = `${HAS_HAD_TEMPORARY} OR ${USES_POSTGRES_FDW}`;
const IS_READ_WRITE = from(`pg_catalog.current_setting('transaction_read_only') = 'off'`);
const LEVEL = `pg_catalog.current_setting('synchronous_commit')`;

/** Writes the transaction's name into its WAL. As an expression, since PERFORM would start a query. */
const named = (answer: string): string =>
  `CASE WHEN NOT (${MAY_NAME_TRANSACTION}) OR ${HIDE_PREPARE} IS NULL THEN NULL
    WHEN pg_catalog.pg_logical_emit_message_here(true, 'pgmm:gid', gid) IS NOT NULL THEN ${answer} END`;

/**
 * What every transaction is asked before it is prepared, in one short call: an empty text when it wrote nothing but
 * temporary tables, which it may not from here on; else synchronous_commit, behind what held.ts says of it, and the
 * transaction's name stands in its WAL. Null when the session has to look closer (session/commit/probe.ts): it did what
 * must be attended to, or has used a sequence out of the range in which nothing is to be done.
 *
 * Sessions call `probe`, which starts no query for a confined transaction (sql/reach.ts), but one for each sequence of
 * `confined_to` that it has used. For all others that is null, and `written` goes through the counters of all catalogs
 * and sequences.
 *
 * A condition is parsed and planned when it is first met, which is half of what a session's first write costs: so what
 * is seldom asked stands within another one.
 *
 * Without a search_path of its own, which would cost a third of it: so every name and operator says where it is from.
 */
export const WRITTEN: CatalogModule = {
  install: `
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
  IF ${IS_SPECIAL} THEN RETURN NULL; END IF;
  -- The only query of most calls: to start one costs more than what it asks.
  SELECT ${changedCatalogs(UNSEEN_CATALOGS)},
    CASE WHEN NOT (${MANY_SEQUENCES}) THEN ARRAY(SELECT s.seqrelid FROM pg_catalog.pg_sequence s WHERE ${MAY_BE_USED}) END
  INTO has_changed_catalogs, used;
  IF has_changed_catalogs THEN
    IF ${from(`${UNSEEN_ROWS} + ${UNTOLD_ROWS} + ${NEW_TRIGGERS} > 0`)} THEN RETURN NULL; END IF;
    PERFORM multimaster.refuse_catalog_writes();
    ${REFUSE_RENAMED_ROLES}
    ${REFUSE_ENTERED_SCHEMA}
    PERFORM multimaster.tell_digest();
  END IF;
  ${REFUSE_LONG_ROWS}
  -- Before the look at sequences, which locks them.
  IF ${MAY_BE_HELD} THEN
    IF ${MADE_VIEW} THEN RETURN NULL; END IF;
    IF multimaster.changes_only_temporary() THEN
      PERFORM pg_catalog.set_config('transaction_read_only', 'on', true);
      RETURN '';
    END IF;
    IF multimaster.has_pending_triggers() THEN RETURN NULL; END IF;
    held := multimaster.held_mark(false);
  END IF;
  IF looks_after_sequences AND ${from(`coalesce(pg_catalog.cardinality(used), 1) > 0`)} THEN
    IF used IS NULL THEN
      used := ARRAY(
        SELECT s.seqrelid FROM pg_catalog.pg_sequence s
        WHERE ${from('s.seqrelid = ANY')} (ARRAY(SELECT l.relation FROM pg_catalog.pg_locks l WHERE ${LOCKED})) AND (${MAY_BE_USED}));
    END IF;
    -- One by one: PostgreSQL would plan a query for all of them anew at every call.
    FOREACH one IN ARRAY used LOOP
      IF NOT (${wasRead('one')}) THEN
        CONTINUE WHEN NOT EXISTS (SELECT FROM pg_catalog.pg_locks l WHERE ${LOCKED} AND ${from('l.relation = one')});
      END IF;
      ${FIND_QUIET}
      IF NOT FOUND THEN RETURN NULL; END IF;
    END LOOP;
  END IF;
  RETURN ${named(`pg_catalog.concat(held, ${LEVEL})`)};
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.probe(gid text, looks_after_sequences boolean, confined_to oid[]) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
  one pg_catalog.oid;
BEGIN
  IF looks_after_sequences AND ${from('coalesce(pg_catalog.cardinality(confined_to), 1) > 0')} THEN
    IF ${HAS_SET_SEQUENCES} THEN RETURN NULL; END IF;
    IF pg_catalog.pg_current_xact_id_if_assigned() IS NULL AND ${IS_READ_WRITE} THEN
      IF multimaster.has_unclaimed_values(confined_to) THEN RETURN NULL; END IF;
    END IF;
  END IF;
  IF confined_to IS NULL OR pg_catalog.pg_current_xact_id_if_assigned() IS NULL OR ${IS_SPECIAL}
    OR ${MAY_HAVE_LONG_ROWS} OR ${MAY_BE_HELD}
  THEN
    IF confined_to IS NULL AND ${MAY_BECOME_READ_ONLY} THEN
      IF multimaster.pending_cursors() IS NOT NULL THEN RETURN NULL; END IF;
    END IF;
    RETURN multimaster.written(gid, looks_after_sequences);
  END IF;
  FOREACH one IN ARRAY confined_to LOOP
    CONTINUE WHEN NOT (looks_after_sequences AND ${wasRead('one')});
    ${FIND_QUIET}
    IF NOT FOUND THEN RETURN NULL; END IF;
  END LOOP;
  RETURN ${named(LEVEL)};
END
$function$;
`,
  grants: `
-- Every session calls these at COMMIT.
GRANT EXECUTE ON FUNCTION multimaster.written(text, boolean) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.probe(text, boolean, oid[]) TO PUBLIC;
`,
};
