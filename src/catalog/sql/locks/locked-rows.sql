-- Reads the keys of locked rows for replication/row-locks/key-readers.ts. A row that is locked FOR KEY SHARE may since
-- have been updated by another transaction, so `currtid2` finds its current version. That function takes a snapshot of
-- its own, so the version may be invisible to a query that calls it. It is therefore called after the query, which is
-- repeated if a row has moved.
--
-- If an ALTER TABLE is waiting for the transaction that locked the rows, a query on the table queues behind it. Only
-- that transaction could bypass the queue, but once prepared it cannot run queries. The rows are then read through an
-- _alias_: a copy of the table's catalog rows. The alias has another OID and therefore another lock, but the same file
-- and shared buffers. It is always rolled back, so no other session sees it. It has no index, constraint or policy, so
-- reading it runs no user code.
--
-- The alias must not come from CREATE TABLE: PostgreSQL prunes a new table without regard to other sessions' snapshots.

-- @install

-- Describes a table as JSON (TypeScript type TableDescription), without locking it. The function is volatile so that it
-- takes a new snapshot.
CREATE OR REPLACE FUNCTION multimaster.locked_table(relation regclass) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN (
    SELECT json_build_object(
      'table', json_build_object('schema', n.nspname, 'table', c.relname, 'byKey', k.keys IS NOT NULL,
        'columns', coalesce(k.keys, ARRAY(
          SELECT a.attname FROM pg_attribute a
          WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '' ORDER BY a.attnum))),
      'lossyColumns', ARRAY(SELECT a.attname FROM {{lossy_columns(c.oid)}} ORDER BY a.attnum),
      'needsOwner', o.needed,
      'superusers', ARRAY(SELECT r.oid FROM pg_authid r WHERE r.rolsuper AND NOT o.needed ORDER BY r.oid))
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
      (SELECT multimaster.role_for(relation) IS NOT NULL OFFSET 0) o (needed),
      LATERAL (
        SELECT array_agg(a.attname ORDER BY u.n) AS keys
        FROM pg_index i, unnest(i.indkey::int2[]) WITH ORDINALITY u (attnum, n)
        JOIN pg_attribute a ON a.attnum = u.attnum
        WHERE i.indrelid = c.oid AND a.attrelid = c.oid AND u.n <= i.indnkeyatts
          AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident ELSE false END) k
    WHERE c.oid = relation);
END
$function$;

-- Whether a result of locked_table() is still current. Like check_role(), the function is declared IMMUTABLE so that a
-- prepared statement calls it only during planning, which any change of the relation repeats.
CREATE OR REPLACE FUNCTION multimaster.is_locked_table(relation regclass, described text) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  RETURN multimaster.locked_table(relation) = described;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.open_locked_rows(relation regclass, columns name[], places tid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked refcursor := '{{LOCKED_ROWS_CURSOR}}';
  owner name := multimaster.role_to_read(relation);
  list text := array_to_string(ARRAY(
    SELECT coalesce((SELECT {{sent_column}} FROM {{named_attribute(c)}}), quote_ident(c))
    FROM unnest(columns) c), ', ');
  texts text;
  fields text;
  moved tid[];
  answer json;
BEGIN
  IF owner IS NULL THEN
    FOR attempt IN 1..100 LOOP
      OPEN locked NO SCROLL FOR EXECUTE format('SELECT %s FROM ONLY %s WHERE ctid = ANY ($1)', list, relation)
        USING places;
      moved := ARRAY(SELECT currtid2(relation::text, p) FROM unnest(places) p);
      IF moved = places THEN RETURN; END IF;
      CLOSE locked;
      places := moved;
    END LOOP;
    {{raise_rows_moved}}
  END IF;
  {{assign_column_texts}}
  -- The rows are read as the table's owner, who may lack the privilege for currtid2(). Their current positions are
  -- therefore looked up in a separate step. If a concurrent update moves a row between the two steps, both are retried.
  FOR attempt IN 1..100 LOOP
    moved := ARRAY(SELECT currtid2(relation::text, p) FROM unnest(places) p);
    IF answer IS NULL OR moved <> places AND json_array_length(answer) < cardinality(places) THEN
      places := moved;
      answer := multimaster.ask_owner(owner, relation, format('t.ctid AS place, ARRAY[%s]::text[] AS texts', texts),
        format('SELECT coalesce(json_agg(texts), ''[]'') FROM source WHERE place = ANY (%L::tid[])', places), 'survey');
    ELSE
      -- Release any session-level advisory locks that the owner's code has taken. A rollback would not release them.
      PERFORM pg_advisory_unlock_all();
      OPEN locked NO SCROLL FOR EXECUTE format('SELECT %s FROM json_array_elements($1) r', fields) USING answer;
      RETURN;
    END IF;
  END LOOP;
  {{raise_rows_moved}}
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.open_locked_rows_by_alias(relation regclass, columns name[], places tid[],
  holder xid) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked refcursor := '{{LOCKED_ROWS_CURSOR}}';
  alias regclass := pg_nextoid('pg_class', 'oid', 'pg_class_oid_index');
  texts text;
  fields text;
  moved tid[];
  answer json;
BEGIN
  -- This function is the fallback after open_locked_rows() has failed. Release any advisory locks that the table
  -- owner's code took during that call.
  PERFORM pg_advisory_unlock_all();
  {{assign_column_texts}}
  {{begin_rolled_back}}
    -- The code below reads the table's file without locking the table, so the file could be dropped or replaced. The
    -- table lock of transaction `holder`, which locked the rows, is no protection, because that transaction may end at
    -- any time. So lock the table's pg_class row, which any command that drops or replaces the file must change first.
    PERFORM FROM pg_class c WHERE c.oid = relation AND c.relkind = 'r' FOR SHARE;
    IF NOT FOUND OR NOT EXISTS (
      SELECT FROM pg_locks l WHERE l.granted GROUP BY l.virtualtransaction
      HAVING bool_or(l.transactionid = holder AND l.mode = 'ExclusiveLock')
        AND bool_and(l.mode <> 'AccessExclusiveLock') FILTER (
          WHERE l.locktype = 'relation' AND l.relation = open_locked_rows_by_alias.relation))
    THEN
      RAISE EXCEPTION 'could not obtain lock on relation %', relation USING ERRCODE = '55P03';
    END IF;
    {{ALIAS_CLASS}}
    {{ALIAS_COLUMNS}}
    -- `alias` is a short-lived relation that shares the table's file. Collect no statistics for it, because nothing
    -- would remove them. Force a TID scan, which prunes no pages.
    SET LOCAL track_counts = off;
    SET LOCAL enable_seqscan = off;
    SET LOCAL enable_tidscan = on;
    FOR attempt IN 1..100 LOOP
      EXECUTE format('SELECT json_agg(ARRAY[%s]::text[]) FROM ONLY %s WHERE ctid = ANY ($1)', texts, alias)
        INTO answer USING places;
      moved := ARRAY(SELECT currtid2(alias::text, p) FROM unnest(places) p);
      EXIT WHEN moved = places;
      IF attempt = 100 THEN {{raise_rows_moved}} END IF;
      places := moved;
    END LOOP;
    {{end_rolled_back}}
  -- The catalog inserts above gave this transaction an ID, so its commit would wait for a WAL flush. That is
  -- unnecessary, because the inserts were rolled back.
  SET LOCAL synchronous_commit = off;
  OPEN locked NO SCROLL FOR EXECUTE format('SELECT %s FROM json_array_elements($1) r', fields) USING answer;
END
$function$;

-- @define raise_rows_moved
RAISE EXCEPTION 'could not serialize access due to concurrent updates of locked rows of table %', relation
  USING ERRCODE = 'serialization_failure';

-- @define named_attribute(name)
pg_attribute a WHERE a.attrelid = relation AND a.attname = {{name}}

-- @define assign_column_texts
-- Assigns two SQL lists: `texts` converts the columns to text, and `fields` reads those values from a JSON array.
-- concat() is used because it calls the type's output function, whereas a cast to text could run the owner's code.
SELECT
  string_agg(format(CASE WHEN (SELECT {{is_lossy(a.atttypid)}} FROM {{named_attribute(c.name)}})
    THEN 'multimaster.exact_text(%I)' ELSE 'CASE num_nulls(%1$I) WHEN 0 THEN concat(%1$I) END' END, c.name),
    ', ' ORDER BY c.n),
  string_agg(format('r ->> %s', c.n - 1), ', ' ORDER BY c.n)
INTO texts, fields FROM unnest(columns) WITH ORDINALITY c (name, n);
