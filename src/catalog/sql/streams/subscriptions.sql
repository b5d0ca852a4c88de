-- Subscriptions that a proxy runs (docs/how-to/move-a-database.md). Their definitions are in pg_subscription, where
-- they are always disabled, because PostgreSQL's apply worker would bypass the proxy. The tables below have their real
-- state, and are equal on all nodes.

-- @install

CREATE TABLE IF NOT EXISTS multimaster.subscription (
  key text PRIMARY KEY,
  name name NOT NULL,
  id oid,
  enabled boolean NOT NULL DEFAULT false,
  tables jsonb NOT NULL DEFAULT '{}'
);
SELECT multimaster.set_comment('multimaster.subscription', 'id',
  'The OID on this node. Valid only during ALTER SUBSCRIPTION, which may change the name.');
SELECT multimaster.set_comment('multimaster.subscription', 'tables',
  'Maps each table to the "part" of subscription_progress that records its copy; null without copy_data.');

-- Progress is stored in a separate table, so that ALTER SUBSCRIPTION does not conflict with the transactions that apply
-- changes.
CREATE TABLE IF NOT EXISTS multimaster.subscription_progress (
  key text,
  part text,
  position pg_lsn NOT NULL,
  PRIMARY KEY (key, part)
);
SELECT multimaster.set_comment('multimaster.subscription_progress', NULL,
  'Commits of the publisher before "position" have been applied: for one table, or for all if "part" is empty.');

SELECT multimaster.define_view('multimaster.subscriptions', $view$
SELECT k.name, k.enabled,
  (SELECT p.position FROM multimaster.subscription_progress p WHERE p.key = k.key AND p.part = '') AS applied_lsn,
  ARRAY(SELECT t.key FROM jsonb_each_text(k.tables) t WHERE t.value IS NOT NULL AND NOT EXISTS (
    SELECT FROM multimaster.subscription_progress p WHERE p.key = k.key AND p.part = t.value)
      ORDER BY 1) AS tables_to_copy
FROM multimaster.subscription k JOIN pg_subscription s ON s.subname = k.name AND {{is_in_this_database}}
$view$);

-- Whether the user has enabled a subscription. The proxy substitutes this function for pg_subscription.subenabled in
-- clients' queries (sql/jobs/enabled-subscriptions.ts).
CREATE OR REPLACE FUNCTION multimaster.is_enabled(subscription oid, subenabled boolean) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
  SELECT is_enabled.subenabled OR EXISTS (
    SELECT FROM multimaster.subscription k JOIN pg_subscription s ON s.subname = k.name AND {{is_in_this_database}}
    WHERE s.oid = is_enabled.subscription AND k.enabled)
$function$;

-- Returns a subscription's definition for features/subscriptions/definition.ts, or null if no subscription has this
-- name.
CREATE OR REPLACE FUNCTION multimaster.subscription_definition(wanted text) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $function$
  SELECT jsonb_build_object('name', s.subname, 'conninfo', s.subconninfo, 'slot', s.subslotname,
    'publications', s.subpublications, 'skip', s.subskiplsn, 'disablesOnError', s.subdisableonerr,
    'origin', coalesce(to_jsonb(s) ->> 'suborigin', 'any'), 'isOfSuperuser', r.rolsuper,
    'serverVersion', current_setting('server_version_num')::int,
    'key', k.key, 'enabled', coalesce(k.enabled, false), 'tables', coalesce(k.tables, '{}'))
  FROM pg_subscription s JOIN pg_roles r ON r.oid = s.subowner
  LEFT JOIN multimaster.subscription k ON k.name = s.subname
  WHERE s.subname = wanted AND {{is_in_this_database}}
$function$;

-- Records that the proxies run this subscription. The subscription can then be enabled. If "published" is not null, it
-- replaces the subscription's list of tables.
CREATE OR REPLACE FUNCTION multimaster.take_subscription(taken text, new_key text, published jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- Every node runs this no-op update, so it acts as a cluster-wide lock. It keeps two nodes from giving one
  -- subscription different keys.
  UPDATE pg_subscription s SET subname = s.subname WHERE s.subname = taken AND {{is_in_this_database}};
  INSERT INTO multimaster.subscription (key, name)
  SELECT new_key, taken WHERE NOT EXISTS (SELECT FROM multimaster.subscription k WHERE k.name = taken);
  UPDATE multimaster.subscription k
  SET tables = (SELECT coalesce(jsonb_object_agg(t.key, coalesce(k.tables -> t.key, t.value)), '{}')
    FROM jsonb_each(published) t)
  WHERE k.name = taken AND published IS NOT NULL;
END
$function$;

-- Registers a subscription on all nodes, before a client's ALTER SUBSCRIPTION ... ENABLE in a transaction block. Does
-- nothing if the client lacks the privilege, because PostgreSQL then refuses that statement.
CREATE OR REPLACE FUNCTION multimaster.take_subscription_everywhere(taken name) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.run_for_origin(
    format('SELECT multimaster.take_subscription(%L, %L, NULL)', taken, gen_random_uuid()))
  FROM pg_subscription s JOIN pg_roles r ON r.oid = s.subowner
  WHERE s.subname = taken AND {{is_in_this_database}} AND r.rolsuper
    AND NOT EXISTS (SELECT FROM multimaster.subscription k WHERE k.name = taken)
    AND pg_has_role(CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END,
      r.oid, 'USAGE');
END
$function$;

-- Advances a subscription's position from "before" to "after", in the transaction that applies those changes. If two
-- nodes apply the same changes, one of them fails here.
CREATE OR REPLACE FUNCTION multimaster.advance_subscription(its_key text, its_part text, before pg_lsn, after pg_lsn)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  INSERT INTO multimaster.subscription_progress AS p VALUES (its_key, its_part, after)
  ON CONFLICT (key, part) DO UPDATE SET position = after WHERE p.position = before;
  IF NOT FOUND THEN
    RAISE EXCEPTION 'another node has applied these changes' USING ERRCODE = 'serialization_failure';
  END IF;
END
$function$;

-- Updates the subscriptions' lists of tables after renames and drops. As in PostgreSQL, the state of a subscribed table
-- follows a rename, and is dropped with the table.
--
-- The function runs before and after a schema statement. Each call saves the tables' OIDs in a setting that a client
-- cannot forge, and the next call looks up their current names.
CREATE OR REPLACE FUNCTION multimaster.follow_subscribed_tables() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  ids jsonb;
BEGIN
  IF NOT EXISTS (SELECT FROM pg_subscription s WHERE {{is_in_this_database}}) THEN RETURN; END IF;
  ids := nullif(multimaster.get_sealed('subscribed', transaction_timestamp()), '');
  UPDATE multimaster.subscription k SET tables = f.tables FROM (
    SELECT s.key, coalesce(jsonb_object_agg(m.name, t.value) FILTER (WHERE m.name IS NOT NULL), '{}') AS tables
    FROM multimaster.subscription s, jsonb_each(s.tables) t, LATERAL (
      SELECT CASE WHEN ids ->> t.key IS NULL THEN t.key ELSE (
        SELECT format('"%s"."%s"', replace(n.nspname, '"', '""'), replace(c.relname, '"', '""'))
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = (ids ->> t.key)::oid) END
    ) m (name) GROUP BY s.key
  ) f WHERE f.key = k.key AND f.tables <> k.tables;
  SELECT jsonb_object_agg(t.name, to_regclass(t.name)::oid) INTO ids
  FROM multimaster.subscription s, jsonb_object_keys(s.tables) t (name);
  PERFORM multimaster.set_sealed('subscribed', transaction_timestamp(), coalesce(ids::text, ''));
END
$function$;

-- Lets PostgreSQL validate ALTER SUBSCRIPTION as on a single server. A subscription that a proxy runs is normally
-- disabled in pg_subscription. If the user has enabled it, this trigger sets subenabled during the statement. The flag
-- is cleared again before the commit, so the logical replication launcher never sees it.
CREATE OR REPLACE FUNCTION multimaster.on_subscription() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  -- This check belongs to jobs/job-guard.sql, and is unrelated to subscriptions. It has no event trigger of its own,
  -- which would cost every schema statement another call.
  IF tg_event = 'ddl_command_start' AND current_setting('multimaster.job_guard', true) <> '' THEN
    PERFORM multimaster.check_job_guard();
  END IF;
  IF tg_tag ~ '^(DROP|ALTER (TABLE|SCHEMA|INDEX)$)' AND to_regnamespace('multimaster') IS NOT NULL THEN
    PERFORM multimaster.follow_subscribed_tables();
  END IF;
  IF tg_tag NOT LIKE '% SUBSCRIPTION' THEN RETURN; END IF;
  IF NOT multimaster.is_active() THEN RETURN; END IF;
  IF tg_event = 'ddl_command_start' THEN
    DELETE FROM multimaster.subscription k
    WHERE NOT EXISTS (SELECT FROM pg_subscription s WHERE s.subname = k.name AND {{is_in_this_database}});
    DELETE FROM multimaster.subscription_progress p
    WHERE NOT EXISTS (SELECT FROM multimaster.subscription k WHERE k.key = p.key);
    IF tg_tag <> 'ALTER SUBSCRIPTION' THEN RETURN; END IF;
    UPDATE multimaster.subscription k SET id = s.oid FROM pg_subscription s
    WHERE s.subname = k.name AND {{is_in_this_database}};
    UPDATE pg_subscription s SET subenabled = true FROM multimaster.subscription k WHERE s.oid = k.id AND k.enabled;
    RETURN;
  END IF;
  IF tg_tag = 'ALTER SUBSCRIPTION' THEN
    UPDATE multimaster.subscription k SET (name, enabled) = (s.subname, s.subenabled) FROM pg_subscription s
    WHERE s.oid = k.id;
    UPDATE pg_subscription s SET subenabled = false FROM multimaster.subscription k WHERE s.oid = k.id AND k.enabled;
  END IF;
  IF EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c JOIN pg_subscription s ON s.oid = c.objid
    WHERE s.subenabled OR tg_tag = 'CREATE SUBSCRIPTION'
      AND EXISTS (SELECT FROM pg_subscription_rel r WHERE r.srsubid = s.oid)
  ) THEN
    RAISE EXCEPTION 'a subscription cannot be started inside a transaction block or a function'
      USING ERRCODE = 'feature_not_supported',
      HINT = 'Send it through a proxy as a separate statement.';
  END IF;
  -- Only PostgreSQL's apply worker advances the slot that retains the rows, so VACUUM would never remove any.
  IF EXISTS (
    SELECT FROM pg_event_trigger_ddl_commands() c JOIN pg_subscription s ON s.oid = c.objid
    WHERE to_jsonb(s) ->> 'subretaindeadtuples' = 'true'
  ) THEN
    RAISE feature_not_supported USING MESSAGE = 'retain_dead_tuples is not supported in a coordinated database',
      HINT = 'Set retain_dead_tuples = false for the subscription.';
  END IF;
END
$function$;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.take_subscription_everywhere(name) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.is_enabled(oid, boolean) TO PUBLIC;

-- @define is_in_this_database
s.subdbid = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database() LIMIT 1)
