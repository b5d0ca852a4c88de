import type { PgError } from '../../runtime/errors.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { APPLICATION_NAME } from '../commit/origins.ts';

/**
 * Selects the backends that may own the temporary schema `one.nspname`. Since PostgreSQL 16, the number in the schema's
 * name identifies the backend; before that, any client backend may be the owner.
 */
const OWNERS = `
  FROM pg_stat_get_backend_idset() id JOIN pg_stat_activity a ON a.pid = pg_stat_get_backend_pid(id)
  WHERE a.datname = current_database() AND CASE WHEN current_setting('server_version_num')::int >= 160000
    THEN 'pg_temp_' || id = one.nspname
    ELSE a.backend_type = 'client backend' AND a.application_name NOT LIKE '${APPLICATION_NAME} %' END`;

/**
 * Returns SQL that drops the temporary objects whose session has ended. The SQL lists the objects first and looks for
 * their sessions afterwards. In the opposite order, it could drop the objects of a session that starts in between.
 */
const dropSql = (blockingSchemas: readonly string[]): string => `
DO $do$
DECLARE
  one record;
  named record;
  ended name[] := '{}';
BEGIN
  PERFORM set_config('search_path', 'pg_catalog', true), set_config('lock_timeout', '100ms', true),
    set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true),
    set_config('session_replication_role', 'replica', true), set_config('multimaster.quiet', 'on', true);
  FOR one IN
    SELECT n.nspname, d.classid, d.objid FROM pg_namespace n, LATERAL (
      SELECT x.* FROM pg_depend x WHERE x.refclassid = 'pg_namespace'::regclass AND x.refobjid = n.oid OFFSET 0
    ) d
    WHERE n.nspname ~ '^pg_temp_[0-9]+$'
      AND NOT EXISTS (SELECT FROM pg_depend p WHERE p.classid = d.classid AND p.objid = d.objid AND p.objsubid = 0
        AND p.deptype IN ('i', 'e') OFFSET 0)
    ORDER BY d.objid DESC
  LOOP
    IF one.nspname = ANY (${literal(`{${blockingSchemas.join(',')}}`)}::name[]) AND one.nspname <> ALL (ended) THEN
      PERFORM pg_terminate_backend(a.pid, 1000) ${OWNERS};
      ended := ended || one.nspname;
    END IF;
    CONTINUE WHEN one.nspname <> ALL (ended) AND EXISTS (SELECT ${OWNERS});
    SELECT * INTO named FROM pg_identify_object(one.classid, one.objid, 0);
    CONTINUE WHEN named.identity IS NULL;
    BEGIN
      EXECUTE format('DROP %s %s CASCADE', replace(named.type, 'statistics object', 'statistics'), named.identity);
    EXCEPTION WHEN lock_not_available THEN
      -- A transaction in doubt has locked the object. A later call drops it.
      CONTINUE;
    END;
  END LOOP;
END
$do$`;

/**
 * Drops the temporary objects that crashed sessions have left. These objects exist only on this node, so they can block
 * a change that the other nodes have committed, such as dropping a table that a temporary view reads.
 *
 * `failure` is the error from replaying the committed transaction. If it names the temporary schema of a live session,
 * that session is terminated, as in a recovery conflict on a standby.
 */
export async function dropTemporaryLeftovers(control: ControlClient, failure: PgError): Promise<void> {
  const named = `${failure.message} ${failure.detail ?? ''}`.match(/\bpg_temp_\d+(?=\.)/g);
  await control.ask(dropSql(named ?? []));
}

/** Whether an error can mean that dependent objects prevent an object from being dropped or altered. */
export const hasDependents = ({ sqlstate }: PgError): boolean => sqlstate === '2BP01' || sqlstate === '0A000';
