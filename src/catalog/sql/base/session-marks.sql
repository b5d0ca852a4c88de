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

-- @export created_temporary_view
-- Whether the transaction has created a temporary view. The probe reports this to the session.
(pg_catalog.current_setting('multimaster.made_view', true) OPERATOR(pg_catalog.=) 'on')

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
