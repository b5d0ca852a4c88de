-- Fragments that record and test facts about a session or transaction, such as "has created a temporary object". Most
-- of these marks survive RESET ALL. Each fragment is an SQL expression or statement that works with any search_path.

-- @define was_ever_set(name)
-- Whether a custom setting was ever set. It stays defined until the backend exits, even after a reset or a rollback.
(pg_catalog.current_setting('{{name}}', true) IS NOT NULL)

-- @export has_had_temporary
-- Whether the session has ever created a temporary object.
{{was_ever_set(multimaster.has_temporary)}}

-- @define has_had_true_temporary
-- Whether the session has ever created a true temporary object, as opposed to one that the proxy emulates. PostgreSQL
-- cannot prepare a transaction that uses a true temporary object.
{{was_ever_set(multimaster.own_temporary)}}

-- @define uses_postgres_fdw
-- Whether the backend has loaded postgres_fdw, which defines this setting.
{{was_ever_set(postgres_fdw.application_name)}}

-- @export created_calling_object
-- Whether the transaction has created a temporary object through which a read may call a function without naming it.
-- The probe reports this to the session.
(pg_catalog.current_setting('multimaster.hides_calls', true) OPERATOR(pg_catalog.=) 'on')

-- @define mark_calling_object
-- For an event trigger whose statement concerns only temporary objects. The planner evaluates the immutable calls in a
-- table's constraints, indexes and partition key.
IF tg_tag ~ '^CREATE (VIEW|POLICY|STATISTICS|OPERATOR|CAST)|^ALTER POLICY|DOMAIN$' OR EXISTS (
  SELECT FROM pg_event_trigger_ddl_commands() c, LATERAL (
    SELECT c.classid, c.objid UNION ALL SELECT k.tableoid, k.oid FROM pg_constraint k WHERE k.conrelid = c.objid
  ) o, LATERAL (SELECT * FROM pg_depend WHERE classid = o.classid AND objid = o.objid OFFSET 0) d
  WHERE d.refclassid = 'pg_proc'::regclass AND (SELECT provolatile = 'i' FROM pg_proc WHERE oid = d.refobjid)
) THEN
  PERFORM set_config('multimaster.hides_calls', 'on', true);
END IF;

-- @define message_mark
-- A rarely used catalog. A lock on it marks a transaction that has emitted a logical message. A lock suits this purpose
-- because a rollback, also to a savepoint, discards the lock together with the message.
pg_catalog.pg_transform

-- @define mark_message
LOCK TABLE {{message_mark}} IN ACCESS SHARE MODE

-- @define notification_mode
RowShareLock

-- @define mark_notification
LOCK TABLE {{message_mark}} IN ROW SHARE MODE
