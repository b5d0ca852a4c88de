-- statement_timestamp() and current_query() describe the server's latest message. The proxy adds messages of its own
-- before and after the client's, so both functions get a body that describes the client's request instead
-- (session/query/client-request.ts). The proxy's own SQL needs the originals: a client can set the parameter below.
-- inet_client_addr() and inet_client_port() likewise describe the client instead of the proxy.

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

{{keep_original(inet_client_addr, (), inet STABLE PARALLEL RESTRICTED)}}

{{keep_original(inet_client_port, (), integer STABLE PARALLEL RESTRICTED)}}

-- set_config() with null returns the value from the proxy's startup packet, whatever the client has set since. It has
-- an address, a port and their signature (session/frontend/client-source.ts).
CREATE OR REPLACE FUNCTION multimaster.client_address(part integer) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $function$
DECLARE
  given text := set_config('{{CLIENT_ADDRESS}}', NULL, true);
  key text := CASE WHEN given <> '' THEN multimaster.seal_of('client addresses') END;
BEGIN
  IF right(given, 64) = encode(sha256(convert_to(key || left(given, -65) || key, 'UTF8')), 'hex') THEN
    RETURN nullif(split_part(given, ',', part), '');
  END IF;
  RETURN CASE part WHEN 1 THEN inet_client_addr_here()::text ELSE inet_client_port_here()::text END;
END
$function$;

CREATE OR REPLACE FUNCTION pg_catalog.inet_client_addr() RETURNS inet STABLE COST 1
RETURN multimaster.client_address(1)::inet;

CREATE OR REPLACE FUNCTION pg_catalog.inet_client_port() RETURNS integer STABLE COST 1
RETURN multimaster.client_address(2)::integer;

-- @grants

GRANT EXECUTE ON FUNCTION multimaster.client_address(integer) TO PUBLIC;

-- @uninstall

{{restore_original(inet_client_addr, (), inet STABLE PARALLEL RESTRICTED)}}

{{restore_original(inet_client_port, (), integer STABLE PARALLEL RESTRICTED)}}

{{restore_original(statement_timestamp, (), timestamptz STABLE STRICT PARALLEL SAFE)}}

{{restore_original(current_query, (), text PARALLEL RESTRICTED)}}
