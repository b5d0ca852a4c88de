import { NOTIFY_PREFIX } from '../../postgres/message-prefixes.ts';
import type { CatalogModule } from '../module.ts';
import { renameBuiltIn, restoreBuiltIn } from './built-ins.ts';
import { MARK_NOTIFICATION } from './session-marks.ts';

/**
 * PostgreSQL gives a notification the process ID of the proxy's connection that delivers it. On this channel that one
 * says whose the following notifications are, and then, by an empty payload, that they are over. A session listens to
 * it beside its client's channels (session/features/notifications.ts); who listens past the proxy hears nothing of it.
 */
export const SENDER_CHANNEL = 'pgmm:sender';

/** A trigger may notify for each row, so a UTF8 database avoids the call. */
const toUtf8 = (text: string): string => `CASE WHEN pg_catalog.getdatabaseencoding() OPERATOR(pg_catalog.=) 'UTF8'
      THEN pg_catalog.convert_to(${text}, 'UTF8') ELSE multimaster.to_utf8(${text}) END`;

/**
 * A transaction that has notified can't be prepared. So for the proxy's sessions pg_notify() writes a message into the
 * WAL instead, which takes part in savepoints as a notification does, and every node notifies its own listeners when
 * the transaction is committed there (replication/notifications.ts). PostgreSQL's own function is what other sessions
 * get.
 *
 * For those the wrappers need nothing of schema multimaster, because a user's view or function may outlive it.
 */
export const NOTIFICATIONS: CatalogModule = {
  install: `
${renameBuiltIn('pg_notify', 'text, text')}${renameBuiltIn('pg_listening_channels', '')}
CREATE OR REPLACE FUNCTION pg_catalog.pg_listening_channels() RETURNS SETOF text
LANGUAGE sql STABLE STRICT PARALLEL RESTRICTED ROWS 10 AS $function$
  SELECT c FROM pg_catalog.pg_listening_channels_here() c WHERE c OPERATOR(pg_catalog.<>) '${SENDER_CHANNEL}'
$function$;

CREATE OR REPLACE FUNCTION pg_catalog.pg_notify(text, text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  channel text := coalesce($1, '');
  payload text := coalesce($2, '');
BEGIN
  IF pg_catalog.current_setting('multimaster.proxy', true) IS DISTINCT FROM 'on' THEN
    PERFORM pg_catalog.pg_notify_here(channel, payload);
    RETURN;
  END IF;
  -- PostgreSQL's own checks: nobody could be told of an error after the commit.
  IF channel OPERATOR(pg_catalog.=) '' THEN
    RAISE EXCEPTION 'channel name cannot be empty' USING ERRCODE = 'invalid_parameter_value';
  ELSIF pg_catalog.octet_length(channel) OPERATOR(pg_catalog.>=) 64 THEN
    RAISE EXCEPTION 'channel name too long' USING ERRCODE = 'invalid_parameter_value';
  ELSIF pg_catalog.octet_length(payload) OPERATOR(pg_catalog.>=) 8000 THEN
    RAISE EXCEPTION 'payload string too long' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  IF pg_catalog.current_setting('multimaster.notifies', true) IS DISTINCT FROM 'on' THEN
    PERFORM pg_catalog.set_config('multimaster.notifies', 'on', true);
    ${MARK_NOTIFICATION};
    PERFORM pg_catalog.pg_logical_emit_message(true, '${NOTIFY_PREFIX}',
      pg_catalog.decode('00', 'hex') OPERATOR(pg_catalog.||)
      pg_catalog.convert_to(pg_catalog.pg_backend_pid()::pg_catalog.text, 'SQL_ASCII'));
  END IF;
  PERFORM pg_catalog.pg_logical_emit_message(true, '${NOTIFY_PREFIX}',
    ${toUtf8('channel')}
      OPERATOR(pg_catalog.||) pg_catalog.decode('00', 'hex') OPERATOR(pg_catalog.||)
      ${toUtf8('payload')});
END
$function$;
`,
  uninstall: restoreBuiltIn('pg_notify', 'text, text') + restoreBuiltIn('pg_listening_channels', ''),
};
