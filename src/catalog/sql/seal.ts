import type { CatalogModule } from '../module.ts';

const STATEMENT = 'statement_timestamp()';
const TRANSACTION = 'transaction_timestamp()';

/** The settings `multimaster.*` that only the proxy's functions may write, and how long a value of each is valid. */
const LIFETIMES = {
  ddl_stack: STATEMENT,
  marked_at_gate: STATEMENT,
  passing_functions: STATEMENT,
  rewritten: STATEMENT,
  ddl_texts: TRANSACTION,
  ready_for_bounds: TRANSACTION,
  subscribed: TRANSACTION,
  told_roles: TRANSACTION,
  triggers_off: TRANSACTION,
};

type SealedSetting = keyof typeof LIFETIMES;

/** SQL: the value of the setting, or an empty string if it has no valid seal. */
export const getSealed = (name: SealedSetting): string => `multimaster.get_sealed('${name}', ${LIFETIMES[name]})`;

/** SQL: sets the setting to the expression `value`, until the end of the transaction. */
export const setSealed = (name: SealedSetting, value: string): string =>
  `multimaster.set_sealed('${name}', ${LIFETIMES[name]}, ${value})`;

const SEAL_OF_SETTING = `multimaster.seal_of(concat_ws(' ', 'setting', name, pg_backend_pid(), extract(epoch FROM since), value))`;

/** In the data directory. No table would do: a role with BYPASSRLS and pg_read_all_data can read them all. */
const FILE = `'pgmm_secret'`;
/** The length of a UUID. */
const SECRET_BYTES = 36;
const HAS_SECRET = `coalesce((pg_stat_file(${FILE}, true)).size >= ${SECRET_BYTES}, false)`;

/** Runs at each start, because a power failure may have emptied the file. The databases of a server share it. */
export const ENSURE_SECRET = `
DO $do$
BEGIN
  IF NOT ${HAS_SECRET} THEN
    LOCK TABLE pg_tablespace IN SHARE UPDATE EXCLUSIVE MODE;
    IF NOT ${HAS_SECRET} THEN
      EXECUTE format('COPY (SELECT gen_random_uuid()) TO %L', current_setting('data_directory') || '/' || ${FILE});
    END IF;
  END IF;
END
$do$;
`;

/**
 * A seal is a hash of a text and of a secret that only superusers can read. It proves that the proxy or one of its
 * functions wrote the text.
 *
 * Any role can change any setting `multimaster.*`. So a setting that a function must trust has a seal in a second
 * setting, for one backend and one statement or transaction. A client can still clear such a setting, or restore a
 * value that it had earlier in that time. Neither must give it a right.
 */
export const SEAL: CatalogModule = {
  install: `
CREATE OR REPLACE FUNCTION multimaster.seal_of(content text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  secret bytea := pg_read_binary_file(${FILE}, 0, ${SECRET_BYTES});
BEGIN
  IF length(secret) < ${SECRET_BYTES} THEN
    RAISE data_corrupted USING MESSAGE = format('file "%s" is too short', ${FILE}), HINT = 'Restart the proxy.';
  END IF;
  RETURN encode(sha256(secret || convert_to(content, getdatabaseencoding()) || secret), 'hex');
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.set_sealed(name text, since timestamptz, value text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
BEGIN
  PERFORM set_config('multimaster.' || name, value, true),
    set_config('multimaster.' || name || '_seal', CASE value WHEN '' THEN '' ELSE ${SEAL_OF_SETTING} END, true);
END
$function$;

CREATE OR REPLACE FUNCTION multimaster.get_sealed(name text, since timestamptz) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  value text := coalesce(current_setting('multimaster.' || name, true), '');
BEGIN
  IF value = '' THEN RETURN ''; END IF;
  RETURN CASE WHEN current_setting('multimaster.' || name || '_seal', true) = ${SEAL_OF_SETTING} THEN value ELSE '' END;
END
$function$;
`,
};
