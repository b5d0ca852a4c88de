-- statement_timestamp() and current_query() describe the server's latest message. The proxy adds messages of its own
-- before and after the client's, so both functions get a body that describes the client's request instead
-- (session/query/client-request.ts). The proxy's own SQL needs the originals: a client can set the parameter below.

-- @install

{{keep_original(statement_timestamp, (), timestamptz STABLE PARALLEL SAFE)}}

CREATE OR REPLACE FUNCTION pg_catalog.statement_timestamp() RETURNS timestamptz STABLE PARALLEL SAFE COST 1
RETURN CASE current_setting('{{SINGLE_REQUEST}}', true) WHEN 'on' THEN now() ELSE statement_timestamp_here() END;

{{keep_original(current_query, (), text PARALLEL RESTRICTED)}}

-- A marked statement ends with a comment that has the client's encoding and text, or nothing for a null.
CREATE OR REPLACE FUNCTION pg_catalog.current_query() RETURNS text PARALLEL RESTRICTED COST 1
RETURN CASE WHEN starts_with(current_query_here(), '{{ON_BEHALF_MARK}}')
  THEN convert_from(decode(split_part(current_query_here(), ' ', -1), 'base64'),
    nullif(split_part(current_query_here(), ' ', -2), '--')::name)
  ELSE current_query_here() END;

-- @uninstall

{{restore_original(statement_timestamp, (), timestamptz STABLE STRICT PARALLEL SAFE)}}

{{restore_original(current_query, (), text PARALLEL RESTRICTED)}}
