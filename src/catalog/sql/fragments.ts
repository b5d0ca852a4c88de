// Pieces of SQL that the proxy uses in its own statements. Each is documented at its `-- @export` line in a .sql file.
import { fragment } from './library.ts';

export const HAS_HAD_TEMPORARY = fragment('has_had_temporary');
export const CREATED_CALLING_OBJECT = fragment('created_calling_object');
export const DEFERS_TRIGGERS = fragment('defers_triggers');
export const DEFERRED_TEMPORARY_TRIGGERS = fragment('deferred_temporary_triggers');
export const CLIENT_PREPARED_GIDS = fragment('client_prepared_gids');
export const FIRING_ON_REPLAY = fragment('firing_on_replay');
export const COMPARED_COLUMN = fragment('compared_column');
export const COMPARED_VALUE = fragment('compared_value');
export const COMPARE_EXACTLY = fragment('compare_exactly');
export const SENT_COLUMN = fragment('sent_column');
export const LAST_EFFECTS = fragment('last_effects');
export const NOT_BUILT_IN = fragment('not_built_in');
export const ROW_EXPRESSIONS = fragment('row_expressions');
export const END_AS_READ = fragment('end_as_read');
export const TAKE_JOB_LOCK_SQL = fragment('take_job_lock');
export const SET_JOB_GUARD_SQL = fragment('set_job_guard');

export const isOwnRow = (row: string): string => fragment('is_own_row', row);
export const fullXid = (xid: string, first: string): string => fragment('full_xid', xid, first);
export const isSuperuser = (role: string): string => fragment('is_superuser', role);
export const mayAccessAllRows = (role: string, table: string): string => fragment('may_access_all_rows', role, table);
export const callsUserFunction = (tree: string): string => fragment('calls_user_function', tree);
export const sessionDependence = (only: string): string => fragment('session_dependence', only);
export const keysReferencing = (tables: string): string => fragment('keys_referencing', tables);
export const checksOf = (table: string): string => fragment('checks_of', table);
export const computedWith = (table: string): string => fragment('computed_with', table);
export const writerAmong = (trees: string): string => fragment('writer_among', trees);
export const isLossy = (type: string): string => fragment('is_lossy', type);
export const comparedRow = (relation: string): string => fragment('compared_row', relation);
