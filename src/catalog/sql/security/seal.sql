-- A _seal_ is a signature: a hash of a text and of a secret that only superusers can read. It proves that the proxy or
-- one of its functions wrote the text.
--
-- Any role can change any setting `multimaster.*`. So a setting that a function must trust has a seal in a second
-- setting. The seal is valid for one backend and one statement or transaction. A client can still clear a sealed
-- setting, or restore a value that the setting had earlier in that period. Code that uses a sealed setting must be safe
-- against both.
--
-- The secret is in the file pgmm_secret in the data directory. A table would not be safe, because a role with BYPASSRLS
-- and pg_read_all_data can read every table.
--
-- Only the proxy's functions may call set_sealed(), which sets a value until the end of the transaction. get_sealed()
-- returns the value, or an empty string if its seal is not valid. `since` is statement_timestamp_here() or
-- transaction_timestamp(), and limits the seal to that statement or transaction. All calls for one setting must use the
-- same timestamp function.

-- @install

CREATE OR REPLACE FUNCTION multimaster.seal_of(content text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  secret bytea := pg_read_binary_file('pgmm_secret', 0, {{secret_bytes}});
BEGIN
  IF length(secret) < {{secret_bytes}} THEN
    RAISE data_corrupted USING MESSAGE = format('file "%s" is too short', 'pgmm_secret'), HINT = 'Restart the proxy.';
  END IF;
  RETURN encode(sha256(secret || convert_to(content, getdatabaseencoding()) || secret), 'hex');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.set_sealed(name text, since timestamptz, value text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.' || name, value, true),
    set_config('multimaster.' || name || '_seal', CASE value WHEN '' THEN '' ELSE {{seal_of_setting}} END, true);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.get_sealed(name text, since timestamptz) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  value text := coalesce(current_setting('multimaster.' || name, true), '');
BEGIN
  IF value = '' THEN RETURN ''; END IF;
  RETURN CASE WHEN current_setting('multimaster.' || name || '_seal', true) = {{seal_of_setting}}
    THEN value ELSE '' END;
END
$function$;

-- @define seal_of_setting
multimaster.seal_of(concat_ws(' ', 'setting', name, pg_backend_pid(), extract(epoch FROM since), value))

-- @define secret_bytes
-- The secret is a random UUID in text form.
36

-- @define has_secret
coalesce((pg_stat_file('pgmm_secret', true)).size >= {{secret_bytes}}, false)

-- @export ensure_secret
-- Writes the secret file if it is missing or too short. This runs at each start, because a power failure may have
-- emptied the file. All databases of a server share the file, so a lock on a shared catalog serializes its writers.
DO $do$
BEGIN
  IF NOT {{has_secret}} THEN
    LOCK TABLE pg_tablespace IN SHARE UPDATE EXCLUSIVE MODE;
    IF NOT {{has_secret}} THEN
      EXECUTE format('COPY (SELECT gen_random_uuid()) TO %L',
        current_setting('data_directory') || '/' || 'pgmm_secret');
    END IF;
  END IF;
END
$do$;
