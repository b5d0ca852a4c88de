import type { PgError } from '../../runtime/errors.ts';
import { literal } from '../../runtime/sql-text.ts';
import type { ControlClient } from '../../postgres/control-client.ts';
import { APPLICATION_NAME } from '../commit/origins.ts';

/** Backends that may have temporary schema `one.nspname`. Only from PostgreSQL 16 on does its number tell which one. */
const OWNERS = `
  FROM pg_stat_get_backend_idset() id JOIN pg_stat_activity a ON a.pid = pg_stat_get_backend_pid(id)
  WHERE a.datname = current_database() AND CASE WHEN current_setting('server_version_num')::int >= 160000
    THEN 'pg_temp_' || id = one.nspname
    ELSE a.backend_type = 'client backend' AND a.application_name NOT LIKE '${APPLICATION_NAME} %' END`;

/**
 * The objects are listed before anybody's absence is looked at, so none of a session that comes later is among them.
 */
const dropSql = (inTheWay: readonly string[]): string => `
DO $do$
DECLARE
  one record;
  named record;
  ended name[] := '{}';
BEGIN
  PERFORM set_config('search_path', 'pg_catalog', true), set_config('lock_timeout', '100ms', true),
    set_config('session_replication_role', 'replica', true), set_config('multimaster.quiet', 'on', true);
  FOR one IN
    SELECT n.nspname, d.classid, d.objid FROM pg_namespace n
    JOIN pg_depend d ON d.refclassid = 'pg_namespace'::regclass AND d.refobjid = n.oid
    WHERE n.nspname ~ '^pg_temp_[0-9]+$'
      AND NOT EXISTS (SELECT FROM pg_depend p WHERE p.classid = d.classid AND p.objid = d.objid AND p.objsubid = 0 AND p.deptype IN ('i', 'e'))
    ORDER BY d.objid DESC
  LOOP
    IF one.nspname = ANY (${literal(`{${inTheWay.join(',')}}`)}::name[]) AND one.nspname <> ALL (ended) THEN
      PERFORM pg_terminate_backend(a.pid, 1000) ${OWNERS};
      ended := ended || one.nspname;
    END IF;
    CONTINUE WHEN one.nspname <> ALL (ended) AND EXISTS (SELECT ${OWNERS});
    SELECT * INTO named FROM pg_identify_object(one.classid, one.objid, 0);
    CONTINUE WHEN named.identity IS NULL;
    BEGIN
      EXECUTE format('DROP %s %s CASCADE', replace(named.type, 'statistics object', 'statistics'), named.identity);
    EXCEPTION WHEN lock_not_available THEN
      -- A transaction in doubt has it. It goes at a later look.
      CONTINUE;
    END;
  END LOOP;
END
$do$`;

/**
 * Drops the temporary objects of sessions that a crash has ended. They are on this node only, so the others may commit
 * what they stand in the way of, such as dropping the table that a view reads. `failure`: why a committed transaction
 * could not be replayed. Where it names the schema of a session that is still there, that session is ended, as on a
 * standby.
 */
export async function dropTemporaryLeftovers(control: ControlClient, failure: PgError): Promise<void> {
  const named = `${failure.message} ${failure.detail ?? ''}`.match(/\bpg_temp_\d+(?=\.)/g);
  await control.ask(dropSql(named ?? []));
}

/** What PostgreSQL answers where other objects keep one from being dropped, or changed. */
export const hasDependents = ({ sqlstate }: PgError): boolean => sqlstate === '2BP01' || sqlstate === '0A000';
