-- SQL versions of the conversions in postgres/encoding/codec.ts. They are used for text that is sent as bytea, in
-- logical messages or on a client's connection. A character that has no exact UTF-8 equivalent is escaped byte by byte.
--
-- Replay does not convert text in an SQL_ASCII database, so in such a database `to_utf8` refuses invalid UTF-8.

-- @install

-- Converts text to UTF-8. Returns null unless converting back yields the same text.
CREATE OR REPLACE FUNCTION multimaster.exact_utf8(content text) RETURNS bytea
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  converted bytea;
BEGIN
  converted := convert_to(content, 'UTF8');
  RETURN CASE WHEN convert_from(converted, 'UTF8') = content COLLATE "C" THEN converted END;
EXCEPTION WHEN untranslatable_character OR character_not_in_repertoire OR undefined_function THEN
  RETURN NULL;
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.to_utf8(content text) RETURNS bytea
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF getdatabaseencoding() IN ('UTF8', 'SQL_ASCII') THEN RETURN convert_to(content, 'UTF8'); END IF;
  IF content COLLATE "C" !~ E'[^\\x01-\\x7f]' THEN RETURN convert_to(content, 'SQL_ASCII'); END IF;
  RETURN coalesce(multimaster.exact_utf8(content), (
    SELECT string_agg(coalesce(CASE
        WHEN get_byte(c.bytes, 0) < 128 THEN c.bytes
        -- Also test the character together with the previous one. In EUC_JIS_2004, two adjacent characters can merge
        -- into one when they are converted back from UTF-8.
        WHEN multimaster.exact_utf8(c.previous || c.letter) IS NOT NULL OR multimaster.exact_utf8(c.previous) IS NULL
          THEN multimaster.exact_utf8(c.letter) END, (
        SELECT string_agg(decode(to_hex({{ESCAPE_UTF8}} + b / 64 * 256 + b % 64), 'hex'), '' ORDER BY i)
        FROM generate_series(0, length(c.bytes) - 1) i, get_byte(c.bytes, i) b
      )), '' ORDER BY c.n)
    FROM (
      SELECT t.letter, t.n, lag(t.letter) OVER (ORDER BY t.n) AS previous,
        convert_to(t.letter, getdatabaseencoding()) AS bytes
      FROM string_to_table(content COLLATE "C", NULL) WITH ORDINALITY t (letter, n)
    ) c));
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.from_utf8(content bytea) RETURNS text
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  IF getdatabaseencoding() = 'UTF8' OR content = '' THEN RETURN convert_from(content, 'UTF8'); END IF;
  IF getdatabaseencoding() <> 'MULE_INTERNAL' AND position(decode('f48f', 'hex') IN content) = 0 THEN
    RETURN convert_from(content, 'UTF8');
  END IF;
  -- Split the input, in hexadecimal, into ordinary text and the bytes that to_utf8() has escaped (f4 8f ...). A space
  -- is added after each byte, so that the pattern matches only at byte boundaries.
  RETURN (
    SELECT convert_from(string_agg(CASE
        WHEN p.hex ~ '^f4 8f b[ab]' THEN set_byte('0', 0, get_byte(bytes, 2) % 4 * 64 + get_byte(bytes, 3) % 64)
        WHEN p.hex ~ '[89a-f][0-9a-f] ' THEN convert(bytes, 'UTF8', getdatabaseencoding())
        ELSE bytes END, '' ORDER BY p.n), getdatabaseencoding())
    FROM regexp_replace(encode(content, 'hex'), '..', E'\\& ', 'g') spaced,
      string_to_table(regexp_replace(spaced, 'f4 8f b[ab] .. ', E',\\&,', 'g'), ',') WITH ORDINALITY p (hex, n),
      decode(p.hex, 'hex') bytes);
END
$function$;

-- @grants

-- Sessions call these under the client's role.
GRANT EXECUTE ON FUNCTION multimaster.exact_utf8(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.to_utf8(text) TO PUBLIC;
GRANT EXECUTE ON FUNCTION multimaster.from_utf8(bytea) TO PUBLIC;
