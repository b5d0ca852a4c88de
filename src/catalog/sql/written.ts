import { changedCatalogs } from './catalog-writes.ts';
import { USES_POSTGRES_FDW } from './held.ts';
import { REFUSE_RENAMED_ROLES } from './renamed-roles.ts';
import { REFUSE_LONG_ROWS } from './row-size.ts';
import { UNSEEN_CATALOGS, UNSEEN_ROWS, UNTOLD_ROWS } from './unseen-changes.ts';

/** Written so, all operators bind alike, from left to right. */
const from = (text: string): string => text.replaceAll(/ ([+=<>]+) /g, ' OPERATOR(pg_catalog.$1) ');

/** Of pg_trigger: they may be deferred (last-look.ts). */
const NEW_TRIGGERS = 'pg_catalog.pg_stat_get_xact_tuples_inserted(2620)';

/** Of sequence `s`: its values are read from its page, unless the session has some in store. */
const USED = from('pg_catalog.pg_stat_get_xact_blocks_fetched(s.seqrelid) > 0');
const CACHES = from('s.seqcache > 1');
const MAY_BE_USED = `${USED} OR ${CACHES}`;
/** The session has it locked, as nextval() leaves a sequence until the transaction ends. */
const LOCKED = from(`l.pid = pg_catalog.pg_backend_pid() AND l.mode = 'RowExclusiveLock' AND l.locktype = 'relation'`);
/** Size of pg_sequence (2224, which never changes), with some 600 sequences: to go through all locks of the server takes as long as to ask so many. */
const MANY_SEQUENCES = from('pg_catalog.pg_relation_size(2224) > 131072');

/**
 * What every transaction is asked before it is prepared, in one short call: an empty text when it wrote nothing but temporary tables, which it may not from here on; else
 * synchronous_commit, behind what held.ts says of it, and the transaction's name stands in its WAL. Null when the session has to look closer (session/injected.ts, `probeSql`): it did what must be attended
 * to, or has used a sequence out of the range in which nothing is to be done.
 *
 * A condition is parsed and planned when it is first met, which is half of what a session's first write costs: so what is seldom asked stands within another one.
 *
 * Without a search_path of its own, which would cost a third of it: so every name and operator says where it is from.
 */
export const WRITTEN_SQL = `
CREATE OR REPLACE FUNCTION multimaster.written(gid text, looks_after_sequences boolean) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER AS $function$
DECLARE
  has_changed_catalogs boolean;
  used pg_catalog.oid[];
  held pg_catalog.text;
  written_at pg_catalog.pg_lsn;
BEGIN
  IF pg_catalog.pg_current_xact_id_if_assigned() IS NULL THEN
    PERFORM pg_catalog.set_config('transaction_read_only', 'on', true);
    RETURN '';
  END IF;
  IF ${from(`pg_catalog.current_setting('session_replication_role') = 'replica'`)}
    OR ${from(`pg_catalog.current_setting('track_counts') <> 'on' OR pg_catalog.current_setting('transaction_isolation') = 'serializable'`)}
  THEN
    RETURN NULL;
  END IF;
  -- The only query of most calls: to start one costs more than what it asks.
  SELECT ${changedCatalogs(UNSEEN_CATALOGS)},
    CASE WHEN NOT (${MANY_SEQUENCES}) THEN ARRAY(SELECT s.seqrelid FROM pg_catalog.pg_sequence s WHERE ${MAY_BE_USED}) END
  INTO has_changed_catalogs, used;
  IF has_changed_catalogs THEN
    IF ${from(`${UNSEEN_ROWS} + ${UNTOLD_ROWS} + ${NEW_TRIGGERS} > 0`)} THEN RETURN NULL; END IF;
    PERFORM multimaster.refuse_catalog_writes();
    ${REFUSE_RENAMED_ROLES}
  END IF;
  ${REFUSE_LONG_ROWS}
  -- Before the look at sequences, which locks them.
  IF ${from(`pg_catalog.current_setting('multimaster.has_temporary', true) = 'on'`)} OR ${USES_POSTGRES_FDW} THEN
    IF multimaster.changes_only_temporary() THEN
      PERFORM pg_catalog.set_config('transaction_read_only', 'on', true);
      RETURN '';
    END IF;
    held := multimaster.held_mark(false);
  END IF;
  IF looks_after_sequences AND ${from(`coalesce(pg_catalog.cardinality(used), 1) > 0`)} THEN
    IF used IS NULL THEN
      used := ARRAY(SELECT l.relation FROM pg_catalog.pg_locks l WHERE ${LOCKED});
    END IF;
    IF EXISTS (
      SELECT FROM pg_catalog.pg_sequence s
      -- CASE, as the planner asks the cheapest first otherwise: a look at a sequence's value counts as its use.
      WHERE ${from('s.seqrelid = ANY (used)')} AND CASE WHEN ${USED} OR ${CACHES} AND EXISTS (
        SELECT FROM pg_catalog.pg_locks l WHERE ${LOCKED} AND ${from('l.relation = s.seqrelid')}
      ) THEN NOT EXISTS (
        SELECT FROM multimaster.sequence_run k
        WHERE ${from('k.sequence = s.seqrelid AND k.filenode = pg_catalog.pg_relation_filenode(s.seqrelid)')}
          AND ${from('pg_catalog.pg_sequence_last_value(s.seqrelid) >= k.quiet_low AND pg_catalog.pg_sequence_last_value(s.seqrelid) <= k.quiet_high')}
      ) END
    ) THEN
      RETURN NULL;
    END IF;
  END IF;
  -- PERFORM would start a query.
  written_at := pg_catalog.pg_logical_emit_message(true, 'pgmm:gid', gid);
  RETURN pg_catalog.concat(held, pg_catalog.current_setting('synchronous_commit'));
END
$function$;
`;

/** Every session that commits asks. */
export const WRITTEN_PRIVILEGES_SQL = `
GRANT EXECUTE ON FUNCTION multimaster.written(text, boolean) TO PUBLIC;
`;
