-- Reduces the call stack of a schema statement inside a function to the part that replay needs
-- (catalog/nested-statement.ts). The rest must not reach the WAL, because it can contain a role's password: in an outer
-- frame such as PERFORM add_user('name', 'password'), or in another statement of the same EXECUTE.
--
-- These functions have a superuser's rights, so they must not pass the user's text to EXECUTE, even to check it.

-- @install

-- Removes the statements that can set a password, or pass one to a function, from a valid string of several statements.
-- None of them fires an event trigger, so replay neither runs nor counts them. Returns null if the string cannot have
-- been parsed with this value of standard_conforming_strings.
CREATE OR REPLACE FUNCTION multimaster.without_uncaptured(source text, standard_strings boolean) RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  -- Each piece is a character that can begin or end a quotation, a comment or a statement, or a run of other
  -- characters. The two appended pieces end the last statement.
  pieces text[] COLLATE "C" := ARRAY(
    SELECT m[1] FROM regexp_matches(source COLLATE "C", '[^''"$;()\\/*\n\r-]+|.', 'g') m) || ARRAY[E'\n', ';'];
  total int := cardinality(pieces);
  i int := 1;
  piece text COLLATE "C";
  -- The first piece of the current statement, and its pieces without the contents of quotations and comments.
  start int := 1;
  outline text[] := '{}';
  words text COLLATE "C";
  -- The last two characters of the outline.
  tail text COLLATE "C" := '';
  parentheses int := 0;
  comments int;
  label text;
  -- Whether the last token is a string with backslash escapes. A string that continues it has them too.
  has_escapes boolean := false;
BEGIN
  WHILE i <= total LOOP
    piece := pieces[i];
    IF piece IN ('''', '"') THEN
      has_escapes := piece = ''''
        AND (has_escapes OR NOT standard_strings OR tail ~ '(?<!{{identifier_character}})[eE]$');
      i := i + 1;
      WHILE pieces[i] <> piece LOOP
        i := i + CASE WHEN has_escapes AND pieces[i] = chr(92) THEN 2 ELSE 1 END;
      END LOOP;
    ELSIF piece = '-' AND pieces[i + 1] = '-' THEN
      WHILE pieces[i] NOT IN (E'\n', E'\r') LOOP i := i + 1; END LOOP;
      piece := ' ';
    ELSIF piece = '/' AND pieces[i + 1] = '*' THEN
      comments := 1;
      i := i + 1;
      WHILE comments > 0 AND i <= total LOOP
        i := i + 1;
        CONTINUE WHEN pieces[i] || pieces[i + 1] NOT IN ('/*', '*/');
        comments := comments + CASE pieces[i] WHEN '/' THEN 1 ELSE -1 END;
        i := i + 1;
      END LOOP;
      piece := ' ';
    ELSIF piece = '$' AND tail !~ '{{identifier_character}}$' AND pieces[i + 1] !~ '^[0-9]' THEN
      -- The label of $$ is its second dollar sign.
      label := pieces[i + 1];
      i := i + 2 + (label <> '$')::int;
      WHILE pieces[i] <> '$' OR pieces[i + 1] <> label OR label <> '$' AND pieces[i + 2] <> '$' LOOP
        i := i + 1;
      END LOOP;
      i := i + 1 + (label <> '$')::int;
      piece := '''';
    ELSIF piece = chr(92) THEN
      RETURN NULL;
    ELSE
      has_escapes := has_escapes AND piece !~ '\S';
      parentheses := parentheses + CASE piece WHEN '(' THEN 1 WHEN ')' THEN -1 ELSE 0 END;
    END IF;
    outline := array_append(outline, piece);
    tail := right(tail || piece, 2);
    i := i + 1;
    -- A semicolon does not end the statement among the actions of a rule, or inside BEGIN ATOMIC.
    CONTINUE WHEN piece <> ';' OR parentheses <> 0;
    words := lower(array_to_string(outline, '') COLLATE "C");
    CONTINUE WHEN i <= total AND words ~ '^\s*create\s+(?:or\s+replace\s+)?(?:function|procedure)\M.*\mbegin\s+atomic\M'
      AND words !~ ';\s*end\s*;$' AND regexp_replace(words, '^.*?\mbegin\s+atomic\M', '') !~ '^\s*end\s*;$';
    IF words ~ '^\s*(?:create|alter)\s+(?:role|group|user(?!\s+mapping\s+(?:for|if)\M))\M'
      OR words ~ '^\s*(?:do|call|set|insert|update|delete|merge|explain|prepare|execute|declare|copy)\M'
      -- SELECT INTO creates a table, so it must stay.
      OR words ~ '^[\s(]*(?:select|with|values)\M' AND words !~ '\minto\M'
    THEN
      FOR removed IN start .. i - 1 LOOP pieces[removed] := ''; END LOOP;
    END IF;
    start := i;
    outline := '{}';
  END LOOP;
  RETURN CASE WHEN start > total THEN array_to_string(pieces[1:total - 2], '') END;
END
$function$;

-- Returns the first frame of a call stack that begins with `SQL statement "`, without the statements that can contain a
-- password. `callers` is the rest of the stack, and `standard_strings` is the session's standard_conforming_strings.
CREATE OR REPLACE FUNCTION multimaster.statement_frame(tag text, stack text, callers text, standard_strings boolean)
RETURNS text LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  source text;
  digest text;
  cached text;
  standard text;
  escaped text;
BEGIN
  IF right(stack, length(callers) + 1) = '"' || callers THEN
    source := substr(left(stack, -length(callers) - 1), length('SQL statement "') + 1);
  END IF;
  IF strpos(rtrim(source, E'; \t\r\n'), ';') > 0 THEN
    -- Each schema statement of a string gets here, so the result for the latest string is cached.
    digest := encode(sha256(convert_to(source, getdatabaseencoding())), 'hex') || standard_strings;
    cached := multimaster.get_sealed('reduced_text', transaction_timestamp());
    IF starts_with(cached, digest) THEN
      source := substr(cached, length(digest) + 1);
    ELSE
      -- The string itself may have changed standard_conforming_strings after it was parsed, so both values count.
      standard := multimaster.without_uncaptured(source, true);
      IF standard IS NULL OR NOT standard_strings THEN escaped := multimaster.without_uncaptured(source, false); END IF;
      source := CASE WHEN standard <> escaped THEN NULL ELSE coalesce(standard, escaped) END;
      PERFORM multimaster.set_sealed('reduced_text', transaction_timestamp(), digest || source);
    END IF;
  END IF;
  IF source IS NULL THEN
    RAISE EXCEPTION 'could not determine the text of % inside a function', tag
      USING ERRCODE = '0A000', DETAIL = 'The other nodes must run the same statement.',
        HINT = 'Send it as a separate statement.';
  END IF;
  RETURN format('SQL statement "%s"', source);
END
$function$;

-- @define identifier_character
(?:[\w$]|[^[:ascii:]])

-- @define send_current_statement
-- A PL/pgSQL block that sends the statement for which an event trigger has fired. `called` is the trigger's call stack.
--
-- The text of the stack does not show where the statement's frame ends, because PostgreSQL does not escape the quotes
-- in it. But if an error has a position, PostgreSQL reports the innermost statement as the "internal query", and omits
-- its frame from the context. So the block provokes such an error with an invalid type name. It uses FOREACH for the
-- conversion, because an expression could itself become the innermost statement.
DECLARE
  invalid regtype;
  callers text;
BEGIN
  BEGIN
    FOREACH invalid IN ARRAY '{(}'::text[] LOOP END LOOP;
  EXCEPTION WHEN syntax_error THEN
    GET STACKED DIAGNOSTICS callers = PG_EXCEPTION_CONTEXT;
  END;
  -- The first two lines describe the type name and the event trigger.
  PERFORM multimaster.tell_statement(tg_tag, called, regexp_replace(callers, '^[^\n]*\n[^\n]*', ''));
END;
