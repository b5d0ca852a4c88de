// What the installed functions must remember of a session, in places that RESET ALL does not reach. Each is an SQL
// expression or statement for any search_path.

/** A custom setting stays defined until the backend exits, whatever is reset or rolled back. */
const wasEverSet = (name: string): string => `(pg_catalog.current_setting('${name}', true) IS NOT NULL)`;

/** The session has made a temporary object. */
export const HAS_HAD_TEMPORARY = wasEverSet('multimaster.has_temporary');
/** It has made one of PostgreSQL's own kind, which keeps a transaction that uses it from being prepared. */
export const HAS_HAD_OWN_KIND = wasEverSet('multimaster.own_temporary');
/** It has loaded the library. */
export const USES_POSTGRES_FDW = wasEverSet('postgres_fdw.application_name');

/** The transaction has made a temporary view, of which the proxy must learn. */
export const MADE_VIEW = `(pg_catalog.current_setting('multimaster.made_view', true) OPERATOR(pg_catalog.=) 'on')`;

/**
 * A lock ends with its transaction or savepoint, as a logical message does. So a lock on this catalog, which hardly
 * anybody reads, marks a transaction that has emitted one.
 */
export const MESSAGE_MARK = 'pg_catalog.pg_transform';
export const MARK_MESSAGE = `LOCK TABLE ${MESSAGE_MARK} IN ACCESS SHARE MODE`;
export const NOTIFICATION_MODE = 'RowShareLock';
export const MARK_NOTIFICATION = `LOCK TABLE ${MESSAGE_MARK} IN ROW SHARE MODE`;
