-- Logical decoding shows a value of a lossy type (exact-text.sql) as its output function does. So a table with such a
-- column has a trigger that writes a _correction_ to the WAL before each row: a logical message with the exact text of
-- the values that need it. The decoder puts those texts into the row (replication/decode/corrections.ts).
--
-- The trigger also fires in a replay, for nodes that catch up from this one. It is marked as internal, and must be the
-- table's last BEFORE trigger, so that it sees the row that is stored.

-- @install

-- The message is written even if it corrects nothing, because it replaces that of a row that was not stored after all.
CREATE OR REPLACE FUNCTION multimaster.on_lossy() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp {{exact_text_settings}}
SET timezone = UTC SET bytea_output = hex {{plan_once}} AS $function$
DECLARE
  -- Passing NEW to a query would detoast its values in place, and an UPDATE would then store them again.
  written record;
  one record;
  old_text text;
  new_text text;
  message bytea := {{correction_field(tg_relid::text)}};
BEGIN
  {{refuse_unseen_columns}}
  written := new;
  FOR one IN
    SELECT a.attname AS name, tg_op <> 'INSERT' AND (
      (SELECT c.relreplident = 'f' FROM pg_class c WHERE c.oid = tg_relid) OR EXISTS (
        SELECT FROM pg_index i WHERE i.indrelid = tg_relid AND i.indisunique AND a.attnum = ANY (i.indkey))
    ) AS may_identify
    FROM {{lossy_columns(tg_relid)}}
  LOOP
    old_text := NULL;
    new_text := NULL;
    IF tg_op <> 'DELETE' THEN EXECUTE {{correction_query}} INTO new_text USING written; END IF;
    IF one.may_identify OR tg_op = 'UPDATE' AND octet_length(new_text) > {{long_correction}} THEN
      EXECUTE {{correction_query}} INTO old_text USING old;
    END IF;
    IF old_text = new_text AND NOT one.may_identify THEN
      message := message || {{correction(u, '')}};
    ELSE
      IF new_text IS NOT NULL THEN message := message || {{correction(n, new_text)}}; END IF;
      IF old_text IS NOT NULL AND one.may_identify THEN message := message || {{correction(o, old_text)}}; END IF;
    END IF;
  END LOOP;
  PERFORM pg_logical_emit_message(true, '{{CORRECTION_PREFIX}}', message);
  IF tg_op = 'DELETE' THEN RETURN old; END IF;
  RETURN new;
END
$function$;

-- Creates, repairs or drops the on_lossy() trigger of a table, as its columns and its other triggers require.
CREATE OR REPLACE FUNCTION multimaster.fix_corrections(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  -- Triggers fire in the order of their names.
  last_name text COLLATE "C";
  own_name text COLLATE "C";
BEGIN
  IF NOT {{has_lossy_column(relation)}} THEN
    {{drop_triggers({{writes_corrections}})}}
    RETURN;
  END IF;
  SELECT max(t.tgname::text) INTO last_name FROM pg_trigger t WHERE t.tgrelid = relation AND NOT {{writes_corrections}};
  own_name := CASE WHEN last_name >= '{{correction_trigger}}' THEN last_name || '~' ELSE '{{correction_trigger}}' END;
  IF own_name::name::text <> own_name THEN
    RAISE name_too_long USING MESSAGE = format('the name of trigger "%s" of table %s is too long', last_name, relation),
      DETAIL = 'A table with xml, tsquery or jsonpath values needs a trigger whose name sorts after all others.',
      HINT = 'Give the trigger a shorter name.';
  END IF;
  IF NOT EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = relation AND {{writes_corrections}}) THEN
    PERFORM multimaster.execute_quietly(format(
      'CREATE TRIGGER %I BEFORE INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION multimaster.on_lossy()',
      own_name, relation));
  END IF;
  UPDATE pg_trigger t SET tgname = own_name, tgisinternal = true, tgenabled = {{fires_in_every_role}}
  WHERE t.tgrelid = relation AND {{writes_corrections}}
    AND (t.tgname <> own_name OR NOT t.tgisinternal OR t.tgenabled <> {{fires_in_every_role}});
  IF FOUND THEN {{reload_triggers(true)}} END IF;
END
$function$;

-- Called after a trigger of the table has got a name. The partitions of a table have copies of its triggers.
CREATE OR REPLACE FUNCTION multimaster.keep_corrections_last(relation regclass) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM multimaster.keep_corrections_last(i.inhrelid) FROM pg_inherits i WHERE i.inhparent = relation;
  PERFORM multimaster.fix_corrections(relation) FROM pg_trigger t WHERE t.tgrelid = relation AND {{writes_corrections}}
    AND EXISTS (SELECT FROM pg_trigger later WHERE later.tgrelid = relation AND later.tgname > t.tgname);
END
$function$;

-- Adds the trigger to a materialized view that has been turned into a table, or removes it before the view is turned
-- back. DROP TRIGGER would block the view's readers.
CREATE OR REPLACE FUNCTION multimaster.set_view_corrections(relation regclass, wanted boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF NOT wanted THEN
    DELETE FROM pg_trigger t WHERE t.tgrelid = relation AND {{writes_corrections}};
  ELSE
    -- The type 31 stands for BEFORE INSERT OR UPDATE OR DELETE ... FOR EACH ROW.
    INSERT INTO pg_trigger (oid, tgrelid, tgparentid, tgname, tgfoid, tgtype, tgenabled, tgisinternal,
      tgconstrrelid, tgconstrindid, tgconstraint, tgdeferrable, tginitdeferred, tgnargs, tgattr, tgargs)
    SELECT pg_nextoid('pg_trigger', 'oid', 'pg_trigger_oid_index'), relation, 0, '{{correction_trigger}}',
      'multimaster.on_lossy'::regproc, 31, {{fires_in_every_role}}, true, 0, 0, 0, false, false, 0, '', ''
    WHERE {{has_lossy_column(relation)}};
  END IF;
  IF FOUND THEN {{reload_triggers(wanted)}} END IF;
END
$function$;

-- @define correction_trigger
~multimaster_exact

-- @define fires_in_every_role
-- A value of tgenabled. PostgreSQL treats any letter but O, R and D like A (TriggerEnabled in trigger.c). With A, a
-- node could not return to a proxy before SINCE_0_11, which refuses to start beside an unknown trigger of that kind.
'a'

-- @define reload_triggers(has_triggers)
-- PL/pgSQL: invalidates the relcache entry of `relation` after a direct change of pg_trigger.
UPDATE pg_class c SET relhastriggers = {{has_triggers}} WHERE c.oid = relation;
PERFORM multimaster.explain_locks('{pg_trigger, pg_class}');

-- @define long_correction
-- The number of bytes above which an UPDATE does not repeat the text of an unchanged value.
8192

-- @define correction_query
-- A query for the exact text of the column `one` in the row $1. It yields null if the decoded text is the same.
format('SELECT nullif(multimaster.exact_text(($1).%1$I) COLLATE "C", format(''%%s'', ($1).%1$I))', one.name)

-- @define correction(kind, text)
{{correction_field('{{kind}}' || one.name)}} || {{correction_field({{text}})}}

-- @define correction_field(text)
-- A text in the encoding in which the proxy reads rows, and a zero byte.
CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN convert_to({{text}}, 'SQL_ASCII')
  ELSE multimaster.to_utf8({{text}}) END || decode('00', 'hex')
