import type { CatalogModule } from '../module.ts';

/** The cursor that `open_locked_rows` opens. */
export const LOCKED_ROWS_CURSOR = 'pgmm_locked_rows';

/** How often the owner is asked for rows that other transactions keep updating. */
const ATTEMPTS = 100;

/**
 * Reads the keys of locked rows for replication/row-locks/lock-survey.ts. Under FOR KEY SHARE, other transactions may
 * have updated a row since, so `currtid2` finds its current version.
 */
export const LOCKED_ROWS: CatalogModule = {
  install: `
CREATE OR REPLACE FUNCTION multimaster.open_locked_rows(relation regclass, columns name[], places tid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  locked refcursor := '${LOCKED_ROWS_CURSOR}';
  owner name := multimaster.role_to_read(relation);
  list text := array_to_string(ARRAY(SELECT quote_ident(c) FROM unnest(columns) c), ', ');
  texts text;
  fields text;
  moved tid[];
  answer json;
BEGIN
  IF owner IS NULL THEN
    OPEN locked NO SCROLL FOR EXECUTE format(
      'SELECT %s FROM ONLY %s WHERE ctid = ANY (ARRAY(SELECT currtid2($1, p) FROM unnest($2) p))', list, relation)
      USING relation::text, places;
    RETURN;
  END IF;
  -- concat() calls the type's output function, whereas a cast to text can be the owner's.
  SELECT string_agg(format('CASE num_nulls(%1$I) WHEN 0 THEN concat(%1$I) END', c.name), ', ' ORDER BY c.n),
    string_agg(format('r ->> %s', c.n - 1), ', ' ORDER BY c.n)
  INTO texts, fields FROM unnest(columns) WITH ORDINALITY c (name, n);
  -- The owner may lack the privilege for currtid2(), so a row can move between that call and the query.
  FOR attempt IN 1..${ATTEMPTS} LOOP
    moved := ARRAY(SELECT currtid2(relation::text, p) FROM unnest(places) p);
    IF answer IS NULL OR moved <> places AND json_array_length(answer) < cardinality(places) THEN
      places := moved;
      answer := multimaster.ask_owner(owner, relation, format('t.ctid AS place, ARRAY[%s]::text[] AS texts', texts),
        format('SELECT coalesce(json_agg(texts), ''[]'') FROM source WHERE place = ANY (%L::tid[])', places), 'survey');
    ELSE
      -- The owner's code may have taken some, and no rollback releases them.
      PERFORM pg_advisory_unlock_all();
      OPEN locked NO SCROLL FOR EXECUTE format('SELECT %s FROM json_array_elements($1) r', fields) USING answer;
      RETURN;
    END IF;
  END LOOP;
  RAISE EXCEPTION 'could not serialize access due to concurrent updates of locked rows of table %', relation
    USING ERRCODE = 'serialization_failure';
END
$function$;
`,
};
