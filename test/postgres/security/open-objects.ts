/**
 * Everything in schema `multimaster` that an ordinary role can call or read, with the reason why that is acceptable.
 * rights.test.ts compares these lists with an installed database. A new GRANT needs an entry here.
 */

const group = (reason: string, ...objects: readonly string[]): Record<string, string> =>
  Object.fromEntries(objects.map((object) => [object, reason]));

export const READABLE: Readonly<Record<string, string>> = {
  ...group(
    'The view shows the status that the proxy puts into a setting of the session. It reads no table.',
    'conflicts',
    'table_waits',
    'events',
    'lease',
    'nodes',
    'settings',
    'transactions',
  ),
  ...group('Each node reads its part as the current user.', 'activity', 'blockers'),
  pg_sequences: 'It tests the same privileges as the system view.',
};

/** Functions that run with the caller's privileges, so the caller could run their statements itself. */
export const AS_CALLER: Readonly<Record<string, string>> = {
  ...group(
    'Applications call it, directly or through a documented function or view.',
    'answers()',
    'current_gid()',
    'in_doubt()',
    'outcome(text)',
    'token()',
  ),
  ...group(
    'The session calls it at COMMIT or around a schema statement.',
    'changed_event_triggers()',
    'changed_shared_objects(bigint)',
    'explain_locks(regclass[])',
    'future_xid()',
    'note_catalog_locks()',
    'note_owners()',
    'note_roles(text)',
    'owners_changed()',
    'pending_cursors()',
    'probe_with_savepoints(text,boolean,oid[])',
    'due_listening()',
    'refuse_catalog_writes()',
    'refuse_parking(boolean)',
    'deferrable_constraints()',
    'fire_deferred()',
    'deferred_events(text)',
    'changed_user_rows()',
    'refuse_caused(text,jsonb,numeric)',
    'fire_listed(text)',
    'record_advisory_locks()',
    'reached_source(name)',
    'refuse_releasing(name[])',
    'defers_locks(name[])',
    'fire_locking_triggers(name[])',
    'shared_rows()',
    'unseen_change(bigint)',
  ),
  ...group(
    'It lists or signals sessions, which each node does as the current user.',
    'ask_nodes(text,integer,integer)',
    'cancel_backend(integer,integer)',
    'from_nodes(text,integer,integer)',
    'node_of_backend(integer)',
    'pg_cancel_backend(integer)',
    'dumped_position(oid,bigint,boolean)',
    'pg_get_sequence_data(regclass)',
    'pg_sequence_last_value(regclass)',
    'pg_terminate_backend(integer,bigint)',
    'signal_quietly(integer,bigint)',
    'terminate_backend(integer,integer,bigint)',
  ),
  ...group(
    'It calls currval() or lastval() as the current user.',
    'currval(regclass)',
    'lastval()',
    'sequence_values()',
  ),
  ...group('It converts its argument.', 'exact_utf8(text)', 'from_utf8(bytea)', 'to_utf8(text)'),
  ...group(
    'The session calls it for a statement about temporary objects.',
    'create_temporary_function(text,text)',
    'create_temporary_sequence(text,text,text)',
    'create_temporary_table(text,text,text,text,text,text)',
    'create_temporary_view(text,text,text,text)',
    'drop_temporary_function(text,text)',
    'has_other_kind(regclass[])',
    'has_own_temporary()',
    'has_temporary_parent()',
    'keep_private(oid,oid)',
    'note_filled(boolean,bigint)',
    'refuse_naming_other_temporary(text)',
    'refuse_other_temporary(text)',
    'passing_functions()',
    'vacuums_without_workers(regclass)',
  ),
  ...group(
    'The session calls it for a procedure that commits.',
    'claim_locks(integer)',
    'close_gate()',
    'keep_default_mode(text)',
    'procedures_named(text)',
    'serve_proxy(integer,text)',
    'set_gate(integer,boolean)',
  ),
  ...group(
    'The session calls it to keep a cursor WITH HOLD.',
    'fetch_all(text)',
    'keep_cursor(refcursor,boolean,integer,text)',
  ),
  ...group(
    "The session calls it in place of a client's statement.",
    'execute_nested(text)',
    'perform(boolean)',
    'perform_counted(boolean)',
    'reset_all_but_listening()',
  ),
  ...group('The index of a role table calls it, as that role.', 'run_as_inside()', 'run_as_key(integer)'),
  ...group(
    'The session, or a wrapper of a built-in function, calls it for a stream of logical changes.',
    'filter_change(name,text[],bytea,bytea[],boolean,boolean)',
    'plan_stream(name,text[])',
  ),
  'event_trigger_for(text)': 'The session calls it before a job.',
  'await_job(text,boolean)': 'The session calls it to wait for a job.',
  'move_all(text,text,text,text[],boolean)': 'The session calls it for ALTER TABLE ALL IN TABLESPACE.',
};

/** SECURITY DEFINER functions from which a direct caller gains nothing. */
export const HARMLESS: Readonly<Record<string, string>> = {
  ...group(
    "It changes nothing, and reports only on the caller's transaction.",
    'changes_only_temporary()',
    'has_pending_triggers()',
    'held_mark(boolean)',
    'is_own_row(xid,oid,tid)',
    'parking_obstacle(boolean)',
    'refuse_lockout()',
    'refuse_renamed_roles()',
    'unclaimed_sequences()',
  ),
  ...group(
    "It drops only objects in the session's temporary schema, as DISCARD TEMP does.",
    'drop_copied_procedures()',
    'drop_cursor_table(integer)',
    'remove_temporary_function(oid)',
  ),
  ...group(
    "It takes no arguments, and sends the other nodes what the catalogs show of the caller's own changes.",
    'send_clustered_indexes()',
    'tell_digest()',
    'tell_large_objects()',
    'tell_owners()',
  ),
  ...group(
    "It renames only the session's temporary schema, and COMMIT fails until that has its name again.",
    'enter_temporary_schema()',
    'leave_temporary_schema()',
  ),
  ...group(
    'It needs TEMPORARY. The schema allows CREATE only during CREATE VIEW, and COMMIT fails until it is dropped.',
    'close_view_workshop(text)',
    'open_view_workshop(text,boolean)',
  ),
  ...group(
    "It reads only tables that the caller has written, as their owners if they have a user's code, and returns no row.",
    'refuse_locked_types()',
    'refuse_long_rows(bigint,bigint)',
  ),
  ...group(
    "It checks the caller's transaction. A transaction name that the caller chooses is superseded by the session's.",
    'probe(text,boolean,oid[])',
    'written(text,boolean)',
  ),
  'cluster_position(oid,bigint,boolean)':
    'It changes nothing, and reports only on a sequence that the caller may read.',
  'ask_proxy(integer,text,text)': 'It returns the content of a mailbox only if that has the random token of this call.',
  'apply_on_commit(boolean)': "It drops or empties only the session's temporary tables, and fires no trigger.",
  'defines_only_temporary()': "It reports only on the caller's transaction, and changes settings that any role may.",
  'expect_own_kind()': "It can only make the caller's transaction an unprepared one.",
  'hide_own_triggers()': "It can only hide and enable the proxy's own triggers, which is their normal state.",
  'hold(text)': "The decoder accepts the message only with the proxy's signature.",
  'is_enabled(oid,boolean)': 'It shows what every role can read in pg_subscription.subenabled on one server.',
  'look_last(boolean)': "It queues one more check of the caller's transaction.",
  'make_private(regclass)': "It only keeps other sessions from a temporary table of the caller's session.",
  'note_listening(text)':
    'It changes a setting that any role may change, and takes the weakest lock on an empty table.',
  'open_temporary_schema()': 'To create something in that schema still needs TEMPORARY.',
  'ready_to_hold()': 'It changes settings that any role may change, and writes and deletes a row that nobody reads.',
  'ready_to_park(text,integer)': "It checks and marks only the caller's transaction.",
  'refresh_concurrently(regclass,text)': "It needs the owner's privileges, and runs the view's query as the owner.",
  'refuse_mixed(oid)': 'It changes nothing, and reads only catalogs that every role can read.',
  'release_origin(xid8)': "It acts only in a session that began as a client's, and so not during replay.",
  'report_stored_name()': "It only makes the caller's own transaction conflict with renames.",
  'run_as_enter(name,oid)': 'It needs a seal that is set only while no code of a user runs.',
  'run_as_is_sealed(name)': 'It only says whether that seal is set.',
  'set_on_commit(regclass,text)': "It marks only the session's temporary tables, which DISCARD TEMP could drop.",
  'switch_triggers(text)': 'It returns to "replica" only in a transaction that was in that mode, as a seal proves.',
  'take_origin(text,pg_lsn,double precision,text)': "It needs the committer's seal for this very transaction.",
  'take_subscription_everywhere(name)': "It acts only if the session's role has the privileges of a superuser owner.",
  'tell_new_tables()': "It sends the other nodes the caller's new tables, and reads those as their owners.",
  'tell_session(text[],boolean,name[])': "It sends the caller's true roles, and the true values of its settings.",
  'tell_shared_objects(text,text)': "It accepts only a sealed argument, and sends the caller's own changes.",
};

/** SECURITY DEFINER functions that refuse every caller but the proxy (src/catalog/sql/security/proxy-calls.sql). */
export const PROXY_ONLY: Readonly<Record<string, string>> = {
  'claim_values(integer[],oid[])': 'The session must send its result to the other nodes.',
  'copy_procedure(oid,text,text)': 'It needs neither TEMPORARY nor USAGE on plpgsql, as CALL does not.',
  'begin_effects(bigint,text,text)': 'The announced statement must follow it.',
  'create_cursor_table(integer,oid[],integer[])': 'It needs no TEMPORARY, as a cursor does not.',
  'emit_message(text,bytea)': 'For other callers it emits only what is true or without effect.',
  'end_effects()': 'The announced statement must have ended.',
  'end_role_statement()': 'The announced statement must have ended.',
  'ready_for_bounds(regclass,text)': 'ALTER SEQUENCE must follow it.',
  'send_verifiers(name)': 'The session must have announced the change of the role.',
  'settle_new_tables()': 'The session must have announced the table.',
};

/** SECURITY DEFINER functions that let a role disable a check for mistakes in tables that it owns or writes. */
export const WEAKEN_CHECKS: Readonly<Record<string, string>> = {
  'explain_writes(pg_lsn,regclass[])': 'A writer can exempt its own catalog writes from the audit of the WAL.',
  'show_own_triggers(regclass)': "A table's owner can disable the guard, which only catches direct connections.",
  'tell_checksums()': 'A writer can skip the comparison that finds a function wrongly declared IMMUTABLE.',
};
