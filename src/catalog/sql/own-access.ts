import { madeByOwn } from './own-rows.ts';

/**
 * Refuses a transaction that would lock the proxies out of their servers. It would do so on all nodes at once, and no
 * node could replay the statement that undoes it.
 */
export const OWN_ACCESS_SQL = `
CREATE TABLE IF NOT EXISTS multimaster.own_role (name name PRIMARY KEY);
COMMENT ON TABLE multimaster.own_role IS 'The role that the proxy connects as.';

CREATE OR REPLACE FUNCTION multimaster.refuse_lockout() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  own bigint := pg_current_xact_id_if_assigned()::text::bigint;
  locked name;
BEGIN
  SELECT o.name INTO locked FROM multimaster.own_role o
  WHERE NOT EXISTS (SELECT FROM pg_authid r WHERE r.rolname = o.name AND r.rolsuper AND r.rolcanlogin);
  IF FOUND THEN
    RAISE EXCEPTION 'role "%" must remain a superuser of that name who may log in', locked
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The proxy connects as that role.',
        HINT = 'First set postgres.user to another superuser on every node, and restart the proxies one by one.';
  END IF;
  SELECT d.datname INTO locked FROM pg_database d
  WHERE CASE WHEN NOT d.datallowconn THEN ${madeByOwn('d.xmin')} END
    AND EXISTS (SELECT FROM pg_replication_slots s WHERE s.slot_name = 'pgmm_live_' || d.oid);
  IF FOUND THEN
    RAISE EXCEPTION 'database "%" must allow connections', locked
      USING ERRCODE = 'feature_not_supported', DETAIL = 'The proxies connect to every database of the cluster.',
        HINT = 'Use CONNECTION LIMIT 0, or DROP DATABASE ... WITH (FORCE).';
  END IF;
END
$function$;
`;

/** After PRIVILEGES_SQL: every session that commits asks. */
export const OWN_ACCESS_PRIVILEGES_SQL = `
GRANT EXECUTE ON FUNCTION multimaster.refuse_lockout() TO PUBLIC;
`;

/** At every start of a proxy. */
export const NOTE_OWN_ROLE = `
DELETE FROM multimaster.own_role WHERE name <> session_user;
INSERT INTO multimaster.own_role VALUES (session_user) ON CONFLICT DO NOTHING`;
