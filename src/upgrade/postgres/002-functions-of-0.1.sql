-- Drops the functions of the releases 0.1.0 that were removed, or have other parameters now.

-- @migrate

DROP FUNCTION IF EXISTS
  multimaster.changed_event_triggers(bigint),
  multimaster.changed_large_objects(),
  multimaster.claim_apart(regclass, integer[]),
  multimaster.claim_values(boolean, integer[]),
  multimaster.claim_values(boolean, integer[], oid[]),
  multimaster.close_identity(regclass),
  multimaster.create_temporary_table(text, text, text, text, text),
  multimaster.end_temporary_tables(),
  multimaster.execute_as_owner(regclass, text),
  multimaster.extend_owned(text, text, integer[]),
  multimaster.find_fronts(text),
  multimaster.forbids_handovers(boolean),
  multimaster.front_for(regclass, integer),
  multimaster.keep_cursor(refcursor, boolean, integer, oid[], integer[]),
  multimaster.keep_used(regclass, nummultirange),
  multimaster.lagging_sequences(),
  multimaster.names_made(),
  multimaster.overtaken_sequences(),
  multimaster.ready_to_park(text, integer, boolean),
  multimaster.receive_values(regclass, integer, jsonb),
  multimaster.refresh_quietly(text, text),
  multimaster.refuse_default(regclass, name),
  multimaster.renumber_for_client(oid, oid[]),
  multimaster.replay_as(name, text[], text, name, name, regclass, text[]),
  multimaster.tell_statement(text, text),
  multimaster.temporary_tables(text),
  multimaster.unpredictable_column(regclass, boolean);
