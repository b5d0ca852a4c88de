-- Reduces the call stack of a schema statement inside a function to the part that replay needs
-- (catalog/nested-statement.ts). The rest must not reach the WAL, because it can contain a role's password: in an outer
-- frame such as PERFORM add_user('name', 'password'), or in another statement of the same EXECUTE.
--
-- The parameter "standard_strings" is the caller's value of standard_conforming_strings.

-- @install

-- Whether a text is syntactically valid SQL. The text is neither analyzed nor run: EXECUTE parses the whole string, and
-- then analyzes and runs one statement at a time, and the first statement always fails.
CREATE OR REPLACE FUNCTION multimaster.is_valid_sql(source text, standard_strings text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET client_min_messages = error
SET log_min_messages = error AS $function$
BEGIN
  PERFORM set_config('standard_conforming_strings', standard_strings, true);
  EXECUTE 'SELECT 1 / 0; ' || source;
EXCEPTION
  WHEN division_by_zero THEN RETURN true;
  WHEN syntax_error_or_access_rule_violation OR data_exception OR feature_not_supported THEN RETURN false;
END
$function$;

-- Removes the comments before and between the first words of a valid statement. Nested comments are removed from the
-- inside out.
CREATE OR REPLACE FUNCTION multimaster.without_first_comments(statement text) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  rest text COLLATE "C" := statement;
  shorter text;
BEGIN
  WHILE rest ~ '^[\w\s]*(?:--|/\*)' LOOP
    shorter := regexp_replace(rest,
      CASE WHEN rest ~ '^[\w\s]*--' THEN '--[^\n\r]*' ELSE '/\*(?:(?!/\*|\*/).)*\*/' END, ' ');
    EXIT WHEN shorter = rest;
    rest := shorter;
  END LOOP;
  RETURN rest;
END
$function$;

-- Removes the statements that can set a password, or pass one to a function, from a string of several statements. None
-- of them fires an event trigger, so replay neither runs nor counts them.
CREATE OR REPLACE FUNCTION multimaster.without_uncaptured(source text, standard_strings text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  parts text[] := string_to_array(source COLLATE "C", ';');
  statement text;
  words text COLLATE "C";
  kept text[] := '{}';
BEGIN
  FOR i IN 1 .. cardinality(parts) LOOP
    statement := concat_ws(';', statement, parts[i]);
    -- A semicolon ends a statement if the text up to it is valid. The appended comment makes the text invalid if the
    -- semicolon is part of a line comment.
    IF i < cardinality(parts) THEN
      CONTINUE WHEN NOT multimaster.is_valid_sql(statement || E';/*\n(*/', standard_strings);
    END IF;
    words := multimaster.without_first_comments(statement);
    IF NOT (words ~* '^\s*(?:create|alter)\s+(?:role|group|user(?!\s+mapping\s+(?:for|if)\M))\M'
      OR words ~* '^\s*(?:do|call|set|insert|update|delete|merge|explain|prepare|execute|declare|copy)\M'
      -- SELECT INTO creates a table, so it must stay.
      OR words ~* '^[\s(]*(?:select|with|values)\M' AND words !~* 'into\M')
    THEN
      kept := kept || statement;
    END IF;
    statement := NULL;
  END LOOP;
  RETURN array_to_string(kept, ';');
END
$function$;

-- Returns the first frame of a call stack that begins with `SQL statement "`. PostgreSQL does not escape the quotes
-- inside the statement, so each quote that may end the frame is tried. Exactly one of the candidates must be valid.
CREATE OR REPLACE FUNCTION multimaster.statement_frame(tag text, stack text, standard_strings text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  parts text[] := regexp_split_to_array(substr(stack, length('SQL statement "') + 1) COLLATE "C",
    '"(?=$|\n(?:PL/|SQL |COPY |parallel worker|[A-Z][A-Za-z/]* function ))');
  candidates text[];
BEGIN
  SELECT array_agg(candidate) INTO candidates
  FROM generate_series(1, cardinality(parts) - 1) n, array_to_string(parts[1:n], '"') candidate
  WHERE CASE WHEN cardinality(parts) = 2 THEN true
    WHEN multimaster.is_valid_sql(candidate, standard_strings)
      THEN multimaster.without_first_comments(candidate) ~ '\w' END;
  IF cardinality(candidates) IS DISTINCT FROM 1 THEN
    RAISE EXCEPTION 'could not determine the text of % inside a function', tag
      USING ERRCODE = '0A000', DETAIL = 'The other nodes must run the same statement.',
        HINT = 'Send it as a separate statement.';
  END IF;
  RETURN format('SQL statement "%s"', multimaster.without_uncaptured(candidates[1], standard_strings));
END
$function$;
