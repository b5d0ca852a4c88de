-- Fragments that recognize, name and drop the proxy's triggers on the tables of users.

-- @define calls_own(name)
-- Whether trigger `t` calls the proxy's function `name`; false if that function is not installed. The proxy recognizes
-- its triggers by function, not by trigger name. A table's owner can rename any of its triggers, but cannot create a
-- trigger that calls the proxy's functions.
(t.tgfoid IS NOT DISTINCT FROM pg_catalog.to_regproc('multimaster.{{name}}'))

-- @define adds_checksums
{{calls_own(on_generated)}}

-- @define checks_exactness
{{calls_own(on_inexact)}}

-- @define writes_corrections
{{calls_own(on_lossy)}}

-- @define is_guard
{{calls_own(on_bypass)}}

-- @define is_final_check
{{calls_own(on_last_look)}}

-- @define free_trigger_name(name)
-- A name for a new trigger on `relation`: `name`, with a random suffix if the table already has a trigger of that name.
concat('{{name}}', (
  SELECT '_' || gen_random_uuid() FROM pg_trigger t WHERE t.tgrelid = relation AND t.tgname = '{{name}}'))

-- @define drop_triggers(condition)
-- PL/pgSQL: drops the triggers `t` of `relation` that meet the condition.
PERFORM multimaster.execute_quietly(format('DROP TRIGGER %I ON %s', t.tgname, relation))
FROM pg_trigger t WHERE t.tgrelid = relation AND {{condition}};
