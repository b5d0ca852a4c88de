-- What the installed functions must remember of a session, in places that RESET ALL does not reach. Each is an SQL
-- expression or statement for any search_path.

-- @define was_ever_set(name)
-- A custom setting stays defined until the backend exits, whatever is reset or rolled back.
(pg_catalog.current_setting('{{name}}', true) IS NOT NULL)

-- @export has_had_temporary
-- The session has made a temporary object.
{{was_ever_set(multimaster.has_temporary)}}

-- @define has_had_own_kind
-- It has made one of PostgreSQL's own kind, which keeps a transaction that uses it from being prepared.
{{was_ever_set(multimaster.own_temporary)}}

-- @define uses_postgres_fdw
-- It has loaded the library.
{{was_ever_set(postgres_fdw.application_name)}}

-- @export created_temporary_view
-- The transaction has made a temporary view, of which the proxy must learn.
(pg_catalog.current_setting('multimaster.made_view', true) OPERATOR(pg_catalog.=) 'on')

-- @define message_mark
-- A lock ends with its transaction or savepoint, as a logical message does. So a lock on this catalog, which hardly
-- anybody reads, marks a transaction that has emitted one.
pg_catalog.pg_transform

-- @define mark_message
LOCK TABLE {{message_mark}} IN ACCESS SHARE MODE

-- @define notification_mode
RowShareLock

-- @define mark_notification
LOCK TABLE {{message_mark}} IN ROW SHARE MODE
